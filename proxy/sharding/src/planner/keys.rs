//! SNOWFLAKE and UUID key generators. Source:
//! apache/shardingsphere:infra/algorithm/type/key-generator/type/snowflake

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::rules::Generator;
use crate::{Rejection, Value};

/// Start of SNOWFLAKE timestamps, in milliseconds since the Unix epoch. ShardingSphere uses
/// midnight of 2016-11-01 in its local time zone; this is that time in UTC+8.
const EPOCH_MS: u64 = 1_477_929_600_000;
const EPOCH_OFFSET_MINUTES: i16 = 8 * 60;
const SEQUENCE_MAX: u64 = 4095;

/// A SNOWFLAKE worker ID and the time range in which this proxy may use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Worker {
    /// Worker ID, from 0 to 1023.
    pub number: u16,
    /// Time up to which other proxies may have used this ID, in milliseconds since the Unix epoch.
    pub after_ms: u64,
    /// Time up to which the ID is reserved for this proxy, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

/// Generator of unique keys. Clones are cheap and share their state.
#[derive(Clone, Debug)]
pub struct Keys(Arc<Mutex<GeneratorState>>);

#[derive(Debug, Default)]
struct GeneratorState {
    worker: Option<Worker>,
    last_ms: u64,
    sequence: u64,
    /// Sequence number with which the most recent millisecond started.
    start_sequence: Option<u64>,
    /// Counter from which UUIDs are derived.
    counter: u128,
}

impl Keys {
    pub(super) fn new(worker: Option<u16>, seed: u128) -> Self {
        let worker = worker.filter(|number| *number < 1024);
        Self(Arc::new(Mutex::new(GeneratorState {
            worker: worker.map(|number| Worker {
                number,
                after_ms: 0,
                until_ms: u64::MAX,
            }),
            counter: seed,
            ..GeneratorState::default()
        })))
    }

    fn lock_state(&self) -> MutexGuard<'_, GeneratorState> {
        self.0.lock()
    }

    /// Sets the SNOWFLAKE worker, either to extend its reservation or to switch to another ID.
    pub fn set_worker(&self, worker: Worker) {
        let mut state = self.lock_state();
        let is_same = state.worker.is_some_and(|current| {
            (current.number, current.after_ms) == (worker.number, worker.after_ms)
        });
        if !is_same {
            // Continue after the last key that a previous owner of this ID may have generated.
            (state.last_ms, state.sequence) = (worker.after_ms, SEQUENCE_MAX);
        }
        state.worker = Some(worker);
    }

    /// Generates the keys of one statement. Up to 4096 SNOWFLAKE keys are consecutive, because
    /// drivers derive the keys of a multi-row INSERT from the first one.
    pub(super) fn generate_batch(
        &self,
        generator: Generator,
        now_ms: u64,
        count: usize,
    ) -> Result<Vec<Value>, Rejection> {
        let mut state = self.lock_state();

        // If the keys do not fit into the current millisecond, they all start in the next one.
        if now_ms <= state.last_ms && state.sequence + count as u64 > SEQUENCE_MAX {
            state.sequence = SEQUENCE_MAX;
        }
        (0..count)
            .map(|_| Self::next_key(&mut state, generator, now_ms))
            .collect()
    }

    /// Generates a key. SNOWFLAKE keys increase even if the clock goes back or more than 4096 are
    /// needed in one millisecond.
    fn next_key(
        state: &mut GeneratorState,
        generator: Generator,
        now_ms: u64,
    ) -> Result<Value, Rejection> {
        match generator {
            #[cfg(test)]
            Generator::Fixed(value) => Ok(Value::Integer(i128::from(value))),
            Generator::Uuid => {
                state.counter = state.counter.wrapping_add(1);
                Ok(Value::Text(
                    format!("{:032x}", scramble(state.counter)).into_bytes(),
                ))
            }

            Generator::Snowflake {
                vibration_max,
                offset_minutes,
            } => {
                let Some(worker) = state.worker else {
                    return Err(Rejection::unsupported(
                        "cannot generate SNOWFLAKE keys, because this proxy has no worker ID",
                        "Start the proxy with a unique worker ID from 0 to 1023",
                    ));
                };

                // The epoch is a local time, so another UTC offset moves it.
                let shift_minutes =
                    offset_minutes.map_or(0, |offset| EPOCH_OFFSET_MINUTES - offset);
                let epoch_ms = EPOCH_MS.saturating_add_signed(i64::from(shift_minutes) * 60_000);
                let now_ms = now_ms.max(epoch_ms);

                // Each millisecond starts with another sequence number, so that keys at a low rate
                // do not all fall into the same shard. If the sequence is exhausted, borrow the
                // next millisecond.
                let (timestamp_ms, sequence, start_sequence) = if now_ms > state.last_ms {
                    let next = state
                        .start_sequence
                        .map_or(0, |start_sequence| start_sequence + 1);
                    let start_sequence = if next > u64::from(vibration_max) {
                        0
                    } else {
                        next
                    };
                    (now_ms, start_sequence, Some(start_sequence))
                } else if state.sequence == SEQUENCE_MAX {
                    (state.last_ms + 1, 0, state.start_sequence)
                } else {
                    (state.last_ms, state.sequence + 1, state.start_sequence)
                };

                if timestamp_ms > worker.until_ms {
                    return Err(Rejection::unsupported(
                        "cannot generate SNOWFLAKE keys, because the reservation of this \
                         proxy's worker ID has expired",
                        "Key generation resumes when the shared decision log is reachable again",
                    ));
                }

                state.last_ms = timestamp_ms;
                state.sequence = sequence;
                state.start_sequence = start_sequence;

                // A key has the timestamp, 10 bits for the worker and 12 bits for the sequence.
                let worker_id = u64::from(worker.number);
                let key = (timestamp_ms - epoch_ms) << 22 | worker_id << 12 | sequence;
                Ok(Value::Integer(i128::from(key)))
            }
        }
    }
}

/// Scrambles a counter. Every step is invertible, so distinct inputs give distinct outputs.
fn scramble(mut value: u128) -> u128 {
    for factor in [
        0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835,
        0xbf58_476d_1ce4_e5b9_94d0_49bb_1331_11eb,
    ] {
        value ^= value >> 67;
        value = value.wrapping_mul(factor);
    }
    value ^ value >> 61
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    impl Keys {
        fn generate_one(&self, generator: Generator, now_ms: u64) -> Result<Value, Rejection> {
            Ok(self.generate_batch(generator, now_ms, 1)?.remove(0))
        }
    }

    #[test]
    fn the_keys_of_a_statement_are_consecutive() {
        let keys = Keys::new(Some(5), 1);
        for _ in 0..3 {
            let batch = keys
                .generate_batch(
                    Generator::Snowflake {
                        vibration_max: 1,
                        offset_minutes: None,
                    },
                    EPOCH_MS + 9,
                    3000,
                )
                .unwrap();
            let [Value::Integer(first), .., Value::Integer(last)] = batch[..] else {
                panic!("{batch:?}")
            };
            assert_eq!(last - first, 2999);
        }
    }

    #[test]
    fn keys_are_unique_even_if_the_clock_goes_back() {
        let keys = Keys::new(Some(5), 1);
        let generator = Generator::Snowflake {
            vibration_max: 1,
            offset_minutes: None,
        };
        let generate = |now_ms| match keys.generate_one(generator, now_ms).unwrap() {
            Value::Integer(key) => key as u64,
            value => panic!("{value:?}"),
        };

        let start_ms = EPOCH_MS + 1000;
        assert_eq!(generate(start_ms), 1000 << 22 | 5 << 12);
        assert_eq!(generate(start_ms), 1000 << 22 | 5 << 12 | 1);
        assert_eq!(generate(start_ms + 1), 1001 << 22 | 5 << 12 | 1);

        let mut last = generate(start_ms + 1);
        for index in 0..10_000 {
            let key = generate(start_ms - index % 3);
            assert!(key > last);
            last = key;
        }

        let without_worker = Keys::new(None, 1).generate_one(generator, start_ms);
        assert!(without_worker.unwrap_err().to_string().contains("worker"));

        let uuids: HashSet<_> = (0..1000)
            .map(|_| format!("{:?}", keys.generate_one(Generator::Uuid, 0)))
            .collect();
        assert_eq!(uuids.len(), 1000);
    }

    #[test]
    fn reused_worker_id_generates_keys_only_within_its_reservation() {
        let keys = Keys::new(None, 1);
        let generator = Generator::Snowflake {
            vibration_max: 1,
            offset_minutes: None,
        };
        let generate = |now_ms| match keys.generate_one(generator, EPOCH_MS + now_ms) {
            Ok(Value::Integer(key)) => Some(key as u64),
            _ => None,
        };

        let worker = |until_ms| Worker {
            number: 6,
            after_ms: EPOCH_MS + 2,
            until_ms: EPOCH_MS + until_ms,
        };

        assert_eq!(generate(0), None);
        keys.set_worker(worker(5));
        assert_eq!(generate(0), Some(3 << 22 | 6 << 12));
        assert_eq!(generate(5), Some(5 << 22 | 6 << 12));

        keys.set_worker(worker(5));
        assert_eq!(generate(5), Some(5 << 22 | 6 << 12 | 1));
        assert_eq!(generate(6), None);

        keys.set_worker(worker(9));
        assert_eq!(generate(6), Some(6 << 22 | 6 << 12 | 1));
    }
}

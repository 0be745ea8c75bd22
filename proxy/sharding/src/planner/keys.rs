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

/// The consecutive keys of a large statement need the key space of several worker IDs. Each of the
/// first [`BORROWERS`] workers has [`BORROWED_WORKERS`] of the IDs from this one.
const FIRST_HIGH_WORKER: u64 = 512;
const BORROWERS: u16 = 16;
const BORROWED_WORKERS: u64 = 32;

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
    borrows_high_workers: bool,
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

    /// Lets large statements use the key space of the worker IDs from 512. Call this only if no
    /// other proxy can have such an ID.
    pub fn borrow_high_workers(&self) {
        self.lock_state().borrows_high_workers = true;
    }

    /// Generates the keys of one statement. SNOWFLAKE keys are `step` apart where that is possible,
    /// because drivers derive the keys of a multi-row INSERT from the first one.
    pub(super) fn generate_batch(
        &self,
        generator: Generator,
        now_ms: u64,
        count: usize,
        step: u16,
    ) -> Result<Vec<Value>, Rejection> {
        let mut state = self.lock_state();
        match generator {
            #[cfg(test)]
            Generator::Fixed(value) => Ok(vec![Value::Integer(value.into()); count]),
            Generator::Uuid => Ok((0..count).map(|_| state.next_uuid()).collect()),
            Generator::Sequence => unreachable!("the keys of a sequence come from its block"),
            Generator::Snowflake {
                vibration_max,
                offset_minutes,
            } => {
                // The epoch is a local time, so another UTC offset moves it.
                let shift_minutes =
                    offset_minutes.map_or(0, |offset| EPOCH_OFFSET_MINUTES - offset);
                let epoch_ms = EPOCH_MS.saturating_add_signed(i64::from(shift_minutes) * 60_000);
                let clock = Clock {
                    epoch_ms,
                    now_ms: now_ms.max(epoch_ms),
                    vibration_max: vibration_max.into(),
                };
                state.snowflake_batch(&clock, count as u64, step.max(1).into())
            }
        }
    }
}

/// The time and the settings with which the SNOWFLAKE keys of one statement are generated.
struct Clock {
    epoch_ms: u64,
    now_ms: u64,
    vibration_max: u64,
}

impl GeneratorState {
    fn next_uuid(&mut self) -> Value {
        self.counter = self.counter.wrapping_add(1);
        Value::Text(format!("{:032x}", scramble(self.counter)).into_bytes())
    }

    fn snowflake_batch(
        &mut self,
        clock: &Clock,
        count: u64,
        step: u64,
    ) -> Result<Vec<Value>, Rejection> {
        if count == 0 {
            return Ok(Vec::new());
        }

        let span = (count - 1) * step + 1;
        let may_borrow = self.borrows_high_workers
            && self.worker.is_some_and(|worker| worker.number < BORROWERS);
        let span_max = (SEQUENCE_MAX + 1) * if may_borrow { BORROWED_WORKERS } else { 1 };
        let as_value = |key: u64| Value::Integer(key.into());
        if span > span_max {
            return (0..count)
                .map(|_| self.reserve_range(clock, 1).map(as_value))
                .collect();
        }

        let first = self.reserve_range(clock, span)?;
        Ok((0..count).map(|row| as_value(first + row * step)).collect())
    }

    /// Reserves `span` consecutive SNOWFLAKE keys, and returns the first. Keys increase even if the
    /// clock goes back or more than 4096 are needed in one millisecond.
    fn reserve_range(&mut self, clock: &Clock, span: u64) -> Result<u64, Rejection> {
        let Some(worker) = self.worker else {
            return Err(Rejection::unsupported(
                "cannot generate SNOWFLAKE keys, because this proxy has no worker ID",
                "Start the proxy with a unique worker ID from 0 to 1023",
            ));
        };

        // Each millisecond starts with another sequence number, so that keys at a low rate do not
        // all fall into the same shard. If the keys do not fit, borrow the next millisecond.
        let fits = |sequence: u64| sequence + span <= SEQUENCE_MAX + 1;
        let (timestamp_ms, sequence, start_sequence) = if clock.now_ms > self.last_ms {
            let next = self.start_sequence.map_or(0, |start| start + 1);
            let start = if next <= clock.vibration_max && fits(next) {
                next
            } else {
                0
            };
            (clock.now_ms, start, Some(start))
        } else if fits(self.sequence + 1) {
            (self.last_ms, self.sequence + 1, self.start_sequence)
        } else {
            (self.last_ms + 1, 0, self.start_sequence)
        };

        if timestamp_ms > worker.until_ms {
            return Err(Rejection::unsupported(
                "cannot generate SNOWFLAKE keys, because the reservation of this proxy's worker \
                 ID has expired",
                "Key generation resumes when the shared decision log is reachable again",
            ));
        }

        self.last_ms = timestamp_ms;
        self.sequence = (sequence + span - 1).min(SEQUENCE_MAX);
        self.start_sequence = start_sequence;

        // A key has the timestamp, 10 bits for the worker and 12 bits for the sequence.
        let worker_id = if fits(sequence) {
            u64::from(worker.number)
        } else {
            FIRST_HIGH_WORKER + u64::from(worker.number) * BORROWED_WORKERS
        };
        Ok((timestamp_ms - clock.epoch_ms) << 22 | worker_id << 12 | sequence)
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
            Ok(self.generate_batch(generator, now_ms, 1, 1)?.remove(0))
        }
    }

    #[test]
    fn the_keys_of_a_statement_are_one_step_apart_and_differ_from_those_of_other_workers() {
        let generator = Generator::Snowflake {
            vibration_max: 4095,
            offset_minutes: None,
        };
        let mut seen = HashSet::new();

        for worker in [0, 1, 15] {
            let keys = Keys::new(Some(worker), 1);
            keys.borrow_high_workers();
            let batches = [
                (3000, 1),
                (3000, 1),
                (4096, 1),
                (100, 2),
                (5000, 7),
                (131_072, 1),
            ];
            for (index, (count, step)) in batches.into_iter().enumerate() {
                let now_ms = EPOCH_MS + 9 + index as u64 / 2;
                let batch = keys.generate_batch(generator, now_ms, count, step).unwrap();
                let Value::Integer(first) = batch[0] else {
                    panic!("{:?}", batch[0])
                };
                for (row, key) in batch.iter().enumerate() {
                    let expected = first + row as i128 * i128::from(step);
                    assert_eq!(*key, Value::Integer(expected));
                    assert!(seen.insert(expected));
                }
            }
        }
    }

    #[test]
    fn a_configured_worker_stays_in_its_own_key_space() {
        let generator = Generator::Snowflake {
            vibration_max: 1,
            offset_minutes: None,
        };
        let batch = Keys::new(Some(5), 1).generate_batch(generator, EPOCH_MS + 9, 5000, 1);
        for key in batch.unwrap() {
            assert!(matches!(key, Value::Integer(key) if key >> 12 & 1023 == 5));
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

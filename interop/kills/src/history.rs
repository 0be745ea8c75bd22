//! Records the clients' operations and checks that they are linearizable.

use std::collections::BTreeMap;
use std::time::Instant;

use diwan_sim_cluster::{Action, Operation, Random, is_linearizable};
use parking_lot::Mutex;

/// A key is retired after this many operations, or after `UNKNOWN_MAX` puts with an unknown
/// outcome. The cost of the linearizability check grows with both.
const OPERATIONS_MAX: usize = 40;
const UNKNOWN_MAX: usize = 5;
/// Number of keys in use at the same time.
const KEYS_OPEN: usize = 4;

#[derive(Default)]
struct Register {
    started: usize,
    unknown: usize,
    operations: Vec<Operation>,
}

struct HistoryState {
    open_keys: [u64; KEYS_OPEN],
    next_value: u64,
    registers: BTreeMap<u64, Register>,
    counts: OperationCounts,
}

/// Numbers of operations, by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationCounts {
    /// Acknowledged puts.
    pub puts: u64,
    /// Successful gets.
    pub gets: u64,
    /// Puts with an unknown outcome.
    pub unknown: u64,
}

/// The operations on all keys.
pub struct History {
    started_at: Instant,
    state: Mutex<HistoryState>,
}

impl History {
    /// Creates an empty history.
    pub fn new() -> History {
        History {
            started_at: Instant::now(),
            state: Mutex::new(HistoryState {
                open_keys: std::array::from_fn(|key| key as u64),
                next_value: 1,
                registers: BTreeMap::new(),
                counts: OperationCounts::default(),
            }),
        }
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, HistoryState> {
        self.state.lock()
    }

    /// Returns the time since the history was created, in nanoseconds.
    pub fn now_ns(&self) -> u64 {
        self.started_at.elapsed().as_nanos() as u64
    }

    /// Picks a key for the next operation.
    pub fn pick_key(&self, random: &mut Random) -> u64 {
        let mut state = self.state();
        let slot = random.below(KEYS_OPEN as u64) as usize;
        let key = state.open_keys[slot];
        let register = state.registers.entry(key).or_default();
        register.started += 1;
        if register.started >= OPERATIONS_MAX || register.unknown >= UNKNOWN_MAX {
            let highest_key = state.open_keys.iter().copied().max().unwrap_or_default();
            state.open_keys[slot] = highest_key + 1;
        }
        key
    }

    /// Returns a value that has not been used before.
    pub fn next_unique_value(&self) -> u64 {
        let mut state = self.state();
        state.next_value += 1;
        state.next_value - 1
    }

    /// Records a finished operation. `returned` is `None` for a put whose outcome is unknown.
    pub fn record(&self, key: u64, action: Action, called: u64, returned: Option<u64>) {
        let mut state = self.state();
        match (action, returned) {
            (Action::Put(_), Some(_)) => state.counts.puts += 1,
            (Action::Put(_), None) => state.counts.unknown += 1,
            (Action::Get(_), _) => state.counts.gets += 1,
        }

        let register = state.registers.entry(key).or_default();
        register.unknown += usize::from(returned.is_none());
        register.operations.push(Operation {
            action,
            called,
            returned: returned.unwrap_or(u64::MAX),
        });
    }

    /// Returns the numbers of operations so far.
    pub fn counts(&self) -> OperationCounts {
        self.state().counts
    }

    /// Returns every key that was used.
    pub fn keys(&self) -> Vec<u64> {
        self.state().registers.keys().copied().collect()
    }

    /// Describes the first key whose history is not linearizable, with its operations.
    pub fn first_violation(&self) -> Option<String> {
        let state = self.state();
        let violating = state
            .registers
            .iter()
            .find(|(_, register)| !is_linearizable(&register.operations));
        violating.map(|(key, register)| {
            let mut operations = register.operations.clone();
            operations.sort_by_key(|operation| operation.called);
            let lines: Vec<String> = operations.iter().map(format_operation).collect();
            format!(
                "the history of key {key} is not linearizable:\n{}",
                lines.join("\n")
            )
        })
    }
}

fn format_operation(operation: &Operation) -> String {
    let called = operation.called / 1000;
    match operation.returned {
        u64::MAX => format!("  {called} us: {:?}, outcome unknown", operation.action),
        returned => format!(
            "  {called} to {} us: {:?}",
            returned / 1000,
            operation.action
        ),
    }
}

/// Encodes a value as its number followed by padding that is derived from the number.
pub fn encode_value(value: u64) -> Vec<u8> {
    let mut bytes = value.to_be_bytes().to_vec();
    let mut random = Random::new(value);
    bytes.extend((0..random.below(1500)).map(|index| (value ^ index) as u8));
    bytes
}

/// Decodes a value. Returns `None` if no client can have written these bytes.
pub fn decode_value(bytes: &[u8]) -> Option<u64> {
    let value = u64::from_be_bytes(*bytes.first_chunk::<8>()?);
    (encode_value(value) == bytes).then_some(value)
}

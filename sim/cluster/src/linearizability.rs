//! Linearizability checker for a history of puts and gets on one register.
//!
//! Uses the Wing and Gong search with Lowe's memoization: each combination of completed operations
//! and resulting value is visited only once.

use std::collections::BTreeSet;

/// An operation as observed by its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    pub action: Action,
    /// Invocation time.
    pub called: u64,
    /// Response time. `u64::MAX` means that the outcome is unknown: the operation may take effect
    /// at any time, or never.
    pub returned: u64,
}

impl Operation {
    fn read_value(&self) -> Option<u64> {
        match self.action {
            Action::Put(_) => None,
            Action::Get(value) => Some(value),
        }
    }
}

/// Kind and value of an operation. Written values are unique, and 0 is the initial value of the
/// register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A put that wrote this value.
    Put(u64),
    /// A get that returned this value.
    Get(u64),
}

/// Returns whether a history of at most 512 operations on one register is linearizable.
pub fn is_linearizable(history: &[Operation]) -> bool {
    assert!(
        history.len() <= 512,
        "history exceeds 512 operations; rotate keys earlier"
    );

    let seen_values: BTreeSet<u64> = history.iter().filter_map(Operation::read_value).collect();
    // A put with an unknown outcome whose value no get returned can be treated as never applied.
    // Keeping many such puts would make the search intractable.
    let is_relevant = |operation: &&Operation| match operation.action {
        Action::Put(value) => operation.returned != u64::MAX || seen_values.contains(&value),
        Action::Get(_) => true,
    };

    let mut operations: Vec<Operation> = history.iter().filter(is_relevant).copied().collect();
    operations.sort_by_key(|operation| (operation.called, operation.returned));
    let mut visited = BTreeSet::new();
    search_valid_order(
        &operations,
        &mut OperationSet::default(),
        0,
        0,
        &mut visited,
    )
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct OperationSet([u64; 8]);

impl OperationSet {
    fn contains(&self, index: usize) -> bool {
        self.0[index / 64] & (1 << (index % 64)) != 0
    }

    fn toggle(&mut self, index: usize) {
        self.0[index / 64] ^= 1 << (index % 64);
    }
}

/// Searches for a valid order of the remaining operations, by backtracking. All operations before
/// `first` are already ordered. `value` is the register's value after the `ordered` operations, and
/// `visited` has the states that have already been tried.
fn search_valid_order(
    operations: &[Operation],
    ordered: &mut OperationSet,
    first: usize,
    value: u64,
    visited: &mut BTreeSet<(OperationSet, u64)>,
) -> bool {
    let first = (first..operations.len())
        .find(|index| !ordered.contains(*index))
        .unwrap_or(operations.len());

    let remaining = || (first..operations.len()).filter(|index| !ordered.contains(*index));
    let has_response = |index: usize| operations[index].returned != u64::MAX;
    // An operation without a response may never have taken effect, so it needs no position.
    if !remaining().any(has_response) {
        return true;
    }
    if !visited.insert((*ordered, value)) {
        return false;
    }

    // An operation that returned before another was invoked must be ordered first.
    let earliest_return = remaining()
        .map(|index| operations[index].returned)
        .min()
        .unwrap_or(u64::MAX);
    let candidates: Vec<usize> = remaining()
        .take_while(|index| operations[*index].called <= earliest_return)
        .collect();

    for index in candidates {
        let next = match operations[index].action {
            Action::Put(written) => written,
            Action::Get(read) if read == value => value,
            Action::Get(_) => continue,
        };
        ordered.toggle(index);
        let is_valid = search_valid_order(operations, ordered, first, next, visited);
        ordered.toggle(index);
        if is_valid {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_history(entries: &[(Action, u64, u64)]) -> Vec<Operation> {
        entries
            .iter()
            .map(|(action, called, returned)| Operation {
                action: *action,
                called: *called,
                returned: *returned,
            })
            .collect()
    }

    #[test]
    fn unobserved_puts_with_unknown_outcome_do_not_slow_the_search() {
        use Action::{Get, Put};
        let never = u64::MAX;
        let unseen = (2..60).map(|value| (Put(value), value, never));
        let mut operations = build_history(&[(Put(1), 0, 1)]);
        operations.extend(build_history(&unseen.collect::<Vec<_>>()));
        operations.extend(build_history(&[(Get(1), 100, 101), (Get(0), 102, 103)]));
        assert!(!is_linearizable(&operations));
        operations.pop();
        assert!(is_linearizable(&operations));
    }

    #[test]
    fn history_is_linearizable_only_if_a_valid_order_exists() {
        use Action::{Get, Put};
        let never = u64::MAX;
        for (history, expected) in [
            (build_history(&[(Put(1), 0, 1), (Get(1), 2, 3)]), true),
            (build_history(&[(Put(1), 0, 1), (Get(0), 2, 3)]), false),
            (
                build_history(&[(Put(1), 0, 9), (Get(0), 2, 3), (Get(1), 4, 5)]),
                true,
            ),
            (
                build_history(&[(Put(1), 0, 9), (Get(1), 2, 3), (Get(0), 4, 5)]),
                false,
            ),
            (
                build_history(&[(Put(1), 0, never), (Get(0), 2, 3), (Get(1), 4, 5)]),
                true,
            ),
            (
                build_history(&[
                    (Put(1), 0, never),
                    (Put(2), 1, 2),
                    (Get(1), 3, 4),
                    (Get(2), 5, 6),
                ]),
                false,
            ),
            (
                build_history(&[(Put(1), 0, 1), (Put(2), 2, 3), (Get(1), 4, 5)]),
                false,
            ),
            (build_history(&[(Get(7), 0, 1)]), false),
        ] {
            assert_eq!(is_linearizable(&history), expected, "{history:?}");
        }
    }
}

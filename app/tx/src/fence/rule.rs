//! The fence's decision table. Source:
//! apache/incubator-seata:spring/src/main/java/org/apache/seata/rm/fence/SpringFenceHandler.java.
//! Status numbers:
//! apache/incubator-seata:integration-tx-api/src/main/java/org/apache/seata/integration/tx/api/fence/constant/CommonFenceConstant.java.

use thiserror::Error;

/// Status stored in a branch's fence row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FenceStatus {
    /// The try has completed.
    Tried = 1,
    /// The branch was committed.
    Committed = 2,
    /// The branch was tried and then rolled back.
    RolledBack = 3,
    /// A rollback arrived before the try. A later try must be rejected.
    Suspended = 4,
}

impl FenceStatus {
    /// All statuses.
    pub const ALL: [Self; 4] = [
        Self::Tried,
        Self::Committed,
        Self::RolledBack,
        Self::Suspended,
    ];

    /// Returns the value stored in the `status` column.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Converts a value of the `status` column. Returns `None` if it is invalid.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|status| status.number() == number)
    }
}

/// An operation on a TCC branch or saga step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Phase one of TCC, which reserves resources.
    Try,
    /// Phase two of a TCC branch that commits.
    Commit,
    /// Phase two of a TCC branch that rolls back.
    Rollback,
    /// A saga step. It behaves like a try, except that a duplicate is not an error.
    Act,
    /// The compensation of a saga step.
    Compensate,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 5] = [
        Self::Try,
        Self::Commit,
        Self::Rollback,
        Self::Act,
        Self::Compensate,
    ];
}

/// The fence's decision for an operation, given the branch's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Write this status and run the business update.
    Do(FenceStatus),
    /// Write this status and skip the business update.
    Only(FenceStatus),
    /// The operation has already been applied.
    Done,
    /// The operation must be rejected.
    Refuse(Rejection),
}

/// Reason why the fence rejects an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
pub enum Rejection {
    /// A duplicate try.
    #[error("the branch was already tried")]
    TriedBefore,
    /// A try, saga step or commit arrived after the rollback.
    #[error("the branch was already rolled back")]
    RolledBackBefore,
    /// A rollback or a duplicate try arrived after the commit.
    #[error("the branch was already committed")]
    CommittedBefore,
    /// A commit arrived for a branch with no recorded try.
    #[error("the branch was not tried")]
    NotTried,
}

/// Decides how to handle `operation`. `row` is the branch's status, or `None` if it has no row.
pub fn decide(row: Option<FenceStatus>, operation: Operation) -> Decision {
    use FenceStatus::{Committed, RolledBack, Suspended, Tried};
    use Operation::{Act, Commit, Compensate, Rollback, Try};
    match (operation, row) {
        (Try | Act, None) => Decision::Do(Tried),
        (Act, Some(Tried | Committed)) => Decision::Done,
        (Try, Some(Tried)) => Decision::Refuse(Rejection::TriedBefore),
        (Try, Some(Committed)) => Decision::Refuse(Rejection::CommittedBefore),
        (Try | Act | Commit, Some(RolledBack | Suspended)) => {
            Decision::Refuse(Rejection::RolledBackBefore)
        }
        (Commit, None) => Decision::Refuse(Rejection::NotTried),
        (Commit, Some(Tried)) => Decision::Do(Committed),
        (Commit, Some(Committed)) => Decision::Done,
        (Rollback | Compensate, None) => Decision::Only(Suspended),
        (Rollback | Compensate, Some(Tried)) => Decision::Do(RolledBack),
        (Rollback | Compensate, Some(RolledBack | Suspended)) => Decision::Done,
        (Rollback | Compensate, Some(Committed)) => Decision::Refuse(Rejection::CommittedBefore),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decision_table_covers_every_operation_and_status() {
        use Decision::{Do, Done, Only, Refuse};
        use FenceStatus::{Committed, RolledBack, Suspended, Tried};
        use Rejection::{CommittedBefore, NotTried, RolledBackBefore, TriedBefore};
        let rows = [
            None,
            Some(Tried),
            Some(Committed),
            Some(RolledBack),
            Some(Suspended),
        ];
        #[rustfmt::skip]
        let table = [
            (Operation::Try,        [Do(Tried),       Refuse(TriedBefore), Refuse(CommittedBefore), Refuse(RolledBackBefore), Refuse(RolledBackBefore)]),
            (Operation::Commit,     [Refuse(NotTried), Do(Committed),      Done,                    Refuse(RolledBackBefore), Refuse(RolledBackBefore)]),
            (Operation::Rollback,   [Only(Suspended), Do(RolledBack),      Refuse(CommittedBefore), Done,                     Done]),
            (Operation::Act,        [Do(Tried),       Done,                Done,                    Refuse(RolledBackBefore), Refuse(RolledBackBefore)]),
            (Operation::Compensate, [Only(Suspended), Do(RolledBack),      Refuse(CommittedBefore), Done,                     Done]),
        ];

        assert_eq!(table.len(), Operation::ALL.len());
        for (operation, expected) in table {
            for (row, expected) in rows.into_iter().zip(expected) {
                assert_eq!(decide(row, operation), expected, "{operation:?} of {row:?}");
            }
        }
    }

    #[test]
    fn status_numbers_match_seata() {
        let numbers = FenceStatus::ALL.map(FenceStatus::number);
        assert_eq!(numbers, [1, 2, 3, 4]);
        for number in 0..=u8::MAX {
            let read = FenceStatus::from_number(number);
            assert_eq!(
                read.map(FenceStatus::number),
                (1..=4).contains(&number).then_some(number)
            );
        }
    }

    proptest! {
        /// For any order of operations on a branch: each takes effect at most once, only a
        /// completed try is undone, nothing runs after a rollback, and commit and rollback exclude
        /// each other.
        #[test]
        fn any_order_applies_each_operation_at_most_once(steps in prop::collection::vec(prop::sample::select(&[Operation::Try, Operation::Commit, Operation::Rollback][..]), 0..12)) {
            let mut row = None;
            let mut done = Vec::new();
            for step in steps {
                match decide(row, step) {
                    Decision::Do(status) => {
                        row = Some(status);
                        done.push(step);
                    }
                    Decision::Only(status) => row = Some(status),
                    Decision::Done | Decision::Refuse(_) => {}
                }
            }
            let allowed: [&[Operation]; 4] = [
                &[],
                &[Operation::Try],
                &[Operation::Try, Operation::Commit],
                &[Operation::Try, Operation::Rollback],
            ];
            prop_assert!(allowed.contains(&&*done), "{done:?}");
        }

        #[test]
        fn a_sagas_step_is_done_once_and_not_after_its_compensation(steps in prop::collection::vec(any::<bool>(), 0..12)) {
            let mut row = None;
            let mut done = Vec::new();
            for acts in steps {
                let step = if acts { Operation::Act } else { Operation::Compensate };
                match decide(row, step) {
                    Decision::Do(status) => {
                        row = Some(status);
                        done.push(step);
                    }
                    Decision::Only(status) => row = Some(status),
                    Decision::Done | Decision::Refuse(_) => {}
                }
            }
            let allowed: [&[Operation]; 3] = [&[], &[Operation::Act], &[Operation::Act, Operation::Compensate]];
            prop_assert!(allowed.contains(&&*done), "{done:?}");
        }
    }
}

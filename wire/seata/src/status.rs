//! Enums of branch types, statuses and exception codes.

/// Defines an enum that is encoded as one byte.
macro_rules! byte_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $byte:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $byte,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the wire code.
            pub fn byte(self) -> u8 {
                self as u8
            }

            /// Returns the variant for a wire code, if there is one.
            pub fn from_byte(byte: u8) -> Option<Self> {
                match byte {
                    $($byte => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns Seata's name of the variant.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl std::str::FromStr for $name {
            type Err = ();

            fn from_str(text: &str) -> Result<Self, ()> {
                Self::ALL.iter().copied().find(|one| one.name() == text).ok_or(())
            }
        }
    };
}

byte_enum! {
    /// Type of a branch. Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/BranchType.java.
    BranchType {
        /// AT mode, which uses undo logs and global row locks.
        At = 0 "AT",
        /// Try, confirm, cancel.
        Tcc = 1 "TCC",
        /// A step of a saga.
        Saga = 2 "SAGA",
        /// XA mode, which uses the database's two-phase commit.
        Xa = 3 "XA",
        /// A saga step whose compensation is declared by an annotation. Added in Seata 2.3.
        SagaAnnotation = 4 "SAGA_ANNOTATION",
    }
}

byte_enum! {
    /// Status of a global transaction. Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/GlobalStatus.java.
    GlobalStatus {
        /// The transaction is unknown or has not begun.
        UnKnown = 0 "UnKnown",
        /// The transaction is active and accepts branches.
        Begin = 1 "Begin",
        /// The commit is in progress.
        Committing = 2 "Committing",
        /// The commit is being retried, because a branch failed on the first attempt.
        CommitRetrying = 3 "CommitRetrying",
        /// The rollback is in progress.
        Rollbacking = 4 "Rollbacking",
        /// The rollback is being retried, because a branch failed on the first attempt.
        RollbackRetrying = 5 "RollbackRetrying",
        /// The transaction timed out and is being rolled back.
        TimeoutRollbacking = 6 "TimeoutRollbacking",
        /// The rollback after a timeout is being retried.
        TimeoutRollbackRetrying = 7 "TimeoutRollbackRetrying",
        /// The transaction is committed, and its branches are notified asynchronously.
        AsyncCommitting = 8 "AsyncCommitting",
        /// Committed.
        Committed = 9 "Committed",
        /// A branch reported that it cannot commit.
        CommitFailed = 10 "CommitFailed",
        /// Rolled back.
        Rollbacked = 11 "Rollbacked",
        /// A branch reported that it cannot roll back.
        RollbackFailed = 12 "RollbackFailed",
        /// Rolled back after a timeout.
        TimeoutRollbacked = 13 "TimeoutRollbacked",
        /// The transaction timed out, and a branch reported that it cannot roll back.
        TimeoutRollbackFailed = 14 "TimeoutRollbackFailed",
        /// The transaction is no longer known, or is a finished saga.
        Finished = 15 "Finished",
        /// The commit was abandoned after retrying for too long.
        CommitRetryTimeout = 16 "CommitRetryTimeout",
        /// The rollback was abandoned after retrying for too long.
        RollbackRetryTimeout = 17 "RollbackRetryTimeout",
        /// An operator is deleting the transaction. Added in Seata 2.1.
        Deleting = 18 "Deleting",
        /// An operator stopped the commit.
        StopCommitOrCommitRetry = 19 "StopCommitOrCommitRetry",
        /// An operator stopped the rollback.
        StopRollbackOrRollbackRetry = 20 "StopRollbackOrRollbackRetry",
    }
}

byte_enum! {
    /// Status of a branch. Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/BranchStatus.java.
    BranchStatus {
        /// The status is unknown.
        Unknown = 0 "Unknown",
        /// The branch is registered.
        Registered = 1 "Registered",
        /// Phase one succeeded.
        PhaseOneDone = 2 "PhaseOne_Done",
        /// Phase one failed.
        PhaseOneFailed = 3 "PhaseOne_Failed",
        /// Phase one timed out.
        PhaseOneTimeout = 4 "PhaseOne_Timeout",
        /// Committed.
        PhaseTwoCommitted = 5 "PhaseTwo_Committed",
        /// The commit failed and can be retried.
        PhaseTwoCommitFailedRetryable = 6 "PhaseTwo_CommitFailed_Retryable",
        /// The commit failed permanently.
        PhaseTwoCommitFailedUnretryable = 7 "PhaseTwo_CommitFailed_Unretryable",
        /// Rolled back.
        PhaseTwoRollbacked = 8 "PhaseTwo_Rollbacked",
        /// The rollback failed and can be retried.
        PhaseTwoRollbackFailedRetryable = 9 "PhaseTwo_RollbackFailed_Retryable",
        /// The rollback failed permanently.
        PhaseTwoRollbackFailedUnretryable = 10 "PhaseTwo_RollbackFailed_Unretryable",
        /// The commit failed because the database does not know the XA branch, possibly not yet. It
        /// can be retried.
        PhaseTwoCommitFailedXaerNotaRetryable = 11 "PhaseTwo_CommitFailed_XAER_NOTA_Retryable",
        /// The rollback failed because the database does not know the XA branch, possibly not yet.
        /// It can be retried.
        PhaseTwoRollbackFailedXaerNotaRetryable = 12 "PhaseTwo_RollbackFailed_XAER_NOTA_Retryable",
        /// The branch was read-only and needs no phase two.
        PhaseOneReadOnly = 13 "PhaseOne_RDONLY",
        /// An operator stopped the retries of this branch.
        StopRetry = 14 "STOP_RETRY",
    }
}

byte_enum! {
    /// Error code of a failed request. Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/exception/TransactionExceptionCode.java.
    ExceptionCode {
        /// No specific error. Successful responses also use this code.
        Unknown = 0 "Unknown",
        /// A global transaction could not be started.
        BeginFailed = 1 "BeginFailed",
        /// Another transaction holds a row's lock.
        LockKeyConflict = 2 "LockKeyConflict",
        /// An I/O error.
        Io = 3 "IO",
        /// A branch rollback failed and can be retried.
        BranchRollbackFailedRetriable = 4 "BranchRollbackFailed_Retriable",
        /// A branch cannot be rolled back.
        BranchRollbackFailedUnretriable = 5 "BranchRollbackFailed_Unretriable",
        /// A branch could not be registered.
        BranchRegisterFailed = 6 "BranchRegisterFailed",
        /// A branch's status report was rejected.
        BranchReportFailed = 7 "BranchReportFailed",
        /// A lock query failed.
        LockableCheckFailed = 8 "LockableCheckFailed",
        /// The branch does not exist.
        BranchTransactionNotExist = 9 "BranchTransactionNotExist",
        /// The global transaction does not exist.
        GlobalTransactionNotExist = 10 "GlobalTransactionNotExist",
        /// The global transaction is no longer active.
        GlobalTransactionNotActive = 11 "GlobalTransactionNotActive",
        /// The global transaction's status does not allow the operation.
        GlobalTransactionStatusInvalid = 12 "GlobalTransactionStatusInvalid",
        /// A commit request could not be sent to a branch.
        FailedToSendBranchCommitRequest = 13 "FailedToSendBranchCommitRequest",
        /// A rollback request could not be sent to a branch.
        FailedToSendBranchRollbackRequest = 14 "FailedToSendBranchRollbackRequest",
        /// A branch could not be added to its transaction.
        FailedToAddBranch = 15 "FailedToAddBranch",
        /// The transaction could not be locked.
        FailedLockGlobalTransaction = 16 "FailedLockGlobalTransaction",
        /// The transaction's session could not be persisted.
        FailedWriteSession = 17 "FailedWriteSession",
        /// The store failed.
        FailedStore = 18 "FailedStore",
        /// This node is not the Raft leader.
        NotRaftLeader = 19 "NotRaftLeader",
        /// A transaction that is rolling back holds a row's lock, so the client should not wait.
        LockKeyConflictFailFast = 20 "LockKeyConflictFailFast",
        /// The transaction timed out.
        TransactionTimeout = 21 "TransactionTimeout",
        /// The resource made its own, heuristic decision.
        CommitHeuristic = 22 "CommitHeuristic",
        /// Seata's generic code for a broken transaction.
        Broken = 23 "Broken",
    }
}

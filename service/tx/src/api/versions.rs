//! Adapts responses to the Seata release of a client. A client drops a frame with a code that it
//! does not know, and then waits for its timeout.

use diwan_wire_seata::body::Codec;
use diwan_wire_seata::{ExceptionCode, GlobalStatus, Message};

/// The major and minor version that a client states when it registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientVersion(u16, u16);

/// Clients in other languages state 1.0 or 1.1, whatever their age.
const FIRST_ONLY_JAVA: ClientVersion = ClientVersion(1, 2);

impl Default for ClientVersion {
    /// Returns the version of a client that has stated none, which is treated as the newest.
    fn default() -> Self {
        Self(u16::MAX, 0)
    }
}

impl ClientVersion {
    pub(super) fn parse(text: &str) -> Self {
        let mut numbers = text.trim().split(['.', '-']).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Self(major, minor),
            _ => Self::default(),
        }
    }

    /// Returns whether the client reports success for an XA branch that the database does not know.
    ///
    /// Source, at v1.4.2:
    /// apache/incubator-seata:rm-datasource/src/main/java/io/seata/rm/datasource/xa/ResourceManagerXA.java.
    pub(super) fn hides_unknown_xa_branch(self) -> bool {
        (FIRST_ONLY_JAVA..Self(1, 5)).contains(&self)
    }

    /// Returns the response in the form from which this client draws the right conclusion.
    /// `is_late` marks the response to a rollback that arrived after the client's timeout.
    ///
    /// Java clients before 1.7 return normally from some transactions that were not committed. They
    /// get a response of another type, which makes their call throw. Closing the connection would
    /// also do that, but only after five timeouts, and it would fail their other requests.
    ///
    /// Source, at v1.5.2, v1.6.1 and v1.7.0:
    /// apache/incubator-seata:tm/src/main/java/io/seata/tm/api/TransactionalTemplate.java.
    pub(super) fn adapt_response(self, response: Message, codec: Codec, is_late: bool) -> Message {
        use GlobalStatus::{Finished, TimeoutRollbacking};

        let ignores_failed_commit = (FIRST_ONLY_JAVA..Self(1, 7)).contains(&self);
        let is_1_6 = self == Self(1, 6);

        match response {
            // Of the statuses of a rollback, 1.6 recognizes only two.
            Message::GlobalCommitResult(outcome, status) if is_1_6 && is_timeout(status) => {
                Message::GlobalCommitResult(outcome, TimeoutRollbacking)
            }
            Message::GlobalCommitResult(outcome, status)
                if ignores_failed_commit && (is_timeout(status) || status == Finished) =>
            {
                Message::GlobalRollbackResult(outcome, status)
            }
            // After its timeout, 1.6 rolls back instead of committing, and then returns normally.
            // If it rolls back because of an exception, it throws that exception in any case.
            Message::GlobalRollbackResult(outcome, status)
                if is_1_6
                    && (is_late
                        || is_timeout(status)
                        || status == Finished
                        || outcome.failure.is_some()) =>
            {
                Message::GlobalStatusResult(outcome, self.known_status(status))
            }
            Message::GlobalCommitResult(outcome, status) => {
                Message::GlobalCommitResult(outcome, self.known_status(status))
            }
            Message::GlobalRollbackResult(outcome, status) => {
                Message::GlobalRollbackResult(outcome, self.known_status(status))
            }
            Message::GlobalStatusResult(outcome, status) => {
                Message::GlobalStatusResult(outcome, self.known_status(status))
            }
            Message::GlobalReportResult(outcome, status) => {
                Message::GlobalReportResult(outcome, self.known_status(status))
            }
            Message::BranchRegisterResult {
                mut outcome,
                branch_id,
            } => {
                outcome.code = self.known_code(outcome.code, codec);
                Message::BranchRegisterResult { outcome, branch_id }
            }
            other => other,
        }
    }

    /// Replaces the statuses of a stopped transaction for clients that may not have them.
    ///
    /// Source, at v2.2.0:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/model/GlobalStatus.java.
    fn known_status(self, status: GlobalStatus) -> GlobalStatus {
        match status {
            _ if self >= Self(2, 5) => status,
            GlobalStatus::StopCommitOrCommitRetry => GlobalStatus::CommitRetrying,
            GlobalStatus::StopRollbackOrRollbackRetry => GlobalStatus::RollbackRetrying,
            _ => status,
        }
    }

    /// Adapts `LockKeyConflictFailFast`, the only code in use that has changed. Seata 1.5 added it
    /// with the number that 2.0 gave to `NotRaftLeader`. Only the default codec sends numbers.
    ///
    /// Source, at v1.4.2, v1.5.2 and v2.0.0:
    /// apache/incubator-seata:core/src/main/java/io/seata/core/exception/TransactionExceptionCode.java.
    fn known_code(self, code: ExceptionCode, codec: Codec) -> ExceptionCode {
        if code != ExceptionCode::LockKeyConflictFailFast {
            code
        } else if self < Self(1, 5) {
            ExceptionCode::LockKeyConflict
        } else if self < Self(2, 0) && codec == Codec::Seata {
            ExceptionCode::NotRaftLeader
        } else {
            code
        }
    }
}

fn is_timeout(status: GlobalStatus) -> bool {
    matches!(
        status,
        GlobalStatus::TimeoutRollbacking
            | GlobalStatus::TimeoutRollbackRetrying
            | GlobalStatus::TimeoutRollbacked
            | GlobalStatus::TimeoutRollbackFailed
    )
}

#[cfg(test)]
mod tests {
    use diwan_wire_seata::GlobalStatus::*;
    use diwan_wire_seata::Message::{
        GlobalCommitResult as Commit, GlobalRollbackResult as Rollback,
        GlobalStatusResult as Status,
    };
    use diwan_wire_seata::Outcome;
    use diwan_wire_seata::body::JavaPackage;

    use super::*;

    #[test]
    fn fail_fast_has_the_number_of_the_clients_release() {
        let hessian = Codec::Hessian(JavaPackage::Io);
        for (version, codec, expected) in [
            ("1.0", Codec::Seata, 2),
            ("1.4.2", Codec::Seata, 2),
            ("1.4.2", hessian, 2),
            ("1.5.2", Codec::Seata, 19),
            ("1.8.0", Codec::Seata, 19),
            ("1.8.0", hessian, 20),
            ("2.0.0-SNAPSHOT", Codec::Seata, 20),
            ("unknown", Codec::Seata, 20),
        ] {
            let code = ExceptionCode::LockKeyConflictFailFast;
            let known = ClientVersion::parse(version).known_code(code, codec);
            assert_eq!(known.byte(), expected, "{version} {codec:?}");
        }
    }

    #[test]
    fn no_java_client_returns_normally_from_a_rolled_back_transaction() {
        let commit = |status| Commit(Outcome::SUCCESS, status);
        let rollback = |status| Rollback(Outcome::SUCCESS, status);
        let status = |status| Status(Outcome::SUCCESS, status);

        for (version, is_late, response, expected) in [
            ("1.4.2", false, commit(Committed), commit(Committed)),
            ("1.4.2", false, commit(Finished), rollback(Finished)),
            ("1.4.2", true, rollback(Rollbacked), rollback(Rollbacked)),
            ("1.1.0", false, commit(Finished), commit(Finished)),
            ("1.6.1", false, commit(Finished), rollback(Finished)),
            ("1.6.1", false, rollback(Rollbacked), rollback(Rollbacked)),
            ("1.6.1", true, rollback(Rollbacked), status(Rollbacked)),
            ("1.6.1", false, rollback(Finished), status(Finished)),
            ("1.8.0", false, commit(Finished), commit(Finished)),
            (
                "1.5.2",
                false,
                commit(TimeoutRollbacking),
                rollback(TimeoutRollbacking),
            ),
            (
                "1.6.1",
                false,
                commit(TimeoutRollbackFailed),
                commit(TimeoutRollbacking),
            ),
            (
                "2.0.0",
                false,
                status(StopCommitOrCommitRetry),
                status(CommitRetrying),
            ),
        ] {
            let client = ClientVersion::parse(version);
            let adapted = client.adapt_response(response.clone(), Codec::Seata, is_late);
            assert_eq!(adapted, expected, "{version} {response:?}");
        }
    }
}

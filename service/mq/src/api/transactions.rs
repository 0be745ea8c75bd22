//! Commits and rollbacks of half messages, shared by remoting and gRPC producers.
//!
//! A remoting producer sends its decision once and expects no response. The node therefore keeps
//! the decision until it has caught up and the log has a leader.

use std::time::Duration;

use diwan_storage_service_host::SubmitError;
use tokio::time::{Instant, sleep};

use super::{ChangeError, MessageLog, POLL_INTERVAL};
use crate::state::{Command, HalfMessageState, Position, Rejection};

/// Time for which each step of a decision is repeated. Afterwards a transaction check obtains the
/// decision again.
const DECISION_TIMEOUT: Duration = Duration::from_secs(600);

impl MessageLog {
    /// Returns the half message at `position`, without reading its bytes.
    ///
    /// # Errors
    ///
    /// There is no undecided transaction at that position, or this node cannot catch up.
    pub(super) async fn find_half_message(
        &self,
        position: Position,
    ) -> Result<HalfMessageState, ChangeError> {
        let deadline = Instant::now() + DECISION_TIMEOUT;
        let mut has_caught_up = false;

        loop {
            if let Some(half) = self.state().lock().half_message(position) {
                return Ok(half.clone());
            } else if has_caught_up {
                return Err(Rejection::NoHalf.into());
            } else if Instant::now() >= deadline {
                let reason = "this node has not caught up with the leader";
                return Err(SubmitError::NotDone(reason.into()).into());
            }

            has_caught_up = self.catch_up().await;
            if !has_caught_up {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Commits or rolls back the half message at `position`.
    ///
    /// # Errors
    ///
    /// The transaction is already decided, its topic was deleted, or the log stays unavailable.
    pub(super) async fn decide_transaction(
        &self,
        position: Position,
        commit: bool,
    ) -> Result<(), ChangeError> {
        let deadline = Instant::now() + DECISION_TIMEOUT;
        let mut unknown_outcome = None;

        loop {
            match self
                .submit(Command::End {
                    place: position,
                    commit,
                })
                .await
            {
                Ok(_) => return Ok(()),
                Err(ChangeError::Log(error)) if Instant::now() < deadline => {
                    if matches!(error, SubmitError::Unknown(_)) {
                        unknown_outcome = Some(error.into());
                    }
                    sleep(POLL_INTERVAL).await;
                }
                // After a lost response, a rejection may mean that the earlier attempt succeeded.
                Err(error) => return Err(unknown_outcome.unwrap_or(error)),
            }
        }
    }
}

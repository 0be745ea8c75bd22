//! Commits and rollbacks of half messages, shared by remoting and gRPC producers.
//!
//! A remoting producer sends its decision once and expects no response. The node therefore keeps
//! the decision until it has caught up and the log has a leader.
//!
//! A commit also counts after the last transaction check, when the message has moved to
//! [`UNDECIDED_TOPIC`]. RocketMQ finds the half message by its offset, whatever the checks did:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/EndTransactionProcessor.java

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use diwan_storage_service_host::SubmitError;
use diwan_wire_rocketmq::{Properties, key};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::message::ProducedMessage;
use super::{ChangeError, DeliveredMessage, MessageLog, POLL_INTERVAL};
use crate::state::{Command, DeliveryTime, Name, Position, Rejection, UNDECIDED_TOPIC, checksum};

/// Time for which each step of a decision is repeated. Afterwards a transaction check obtains the
/// decision again.
const DECISION_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval between the attempts to store an undecided message again.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// Number of late commits that a node remembers.
const LATE_COMMITS_KEPT: usize = 4096;

/// The most recent commits of messages whose checks had ended. A producer that was paused answers
/// each of its checks, and only the first answer may store a copy.
#[derive(Default)]
pub(super) struct LateCommits(Mutex<VecDeque<Position>>);

impl LateCommits {
    /// Records a commit. Returns false if it is a repetition.
    fn insert(&self, position: Position) -> bool {
        let mut positions = self.0.lock();
        if positions.contains(&position) {
            return false;
        }

        if positions.len() == LATE_COMMITS_KEPT {
            positions.pop_front();
        }
        positions.push_back(position);
        true
    }

    fn remove(&self, position: Position) {
        self.0.lock().retain(|other| *other != position);
    }
}

/// The fields of a half message that identify its producer. A decision must match them.
pub(super) struct TransactionOrigin {
    pub(super) topic: Name,
    /// Checksum of the producer group. It is `None` if the index of an older message lacks it.
    pub(super) producer_group: Option<u32>,
    /// Checksum of the message's unique ID.
    pub(super) message_id: u32,
}

/// Returns the checksum of a message's producer group, which is 0 if it has none.
pub(super) fn producer_group_checksum(message: &DeliveredMessage) -> u32 {
    let group = message.properties.get(key::PRODUCER_GROUP);
    checksum(group.unwrap_or_default())
}

impl MessageLog {
    /// Returns the origin of the transaction at `position`. The message's bytes are read only if
    /// its checks have ended.
    ///
    /// # Errors
    ///
    /// There is no undecided transaction at that position, or this node cannot catch up.
    pub(super) async fn find_transaction(
        &self,
        position: Position,
    ) -> Result<TransactionOrigin, ChangeError> {
        let deadline = Instant::now() + DECISION_TIMEOUT;
        let mut has_caught_up = false;

        loop {
            if let Some(half) = self.state().lock().half_message(position) {
                return Ok(TransactionOrigin {
                    topic: half.waiter.topic.clone(),
                    producer_group: half.producer_group,
                    message_id: half.waiter.id,
                });
            } else if has_caught_up {
                break;
            } else if Instant::now() >= deadline {
                let reason = "this node has not caught up with the leader";
                return Err(SubmitError::NotDone(reason.into()).into());
            }

            has_caught_up = self.catch_up().await;
            if !has_caught_up {
                sleep(POLL_INTERVAL).await;
            }
        }

        let undecided = self
            .read_undecided(position)
            .await?
            .ok_or(Rejection::NoHalf)?;
        Ok(TransactionOrigin {
            producer_group: Some(producer_group_checksum(&undecided)),
            message_id: checksum(undecided.properties.unique_id()),
            topic: undecided.message.topic,
        })
    }

    /// Commits or rolls back the half message at `position`, also after its last check.
    ///
    /// # Errors
    ///
    /// The transaction is already decided, its topic was deleted, or the log stays unavailable.
    pub(super) async fn decide_transaction(
        &self,
        position: Position,
        commit: bool,
    ) -> Result<(), ChangeError> {
        let Err(error) = self.submit_decision(position, commit).await else {
            return Ok(());
        };
        if self.read_undecided(position).await?.is_none() {
            return Err(error);
        }

        if !commit {
            return Ok(());
        }

        let late_commits = &self.0.late_commits;
        if !late_commits.insert(position) {
            return Err(error);
        }
        let result = self.commit_undecided(position).await;
        result.inspect_err(|_| late_commits.remove(position))
    }

    /// Commits a message whose checks have ended. No check follows a failure, so the commit waits
    /// while its topic accepts no sends.
    async fn commit_undecided(&self, position: Position) -> Result<(), ChangeError> {
        let deadline = Instant::now() + DECISION_TIMEOUT;

        loop {
            // The message is read for each attempt, so that a waiting commit holds no body.
            let undecided = self
                .read_undecided(position)
                .await?
                .ok_or(Rejection::NoHalf)?;

            // Storing the message again would create a deleted topic.
            let topic = undecided.message.topic.clone();
            if self.state().lock().topic(&topic).is_none() {
                return Err(Rejection::NoTopic(topic).into());
            }

            match self.resume_transaction(undecided).await {
                Ok(resumed) => return self.submit_decision(resumed, true).await,
                Err(_) if Instant::now() < deadline => sleep(RESUME_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(%error, %topic, "cannot deliver a committed message; it stays in {UNDECIDED_TOPIC}");
                    return Err(error);
                }
            }
        }
    }

    /// Reads the message at `position` if it has moved to [`UNDECIDED_TOPIC`].
    pub(super) async fn read_undecided(
        &self,
        position: Position,
    ) -> io::Result<Option<DeliveredMessage>> {
        // Repeated decisions are common, and most clusters have no such messages to read.
        if self.state().lock().topic(UNDECIDED_TOPIC).is_none() {
            return Ok(None);
        }

        let message = self.read_at_position(position, false).await?;
        Ok(message.filter(|message| *message.topic == *UNDECIDED_TOPIC))
    }

    /// Stores an undecided message as a new half message, and returns its position.
    ///
    /// # Errors
    ///
    /// The message was not stored, or the outcome is unknown.
    pub(super) async fn resume_transaction(
        &self,
        undecided: DeliveredMessage,
    ) -> Result<Position, ChangeError> {
        let original = undecided.message;
        let half = ProducedMessage {
            topic: original.topic,
            queue: Some(original.queue),
            flag: original.flag,
            sys_flag: original.sys_flag,
            born_ms: original.born_ms,
            born_host: original.born_host,
            reconsume_times: original.reconsume_times,
            properties: Properties::read(&original.properties),
            body: original.body,
            // A relative delay must not start again.
            due: undecided.due_ms.map_or(DeliveryTime::Now, DeliveryTime::At),
            is_half: true,
        };

        let stored = self.send(half).await?.stored;
        let unknown = || SubmitError::Unknown("the half message has no position yet".into());
        Ok(stored.ok_or_else(unknown)?.place)
    }

    /// Writes a decision to the log, and repeats that while the log is unavailable.
    async fn submit_decision(&self, position: Position, commit: bool) -> Result<(), ChangeError> {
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

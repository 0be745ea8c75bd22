//! The task that owns one shared log: it acquires the log, writes decisions and releases it.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_random::random;
use diwan_service_db_decisions::RESTORED_TERMS;
use diwan_storage_external_protocol::{
    Config, Failure, Leadership, Log, Outcome, Rejection, Reply, Step,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::decision_log::{Command, DecisionLog, DecodeError};
use super::store::SharedLogs;
use crate::xa::decisions::{
    LogError, LogReply, LogWriter, OpenedLog, WorkerAssignment, WriterRequest,
};

/// Lease duration. Other proxies do not take over a log whose owner sends a heartbeat within this
/// time.
const LEASE: Duration = Duration::from_secs(3);
/// Interval at which the log's state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a request to the log store.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of log bytes after which a snapshot is taken.
const SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// Assumed upper bound on the number of times a log is opened between its backup and its loss.
const EPOCHS_LOST_MAX: u32 = 4_096;

/// The reason why this proxy can no longer write to a shared log.
#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error("the log was released")]
    Released,
    #[error("the lease expired because the log store did not respond")]
    LeaseExpired,
    #[error("the log is owned by {owner}")]
    TakenOver { owner: String },
    #[error(transparent)]
    Corrupt(#[from] DecodeError),
    #[error(transparent)]
    Failed(#[from] diwan_storage_external_protocol::LogError),
}

/// The caller that waits for a command to be applied.
enum Waiter {
    /// The task that is opening the log.
    Opening(oneshot::Sender<OpenedState>),
    Reply(LogReply),
    /// No caller needs the outcome.
    Detached,
}

/// State of a log at the time it was opened.
struct OpenedState {
    state: DecisionLog,
    used_until_ms: u64,
}

struct LogDriver {
    logs: SharedLogs,
    name: String,
    log: Log,
    started: Instant,
    state: DecisionLog,
    /// ID to assign to the log if it has none yet.
    first_name: u64,
    /// The failed owner to replace, if this is a takeover.
    former_owner: Option<String>,
    opening: Option<oneshot::Sender<OpenedState>>,
    leaving: Vec<oneshot::Sender<()>>,
    waiting: HashMap<u64, Waiter>,
    next_ticket: u64,
    calls: JoinSet<(u64, Result<Reply, Failure>)>,
}

/// Returns the name of a proxy's log in the store.
pub(in crate::xa) fn log_name(worker: u16) -> String {
    format!("db-{worker}")
}

/// Acquires and opens a log that is unowned or whose owner `former_owner` has failed. Returns
/// `None` if another proxy owns it.
pub(in crate::xa) async fn open_shared_log(
    logs: &SharedLogs,
    worker: u16,
    former_owner: Option<String>,
) -> Option<OpenedLog> {
    let name = log_name(worker);
    let mut config = Config::new(&name, &format!("proxy-{:016x}", random()), random());
    config.lease = LEASE;
    config.poll = POLL_INTERVAL;
    config.snapshot_log_bytes = SNAPSHOT_LOG_BYTES;
    config.keep_blocks = 0;

    let (opened, opening) = oneshot::channel();
    let driver = LogDriver {
        logs: logs.clone(),
        name,
        log: Log::new(config, Duration::ZERO),
        started: Instant::now(),
        state: DecisionLog::default(),
        // Embed the worker ID in the log ID, so that a branch's XID identifies the log to adopt.
        first_name: random() & !u64::from(WORKER_MASK) | u64::from(worker),
        former_owner,
        opening: Some(opened),
        leaving: Vec::new(),
        waiting: HashMap::new(),
        next_ticket: 0,
        calls: JoinSet::new(),
    };

    let (requests, received) = mpsc::unbounded_channel();
    let failure = watch::Sender::new(None);
    let failed = failure.clone();
    let task = diwan_core_cold::spawn(async move {
        let reason = driver.run(received).await;
        tracing::info!(worker, reason, "decision log closed");
        failed.send_replace(Some(reason));
    });

    // Create the handle first, so that the task is aborted if opening fails or is cancelled.
    let writer = LogWriter::Task(requests, task);
    let OpenedState {
        state,
        used_until_ms,
    } = opening.await.ok()?;
    Some(OpenedLog {
        name: state.name,
        epoch: state.epoch,
        complete_since: state.complete_since,
        decisions: state.decisions,
        number: Some(WorkerAssignment {
            worker,
            used_until_ms,
        }),
        writer,
        failure,
    })
}

/// Bits of a log ID that hold the proxy's worker ID.
pub(in crate::xa) const WORKER_MASK: u16 = 1023;

impl LogDriver {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Serves requests until the log is lost or released, and returns the reason.
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<WriterRequest>) -> String {
        let reason = loop {
            let now = self.now();
            self.log.advance(now);
            if let Some(reason) = self.process_pending() {
                break reason.to_string();
            }

            let wait = self.log.next_deadline().saturating_sub(self.now());
            tokio::select! {
                biased;
                Some(replied) = self.calls.join_next() => {
                    let now = self.now();
                    // A panicked call is a bug in the store. Its request is left to time out.
                    if let Ok((id, reply)) = replied {
                        self.log.reply(id, reply, now);
                    }
                }
                Some(request) = requests.recv() => {
                    self.handle_request(request);
                    // Batch all queued requests into one write.
                    while let Ok(request) = requests.try_recv() {
                        self.handle_request(request);
                    }
                }
                () = sleep(wait) => {}
            }
        };

        // Requests that are still queued were never proposed, so they can be rejected with
        // certainty and their transactions rolled back.
        requests.close();
        while let Ok(request) = requests.try_recv() {
            if let WriterRequest::Decide(_, _, reply) | WriterRequest::Reserve(_, reply) = request {
                let _ = reply.send(Err(LogError::Rejected(reason.clone())));
            }
        }
        reason
    }

    fn handle_request(&mut self, request: WriterRequest) {
        match request {
            WriterRequest::Decide(id, data, reply) => {
                self.propose(&Command::Decide(id, data), Waiter::Reply(reply));
            }
            WriterRequest::Reserve(until_ms, reply) => {
                self.propose(&Command::Reserve { until_ms }, Waiter::Reply(reply));
            }
            WriterRequest::Forget(id) => self.propose(&Command::Forget(id), Waiter::Detached),
            WriterRequest::Leave(on_released) => {
                self.leaving.push(on_released);
                let now = self.now();
                self.log.retire(now);
            }
        }
    }

    fn propose(&mut self, command: &Command, waiting: Waiter) {
        self.next_ticket += 1;
        let ticket = self.next_ticket;
        match self.log.propose(ticket, command.encode()) {
            Ok(()) => drop(self.waiting.insert(ticket, waiting)),
            Err(rejection) => {
                if let Waiter::Reply(reply) = waiting {
                    let reason = match rejection {
                        Rejection::NotLeader { .. } => "another proxy owns the log".to_owned(),
                        Rejection::Busy => "too many pending writes".to_owned(),
                        Rejection::NoSpace => "the log store is full".to_owned(),
                        Rejection::TooLarge { bytes, limit } => {
                            format!("the decision has {bytes} bytes, the maximum is {limit}")
                        }
                    };
                    let _ = reply.send(Err(LogError::Rejected(reason)));
                }
            }
        }
    }

    /// Processes the log's pending requests and steps. Returns the reason if the log has closed.
    fn process_pending(&mut self) -> Option<CloseReason> {
        loop {
            let requests = self.log.take_requests();
            let steps = self.log.take_steps();
            if requests.is_empty() && steps.is_empty() {
                return None;
            }

            for (id, request) in requests {
                let logs = self.logs.clone();
                let name = self.name.clone();
                self.calls.spawn(async move {
                    let reply = timeout(CALL_TIMEOUT, logs.call(&name, request)).await;
                    let timed_out =
                        || Failure::Unknown("the request to the log store timed out".into());
                    (id, reply.unwrap_or_else(|_| Err(timed_out())))
                });
            }

            for step in steps {
                if let Err(reason) = self.handle_step(step) {
                    return Some(reason);
                }
            }
        }
    }

    fn handle_step(&mut self, step: Step) -> Result<(), CloseReason> {
        match step {
            Step::Apply { block, tickets } => {
                for (index, command) in block.commands.into_iter().enumerate() {
                    self.apply(command, tickets.get(index).copied())?;
                }
            }
            Step::Restore { pieces: chunks, .. } => {
                self.state = DecisionLog::decode(&chunks)?;
            }
            Step::Ended { ticket, outcome } => {
                if let Some(Waiter::Reply(reply)) = self.waiting.remove(&ticket) {
                    let _ = reply.send(Err(match outcome {
                        Outcome::NotCarriedOut => {
                            LogError::Rejected("another proxy owns the log".into())
                        }
                        Outcome::NoSpace => LogError::Rejected("the log store is full".into()),
                        Outcome::Unknown => {
                            LogError::Failed("the log store is not responding".into())
                        }
                    }));
                }
            }
            Step::Leadership(leadership) => return self.on_leadership_change(leadership),
            Step::Snapshot(position) => {
                let chunks = self.state.encode();
                self.log.snapshot_written(position, Ok(chunks));
            }
            // The proxy never issues linearizable reads.
            Step::Read { .. } => {}
            Step::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn apply(&mut self, command: Bytes, ticket: Option<u64>) -> Result<(), CloseReason> {
        // When `Open` is applied, this is the limit of all previous owners' key reservations.
        let used_until_ms = self.state.reserved_until_ms;
        let command = Command::decode(command)?;
        self.state.apply(command);

        match ticket.and_then(|ticket| self.waiting.remove(&ticket)) {
            Some(Waiter::Opening(opening)) => {
                let state = self.state.clone();
                // If the receiver is gone, this task is about to be aborted.
                let _ = opening.send(OpenedState {
                    state,
                    used_until_ms,
                });
            }
            Some(Waiter::Reply(reply)) => {
                // If the session is gone, the next owner of the log resolves its transaction.
                let _ = reply.send(Ok(()));
            }
            Some(Waiter::Detached) | None => {}
        }
        Ok(())
    }

    fn on_leadership_change(&mut self, leadership: Leadership) -> Result<(), CloseReason> {
        match leadership {
            Leadership::Start { epoch: term } => {
                if let Some(opening) = self.opening.take() {
                    let count = (term / RESTORED_TERMS) as u32;
                    if count > self.state.restore_count {
                        // Skip a random number of epochs, so that restoring the same backup twice
                        // is unlikely to reuse transaction IDs.
                        let epochs =
                            EPOCHS_LOST_MAX + (random() % (15 * u64::from(EPOCHS_LOST_MAX))) as u32;
                        self.propose(&Command::Restored { count, epochs }, Waiter::Detached);
                    }

                    let name = self.first_name;
                    self.propose(&Command::Open { name }, Waiter::Opening(opening));
                }
                Ok(())
            }
            Leadership::Stop { .. } if !self.leaving.is_empty() => Err(CloseReason::Released),
            Leadership::Stop { .. } => Err(CloseReason::LeaseExpired),
            Leadership::Following { leader, .. } if self.former_owner.as_ref() == Some(&leader) => {
                Ok(())
            }
            Leadership::Following { leader, .. } => Err(CloseReason::TakenOver { owner: leader }),
            Leadership::Nobody => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_log::LogTime;

    use super::super::{LogFuture, LogStore};
    use super::*;
    use crate::xa::{Decisions, Participant, Resolution};
    use diwan_service_db_decisions::{NodeLogs, read_reply, write_request};

    struct NodeStore(NodeLogs);

    fn apply(logs: &NodeLogs, data: &Bytes) -> Bytes {
        let index = 1;
        let epoch = 1;
        let time = LogTime(0);
        let version = 1;
        logs.machine().apply(diwan_storage_log::Command {
            index,
            epoch,
            time,
            version,
            data,
        })
    }

    impl LogStore for NodeStore {
        fn open<'a>(&'a self, _: &'a str) -> LogFuture<'a, ()> {
            Box::pin(async { Ok(()) })
        }

        fn exists<'a>(&'a self, _: &'a str) -> LogFuture<'a, bool> {
            Box::pin(async { Ok(true) })
        }

        fn call<'a>(
            &'a self,
            log: &'a str,
            request: diwan_storage_external_protocol::Request,
        ) -> LogFuture<'a, Reply> {
            let data = write_request(log, &request);
            let reply = if NodeLogs::is_change(&data) {
                apply(&self.0, &data)
            } else {
                self.0.read(data)
            };
            Box::pin(async { read_reply(reply) })
        }
    }

    /// Opens the log as the successor of a killed proxy.
    async fn take_over_log(logs: &NodeLogs) -> std::sync::Arc<Decisions> {
        let former = logs.status().pop().and_then(|log| log.owner).map(|owner| {
            owner
                .parse::<diwan_storage_external_protocol::Owner>()
                .unwrap()
                .name
        });
        let opened = open_shared_log(&SharedLogs::new(NodeStore(logs.clone())), 0, former).await;
        Decisions::new(opened.unwrap()).into()
    }

    #[tokio::test(start_paused = true)]
    async fn restored_log_does_not_roll_back_possibly_decided_transactions() {
        let participants = || {
            ["a", "b"]
                .map(|name| Participant {
                    source: name.into(),
                    has_written: true,
                })
                .to_vec()
        };

        let logs = NodeLogs::default();
        let mut backup = Vec::new();
        let lost = take_over_log(&logs).await;
        let mut before = lost.begin();
        let mut after = lost.begin();
        before.log_commit_decision(participants()).await.unwrap();
        logs.machine().snapshot()(&mut backup).unwrap();
        after.log_commit_decision(participants()).await.unwrap();

        let logs = NodeLogs::default();
        logs.machine().restore(&mut &backup[..]).unwrap();
        apply(&logs, &Bytes::from_static(NodeLogs::RESTORED));
        let undecided = take_over_log(&logs).await.begin().id;
        let next = take_over_log(&logs).await;

        let resolutions = [before.id, after.id, undecided].map(|id| next.resolution_for(id));
        assert_eq!(
            resolutions,
            [
                Resolution::Commit,
                Resolution::Unknown,
                Resolution::Rollback
            ]
        );
    }
}

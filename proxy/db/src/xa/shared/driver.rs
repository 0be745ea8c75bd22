//! Has one log: takes it, writes decisions, and leaves it.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_external_protocol::{Config, Failure, Leadership, Log, Outcome, Rejection, Reply, Step};
use diwan_random::random;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::decision_log::{Command, DecisionLog};
use super::store::SharedLogs;
use crate::xa::decisions::{LogError, LogReply, Number, Opened, Request, Writer};

/// Others leave a log to its owner as long as that shows a sign of life this often.
const LEASE: Duration = Duration::from_secs(3);
/// How often a log is looked at.
const POLL: Duration = Duration::from_millis(500);
/// A request to the logs' keeper that takes longer has failed.
const CALL_WITHIN: Duration = Duration::from_secs(2);
/// A snapshot is taken after so many bytes of decisions.
const SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// A keeper that is restored from a backup raises the terms of all logs by so much, which is how their next owners learn of it.
pub(crate) const RESTORED_TERMS: u64 = 1 << 40;
/// No log is opened more often between its backup and its loss.
const EPOCHS_LOST_MAX: u32 = 4_096;

/// Who waits for a command.
enum Waiting {
    /// Whoever opens the log.
    Opening(oneshot::Sender<Opening>),
    Reply(LogReply),
    Nobody,
}

/// What an opened log knows.
struct Opening {
    book: DecisionLog,
    used_until_ms: u64,
}

struct Driver {
    logs: SharedLogs,
    name: String,
    log: Log,
    began: Instant,
    book: DecisionLog,
    /// The name that the log gets if it has none.
    first_name: u64,
    /// Whose log it was, if somebody is to be replaced.
    former_owner: Option<String>,
    opening: Option<oneshot::Sender<Opening>>,
    leaving: Vec<oneshot::Sender<()>>,
    waiting: HashMap<u64, Waiting>,
    next_ticket: u64,
    calls: JoinSet<(u64, Result<Reply, Failure>)>,
}

/// The name of a proxy's log where it is kept.
pub(in crate::xa) fn log_name(worker: u16) -> String {
    format!("db-{worker}")
}

/// Takes a log that nobody has, or that `former_owner` has left by dying, and opens it. None: somebody else has it.
pub(in crate::xa) async fn open(
    logs: &SharedLogs,
    worker: u16,
    former_owner: Option<String>,
) -> Option<Opened> {
    let name = log_name(worker);
    let mut config = Config::new(&name, &format!("proxy-{:016x}", random()), random());
    config.lease = LEASE;
    config.poll = POLL;
    config.snapshot_log_bytes = SNAPSHOT_LOG_BYTES;
    config.keep_blocks = 0;
    let (opened, opening) = oneshot::channel();
    let driver = Driver {
        logs: logs.clone(),
        name,
        log: Log::new(config, Duration::ZERO),
        began: Instant::now(),
        book: DecisionLog::default(),
        // A branch tells by its log's name whose it is.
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
    let task = tokio::spawn(async move {
        let why = driver.run(received).await;
        tracing::info!(worker, why, "a log of decisions has ended");
        failed.send_replace(Some(why));
    });
    // Ends the task if nobody gets it.
    let writer = Writer::Task(requests, task);
    let Opening {
        book,
        used_until_ms,
    } = opening.await.ok()?;
    Some(Opened {
        name: book.name,
        epoch: book.epoch,
        whole_since: book.whole_since,
        decisions: book.decisions,
        number: Some(Number {
            worker,
            used_until_ms,
        }),
        writer,
        failure,
    })
}

/// The bits of a log's name that are its proxy's number.
pub(in crate::xa) const WORKER_MASK: u16 = 1023;

impl Driver {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Serves requests until the log is lost or left; why.
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Request>) -> String {
        let why = loop {
            let now = self.now();
            self.log.advance(now);
            if let Some(why) = self.turn() {
                break why;
            }
            let wait = self.log.next_deadline().saturating_sub(self.now());
            tokio::select! {
                biased;
                Some(replied) = self.calls.join_next() => {
                    let now = self.now();
                    // A call that panics is a defect of the store's: its time passes.
                    if let Ok((id, reply)) = replied {
                        self.log.reply(id, reply, now);
                    }
                }
                Some(request) = requests.recv() => {
                    self.request(request);
                    // What has gathered leaves together.
                    while let Ok(request) = requests.try_recv() {
                        self.request(request);
                    }
                }
                () = sleep(wait) => {}
            }
        };
        requests.close();
        while let Ok(request) = requests.try_recv() {
            if let Request::Decide(_, _, reply) | Request::Reserve(_, reply) = request {
                let _ = reply.send(Err(LogError::Refused(why.clone())));
            }
        }
        why
    }

    fn request(&mut self, request: Request) {
        match request {
            Request::Decide(id, data, reply) => {
                self.propose(&Command::Decide(id, data), Waiting::Reply(reply));
            }
            Request::Reserve(until_ms, reply) => {
                self.propose(&Command::Reserve { until_ms }, Waiting::Reply(reply));
            }
            Request::Forget(id) => self.propose(&Command::Forget(id), Waiting::Nobody),
            Request::Leave(left) => {
                self.leaving.push(left);
                let now = self.now();
                self.log.retire(now);
            }
        }
    }

    fn propose(&mut self, command: &Command, waiting: Waiting) {
        self.next_ticket += 1;
        let ticket = self.next_ticket;
        match self.log.propose(ticket, command.write()) {
            Ok(()) => drop(self.waiting.insert(ticket, waiting)),
            Err(refusal) => {
                if let Waiting::Reply(reply) = waiting {
                    let why = match refusal {
                        Rejection::NotLeader { .. } => "another proxy has it".to_owned(),
                        Rejection::Busy => "too much is waiting".to_owned(),
                        Rejection::NoSpace => "its keeper has no space".to_owned(),
                        Rejection::TooLarge { bytes, limit } => {
                            format!("a decision of {bytes} bytes, {limit} are the most")
                        }
                    };
                    let _ = reply.send(Err(LogError::Refused(why)));
                }
            }
        }
    }

    /// Does what the log wants until it wants nothing. Some: it has ended.
    fn turn(&mut self) -> Option<String> {
        loop {
            let (requests, steps) = (self.log.requests(), self.log.steps());
            if requests.is_empty() && steps.is_empty() {
                return None;
            }
            for (id, request) in requests {
                let (logs, name) = (self.logs.clone(), self.name.clone());
                self.calls.spawn(async move {
                    let reply = timeout(CALL_WITHIN, logs.call(&name, request)).await;
                    let late = || Failure::Unknown("no reply in time".into());
                    (id, reply.unwrap_or_else(|_| Err(late())))
                });
            }
            for step in steps {
                if let Err(why) = self.step(step) {
                    return Some(why);
                }
            }
        }
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Apply { block, tickets } => {
                for (place, command) in block.commands.into_iter().enumerate() {
                    self.apply(command, tickets.get(place).copied())?;
                }
            }
            Step::Restore { pieces, .. } => {
                self.book = DecisionLog::read(&pieces).map_err(|error| error.to_string())?;
            }
            Step::Ended { ticket, outcome } => {
                if let Some(Waiting::Reply(reply)) = self.waiting.remove(&ticket) {
                    let _ = reply.send(Err(match outcome {
                        Outcome::NotCarriedOut => LogError::Refused("another proxy has it".into()),
                        Outcome::NoSpace => LogError::Refused("its keeper has no space".into()),
                        Outcome::Unknown => LogError::Failed("its keeper does not answer".into()),
                    }));
                }
            }
            Step::Leadership(leadership) => return self.leadership(leadership),
            Step::Snapshot(position) => {
                let pieces = self.book.write();
                self.log.snapshot_written(position, Ok(pieces));
            }
            // Nobody reads.
            Step::Read { .. } => {}
            Step::Failed(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    fn apply(&mut self, command: Bytes, ticket: Option<u64>) -> Result<(), String> {
        let used_until_ms = self.book.reserved_until_ms;
        let command = Command::read(command).map_err(|error| error.to_string())?;
        self.book.apply(command);
        match ticket.and_then(|ticket| self.waiting.remove(&ticket)) {
            Some(Waiting::Opening(opening)) => {
                let book = self.book.clone();
                // If nobody waits any more, this task is about to be ended.
                let _ = opening.send(Opening {
                    book,
                    used_until_ms,
                });
            }
            Some(Waiting::Reply(reply)) => {
                // A session that has ended leaves its transaction to whoever has the log next.
                let _ = reply.send(Ok(()));
            }
            Some(Waiting::Nobody) | None => {}
        }
        Ok(())
    }

    fn leadership(&mut self, leadership: Leadership) -> Result<(), String> {
        match leadership {
            Leadership::Start { epoch: term } => {
                if let Some(opening) = self.opening.take() {
                    let count = (term / RESTORED_TERMS) as u32;
                    if count > self.book.restored {
                        // At random: one backup may be restored twice.
                        let epochs =
                            EPOCHS_LOST_MAX + (random() % (15 * u64::from(EPOCHS_LOST_MAX))) as u32;
                        self.propose(&Command::Restored { count, epochs }, Waiting::Nobody);
                    }
                    let name = self.first_name;
                    self.propose(&Command::Open { name }, Waiting::Opening(opening));
                }
                Ok(())
            }
            Leadership::Stop { .. } if !self.leaving.is_empty() => Err("it is left".into()),
            Leadership::Stop { .. } => Err("its keeper has not answered for too long".into()),
            Leadership::Following { leader, .. } if self.former_owner.as_ref() == Some(&leader) => {
                Ok(())
            }
            Leadership::Following { leader, .. } => Err(format!("{leader} has it")),
            Leadership::Nobody => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_log::LogTime;

    use super::super::{LogFuture, LogStore};
    use super::*;
    use crate::xa::{Decisions, Participant, Resolution};
    use crate::{NodeLogs, read_reply, write_request};

    struct Node(NodeLogs);

    fn apply(logs: &NodeLogs, data: &Bytes) -> Bytes {
        let (index, epoch, time, version) = (1, 1, LogTime(0), 1);
        logs.machine().apply(diwan_log::Command {
            index,
            epoch,
            time,
            version,
            data,
        })
    }

    impl LogStore for Node {
        fn open<'a>(&'a self, _: &'a str) -> LogFuture<'a, ()> {
            Box::pin(async { Ok(()) })
        }

        fn has<'a>(&'a self, _: &'a str) -> LogFuture<'a, bool> {
            Box::pin(async { Ok(true) })
        }

        fn call<'a>(
            &'a self,
            log: &'a str,
            request: diwan_external_protocol::Request,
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

    /// The log as a proxy has it that comes after one that was killed.
    async fn taken(logs: &NodeLogs) -> std::sync::Arc<Decisions> {
        let former = logs.status().pop().and_then(|log| log.owner);
        let former = former.map(|owner| {
            owner
                .parse::<diwan_external_protocol::Owner>()
                .unwrap()
                .name
        });
        let opened = open(&SharedLogs::new(Node(logs.clone())), 0, former).await;
        Decisions::new(opened.unwrap()).into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_from_a_backup_rolls_nothing_back_that_may_have_been_decided_after_it() {
        let both = || {
            ["a", "b"]
                .map(|name| Participant {
                    source: name.into(),
                    has_written: true,
                })
                .to_vec()
        };
        let (logs, mut backup) = (NodeLogs::default(), Vec::new());
        let lost = taken(&logs).await;
        let (mut before, mut after) = (lost.begin(), lost.begin());
        before.decide(both()).await.unwrap();
        logs.machine().snapshot()(&mut backup).unwrap();
        after.decide(both()).await.unwrap();

        let logs = NodeLogs::default();
        logs.machine().restore(&mut &backup[..]).unwrap();
        apply(&logs, &Bytes::from_static(NodeLogs::RESTORED));
        let undecided = taken(&logs).await.begin().id;
        let next = taken(&logs).await;
        let fates = [before.id, after.id, undecided].map(|id| next.fate(id));
        assert_eq!(
            fates,
            [
                Resolution::Commit,
                Resolution::Unknown,
                Resolution::Rollback
            ]
        );
    }
}

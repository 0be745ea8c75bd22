//! Adapter between the engine and the replicated log. Each log entry is a batch of commands.

use std::io::{self, Read, Write};
use std::ops::ControlFlow;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_archive::Archive;
use diwan_storage_log::{LogTime, SnapshotWriter, StateMachine};
use diwan_storage_service_host::{Context, Output, Service, State, json};
use serde::ser::{Error as _, SerializeSeq as _};
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::mpsc;

use crate::engine::{Call, Command, Config, Effect, Refused, Saga, Sagas, Snapshot, View};
use crate::expr::VERSION;

/// Notification from the log's thread to the host.
#[derive(Debug)]
pub enum Signal {
    /// This node has become the leader and now calls the participants.
    Leads {
        /// Leader epoch. Outstanding calls from earlier epochs must be resent.
        epoch: u64,
    },
    /// This node is not the leader.
    Follows,
    /// Calls that the leader must send.
    Calls(Vec<Call>),
    /// IDs of sagas that stopped or were removed. Sent on every node.
    Stopped(Vec<Arc<str>>),
}

impl From<diwan_storage_service_host::Signal<Sagas>> for Signal {
    fn from(signal: diwan_storage_service_host::Signal<Sagas>) -> Self {
        match signal {
            diwan_storage_service_host::Signal::Leads { epoch } => Self::Leads { epoch },
            diwan_storage_service_host::Signal::Follows(_) => Self::Follows,
            diwan_storage_service_host::Signal::Effects(calls) => Self::Calls(calls),
            diwan_storage_service_host::Signal::Events(stopped) => Self::Stopped(stopped),
        }
    }
}

impl From<Signal> for diwan_storage_service_host::Signal<Sagas> {
    fn from(signal: Signal) -> Self {
        match signal {
            Signal::Leads { epoch } => Self::Leads { epoch },
            Signal::Follows => Self::Follows(None),
            Signal::Calls(calls) => Self::Effects(calls),
            Signal::Stopped(stopped) => Self::Events(stopped),
        }
    }
}

/// Result of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandResult {
    /// Reason for the rejection, if the command was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Whether the command was rejected because the saga already exists.
    #[serde(default)]
    pub exists: bool,
    /// Whether the command was rejected because the definition has changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// Whether all members can decode [`Command::DefineIf`]. Only the result of a tick reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_conditions: bool,
}

/// Engine state shared between the log, which modifies it, and the host, which reads it.
#[derive(Clone)]
pub struct Shared {
    pub(super) state: State<Sagas>,
    config: Config,
}

impl Shared {
    /// Creates an empty state and its signal channel. Ended sagas are written to `archive`, if
    /// given.
    #[must_use]
    pub fn new(
        config: Config,
        archive: Option<Archive>,
    ) -> (Self, mpsc::UnboundedReceiver<Signal>) {
        let (signals, receiver) = mpsc::unbounded_channel();
        // The receiver is dropped when the node shuts down.
        let signal = move |signal| drop(signals.send(Signal::from(signal)));
        let state = State::with_signals(Sagas::new(config.clone()), archive, signal);
        (Self { state, config }, receiver)
    }

    /// Locks the engine, which reflects the last applied batch.
    pub fn lock(&self) -> MutexGuard<'_, Sagas> {
        self.state.lock()
    }

    /// Visits the sagas until `visit` breaks. The state lock is released after each chunk, so a
    /// saga that starts or ends during the scan may be missed.
    pub(super) fn scan(&self, mut visit: impl FnMut(&Saga, &Sagas) -> ControlFlow<()>) {
        for first in (0..).step_by(SCAN_CHUNK) {
            let sagas = self.lock();
            let Some(mut chunk) = sagas.in_slots(first..first + SCAN_CHUNK) else {
                return;
            };

            let next = first + SCAN_CHUNK;
            if chunk.try_for_each(|saga| visit(saga, &sagas)).is_break()
                || sagas.in_slots(next..next + 1).is_none()
            {
                return;
            }

            drop(chunk);
            drop(sagas);
            // The mutex is not fair. Without a pause the log's thread would not get it.
            std::thread::sleep(SCAN_PAUSE);
        }
    }

    /// Returns whether all members of the log support tagged Java values such as
    /// `{"$integer": "5"}`. Until then, call outcomes must use forms that older releases can pass
    /// on.
    #[must_use]
    pub fn knows_java(&self) -> bool {
        self.lock().version() >= VERSION
    }

    /// Returns the archive of ended sagas.
    #[must_use]
    pub fn archive(&self) -> Option<&Archive> {
        self.state.archive()
    }

    /// Returns the state machine to attach to the replicated log.
    #[must_use]
    pub fn machine(&self) -> Box<dyn StateMachine> {
        self.state.machine()
    }

    /// Returns the engine's limits and defaults.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }
}

/// Encodes commands as one log entry. The format is JSON, so that operators can read the log.
pub fn batch(commands: &[Command]) -> Bytes {
    json::encode(commands)
}

/// A frozen view of the sagas, serialized in chunks while the engine keeps running.
struct FrozenSagas {
    view: View,
    state: State<Sagas>,
}

/// Number of sagas copied per lock acquisition, which holds the lock for about 0.3 ms.
const SNAPSHOT_CHUNK: usize = 128;
/// The number of slots that a scan visits while it holds the state lock.
const SCAN_CHUNK: usize = 2_048;
const SCAN_PAUSE: Duration = Duration::from_micros(50);
/// Number of slots per chunk when a new leader scans for outstanding calls.
const RESEND_CHUNK: usize = 1_000;

impl Serialize for FrozenSagas {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut slots = serializer.serialize_seq(None)?;
        loop {
            let next = self.state.lock().frozen(&self.view, SNAPSHOT_CHUNK);
            let next = next.ok_or_else(|| {
                S::Error::custom("the saga snapshot was superseded while it was being written")
            })?;

            if next.is_empty() {
                return slots.end();
            }
            for slot in next {
                slots.serialize_element(&slot)?;
            }
        }
    }
}

/// Logs a client's command, without its variables.
fn log_command(command: &Command) {
    let (operation, saga): (&str, &str) = match command {
        Command::Start { id, .. } => ("start", id),
        Command::Forward { saga, .. } => ("forward", saga),
        Command::Compensate { saga, .. } => ("compensate", saga),
        Command::Forget { saga } => ("forget", saga),
        _ => return,
    };
    tracing::debug!(saga, operation, "applying a saga command");
}

/// From this version of the log on, sagas are dated by the wall clock.
const DATED_SINCE: u32 = 3;
/// The version of the log that adds [`Command::DefineIf`].
const CONDITIONS_SINCE: u32 = 4;

impl Service for Sagas {
    type Command = Command;
    type Response = CommandResult;
    type Effect = Call;
    /// ID of a saga that stopped or was removed.
    type Event = Arc<str>;

    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn encode(commands: &[Command]) -> Bytes {
        batch(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_answers(responses: &[CommandResult]) -> Bytes {
        json::encode(responses)
    }

    fn decode_answers(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    fn version() -> u32 {
        CONDITIONS_SINCE
    }

    /// Applies a command to the engine, and translates the engine's effects: a call is executed by
    /// the leader, a stop wakes the saga's waiters, and an ended saga moves to the archive.
    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.in_version(context.version.min(VERSION));
        self.in_leadership(context.epoch);
        self.set_wall_offset(context.date_offset_ms());
        log_command(&command);
        let has_conditions =
            matches!(command, Command::Tick) && context.version >= CONDITIONS_SINCE;

        let mut effects = Vec::new();
        // The log's time is in microseconds, and the engine's in milliseconds. This calls the
        // engine's own `apply`.
        let reply = self.apply(context.now.0 / 1_000, command, &mut effects);

        for effect in effects {
            match effect {
                Effect::Call(call) => output.effect(call),
                Effect::Stopped { saga, .. } => {
                    if let Some(saga) = self.by_key(saga) {
                        tracing::debug!(saga = &*saga.id, status = ?saga.status, compensation = ?saga.compensation, "a saga stopped");
                        output.event(Arc::clone(&saga.id));
                    }
                }
                Effect::Ended(ended) => {
                    tracing::debug!(saga = &*ended.saga.id, status = ?ended.saga.status, "removed an ended saga from memory");
                    output.event(Arc::clone(&ended.saga.id));
                    output.ended(diwan_storage_service_host::Ended {
                        id: ended.saga.id.to_string(),
                        // Serialization cannot fail, because a saga holds only JSON values and
                        // strings.
                        value: Box::new(move || serde_json::to_vec(&ended).unwrap_or_default()),
                    });
                }
            }
        }

        match reply {
            Ok(_) => CommandResult {
                has_conditions,
                ..CommandResult::default()
            },
            Err(error) => CommandResult {
                exists: matches!(error, Refused::SagaExists(_)),
                is_outdated: matches!(error, Refused::MachineChanged(_)),
                has_conditions,
                refused: Some(error.to_string()),
            },
        }
    }

    fn due(&self) -> Option<LogTime> {
        self.due_ms().map(|due_ms| LogTime(due_ms * 1_000))
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, epoch: u64, chunk_index: usize) -> Option<Vec<Call>> {
        let first = chunk_index * RESEND_CHUNK;
        self.left_over(epoch, first..first + RESEND_CHUNK)
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let mut sagas = state.lock();
        let view = sagas.freeze();
        let state = state.clone();
        let snapshot = sagas.with_slots(FrozenSagas { view, state });
        Box::new(move |out: &mut dyn Write| {
            serde_json::to_writer(out, &snapshot).map_err(io::Error::other)
        })
    }

    fn restore(
        _: &State<Self>,
        snapshot: &mut dyn Read,
        _: &mut Vec<Arc<str>>,
    ) -> io::Result<Self> {
        let invalid = |error: String| io::Error::new(io::ErrorKind::InvalidData, error);
        // Read the whole snapshot first. Parsing from the reader takes three times as long.
        let mut text = Vec::new();
        snapshot.read_to_end(&mut text)?;
        let snapshot: Snapshot =
            serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
        Sagas::restore(snapshot).map_err(|error| invalid(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_visits_every_saga_across_chunks() {
        let (shared, _signals) = Shared::new(Config::default(), None);
        let apply = |command| shared.lock().apply(0, command, &mut Vec::new()).unwrap();
        let task = r#"{"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m"}"#;
        let text = format!(r#"{{"Name": "m", "StartState": "A", "States": {{"A": {task}}}}}"#);

        apply(Command::Define {
            tenant: "t".into(),
            text,
        });

        for number in 0..=SCAN_CHUNK {
            apply(Command::Start {
                id: number.to_string().into(),
                machine: "m".into(),
                tenant: "t".into(),
                business_key: None,
                params: serde_json::Map::new().into(),
            });
        }

        let mut ids = std::collections::BTreeSet::new();
        shared.scan(|saga, _| {
            assert!(ids.insert(saga.id.clone()));
            ControlFlow::Continue(())
        });
        assert_eq!(ids.len(), SCAN_CHUNK + 1);
    }
}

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

use crate::engine::{
    Call, Command, Config, Effect, FinalOutcome, Refused, Request, RequestError, Response, SagaRef,
    Sagas, SignalError, SignalOutcome, View,
};
use crate::expr::VERSION;
use crate::version::{self, CONDITIONS_SINCE, DATED_SINCE, REQUESTS_SINCE};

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
    /// Whether all members can decode every [`Request`]. Only the result of a tick reports it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_requests: bool,
    /// The outcome of the existing saga, if it has left the engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) finished: Option<FinalOutcome>,
    /// The result of a signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Result<SignalOutcome, SignalError>>,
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
    pub(super) fn scan(&self, mut visit: impl FnMut(SagaRef<'_>, &Sagas) -> ControlFlow<()>) {
        for first in (0..).step_by(SCAN_CHUNK) {
            let sagas = self.lock();
            let Some(mut chunk) = sagas.refs_in_slots(first..first + SCAN_CHUNK) else {
                return;
            };

            let next = first + SCAN_CHUNK;
            if chunk.try_for_each(|saga| visit(saga, &sagas)).is_break()
                || sagas.refs_in_slots(next..next + 1).is_none()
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
/// Maximum interval between entries while a saga has a timer, in milliseconds.
const TIMER_TICK_MS: u64 = 5_000;
/// Maximum interval between entries while finished sagas are remembered, in milliseconds.
const EXPIRY_TICK_MS: u64 = 60_000;

/// Number of slots per chunk when a new leader scans for outstanding calls.
const RESEND_CHUNK: usize = 1_000;

impl Serialize for FrozenSagas {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut slots = serializer.serialize_seq(None)?;
        loop {
            let next = self.state.lock().frozen_lazily(&self.view, SNAPSHOT_CHUNK);
            let next = next.ok_or_else(|| {
                S::Error::custom("the saga snapshot was superseded while it was being written")
            })?;

            if next.len() == 0 {
                return slots.end();
            }
            for slot in next {
                slots.serialize_element(&slot)?;
            }
        }
    }
}

/// Logs a client's request, without its variables.
fn log_request(request: &Request) {
    let command = match request {
        Request::Command(command)
        | Request::AllowUnbalanced(command)
        | Request::StartWithPlainForm { start: command, .. } => command,
        Request::Signal { saga, name, .. } => {
            return tracing::debug!(saga = saga.as_str(), signal = name, "applying a signal");
        }
        Request::Remember(_) | Request::Restored(_) => return,
    };
    let (operation, saga): (&str, &str) = match command {
        Command::Start { id, .. } => ("start", id),
        Command::Forward { saga, .. } => ("forward", saga),
        Command::Compensate { saga, .. } => ("compensate", saga),
        Command::Forget { saga } => ("forget", saga),
        _ => return,
    };
    tracing::debug!(saga, operation, "applying a saga command");
}

impl CommandResult {
    fn new(response: Result<Response, RequestError>, sagas: &Sagas) -> Self {
        let mut result = Self::default();
        match response {
            Ok(Response::Reply(_)) => {}
            Ok(Response::Signal(outcome)) => result.signal = Some(Ok(outcome)),
            Err(RequestError::Signal(error)) => result.signal = Some(Err(error)),
            Err(error) => {
                if let RequestError::Refused(Refused::SagaExists(id)) = &error {
                    result.exists = true;
                    result.finished = sagas.final_outcome(id);
                }
                result.is_outdated =
                    matches!(error, RequestError::Refused(Refused::MachineChanged(_)));
                result.refused = Some(error.to_string());
            }
        }
        result
    }
}

impl Service for Sagas {
    type Command = Request;
    type Response = CommandResult;
    type Effect = Call;
    /// ID of a saga that stopped or was removed.
    type Event = Arc<str>;

    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn encode(requests: &[Request]) -> Bytes {
        json::encode(requests)
    }

    fn decode(entry: &[u8]) -> Vec<Request> {
        // Most entries have only commands, which are parsed faster on their own.
        match serde_json::from_slice::<Vec<Command>>(entry) {
            Ok(commands) => commands.into_iter().map(Request::Command).collect(),
            Err(_) => json::decode(entry),
        }
    }

    fn encode_responses(responses: &[CommandResult]) -> Bytes {
        json::encode(responses)
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    fn version() -> u32 {
        version::NEWEST
    }

    /// Applies a command to the engine, and translates the engine's effects: a call is executed by
    /// the leader, a stop wakes the saga's waiters, and an ended saga moves to the archive.
    fn apply(
        &mut self,
        context: Context,
        request: Request,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.in_version(version::of_engine(context.version));
        self.in_leadership(context.epoch);
        self.set_wall_offset(context.date_offset_ms());
        log_request(&request);
        let is_tick = matches!(request, Request::Command(Command::Tick));

        let mut effects = Vec::new();
        // The log's time is in microseconds, and the engine's in milliseconds.
        let response = self.execute(context.now.0 / 1_000, request, &mut effects);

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

        CommandResult {
            has_conditions: is_tick && context.version >= CONDITIONS_SINCE,
            has_requests: is_tick && context.version >= REQUESTS_SINCE,
            ..CommandResult::new(response, self)
        }
    }

    fn due(&self) -> Option<LogTime> {
        // A new leader continues the log's time from its last entry, so an idle log needs ticks.
        let now_ms = self.now_ms();
        let timer_ms = self.due_ms().map(|due_ms| match self.version() {
            REQUESTS_SINCE.. => due_ms.min(now_ms + TIMER_TICK_MS),
            _ => due_ms,
        });
        let expiry_ms = self.remembers_any().then_some(now_ms + EXPIRY_TICK_MS);
        timer_ms.or(expiry_ms).map(|due_ms| LogTime(due_ms * 1_000))
    }

    fn tick() -> Request {
        Request::Command(Command::Tick)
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
        Box::new(move |out: &mut dyn Write| snapshot.write(out))
    }

    fn restore(
        _: &State<Self>,
        snapshot: &mut dyn Read,
        _: &mut Vec<Arc<str>>,
    ) -> io::Result<Self> {
        Sagas::read_snapshot(snapshot)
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
            assert!(ids.insert(saga.headline().id.to_owned()));
            ControlFlow::Continue(())
        });
        assert_eq!(ids.len(), SCAN_CHUNK + 1);
    }
}

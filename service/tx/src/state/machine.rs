//! The coordinator as a replicated service.

use std::io::{self, Read};

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Ended, Output, Service, State};
use diwan_wire_seata::GlobalStatus;
use prost::Message;

use super::command::{Batch, CommandResult, CommandResults, Kind, Operation};
use super::coordinator::{Coordinator, Effect};
use super::global::Global;

/// Coordinator state shared between the log, which modifies it, and the network layer, which reads
/// it.
pub type SharedCoordinator = State<Coordinator>;
/// Notification from the log's thread to the network layer.
pub type Signal = diwan_storage_service_host::Signal<Coordinator>;

/// Encodes messages as the single repeated field of a [`Batch`] or [`CommandResults`], without
/// taking ownership of them.
fn encode_field(messages: &[impl Message]) -> Bytes {
    const KEY: u8 = 1 << 3 | 2;
    let bytes = messages.iter().map(|message| {
        let bytes = message.encoded_len();
        1 + prost::length_delimiter_len(bytes) + bytes
    });

    // Allocate the exact size, because the log retains the buffer.
    let mut out = Vec::with_capacity(bytes.sum());
    for message in messages {
        out.push(KEY);
        // Encoding into a `Vec` cannot fail.
        let _ = message.encode_length_delimited(&mut out);
    }
    out.into()
}

/// Returns whether a transaction was committed without any branch, in which case it is not
/// archived.
fn is_empty_commit(global: &Global, status: GlobalStatus) -> bool {
    status == GlobalStatus::Committed
        && !global.is_saga()
        && global.branches.is_empty()
        && global.finished_branches.is_empty()
}

/// From this version of the log on, transactions are dated by the wall clock.
const DATED_SINCE: u32 = 2;
/// From this version of the log on, only an outcome that all branches have confirmed is recorded as
/// a success. Branches keep their connection and last response, and operators' decisions are
/// checked against them.
pub(super) const CONFIRMED_SINCE: u32 = 3;

impl Service for Coordinator {
    type Command = Operation;
    type Response = CommandResult;
    type Effect = Effect;
    type Event = ();

    const BATCH_MAX: usize = 4_000;
    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn version() -> u32 {
        CONFIRMED_SINCE
    }

    fn encode(operations: &[Operation]) -> Bytes {
        encode_field(operations)
    }

    fn decode(entry: &[u8]) -> Vec<Operation> {
        // An undecodable batch is treated as empty on every replica.
        Batch::decode(entry).unwrap_or_default().operations
    }

    fn encode_responses(results: &[CommandResult]) -> Bytes {
        encode_field(results)
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        CommandResults::decode(content).unwrap_or_default().answers
    }

    fn apply(
        &mut self,
        context: Context,
        operation: Operation,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.date_offset_ms = context.date_offset_ms();
        self.set_log_version(context.version);
        let logged_operation = tracing::enabled!(tracing::Level::DEBUG)
            .then(|| LoggedOperation::new(&operation))
            .flatten();

        let result = self.apply(operation, context.now.0);
        if let Some(operation) = logged_operation {
            operation.log(&result);
        }

        for effect in self.effects.drain(..) {
            if let Effect::Ended { global, status } = &effect
                && !is_empty_commit(global, *status)
            {
                let archived = global.clone();
                output.ended(Ended {
                    id: archived.id.to_string(),
                    value: Box::new(move || archived.to_bytes(context.date_ms())),
                });
            }
            output.effect(effect);
        }

        result
    }

    fn due(&self) -> Option<LogTime> {
        self.next_due_us().map(LogTime)
    }

    fn tick() -> Operation {
        Kind::Tick(0).into()
    }

    /// Returns all calls without a result. The epoch is irrelevant, because a node sends no calls
    /// before it becomes the leader.
    fn outstanding(&self, _: u64, chunk: usize) -> Option<Vec<Effect>> {
        (chunk == 0).then(|| self.outstanding_calls())
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        state.lock().snapshot()
    }

    fn restore(state: &State<Self>, snapshot: &mut dyn Read, _: &mut Vec<()>) -> io::Result<Self> {
        let (config, seed) = {
            let state = state.lock();
            (state.config, state.seed)
        };
        Self::from_snapshot(config, seed, snapshot)
    }
}

/// The fields of an operation for the debug log. Lock keys and application data are omitted, and
/// so is the reason for a rejection, which can quote them.
struct LoggedOperation {
    name: &'static str,
    /// `None` for a new transaction, whose ID is in the result.
    transaction: Option<i64>,
}

impl LoggedOperation {
    fn new(operation: &Operation) -> Option<Self> {
        let (name, transaction) = match operation.kind.as_ref()? {
            Kind::Begin(_) => ("begin", None),
            Kind::Register(register) => ("register branch", Some(register.transaction)),
            Kind::Report(report) => ("report branch", Some(report.transaction)),
            Kind::Commit(transaction) => ("commit", Some(*transaction)),
            Kind::Rollback(transaction) => ("roll back", Some(*transaction)),
            Kind::GlobalReport(report) => ("report status", Some(report.transaction)),
            Kind::Ended(ended) => ("record phase two", Some(ended.transaction)),
            Kind::Operate(operate) => ("operator decision", Some(operate.transaction)),
            Kind::TryNow(transaction) => ("retry", Some(*transaction)),
            Kind::Tick(_) | Kind::Restored(_) => return None,
        };
        Some(Self { name, transaction })
    }

    fn log(&self, result: &CommandResult) {
        tracing::debug!(
            transaction = self.transaction.unwrap_or(result.id),
            operation = self.name,
            is_rejected = result.refused.is_some(),
            "applied a transaction operation"
        );
    }
}

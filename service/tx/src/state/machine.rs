//! The coordinator as a replicated service.

use std::io::{self, Read};

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter};
use diwan_seata::GlobalStatus;
use diwan_service_host::{Context, Ended, Output, Service, State};
use prost::Message;

use super::command::{Batch, CommandResult, CommandResults, Kind, Operation};
use super::coordinator::{Coordinator, Effect};
use super::global::Global;

/// The state, between the log that changes it and the edge that reads it.
pub type Shared = State<Coordinator>;
/// What the edge is told, on the log's thread.
pub type Signal = diwan_service_host::Signal<Coordinator>;

/// Encodes messages as those of the one field that a [`Batch`] and [`CommandResults`] have: they would have to own them.
fn encode_field(messages: &[impl Message]) -> Bytes {
    const KEY: u8 = 1 << 3 | 2;
    let bytes = messages.iter().map(|message| {
        let bytes = message.encoded_len();
        1 + prost::length_delimiter_len(bytes) + bytes
    });
    // No more than it takes: the log keeps them.
    let mut out = Vec::with_capacity(bytes.sum());
    for message in messages {
        out.push(KEY);
        // There is room.
        let _ = message.encode_length_delimited(&mut out);
    }
    out.into()
}

/// Where there was no branch to commit there is nothing to tell.
fn is_empty(global: &Global, status: GlobalStatus) -> bool {
    status == GlobalStatus::Committed
        && !global.is_saga()
        && global.branches.is_empty()
        && global.told.is_empty()
}

/// From this version of the log on, transactions are dated by the wall clock.
const DATED_SINCE: u32 = 2;

impl Service for Coordinator {
    type Command = Operation;
    type Response = CommandResult;
    type Effect = Effect;
    type Event = ();

    const BATCH_MAX: usize = 4_000;
    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn version() -> u32 {
        DATED_SINCE
    }

    fn encode(operations: &[Operation]) -> Bytes {
        encode_field(operations)
    }

    fn decode(entry: &[u8]) -> Vec<Operation> {
        // A batch that cannot be read answers nothing, everywhere alike.
        Batch::decode(entry).unwrap_or_default().operations
    }

    fn encode_answers(answers: &[CommandResult]) -> Bytes {
        encode_field(answers)
    }

    fn decode_answers(content: &[u8]) -> Vec<CommandResult> {
        CommandResults::decode(content).unwrap_or_default().answers
    }

    fn apply(
        &mut self,
        at: Context,
        operation: Operation,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.date_offset_ms = at.date_offset_ms();
        let answer = self.apply(operation, at.now.0);
        for effect in self.effects.drain(..) {
            if let Effect::Ended { global, status } = &effect
                && !is_empty(global, *status)
            {
                let kept = global.clone();
                output.ended(Ended {
                    id: kept.id.to_string(),
                    value: Box::new(move || kept.to_bytes(at.date_ms())),
                });
            }
            output.effect(effect);
        }
        answer
    }

    fn due(&self) -> Option<LogTime> {
        self.next_due_us().map(LogTime)
    }

    fn tick() -> Operation {
        Kind::Tick(0).into()
    }

    /// All calls without an outcome: leaderships do not matter, for who does not lead makes none.
    fn outstanding(&self, _: u64, piece: usize) -> Option<Vec<Effect>> {
        (piece == 0).then(|| self.outstanding())
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        state.lock().snapshot()
    }

    fn restore(state: &State<Self>, snapshot: &mut dyn Read, _: &mut Vec<()>) -> io::Result<Self> {
        let (config, seed) = {
            let state = state.lock();
            (state.config, state.seed)
        };
        Self::restored(config, seed, snapshot)
    }
}

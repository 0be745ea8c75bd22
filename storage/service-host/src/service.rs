//! What a service gives.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter, WallTime};

use crate::State;

/// The state of a replicated service, and what its commands do to it. It is deterministic: it reads no clock, draws nothing at random
/// and depends on no hash order.
pub trait Service: Sized + Send + 'static {
    /// A change that somebody asks for.
    type Command: Send + 'static;
    /// What it came to.
    type Response: Send + 'static;
    /// Work for the node that leads. It is outstanding until a command says what came of it.
    type Effect: Send + 'static;
    /// Something that every node is told, for those who wait there.
    type Event: Send + 'static;

    /// Commands that one entry of the log holds at most, unless more came together.
    const BATCH_MAX: usize = 1_000;
    /// Bytes of commands that an entry holds at most, as far as [`Service::bytes`] counts them, unless more came together.
    const BATCH_BYTES_MAX: usize = 2 << 20;

    /// The first log version whose entries have a [`Context::wall`], if the service needs one.
    const WALL_TIME_VERSION: Option<u32> = None;
    /// The interval at which the leader checks [`Service::due`].
    const TIMER_INTERVAL: Duration = Duration::from_millis(50);

    /// The bytes of a command that may have many: the log has a limit for an entry.
    fn bytes(command: &Self::Command) -> usize {
        let _ = command;
        0
    }

    /// Commands that came together, as one entry of the log.
    fn encode(commands: &[Self::Command]) -> Bytes;
    /// The commands of an entry.
    fn decode(entry: &[u8]) -> Vec<Self::Command>;
    /// The answers to the commands of an entry.
    fn encode_answers(answers: &[Self::Response]) -> Bytes;
    /// What [`Service::encode_answers`] wrote.
    fn decode_answers(content: &[u8]) -> Vec<Self::Response>;

    /// The newest version of its commands, see [`diwan_log::StateMachine::version`].
    fn version() -> u32 {
        1
    }

    /// Carries a command out. It never fails: what a command may not do is an answer.
    fn apply(
        &mut self,
        context: Context,
        command: Self::Command,
        output: &mut Output<Self>,
    ) -> Self::Response;

    /// When time makes a difference next, without any other command.
    fn due(&self) -> Option<LogTime>;

    /// The oldest entry that the state refers to, see [`diwan_log::StateMachine::oldest_needed`].
    fn oldest_needed(&self) -> Option<u64> {
        None
    }

    /// For a service whose due times are wall times: the command that the leader of `epoch` submits
    /// when it is elected and when the wall clock is set. `wall_ms` matters only before
    /// [`Service::WALL_TIME_VERSION`], when it is the service's only source of wall time.
    fn clock_command(_epoch: u64, _wall_ms: u64) -> Option<Self::Command> {
        None
    }

    /// The command that only says that time has passed.
    fn tick() -> Self::Command;

    /// Effects of leaderships before `epoch` that have no outcome, for a new leader to repeat. They are asked for in pieces, 0 first, until
    /// there is none: others get at the state in between.
    fn outstanding(&self, epoch: u64, piece: usize) -> Option<Vec<Self::Effect>>;

    /// Freezes the state within 10 ms; the writer may come back to `state` for a piece at a time.
    fn snapshot(state: &State<Self>) -> SnapshotWriter;

    /// The state that a snapshot holds, to replace the one in `state`, which is as it was until then. Who waits on this node may be told
    /// events of it.
    /// # Errors
    /// It is none, or cannot be read.
    fn restore(
        state: &State<Self>,
        snapshot: &mut dyn io::Read,
        events: &mut Vec<Self::Event>,
    ) -> io::Result<Self>;
}

/// Where in the log a command stands.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The entry's place in the log.
    pub index: u64,
    /// The log's time: it grows, and never jumps.
    pub now: LogTime,
    /// The wall time, from [`Service::WALL_TIME_VERSION`] on.
    pub wall: Option<WallTime>,
    /// The leadership in which the command was proposed.
    pub epoch: u64,
    /// The log's version there.
    pub version: u32,
}

impl Context {
    /// Returns the date to show to users, in milliseconds since 1970. Older entries have only the
    /// log's time.
    pub fn date_ms(&self) -> u64 {
        self.wall.map_or(self.now.0 / 1_000, |wall| wall.ms)
    }

    /// Returns [`Context::date_ms`] minus the log's time.
    pub fn date_offset_ms(&self) -> i64 {
        crate::WallOffset::between(self.now, self.date_ms()).0
    }
}

/// What a command leads to beside its answer.
pub struct Output<S: Service> {
    pub(crate) effects: Vec<S::Effect>,
    pub(crate) events: Vec<S::Event>,
    pub(crate) ended: Vec<Ended>,
}

/// Something that has left the state, for the archive.
pub struct Ended {
    /// Its name there.
    pub id: String,
    /// Makes what is kept of it, on the archive's thread.
    pub value: diwan_archive::Value,
}

impl<S: Service> Output<S> {
    /// The leader is to do something.
    pub fn effect(&mut self, effect: S::Effect) {
        self.effects.push(effect);
    }

    /// Every node is to be told something.
    pub fn event(&mut self, event: S::Event) {
        self.events.push(event);
    }

    /// The same, unless it is what they are told just before.
    pub fn event_once(&mut self, event: S::Event)
    where
        S::Event: PartialEq,
    {
        if self.events.last() != Some(&event) {
            self.events.push(event);
        }
    }

    /// Something has left the state.
    pub fn ended(&mut self, ended: Ended) {
        self.ended.push(ended);
    }
}

impl<S: Service> Default for Output<S> {
    fn default() -> Self {
        Self {
            effects: Vec::new(),
            events: Vec::new(),
            ended: Vec::new(),
        }
    }
}

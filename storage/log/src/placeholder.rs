//! What stands in for a state machine that is away.

use std::io::{self, Read};
use std::sync::mpsc::Sender;

use bytes::Bytes;

use crate::{Command, Event, SnapshotWriter, StateMachine};

/// Keeps what happens for a state machine until it is back.
pub(crate) struct Placeholder {
    /// The state machine's.
    pub(crate) version: u32,
    pub(crate) missed: Sender<Event>,
}

impl StateMachine for Placeholder {
    fn version(&self) -> u32 {
        self.version
    }

    fn apply(&mut self, _: Command<'_>) -> Bytes {
        Bytes::new()
    }

    /// Answers nothing, so that the replica stops before it loses a command.
    fn apply_batch(&mut self, _: &[Command<'_>], _: &mut Vec<Bytes>) {}

    fn snapshot(&mut self) -> SnapshotWriter {
        Box::new(|_| Err(away()))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(away())
    }

    fn event(&mut self, event: &Event) {
        // Nobody takes it if the state machine does not come back.
        let _ = self.missed.send(event.clone());
    }
}

fn away() -> io::Error {
    io::Error::other("the state machine is away")
}

//! Placeholder for a state machine that is restoring a snapshot on another thread.

use std::io::{self, Read};
use std::sync::mpsc::Sender;

use bytes::Bytes;

use crate::{Command, Event, SnapshotWriter, StateMachine};

/// Queues events for a detached state machine until it is reattached.
pub(crate) struct Placeholder {
    /// Command version of the detached state machine.
    pub(crate) version: u32,
    pub(crate) missed_events: Sender<Event>,
}

impl StateMachine for Placeholder {
    fn version(&self) -> u32 {
        self.version
    }

    fn apply(&mut self, _: Command<'_>) -> Bytes {
        Bytes::new()
    }

    /// Returns no responses, which makes the replica stop instead of losing a command.
    fn apply_batch(&mut self, _: &[Command<'_>], _: &mut Vec<Bytes>) {}

    fn snapshot(&mut self) -> SnapshotWriter {
        Box::new(|_| Err(restoring_error()))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(restoring_error())
    }

    fn event(&mut self, event: &Event) {
        // The receiver is gone if the state machine is never reattached.
        let _ = self.missed_events.send(event.clone());
    }
}

fn restoring_error() -> io::Error {
    io::Error::other("the state machine is busy restoring a snapshot")
}

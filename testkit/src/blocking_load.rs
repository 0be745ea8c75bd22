//! A state machine for tests of what a log does while a snapshot is loading.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender};

use bytes::Bytes;
use diwan_storage_log::{Command, Event, SnapshotWriter, StateMachine};

use crate::wait_timeout;

/// State machine that counts commands. Loading a snapshot blocks until the test allows it, and
/// fails after a timeout.
pub struct BlockingLoadStateMachine {
    count: u64,
    events: Sender<Event>,
    may_load: Receiver<()>,
}

impl BlockingLoadStateMachine {
    /// Returns the state machine, a receiver of its events, and a sender that lets it load a
    /// snapshot.
    pub fn new() -> (Self, Receiver<Event>, Sender<()>) {
        let (events, received_events) = mpsc::channel();
        let (load, may_load) = mpsc::channel();
        let machine = Self {
            count: 0,
            events,
            may_load,
        };
        (machine, received_events, load)
    }
}

impl StateMachine for BlockingLoadStateMachine {
    fn apply(&mut self, _: Command<'_>) -> Bytes {
        self.count += 1;
        self.count.to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let count = self.count;
        Box::new(move |out: &mut dyn io::Write| out.write_all(&count.to_be_bytes()))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut count = [0; 8];
        snapshot.read_exact(&mut count)?;
        self.count = u64::from_be_bytes(count);
        let permission = self.may_load.recv_timeout(wait_timeout());
        permission.map_err(io::Error::other)
    }

    fn event(&mut self, event: &Event) {
        let _ = self.events.send(event.clone());
    }
}

//! Level-triggered epoll for sockets that are identified by a token.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

pub(crate) struct Poll(OwnedFd);

impl Poll {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(epoll::create(CreateFlags::CLOEXEC)?))
    }

    pub(crate) fn add(&self, socket: &impl AsFd, token: u64) -> io::Result<()> {
        Ok(epoll::add(
            &self.0,
            socket,
            EventData::new_u64(token),
            EventFlags::IN,
        )?)
    }

    /// Sets whether the socket is also reported when it is writable.
    pub(crate) fn set_write_interest(
        &self,
        socket: &impl AsFd,
        token: u64,
        is_enabled: bool,
    ) -> io::Result<()> {
        let events = if is_enabled {
            EventFlags::IN | EventFlags::OUT
        } else {
            EventFlags::IN
        };
        Ok(epoll::modify(
            &self.0,
            socket,
            EventData::new_u64(token),
            events,
        )?)
    }

    /// Waits until a socket is ready or the timeout expires, and stores the tokens of the ready
    /// sockets in `ready`.
    pub(crate) fn wait(&self, timeout_ms: Option<i64>, ready: &mut Vec<u64>) -> io::Result<()> {
        let timeout = timeout_ms.map(|ms| Timespec {
            tv_sec: ms / 1000,
            tv_nsec: ms % 1000 * 1_000_000,
        });

        let empty_event = Event {
            flags: EventFlags::empty(),
            data: EventData::new_u64(0),
        };
        let mut events = [empty_event; 256];

        ready.clear();
        match epoll::wait(&self.0, &mut events[..], timeout.as_ref()) {
            Ok(count) => ready.extend(events[..count].iter().map(|event| event.data.u64())),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

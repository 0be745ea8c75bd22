//! Charges the incomplete frame of a connection to a memory budget.

use std::io;

use tokio::time::Instant;

use super::memory::{
    RETRY_INTERVAL, STALL_TIMEOUT, UNCHARGED_BYTES, WAIT_TIMEOUT, receive_deadline,
};
use super::{MemoryBudget, Reservation};
use crate::CloseReason;
use crate::inbox::{Inbox, SCRATCH_BYTES};

/// The memory reservation of one connection's [`Inbox`].
#[derive(Debug)]
pub(crate) struct FrameMemory {
    reservation: Reservation,
    state: FrameState,
}

#[derive(Clone, Copy, Debug)]
enum FrameState {
    /// No frame that needs a buffer of its own is in progress.
    Idle,
    /// The connection is not read until a large frame fits into the budget.
    Waiting { since: Instant },
    /// A large frame has its reservation and must keep arriving.
    Receiving { since: Instant },
}

impl FrameMemory {
    pub(crate) fn new(budget: &'static MemoryBudget) -> Self {
        Self {
            reservation: budget.empty_reservation(),
            state: FrameState::Idle,
        }
    }

    /// Returns true while the connection must not be read.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.state, FrameState::Waiting { .. })
    }

    /// Adjusts the reservation to `inbox`. Returns the time of the next required call, if any.
    pub(crate) fn update(
        &mut self,
        inbox: &mut Inbox,
        now: Instant,
    ) -> Result<Option<Instant>, CloseReason> {
        let received = inbox.partial_bytes();
        let wanted = inbox.wanted_bytes();

        if wanted <= SCRATCH_BYTES {
            if received <= UNCHARGED_BYTES || !matches!(self.state, FrameState::Idle) {
                self.reservation.release();
                self.state = FrameState::Idle;
            }
            self.cover_buffer(received)?;
            return Ok(None);
        }

        if self.reservation.cover_request(wanted) {
            if !matches!(self.state, FrameState::Receiving { .. }) {
                self.state = FrameState::Receiving { since: now };
                inbox.allocate_frame();
            }
            return Ok(None);
        }

        self.cover_buffer(received)?;
        let since = match self.state {
            FrameState::Waiting { since } => since,
            FrameState::Idle | FrameState::Receiving { .. } => now,
        };

        if now >= since + WAIT_TIMEOUT {
            return Err(self.memory_exhausted());
        }
        self.state = FrameState::Waiting { since };
        Ok(Some(now + RETRY_INTERVAL))
    }

    /// Returns the time by which more of a large frame must arrive. The driver calls this
    /// after it has tried to read, so that a stall of this process is not blamed on the sender.
    pub(crate) fn check_progress(
        &self,
        inbox: &Inbox,
        last_read: Instant,
        now: Instant,
    ) -> Result<Option<Instant>, CloseReason> {
        let FrameState::Receiving { since } = self.state else {
            return Ok(None);
        };

        let deadline = receive_deadline(since, last_read, inbox.partial_bytes());
        if now >= deadline {
            self.reservation.budget().count_too_slow();
            return Err(CloseReason::SlowFrame(STALL_TIMEOUT));
        }
        Ok(Some(deadline))
    }

    fn cover_buffer(&mut self, bytes: usize) -> Result<(), CloseReason> {
        if bytes <= UNCHARGED_BYTES || self.reservation.cover_buffer(bytes) {
            Ok(())
        } else {
            Err(self.memory_exhausted())
        }
    }

    fn memory_exhausted(&self) -> CloseReason {
        let error = self.reservation.budget().count_exhausted();
        io::Error::new(io::ErrorKind::OutOfMemory, error).into()
    }
}

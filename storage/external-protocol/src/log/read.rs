//! Linearizable reads. A node asks the store where the log ends and serves the read once it has
//! applied that much.
//!
//! The owner does the same. It may not know yet that its last block was stored, while another node
//! has already shown that block to a reader.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Log, Role, Step};

#[derive(Debug, Default)]
pub(super) struct PendingReads {
    /// Reads waiting for the next poll.
    waiting: Vec<u64>,
    /// Reads covered by the poll in flight.
    in_flight: Vec<u64>,
    /// Reads waiting for blocks to be applied: the required next block number, the deadline and the
    /// ticket.
    barriers: VecDeque<(u64, Duration, u64)>,
}

impl PendingReads {
    fn len(&self) -> usize {
        self.waiting.len() + self.in_flight.len() + self.barriers.len()
    }

    pub(super) fn has_waiting_reads(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Records that a poll was sent for the waiting reads.
    pub(super) fn mark_poll_sent(&mut self) {
        self.in_flight.append(&mut self.waiting);
    }

    pub(super) fn next_deadline(&self) -> Duration {
        self.barriers
            .front()
            .map_or(Duration::MAX, |barrier| barrier.1)
    }

    pub(super) fn take_all_tickets(&mut self) -> Vec<u64> {
        let mut tickets = std::mem::take(&mut self.waiting);
        tickets.append(&mut self.in_flight);
        tickets.extend(self.barriers.drain(..).map(|(.., ticket)| ticket));
        tickets
    }
}

impl Log {
    /// Starts a read. A [`Step::Read`] with the same `ticket` reports when the state is recent
    /// enough.
    pub fn start_read(&mut self, ticket: u64) {
        if self.failed || self.reads.len() >= self.config.reads_max {
            self.steps.push(Step::Read {
                ticket,
                confirmed: false,
            })
        } else {
            self.reads.waiting.push(ticket)
        }
    }

    pub(super) fn drive_reads(&mut self) {
        if let Role::Leading(lead) = &self.role
            && self.config.lease_reads
            // Other nodes take over a resigned log without waiting for the lease.
            && !self.is_resigning()
            && lead.holds_lease(self.config.lease, self.now)
        {
            let next = lead
                .next_block_after_in_flight()
                .unwrap_or(self.position.next);
            let waiting = std::mem::take(&mut self.reads.waiting);
            self.add_barriers(next, waiting);
        }

        while let Some((_, deadline, ticket)) = self.reads.barriers.front()
            && *deadline <= self.now
        {
            let ticket = *ticket;
            self.reads.barriers.pop_front();
            self.steps.push(Step::Read {
                ticket,
                confirmed: false,
            });
        }
    }

    pub(super) fn confirm_reads(&mut self, next: u64) {
        let in_flight = std::mem::take(&mut self.reads.in_flight);
        self.add_barriers(next, in_flight);
    }

    fn add_barriers(&mut self, next: u64, tickets: Vec<u64>) {
        let deadline = self.now + self.config.lease * 2;
        let barriers = tickets.into_iter().map(|ticket| (next, deadline, ticket));
        self.reads.barriers.extend(barriers);
        self.release_reads();
    }

    /// Releases the reads whose required blocks have been applied.
    pub(super) fn release_reads(&mut self) {
        while let Some((_, _, ticket)) = self
            .reads
            .barriers
            .pop_front_if(|(next, ..)| *next <= self.position.next)
        {
            self.steps.push(Step::Read {
                ticket,
                confirmed: true,
            });
        }
    }

    pub(super) fn fail_in_flight_reads(&mut self) {
        for ticket in std::mem::take(&mut self.reads.in_flight) {
            self.steps.push(Step::Read {
                ticket,
                confirmed: false,
            });
        }
    }
}

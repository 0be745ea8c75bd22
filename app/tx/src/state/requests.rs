//! Tracks the application's pending requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use diwan_wire_seata::Message;

/// ID of a pending request.
pub(crate) type Ticket = u64;

/// Reason why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection became available within this time. The request was never sent.
    NotConnected(Duration),
    /// The request was sent, but no response arrived within this time.
    TimedOut(Duration),
    /// The connection closed after the request was sent.
    Lost(String),
    /// This many requests were already pending. The request was not sent.
    TooMany(usize),
}

/// Progress of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Waiting for a connection.
    Waiting,
    /// Sent to `server` with the frame ID `id`.
    Sent { server: usize, id: i32 },
}

pub(super) struct Request {
    pub(super) message: Message,
    /// Whether the request is idempotent, so that it can be resent if its connection closes.
    pub(super) repeatable: bool,
    pub(super) stage: Stage,
    pub(super) was_sent: bool,
    deadline: Duration,
}

/// All pending requests.
#[derive(Default)]
pub(super) struct Requests {
    by_ticket: BTreeMap<Ticket, Request>,
    waiting: VecDeque<Ticket>,
    deadlines: BTreeSet<(Duration, Ticket)>,
}

impl Requests {
    pub(super) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    pub(super) fn add(
        &mut self,
        ticket: Ticket,
        message: Message,
        repeatable: bool,
        deadline: Duration,
    ) {
        let request = Request {
            message,
            repeatable,
            stage: Stage::Waiting,
            was_sent: false,
            deadline,
        };
        self.by_ticket.insert(ticket, request);
        self.waiting.push_back(ticket);
        self.deadlines.insert((deadline, ticket));
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Request> {
        let request = self.by_ticket.remove(&ticket)?;
        self.deadlines.remove(&(request.deadline, ticket));
        if request.stage == Stage::Waiting {
            self.waiting
                .retain(|waiting_ticket| *waiting_ticket != ticket);
        }
        Some(request)
    }

    /// Returns the oldest request that is waiting for a connection.
    pub(super) fn next_waiting(&mut self) -> Option<(Ticket, &mut Request)> {
        let ticket = *self.waiting.front()?;
        Some((ticket, self.by_ticket.get_mut(&ticket)?))
    }

    /// Marks the oldest waiting request as sent.
    pub(super) fn mark_sent(&mut self, server: usize, id: i32) {
        if let Some(ticket) = self.waiting.pop_front()
            && let Some(request) = self.by_ticket.get_mut(&ticket)
        {
            request.stage = Stage::Sent { server, id };
            request.was_sent = true;
        }
    }

    /// Requeues a request whose connection closed. Returns false if the request is not repeatable.
    pub(super) fn requeue_after_loss(&mut self, ticket: Ticket) -> bool {
        match self.by_ticket.get_mut(&ticket) {
            Some(request) if request.repeatable => {
                request.stage = Stage::Waiting;
                self.waiting.push_back(ticket);
                true
            }
            _ => false,
        }
    }

    /// Requeues a request that a non-leader rejected. Returns false if it may have been executed
    /// and is not repeatable.
    pub(super) fn requeue_after_rejection(&mut self, ticket: Ticket, is_certain: bool) -> bool {
        match self.by_ticket.get_mut(&ticket) {
            Some(request) if is_certain || request.repeatable => {
                request.stage = Stage::Waiting;
                request.was_sent &= !is_certain;
                self.waiting.push_back(ticket);
                true
            }
            _ => false,
        }
    }

    /// Removes and returns a request whose deadline has passed.
    pub(super) fn pop_expired(&mut self, now: Duration) -> Option<(Ticket, Request)> {
        let (deadline, ticket) = *self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        Some((ticket, self.remove(ticket)?))
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }
}

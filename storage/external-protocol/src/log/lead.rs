//! Leader logic. One block is in flight to the store at a time, while commands for the next block
//! accumulate.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::{Leadership, Log, Outcome, Rejection, RequestKind, Role, Step};
use crate::block::{BLOCK_BYTES, Block, COMMAND_BYTES};
use crate::{Failure, Request, Seen};

/// Delay before writes are retried after the store reported that it is full.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// State of a node that owns the log.
#[derive(Debug)]
pub(super) struct Lead {
    nonce: u64,
    pub(super) term: u64,
    stage: Stage,
    /// ID of the first request sent after taking ownership.
    after: u64,
    /// Send time of the last successful request that renews the lease: a take, a beat or an append.
    signed: Duration,
    /// Time at which a beat last failed because the store was full. No other node can take over a
    /// full store either.
    no_space: Duration,
    queue: VecDeque<(u64, Bytes)>,
    queue_bytes: usize,
    flight: Option<Flight>,
    snapshots: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The owner is catching up on earlier blocks. The value is the end of the log, once known.
    Arriving(Option<u64>),
    Serving,
    /// Another node owns the log, and the outcome of the last append is still being determined.
    Deposed,
}

/// A block whose append is in flight.
#[derive(Debug)]
struct Flight {
    block: Block,
    bytes: Bytes,
    checksum: u32,
    tickets: Vec<u64>,
    want: Want,
    /// Whether an earlier attempt may have appended the block or may still do so.
    doubt: bool,
    /// Whether the store reported that it has no space for the block.
    no_space: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Want {
    Append,
    /// Check who owns the log, using a poll whose request ID is at least `after`.
    Look {
        after: u64,
    },
    /// Read the block number back to see what is stored there. `lost` means that another node owns
    /// the log and it extends past this block. If the block is then missing, a snapshot has
    /// absorbed it.
    Verify {
        lost: bool,
    },
}

impl Lead {
    pub(super) fn new(nonce: u64, term: u64, signed: Duration, after: u64) -> Self {
        Self {
            nonce,
            term,
            stage: Stage::Arriving(None),
            after,
            signed,
            no_space: Duration::ZERO,
            queue: VecDeque::new(),
            queue_bytes: 0,
            flight: None,
            snapshots: 0,
        }
    }

    /// Returns a snapshot ID higher than all earlier ones. The ID of a failed attempt is never
    /// reused, because its chunks may still arrive.
    pub(super) fn next_snapshot(&mut self) -> u64 {
        self.snapshots += 1;
        (self.term << 20) + self.snapshots
    }

    pub(super) fn serves(&self) -> bool {
        self.stage == Stage::Serving
    }

    /// Returns whether this node has read everything that earlier owners appended.
    pub(super) fn knows_the_end(&self) -> bool {
        !matches!(self.stage, Stage::Arriving(_))
    }

    pub(super) fn beat_at(&self, lease: Duration) -> Duration {
        self.signed + lease / 3
    }

    /// Returns the time after which this node assumes that it has lost ownership.
    pub(super) fn hopeless_at(&self, lease: Duration) -> Duration {
        self.signed.max(self.no_space) + lease * 2
    }

    pub(super) fn waiting(&self) -> (usize, usize) {
        (self.queue.len(), self.queue_bytes)
    }

    /// Returns the number after the in-flight block, which may already be stored.
    pub(super) fn end(&self) -> Option<u64> {
        self.flight.as_ref().map(|flight| flight.block.number + 1)
    }

    /// Returns whether this node's lease is still valid. A tenth of the lease is subtracted to
    /// allow for clock drift.
    pub(super) fn holds(&self, lease: Duration, now: Duration) -> bool {
        self.serves() && now < self.signed + lease * 9 / 10
    }
}

impl Log {
    /// Proposes a command. A later [`Step`] with the same `ticket` reports the outcome.
    ///
    /// # Errors
    ///
    /// A rejected command was not applied and never will be.
    pub fn propose(&mut self, ticket: u64, data: Bytes) -> Result<(), Rejection> {
        let limit = self.command_bytes_max();
        let bytes = data.len();
        let no_space = self.no_space_until.is_some_and(|until| self.now < until);
        let queue_bytes_max = self.config.queue_bytes_max;
        let leaves = self.leaves();
        let Role::Leading(lead) = &mut self.role else {
            return Err(self.not_leader());
        };
        match () {
            () if !lead.serves() || leaves => Err(self.not_leader()),
            () if bytes > limit => Err(Rejection::TooLarge { bytes, limit }),
            () if no_space => Err(Rejection::NoSpace),
            () if lead.queue_bytes + bytes > queue_bytes_max => Err(Rejection::Busy),
            () => {
                lead.queue_bytes += bytes;
                lead.queue.push_back((ticket, data));
                Ok(())
            }
        }
    }

    fn not_leader(&self) -> Rejection {
        let other = self.owner.as_ref().filter(|it| it.name != self.config.node);
        Rejection::NotLeader {
            leader: other.map(|owner| owner.name.clone()),
        }
    }

    /// Gives up the log permanently. Commands already proposed are appended, and new ones are
    /// rejected.
    pub fn retire(&mut self, now: Duration) {
        self.retired = true;
        self.advance(now);
    }

    /// Gives up the log if this node owns it. Commands already proposed are appended, and the node
    /// does not take the log again for `pause`.
    pub fn rest(&mut self, pause: Duration, now: Duration) {
        if let Role::Leading(_) = self.role {
            self.resting = Some(now + pause);
        }
        self.advance(now);
    }

    /// Returns whether this node is resigning. The decision is final, because the store may already
    /// have executed the resignation.
    pub(super) fn leaves(&self) -> bool {
        let leads = matches!(self.role, Role::Leading(_));
        self.retired || leads && self.resting.is_some()
    }

    /// Returns whether this node has no ownership of the log, as far as it knows.
    pub fn is_free(&self) -> bool {
        self.term() == 0
    }

    pub(super) fn drive_leading(&mut self) {
        let (now, lease) = (self.now, self.config.lease);
        let applied = self.position.next;
        if self.no_space_until.is_some_and(|until| now >= until) {
            self.no_space_until = None;
        }
        let no_space = self.no_space_until.is_some();
        let leaves = self.leaves();
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        match lead.stage {
            Stage::Arriving(Some(end)) if applied >= end => {
                lead.stage = Stage::Serving;
                let epoch = lead.term;
                self.steps
                    .push(Step::Leadership(Leadership::Start { epoch }));
                self.clean();
            }
            Stage::Deposed if lead.flight.is_none() => return self.go(Outcome::NotCarriedOut),
            _ => {}
        }
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if lead.stage == Stage::Serving && lead.flight.is_none() && !no_space {
            lead.flight = next_flight(lead, &self.position, self.config.block_bytes_max);
        }
        let idle = lead.flight.is_none() && lead.queue.is_empty();
        let beats = now >= lead.beat_at(lease) && lead.stage != Stage::Deposed;
        if let Some(flight) = &lead.flight {
            let (number, block) = (flight.block.number, flight.bytes.clone());
            match flight.want {
                Want::Append => self.ask(RequestKind::Append, |term| Request::Append {
                    term,
                    number,
                    block,
                }),
                Want::Verify { .. } => self.ask(RequestKind::Verify, |_| Request::Read {
                    from: number,
                    bytes_max: 1,
                }),
                Want::Look { .. } => {
                    self.follow.look = true;
                    None
                }
            };
        }
        if leaves && idle {
            self.ask(RequestKind::Resign, |term| Request::Resign { term });
        } else if beats {
            self.ask(RequestKind::Beat, |term| Request::Beat { term });
        }
    }

    pub(super) fn arriving(&self) -> bool {
        matches!(&self.role, Role::Leading(lead) if lead.stage == Stage::Arriving(None))
    }

    pub(super) fn looked_leading(&mut self, id: u64, seen: Seen) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if id < lead.after {
            return;
        }
        let owned = seen.term == lead.term;
        if let Some(flight) = &mut lead.flight {
            let number = flight.block.number;
            match flight.want {
                Want::Look { after } if id >= after && owned => {
                    flight.want = Want::Verify { lost: false };
                }
                // The term is over and the block was not appended, so it never will be.
                Want::Look { .. } if !owned && seen.next <= number => {
                    return self.go(Outcome::NotCarriedOut);
                }
                Want::Look { .. } if !owned => flight.want = Want::Verify { lost: true },
                _ => {}
            }
        }
        if !owned {
            return self.deposed();
        }
        if lead.stage == Stage::Arriving(None) {
            lead.stage = Stage::Arriving(Some(seen.next));
        }
        self.look_for_seal(id);
    }

    pub(super) fn signed(&mut self, at: Duration) {
        if let Role::Leading(lead) = &mut self.role {
            lead.signed = lead.signed.max(at);
        }
    }

    /// Handles a beat that failed because the store is full.
    pub(super) fn not_signed(&mut self) {
        self.no_space_until = Some(self.now + NO_SPACE_PAUSE);
        if let Role::Leading(lead) = &mut self.role {
            lead.no_space = self.now;
        }
    }

    pub(super) fn appended(&mut self, at: Duration) {
        self.signed(at);
        self.no_space_until = None;
        self.carried_out();
    }

    fn carried_out(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if let Some(flight) = lead.flight.take() {
            let bytes = flight.bytes.len();
            self.apply(flight.block, flight.checksum, bytes, flight.tickets);
            self.release_reads();
        }
    }

    fn want(&mut self, want: Want) {
        if let Role::Leading(lead) = &mut self.role
            && let Some(flight) = &mut lead.flight
        {
            flight.doubt = true;
            flight.want = want;
        }
    }

    /// Handles a rejected append. Either the block is already stored or another node owns the log.
    pub(super) fn append_refused(&mut self) {
        let after = self.next_ask;
        self.want(Want::Look { after });
    }

    pub(super) fn not_appended(&mut self, failure: Failure) {
        let no_space = matches!(failure, Failure::NoSpace(_));
        if no_space {
            self.no_space_until = Some(self.now + NO_SPACE_PAUSE);
        }
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let doubt = lead.flight.as_ref().is_none_or(|flight| flight.doubt);
        if failure.is_unknown() || doubt {
            return self.want(Want::Verify { lost: false });
        }
        match (&mut lead.flight, no_space) {
            // The store may report "no space" although it appended the block, so verify. It will
            // not append the block later.
            (Some(flight), true) => {
                flight.no_space = true;
                flight.want = Want::Verify { lost: false };
            }
            _ => self.go(Outcome::NotCarriedOut),
        }
    }

    fn refuse_for_space(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let flight = lead.flight.take();
        let refused = flight.into_iter().flat_map(|flight| flight.tickets);
        let waiting = std::mem::take(&mut lead.queue);
        lead.queue_bytes = 0;
        for ticket in refused.chain(waiting.into_iter().map(|(ticket, _)| ticket)) {
            let outcome = Outcome::NoSpace;
            self.steps.push(Step::Ended { ticket, outcome });
        }
    }

    /// Resolves the in-flight block, given what the store holds under its number.
    pub(super) fn verified(&mut self, found: Option<&Bytes>) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let Some(flight) = &mut lead.flight else {
            return;
        };
        let deposed = lead.stage == Stage::Deposed;
        match (found, flight.want) {
            (Some(found), _) if *found == flight.bytes => self.carried_out(),
            (Some(_), _) => self.go(Outcome::NotCarriedOut),
            (None, Want::Verify { lost: true }) => self.go(Outcome::Unknown),
            (None, _) if deposed => self.append_refused(),
            (None, _) if flight.no_space && !flight.doubt => self.refuse_for_space(),
            // Resend the same bytes. Whichever attempt arrives first, only one block is stored.
            (None, _) => flight.want = Want::Append,
        }
    }

    /// Handles the discovery that another node owns the log.
    pub(super) fn deposed(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if !lead.knows_the_end() {
            // This node never started to serve, so it has appended nothing.
            return self.go(Outcome::NotCarriedOut);
        }
        lead.stage = Stage::Deposed;
        let waits = matches!(&lead.flight, Some(flight) if flight.want == Want::Append);
        if waits && !self.is_asked(RequestKind::Append) {
            self.append_refused();
        }
    }

    pub(super) fn resigned(&mut self) {
        self.go(Outcome::NotCarriedOut);
    }

    /// Steps down without knowing whether this node still owns the log.
    pub(super) fn give_up(&mut self) {
        self.go(Outcome::Unknown);
    }

    fn go(&mut self, flying: Outcome) {
        if let Role::Leading(lead) = std::mem::replace(&mut self.role, Role::Following) {
            self.leave(*lead, flying);
        }
    }

    /// Ends this node's leadership. `flying` is the outcome reported for the in-flight block.
    pub(super) fn leave(&mut self, lead: Lead, flying: Outcome) {
        let flight = lead.flight.into_iter();
        let flight = flight
            .flat_map(|flight| flight.tickets)
            .map(|it| (it, flying));
        let waiting = lead.queue.into_iter();
        let waiting = waiting.map(|(ticket, _)| (ticket, Outcome::NotCarriedOut));
        for (ticket, outcome) in flight.chain(waiting) {
            self.steps.push(Step::Ended { ticket, outcome });
        }
        if !matches!(lead.stage, Stage::Arriving(_)) {
            let epoch = lead.term;
            self.steps
                .push(Step::Leadership(Leadership::Stop { epoch }));
        }
        self.upload = None;
        self.told = None;
        self.follow.look = true;
    }
}

fn next_flight(
    lead: &mut Lead,
    position: &crate::record::Position,
    block_bytes_max: usize,
) -> Option<Flight> {
    let mut bytes = BLOCK_BYTES;
    let (mut tickets, mut commands) = (Vec::new(), Vec::new());
    while let Some((ticket, command)) = lead
        .queue
        .pop_front_if(|(_, command)| bytes + COMMAND_BYTES + command.len() <= block_bytes_max)
    {
        bytes += COMMAND_BYTES + command.len();
        lead.queue_bytes -= command.len();
        tickets.push(ticket);
        commands.push(command);
    }
    if commands.is_empty() {
        return None;
    }
    let block = Block {
        number: position.next,
        term: lead.term,
        nonce: lead.nonce,
        first: position.index + 1,
        chain: position.chain,
        commands,
    };
    let (bytes, checksum) = block.write();
    Some(Flight {
        block,
        bytes,
        checksum,
        tickets,
        want: Want::Append,
        doubt: false,
        no_space: false,
    })
}

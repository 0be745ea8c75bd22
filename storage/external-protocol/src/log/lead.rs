//! Leader logic. One block is in flight to the store at a time, while commands for the next block
//! accumulate.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::{Leadership, Log, Outcome, Rejection, RequestKind, Role, Step};
use crate::block::{Block, COMMAND_PREFIX_BYTES, EMPTY_BLOCK_BYTES};
use crate::{Failure, Request, Seen};

/// Delay before writes are retried after the store reported that it is full.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// State of a node that owns the log.
#[derive(Debug)]
pub(super) struct LeaderState {
    nonce: u64,
    pub(super) term: u64,
    stage: LeaderStage,
    /// ID of the first request sent after taking ownership.
    first_request_id: u64,
    /// Send time of the last successful request that renews the lease: a take, a beat or an append.
    lease_renewed_at: Duration,
    /// Time at which a beat last failed because the store was full. No other node can take over a
    /// full store either.
    store_full_at: Duration,
    queue: VecDeque<(u64, Bytes)>,
    queue_bytes: usize,
    in_flight: Option<InFlightBlock>,
    snapshot_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderStage {
    /// The owner is catching up on earlier blocks. The value is the end of the log, once known.
    CatchingUp(Option<u64>),
    Serving,
    /// Another node owns the log, and the outcome of the last append is still being determined.
    Deposed,
}

/// A block whose append is in flight.
#[derive(Debug)]
struct InFlightBlock {
    block: Block,
    bytes: Bytes,
    checksum: u32,
    tickets: Vec<u64>,
    next_action: AppendAction,
    /// Whether an earlier attempt may have appended the block or may still do so.
    may_be_appended: bool,
    /// Whether the store reported that it has no space for the block.
    no_space: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AppendAction {
    Append,
    /// Check who owns the log, using a poll whose request ID is at least `after`.
    CheckOwner {
        after: u64,
    },
    /// Read the block number back to see what is stored there. `lost` means that another node owns
    /// the log and it extends past this block. If the block is then missing, a snapshot has
    /// absorbed it.
    Verify {
        lost: bool,
    },
}

impl LeaderState {
    pub(super) fn new(
        nonce: u64,
        term: u64,
        lease_renewed_at: Duration,
        first_request_id: u64,
    ) -> Self {
        Self {
            nonce,
            term,
            stage: LeaderStage::CatchingUp(None),
            first_request_id,
            lease_renewed_at,
            store_full_at: Duration::ZERO,
            queue: VecDeque::new(),
            queue_bytes: 0,
            in_flight: None,
            snapshot_count: 0,
        }
    }

    /// Returns a snapshot ID higher than all earlier ones. The ID of a failed attempt is never
    /// reused, because its chunks may still arrive.
    pub(super) fn next_snapshot_id(&mut self) -> u64 {
        self.snapshot_count += 1;
        (self.term << 20) + self.snapshot_count
    }

    pub(super) fn is_serving(&self) -> bool {
        self.stage == LeaderStage::Serving
    }

    /// Returns whether this node has read everything that earlier owners appended.
    pub(super) fn is_caught_up(&self) -> bool {
        !matches!(self.stage, LeaderStage::CatchingUp(_))
    }

    pub(super) fn next_beat_at(&self, lease: Duration) -> Duration {
        self.lease_renewed_at + lease / 3
    }

    /// Returns the time after which this node assumes that it has lost ownership.
    pub(super) fn step_down_at(&self, lease: Duration) -> Duration {
        self.lease_renewed_at.max(self.store_full_at) + lease * 2
    }

    pub(super) fn queue_size(&self) -> (usize, usize) {
        (self.queue.len(), self.queue_bytes)
    }

    /// Returns the number after the in-flight block, which may already be stored.
    pub(super) fn next_block_after_in_flight(&self) -> Option<u64> {
        self.in_flight
            .as_ref()
            .map(|in_flight| in_flight.block.number + 1)
    }

    /// Returns whether this node's lease is still valid. A tenth of the lease is subtracted to
    /// allow for clock drift.
    pub(super) fn holds_lease(&self, lease: Duration, now: Duration) -> bool {
        self.is_serving() && now < self.lease_renewed_at + lease * 9 / 10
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
        let is_resigning = self.is_resigning();

        let Role::Leading(lead) = &mut self.role else {
            return Err(self.not_leader_rejection());
        };

        match () {
            () if !lead.is_serving() || is_resigning => Err(self.not_leader_rejection()),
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

    fn not_leader_rejection(&self) -> Rejection {
        let other_owner = self
            .owner
            .as_ref()
            .filter(|owner| owner.name != self.config.node);
        Rejection::NotLeader {
            leader: other_owner.map(|owner| owner.name.clone()),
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
    pub fn resign_for(&mut self, pause: Duration, now: Duration) {
        if let Role::Leading(_) = self.role {
            self.takeover_paused_until = Some(now + pause);
        }
        self.advance(now);
    }

    /// Returns whether this node is resigning. The decision is final, because the store may already
    /// have executed the resignation.
    pub(super) fn is_resigning(&self) -> bool {
        let is_leader = matches!(self.role, Role::Leading(_));
        self.retired || is_leader && self.takeover_paused_until.is_some()
    }

    /// Returns whether this node has no ownership of the log, as far as it knows.
    pub fn has_no_ownership(&self) -> bool {
        self.owned_term() == 0
    }

    /// Advances the owner's stage, and sends its next requests: one for the block in flight, and a
    /// beat or the resignation.
    pub(super) fn drive_leading(&mut self) {
        let now = self.now;
        let lease = self.config.lease;
        let applied = self.position.next;

        if self.no_space_until.is_some_and(|until| now >= until) {
            self.no_space_until = None;
        }
        let no_space = self.no_space_until.is_some();
        let is_resigning = self.is_resigning();

        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        // A new owner starts serving once it has applied all earlier blocks. A deposed one steps
        // down once the outcome of its last append is known.
        match lead.stage {
            LeaderStage::CatchingUp(Some(end)) if applied >= end => {
                lead.stage = LeaderStage::Serving;
                let epoch = lead.term;
                self.steps
                    .push(Step::Leadership(Leadership::Start { epoch }));
                self.start_cleanup();
            }
            LeaderStage::Deposed if lead.in_flight.is_none() => {
                return self.step_down(Outcome::NotCarriedOut);
            }
            _ => {}
        }

        // Only one block is in flight at a time. None is started while the store is full.
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if lead.stage == LeaderStage::Serving && lead.in_flight.is_none() && !no_space {
            lead.in_flight = build_next_block(lead, &self.position, self.config.block_bytes_max);
        }

        let is_idle = lead.in_flight.is_none() && lead.queue.is_empty();
        let is_beat_due = now >= lead.next_beat_at(lease) && lead.stage != LeaderStage::Deposed;
        if let Some(in_flight) = &lead.in_flight {
            let number = in_flight.block.number;
            let block = in_flight.bytes.clone();
            match in_flight.next_action {
                AppendAction::Append => {
                    self.send_request(RequestKind::Append, |term| Request::Append {
                        term,
                        number,
                        block,
                    })
                }
                // A read returns at least one block, so a limit of 1 byte fetches only this one.
                AppendAction::Verify { .. } => {
                    self.send_request(RequestKind::Verify, |_| Request::Read {
                        from: number,
                        bytes_max: 1,
                    })
                }
                AppendAction::CheckOwner { .. } => {
                    self.follower.must_poll = true;
                    None
                }
            };
        }

        if is_resigning && is_idle {
            self.send_request(RequestKind::Resign, |term| Request::Resign { term });
        } else if is_beat_due {
            self.send_request(RequestKind::Beat, |term| Request::Beat { term });
        }
    }

    pub(super) fn needs_log_end(&self) -> bool {
        matches!(&self.role, Role::Leading(lead) if lead.stage == LeaderStage::CatchingUp(None))
    }

    pub(super) fn handle_head_as_leader(&mut self, request_id: u64, seen: Seen) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if request_id < lead.first_request_id {
            return;
        }

        let is_owner = seen.term == lead.term;
        if let Some(in_flight) = &mut lead.in_flight {
            let number = in_flight.block.number;
            match in_flight.next_action {
                AppendAction::CheckOwner { after } if request_id >= after && is_owner => {
                    in_flight.next_action = AppendAction::Verify { lost: false };
                }
                // The term is over and the block was not appended, so it never will be.
                AppendAction::CheckOwner { .. } if !is_owner && seen.next <= number => {
                    return self.step_down(Outcome::NotCarriedOut);
                }
                AppendAction::CheckOwner { .. } if !is_owner => {
                    in_flight.next_action = AppendAction::Verify { lost: true }
                }
                _ => {}
            }
        }

        if !is_owner {
            return self.handle_lost_ownership();
        }

        if lead.stage == LeaderStage::CatchingUp(None) {
            lead.stage = LeaderStage::CatchingUp(Some(seen.next));
        }
        self.resolve_uncertain_seal(request_id);
    }

    pub(super) fn renew_lease(&mut self, sent_at: Duration) {
        if let Role::Leading(lead) = &mut self.role {
            lead.lease_renewed_at = lead.lease_renewed_at.max(sent_at);
        }
    }

    /// Handles a beat that failed because the store is full.
    pub(super) fn handle_beat_no_space(&mut self) {
        self.no_space_until = Some(self.now + NO_SPACE_PAUSE);
        if let Role::Leading(lead) = &mut self.role {
            lead.store_full_at = self.now;
        }
    }

    pub(super) fn handle_append_done(&mut self, sent_at: Duration) {
        self.renew_lease(sent_at);
        self.no_space_until = None;
        self.apply_in_flight_block();
    }

    fn apply_in_flight_block(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        if let Some(in_flight) = lead.in_flight.take() {
            let bytes = in_flight.bytes.len();
            self.apply_block(
                in_flight.block,
                in_flight.checksum,
                bytes,
                in_flight.tickets,
            );
            self.release_reads();
        }
    }

    fn mark_append_uncertain(&mut self, next_action: AppendAction) {
        if let Role::Leading(lead) = &mut self.role
            && let Some(in_flight) = &mut lead.in_flight
        {
            in_flight.may_be_appended = true;
            in_flight.next_action = next_action;
        }
    }

    /// Handles a rejected append. Either the block is already stored or another node owns the log.
    pub(super) fn handle_append_rejected(&mut self) {
        let after = self.next_request_id;
        self.mark_append_uncertain(AppendAction::CheckOwner { after });
    }

    pub(super) fn handle_append_failure(&mut self, failure: Failure) {
        let no_space = matches!(failure, Failure::NoSpace(_));
        if no_space {
            self.no_space_until = Some(self.now + NO_SPACE_PAUSE);
        }

        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let may_be_appended = lead
            .in_flight
            .as_ref()
            .is_none_or(|in_flight| in_flight.may_be_appended);
        if failure.is_unknown() || may_be_appended {
            return self.mark_append_uncertain(AppendAction::Verify { lost: false });
        }
        match (&mut lead.in_flight, no_space) {
            // The store may report "no space" although it appended the block, so verify. It will
            // not append the block later.
            (Some(in_flight), true) => {
                in_flight.no_space = true;
                in_flight.next_action = AppendAction::Verify { lost: false };
            }
            _ => self.step_down(Outcome::NotCarriedOut),
        }
    }

    fn reject_proposals_for_no_space(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let in_flight = lead.in_flight.take();
        let rejected_tickets = in_flight
            .into_iter()
            .flat_map(|in_flight| in_flight.tickets);
        let queued = std::mem::take(&mut lead.queue);
        lead.queue_bytes = 0;
        for ticket in rejected_tickets.chain(queued.into_iter().map(|(ticket, _)| ticket)) {
            let outcome = Outcome::NoSpace;
            self.steps.push(Step::Ended { ticket, outcome });
        }
    }

    /// Resolves the in-flight block, given what the store holds under its number.
    pub(super) fn resolve_in_flight_block(&mut self, stored_block: Option<&Bytes>) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        let Some(in_flight) = &mut lead.in_flight else {
            return;
        };

        let is_deposed = lead.stage == LeaderStage::Deposed;
        match (stored_block, in_flight.next_action) {
            (Some(stored_block), _) if *stored_block == in_flight.bytes => {
                self.apply_in_flight_block()
            }
            (Some(_), _) => self.step_down(Outcome::NotCarriedOut),
            (None, AppendAction::Verify { lost: true }) => self.step_down(Outcome::Unknown),
            (None, _) if is_deposed => self.handle_append_rejected(),
            (None, _) if in_flight.no_space && !in_flight.may_be_appended => {
                self.reject_proposals_for_no_space()
            }
            // Resend the same bytes. Whichever attempt arrives first, only one block is stored.
            (None, _) => in_flight.next_action = AppendAction::Append,
        }
    }

    /// Handles the discovery that another node owns the log.
    pub(super) fn handle_lost_ownership(&mut self) {
        let Role::Leading(lead) = &mut self.role else {
            return;
        };

        if !lead.is_caught_up() {
            // This node never started to serve, so it has appended nothing.
            return self.step_down(Outcome::NotCarriedOut);
        }

        lead.stage = LeaderStage::Deposed;
        let awaits_append = matches!(&lead.in_flight, Some(in_flight) if in_flight.next_action == AppendAction::Append);
        if awaits_append && !self.is_in_flight(RequestKind::Append) {
            self.handle_append_rejected();
        }
    }

    pub(super) fn handle_resignation(&mut self) {
        self.step_down(Outcome::NotCarriedOut);
    }

    /// Steps down without knowing whether this node still owns the log.
    pub(super) fn step_down_with_unknown_outcome(&mut self) {
        self.step_down(Outcome::Unknown);
    }

    fn step_down(&mut self, in_flight_outcome: Outcome) {
        if let Role::Leading(lead) = std::mem::replace(&mut self.role, Role::Following) {
            self.end_leadership(*lead, in_flight_outcome);
        }
    }

    /// Ends this node's leadership. `in_flight_outcome` is the outcome reported for the in-flight
    /// block.
    pub(super) fn end_leadership(&mut self, lead: LeaderState, in_flight_outcome: Outcome) {
        let in_flight = lead
            .in_flight
            .into_iter()
            .flat_map(|in_flight| in_flight.tickets)
            .map(|ticket| (ticket, in_flight_outcome));
        let queued = lead
            .queue
            .into_iter()
            .map(|(ticket, _)| (ticket, Outcome::NotCarriedOut));
        for (ticket, outcome) in in_flight.chain(queued) {
            self.steps.push(Step::Ended { ticket, outcome });
        }

        if !matches!(lead.stage, LeaderStage::CatchingUp(_)) {
            let epoch = lead.term;
            self.steps
                .push(Step::Leadership(Leadership::Stop { epoch }));
        }

        self.upload = None;
        self.reported_leadership = None;
        self.follower.must_poll = true;
    }
}

/// Moves as many queued commands as fit into the block that follows `position`. Returns `None` if
/// there are none.
fn build_next_block(
    lead: &mut LeaderState,
    position: &crate::record::Position,
    block_bytes_max: usize,
) -> Option<InFlightBlock> {
    let mut bytes = EMPTY_BLOCK_BYTES;
    let mut tickets = Vec::new();
    let mut commands = Vec::new();
    while let Some((ticket, command)) = lead.queue.pop_front_if(|(_, command)| {
        bytes + COMMAND_PREFIX_BYTES + command.len() <= block_bytes_max
    }) {
        bytes += COMMAND_PREFIX_BYTES + command.len();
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
    Some(InFlightBlock {
        block,
        bytes,
        checksum,
        tickets,
        next_action: AppendAction::Append,
        may_be_appended: false,
        no_space: false,
    })
}

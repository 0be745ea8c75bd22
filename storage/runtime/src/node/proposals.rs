//! Proposing commands, applying committed entries and read barriers.

use std::rc::Rc;

use bytes::Bytes;
use diwan_log::provider::{Entry, Kind, Proposed, Read};
use diwan_log::{Committed, Event as LogEvent, Once, ProposalError, ReadError, SessionId};
use diwan_raft::{Payload, ProposeError, Role};
use diwan_replica::{Apply, Outcome, ReadOutcome};
use diwan_wal::RECORD_HEADER_BYTES;

use super::{Node, leader_name};
use crate::clock::{self, NodeClock};
use crate::group::Hosted;

impl Node {
    /// Proposes a command to a group. Calls `done` exactly once with the response or an error.
    pub fn propose(
        &self,
        group: &str,
        data: Bytes,
        done: impl FnOnce(Result<Committed, ProposalError>) + 'static,
    ) {
        self.propose_as(group, Kind::Command, data, Box::new(done));
    }

    /// Proposes a command that is applied at most once, so it can be retried when
    /// [`ProposalError::is_unknown`] is true. Not supported on plain logs.
    pub fn propose_once(
        &self,
        group: &str,
        once: Once,
        data: Bytes,
        done: impl FnOnce(Result<Committed, ProposalError>) + 'static,
    ) {
        self.propose_as(group, Kind::Once(once), data, Box::new(done));
    }

    /// Opens a session. If the outcome is unknown, it is safe to open another one. Not supported on
    /// plain logs.
    pub fn open_session(
        &self,
        group: &str,
        done: impl FnOnce(Result<SessionId, ProposalError>) + 'static,
    ) {
        let opened = |result: Result<Committed, _>| {
            done(result.map(|committed| SessionId(committed.index)));
        };
        self.propose_as(group, Kind::Open, Bytes::new(), Box::new(opened));
    }

    /// Closes a session and discards its stored responses. A session that is never closed is
    /// eventually evicted.
    pub fn close_session(
        &self,
        group: &str,
        session: SessionId,
        done: impl FnOnce(Result<Committed, ProposalError>) + 'static,
    ) {
        self.propose_as(group, Kind::Close(session), Bytes::new(), Box::new(done));
    }

    /// Proposes an entry of any kind. Returns whether this node appended it as the leader. The
    /// entry may still be lost if the leader fails.
    pub(crate) fn propose_as(&self, group: &str, kind: Kind, data: Bytes, done: Proposed) -> bool {
        let Some(place) = self.place_of(group) else {
            match self.guest(group) {
                Some(guest) => guest.propose(kind, data, done),
                None => done(Err(ProposalError::NotLeader { leader: None })),
            }
            return false;
        };
        let refused = self.with_group(place, |hosted| {
            let ticket = hosted.ticket();
            let entry = match hosted.entry(kind, data, &self.clock) {
                Ok(entry) => entry,
                Err(error) => return Some((done, error)),
            };
            let mut budget = self.budget.borrow_mut();
            let leads = hosted.group.raft().role() == Role::Leader;
            let proposed = if leads && !budget.has_room(entry.len()) {
                Err(ProposeError::Busy)
            } else {
                hosted.group.propose(entry, ticket)
            };
            budget.set(place, hosted.held());
            match proposed {
                Ok(_) => {
                    hosted.proposals.insert(ticket, done);
                    None
                }
                Err(error) => {
                    match error {
                        ProposeError::NotLeader(_) => hosted.refused.0 += 1,
                        _ => hosted.refused.1 += 1,
                    }
                    Some((done, refusal(error)))
                }
            }
        });
        let is_taken = refused.is_none();
        if let Some((done, error)) = refused {
            done(Err(error));
        }
        is_taken
    }

    /// Calls `done` once a read of this node's state machine is linearizable. The callback should
    /// read the state immediately.
    pub fn read(&self, group: &str, done: impl FnOnce(Result<(), ReadError>) + 'static) {
        let Some(place) = self.place_of(group) else {
            return match self.guest(group) {
                Some(guest) => guest.read(Box::new(done)),
                None => done(Err(ReadError::NoLeader)),
            };
        };
        self.with_group(place, |hosted| {
            let context = hosted.ticket();
            hosted.reads.insert(context, Box::new(done) as Read);
            hosted.group.read(context);
        });
    }

    /// Applies committed entries.
    pub(super) fn apply(
        self: &Rc<Self>,
        place: usize,
        hosted: &mut Hosted,
        apply: Vec<Apply>,
        done: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        let Some(last) = apply.last().map(|apply| apply.entry.id.index) else {
            return;
        };
        let commands: Vec<Entry<'_>> = apply.iter().filter_map(command).collect();
        let data = commands.iter().map(|command| command.data.len());
        let bytes = data.sum::<usize>() + apply.len() * RECORD_HEADER_BYTES;
        let ended = match hosted.machine.apply(&commands) {
            Ok(ended) => ended,
            Err(error) => return self.fail(format!("group {}: {error}", hosted.name)),
        };
        let mut ended = ended.into_iter();
        for Apply { entry, ticket } in &apply {
            let ended = match &entry.payload {
                Payload::Data(_) => ended.next(),
                Payload::NoOp | Payload::Configuration(_) | Payload::ClusterId(_) => None,
            };
            let proposed = ticket.and_then(|ticket| hosted.proposals.remove(&ticket));
            if let (Some(proposed), Some(ended)) = (proposed, ended) {
                let index = entry.id.index;
                let result = ended.map(|answer| Committed { index, answer });
                done.push(Box::new(move || proposed(result)));
            }
        }
        hosted.group.applied(last);
        if let Some((epoch, _)) = hosted.leading_at.take_if(|(_, index)| *index <= last) {
            let time = hosted.machine.time();
            hosted.scribe.begin(epoch, time, clock::now().0);
            hosted.machine.event(&LogEvent::StartLeading { epoch });
            if let Some(first) = hosted
                .machine
                .first_command(epoch, self.clock.read().wall_us)
            {
                let (node, group) = (self.clone(), hosted.name.clone());
                // Run this before the other callbacks of this round, because they may propose
                // commands.
                done.insert(0, Box::new(move || node.propose(&group, first, drop)));
            }
        }
        let snapshots = &mut hosted.snapshots;
        snapshots.log_bytes += bytes as u64;
        if snapshots.log_bytes >= snapshots.log_bytes_max.max(snapshots.newest_bytes) {
            self.take_snapshot(place, hosted);
        }
    }

    /// Completes finished reads, and proposals that ended without being applied here.
    pub(super) fn ended(
        &self,
        hosted: &mut Hosted,
        outcomes: Vec<(u64, Outcome)>,
        reads: Vec<(u64, ReadOutcome)>,
        done: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        for (ticket, outcome) in outcomes {
            if let Some(proposed) = hosted.proposals.remove(&ticket) {
                let error = match outcome {
                    Outcome::NotCommitted => ProposalError::NotLeader {
                        leader: leader_name(&hosted.group),
                    },
                    Outcome::Unknown | Outcome::Committed(_) => ProposalError::Unknown,
                };
                done.push(Box::new(move || proposed(Err(error))));
            }
        }
        for (context, outcome) in reads {
            if let Some(read) = hosted.reads.remove(&context) {
                let outcome = outcome.map_err(|error| match error {
                    diwan_raft::ReadError::NoLeader => ReadError::NoLeader,
                    diwan_raft::ReadError::NotConfirmed => ReadError::NotConfirmed,
                    diwan_raft::ReadError::Busy => ReadError::Busy,
                });
                done.push(Box::new(move || read(outcome)));
            }
        }
    }
}

impl Hosted {
    /// Encodes a command as a log entry.
    fn entry(
        &mut self,
        kind: Kind,
        data: Bytes,
        clock: &NodeClock,
    ) -> Result<Bytes, ProposalError> {
        let now = clock.for_entry(&self.machine, self.scribe.epoch().is_some())?;
        match self.scribe.write(kind, data, now, self.machine.is_dated()) {
            Ok((entry, ahead)) => {
                if let Some(ahead) = ahead {
                    tracing::warn!(
                        group = self.name,
                        ahead_s = ahead as f64 / 1e6,
                        "this node's wall clock differs from the log time"
                    );
                }
                Ok(entry)
            }
            Err(ProposalError::NotLeader { .. }) => {
                self.refused.0 += 1;
                let leader = leader_name(&self.group);
                Err(ProposalError::NotLeader { leader })
            }
            Err(error) => Err(error),
        }
    }
}

fn command(apply: &Apply) -> Option<Entry<'_>> {
    let Payload::Data(data) = &apply.entry.payload else {
        return None;
    };
    Some(Entry {
        index: apply.entry.id.index,
        epoch: apply.entry.id.term,
        data,
    })
}

fn refusal(error: ProposeError) -> ProposalError {
    match error {
        ProposeError::NotLeader(leader) => ProposalError::NotLeader {
            leader: leader.map(|leader| leader.to_string()),
        },
        ProposeError::Busy | ProposeError::Transferring => ProposalError::Busy,
        ProposeError::DiskFull => ProposalError::DiskFull,
        ProposeError::TooLarge { bytes, limit } => ProposalError::TooLarge { bytes, limit },
    }
}

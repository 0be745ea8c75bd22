//! Linearizable reads without a log entry, using ReadIndex on any member or the leader's lease.

use std::time::Duration;

use crate::bug;
use crate::config::Config;
use crate::message::{Body, ErrorCode, Token};
use crate::peer::PeerId;
use crate::raft::Raft;
use crate::ready::{ReadError, ReadReady, StepError};
use crate::time::Time;

/// Reads that are waiting for their read index.
#[derive(Default)]
pub(crate) struct PendingReads {
    /// Reads that are not yet in a confirmation round or sent to the leader.
    waiting: Vec<PendingRead>,
    /// On a leader, reads waiting for a majority to acknowledge a request sent after they arrived.
    round: Option<ConfirmationRound>,
    /// On a follower, reads whose read index has been requested from the leader.
    forwarded: Option<ForwardedReads>,
}

struct PendingRead {
    origin: ReadOrigin,
    started_at: Time,
}

enum ReadOrigin {
    Local(u64),
    Remote(PeerId, Token),
}

struct ConfirmationRound {
    /// Token of the first request sent after the reads arrived.
    first_token: Token,
    index: u64,
    reads: Vec<PendingRead>,
}

struct ForwardedReads {
    token: Token,
    sent_at: Time,
    reads: Vec<PendingRead>,
}

impl PendingReads {
    pub(crate) fn len(&self) -> usize {
        let round = self.round.as_ref().map_or(0, |round| round.reads.len());
        self.waiting.len()
            + round
            + self
                .forwarded
                .as_ref()
                .map_or(0, |forwarded| forwarded.reads.len())
    }

    /// Returns the lowest token whose acknowledgement counts towards the current round.
    pub(crate) fn round_first_token(&self) -> Token {
        self.round
            .as_ref()
            .map_or(Token(0), |round| round.first_token)
    }

    pub(crate) fn next_deadline(&self, config: &Config) -> Time {
        let waiting = self
            .waiting
            .first()
            .map_or(Time::NEVER, |read| read.started_at + read_timeout(config));
        let forwarded = self.forwarded.as_ref().map_or(Time::NEVER, |forwarded| {
            forwarded.sent_at + read_timeout(config)
        });
        waiting.min(forwarded)
    }
}

/// Returns how long a read waits for a leader or for the leader's response.
fn read_timeout(config: &Config) -> Duration {
    config.election_timeout
}

impl Raft {
    /// Requests the index that must be applied before a linearizable read. The result appears in
    /// [`crate::Ready::reads`] with the same `context`.
    pub fn read_index(&mut self, context: u64) {
        self.add_read(ReadOrigin::Local(context));
    }

    fn add_read(&mut self, origin: ReadOrigin) {
        self.wake();
        let read = PendingRead {
            origin,
            started_at: self.now,
        };

        if self.contradicted_at.is_some() {
            self.complete_read(read, Err(ReadError::NotConfirmed));
        } else if self.reads.len() >= self.config.reads_max {
            self.complete_read(read, Err(ReadError::Busy));
        } else {
            self.reads.waiting.push(read);
        }
    }

    pub(crate) fn on_read_index_request(
        &mut self,
        from: &PeerId,
        token: Token,
        reads: usize,
    ) -> Result<(), StepError> {
        if !self.configuration().contains(from) {
            self.out
                .respond_with_error(from, token, ErrorCode::NotPermitted, "not a member");
            return Err(StepError::NotMember(from.clone()));
        }

        if self.leader.is_none() {
            self.out
                .respond_with_error(from, token, ErrorCode::NotPermitted, "not the leader");
        } else if reads > self.config.reads_max {
            self.out
                .respond_with_error(from, token, ErrorCode::Busy, "too many reads");
        } else {
            self.add_read(ReadOrigin::Remote(from.clone(), token));
            // The follower must apply up to the commit index before it serves the read, so skip the
            // commit delay.
            if let Some(progress) = self
                .leader
                .as_mut()
                .and_then(|leader| leader.progress_mut(from))
            {
                progress.skip_commit_delay();
            }
        }

        Ok(())
    }

    pub(crate) fn on_read_index_response(
        &mut self,
        from: &PeerId,
        token: Token,
        index: Option<u64>,
    ) -> Result<(), StepError> {
        let Some(forwarded) = self
            .reads
            .forwarded
            .take_if(|forwarded| forwarded.token == token)
        else {
            return Err(StepError::NoRequest(from.clone()));
        };

        for read in forwarded.reads {
            self.complete_read(read, index.ok_or(ReadError::NotConfirmed));
        }
        Ok(())
    }

    /// Starts the waiting reads, once per `Ready`. They share one heartbeat round or one request to
    /// the leader.
    pub(crate) fn start_reads(&mut self) {
        if self.reads.waiting.is_empty() {
            return;
        }

        // A follower asks the leader for the index. A new leader first commits an entry of its own
        // term, because its commit index may be stale until then.
        if self.leader.is_none() {
            self.forward_reads_to_leader();
        } else if self.has_committed_own_term() && self.reads.round.is_none() {
            let reads = std::mem::take(&mut self.reads.waiting);
            self.reads.round = Some(ConfirmationRound {
                first_token: self.out.next_token(),
                index: self.commit,
                reads,
            });

            let holds_lease = self.config.lease_reads && self.now < self.lease_until();
            if holds_lease || bug!(self, ReadWithoutQuorum) {
                self.complete_round();
            } else {
                self.confirm_reads();
            }
        }
    }

    fn forward_reads_to_leader(&mut self) {
        let Some(leader) = self
            .leader_id
            .clone()
            .filter(|_| self.reads.forwarded.is_none())
        else {
            return;
        };

        let (local, remote): (Vec<_>, Vec<_>) = self
            .reads
            .waiting
            .drain(..)
            .partition(|read| matches!(read.origin, ReadOrigin::Local(_)));

        for read in remote {
            self.complete_read(read, Err(ReadError::NoLeader));
        }
        if local.is_empty() {
            return;
        }

        // A JRaft leader requires at least one context but ignores its content.
        let token = self.out.send_request(
            &leader,
            Body::ReadIndexRequest {
                contexts: vec![bytes::Bytes::from_static(b"r")],
            },
        );
        self.reads.forwarded = Some(ForwardedReads {
            token,
            sent_at: self.now,
            reads: local,
        });
    }

    /// Completes the round once a majority has acknowledged a request sent after the reads arrived.
    /// That proves this member was still the leader at that time.
    pub(crate) fn confirm_reads(&mut self) {
        let (Some(round), Some(leader)) = (&self.reads.round, &self.leader) else {
            return;
        };

        let own_id = &self.config.id;
        let first_token = round.first_token;
        if self
            .log
            .configuration()
            .is_majority(|peer| peer == own_id || leader.acked_token(peer) >= first_token)
        {
            self.complete_round();
            // Reads that arrived in the meantime start the next round in `start_reads`.
        }
    }

    fn complete_round(&mut self) {
        if let Some(round) = self.reads.round.take() {
            for read in round.reads {
                self.complete_read(read, Ok(round.index));
            }
        }
    }

    fn complete_read(&mut self, read: PendingRead, index: Result<u64, ReadError>) {
        // The read may have started before the conflict was detected.
        let index = match self.contradicted_at {
            Some(_) => Err(ReadError::NotConfirmed),
            None => index,
        };

        match (read.origin, index) {
            (ReadOrigin::Local(context), index) => {
                self.out.reads.push(ReadReady { context, index })
            }
            (ReadOrigin::Remote(peer, token), Ok(index)) => {
                self.out.respond(
                    &peer,
                    token,
                    Body::ReadIndexResponse {
                        index,
                        success: true,
                    },
                );
            }
            (ReadOrigin::Remote(peer, token), Err(error)) => {
                self.out
                    .respond_with_error(&peer, token, ErrorCode::Again, error.to_string());
            }
        }
    }

    /// Fails the reads in the current round, which can no longer be confirmed.
    pub(crate) fn fail_reads(&mut self) {
        let round = self
            .reads
            .round
            .take()
            .map(|round| round.reads)
            .unwrap_or_default();
        for read in round {
            self.complete_read(read, Err(ReadError::NotConfirmed));
        }
    }

    pub(crate) fn advance_reads(&mut self) {
        let now = self.now;
        let timeout = read_timeout(&self.config);
        let is_expired = |read: &mut PendingRead| now.since(read.started_at) >= timeout;
        let mut expired: Vec<PendingRead> = self.reads.waiting.extract_if(.., is_expired).collect();

        if let Some(forwarded) = self
            .reads
            .forwarded
            .take_if(|forwarded| now.since(forwarded.sent_at) >= timeout)
        {
            expired.extend(forwarded.reads);
        }

        for read in expired {
            let error = if self.leader_id.is_none() {
                ReadError::NoLeader
            } else {
                ReadError::NotConfirmed
            };
            self.complete_read(read, Err(error));
        }
    }
}

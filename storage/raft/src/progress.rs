//! The leader's replication progress and flow control for one follower.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::Config;
use crate::entry::{Entry, LogId};
use crate::identity::Identity;
use crate::log::Log;
use crate::message::{AppendRequest, Body, Token};
use crate::peer::PeerId;
use crate::raft::Out;
use crate::ready::{Purpose, ReadBack};
use crate::time::Time;

/// Replication state of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The follower's log may differ. One request is sent at a time until one succeeds.
    Probe,
    /// Requests are pipelined without waiting for responses.
    Replicate,
    /// The follower needs a snapshot, which has been or is about to be offered.
    Snapshot,
}

#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) peer: PeerId,
    pub(crate) state: State,
    /// Highest index up to which the follower durably holds the leader's log.
    pub(crate) matched: u64,
    /// Index of the next entry to send.
    pub(crate) next: u64,
    pub(crate) inflight: VecDeque<Inflight>,
    inflight_bytes: usize,
    /// Highest commit index that the follower can derive from the requests sent so far.
    commit_sent: u64,
    /// Deadline for sending a new commit index without entries. `Time::NEVER` if none is pending.
    notice_due: Time,
    heartbeat: Option<Inflight>,
    pub(crate) heartbeat_due: Time,
    retry_at: Time,
    /// Number of entries to go back after the next rejection without a useful hint.
    back: u64,
    probe_carries_entries: bool,
    reading: bool,
    pub(crate) install: Option<(Token, Time, LogId)>,
    /// Send time of the newest request that the follower has responded to.
    pub(crate) acked_sent: Time,
    pub(crate) acked_token: Token,
    last_sent: Token,
    pub(crate) heard: Time,
    /// Send time of the newest heartbeat to which the follower responded by quiescing.
    pub(crate) quiesced: Option<Time>,
    /// The identity in the follower's last successful response, if it sent one.
    pub(crate) identity: Option<Identity>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Inflight {
    pub(crate) token: Token,
    pub(crate) prev: u64,
    pub(crate) count: u64,
    bytes: usize,
    pub(crate) sent: Time,
}

/// Read-only leader state needed to send requests.
pub(crate) struct View<'a> {
    pub(crate) log: &'a Log,
    pub(crate) config: &'a Config,
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) stable: u64,
    pub(crate) now: Time,
    /// Whether heartbeats ask followers to quiesce.
    pub(crate) quiesce: bool,
}

impl Progress {
    pub(crate) fn new(peer: PeerId, next: u64, now: Time) -> Self {
        Self {
            peer,
            state: State::Probe,
            matched: 0,
            next,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            commit_sent: 0,
            notice_due: Time::NEVER,
            heartbeat: None,
            heartbeat_due: now,
            retry_at: Time(0),
            back: 1,
            probe_carries_entries: true,
            reading: false,
            install: None,
            acked_sent: Time(0),
            last_sent: Token(0),
            acked_token: Token(0),
            heard: now,
            quiesced: None,
            identity: None,
        }
    }

    /// Sends as many entries as flow control allows. Returns whether any append request was sent.
    pub(crate) fn replicate(&mut self, view: &View<'_>, out: &mut Out) -> bool {
        let mut sent = false;
        loop {
            let more = match self.state {
                State::Snapshot => false,
                State::Probe => {
                    self.inflight.is_empty() && !self.reading && view.now >= self.retry_at
                }
                State::Replicate => {
                    self.next <= view.log.last_index()
                        && self.inflight.len() < view.config.inflight_messages_max
                        && self.inflight_bytes < view.config.inflight_bytes_max
                        && !self.reading
                }
            };
            if !more || !self.send_next(view, out) {
                return sent;
            }
            sent = true;
        }
    }

    fn send_next(&mut self, view: &View<'_>, out: &mut Out) -> bool {
        let Some(prev_term) = view.log.term_at(self.next - 1) else {
            self.state = State::Snapshot;
            self.forget_inflight();
            out.offers.push(self.peer.clone());
            return false;
        };
        let entries = if self.state == State::Replicate || self.probe_carries_entries {
            let config = view.config;
            let last = view.log.last_index();
            let cached = view.log.cached(
                self.next,
                last,
                config.message_entries_max,
                config.message_bytes_max,
            );
            let Some(entries) = cached else {
                let high = view
                    .stable
                    .min(self.next + config.message_entries_max as u64 - 1);
                self.reading = true;
                let purpose = Purpose::Send(self.peer.clone());
                out.read_back.push(ReadBack {
                    purpose,
                    low: self.next,
                    high,
                    bytes_max: config.message_bytes_max,
                });
                return false;
            };
            entries
        } else {
            Vec::new()
        };
        self.send(view, out, prev_term, entries);
        true
    }

    fn send(&mut self, view: &View<'_>, out: &mut Out, prev_term: u64, entries: Vec<Entry>) {
        let prev = LogId {
            term: prev_term,
            index: self.next - 1,
        };
        let count = entries.len() as u64;
        let bytes = entries.iter().map(Entry::weight).sum();
        let request = AppendRequest {
            term: view.term,
            prev,
            committed: view.commit,
            entries,
            heartbeat: false,
            quiesce: false,
        };
        let token = out.request(&self.peer, Body::AppendRequest(request));
        self.last_sent = token;
        self.inflight.push_back(Inflight {
            token,
            prev: prev.index,
            count,
            bytes,
            sent: view.now,
        });
        self.inflight_bytes += bytes;
        self.commit_sent = self.commit_sent.max(view.commit.min(prev.index + count));
        self.notice_due = Time::NEVER;
        if self.state == State::Replicate {
            self.next += count;
        }
    }

    /// Sends entries that were read from disk for this follower, if they are still the next ones it
    /// needs.
    pub(crate) fn send_read_back(
        &mut self,
        view: &View<'_>,
        out: &mut Out,
        mut entries: Vec<Entry>,
    ) {
        self.reading = false;
        entries.truncate(view.config.message_entries_max);
        let next = entries
            .first()
            .is_some_and(|entry| entry.id.index == self.next);
        let current = entries.iter().all(|entry| view.log.holds(entry.id));
        let wanted = match self.state {
            State::Replicate => true,
            State::Probe => self.inflight.is_empty() && self.probe_carries_entries,
            State::Snapshot => false,
        };
        if let Some(prev_term) = view.log.term_at(self.next - 1)
            && next
            && current
            && wanted
        {
            self.send(view, out, prev_term, entries);
        }
    }

    /// Sends a heartbeat with the commit index. Only the newest heartbeat is tracked.
    pub(crate) fn send_heartbeat(&mut self, view: &View<'_>, out: &mut Out) {
        // The term of a compacted entry is unknown, so use index 0, which always matches.
        let prev = match view.log.term_at(self.matched) {
            Some(term) => LogId {
                term,
                index: self.matched,
            },
            None => LogId::default(),
        };
        let request = AppendRequest {
            term: view.term,
            prev,
            committed: view.commit,
            entries: Vec::new(),
            heartbeat: true,
            quiesce: view.quiesce,
        };
        let token = out.request(&self.peer, Body::AppendRequest(request));
        self.last_sent = token;
        self.heartbeat = Some(Inflight {
            token,
            prev: prev.index,
            count: 0,
            bytes: 0,
            sent: view.now,
        });
        self.heartbeat_due = view.now + view.config.heartbeat_interval;
        self.commit_sent = self.commit_sent.max(view.commit.min(prev.index));
        self.notice_due = Time::NEVER;
    }

    pub(crate) fn heartbeat_under_way(&self, view: &View<'_>) -> bool {
        self.heartbeat
            .is_some_and(|sent| view.now.since(sent.sent) < view.config.heartbeat_interval)
    }

    /// Returns whether the follower holds committed entries but has not been sent their commit
    /// index.
    pub(crate) fn wants_commit(&self, commit: u64) -> bool {
        self.state == State::Replicate && commit.min(self.matched) > self.commit_sent
    }

    /// Returns whether the commit index must be sent now. The first call after a commit starts the
    /// commit delay.
    pub(crate) fn is_to_be_told(&mut self, view: &View<'_>) -> bool {
        if !self.wants_commit(view.commit) {
            return false;
        }
        self.notice_due = self.notice_due.min(view.now + view.config.commit_delay);
        view.now >= self.notice_due
    }

    /// Cancels the commit delay for this follower.
    pub(crate) fn tell_at_once(&mut self) {
        self.notice_due = Time(0);
    }

    /// Returns the deadline for sending the commit index to this follower.
    pub(crate) fn notice_due(&self, commit: u64) -> Time {
        // While a heartbeat is in flight, its response or the next heartbeat triggers the
        // notification.
        if self.heartbeat.is_none() && self.wants_commit(commit) {
            self.notice_due
        } else {
            Time::NEVER
        }
    }

    /// Returns the token of the newest request.
    pub(crate) fn last_sent(&self) -> Token {
        self.last_sent
    }

    /// Removes the request with `token` and all earlier ones from the in-flight queue. Responses
    /// may be reordered, and a later success also acknowledges the earlier requests.
    pub(crate) fn take_inflight(&mut self, token: Token) -> Option<Inflight> {
        let place = self
            .inflight
            .iter()
            .position(|inflight| inflight.token == token)?;
        let mut taken = None;
        for inflight in self.inflight.drain(..=place) {
            self.inflight_bytes -= inflight.bytes;
            taken = Some(inflight);
        }
        taken
    }

    pub(crate) fn take_heartbeat(&mut self, token: Token) -> Option<Inflight> {
        self.heartbeat.take_if(|heartbeat| heartbeat.token == token)
    }

    /// Records a response to a request of the current term.
    pub(crate) fn answered(&mut self, inflight: Inflight, now: Time) {
        self.heard = now;
        self.acked_sent = self.acked_sent.max(inflight.sent);
        self.acked_token = self.acked_token.max(inflight.token);
    }

    pub(crate) fn succeeded(&mut self, inflight: Inflight) {
        self.matched = self.matched.max(inflight.prev + inflight.count);
        self.next = self.next.max(self.matched + 1);
        self.back = 1;
        if self.state == State::Probe {
            self.state = State::Replicate;
        }
    }

    /// Handles a rejection: the follower's log does not contain `inflight.prev`. `hint` is its last
    /// index or the last one that may match. Returns whether the follower has lost entries that it
    /// had acknowledged.
    pub(crate) fn refused(&mut self, inflight: Inflight, hint: u64) -> bool {
        // A follower that has lost its disk no longer holds what it acknowledged, so stop counting
        // those entries.
        let lost = hint < self.matched;
        if lost {
            self.matched = 0;
            self.commit_sent = 0;
        }
        // JRaft followers report the end of their log even if the conflict is much earlier. Go back
        // exponentially rather than one entry at a time.
        let behind_hint = (hint + 1).min(inflight.prev);
        let next = if hint >= inflight.prev {
            inflight.prev.saturating_sub(self.back - 1)
        } else {
            behind_hint
        };
        self.back = if hint >= inflight.prev {
            self.back.saturating_mul(2)
        } else {
            1
        };
        // Send probes without entries until one succeeds.
        self.state = State::Probe;
        self.next = next.max(self.matched + 1);
        self.probe(Time(0), false);
        lost
    }

    pub(crate) fn probe(&mut self, retry_at: Time, carries_entries: bool) {
        if self.state == State::Replicate {
            self.next = self
                .next
                .min(
                    self.inflight
                        .front()
                        .map_or(self.next, |first| first.prev + 1),
                )
                .max(self.matched + 1);
        }
        self.state = State::Probe;
        self.retry_at = retry_at;
        self.probe_carries_entries = carries_entries;
        self.install = None;
        self.forget_inflight();
    }

    fn forget_inflight(&mut self) {
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    /// Detects a lost append request from a heartbeat response, without waiting for the timeout. A
    /// request is considered lost if it was sent well before the heartbeat and the follower's log
    /// does not include it.
    pub(crate) fn suspect_loss(
        &mut self,
        heartbeat: Inflight,
        last_index: Option<u64>,
        now: Time,
        interval: Duration,
    ) {
        let Some(oldest) = self.inflight.front() else {
            return;
        };
        let overdue = oldest.token < heartbeat.token && now.since(oldest.sent) > interval * 2;
        let missing = last_index.is_some_and(|last| last < oldest.prev + oldest.count);
        if overdue && (missing || self.state == State::Probe) {
            self.probe(Time(0), false);
        }
    }

    /// Handles a request that failed because of a broken connection, a timeout or a busy follower.
    /// Returns whether `token` was a pending request.
    pub(crate) fn failed(&mut self, token: Token, retry_at: Time) -> bool {
        if self.take_heartbeat(token).is_some() {
            return true;
        }
        if self.install.is_some_and(|(open, ..)| open == token)
            || self.inflight.iter().any(|it| it.token == token)
        {
            self.probe(retry_at, false);
            return true;
        }
        false
    }

    pub(crate) fn installed(&mut self, last: u64) {
        self.matched = self.matched.max(last);
        self.next = self.matched + 1;
        self.install = None;
        self.state = State::Replicate;
    }

    pub(crate) fn offer_refused(&mut self, retry_at: Time) {
        if self.state == State::Snapshot {
            self.probe(retry_at, false);
        }
    }

    /// Returns the time at which the oldest pending request times out.
    pub(crate) fn times_out_at(&self, config: &Config) -> Time {
        let append = self
            .inflight
            .front()
            .map_or(Time::NEVER, |first| first.sent + config.append_timeout);
        let install = self
            .install
            .map_or(Time::NEVER, |(_, sent, _)| sent + config.install_timeout);
        append.min(install)
    }

    /// Returns the time at which a paused probe is retried.
    pub(crate) fn retries_at(&self) -> Time {
        if self.state == State::Probe && self.inflight.is_empty() {
            self.retry_at
        } else {
            Time::NEVER
        }
    }
}

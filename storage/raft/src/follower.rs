//! Follower logic: handling of append and snapshot requests from the leader.

use crate::LogId;
use crate::durable::DISK_FULL_MESSAGE;
use crate::identity::Identity;
use crate::message::{AppendRequest, AppendResponse, Body, ErrorCode, InstallRequest, Token};
use crate::peer::PeerId;
use crate::raft::{Raft, Role};
use crate::ready::{Fetch, StepError};

/// Whether a member rejects messages that contradict its own log. Disabled with `seeded-bugs`, so
/// that the external checks must detect the bugs.
pub(crate) const CONFLICT_CHECKS_ENABLED: bool = !cfg!(feature = "seeded-bugs");

/// Error code for a member that has its own group's log and is asked to join another group. This is
/// JRaft's code for a failed catch-up
/// (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/error/RaftError.java).
pub(crate) const OWN_LOG: ErrorCode = ErrorCode::Other(10003);

/// Highest plausible index or term. Reaching it would take 100,000 years at a million entries per
/// second.
const INDEX_MAX: u64 = i64::MAX as u64 / 2;

impl Raft {
    /// Rejects a leader's request if this member is the only voter of its group.
    ///
    /// No other member can lead such a group, so the sender belongs to another group whose log may
    /// look the same. The request is rejected before any state changes, including the term. A
    /// leader that has just handed the group to this member is accepted, because it is the known
    /// leader or has this member's vote. Delayed requests from earlier leaders are rejected, which
    /// is harmless.
    fn reject_other_group(&mut self, from: &PeerId, token: Token) -> Result<(), StepError> {
        let configuration = self.log.configuration();
        let is_alone = matches!(&configuration.peers[..], [only] if *only == self.config.id)
            && !configuration.is_joint();
        let accepted_leaders = [&self.leader_id, &self.hard_state.vote];
        if !CONFLICT_CHECKS_ENABLED
            || !is_alone
            || accepted_leaders
                .iter()
                .any(|accepted_leaders| accepted_leaders.as_ref() == Some(from))
        {
            return Ok(());
        }
        let error = StepError::OwnLog { from: from.clone() };
        self.out
            .respond_with_error(from, token, OWN_LOG, error.to_string());
        Err(error)
    }

    /// Handles a leader that contradicts an entry committed on this member. Safety is already
    /// violated, so the member stops participating.
    fn handle_committed_conflict(
        &mut self,
        from: &PeerId,
        token: Token,
        index: u64,
    ) -> Result<(), StepError> {
        if CONFLICT_CHECKS_ENABLED {
            self.contradicted_at.get_or_insert(index);
            self.fail_reads();
        }
        let conflict = StepError::CommittedConflict {
            from: from.clone(),
            index,
        };
        self.out
            .respond_with_error(from, token, ErrorCode::Internal, conflict.to_string());
        Err(conflict)
    }

    /// Checks whether `from` may act as the leader of `term`, and follows it if so.
    ///
    /// Returns `Ok(false)` for a stale term, which the caller must reject. A second leader of the
    /// same term is rejected here.
    fn accept_leader(
        &mut self,
        from: &PeerId,
        sender: Identity,
        token: Token,
        term: u64,
    ) -> Result<bool, StepError> {
        if term < self.hard_state.term {
            self.counters.stale_terms += 1;
            return Ok(false);
        }

        if let Some(leader) = self
            .leader_id
            .as_ref()
            .filter(|leader| *leader != from && term == self.hard_state.term)
        {
            let two_leaders = StepError::TwoLeaders {
                from: from.clone(),
                term,
                leader: leader.clone(),
            };
            // 10012 is JRaft's `ELEADERCONFLICT`: two leaders claim the same term.
            let code = ErrorCode::Other(10012);
            self.out
                .respond_with_error(from, token, code, two_leaders.to_string());
            return Err(two_leaders);
        }

        if term > self.hard_state.term || self.role != Role::Follower || self.leader_id.is_none() {
            self.become_follower(term, Some(from.clone()));
        }
        self.set_identity(sender);
        // Another member has been elected, so the marker of a manual reset is obsolete.
        self.reset_marker = None;
        self.leader_contact = Some(self.now);
        self.reset_election_deadline();
        Ok(true)
    }

    /// Handles entries, a probe or a heartbeat from a leader. If this log does not contain the
    /// preceding entry, the rejection has a hint at which the leader can continue probing.
    pub(crate) fn on_append_request(
        &mut self,
        from: &PeerId,
        sender: Identity,
        token: Token,
        request: AppendRequest,
    ) -> Result<(), StepError> {
        if let Err(reason) = validate_append_request(&request, self.config.entry_bytes_max) {
            self.out
                .respond_with_error(from, token, ErrorCode::Invalid, reason);
            return Err(StepError::Malformed {
                from: from.clone(),
                what: reason,
            });
        }

        self.reject_other_group(from, token)?;
        if !self.accept_leader(from, sender, token, request.term)? {
            self.send_append_response(from, token, false, None);
            return Ok(());
        }

        self.record_leader_commit(request.prev, request.committed);
        // While a snapshot is being fetched, only heartbeats and probes are handled.
        if self.fetch.is_some() && !request.entries.is_empty() {
            self.out.respond_with_error(
                from,
                token,
                ErrorCode::Busy,
                "a snapshot is being installed",
            );
            return Ok(());
        }

        let match_index = request.prev.index + request.entries.len() as u64;
        let compacted = self.log.compacted().index;
        // Entries before the start of this log are committed, so they match the leader's.
        if request.prev.index >= compacted && !self.log.contains_id(request.prev) {
            if CONFLICT_CHECKS_ENABLED && request.prev.index <= self.commit {
                return self.handle_committed_conflict(from, token, request.prev.index);
            }
            let hint = self.log.last_possible_match(request.prev);
            // Committed entries always match, so the leader never has to probe below them.
            let hint = if hint < self.commit {
                self.commit.min(self.log.last_index())
            } else {
                hint
            };
            self.send_append_response(from, token, false, Some(hint));
            return Ok(());
        }

        // With a full disk, accept only entries that are already durable.
        if self.disk.full && !request.entries.is_empty() && match_index > self.stable() {
            self.out
                .respond_with_error(from, token, ErrorCode::Busy, DISK_FULL_MESSAGE);
            return Ok(());
        }

        if let Err(index) = self.append_missing_entries(&request) {
            return self.handle_committed_conflict(from, token, index);
        }
        self.check_caught_up(&request);

        // The leader's commit index applies only to the prefix known to match. Later entries in
        // this log may be stale ones from an earlier term.
        let commit_limit = if crate::bug!(self, CommitBeyondMatch) {
            request.committed
        } else {
            request.committed.min(match_index)
        };
        self.commit_allowed = self.commit_allowed.max(commit_limit);
        self.advance_follower_commit();

        // Only the response to a probe or a heartbeat reports the end of this log.
        let last_index = request.entries.is_empty().then(|| self.log.last_index());
        let quiesced = self.quiesce_if_requested(&request);
        let response = AppendResponse {
            term: self.hard_state.term,
            success: true,
            last_index,
            quiesced,
        };

        // The leader counts a success towards the quorum, so it must wait until the entries are
        // durable.
        self.acknowledge_when_stable(match_index, from, token, Body::AppendResponse(response));
        Ok(())
    }

    fn send_append_response(
        &mut self,
        to: &PeerId,
        token: Token,
        success: bool,
        last_index: Option<u64>,
    ) {
        let response = AppendResponse {
            term: self.hard_state.term,
            success,
            last_index,
            quiesced: false,
        };
        self.out.respond(to, token, Body::AppendResponse(response));
    }

    /// Appends the missing entries and truncates conflicting ones. Returns the index as an error if
    /// a committed entry conflicts.
    fn append_missing_entries(&mut self, request: &AppendRequest) -> Result<(), u64> {
        let compacted = self.log.compacted().index;
        // Skip entries that are already present. A delayed or duplicated request must not truncate
        // later entries that this member has acknowledged.
        let first_missing = request
            .entries
            .iter()
            .position(|entry| entry.id.index > compacted && !self.log.contains_id(entry.id));
        let Some(first_missing) = first_missing else {
            return Ok(());
        };

        let index = request.entries[first_missing].id.index;
        if index <= self.commit {
            return Err(index);
        }
        if index <= self.log.last_index() {
            self.truncate_after(index - 1);
        }

        let mut changes_configuration = false;
        for entry in &request.entries[first_missing..] {
            changes_configuration |= matches!(entry.payload, crate::Payload::Configuration(_));
            self.log.append(entry.clone());
        }
        if changes_configuration {
            self.on_configuration_change();
        }

        Ok(())
    }

    /// Handles a leader's offer of a snapshot. If the snapshot is needed, this asks the host to
    /// fetch it, and the response is sent when that has finished.
    pub(crate) fn on_install_request(
        &mut self,
        from: &PeerId,
        sender: Identity,
        token: Token,
        request: InstallRequest,
    ) -> Result<(), StepError> {
        let meta = &request.meta;
        let is_invalid = meta.last.index > INDEX_MAX
            || meta.last.term > request.term
            || meta.configuration.is_empty();
        if is_invalid {
            self.out.respond_with_error(
                from,
                token,
                ErrorCode::Invalid,
                "invalid snapshot metadata",
            );
            return Err(StepError::Malformed {
                from: from.clone(),
                what: "invalid snapshot metadata",
            });
        }

        self.reject_other_group(from, token)?;
        let accepted = self.accept_leader(from, sender, token, request.term)?;
        if accepted {
            self.record_leader_commit(meta.last, meta.last.index);
        }

        // The snapshot is not needed if this member has already committed all of its entries.
        if !accepted || meta.last.index <= self.commit {
            // A snapshot that is not needed counts as installed. A stale leader gets a rejection.
            let term = self.hard_state.term;
            let success = accepted;
            self.out
                .respond(from, token, Body::InstallResponse { term, success });
            return Ok(());
        }

        if self.fetch.is_some() {
            self.out.respond_with_error(
                from,
                token,
                ErrorCode::Busy,
                "a snapshot is being installed",
            );
            return Ok(());
        }

        self.fetch = Some((token, from.clone(), meta.last));
        self.out.fetch = Some(Fetch {
            token,
            from: from.clone(),
            request,
        });
        Ok(())
    }

    /// Returns the last log ID of the snapshot being fetched for `token`, or `None` if that fetch
    /// is no longer active.
    pub fn fetching(&self, token: Token) -> Option<LogId> {
        self.fetch
            .as_ref()
            .filter(|(pending, ..)| *pending == token)
            .map(|(_, _, last)| *last)
    }

    /// Reports that a snapshot has been downloaded and is about to be loaded. No entries are
    /// returned for applying until `snapshot_installed` or `snapshot_failed` is called.
    ///
    /// Returns false if the snapshot is obsolete because its entries have been delivered in the
    /// meantime.
    pub fn begin_install(&mut self, token: Token) -> bool {
        let Some((_, from, last)) = &self.fetch else {
            return false;
        };
        let from = from.clone();
        let last = *last;
        if self
            .fetch
            .as_ref()
            .is_none_or(|(pending, ..)| *pending != token)
        {
            return false;
        }

        if self.delivered_index() >= last.index {
            self.fetch = None;
            self.out.respond(
                &from,
                token,
                Body::InstallResponse {
                    term: self.hard_state.term,
                    success: true,
                },
            );
            return false;
        }

        self.pause_apply(true);
        true
    }

    /// Reports that a fetched snapshot is durable and has been loaded into the state machine.
    pub fn snapshot_installed(&mut self, token: Token, meta: crate::SnapshotMeta) {
        let Some((_, from, last)) = self.fetch.take_if(|(pending, ..)| *pending == token) else {
            return;
        };

        crate::invariant!(
            last == meta.last,
            "the installed snapshot differs from the offered one"
        );
        crate::invariant!(
            last.index > self.applied_index(),
            "a snapshot must not move the state machine backwards"
        );

        self.counters.snapshots_installed += 1;
        // If the log contains the snapshot's last entry, the entries after it are still valid.
        // Otherwise the log is behind or conflicts, and it is discarded.
        if self.log.contains_id(last) {
            self.compact_log(last.index.min(self.stable()))
        } else {
            self.reset_log(last, meta.configuration)
        }

        self.advance_to_snapshot(last.index);
        self.reset_election_deadline();

        let body = Body::InstallResponse {
            term: self.hard_state.term,
            success: true,
        };
        self.respond_after_write(&from, token, body);
    }

    /// Reports that fetching or loading a snapshot failed.
    pub fn snapshot_failed(&mut self, token: Token, reason: &str) {
        if let Some((_, from, _)) = self.fetch.take_if(|(pending, ..)| *pending == token) {
            self.pause_apply(false);
            self.reset_election_deadline();
            self.out
                .respond_with_error(&from, token, ErrorCode::Internal, reason);
        }
    }
}

/// Validates an append request. A correct leader never fails these checks.
fn validate_append_request(
    request: &AppendRequest,
    entry_bytes_max: usize,
) -> Result<(), &'static str> {
    if request.prev.index > INDEX_MAX || request.committed > INDEX_MAX || request.term > INDEX_MAX {
        return Err("index or term out of range");
    }
    if request.prev.term > request.term || (request.prev.index == 0) != (request.prev.term == 0) {
        return Err("invalid previous log ID");
    }

    let mut previous = request.prev;
    for entry in &request.entries {
        if entry.id.index != previous.index + 1 {
            return Err("entry indexes are not consecutive");
        }
        if entry.id.term < previous.term || entry.id.term > request.term {
            return Err("entry terms decrease or exceed the request's term");
        }
        if entry.weight() > entry_bytes_max.saturating_add(64 << 10) {
            return Err("an entry exceeds the size limit");
        }
        previous = entry.id;
    }

    Ok(())
}

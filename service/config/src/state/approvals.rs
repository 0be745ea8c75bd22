//! Protected namespaces, in which one user proposes a change and another approves it.
//!
//! The state machine itself rejects every other change there, so no protocol can bypass this. The
//! only exceptions are in [`super::self_description`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_core_auth::displayed_namespace;
use diwan_storage_service_host::{Context, Output};
use serde::{Deserialize, Serialize};

use super::{
    Command, CommandResult, Comment, Configs, Decision, Key, Proposal, ProposedChange, Rejection,
};

/// Maximum number of one author's undecided proposals.
const OPEN_PER_AUTHOR_MAX: usize = 200;
/// Maximum size of the content in one author's undecided proposals.
const OPEN_BYTES_PER_AUTHOR_MAX: usize = 32 << 20;
/// Number of decided proposals that are kept, without their content.
const DECIDED_KEPT: usize = 500;
const COMMENTS_MAX: usize = 100;

/// The protected namespaces and the proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Approvals {
    /// The protected namespaces. The ID of `public` is empty.
    pub protected: BTreeSet<String>,
    /// The proposals by ID, which is the revision at which they were made.
    pub proposals: BTreeMap<u64, Arc<Proposal>>,
    /// The announcements that no leader has passed to the receivers yet.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unannounced: BTreeSet<Announcement>,
}

/// The notification about a new proposal, or about the decision on one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Announcement {
    pub proposal: u64,
    pub is_decision: bool,
}

impl Approvals {
    /// Returns whether a namespace is protected. That includes its other spellings, because
    /// Apollo's clients ignore the case of letters.
    pub fn protects(&self, namespace: &str) -> bool {
        let mut protected = self.protected.iter();
        let namespace = displayed_namespace(namespace);
        protected.any(|protected| displayed_namespace(protected).eq_ignore_ascii_case(namespace))
    }

    fn open_by<'a>(&'a self, author: &'a str) -> impl Iterator<Item = (u64, &'a Proposal)> + Clone {
        let proposals = self.proposals.iter().map(|(id, open)| (*id, &**open));
        proposals.filter(move |(_, open)| open.decision.is_none() && open.author == author)
    }

    fn has_capacity_for(&self, proposal: &Proposal) -> bool {
        let open = self.open_by(&proposal.author);
        let open_bytes: usize = open.clone().map(|(_, open)| open.content_bytes()).sum();

        open.count() < OPEN_PER_AUTHOR_MAX
            && open_bytes + proposal.content_bytes() <= OPEN_BYTES_PER_AUTHOR_MAX
    }

    /// Returns the ID of the author's open proposal with the same changes and the same reason.
    fn find_duplicate(&self, proposal: &Proposal) -> Option<u64> {
        self.open_by(&proposal.author)
            .find(|(_, open)| {
                open.reason == proposal.reason && open.changes().eq(proposal.changes())
            })
            .map(|(id, _)| id)
    }

    fn evict_oldest_decided(&mut self) {
        let proposals = self.proposals.iter().rev();
        let mut decided = proposals.filter(|(_, proposal)| proposal.decision.is_some());
        if let Some((&id, _)) = decided.nth(DECIDED_KEPT) {
            self.proposals.remove(&id);
            self.unannounced.retain(|pending| pending.proposal != id);
        }
    }
}

impl Configs {
    /// Returns the protected namespaces and the proposals.
    pub fn approvals(&self) -> &Arc<Approvals> {
        &self.approvals
    }

    /// Returns whether `command` only changes an application's description of itself.
    pub fn is_self_description(&self, command: &Command) -> bool {
        let item = command.changed_key().and_then(|key| self.item(key));
        command.is_self_description(item.map(Arc::as_ref))
    }

    /// Fails if `command` would change a protected namespace without an approval.
    ///
    /// # Errors
    /// [`Rejection::Protected`].
    pub fn check_direct_change(&self, command: &Command) -> Result<(), Rejection> {
        if self.approvals.protected.is_empty() || matches!(command, Command::Propose { .. }) {
            return Ok(());
        }

        let is_exempt = || self.supports_separate_rights() && self.is_self_description(command);
        let mut keys = command.changes().iter().filter_map(Command::changed_key);
        match keys.find(|key| self.approvals.protects(&key.namespace)) {
            Some(key) if !is_exempt() => Err(Rejection::Protected(key.namespace_id().to_owned())),
            _ => Ok(()),
        }
    }

    pub(super) fn set_protection(&mut self, namespace: String, is_protected: bool) -> u64 {
        let protected = &mut Arc::make_mut(&mut self.approvals).protected;
        if is_protected {
            protected.insert(namespace);
        } else {
            protected.retain(|protected| !protected.eq_ignore_ascii_case(&namespace));
        }

        self.revision += 1;
        self.revision
    }

    /// Gives each configuration in `keys` a new revision. Its proposals stay valid.
    pub(super) fn renumber_items(&mut self, keys: &[Key]) {
        let items = Arc::make_mut(&mut self.items);
        let mut new_revisions = BTreeMap::new();
        for key in keys {
            if let Some(item) = items.get_mut(key) {
                self.revision += 1;
                new_revisions.insert((key.clone(), item.revision), self.revision);
                Arc::make_mut(item).revision = self.revision;
            }
        }

        for proposal in Arc::make_mut(&mut self.approvals).proposals.values_mut() {
            for change in Arc::make_mut(proposal).changes_mut() {
                let base = (change.key.clone(), change.base_revision);
                if let Some(revision) = new_revisions.get(&base) {
                    change.base_revision = *revision;
                }
            }
        }
    }

    /// Stores a proposal, and returns its ID. A command that would fail now is rejected.
    pub(super) fn propose(
        &mut self,
        context: Context,
        (author, reason): (String, String),
        command: &Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.check_batch(context, command.changes())?;
        let mut changes = command
            .changes()
            .iter()
            .map(|change| ProposedChange::new(self, change.clone()));
        let empty = || Rejection::NotFound("a change to propose".to_owned());

        let proposal = Proposal {
            first_change: changes.next().ok_or_else(empty)??,
            other_changes: changes.collect::<Result<_, _>>()?,
            author,
            at_ms: context.date_ms(),
            reason,
            comments: Vec::new(),
            decision: None,
        };
        // A pipeline that runs again must not ask the reviewers again.
        if self.supports_batches()
            && let Some(id) = self.approvals.find_duplicate(&proposal)
        {
            return Ok(id);
        }
        if !self.approvals.has_capacity_for(&proposal) {
            return Err(Rejection::TooManyProposals);
        }

        self.revision += 1;
        self.store_proposal(self.revision, proposal, output);
        Ok(self.revision)
    }

    /// Stores a new or a decided proposal, and has the leader announce it.
    fn store_proposal(&mut self, id: u64, proposal: Proposal, output: &mut Output<Self>) {
        let announcement = Announcement {
            proposal: id,
            is_decision: proposal.decision.is_some(),
        };
        let is_announced = self.supports_batches();

        let approvals = Arc::make_mut(&mut self.approvals);
        approvals.proposals.insert(id, proposal.into());
        if is_announced {
            approvals.unannounced.insert(announcement);
            output.effect(announcement);
        }
    }

    fn open_proposal(&self, id: u64) -> Result<Arc<Proposal>, Rejection> {
        match self.approvals.proposals.get(&id) {
            None => Err(Rejection::NotFound(format!("proposal {id}"))),
            Some(proposal) if proposal.decision.is_some() => Err(Rejection::AlreadyDecided),
            Some(proposal) => Ok(proposal.clone()),
        }
    }

    pub(super) fn add_comment(&mut self, id: u64, comment: Comment) -> CommandResult {
        let mut proposal = Arc::unwrap_or_clone(self.open_proposal(id)?);
        if proposal.comments.len() >= COMMENTS_MAX {
            return Err(Rejection::TooManyComments(COMMENTS_MAX));
        }

        proposal.comments.push(comment);
        let approvals = Arc::make_mut(&mut self.approvals);
        approvals.proposals.insert(id, proposal.into());

        self.revision += 1;
        Ok(self.revision)
    }

    /// Records the decision on the proposal `id` for `key`, and makes the approved changes.
    pub(super) fn decide(
        &mut self,
        context: Context,
        (id, key): (u64, &Key),
        decision: Decision,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let stored = self.approvals.proposals.get(&id);
        if stored.is_some_and(|proposal| proposal.first_key() != key) {
            return Err(Rejection::NotFound(format!("proposal {id}")));
        }
        let proposal = self.open_proposal(id)?;

        if decision.is_approved {
            if decision.user == proposal.author {
                return Err(Rejection::OwnProposal);
            }
            // The approver has seen the differences from the configurations that the author saw.
            let is_outdated = |change: &ProposedChange| {
                change.is_outdated(self.item(&change.key).map(Arc::as_ref))
            };
            if proposal.changes().any(is_outdated) {
                return Err(Rejection::Outdated);
            }
            // The check above covers a command's own version, which a renumbering does not update.
            let commands = proposal.changes().map(|change| match change.command() {
                Command::If { command, .. } if self.supports_batches() => *command,
                command => command,
            });
            self.execute_batch(context, commands.collect(), output)?;
        }

        let mut decided = Arc::unwrap_or_clone(proposal);
        decided.decision = Some(decision);
        for change in decided.changes_mut() {
            change.content = Arc::default();
        }
        self.store_proposal(id, decided, output);
        Arc::make_mut(&mut self.approvals).evict_oldest_decided();

        self.revision += 1;
        Ok(self.revision)
    }
}

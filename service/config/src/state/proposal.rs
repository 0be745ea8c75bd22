//! A proposal: changes of configurations that wait for a second user's decision.

use std::sync::Arc;

use diwan_storage_log::LogTime;
use diwan_storage_service_host::{Context, Output, Service as _};
use serde::{Deserialize, Serialize};

use super::{Command, Configs, Item, Key, Rejection};

/// Changes that are approved or rejected together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Log version 5 has one change, whose fields are those of the proposal.
    #[serde(flatten)]
    pub(super) first_change: ProposedChange,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) other_changes: Vec<ProposedChange>,
    pub author: String,
    /// Time of the proposal, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The comments, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub comments: Vec<Comment>,
    pub decision: Option<Decision>,
}

/// The change of one configuration in a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedChange {
    pub key: Key,
    /// The revision of the configuration that the author has seen, or 0 for a new one.
    pub(super) base_revision: u64,
    command: Command,
    /// The content of a publish, which is not part of the command's JSON.
    pub(super) content: Arc<str>,
}

/// A user's remark on a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comment {
    pub user: String,
    /// Time of the comment, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub text: String,
}

/// The approval or rejection of a [`Proposal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    pub user: String,
    /// Time of the decision, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub is_approved: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
}

impl Proposal {
    /// Returns the changes. There is at least one.
    pub fn changes(&self) -> impl Iterator<Item = &ProposedChange> + Clone {
        std::iter::once(&self.first_change).chain(&self.other_changes)
    }

    /// Returns the configuration of the first change.
    pub fn first_key(&self) -> &Key {
        &self.first_change.key
    }

    pub(super) fn changes_mut(&mut self) -> impl Iterator<Item = &mut ProposedChange> {
        std::iter::once(&mut self.first_change).chain(&mut self.other_changes)
    }

    pub(super) fn content_bytes(&self) -> usize {
        self.changes().map(|change| change.content.len()).sum()
    }
}

impl ProposedChange {
    /// Records `command` as a change of the configuration's current revision.
    pub(super) fn new(configs: &Configs, mut command: Command) -> Result<Self, Rejection> {
        let missing = || Rejection::NotFound("the proposed configuration".to_owned());
        let key = command.changed_key().ok_or_else(missing)?.clone();
        let content = command.contents_mut().pop().map(std::mem::take);

        Ok(Self {
            base_revision: configs.item(&key).map_or(0, |item| item.revision),
            key,
            command,
            content: content.unwrap_or_default(),
        })
    }

    /// Returns the proposed command with its content.
    pub fn command(&self) -> Command {
        let mut command = self.command.clone();
        for content in command.contents_mut() {
            content.clone_from(&self.content);
        }
        command
    }

    /// Returns whether the configuration, which is now `item`, has changed since the proposal.
    pub fn is_outdated(&self, item: Option<&Item>) -> bool {
        item.map_or(0, |item| item.revision) != self.base_revision
    }

    /// Returns the configuration that the change makes of `item`, whichever version the author has
    /// seen.
    ///
    /// # Errors
    /// The command cannot be applied to `item`.
    pub fn preview(&self, item: Option<Arc<Item>>) -> Result<Arc<Item>, Rejection> {
        let mut command = self.command().innermost().clone();
        if let Command::Publish(publish) = &mut command {
            publish.expected_md5 = None;
        }

        let items = item.map(|item| (self.key.clone(), item));
        let mut copy = Configs {
            items: Arc::new(items.into_iter().collect()),
            ..Configs::default()
        };
        let context = Context {
            index: 0,
            now: LogTime(0),
            wall: None,
            epoch: 0,
            version: Configs::version(),
        };

        copy.execute(context, command, &mut Output::default())?;
        Ok(copy.item(&self.key).cloned().unwrap_or_default())
    }
}

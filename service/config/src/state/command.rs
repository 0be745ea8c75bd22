//! Commands of the configuration state machine, and their results.

use std::sync::Arc;

use diwan_core_auth::{Resource, Scope, UserChange, UserError};
use serde::{Deserialize, Serialize};

use super::{
    About, Announcement, Audience, Import, KeptMetadata, Key, LockChange, SecretChange,
    SecretRejection,
};

/// A change to the configuration state, replicated through the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Publishes a new value.
    Publish(Publish),
    /// Removes a configuration's live value or one of its gray releases.
    Remove {
        key: Key,
        /// Name of the gray release to remove, or `None` to remove the live value.
        gray: Option<String>,
    },
    /// Publishes an earlier release again, including its metadata.
    Rollback {
        key: Key,
        /// Number of the release to restore. Defaults to the previous release.
        number: Option<u64>,
        /// Author recorded for the new release.
        author: String,
    },
    /// Replaces the audience of a gray release.
    Widen {
        key: Key,
        /// Name of the gray release.
        gray: String,
        audience: Audience,
    },
    /// Makes a gray release the live release for all clients.
    Promote {
        key: Key,
        /// Name of the gray release.
        gray: String,
    },
    /// Changes a user, a grant or an access key.
    Users(UserChange),
    /// Does nothing except pass the log's current time and version to the state machine.
    Tick,
    /// Advances all revisions after a restore from a backup, because clients may have seen
    /// revisions that the backup lacks.
    Restored {
        /// Time of the restore, in milliseconds since the Unix epoch.
        wall_ms: u64,
    },
    /// Creates a configuration with the history that it had on another server. It needs
    /// [`Configs::supports_imports`](super::Configs::supports_imports).
    Import(Import),
    /// Applies a command only if its configuration, user or access key has a version. This and the
    /// following commands need [`Configs::supports_approvals`](super::Configs::supports_approvals).
    If {
        /// The expected version. 0 requires that the object does not exist.
        version: u64,
        command: Box<Command>,
    },
    /// Sets whether the changes in a namespace need an approval.
    Protect {
        namespace: String,
        is_protected: bool,
    },
    /// Stores a change, or a batch of them, until another user approves it.
    Propose {
        author: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
        command: Box<Command>,
    },
    /// Approves or rejects a proposal.
    Decide {
        id: u64,
        /// The proposal's first configuration.
        key: Key,
        user: String,
        is_approved: bool,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        comment: String,
    },
    /// Makes all of these changes, or none. This and the following commands, and
    /// a reason or a comment above, need [`Configs::supports_batches`](super::Configs::supports_batches).
    Batch(Vec<Command>),
    /// A batch with which an MCP server or an agent adds a version of itself.
    Register(Vec<Command>),
    /// Adds a comment to an undecided proposal.
    Comment {
        id: u64,
        user: String,
        text: String,
    },
    /// Records that the receivers' queue has an announcement.
    Announced(Announcement),
    Secret {
        namespace: String,
        change: SecretChange,
    },
    Lock {
        name: String,
        change: LockChange,
    },
}

impl Command {
    /// Makes the command depend on the version of its object, if one is given.
    #[must_use]
    pub(crate) fn expecting(self, version: Option<u64>) -> Self {
        match version {
            Some(version) => Self::If {
                version,
                command: self.into(),
            },
            None => self,
        }
    }

    /// Returns the configuration that this command changes directly, without an approval.
    pub fn changed_key(&self) -> Option<&Key> {
        match self {
            Self::Publish(Publish { key, .. })
            | Self::Import(Import { key, .. })
            | Self::Remove { key, .. }
            | Self::Rollback { key, .. }
            | Self::Widen { key, .. }
            | Self::Promote { key, .. } => Some(key),
            Self::If { command, .. } => command.changed_key(),
            Self::Users(_)
            | Self::Tick
            | Self::Restored { .. }
            | Self::Protect { .. }
            | Self::Propose { .. }
            | Self::Decide { .. }
            | Self::Batch(_)
            | Self::Register(_)
            | Self::Comment { .. }
            | Self::Announced(_)
            | Self::Secret { .. }
            | Self::Lock { .. } => None,
        }
    }

    /// Returns the commands that this one makes or proposes: those of a batch, or a single one.
    pub(crate) fn changes(&self) -> &[Self] {
        match (self, self.innermost()) {
            (_, Self::Batch(changes) | Self::Register(changes)) => changes,
            (Self::Propose { command, .. }, _) => std::slice::from_ref(command),
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the values that the command stores, in the order of [`Self::contents_mut`].
    pub(crate) fn contents(&self) -> Vec<&str> {
        match self.innermost() {
            Self::Publish(publish) => vec![&publish.content],
            Self::Import(import) => import.releases.iter().map(|it| &*it.content).collect(),
            Self::Batch(changes) | Self::Register(changes) => {
                changes.iter().flat_map(Self::contents).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the command inside any condition or proposal.
    pub(crate) fn innermost(&self) -> &Self {
        match self {
            Self::If { command, .. } | Self::Propose { command, .. } => command.innermost(),
            command => command,
        }
    }

    /// Like [`Self::innermost`], for changing the command.
    pub(crate) fn innermost_mut(&mut self) -> &mut Self {
        match self {
            Self::If { command, .. } | Self::Propose { command, .. } => command.innermost_mut(),
            command => command,
        }
    }

    /// Returns the values that the command stores. They are not part of its JSON.
    pub(super) fn contents_mut(&mut self) -> Vec<&mut Arc<str>> {
        match self.innermost_mut() {
            Self::Publish(publish) => vec![&mut publish.content],
            Self::Import(import) => {
                let releases = import.releases.iter_mut();
                releases.map(|release| &mut release.content).collect()
            }
            Self::Batch(changes) | Self::Register(changes) => {
                changes.iter_mut().flat_map(Self::contents_mut).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the name of the command's effect, as the admin API and the logs use it.
    pub fn action(&self) -> &'static str {
        match self {
            Self::Publish(_) => "publish",
            Self::Import(_) => "import",
            Self::Remove { gray: None, .. } => "remove",
            Self::Remove { .. } => "halt",
            Self::Rollback { .. } => "rollback",
            Self::Widen { .. } => "rollout",
            Self::Promote { .. } => "promote",
            Self::If { command, .. } => command.action(),
            Self::Propose { .. } => "propose",
            Self::Decide { is_approved, .. } if *is_approved => "approve",
            Self::Decide { .. } => "reject",
            Self::Protect { .. } => "protect",
            Self::Batch(_) => "batch",
            Self::Register(_) => "register",
            Self::Comment { .. } => "comment",
            Self::Secret { .. } => "secret",
            Self::Lock { .. } => "lock",
            Self::Users(_) | Self::Tick | Self::Restored { .. } | Self::Announced(_) => "maintain",
        }
    }

    /// Returns the configuration that the command changes, proposes to change, or decides on.
    pub(crate) fn concerned_key(&self) -> Option<&Key> {
        match self.innermost() {
            Self::Decide { key, .. } => Some(key),
            command => command.changed_key(),
        }
    }
}

impl Resource for Command {
    fn scope(&self) -> Scope<'_> {
        // Commands without a configuration need an administrator.
        self.concerned_key().map_or(Scope::Users, Key::scope)
    }
}

/// A request to publish a new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    pub key: Key,
    /// Metadata of the new release.
    pub about: About,
    /// The fields of `about` that the request has omitted. An older release of Diwan ignores this,
    /// so the proposing node also fills them in from its own copy.
    #[serde(default, skip_serializing_if = "KeptMetadata::is_empty")]
    pub kept: KeptMetadata,
    /// Compare-and-set condition: the MD5 that the current value must have. An empty string
    /// requires that no value exists.
    pub expected_md5: Option<String>,
    /// Name and audience of the gray release, or `None` to publish to all clients.
    pub gray: Option<(String, Audience)>,
    /// Content of the release. The log stores it unescaped after the JSON part of the entry.
    #[serde(skip, default = "super::release::empty")]
    pub content: Arc<str>,
}

/// Result of a command: the revision at which its change is visible, or the reason for rejection.
pub type CommandResult = Result<u64, Rejection>;

/// Reason why a command was rejected. It is the error type of [`CommandResult`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The configuration, release or user does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// The compare-and-set condition failed. Holds the MD5 of the current value.
    #[error("compare-and-set failed: the current value has MD5 {0:?}")]
    Changed(String),
    /// The configuration already has the maximum number of gray releases.
    #[error("a configuration may have at most {0} gray releases")]
    TooManyGrays(usize),
    /// The name of a new user is in use. Only [`UserChange::Create`] has this result.
    #[error("user {0:?} already exists")]
    UserExists(String),
    /// The object does not have the version that the author of a change has seen.
    #[error("the object was changed in the meantime: read it again, and repeat the change")]
    Outdated,
    /// The named namespace accepts only approved changes.
    #[error(
        "namespace {0} is protected: a second user must approve each change. Propose it in the \
         console, or add --propose to the command"
    )]
    Protected(String),
    /// The author of a proposal tried to approve it.
    #[error("another user than its author must approve a proposal")]
    OwnProposal,
    /// The proposal was approved or rejected before.
    #[error("the proposal has already been decided")]
    AlreadyDecided,
    /// The author's undecided proposals have reached their limit.
    #[error("the author has too many undecided proposals: approve or reject some first")]
    TooManyProposals,
    #[error("a proposal may have at most {0} comments")]
    TooManyComments(usize),
    #[error(transparent)]
    Secret(#[from] SecretRejection),
    /// The caller cannot acquire a lock, or is not the holder that could release it.
    #[error("another client holds the lock")]
    LockedByOther,
    #[error("the cluster has reached its limit of {0} locks")]
    TooManyLocks(usize),
}

impl From<UserError> for Rejection {
    fn from(error: UserError) -> Self {
        match error {
            UserError::UnknownUser(name) => Self::NotFound(format!("user {name:?}")),
            UserError::UnknownRole(name) => Self::NotFound(format!("role {name:?}")),
            UserError::Exists(name) => Self::UserExists(name),
        }
    }
}

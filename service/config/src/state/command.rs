//! What can be done to configurations, and what comes of it.

use std::sync::Arc;

use diwan_auth::{Resource, Scope, UserChange};
use serde::{Deserialize, Serialize};

use super::{About, Audience, Key};

/// A change that somebody asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A new value.
    Publish(Publish),
    /// No value any more; of several, only the one of this name.
    Remove {
        /// The configuration.
        key: Key,
        /// The name of a release for some clients.
        gray: Option<String>,
    },
    /// An earlier value again, with all that was said of it.
    Rollback {
        /// The configuration.
        key: Key,
        /// Which release; the one before the current one if none is named.
        number: Option<u64>,
        /// Who asks.
        author: String,
    },
    /// Other clients get a release that is for some.
    Widen {
        /// The configuration.
        key: Key,
        /// The release's name.
        gray: String,
        /// For whom it is from now on.
        audience: Audience,
    },
    /// A release that is for some becomes that of all.
    Promote {
        /// The configuration.
        key: Key,
        /// The release's name.
        gray: String,
    },
    /// Other people may do other things.
    Users(UserChange),
    /// Time has passed.
    Tick,
    /// The log was restored from a backup: clients may know revisions that it has not.
    Restored {
        /// When, in milliseconds since 1970.
        wall_ms: u64,
    },
}

impl Resource for Command {
    fn scope(&self) -> Scope<'_> {
        match self {
            Self::Publish(Publish { key, .. })
            | Self::Remove { key, .. }
            | Self::Rollback { key, .. }
            | Self::Widen { key, .. }
            | Self::Promote { key, .. } => key.scope(),
            Self::Users(_) | Self::Tick | Self::Restored { .. } => Scope::Users,
        }
    }
}

/// A new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// The configuration.
    pub key: Key,
    /// What is said of the value.
    pub about: About,
    /// Only if the current value has this MD5.
    pub expected_md5: Option<String>,
    /// Only for some clients, under a name.
    pub gray: Option<(String, Audience)>,
    /// The value. It stands behind the JSON in the log, as it is.
    #[serde(skip, default = "super::release::empty")]
    pub content: Arc<str>,
}

/// What came of a command.
pub type CommandResult = Result<u64, Rejection>;

/// Why a command changed nothing. An [`CommandResult`] without one names the revision with which it can be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// There is no such configuration, or release.
    #[error("there is no {0}")]
    NotFound(String),
    /// Another value is current than the one expected.
    #[error("the current value has the MD5 {0:?}, not the expected one")]
    Changed(String),
    /// There are too many releases for some clients.
    #[error("a configuration has at most {0} releases for some clients")]
    TooManyGrays(usize),
}

//! The access tokens of applications.

use serde::{Deserialize, Serialize};

/// The token that an application's executors may still use in addition to the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OldJobToken {
    /// The value of `job.access_token`.
    Shared,
    /// The application's previous token.
    Own,
}

/// An application that has its own token. The secret is never listed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobToken {
    pub app: String,
    /// The time at which the token was set.
    pub changed: u64,
    pub old: Option<OldJobToken>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobTokenList {
    pub tokens: Vec<JobToken>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PutJobToken {
    /// The secret, with 8 to 255 visible ASCII characters. By default, the node generates one.
    pub token: Option<String>,
    /// Keeps the application's current token, or else the shared one, valid until it is retired.
    pub keep_old: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NewJobToken {
    /// The secret, if the node has generated it. No other response contains it.
    pub token: Option<String>,
}

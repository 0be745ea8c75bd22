//! Changes of configurations that wait for a second user's approval, below `/config/v1/proposals`.

use serde::{Deserialize, Serialize};

use crate::config::{Audience, ReleaseMetadata};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposeQuery {
    /// Stores the change as a proposal instead of making it. The `revision` of the response is the
    /// proposal's ID. A protected namespace accepts changes only in this way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub propose: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposalQuery {
    pub namespace: Option<String>,
    /// Selects the proposals that have not been decided.
    pub open: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ProposalState {
    #[default]
    Pending,
    /// The configuration has changed since the proposal, which can now only be rejected.
    Outdated,
    Approved,
    Rejected,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Proposal {
    pub id: u64,
    /// The configuration, as `NAMESPACE/GROUP/DATA_ID`.
    pub name: String,
    /// The change: `publish`, `remove`, `rollback`, `rollout`, `promote` or `halt`.
    pub action: String,
    pub author: String,
    pub at_ms: u64,
    pub state: ProposalState,
    pub decided_by: Option<String>,
    pub decided_ms: Option<u64>,
    /// The effects on the current configuration. Lists and decided proposals have none.
    pub differences: Vec<ProposedDifference>,
}

/// The effect of a proposal on the live release or on one gray release.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposedDifference {
    /// The name of the gray release. Null for the live release.
    pub gray: Option<String>,
    /// Null if the release does not exist yet.
    pub before: Option<ProposedValue>,
    /// Null if the release is deleted.
    pub after: Option<ProposedValue>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposedValue {
    pub content: String,
    pub about: ReleaseMetadata,
    /// The clients of a gray release.
    pub audience: Option<Audience>,
}

//! Changes of configurations that wait for a second user's approval, below `/config/v1/proposals`.

use serde::{Deserialize, Serialize};

use crate::config::{Audience, PublishRequest, ReleaseMetadata};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposeQuery {
    /// Stores the change as a proposal instead of making it. The `revision` of the response is the
    /// proposal's ID. A protected namespace accepts changes only in this way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub propose: bool,
    /// The reason for a proposed change, which its reviewers see.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// Changes that are approved and made together.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NewProposal {
    pub reason: String,
    pub changes: Vec<ItemChange>,
}

/// The change of one configuration. It has either `publish` or `delete`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ItemChange {
    /// The configuration, as `NAMESPACE/GROUP/DATA_ID`.
    pub name: String,
    /// Rejects the proposal unless the configuration has this version. 0 stands for none.
    pub expected_version: Option<u64>,
    pub publish: Option<PublishRequest>,
    pub delete: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NewComment {
    pub comment: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposalComment {
    pub user: String,
    pub at_ms: u64,
    pub text: String,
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
    /// A configuration has changed since the proposal, which can now only be rejected.
    Outdated,
    Approved,
    Rejected,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Proposal {
    pub id: u64,
    /// The first configuration, as `NAMESPACE/GROUP/DATA_ID`.
    pub name: String,
    /// All configurations that the proposal changes.
    pub names: Vec<String>,
    /// The change: `publish`, `remove`, `rollback`, `rollout`, `promote`, `halt`, or `batch` for a mix.
    pub action: String,
    pub reason: String,
    /// The comments, oldest first, including that of the decision. A list has none.
    pub comments: Vec<ProposalComment>,
    pub author: String,
    pub at_ms: u64,
    pub state: ProposalState,
    pub decided_by: Option<String>,
    pub decided_ms: Option<u64>,
    /// The effects on the current configurations. Lists and decided proposals have none.
    pub differences: Vec<ProposedDifference>,
}

/// The effect of a proposal on the live release or on one gray release.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProposedDifference {
    /// The configuration, as `NAMESPACE/GROUP/DATA_ID`.
    pub name: String,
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

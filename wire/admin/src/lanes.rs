//! Lanes, which send chosen requests to chosen instances, and the preference for the same zone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use crate::lane_problems::{LaneProblem, LaneProblemKind};

/// The upper bounds of the latency buckets in [`LaneTraffic`]. One more bucket has no bound.
pub const LATENCY_BOUNDS_MS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000];

/// The definition of a lane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Lane {
    /// Up to 32 lower-case letters, digits and hyphens.
    pub name: String,
    /// Each selector is an address, `ADDRESS:PORT`, a network, or labels as `NAME=VALUE,...`.
    pub members: Vec<String>,
    /// The requests that gateways send into the lane. Without it, they send none.
    pub entry: Option<LaneEntry>,
    /// Makes a call in the lane fail if no member serves it, instead of falling back to the base.
    pub is_strict: bool,
    /// The IDs or names of the jobs that run on the lane's executors.
    pub jobs: Vec<String>,
    /// Lets the members share the queues with the base's consumers.
    pub shares_queues: bool,
    /// A PromQL expression. The lane is aborted as soon as it has a result.
    pub abort_when: Option<String>,
}

/// The part of a request by which a gateway selects a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EntrySource {
    #[default]
    Header,
    Cookie,
    /// A claim of the JSON Web Token that the gateway has verified.
    Claim,
    /// The client's IP address.
    Address,
}

/// The rule by which a gateway marks requests for a lane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneEntry {
    pub source: EntrySource,
    /// The name of the header, cookie or claim.
    pub name: String,
    /// The values that enter the lane.
    pub values: Vec<String>,
    /// The share of all other values that enter the lane. Raising it keeps those that are in it.
    pub percent: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LaneState {
    #[default]
    Active,
    /// The members belong to the base, and keep the lane's gray configurations.
    Promoted,
    /// No request enters the lane, and its members receive no work.
    Aborted,
}

impl LaneState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Promoted => "promoted",
            Self::Aborted => "aborted",
        }
    }
}

/// A lane as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneRecord {
    pub lane: Lane,
    pub state: LaneState,
    /// The time of the last change, in milliseconds since the Unix epoch. It is also the value for
    /// `expected_version`.
    pub changed_ms: u64,
    /// The condition that has aborted the lane, with its result.
    pub abort_reason: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneList {
    pub lanes: Vec<LaneRecord>,
    pub more: bool,
    pub total: Option<usize>,
}

/// The requests of one lane, or of the base, that a caller has finished in the last minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneTraffic {
    /// The name of the lane, or `base`.
    pub lane: String,
    /// The requests that the lane's members have served, or that only they could have served.
    pub requests: u64,
    /// The marked requests that no member has served. The other fields omit them.
    pub fallbacks: u64,
    /// The requests that ended with a server error, or for which no host responded.
    pub errors: u64,
    /// The number of requests by latency. The buckets end at 1, 2, 5, 10 and so on up to 5,000 ms,
    /// and the last one has no bound.
    pub latency_buckets: Vec<u64>,
}

/// The traffic of one lane, or of the base, from all proxies and starters in the last minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneTrafficSummary {
    pub requests: u64,
    /// The marked requests that no member has served. The other fields omit them.
    pub fallbacks: u64,
    pub errors: u64,
    /// An upper bound of the median latency. Null without requests, or above 5,000 ms.
    pub p50_ms: Option<u64>,
    /// An upper bound of the 99th percentile. Null without requests, or above 5,000 ms.
    pub p99_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LaneStatus {
    pub record: LaneRecord,
    /// The IDs of the connected instances that are members.
    pub instances: Vec<String>,
    pub traffic: LaneTrafficSummary,
    pub base_traffic: LaneTrafficSummary,
    /// The English text of each item in `problems`.
    pub warnings: Vec<String>,
    pub problems: Vec<LaneProblem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeleteLaneQuery {
    /// Deletes the lane even though its running members then receive the base's traffic, or lose
    /// their gray configurations.
    pub force: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SaveLaneQuery {
    /// Saves the lane even though it leaves the base without an instance of a service.
    pub force: bool,
}

/// The preference of subscribers for instances in their own zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ZoneAffinity {
    pub is_enabled: bool,
    /// The share of a service's healthy instances that a zone needs to keep its own calls.
    pub share_percent_min: u8,
    /// The networks of each zone, for the instances that report no zone.
    pub networks: BTreeMap<String, Vec<String>>,
}

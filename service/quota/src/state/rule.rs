//! Parsing of cluster rules from Sentinel's JSON.
//!
//! Sources:
//! `alibaba/Sentinel:sentinel-core/.../flow/FlowRule.java`, `ClusterFlowConfig.java`, `sentinel-parameter-flow-control/.../ParamFlowRule.java`.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{FlowConfig, Quotas, RuleText};

/// The type of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A cluster flow rule, which limits the calls to a resource.
    Flow,
    /// A cluster parameter flow rule, which limits the calls per parameter value.
    Param,
    /// The rules that each process enforces itself, stored as one JSON object with Sentinel's rules
    /// by type.
    Local,
}

/// A parsed cluster rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// ID by which clients request this rule's tokens.
    pub flow_id: i64,
    pub kind: Kind,
    /// Name of the resource, used only for display.
    pub resource: String,
    /// Threshold, in tokens per second.
    pub count: f64,
    /// Whether the threshold is per client and is multiplied by the number of clients.
    pub is_per_client: bool,
    /// Length of the sliding window, in milliseconds.
    pub window_ms: u64,
    /// Number of buckets in the window.
    pub samples: u64,
    /// Thresholds for specific parameter values, keyed by the value's wire encoding.
    pub items: HashMap<Vec<u8>, f64>,
}

/// Error for a rule that is not a valid cluster rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rule {index}, {field}: {why}")]
pub struct RuleError {
    /// Index of the rule in its list, starting at 0.
    pub index: usize,
    /// Name of the invalid field.
    pub field: &'static str,
    /// Description of the problem.
    pub why: String,
}

impl Rule {
    /// Parses a list of rules. Returns the valid rules, and an error for each invalid one.
    pub fn read_all(kind: Kind, list: &[RuleText]) -> (Vec<Self>, Vec<RuleError>) {
        let (mut rules, mut errors) = (Vec::new(), Vec::new());
        for (index, rule) in list.iter().enumerate() {
            match Self::read(kind, &rule.to_json()) {
                Ok(rule) => rules.push(rule),
                Err((field, why)) => errors.push(RuleError {
                    index,
                    field,
                    why: why.into(),
                }),
            }
        }
        (rules, errors)
    }

    /// Reads one rule. An error names the field and the reason.
    pub(crate) fn read(kind: Kind, rule: &Json) -> Result<Self, (&'static str, &'static str)> {
        let cluster = &rule["clusterConfig"];
        let resource = rule["resource"].as_str().unwrap_or("").trim();
        if resource.is_empty() {
            return Err(("resource", "must not be empty"));
        }
        if rule["clusterMode"].as_bool() != Some(true) {
            return Err(("clusterMode", "must be true for a cluster rule"));
        }
        let count = rule["count"].as_f64().filter(|count| *count >= 0.0);
        let count = count.ok_or(("count", "must be a non-negative number"))?;
        if rule["grade"].as_i64().unwrap_or(1) != 1 {
            return Err((
                "grade",
                "must be 1 (QPS): cluster rules cannot limit concurrent calls",
            ));
        }
        let flow_id = cluster["flowId"].as_i64().filter(|id| *id > 0);
        let flow_id = flow_id.ok_or(("clusterConfig.flowId", "must be a positive integer"))?;
        let number = |field, default| match &cluster[field] {
            Json::Null => Some(default),
            other => other.as_u64(),
        };
        let window = (number("windowIntervalMs", 1_000), number("sampleCount", 10));
        let (Some(window_ms @ 1..=3_600_000), Some(samples @ 1..=1_000)) = window else {
            let why = "must be between 1 and 3600000, with a sampleCount between 1 and 1000";
            return Err(("clusterConfig.windowIntervalMs", why));
        };
        if window_ms % samples != 0 {
            return Err((
                "clusterConfig.sampleCount",
                "must divide windowIntervalMs evenly",
            ));
        }
        let items = rule["paramFlowItemList"].as_array().into_iter().flatten();
        let items = items.filter_map(|item| {
            let text = match &item["object"] {
                Json::String(text) => text.clone(),
                other => other.to_string(),
            };
            let class = item["classType"].as_str().unwrap_or("");
            Some((
                diwan_sentinel::argument(&text, class)?,
                item["count"].as_f64()?,
            ))
        });
        Ok(Self {
            flow_id,
            kind,
            resource: resource.to_owned(),
            count,
            is_per_client: number("thresholdType", 0) != Some(1),
            window_ms,
            samples,
            items: items.collect(),
        })
    }
}

/// All cluster rules, parsed and indexed for deciding token requests.
#[derive(Clone, Debug, Default)]
pub struct Ruleset {
    /// Rules by type and flow ID, each with the index of its namespace in `namespaces`.
    pub rules: HashMap<(Kind, i64), (Rule, usize)>,
    /// Name and flow settings of each namespace.
    pub namespaces: Vec<(String, FlowConfig)>,
}

impl Ruleset {
    /// Builds the rule set from the replicated state, skipping invalid rules.
    pub fn new(quotas: &Quotas) -> Self {
        let mut all = Self::default();
        for (place, (name, namespace)) in quotas.namespaces().iter().enumerate() {
            all.namespaces.push((name.clone(), namespace.config));
            let shared = namespace.rules.iter();
            for (kind, list) in shared.filter(|(kind, _)| **kind != Kind::Local) {
                for rule in Rule::read_all(*kind, list).0 {
                    all.rules.insert((*kind, rule.flow_id), (rule, place));
                }
            }
        }
        all
    }
}

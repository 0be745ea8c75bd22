//! The rules with which Dubbo's operators steer traffic: tags, conditions and overrides.
//!
//! Each rule is a YAML document in the registry's configuration store. This module parses and
//! evaluates them without I/O (`apache/dubbo:dubbo-cluster/src/main/java/org/apache/dubbo/rpc/cluster`).

mod conditions;
mod matching;
mod overrides;
mod tags;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use diwan_core_document::{Node, Value};

use super::store::{Parameters, Record};
use crate::client::{Candidates, RoutedCall};
use conditions::ConditionRule;
use overrides::OverrideRule;
use tags::TagRule;

pub(super) const TAGS: &str = ".tag-router";
pub(super) const CONDITIONS: &str = ".condition-router";
pub(super) const OVERRIDES: &str = ".configurators";
/// The parameters that a Rust consumer takes only from its own options.
const IGNORED_OVERRIDES: [&str; 4] = ["cluster", "loadbalance", "mock", "retries"];
/// Maximum size of a rule.
const RULE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub(super) struct RuleError {
    line: u32,
    problem: String,
}

impl RuleError {
    fn at_node(node: &Node, problem: impl Into<String>) -> Self {
        Self {
            line: node.line,
            problem: problem.into(),
        }
    }
}

pub(super) enum Rule {
    Tags(TagRule),
    Conditions(ConditionRule),
    Overrides(OverrideRule),
}

impl Rule {
    /// Parses the rule that is stored under `key`. Returns `None` if it is empty or disabled.
    pub(super) fn parse(key: &str, text: &str) -> Result<Option<Self>, RuleError> {
        if text.trim().is_empty() {
            return Ok(None);
        }
        if text.len() > RULE_BYTES_MAX {
            let problem = format!("the rule exceeds {RULE_BYTES_MAX} bytes");
            return Err(RuleError { line: 1, problem });
        }

        let root = diwan_core_document::parse(text, true).map_err(|malformed| RuleError {
            line: malformed.line,
            problem: malformed.problem,
        })?;
        if !matches!(root.value, Value::Map(_)) {
            return Err(RuleError::at_node(&root, "expected a YAML object"));
        }

        // The items of an override rule have their own switches.
        if let Some(owner) = key.strip_suffix(OVERRIDES) {
            let rule = OverrideRule::parse(owner, &root)?;
            let is_ignored = |name: &&str| IGNORED_OVERRIDES.iter().any(|end| name.ends_with(end));
            for parameter in rule.keys().filter(is_ignored) {
                tracing::warn!(key, parameter, "ignoring an override that is not supported");
            }
            return Ok(Some(Self::Overrides(rule)));
        }

        Ok(match key {
            _ if !flag_at(&root, "enabled").unwrap_or(true) => None,
            _ if key.ends_with(TAGS) => Some(Self::Tags(TagRule::parse(&root)?)),
            _ => Some(Self::Conditions(ConditionRule::parse(&root)?)),
        })
    }
}

/// The rules of one service, in the order in which they apply.
#[derive(Default)]
pub(super) struct Rules(pub(super) Vec<Arc<Rule>>);

impl Rules {
    /// Removes the providers that a call must not use. `consumer` has the caller's parameters.
    pub(super) fn route(
        &self,
        consumer: &Parameters,
        call: &RoutedCall<'_>,
        candidates: &mut Candidates<'_>,
    ) {
        let tag_rule = self.0.iter().find_map(|rule| match &**rule {
            Rule::Tags(rule) => Some(rule),
            _ => None,
        });
        tags::route_by_tag(tag_rule, consumer, call, candidates);

        for rule in &self.0 {
            if let Rule::Conditions(rule) = &**rule {
                rule.route(consumer, call, candidates);
            }
        }
    }

    /// Returns the parameters of a consumer, with the tag that the rules give to its calls.
    pub(super) fn tag_calls(&self, mut consumer: Parameters) -> Parameters {
        for rule in &self.0 {
            if let Rule::Overrides(rule) = &**rule {
                rule.tag_calls(&mut consumer);
            }
        }
        consumer
    }

    /// Sets the parameters of a provider that the rules override.
    pub(super) fn apply_overrides(&self, consumer: &Parameters, provider: &mut Record) {
        for rule in &self.0 {
            if let Rule::Overrides(rule) = &**rule {
                rule.apply(consumer, provider);
            }
        }
    }
}

/// Returns a scalar as Java's `String.valueOf` does.
fn scalar_text(node: &Node) -> Option<String> {
    match &node.value {
        Value::Text(text) | Value::Number(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        _ => None,
    }
}

fn text_at(node: &Node, key: &str) -> Option<String> {
    scalar_text(node.get(key)?)
}

fn flag_at(node: &Node, key: &str) -> Option<bool> {
    text_at(node, key).map(|text| text.eq_ignore_ascii_case("true"))
}

fn items_at<'n>(node: &'n Node, key: &str) -> &'n [Node] {
    node.get(key).map_or(&[], Node::items)
}

fn texts_at(node: &Node, key: &str) -> Vec<String> {
    items_at(node, key).iter().filter_map(scalar_text).collect()
}

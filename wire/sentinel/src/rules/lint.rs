//! Checks for rules that load, but do not do what their author meant.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::{ClusterConfig, Fields, ParamItem, RuleError, RuleKind, gateway, is_cluster};

/// The objects inside rules, with their fields.
const NESTED_FIELDS: [(&str, &str); 4] = [
    (
        "clusterConfig",
        "flowId thresholdType fallbackToLocalWhenFail strategy sampleCount windowIntervalMs \
         resourceTimeout resourceTimeoutStrategy acquireRefuseStrategy clientOfflineTime",
    ),
    ("paramFlowItemList", "object count classType"),
    (
        "paramItem",
        "index parseStrategy fieldName pattern matchStrategy",
    ),
    ("predicateItems", "pattern matchStrategy"),
];

/// Returns a warning for each rule that has fields that Sentinel ignores.
pub fn unknown_fields(kind: RuleKind, rules: &[Json]) -> Vec<RuleError> {
    let warnings = rules.iter().enumerate().filter_map(|(index, rule)| {
        let mut unknown = Vec::new();
        for (name, value) in rule.as_object()? {
            if !kind.has_field(name) {
                unknown.push(format!("{name:?}"));
            } else if let Some((_, valid_fields)) =
                NESTED_FIELDS.iter().find(|(outer, _)| outer == name)
            {
                let list = value.as_array().map(Vec::as_slice);
                let objects = list.unwrap_or(std::slice::from_ref(value)).iter();
                let inner = objects
                    .filter_map(Json::as_object)
                    .flat_map(|object| object.keys());
                let inner = inner.filter(|inner| {
                    valid_fields
                        .split(' ')
                        .all(|valid_fields| valid_fields != *inner)
                });
                unknown.extend(inner.map(|inner| format!("{:?}", format!("{name}.{inner}"))));
            }
        }

        let reason = match &unknown[..] {
            [] => return None,
            [field] => format!("the unknown field {field} has no effect"),
            _ => format!("the unknown fields {} have no effect", unknown.join(", ")),
        };
        Some(Fields::new(kind, index, rule).ok()?.error("", reason))
    });
    warnings.collect()
}

/// Returns an error for each cluster rule that has the flow ID of an earlier rule in the list.
pub fn duplicate_flow_ids(kind: RuleKind, rules: &[Json]) -> Vec<RuleError> {
    let mut first_index_by_flow_id = HashMap::new();
    let cluster = rules
        .iter()
        .enumerate()
        .filter(|(_, rule)| is_cluster(rule));
    let errors = cluster.filter_map(|(index, rule)| {
        let rule = Fields::new(kind, index, rule).ok()?;
        let flow_id = ClusterConfig::read(&rule).ok()?.flow_id;
        let first = *first_index_by_flow_id.entry(flow_id).or_insert(index);
        let reason = || format!("{flow_id} is also the flowId of rule {first}");
        (first != index).then(|| rule.error("clusterConfig.flowId", reason()))
    });
    errors.collect()
}

/// Returns at most one error for each rule: a missing threshold, invalid cluster settings, an
/// invalid parameter item, or any invalid field of a gateway's rule.
///
/// Use it for new rules. Stored rules are loaded without it, because earlier releases accepted
/// some of these mistakes.
pub fn find_rule_errors(kind: RuleKind, rules: &[Json]) -> Vec<RuleError> {
    let check = |index, json| {
        let rule = Fields::new(kind, index, json)?;
        if kind.has_field("count") && rule.get("count").is_none() {
            let reason = "required field is missing; Sentinel would use a threshold of 0";
            return Err(rule.error("count", reason));
        }
        if kind.has_field("clusterMode") && is_cluster(json) {
            ClusterConfig::validate(&rule)?;
        }

        match kind {
            RuleKind::Param => ParamItem::read_all(&rule).try_for_each(|item| item.map(drop)),
            RuleKind::Gateway => gateway::validate_gateway_rule(&rule),
            RuleKind::ApiGroup => gateway::validate_api_group(&rule),
            _ => Ok(()),
        }
    };

    let rules = rules.iter().enumerate();
    rules
        .filter_map(|(index, rule)| check(index, rule).err())
        .collect()
}

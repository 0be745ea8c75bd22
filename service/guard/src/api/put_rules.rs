//! Validation of the cluster rules that an operator submits.

use std::collections::HashSet;

use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::{ApiError, ErrorCode, Reason};
use diwan_wire_sentinel::rules::{
    duplicate_flow_ids, find_rule_errors, unknown_fields, without_dashboard_fields,
};
use serde_json::Value as Json;

use super::Quota;
use super::try_rules::invalid_rule_error;
use crate::state::{ClusterRule, RuleText, StoredRuleKind};

impl Quota {
    /// Validates a namespace's new list of cluster rules, and returns it in its stored form.
    /// Appends a warning for each unknown field and for each rule of the store that it overrides.
    /// Such a rule may belong to another application, so a grant on one application cannot do that.
    pub(super) fn validate_cluster_rules(
        &self,
        caller: &Principal,
        namespace: &str,
        kind: StoredRuleKind,
        list: &[Json],
        warnings: &mut Vec<String>,
    ) -> Result<Vec<RuleText>, ApiError> {
        let list: Vec<Json> = list.iter().map(without_dashboard_fields).collect();
        let field_warnings = unknown_fields(kind.sentinel_kind(), &list);

        // Only the first error is reported: a parse error, then an invalid rule, then a duplicate
        // flow ID.
        let rules = list
            .iter()
            .enumerate()
            .map(|(index, rule)| ClusterRule::parse(kind, index, rule))
            .collect::<Result<Vec<_>, _>>()
            .and_then(|rules| {
                let mut errors = find_rule_errors(kind.sentinel_kind(), &list)
                    .into_iter()
                    .chain(duplicate_flow_ids(kind.sentinel_kind(), &list));
                errors.next().map_or(Ok(rules), Err)
            });

        let rules = rules.map_err(|error| {
            // A misspelt name often explains a missing field.
            let hint = field_warnings
                .iter()
                .find(|warning| warning.index == error.index);
            let hint = hint
                .map(|warning| format!("; {}", warning.why))
                .unwrap_or_default();
            invalid_rule_error(&error, format!("{error}{hint}"))
        })?;

        let flow_ids: HashSet<i64> = rules.iter().map(|rule| rule.flow_id).collect();
        self.reject_flow_ids_of_other_namespaces(namespace, kind, &flow_ids)?;

        warnings.extend(field_warnings.iter().map(ToString::to_string));
        let store = self.inner.rules.store_rules();
        for (data_id, entry) in store.entries {
            let overridden = entry.rules.iter().map(|(rule, _)| rule);
            let overridden =
                overridden.filter(|rule| rule.kind == kind && flow_ids.contains(&rule.flow_id));
            for ClusterRule { flow_id, .. } in overridden {
                if caller.write(Scope::Rules("*")).is_err() {
                    return Err(flow_id_in_use_error(*flow_id, kind, &entry.application));
                }
                let effect = if store.is_protected {
                    "is overridden by"
                } else {
                    "overrides"
                };
                warnings.push(format!(
                    "flowId {flow_id} {effect} a rule in the configuration {data_id}"
                ));
            }
        }

        Ok(list.iter().map(RuleText::from).collect())
    }

    /// Returns a warning for each cluster rule in `local` that the token server will not follow,
    /// because it has another rule with that flow ID. `changes` are the other lists of the request.
    pub(super) fn describe_ignored_rules(
        &self,
        app: &str,
        local: &Json,
        changes: &[(StoredRuleKind, Vec<RuleText>)],
    ) -> Vec<String> {
        let stored = self.stored_namespace(app).rules;
        let current = self.current_ruleset();
        let is_ignored = |rule: &ClusterRule| {
            let key = (rule.kind, rule.flow_id);
            let (_, owner) = current.rules.get(&key)?;
            let changed = changes.iter().find(|(kind, _)| *kind == rule.kind);
            let copies = stored.get(&rule.kind).filter(|_| changed.is_none());
            let (copies, _) = ClusterRule::parse_list(rule.kind, copies.map_or(&[], Vec::as_slice));

            // Otherwise the rule in effect is one that this request replaces.
            let stays = current.namespaces[*owner].0 != app
                || current.data_ids.contains_key(&key)
                || copies.iter().any(|copy| copy.flow_id == rule.flow_id);
            current.describe_override(rule, app).filter(|_| stays)
        };

        let own = ClusterRule::among_local(local);
        let advice =
            |warning| format!("{warning}; remove that cluster rule, or choose another flowId");
        own.iter().filter_map(is_ignored).map(advice).collect()
    }

    /// A token request has only a flow ID, so an ID can belong to only one namespace.
    fn reject_flow_ids_of_other_namespaces(
        &self,
        namespace: &str,
        kind: StoredRuleKind,
        flow_ids: &HashSet<i64>,
    ) -> Result<(), ApiError> {
        let conflict = self.with_rules(|quotas| {
            let mut others = quotas
                .namespaces()
                .iter()
                .filter(|entry| entry.0 != namespace);
            others.find_map(|(name, other)| {
                let mut rules = ClusterRule::parse_list(kind, other.rules.get(&kind)?)
                    .0
                    .into_iter();
                let rule = rules.find(|rule| flow_ids.contains(&rule.flow_id))?;
                Some((name.clone(), rule.flow_id))
            })
        });

        conflict.map_or(Ok(()), |(owner, flow_id)| {
            Err(flow_id_in_use_error(flow_id, kind, &owner))
        })
    }
}

/// Creates the error for a flow ID that a rule of the namespace `owner` already has.
fn flow_id_in_use_error(flow_id: i64, kind: StoredRuleKind, owner: &str) -> ApiError {
    let message = format!(
        "flowId {flow_id} belongs to a {} rule of namespace {owner}: choose an ID that no other \
         application uses",
        kind.name()
    );
    ApiError::new(ErrorCode::Conflict, message).with_reason(
        Reason::FlowIdInUse,
        &[("flow_id", &flow_id), ("owner", &owner)],
    )
}

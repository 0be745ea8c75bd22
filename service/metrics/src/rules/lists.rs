//! The admin API's lists of rules and alerts.

use axum::Json;
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::SortField;
use diwan_wire_admin::alerts::{
    ActiveAlert, AlertList, RuleKind, RuleState, RuleStatus, RuleSummary, RuleSummaryList,
    RulesReport,
};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::catalog::BUILTIN;
use crate::Metrics;

fn rule_state(rule: &RuleStatus) -> RuleState {
    match rule.state() {
        _ if rule
            .evaluation
            .iter()
            .any(|evaluation| evaluation.error.is_some()) =>
        {
            RuleState::Failing
        }
        _ if rule.kind == RuleKind::Recording => RuleState::Recording,
        "firing" => RuleState::Firing,
        "pending" => RuleState::Pending,
        _ => RuleState::Inactive,
    }
}

/// Lists the rules without their alerts. By default, the built-in rules come last.
pub(super) async fn list_rule_summaries(
    metrics: Metrics,
    call: ApiRequest,
) -> Reply<RuleSummaryList> {
    const FIELDS: [SortField<RuleSummary>; 3] = [
        ("name", |it| it.name.as_str().into()),
        ("state", |it| (it.state as u64).into()),
        ("file", |it| it.file.as_str().into()),
    ];

    let query = call.list_query()?;
    let report = metrics.rules_report().await?;
    let mut summaries = Vec::new();
    let mut list = RuleSummaryList::default();
    for group in report.groups {
        *list.files.entry(group.file.clone()).or_default() += group.rules.len();
        summaries.extend(group.rules.into_iter().map(|rule| RuleSummary {
            file: group.file.clone(),
            state: rule_state(&rule),
            name: rule.name,
            query: rule.query,
            for_ms: rule.for_ms,
            error: rule.evaluation.and_then(|it| it.error),
        }));
    }

    // A disabled built-in rule is in no group.
    summaries.extend(report.disabled.into_iter().map(|name| RuleSummary {
        file: BUILTIN.to_owned(),
        state: RuleState::Disabled,
        name,
        ..RuleSummary::default()
    }));

    summaries.retain(|it| query.matches(&it.name) || query.matches(&it.file));
    summaries.cold_sort_by_key(|it| it.file == BUILTIN);

    let page = call.sorted_page(summaries, &FIELDS)?;
    Ok(Json(RuleSummaryList {
        rules: page.items,
        more: page.more,
        total: page.total,
        warnings: report.warnings,
        ..list
    }))
}

pub(super) async fn list_alerts(metrics: Metrics, call: ApiRequest) -> Reply<AlertList> {
    const FIELDS: [SortField<ActiveAlert>; 3] = [
        ("name", |it| {
            it.labels.get("alertname").map_or("", |name| name).into()
        }),
        ("state", |it| it.state().into()),
        ("since", |it| it.active_ms.unsigned_abs().into()),
    ];

    let query = call.list_query()?;
    let RulesReport {
        groups, warnings, ..
    } = metrics.rules_report().await?;

    let rules = groups.into_iter().flat_map(|it| it.rules);
    let matches = rules.flat_map(|it| it.alerts).filter(|alert| {
        let mut labels = alert.labels.iter();
        labels.any(|(name, value)| query.matches(&format!("{name}={value}")))
    });

    let page = call.sorted_page(matches.collect(), &FIELDS)?;
    Ok(Json(AlertList {
        alerts: page.items,
        more: page.more,
        total: page.total,
        warnings,
    }))
}

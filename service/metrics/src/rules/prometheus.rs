//! The routes `rules` and `alerts` of Prometheus' API.
//!
//! Source: prometheus/prometheus:web/api/v1/api.go

use axum::http::StatusCode;
use diwan_core_promql::Matcher;
use diwan_wire_admin::alerts::{ActiveAlert, RuleGroup, RuleKind, RuleStatus, RulesReport};
use serde_json::{Value, json};

use super::report::format_timestamp;
use super::template::format_exponential;
use crate::Metrics;
use crate::api::{ErrorResponse, Parameters, SuccessResponse};

fn alert_json(alert: &ActiveAlert) -> Value {
    let mut value = json!({
        "labels": alert.labels,
        "annotations": alert.annotations,
        "state": alert.state(),
        "activeAt": format_timestamp(Some(alert.active_ms)),
        "value": format_exponential(alert.value.parse().unwrap_or(f64::NAN), None),
    });
    if alert.keep_firing_since_ms.is_some() {
        value["keepFiringSince"] = format_timestamp(alert.keep_firing_since_ms).into();
    }
    value
}

fn rule_json(rule: &RuleStatus, with_alerts: bool) -> Value {
    let evaluation = rule.evaluation.as_ref();
    let mut value = json!({
        "type": rule.kind,
        "name": rule.name,
        "query": rule.query,
        "labels": rule.labels,
        "health": evaluation.map_or("unknown", |it| if it.error.is_some() { "err" } else { "ok" }),
        "evaluationTime": evaluation.map_or(0.0, |it| it.duration_us as f64 / 1e6),
        "lastEvaluation": format_timestamp(evaluation.map(|it| it.time_ms)),
    });

    if let Some(error) = evaluation.and_then(|it| it.error.as_deref()) {
        value["lastError"] = error.into();
    }

    if rule.kind == RuleKind::Alerting {
        value["state"] = rule.state().into();
        value["duration"] = json!(rule.for_ms as f64 / 1e3);
        value["keepFiringFor"] = json!(rule.keep_firing_for_ms as f64 / 1e3);
        value["annotations"] = json!(rule.annotations);
        value["alerts"] = rule
            .alerts
            .iter()
            .filter(|_| with_alerts)
            .map(alert_json)
            .collect();
    }

    value
}

fn group_json(group: &RuleGroup, with_alerts: bool) -> Value {
    let evaluations = || group.rules.iter().filter_map(|it| it.evaluation.as_ref());
    json!({
        "name": group.name,
        "file": group.file,
        "rules": Vec::from_iter(group.rules.iter().map(|it| rule_json(it, with_alerts))),
        "interval": group.interval_ms as f64 / 1e3,
        "limit": group.limit,
        "evaluationTime": evaluations().map(|it| it.duration_us).sum::<u64>() as f64 / 1e6,
        "lastEvaluation": format_timestamp(evaluations().map(|it| it.time_ms).max()),
    })
}

impl Metrics {
    async fn report_or_unavailable(&self) -> Result<RulesReport, ErrorResponse> {
        self.rules_report()
            .await
            .map_err(|error| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error))
    }

    pub(crate) async fn prometheus_alerts(&self) -> Result<SuccessResponse, ErrorResponse> {
        let report = self.report_or_unavailable().await?;
        let alerts = report
            .groups
            .iter()
            .flat_map(|it| &it.rules)
            .flat_map(|it| &it.alerts);
        Ok(SuccessResponse::new(
            &json!({ "alerts": Vec::from_iter(alerts.map(alert_json)) }),
            report.warnings,
        ))
    }

    /// Lists the rules. All groups are on one page, so `group_limit` is ignored.
    pub(crate) async fn prometheus_rules(
        &self,
        parameters: &Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let kind = match parameters
            .get("type")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None => None,
            Some("alert") => Some(RuleKind::Alerting),
            Some("record") => Some(RuleKind::Recording),
            Some(_) => {
                return Err(ErrorResponse::invalid_parameter(
                    "type",
                    "expected alert or record",
                ));
            }
        };

        let with_alerts = match parameters
            .get("exclude_alerts")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("false" | "0") => true,
            Some("true" | "1") => false,
            Some(_) => {
                return Err(ErrorResponse::invalid_parameter(
                    "exclude_alerts",
                    "expected true or false",
                ));
            }
        };

        let selectors = parameters.selectors()?;
        // A list parameter that is absent accepts every value.
        let is_listed = |name, value: &str| {
            parameters.get_all(name).next().is_none()
                || parameters.get_all(name).any(|it| it == value)
        };

        let is_included = |rule: &RuleStatus| {
            let matches =
                |it: &Matcher| it.matches(rule.labels.get(it.name()).map_or("", String::as_str));
            let is_selected =
                selectors.is_empty() || selectors.iter().any(|it| it.iter().all(matches));
            is_selected
                && kind.is_none_or(|it| it == rule.kind)
                && is_listed("rule_name[]", &rule.name)
        };

        let RulesReport {
            mut groups,
            warnings,
            ..
        } = self.report_or_unavailable().await?;

        groups.retain_mut(|it| {
            it.rules.retain(is_included);
            !it.rules.is_empty()
                && is_listed("file[]", &it.file)
                && is_listed("rule_group[]", &it.name)
        });

        Ok(SuccessResponse::new(
            &json!({ "groups": Vec::from_iter(groups.iter().map(|it| group_json(it, with_alerts))) }),
            warnings,
        ))
    }
}

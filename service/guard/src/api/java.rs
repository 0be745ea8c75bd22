//! Collection of metrics from Java applications that use Sentinel, through their command centres.

use std::collections::HashMap;

use diwan_core_clock::unix_ms;
use serde_json::{Value as Json, json};

use super::applications::Application;
use crate::command_centre::CommandCentre;

/// Time range of a metrics query, in milliseconds. Sentinel writes each second's metrics with a
/// short delay.
const METRIC_SPAN_MS: u64 = 3_000;
/// Pseudo-resources that report host metrics instead of calls
/// (`alibaba/Sentinel:sentinel-core/.../Constants.java`).
const HOST_PSEUDO_RESOURCES: [&str; 2] = ["__system_load__", "__cpu_usage__"];
/// Commands that list every rule type that can block a call, except circuit breakers.
const LIMIT_RULE_COMMANDS: [&str; 4] = [
    "getRules?type=flow",
    "getRules?type=authority",
    "getRules?type=system",
    "getParamFlowRules",
];

/// Fetches an application's per-resource metrics for the latest second that it reports.
pub(super) async fn fetch_resource_metrics(application: Application) -> Vec<Json> {
    let address = application.address();
    let centre = CommandCentre::new(address);
    let now_ms = unix_ms();
    let metric = format!(
        "metric?startTime={}&endTime={now_ms}",
        now_ms.saturating_sub(METRIC_SPAN_MS)
    );

    let (text, breakers) = tokio::join!(
        centre.query(&metric),
        fetch_rules(&centre, "getRules?type=degrade")
    );
    let mut resources = parse_latest_metrics(&text.unwrap_or_default());

    let may_have_open_breaker =
        |report: &Json| report["refused"] != 0 && may_have_rule(breakers.as_deref(), report);
    let mut limits = Some(Vec::new());

    // The other rules are fetched only if they are needed to infer the state of a breaker.
    if resources.iter().any(may_have_open_breaker) {
        for command in LIMIT_RULE_COMMANDS {
            let fetched = fetch_rules(&centre, command).await;
            limits = limits
                .zip(fetched)
                .map(|(collected, fetched)| [collected, fetched].concat());
        }
    }

    for report in &mut resources {
        report["breakers"] = infer_breaker_states(report, breakers.as_deref(), limits.as_deref());
        report["app"] = application.app.as_str().into();
        report["program"] = address.to_string().into();
    }
    resources
}

async fn fetch_rules(centre: &CommandCentre, command: &str) -> Option<Vec<Json>> {
    serde_json::from_str(&centre.query(command).await?).ok()
}

/// Parses a `metric` response. Each line has a time, a resource and at least seven numbers
/// (`alibaba/Sentinel:sentinel-core/.../node/metric/MetricNode.java`, `toThinString`).
pub(super) fn parse_metric_lines(text: &str) -> impl Iterator<Item = (u64, &str, Vec<u64>)> {
    text.lines().filter_map(|line| {
        let mut fields = line.split('|');
        let ms = fields.next()?.parse().ok()?;
        let resource = fields.next()?;
        let numbers: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        // The last line may have been cut off.
        (numbers.len() >= 7 && !HOST_PSEUDO_RESOURCES.contains(&resource))
            .then_some((ms, resource, numbers))
    })
}

/// Returns the newest line of each resource in a `metric` response.
pub(super) fn parse_latest_metrics(text: &str) -> Vec<Json> {
    let mut newest: HashMap<&str, (u64, Vec<u64>)> = HashMap::new();
    for (ms, resource, numbers) in parse_metric_lines(text) {
        if newest
            .get(resource)
            .is_none_or(|(newest_ms, _)| *newest_ms < ms)
        {
            newest.insert(resource, (ms, numbers));
        }
    }

    let resources = newest.into_iter().map(|(resource, (_, numbers))| {
        json!({
            "resource": resource,
            "pass": numbers[0],
            "refused": numbers[1],
            "errors": numbers[3],
            "average_us": numbers[4].saturating_mul(1_000),
            "waiting": numbers[5],
            "threads": numbers[6],
        })
    });
    resources.collect()
}

/// Returns whether any of `rules` may apply to a resource. Also returns true if the rules are
/// unknown.
fn may_have_rule(rules: Option<&[Json]>, report: &Json) -> bool {
    let applies = |rule: &Json| {
        rule["regex"] == true
            || rule["resource"].is_null()
            || rule["resource"] == report["resource"]
    };
    rules.is_none_or(|rules| rules.iter().any(applies))
}

/// Infers the state of a resource's circuit breakers, which Sentinel does not report.
///
/// Calls pass only through closed breakers. If no other rule applies, blocked calls imply an open
/// breaker. A state that cannot be inferred is null.
pub(super) fn infer_breaker_states(
    report: &Json,
    breakers: Option<&[Json]>,
    limits: Option<&[Json]>,
) -> Json {
    let count = |key: &str| report[key].as_u64().unwrap_or(0);
    match (count("pass"), count("refused")) {
        _ if !may_have_rule(breakers, report) => json!([]),
        (0, 1..) if !may_have_rule(limits, report) => json!(["open"]),
        // A single passed call may be the probe of a half-open breaker.
        (2.., 0) if breakers.is_some() => json!(["closed"]),
        _ => json!([null]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_second_of_each_resource_is_reported() {
        // Output of Sentinel 1.8.9, with the last line truncated.
        let text = "1797863554000|pay|7|0|7|1|12|0|1|0\n1797863555000|pay|5|2|5|0|10|1|3|0\n\
                    1797863555000|__system_load__|22758|0|0|0|0|0|0|0\n1797863555000|other|5|2|";
        let resources = parse_latest_metrics(text);
        let expected = json!({ "resource": "pay", "pass": 5, "refused": 2, "errors": 0, "average_us": 10_000, "waiting": 1, "threads": 3 });
        assert_eq!(resources, [expected]);
    }

    #[test]
    fn breaker_state_is_inferred_only_when_unambiguous() {
        let rule = |resource: &str| vec![json!({ "resource": resource, "regex": false })];
        let matching = rule("pay");
        let unrelated = rule("other");
        let calls = |pass: u64, blocked: u64| json!({ "resource": "pay", "pass": pass, "refused": blocked });

        for (report, breakers, limits, expected) in [
            (calls(5, 0), Some(&unrelated), Some(&matching), json!([])),
            (
                calls(5, 0),
                Some(&matching),
                Some(&matching),
                json!(["closed"]),
            ),
            (
                calls(0, 5),
                Some(&matching),
                Some(&unrelated),
                json!(["open"]),
            ),
            (calls(0, 5), Some(&matching), Some(&matching), json!([null])),
            (calls(0, 5), Some(&matching), None, json!([null])),
            (
                calls(1, 0),
                Some(&matching),
                Some(&unrelated),
                json!([null]),
            ),
            (calls(5, 0), None, Some(&unrelated), json!([null])),
        ] {
            let breakers = breakers.map(Vec::as_slice);
            let states = infer_breaker_states(&report, breakers, limits.map(Vec::as_slice));
            assert_eq!(states, expected, "{report} {breakers:?} {limits:?}");
        }
    }
}

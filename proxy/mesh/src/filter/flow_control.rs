use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_app_guard::{Call, Decision, Entry, Guard, Resource, Rules};
use serde_json::json;

use super::flow_window::WindowRule;
use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Failure, LocalResponse};
use crate::request::Request;
use crate::route::Route;

/// The `flowControlFilter`, which rate-limits requests with the flow rules of Sentinel for Go
/// (`alibaba/sentinel-golang:core/flow/rule.go`).
#[derive(Clone)]
pub(super) struct FlowControl {
    is_enabled: bool,
    key: LimitKey,
    /// The resources that have a rule.
    resources: Arc<[String]>,
    status: u16,
    body: Bytes,
    guard: Arc<Guard>,
    windows: Arc<[Arc<WindowRule>]>,
}

/// The part of an HTTP request that names its resource. An RPC call is limited by its service.
#[derive(Clone, Copy)]
enum LimitKey {
    Path,
    PathAndQuery,
    Query,
}

impl fmt::Debug for FlowControl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("FlowControl")
            .field("is_on", &self.is_enabled)
            .finish_non_exhaustive()
    }
}

impl FlowControl {
    /// Parses the filter: the part of a request that names its resource, the rate limits of the
    /// resources, and the response to a request that exceeds one.
    pub(super) fn read(section: &Section<'_>) -> Self {
        section.accept_unused(&["app_name", "log_path", "monitor", "callback_name"]);
        let key = match section.text("limit_key_type").unwrap_or("PATH") {
            "PATH" => LimitKey::Path,
            "URI" => LimitKey::PathAndQuery,
            "ARG" => LimitKey::Query,
            other => {
                section.warn(
                    "limit_key_type",
                    format!("{other:?} has no effect: expected PATH, URI or ARG"),
                );
                LimitKey::Path
            }
        };

        let action = section.section("action");
        let status = action.as_ref().and_then(|action| action.number("status"));
        let body = action.as_ref().and_then(|action| action.text("body"));

        let rule_sections = section.sections("rules");
        let mut json_rules = Vec::new();
        let mut windows = Vec::new();
        for rule in &rule_sections {
            match read_window_rule(rule) {
                Some(window) => windows.push(window),
                None => json_rules.extend(read_rule(rule)),
            }
        }
        let guard = build_guard(section, json_rules);

        Self {
            is_enabled: section.flag("global_switch"),
            key,
            resources: rule_sections
                .iter()
                .filter_map(|rule| rule.text("resource"))
                .map(str::to_owned)
                .collect(),
            status: status.unwrap_or(509),
            body: body
                .unwrap_or("current request is limited")
                .to_owned()
                .into(),
            guard,
            windows: windows.into(),
        }
    }

    /// Applies the rules with other intervals to a request that the guard has admitted.
    fn final_verdict(&self, decision: Decision, target: &str, now_ns: u64) -> Verdict {
        if let Decision::Refused(rejection) = decision {
            let wait = rejection.retry_after;
            self.reject(format!("{target}: rate limited; retry after {wait:?}"))
        } else if self.windows.iter().all(|rule| rule.admit(target, now_ns)) {
            Verdict::Continue
        } else {
            self.reject(format!("{target}: rate limited"))
        }
    }

    fn reject(&self, text: String) -> Verdict {
        let response = LocalResponse {
            headers: [("content-type", "text/plain; charset=utf-8")]
                .into_iter()
                .collect(),
            body: self.body.clone(),
            grpc_status: None,
        };
        Verdict::Reject(Failure::local(self.status, text, response))
    }
}

/// Returns the guard that enforces rules in the format of Sentinel for Java.
fn build_guard(section: &Section<'_>, rules: Vec<serde_json::Value>) -> Arc<Guard> {
    let json = json!({ "flow": rules });
    let rules = match Rules::from_json(&json) {
        Ok((rules, skipped)) => {
            for error in skipped {
                section.warn("rules", format!("{error}: the rule has no effect"));
            }
            rules
        }
        Err(error) => {
            section.warn("rules", error.to_string());
            Rules::default()
        }
    };

    section.retain_own_state(&json.to_string(), || {
        let guard = Guard::default();
        guard.set_rules(rules);
        Arc::new(guard)
    })
}

/// Parses a rule that rejects requests, and whose interval is not one second.
fn read_window_rule(rule: &Section<'_>) -> Option<Arc<WindowRule>> {
    let number = |key: &str| rule.number::<u32>(key).unwrap_or(0);
    let interval_ms = number("statIntervalInMs");
    if matches!(interval_ms, 0 | 1_000) || number("controlBehavior") == 1 {
        return None;
    }
    if number("tokenCalculateStrategy") == 1 {
        rule.warn(
            "tokenCalculateStrategy",
            "has no effect: a warm-up needs an interval of 1000 ms",
        );
    }
    rule.accept_unused(&["id", "grade", "warmUpPeriodSec", "maxQueueingTimeMs"]);

    let resource = rule.text("resource")?;
    let counted = match number("relationStrategy") {
        1 => rule.text("refResource").unwrap_or_default(),
        _ => resource,
    };
    let threshold = rule.decimal("threshold").unwrap_or(0.0);
    let create = || {
        Arc::new(WindowRule::new(
            resource,
            counted,
            threshold,
            interval_ms.into(),
        ))
    };
    Some(rule.retain_own_state(&rule.fingerprint(&[]), create))
}

/// Converts a flow rule to the format of Sentinel for Java.
fn read_rule(rule: &Section<'_>) -> Option<serde_json::Value> {
    let number = |key: &str| rule.number::<i64>(key).unwrap_or(0);
    let resource = rule.required_text("resource")?;
    // Sentinel for Go ignores `grade`, which belongs to the rules of Sentinel for Java.
    rule.accept_unused(&["id", "grade"]);

    let warms_up = number("tokenCalculateStrategy") == 1;
    let paces = number("controlBehavior") == 1;
    let interval = number("statIntervalInMs").max(0);
    let intervals_per_second = match interval {
        0 => 1.0,
        interval => 1_000.0 / interval as f64,
    };
    let threshold = rule.decimal("threshold").unwrap_or(0.0);

    let mut json = json!({
        "resource": resource,
        "count": threshold * intervals_per_second,
        "controlBehavior": i32::from(warms_up) + 2 * i32::from(paces),
    });

    for key in ["warmUpPeriodSec", "maxQueueingTimeMs"] {
        if let Some(value) = rule.number::<i64>(key).filter(|value| *value > 0) {
            json[key] = value.into();
        }
    }

    if number("relationStrategy") == 1 {
        json["strategy"] = 1.into();
        json["refResource"] = rule.text("refResource").unwrap_or_default().into();
    }
    Some(json)
}

/// Requests admission and completes the entry immediately, because filters are not notified of
/// responses.
fn request_admission(resource: &Resource, entry: &mut Entry, now_ns: u64) -> Decision {
    let call = Call::default();
    let decision = resource.check(&call, entry, now_ns);
    if decision == Decision::Pass {
        resource.end(&call, entry, now_ns, false);
    }
    decision
}

impl Filter for FlowControl {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn matching_rules(&self, path: &str) -> Vec<usize> {
        let has_path =
            |resource: &String| self.is_enabled && resource.split('?').next() == Some(path);
        self.resources
            .iter()
            .position(has_path)
            .into_iter()
            .collect()
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        if !self.is_enabled {
            return Verdict::Continue;
        }

        let query = request.http().and_then(|http| http.query());
        let target = match (request.path(), self.key, query) {
            (None, ..) => request.target(),
            (Some(_), LimitKey::Query, _) => query.unwrap_or_default().to_owned(),
            (Some(path), LimitKey::PathAndQuery, Some(query)) => format!("{path}?{query}"),
            (Some(path), ..) => path.to_owned(),
        };

        let resource = self.guard.resource(&target);
        let mut entry = Entry::default();
        let now_ns = diwan_core_call::instant_to_ns(request.resumed_at().into_std());
        match request_admission(&resource, &mut entry, now_ns) {
            Decision::Wait(wait) => {
                let this = self.clone();
                Verdict::Wait(Box::pin(async move {
                    this.wait_for_admission(resource, entry, wait, target).await
                }))
            }
            decision => self.final_verdict(decision, &target, now_ns),
        }
    }
}

impl FlowControl {
    async fn wait_for_admission(
        &self,
        resource: Resource,
        mut entry: Entry,
        mut wait: Duration,
        target: String,
    ) -> Verdict {
        loop {
            tokio::time::sleep(wait).await;
            match request_admission(&resource, &mut entry, diwan_core_call::now_ns()) {
                Decision::Wait(next_wait) => wait = next_wait,
                decision => {
                    return self.final_verdict(decision, &target, diwan_core_call::now_ns());
                }
            }
        }
    }
}

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_app_guard::{Call, Decision, Entry, Guard, Resource, Rules};
use serde_json::json;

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
    guard: Guard,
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

        // The rules are converted to the JSON format of `Guard`, which enforces them.
        let rule_sections = section.sections("rules");
        let rules: Vec<_> = rule_sections.iter().filter_map(read_rule).collect();
        let guard = Guard::default();
        match Rules::from_json(&json!({ "flow": rules })) {
            Ok((rules, skipped)) => {
                for error in skipped {
                    section.warn("rules", format!("{error}: the rule has no effect"));
                }
                guard.set_rules(rules);
            }
            Err(error) => section.warn("rules", error.to_string()),
        }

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
        }
    }

    fn rejection_verdict(&self, decision: Decision, target: &str) -> Option<Verdict> {
        let Decision::Refused(rejection) = decision else {
            return None;
        };
        let text = format!(
            "{target}: rate limited; retry after {:?}",
            rejection.retry_after
        );

        let response = LocalResponse {
            headers: [("content-type", "text/plain; charset=utf-8")]
                .into_iter()
                .collect(),
            body: self.body.clone(),
            grpc_status: None,
        };
        Some(Verdict::Reject(Failure::local(self.status, text, response)))
    }
}

/// Converts a flow rule to the format of Sentinel for Java.
fn read_rule(rule: &Section<'_>) -> Option<serde_json::Value> {
    let number = |key: &str| rule.number::<i64>(key).unwrap_or(0);
    let resource = rule.required_text("resource")?;
    // Sentinel for Go ignores `grade`, which belongs to the rules of Sentinel for Java.
    rule.accept_unused(&["id", "grade"]);

    let warms_up = number("tokenCalculateStrategy") == 1;
    let paces = number("controlBehavior") == 1;
    let interval = number("statIntervalInMs").clamp(0, 3_600_000);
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
    let decision = resource.ask(&call, entry, now_ns);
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
            decision => self
                .rejection_verdict(decision, &target)
                .unwrap_or(Verdict::Continue),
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
                    return self
                        .rejection_verdict(decision, &target)
                        .unwrap_or(Verdict::Continue);
                }
            }
        }
    }
}

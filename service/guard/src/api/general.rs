//! The commands that every Sentinel process supports.
//!
//! A node guards no resources of its own, so its resource statistics are always empty. It still
//! stores the rules that it is given, under the application name `diwan`.
//!
//! Sources:
//! `alibaba/Sentinel:sentinel-transport/sentinel-transport-common/.../command/handler`, `sentinel-extension/sentinel-parameter-flow-control/.../command/handler`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use diwan_core_call::{ProcessorTime, machine_load};
use diwan_core_clock::unix_ms;
use serde_json::{Map, Value as Json, json};

use super::Quota;
use super::commands::{CommandFailure, parse_json_data, parse_optional_number};
use crate::state::{Command, StoredRuleKind};

/// Application name that the node reports for itself.
pub(super) const OWN_APP_NAME: &str = "diwan";
/// Sentinel version whose responses these commands reproduce.
const VERSION: &str = "1.8.9";
/// Maximum number of the node's own rules of one type. Defaults expand `{}` to a kilobyte.
const OWN_RULES_MAX: usize = 10_000;
const LEGEND: &str = "\r\n\r\nt:threadNum  pq:passQps  bq:blockQps  tq:totalQps  rt:averageRt  prq: passRequestQps 1mp:1m-pass 1mb:1m-block 1mt:1m-total\r\n";
const CNODE_HEADING: &str = "idx idthread    pass      blocked   success    total    aRt   1m-pass   1m-block   1m-all   exception  \n";

/// General commands with their descriptions, copied from Sentinel.
pub(super) const COMMANDS: [(&str, &str); 19] = [
    ("api", "get all available command handlers"),
    ("version", "get sentinel version"),
    ("basicInfo", "get sentinel config info"),
    (
        "getRules",
        "get all active rules by type, request param: type={ruleType}",
    ),
    (
        "setRules",
        "modify the rules, accept param: type={ruleType}&data={ruleJson}",
    ),
    ("getParamFlowRules", "Get all parameter flow rules"),
    (
        "setParamFlowRules",
        "Set parameter flow rules, while previous rules will be replaced.",
    ),
    (
        "metric",
        "get and aggregate metrics, accept param: startTime={startTime}&endTime={endTime}&maxLines={maxLines}&identify={resourceName}",
    ),
    (
        "clusterNode",
        "get all clusterNode VO, use type=notZero to ignore those nodes with totalRequest <=0",
    ),
    (
        "clusterNodeById",
        "get clusterNode VO by id, request param: id={resourceName}",
    ),
    (
        "cnode",
        "get clusterNode metrics by id, request param: id={resourceName}",
    ),
    (
        "origin",
        "get origin clusterNode by id, request param: id={resourceName}",
    ),
    ("jsonTree", "get tree node VO start from root node"),
    (
        "tree",
        "get metrics in tree mode, use id to specify detailed tree root",
    ),
    ("systemStatus", "get system status"),
    ("getSwitch", "get sentinel switch status"),
    (
        "setSwitch",
        "set sentinel switch, accept param: value={true|false}",
    ),
    ("getClusterMode", "get cluster mode status"),
    (
        "setClusterMode",
        "set cluster mode, accept param: mode={0|1} 0:client mode 1:server mode",
    ),
];

/// State of the general Sentinel commands.
pub(super) struct GeneralCommandState {
    /// Sentinel's global switch. It has no effect, because the node guards no resources.
    is_on: AtomicBool,
    /// CPU time at node startup, the baseline for the reported CPU usage.
    cpu_time: Option<ProcessorTime>,
    /// Serialises rule changes. Each change replaces one rule type, but all types are stored in one
    /// document.
    change_lock: tokio::sync::Mutex<()>,
}

impl Default for GeneralCommandState {
    fn default() -> Self {
        Self {
            is_on: true.into(),
            cpu_time: ProcessorTime::now(),
            change_lock: Default::default(),
        }
    }
}

fn command_failure<T>(message: &str) -> Result<T, CommandFailure> {
    Err(CommandFailure(message.into()))
}

impl Quota {
    /// Executes a command that every Sentinel process supports, and returns Sentinel's response
    /// text. Returns `None` if no command has this path.
    pub(super) async fn execute_general_command(
        &self,
        path: &str,
        parameters: &HashMap<String, String>,
    ) -> Option<Result<String, CommandFailure>> {
        let parameter = |name: &str| parameters.get(name).map_or("", |value| value.trim());
        let kind = parameter("type").to_lowercase();
        let has_kind = matches!(&*kind, "flow" | "degrade" | "system" | "authority");
        let is_on = &self.inner.general.is_on;

        Some(match path {
            "version" => Ok(VERSION.into()),
            "basicInfo" => {
                let host = self.inner.advertise.rsplit_once(':');
                let ip = host.map_or("", |(host, _)| host);
                let machine = json!(self.inner.node);
                Ok(format!(
                    "{{\n\t\"machine\": {machine},\n\t\"ip\": {}\n}}",
                    json!(ip)
                ))
            }
            "getRules" | "setRules" if !has_kind => command_failure("invalid type"),
            "getRules" => Ok(self.own_rules(&kind).to_string()),
            "setRules" => self.set_own_rules(&kind, parameters).await,
            "getParamFlowRules" => Ok(self.own_rules("param").to_string()),
            "setParamFlowRules" if parameter("data").is_empty() => command_failure("Bad data"),
            "setParamFlowRules" => self.set_own_rules("param", parameters).await,
            "metric" => self.host_metric_lines(parameters),
            // A node guards no resources, so the statistics commands return empty results.
            "clusterNode" => Ok("[]".into()),
            "clusterNodeById" | "cnode" if parameter("id").is_empty() => {
                command_failure("Invalid parameter: empty clusterNode name")
            }
            "clusterNodeById" => Ok("{}".into()),
            "cnode" => Ok(CNODE_HEADING.into()),
            "origin" => {
                let id = parameters.get("id").map_or("null", String::as_str);
                Ok(format!("Not find cNode with id {id}"))
            }
            "jsonTree" => Ok(json!([call_tree_root()]).to_string()),
            "tree" if parameters.contains_key("id") => Ok(LEGEND.into()),
            "tree" => Ok(format!(
                "EntranceNode: machine-root(t:0 pq:0.0 bq:0.0 tq:0.0 rt:0.0 prq:0.0 1mp:0 1mb:0 1mt:0)\n{LEGEND}"
            )),
            "systemStatus" => {
                Ok(json!({ "b": 0.0, "r": 0.0, "t": 0, "qps": 0.0, "rqps": 0.0 }).to_string())
            }
            "getSwitch" => Ok(format!("Sentinel switch value: {}", is_on.load(Relaxed))),
            "setSwitch" => {
                let value = parameters.get("value").map_or("null", String::as_str);
                is_on.store(value.eq_ignore_ascii_case("true"), Relaxed);
                Ok(format!("Sentinel set switch value: {value}"))
            }
            "getClusterMode" => {
                let mode = json!({ "mode": 1, "lastModified": -1, "clientAvailable": false, "serverAvailable": true });
                Ok(mode.to_string())
            }
            // The node is always a token server and cannot become a client of another one.
            "setClusterMode" => match parameter("mode") {
                "1" => Ok("success".into()),
                "0" => command_failure("token client mode not available: no SPI found"),
                _ => command_failure("invalid parameter"),
            },
            _ => return None,
        })
    }

    /// Returns the node's own rules of one type, with defaults filled in.
    fn own_rules(&self, kind: &str) -> Json {
        let stored = self.with_rules(|quotas| {
            quotas
                .local_rules(OWN_APP_NAME)
                .map(|(_, rules)| rules.to_json()[kind].clone())
        });
        let stored = stored.and_then(|rules| rules.as_array().cloned());
        let rules = stored.unwrap_or_default().into_iter();
        rules
            .filter_map(|rule| complete_rule(kind, &rule))
            .collect()
    }

    /// Replaces the node's own rules of one kind with the list in the parameter `data`. Like
    /// Sentinel, it silently discards invalid rules.
    async fn set_own_rules(
        &self,
        kind: &str,
        parameters: &HashMap<String, String>,
    ) -> Result<String, CommandFailure> {
        let is_empty = parameters
            .get("data")
            .is_none_or(|data| data.trim().is_empty());

        let list = if is_empty {
            json!([])
        } else {
            parse_json_data(parameters)?
        };
        let Json::Array(list) = list else {
            return command_failure("the rules must be a JSON array");
        };
        if list.len() > OWN_RULES_MAX {
            return command_failure(&format!("too many rules: the limit is {OWN_RULES_MAX}"));
        }

        let rules: Json = list
            .iter()
            .filter_map(|rule| complete_rule(kind, rule))
            .collect();

        // All kinds are stored in one document. The lock keeps concurrent commands on this node
        // from overwriting each other's kind.
        let _change_guard = self.inner.general.change_lock.lock().await;
        let rules_by_kind = self.with_rules(|quotas| {
            quotas
                .local_rules(OWN_APP_NAME)
                .map(|(_, rules)| rules.to_json())
        });
        let mut rules_by_kind = rules_by_kind
            .filter(Json::is_object)
            .unwrap_or_else(|| json!({}));
        rules_by_kind[kind] = rules;
        self.submit_command(Command::Rules {
            namespace: OWN_APP_NAME.into(),
            kind: StoredRuleKind::Local,
            rules: vec![(&rules_by_kind).into()],
        })
        .await
    }

    /// Returns metric lines in the format of `MetricNode.toThinString`. The node reports only
    /// system load and CPU usage.
    fn host_metric_lines(
        &self,
        parameters: &HashMap<String, String>,
    ) -> Result<String, CommandFailure> {
        let parameter = |name: &str| parameters.get(name).map_or("", |value| value.trim());
        if parameter("startTime").is_empty() {
            return Ok(String::new());
        }

        for name in ["startTime", "endTime", "maxLines"] {
            parse_optional_number(name, parameter(name))?;
        }
        if !parameter("identity").is_empty() {
            return Ok(String::new());
        }

        let second = unix_ms() / 1_000 * 1_000;
        let cpu_time = self.inner.general.cpu_time.zip(ProcessorTime::now());
        let cpu = cpu_time.and_then(|(before, now)| now.busy_since(&before));

        let metrics = [("__system_load__", machine_load()), ("__cpu_usage__", cpu)]
            .into_iter()
            .filter_map(|(name, value)| {
                let value = value.filter(|value| *value > 0.0)? * 10_000.0;
                Some(format!("{second}|{name}|{}|0|0|0|0|0|0|0\n", value as u64))
            });
        Ok(metrics.collect())
    }
}

/// Returns the root node of Sentinel's call tree (`NodeVo.java`).
fn call_tree_root() -> Json {
    json!({
        "id": "00000000-0000-4000-8000-000000000000",
        "resource": "machine-root",
        "threadNum": 0, "passQps": 0, "blockQps": 0, "totalQps": 0, "averageRt": 0, "successQps": 0, "exceptionQps": 0,
        "oneMinutePass": 0, "oneMinuteBlock": 0, "oneMinuteException": 0, "oneMinuteTotal": 0,
        "timestamp": unix_ms(),
    })
}

/// Fills in a rule's missing fields with Sentinel's defaults. Returns `None` if Sentinel would
/// discard the rule as invalid (`*Rule.java`, `*RuleUtil.java`).
fn complete_rule(kind: &str, rule: &Json) -> Option<Json> {
    let supplied_fields = rule.as_object()?;
    let (defaults, optional) = rule_defaults(kind);

    let defaults = defaults.as_object()?;
    let mut fields = Map::new();
    for (field, default) in defaults {
        let value = supplied_fields.get(field).filter(|value| !value.is_null());
        let value = match (value, default) {
            (None, default) => default.clone(),
            // A field with a fractional default is always stored as a float, also if it was an
            // integer.
            (Some(value), Json::Number(default)) if default.is_f64() => json!(value.as_f64()?),
            (Some(value), _) => value.clone(),
        };
        fields.insert(field.clone(), value);
    }

    for field in optional {
        let value = supplied_fields.get(*field).filter(|value| !value.is_null());
        fields.extend(value.map(|value| ((*field).to_owned(), value.clone())));
    }

    is_valid_rule(kind, &fields).then_some(Json::Object(fields))
}

/// Returns the default field values of a kind of rule, and the names of the fields that have no
/// default.
fn rule_defaults(kind: &str) -> (Json, &'static [&'static str]) {
    match kind {
        "flow" => (
            json!({ "resource": "", "limitApp": "default", "grade": 1, "count": 0.0, "strategy": 0, "controlBehavior": 0, "warmUpPeriodSec": 10,
                "maxQueueingTimeMs": 500, "clusterMode": false, "regex": false }),
            &["refResource", "clusterConfig"],
        ),
        "degrade" => (
            json!({ "resource": "", "limitApp": "default", "grade": 0, "count": 0.0, "timeWindow": 0, "minRequestAmount": 5,
                "slowRatioThreshold": 1.0, "statIntervalMs": 1_000, "regex": false }),
            &[],
        ),
        "param" => (
            json!({ "resource": "", "limitApp": "default", "grade": 1, "count": 0.0, "controlBehavior": 0, "maxQueueingTimeMs": 0, "burstCount": 0,
                "durationInSec": 1, "paramFlowItemList": [], "clusterMode": false, "regex": false }),
            &["paramIdx", "clusterConfig"],
        ),
        "system" => (
            json!({ "highestSystemLoad": -1.0, "highestCpuUsage": -1.0, "qps": -1.0, "avgRt": -1, "maxThread": -1, "regex": false }),
            &[],
        ),
        // An authority rule.
        _ => (
            json!({ "resource": "", "limitApp": "", "strategy": 0, "regex": false }),
            &[],
        ),
    }
}

/// Returns whether Sentinel accepts a rule whose defaults have been filled in.
fn is_valid_rule(kind: &str, fields: &Map<String, Json>) -> bool {
    let is_text = |field: &str| {
        fields[field]
            .as_str()
            .is_some_and(|text| !text.trim().is_empty())
    };
    let is_positive = |field: &str| fields[field].as_i64().is_some_and(|number| number > 0);
    // A negative `paramIdx` is valid: it counts from the last parameter.
    let has_negative = || {
        let numbers = fields.iter().filter(|(field, _)| *field != "paramIdx");
        numbers
            .filter_map(|(_, value)| value.as_f64())
            .any(|number| number < 0.0)
    };

    match kind {
        "system" => true,
        _ if !is_text("resource") || has_negative() => false,
        "degrade" => ["timeWindow", "minRequestAmount", "statIntervalMs"]
            .into_iter()
            .all(is_positive),
        "param" => fields.contains_key("paramIdx") && is_positive("durationInSec"),
        "authority" => is_text("limitApp"),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each rule is paired with the response of Sentinel 1.8.9 to `getRules` after the rule was
    /// set.
    #[test]
    fn rule_defaults_and_validation_match_sentinel() {
        for (kind, rule, expected) in [
            (
                "flow",
                r#"{"resource":"pay","count":5}"#,
                r#"{"clusterMode":false,"controlBehavior":0,"count":5.0,"grade":1,"limitApp":"default","maxQueueingTimeMs":500,"regex":false,"resource":"pay","strategy":0,"warmUpPeriodSec":10}"#,
            ),
            ("flow", r#"{"resource":"pay","count":-5}"#, "null"),
            (
                "degrade",
                r#"{"resource":"pay","count":5,"timeWindow":1}"#,
                r#"{"count":5.0,"grade":0,"limitApp":"default","minRequestAmount":5,"regex":false,"resource":"pay","slowRatioThreshold":1.0,"statIntervalMs":1000,"timeWindow":1}"#,
            ),
            ("degrade", r#"{"resource":"pay","count":5}"#, "null"),
            (
                "system",
                r#"{"qps":5}"#,
                r#"{"avgRt":-1,"highestCpuUsage":-1.0,"highestSystemLoad":-1.0,"maxThread":-1,"qps":5.0,"regex":false}"#,
            ),
            (
                "authority",
                r#"{"resource":"pay","limitApp":"a"}"#,
                r#"{"limitApp":"a","regex":false,"resource":"pay","strategy":0}"#,
            ),
            (
                "param",
                r#"{"resource":"pay","paramIdx":0,"count":5}"#,
                r#"{"burstCount":0,"clusterMode":false,"controlBehavior":0,"count":5.0,"durationInSec":1,"grade":1,"limitApp":"default","maxQueueingTimeMs":0,"paramFlowItemList":[],"paramIdx":0,"regex":false,"resource":"pay"}"#,
            ),
            ("param", r#"{"resource":"pay","count":5}"#, "null"),
        ] {
            let completed = complete_rule(kind, &serde_json::from_str(rule).unwrap());

            let expected: Json = serde_json::from_str(expected).unwrap();
            assert_eq!(completed.unwrap_or_default(), expected, "{kind} {rule}");
        }
    }
}

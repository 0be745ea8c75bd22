//! The token server commands of Sentinel's command centre, and the endpoint at which applications
//! register.
//!
//! Sources:
//! `alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../command/handler`, `sentinel-dashboard/.../MachineRegistryController.java`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_core_cold::ColdSort as _;
use diwan_wire_limits::{TooManyElements, check_estimate, check_json};
use percent_encoding::percent_decode_str;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::applications::Application;
use super::{Quota, general, now_ms};
use crate::state::{ClusterRule, Command, FlowConfig, RuleText, StoredRuleKind};

/// Maximum size of a command's body, in bytes. It fits 100,000 rules.
pub const COMMAND_BYTES_MAX: usize = 32 << 20;
/// The idle timeout that is reported to the dashboard, which is Sentinel's default.
const IDLE_SECONDS: u16 = 600;
/// Token server commands with their descriptions. See also [`general::COMMANDS`].
const COMMANDS: [(&str, &str); 10] = [
    ("cluster/server/info", "get cluster server info"),
    ("cluster/server/fetchConfig", "get cluster server config"),
    ("cluster/server/flowRules", "get cluster flow rules"),
    (
        "cluster/server/paramRules",
        "get cluster server param flow rules",
    ),
    ("cluster/server/metricList", "get cluster server metrics"),
    (
        "cluster/server/modifyFlowRules",
        "modify cluster flow rules",
    ),
    (
        "cluster/server/modifyParamRules",
        "modify cluster param flow rules",
    ),
    (
        "cluster/server/modifyFlowConfig",
        "modify cluster server flow config",
    ),
    (
        "cluster/server/modifyNamespaceSet",
        "modify server namespace set",
    ),
    (
        "cluster/server/modifyTransportConfig",
        "modify cluster server transport config",
    ),
];

/// Error message of a failed command. It is sent as plain text with status 400, as in Sentinel.
pub(super) struct CommandFailure(pub(super) String);

impl Quota {
    /// Returns the router for Sentinel's commands. Parameters may be in the query string or in a
    /// form body.
    pub fn command_routes(self) -> Router {
        Router::new().fallback(handle_command).with_state(self)
    }
}

async fn handle_command(State(quota): State<Quota>, request: Request) -> Response {
    let peer = request
        .extensions()
        .get::<ConnectInfo<SocketAddr>>()
        .map(|ConnectInfo(peer)| *peer);
    let (head, body) = request.into_parts();
    let Ok(body) = to_bytes(body, COMMAND_BYTES_MAX).await else {
        return StatusCode::PAYLOAD_TOO_LARGE.into_response();
    };

    let path = head.uri.path().trim_matches('/');
    if path == "guard/report" {
        let message = serde_json::from_slice(&body);
        return match (message, peer) {
            (Ok(message), Some(peer)) => quota
                .handle_process_report(message, peer.ip())
                .to_string()
                .into_response(),
            (Err(error), _) => (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
            (_, None) => StatusCode::BAD_REQUEST.into_response(),
        };
    }

    let query = head.uri.query().unwrap_or("");
    let parameters = read_parameters(query, &String::from_utf8_lossy(&body));

    // The body can be very large, so it is freed before the rules are parsed.
    drop(body);

    match quota.execute_command(path, &parameters, peer).await {
        Some(Ok(text)) => text.into_response(),
        Some(Err(CommandFailure(message))) => (StatusCode::BAD_REQUEST, message).into_response(),
        None if path.is_empty() => (StatusCode::BAD_REQUEST, "Invalid command").into_response(),
        None => {
            let message = format!("Unknown command `{path}`");
            (StatusCode::BAD_REQUEST, message).into_response()
        }
    }
}

fn read_parameters(query: &str, form: &str) -> HashMap<String, String> {
    let pairs = query
        .split('&')
        .chain(form.trim().split('&'))
        .filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), decode_form_value(value)))
        .collect()
}

fn decode_form_value(value: &str) -> String {
    let value = value.replace('+', " ");
    percent_decode_str(&value).decode_utf8_lossy().into_owned()
}

impl From<TooManyElements> for CommandFailure {
    fn from(error: TooManyElements) -> Self {
        Self(format!("data: {error}"))
    }
}

impl From<serde_json::Error> for CommandFailure {
    fn from(error: serde_json::Error) -> Self {
        Self(format!("invalid data: {error}"))
    }
}

/// Parses the parameter `data`. Most clients URL-encode it once, and the dashboard twice.
fn parse_data<T>(
    parameters: &HashMap<String, String>,
    parse: impl Fn(&str) -> Result<T, CommandFailure>,
) -> Result<T, CommandFailure> {
    let text = parameters.get("data").map_or("", |data| data.trim());
    if text.is_empty() {
        return Err(CommandFailure("empty data".into()));
    }
    parse(text).or_else(|error| parse(&decode_form_value(text)).map_err(|_| error))
}

fn parse_json_tree(text: &str) -> Result<Json, CommandFailure> {
    check_json(text.as_bytes())?;
    Ok(serde_json::from_str(text)?)
}

/// Returns the parameter `data` as a JSON tree.
pub(super) fn parse_json_data(
    parameters: &HashMap<String, String>,
) -> Result<Json, CommandFailure> {
    parse_data(parameters, parse_json_tree)
}

/// Decodes a list of cluster rules one at a time. Like Sentinel, it skips invalid rules.
fn parse_rules(kind: StoredRuleKind, text: &str) -> Result<Vec<RuleText>, CommandFailure> {
    // A growing vector may hold twice as many references as there are elements.
    let list_bytes = text.matches(',').count() * 2 * size_of::<&RawValue>();
    check_estimate(text.as_bytes(), list_bytes)?;
    let list: Vec<&RawValue> = serde_json::from_str(text)?;

    let mut rules = Vec::new();
    let mut first_error = None;
    for (index, rule) in list.iter().enumerate() {
        let rule = parse_json_tree(rule.get())?;
        match ClusterRule::parse(kind, index, &rule) {
            Ok(_) => rules.push(RuleText::from(&rule)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }

    if let Some(first) = first_error {
        let count = list.len() - rules.len();
        tracing::warn!(count, %first, "skipped invalid cluster rules");
    }
    Ok(rules)
}

/// Parses an optional numeric parameter. An empty string yields `None`.
pub(super) fn parse_optional_number(name: &str, text: &str) -> Result<Option<u64>, CommandFailure> {
    match text.parse() {
        _ if text.is_empty() => Ok(None),
        Ok(number) => Ok(Some(number)),
        Err(_) => Err(CommandFailure(format!(
            "{name} must be a non-negative integer"
        ))),
    }
}

/// Fuzzes every parser of external input: commands, guard reports, messages from other nodes, and
/// responses of Java applications.
pub(crate) fn fuzz_parsers(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let parameters = read_parameters("", &text);
    let _ = parse_json_data(&parameters).is_ok();
    let _ = parse_rules(StoredRuleKind::Flow, &text).is_ok();
    super::nodes::fuzz_node_messages(bytes);
    super::programs::fuzz_process_report(bytes);
    for report in super::java::parse_latest_metrics(&text) {
        super::java::infer_breaker_states(&report, None, Some(&[]));
    }
}

impl Quota {
    /// Executes a command of Sentinel's command centre, and returns the response text. Returns
    /// `None` if no command has this path.
    async fn execute_command(
        &self,
        path: &str,
        parameters: &HashMap<String, String>,
        peer: Option<SocketAddr>,
    ) -> Option<Result<String, CommandFailure>> {
        let namespace = parameters.get("namespace").map_or("", |name| name.trim());
        Some(match path {
            "cluster/server/flowRules" => {
                Ok(self.cluster_rules_json(namespace, StoredRuleKind::Flow))
            }
            "cluster/server/paramRules" => {
                Ok(self.cluster_rules_json(namespace, StoredRuleKind::Param))
            }
            "cluster/server/modifyFlowRules" => {
                self.replace_cluster_rules(namespace, StoredRuleKind::Flow, parameters)
                    .await
            }
            "cluster/server/modifyParamRules" => {
                self.replace_cluster_rules(namespace, StoredRuleKind::Param, parameters)
                    .await
            }
            "cluster/server/modifyFlowConfig" => {
                self.set_flow_config(namespace, parse_json_data(parameters))
                    .await
            }
            "cluster/server/info" => Ok(self.server_info().to_string()),
            // With a namespace, the response has its flow settings. Without one, it has the
            // server's.
            "cluster/server/fetchConfig" if !namespace.is_empty() => {
                let config = self.with_rules(|quotas| {
                    let existing = quotas.namespaces().get(namespace);
                    existing.map_or(quotas.global_config(), |existing| existing.config)
                });
                Ok(json!({ "flow": config }).to_string())
            }
            "cluster/server/fetchConfig" => {
                let info = self.server_info();
                let config = json!({ "transport": info["transport"], "flow": info["flow"], "namespaceSet": info["namespaceSet"] });
                Ok(config.to_string())
            }
            "cluster/server/metricList" if namespace.is_empty() => {
                Err(CommandFailure("failed: namespace cannot be empty".into()))
            }
            "cluster/server/metricList" => {
                let limits = self.leader_rule_metrics(&[namespace.to_owned()]).await;
                Ok(limits.iter().map(Json::to_string).collect())
            }
            "cluster/server/modifyTransportConfig" => self.check_transport(parameters),
            "cluster/server/modifyNamespaceSet" => self.check_namespace_set(parameters),
            "api" => {
                let commands = general::COMMANDS.iter().chain(&COMMANDS).map(
                    |(name, description)| json!({ "url": format!("/{name}"), "desc": description }),
                );
                Ok(commands.collect::<Json>().to_string())
            }
            "registry/machine" => self.handle_heartbeat(parameters, peer),
            _ => return self.execute_general_command(path, parameters).await,
        })
    }

    /// Handles `modifyTransportConfig`. The transport cannot be changed by a command, so only the
    /// current values are accepted.
    fn check_transport(
        &self,
        parameters: &HashMap<String, String>,
    ) -> Result<String, CommandFailure> {
        let differs = |name: &str, current: u16| {
            let value = parameters.get(name);
            value.is_some_and(|value| value.trim().parse() != Ok(current))
        };

        if differs("port", self.token_port()) {
            return Err(CommandFailure(format!(
                "the token server's port is {} and cannot be changed by a command: set quota.listen",
                self.token_port()
            )));
        }
        if differs("idleSeconds", IDLE_SECONDS) {
            return Err(CommandFailure(format!(
                "idleSeconds is {IDLE_SECONDS} and cannot be changed"
            )));
        }
        Ok("success".into())
    }

    /// Sentinel stops serving the namespaces that are missing from the set. Diwan serves every
    /// namespace that has rules, so it rejects a set that omits one of them. Source:
    /// `alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../ClusterServerConfigManager.java`
    fn check_namespace_set(
        &self,
        parameters: &HashMap<String, String>,
    ) -> Result<String, CommandFailure> {
        let requested: HashSet<String> = serde_json::from_value(parse_json_data(parameters)?)?;

        let omitted = self.with_rules(|quotas| {
            let mut served = quotas.namespaces().iter().filter(|(_, namespace)| {
                let mut rules = namespace.rules.iter();
                rules.any(|(kind, rules)| *kind != StoredRuleKind::Local && !rules.is_empty())
            });
            // Sentinel always keeps `default` in the set.
            let omitted = served.find(|(name, _)| *name != "default" && !requested.contains(*name));
            omitted.map(|(name, _)| name.clone())
        });

        match omitted {
            Some(name) => Err(CommandFailure(format!(
                "namespace {name:?} has cluster rules and cannot be removed from the set: delete its rules first"
            ))),
            None => Ok("success".into()),
        }
    }

    /// Lists the rules of the log, followed by the rules of the store that are in effect.
    fn cluster_rules_json(&self, namespace: &str, kind: StoredRuleKind) -> String {
        let is_wanted = |name: &str| namespace.is_empty() || name == namespace;
        let current = self.current_ruleset();
        let store = self.inner.rules.store_rules();
        let entries = store.entries.iter();
        let entries =
            entries.filter(|(_, entry)| entry.kind == kind && is_wanted(&entry.application));
        let from_store = entries.flat_map(|(data_id, entry)| {
            let data_ids = &current.data_ids;
            entry.rules.iter().filter_map(move |(rule, text)| {
                (data_ids.get(&(kind, rule.flow_id)) == Some(data_id)).then_some(text)
            })
        });

        self.with_rules(|quotas| {
            let namespaces = quotas
                .namespaces()
                .iter()
                .filter(|(name, _)| is_wanted(name));
            let rules = namespaces.filter_map(|(_, namespace)| namespace.rules.get(&kind));
            let mut rules = Vec::from_iter(rules.flatten());
            for rule in from_store {
                rules.push(rule);
            }
            serde_json::to_string(&rules).unwrap_or_default()
        })
    }

    /// Replaces a namespace's rules of one kind.
    async fn replace_cluster_rules(
        &self,
        namespace: &str,
        kind: StoredRuleKind,
        parameters: &HashMap<String, String>,
    ) -> Result<String, CommandFailure> {
        if namespace.is_empty() {
            return Err(CommandFailure("empty namespace".into()));
        }

        let rules = parse_data(parameters, |text| parse_rules(kind, text))?;
        let namespace = namespace.to_owned();
        self.submit_command(Command::Rules {
            namespace,
            kind,
            rules,
        })
        .await
    }

    async fn set_flow_config(
        &self,
        namespace: &str,
        data: Result<Json, CommandFailure>,
    ) -> Result<String, CommandFailure> {
        let config: FlowConfig = serde_json::from_value(data?).map_err(|error| {
            CommandFailure(format!("decode cluster server flow config error: {error}"))
        })?;

        let is_valid = [
            config.exceed_count,
            config.max_occupy_ratio,
            config.max_allowed_qps,
        ]
        .iter()
        .all(|number| *number >= 0.0);
        if !is_valid {
            return Err(CommandFailure("Bad flow config".into()));
        }

        let namespace = namespace.to_owned();
        self.submit_command(Command::Config { namespace, config })
            .await
    }

    pub(super) async fn submit_command(&self, command: Command) -> Result<String, CommandFailure> {
        let result = self.submit_change(command).await;
        let revision = result.map_err(|error| CommandFailure(error.to_string()))?;
        // Wait until this node has applied the change, because the caller may request tokens here
        // next.
        let _ = self.host.read_barrier(super::SUBMIT_TIMEOUT).await;
        tracing::debug!(revision, "updated Sentinel rules");
        Ok("success".into())
    }

    fn token_port(&self) -> u16 {
        let port = self.inner.advertise.rsplit_once(':');
        port.and_then(|(_, port)| port.parse().ok()).unwrap_or(0)
    }

    /// Returns the flow settings of the namespaces in the log and in the store.
    pub(super) fn namespace_configs(&self) -> BTreeMap<String, FlowConfig> {
        let mut configs = BTreeMap::from_iter(self.current_ruleset().namespaces.iter().cloned());
        // The rule set is rebuilt shortly after the log changes, so it may lack the last change.
        self.with_rules(|quotas| {
            let logged = quotas.namespaces().iter();
            configs.extend(logged.map(|(name, namespace)| (name.clone(), namespace.config)));
        });
        configs
    }

    fn server_info(&self) -> Json {
        let configs = self.namespace_configs();
        let namespaces: Vec<&String> = configs.keys().collect();
        let connections = self.client_counts().into_iter().map(|(namespace, count)| json!({ "namespace": namespace, "connectedCount": count, "connectionSet": [] }));
        let flow = json!(self.with_rules(|quotas| quotas.global_config()));

        let mut decider = self.inner.decider.lock();
        let now_ms = now_ms();
        let limits = configs.iter().map(|(name, config)| {
            let request_count = decider.ledger.recent_request_count(name, now_ms);
            json!({ "namespace": name, "currentQps": request_count as f64, "maxAllowedQps": config.max_allowed_qps })
        });
        let limits: Vec<Json> = limits.collect();
        drop(decider);

        json!({
            "port": self.token_port(),
            "connection": connections.collect::<Vec<_>>(),
            "requestLimitData": limits,
            "transport": { "port": self.token_port(), "idleSeconds": IDLE_SECONDS },
            "flow": flow,
            "namespaceSet": namespaces,
            "embedded": false,
            "appName": general::OWN_APP_NAME,
        })
    }

    /// Returns the metrics of a namespace's cluster rules, by resource.
    pub(super) fn rule_metrics(&self, namespace: &str) -> Json {
        let rules = self.current_ruleset();
        let now_ms = now_ms();
        let mut metrics = serde_json::Map::new();
        let mut decider = self.inner.decider.lock();

        let mut sorted_rules: Vec<_> = rules.rules.values().collect();
        sorted_rules.cold_sort_by_key(|(rule, _)| (rule.kind, rule.flow_id));
        for (rule, namespace_index) in sorted_rules {
            if rules.namespaces[*namespace_index].0 != namespace {
                continue;
            }

            let rates = decider.ledger.rule_rates(rule, now_ms);
            let arguments = rates.arguments.iter();
            let arguments: serde_json::Map<String, Json> = arguments
                .map(|(value, count)| (diwan_wire_sentinel::argument_text(value), json!(count)))
                .collect();
            let metric = json!({
                "flowId": rule.flow_id,
                "resourceName": rule.resource,
                "passQps": rates.pass,
                "blockQps": rates.blocked,
                "rt": 0,
                "timestamp": now_ms,
                "topParams": arguments,
            });

            let list = metrics
                .entry(rule.resource.clone())
                .or_insert_with(|| json!([]));
            if let Some(list) = list.as_array_mut() {
                list.push(metric);
            }
        }
        metrics.into()
    }

    /// Handles an application's registration heartbeat.
    fn handle_heartbeat(
        &self,
        parameters: &HashMap<String, String>,
        peer: Option<SocketAddr>,
    ) -> Result<String, CommandFailure> {
        let parameter = |name: &str| parameters.get(name).map_or("", |value| value.trim());

        let port = parameter("port").parse().ok().filter(|port| *port > 0);
        let (Some(port), Some(peer), false) = (port, peer, parameter("app").is_empty()) else {
            let response = json!({ "success": false, "code": -1, "msg": "the parameters app and port are required" });
            return Ok(response.to_string());
        };

        let ip = if self.inner.trusts_addresses {
            parameter("ip").parse().unwrap_or(peer.ip())
        } else {
            // Ignore the reported IP. Otherwise a caller could make this node send requests to any
            // host.
            peer.ip()
        };

        self.register_application(Application {
            app: parameter("app").chars().take(200).collect(),
            ip,
            port,
            version: parameter("v").chars().take(50).collect(),
        });
        Ok(json!({ "success": true, "code": 0, "msg": "success" }).to_string())
    }
}

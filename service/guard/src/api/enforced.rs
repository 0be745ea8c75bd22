//! The rules that Java instances really enforce, and adding rules without removing those.
//!
//! Sentinel's `setRules` replaces all rules of a kind, whatever their source. Its dashboard
//! therefore also reads an instance's rules before it adds one. Sources: `alibaba/Sentinel:`
//! `sentinel-transport/sentinel-transport-common/.../handler/ModifyRulesCommandHandler.java` and
//! `sentinel-dashboard/.../controller/FlowControllerV1.java`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::quota::{AddRulesQuery, EnforcedRules, InstanceRules, WrittenRules};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};
use diwan_wire_sentinel::rules::{RuleKind, RuleLists, are_same_rules, is_rule_subset, is_shadow};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::admin::{readable_application, require_upgrade, writable_application};
use super::delivery::{RulesByKind, enforced_rules};
use super::{ChangeError, Quota, SUBMIT_TIMEOUT, try_rules};
use crate::command_centre::CommandCentre;
use crate::import::{ImportError, fetch_rules};
use crate::state::{Command, Namespace, Rejection, RuleText, StoredRuleKind};

/// The default and the maximum number of instances in one response.
pub(super) const INSTANCES_MAX: usize = 20;
/// Maximum time by which the search for replaced rules delays a change.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of attempts to add rules while other requests change them too.
const ATTEMPTS_MAX: usize = 20;

impl Quota {
    /// Returns the command ports of an application's registered instances, in order.
    pub(super) fn instance_addresses(&self, app: &str) -> Vec<SocketAddr> {
        let instances = self
            .inner
            .applications
            .list_live()
            .into_iter()
            .filter(|(instance, _)| instance.app == app);
        let mut addresses = Vec::from_iter(instances.map(|(instance, _)| instance.address()));
        addresses.cold_sort();
        addresses
    }

    pub(super) fn stored_namespace(&self, app: &str) -> Namespace {
        let namespace = self.with_rules(|quotas| quotas.namespaces().get(app).cloned());
        namespace.as_deref().cloned().unwrap_or_default()
    }
}

async fn read_instance(address: SocketAddr) -> InstanceRules {
    let mut instance = InstanceRules {
        ip: address.ip().to_string(),
        port: address.port(),
        ..InstanceRules::default()
    };

    for kind in RuleKind::ALL {
        match fetch_rules(&address.to_string(), kind).await {
            Ok(rules) => drop(instance.rules.insert(kind.name().to_owned(), rules)),
            Err(error) => {
                instance.error = Some(error.to_string());
                return instance;
            }
        }
    }

    let nodes = CommandCentre::new(address)
        .query("clusterNode")
        .await
        .filter(|text| diwan_wire_limits::check_json(text.as_bytes()).is_ok());
    let nodes: Vec<Value> = serde_json::from_str(&nodes.unwrap_or_default()).unwrap_or_default();
    let names = nodes.iter().filter_map(|node| node["resource"].as_str());
    instance.resources = names.map(str::to_owned).collect();
    instance
}

pub(super) async fn read_instances(addresses: Vec<SocketAddr>) -> Vec<InstanceRules> {
    let reads = JoinSet::from_iter(addresses.into_iter().map(read_instance));
    let mut instances = reads.join_all().await;
    instances.cold_sort_by(|left, right| (&left.ip, left.port).cmp(&(&right.ip, right.port)));
    instances
}

pub(super) async fn list_enforced_rules(quota: Quota, call: ApiRequest) -> Reply<EnforcedRules> {
    let query = call
        .list_query()?
        .with_limit_bounds(INSTANCES_MAX, INSTANCES_MAX);
    let app = readable_application(&call)?;
    let mut addresses = quota.instance_addresses(app);
    addresses.retain(|address| query.matches(&address.to_string()));
    let page = query.page(addresses);

    let survey = quota.survey(app, read_instances(page.items).await).await;
    Ok(Json(EnforcedRules {
        more: page.more,
        total: page.total,
        ..quota.describe_sources(call.extension()?, survey)
    }))
}

/// Returns a warning for each kind in which `local` replaces rules from the application's own
/// source. It reads only one instance.
pub(super) async fn describe_replaced_rules(
    quota: &Quota,
    app: &str,
    local: &Value,
) -> Vec<String> {
    let Some(address) = quota.instance_addresses(app).first().copied() else {
        return Vec::new();
    };
    let managed = enforced_rules(&quota.stored_namespace(app).rules);
    let mut new_kinds = enforced_rules(&[(StoredRuleKind::Local, vec![local.into()])].into());
    new_kinds.retain(|kind, _| !managed.contains_key(kind));

    let mut warnings = Vec::new();
    for (kind, rules) in new_kinds {
        let own = timeout(WARNING_TIMEOUT, fetch_rules(&address.to_string(), kind)).await;
        let Ok(Ok(own)) = own else {
            break;
        };
        if !is_rule_subset(&own, &rules) {
            warnings.push(format!(
                "this replaces the {} rules that {address} has from another source: {}; \
                 `diwan guard rules add` keeps such rules",
                kind.name(),
                Value::from(own)
            ));
        }
    }
    warnings
}

/// The reason why a rule cannot be added without the risk of removing another.
#[derive(Debug, thiserror::Error)]
enum AddError {
    #[error(transparent)]
    Read(#[from] ImportError),
    #[error(
        "no instance of the application is running, so its own {0} rules are unknown: start it, \
         or use --take-over (take_over=true) if it has none"
    )]
    Unknown(&'static str),
    #[error(
        "the application has {0} rules from another source, such as Nacos: add the rule there, or \
         copy them to the node with --take-over (take_over=true)"
    )]
    OtherSource(&'static str),
    #[error("the instances have different {0} rules: import those of one instance first")]
    Disagreement(&'static str),
}

impl From<AddError> for ApiError {
    fn from(error: AddError) -> Self {
        let code = match error {
            AddError::Read(_) => ErrorCode::UpstreamFailed,
            _ => ErrorCode::Conflict,
        };
        Self::new(code, format!("nothing was added: {error}"))
    }
}

/// Returns the rules of a kind that the node must store when it starts to manage that kind.
async fn rules_to_take_over(
    quota: &Quota,
    app: &str,
    kind: RuleKind,
    may_take_over: bool,
) -> Result<Vec<Value>, AddError> {
    let addresses = quota.instance_addresses(app);
    let Some((first, others)) = addresses.split_first() else {
        // A Rust application that reports to the node has no other source.
        if may_take_over || !quota.guarded_resources(Some(app)).await.is_empty() {
            return Ok(Vec::new());
        }
        return Err(AddError::Unknown(kind.name()));
    };

    let own = fetch_rules(&first.to_string(), kind).await?;
    for other in others {
        if !are_same_rules(&fetch_rules(&other.to_string(), kind).await?, &own) {
            return Err(AddError::Disagreement(kind.name()));
        }
    }

    if own.is_empty() || may_take_over {
        Ok(own)
    } else {
        Err(AddError::OtherSource(kind.name()))
    }
}

/// Returns whether two rules have the same fields with the same values, such as 5 and 5.0.
fn is_same_rule(rule: &Value, other: &Value) -> bool {
    let (Value::Object(fields), Value::Object(other_fields)) = (rule, other) else {
        return rule == other;
    };

    fields.len() == other_fields.len()
        && fields.iter().all(|(name, value)| {
            let other_value = &other[name];
            value == other_value || value.is_number() && value.as_f64() == other_value.as_f64()
        })
}

/// Returns the stored local rules with `added`, and with the instances' rules of each kind that the
/// node starts to manage.
async fn with_added_rules(
    quota: &Quota,
    app: &str,
    stored: &Namespace,
    added: &RulesByKind,
    may_take_over: bool,
) -> Result<Value, AddError> {
    let managed = BTreeSet::from_iter(enforced_rules(&stored.rules).into_keys());
    let local = stored
        .rules
        .get(&StoredRuleKind::Local)
        .and_then(|local| local.first())
        .map(RuleText::to_json);
    let mut local = RuleLists::from_stored(&local.unwrap_or_default());

    for (kind, rules) in added.iter().filter(|(_, rules)| !rules.is_empty()) {
        let list = local.lists.entry(*kind).or_default();
        // Shadow rules are never sent to Java, so they replace nothing.
        if !managed.contains(kind) && !rules.iter().all(is_shadow) {
            list.extend(rules_to_take_over(quota, app, *kind, may_take_over).await?);
        }

        // A repeated request adds nothing.
        for rule in rules {
            if !list.iter().any(|listed| is_same_rule(listed, rule)) {
                list.push(rule.clone());
            }
        }
    }
    Ok(local.into_json())
}

pub(super) async fn add_rules(quota: Quota, call: ApiRequest) -> Reply<WrittenRules> {
    let app = writable_application(&call)?;
    let AddRulesQuery { take_over } = call.query()?;
    let added = RuleLists::read(&call.json()?, None).map_err(ApiError::invalid)?;
    try_rules::validate_local_rules(&call, &added.clone().into_json())?;
    require_upgrade(&quota).await?;

    for _ in 0..ATTEMPTS_MAX {
        quota.host.read_barrier(SUBMIT_TIMEOUT).await;
        let stored = quota.stored_namespace(app);
        let local = with_added_rules(&quota, app, &stored, &added.lists, take_over).await?;

        let warnings = quota.describe_ignored_rules(app, &local, &[]);
        let command = Command::RulesIf {
            namespace: app.to_owned(),
            revision: stored.revision,
            rules: BTreeMap::from([(StoredRuleKind::Local, vec![(&local).into()])]),
        };
        match quota.submit_change(command).await {
            Err(ChangeError::Refused(Rejection::Changed(_))) => {}
            result => {
                return Ok(Json(WrittenRules {
                    revision: result?,
                    warnings,
                }));
            }
        }
    }
    Err(ApiError::edit_conflict("application", app))
}

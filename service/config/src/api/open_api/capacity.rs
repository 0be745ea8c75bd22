//! The capacity of a namespace or a group.
//!
//! The limits are stored and reported but not enforced, as in Nacos with its default settings.
//!
//! Sources:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{CapacityController,v3/CapacityControllerV3}.java,
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/PropertyUtil.java

use std::collections::BTreeMap;

use axum::Router;
use axum::routing::get;
use diwan_core_auth::Role;
use serde_json::{Map, Value};

use super::call::{ApiVersion, Error, OpenApiCall, PARAMETER_MISSING, Reply};
use super::model::config_id;
use super::namespaces::QUOTA;
use crate::api::SharedConfiguration;
use crate::api::namespaces::{is_description, publish_json_command};
use crate::state::{Key, Release};

/// Group of `public` that stores the limits, as one configuration per namespace or group.
const CAPACITY_GROUP: &str = "nacos.capacity";
/// The limits with their defaults. A stored 0 also selects the default.
const LIMITS: [(&str, u32); 4] = [
    ("quota", QUOTA),
    ("maxSize", 100 << 10),
    ("maxAggrCount", 10_000),
    ("maxAggrSize", 1 << 10),
];

pub(super) fn capacity_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route(
            "/nacos/v1/cs/capacity",
            get(read_capacity).post(update_capacity),
        )
        .route(
            "/nacos/v3/admin/cs/capacity",
            get(read_capacity).post(update_capacity),
        )
}

/// The namespace or group that a request names.
struct CapacityScope<'a> {
    is_namespace: bool,
    /// Name of the parameter and of the response's field.
    field: &'static str,
    name: &'a str,
    /// Key under which the limits are stored.
    key: Key,
}

fn requested_scope(call: &OpenApiCall) -> Result<CapacityScope<'_>, Error> {
    let (namespace, group) = match call.version {
        ApiVersion::V3 => ("namespaceId", "groupName"),
        _ => ("tenant", "group"),
    };

    let is_namespace = !call.parameter(namespace).is_empty();
    let field = if is_namespace { namespace } else { group };
    let name = call.parameter(field);
    if name.is_empty() {
        let message = format!("At least one of the parameters {group} and {namespace} is required");
        return Err(Error::invalid(message).with_kind(PARAMETER_MISSING));
    }

    let kind = if is_namespace { "namespace" } else { "group" };
    Ok(CapacityScope {
        is_namespace,
        field,
        name,
        key: Key::new("", CAPACITY_GROUP, &format!("{kind}.{name}"))?,
    })
}

/// Returns the release that stores the limits, and its content.
async fn load_stored_limits(
    call: &OpenApiCall,
    key: &Key,
) -> Result<(Option<Release>, BTreeMap<String, u32>), Error> {
    let key = call.caller.read(key.clone())?;
    let configuration = &call.configuration;
    let lookup = || configuration.item(&key)?.live.clone();
    let release = configuration.find(lookup).await?;
    let limits = release
        .as_ref()
        .map(|stored_release| serde_json::from_str(&stored_release.content));
    Ok((release, limits.and_then(Result::ok).unwrap_or_default()))
}

async fn read_capacity(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Viewer)?;
    let scope = requested_scope(&call)?;
    let (release, limits) = load_stored_limits(&call, &scope.key).await?;

    let counted_items = call.configuration.scan(&call.caller).filter(|(key, item)| {
        // A group's capacity applies only to `public`.
        let belongs = if scope.is_namespace {
            key.namespace == call.namespace()
        } else {
            key.namespace.is_empty() && key.group == scope.name
        };
        belongs && item.live.is_some() && !is_description(key) && key.group != CAPACITY_GROUP
    });

    let modified = release.map(|stored_release| stored_release.at_ms);
    let summary_fields = [
        ("id", Value::from(config_id(&scope.key).to_string())),
        (scope.field, scope.name.into()),
        ("usage", counted_items.count().into()),
        ("gmtCreate", modified.into()),
        ("gmtModified", modified.into()),
    ];

    let limits = LIMITS.map(|(name, default)| {
        let limit = limits.get(name).copied().filter(|limit| *limit > 0);
        (name, limit.unwrap_or(default).into())
    });
    let fields = summary_fields.into_iter().chain(limits);
    let fields = Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
    Ok(call.version.respond_enveloped(None, fields))
}

async fn update_capacity(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;
    let scope = requested_scope(&call)?;

    let mut changes = BTreeMap::new();
    for (name, _) in LIMITS
        .iter()
        .filter(|entry| !call.parameter(entry.0).is_empty())
    {
        let invalid = |_| Error::invalid(format!("{name} must be a number that is not negative"));
        let limit: u32 = call.parameter(name).parse().map_err(invalid)?;
        changes.insert((*name).to_owned(), limit);
    }
    if changes.is_empty() {
        let message = "At least one of quota, maxSize, maxAggrCount and maxAggrSize is required";
        return Err(Error::invalid(message).with_kind(PARAMETER_MISSING));
    }

    let (release, mut limits) = load_stored_limits(&call, &scope.key).await?;
    limits.extend(changes);

    // The compare-and-set keeps a concurrent update of another limit from being overwritten.
    let expected_md5 = release.map(|entry| entry.md5).unwrap_or_default();
    let publish = publish_json_command(scope.key, &limits, Some(expected_md5));
    call.configuration
        .apply_change(&call.caller, publish)
        .await?;

    let success_message = format!("updated the capacity of {} {}", scope.field, scope.name);
    Ok(call.version.respond_enveloped(Some(&success_message), true))
}

//! Nacos' routes for namespaces.
//!
//! Sources:
//! alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/{NamespaceController,v2/NamespaceControllerV2}.java,
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/controller/v3/NamespaceControllerV3.java

use std::collections::BTreeMap;

use axum::Router;
use axum::routing::{get, post};
use diwan_core_auth::{ItemKind, Items, random_bytes};
use serde::Serialize;

use super::call::{ApiVersion, Error, ErrorKind, OpenApiCall, Reply, stored_namespace};
use crate::api::nacos::remove_release;
use crate::api::namespaces::{NAMESPACES_GROUP, NamespaceDescription, publish_json_command};
use crate::api::{ChangeError, SharedConfiguration};
use crate::state::{Key, Rejection};

const DESCRIPTION_ITEMS: Items<'_> = Items {
    group: NAMESPACES_GROUP,
    ..Items::all(ItemKind::Config, "")
};
/// Configuration quota reported for every namespace. Nacos reports the same value, and neither
/// server enforces it.
pub(super) const QUOTA: u32 = 200;
const ILLEGAL_NAMESPACE: ErrorKind = (22000, "illegal namespace");

pub(super) fn namespace_routes() -> Router<SharedConfiguration> {
    let write_routes = post(create_namespace)
        .put(update_namespace)
        .delete(remove_namespace);
    Router::new()
        .route(
            "/nacos/v1/console/namespaces",
            write_routes.clone().get(dispatch_get_v1),
        )
        .route(
            "/nacos/v2/console/namespace",
            write_routes.clone().get(read_namespace),
        )
        .route("/nacos/v2/console/namespace/list", get(list_namespaces))
        .route(
            "/nacos/v3/admin/core/namespace",
            write_routes.get(read_namespace),
        )
        .route("/nacos/v3/admin/core/namespace/list", get(list_namespaces))
        .route(
            "/nacos/v3/admin/core/namespace/check",
            get(check_namespace_exists),
        )
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Namespace {
    namespace: String,
    namespace_show_name: String,
    namespace_desc: String,
    quota: u32,
    /// Number of configurations that the caller may read.
    config_count: usize,
    /// 0 for the public namespace. Any other has 2 in Nacos 2, and 1 in Nacos 3.
    r#type: u8,
}

fn readable_namespaces(call: &OpenApiCall) -> BTreeMap<String, Namespace> {
    let namespaces = call.configuration.namespaces(&call.caller);
    let describe =
        |(id, (NamespaceDescription { name, description }, config_count)): (String, _)| {
            let namespace = Namespace {
                namespace: call.version.display_namespace(&id).to_owned(),
                namespace_show_name: if name.is_empty() { id.clone() } else { name },
                namespace_desc: description,
                quota: QUOTA,
                config_count,
                r#type: match call.version {
                    _ if id.is_empty() => 0,
                    ApiVersion::V3 => 1,
                    _ => 2,
                },
            };
            (id, namespace)
        };

    namespaces.into_iter().map(describe).collect()
}

fn requested_namespace_id(call: &OpenApiCall) -> &str {
    let names = ["customNamespaceId", "namespaceId", "namespace"];
    call.parameters.first_non_empty(names).trim()
}

async fn find_namespace(call: &OpenApiCall) -> Result<Option<Namespace>, Error> {
    call.caller.read(DESCRIPTION_ITEMS)?;
    let lookup =
        || readable_namespaces(call).remove(stored_namespace(requested_namespace_id(call)));
    Ok(call.configuration.find(lookup).await?)
}

async fn dispatch_get_v1(call: OpenApiCall) -> Reply {
    if call.is_flag_set("checkNamespaceIdExist") {
        check_namespace_exists(call).await
    } else if call.parameter("show") == "all" || !call.parameter("namespaceId").is_empty() {
        read_namespace(call).await
    } else {
        list_namespaces(call).await
    }
}

async fn list_namespaces(call: OpenApiCall) -> Reply {
    call.caller.read(DESCRIPTION_ITEMS)?;
    let namespaces = Vec::from_iter(readable_namespaces(&call).into_values());
    Ok(call.version.respond_enveloped(None, namespaces))
}

async fn read_namespace(call: OpenApiCall) -> Reply {
    let Some(namespace) = find_namespace(&call).await? else {
        let message = format!(
            "namespaceId [ {:.128} ] not exist",
            requested_namespace_id(&call)
        );
        return Err(Error::not_found(message).with_kind((22001, "namespace not exist")));
    };
    Ok(call.version.respond(namespace))
}

async fn check_namespace_exists(call: OpenApiCall) -> Reply {
    let exists =
        find_namespace(&call).await?.is_some() && !requested_namespace_id(&call).is_empty();
    Ok(match call.version {
        ApiVersion::V1 => call.version.respond(exists),
        _ => call.version.respond(u8::from(exists)),
    })
}

/// Returns a random UUID, which is the ID that Nacos generates.
fn random_namespace_id() -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(random_bytes()));
    let a = &hex[..8];
    let b = &hex[8..12];
    let c = &hex[13..16];
    format!("{a}-{b}-4{c}-8{}-{}", &hex[17..20], &hex[20..])
}

async fn create_namespace(call: OpenApiCall) -> Reply {
    let id = match requested_namespace_id(&call) {
        "" => random_namespace_id(),
        id => id.to_owned(),
    };
    // The empty MD5 requires that no description exists.
    store_description(&call, &id, Some(String::new())).await
}

async fn update_namespace(call: OpenApiCall) -> Reply {
    store_description(&call, requested_namespace_id(&call), None).await
}

async fn store_description(call: &OpenApiCall, id: &str, expected_md5: Option<String>) -> Reply {
    call.caller.write(DESCRIPTION_ITEMS)?;

    // Version 1 reports every rejection as `false`.
    let reject = |message: String| match call.version {
        ApiVersion::V1 => Ok(call.version.respond(false)),
        _ => Err(Error::invalid(message).with_kind(ILLEGAL_NAMESPACE)),
    };

    let key = match (
        Key::new(id, "group", "id"),
        Key::new("", NAMESPACES_GROUP, id),
    ) {
        (Ok(_), Ok(key)) if id != "public" => key,
        _ => return reject(format!("namespaceId [{id:.128}] mismatch the pattern")),
    };

    let name = call
        .parameters
        .first_non_empty(["namespaceShowName", "namespaceName"]);
    if name.contains(['@', '#', '$', '%', '^', '&', '*']) {
        return reject(format!("namespaceName [{name:.128}] contains illegal char"));
    }

    let description = NamespaceDescription {
        name: name.to_owned(),
        description: call.parameter("namespaceDesc").to_owned(),
    };
    let publish = publish_json_command(key, &description, expected_md5);
    match call.configuration.apply_change(&call.caller, publish).await {
        Ok(_) => Ok(call.version.respond(true)),
        Err(ChangeError::Refused(Rejection::Changed(_))) => {
            reject(format!("the namespaceId is existed, namespaceId: {id}"))
        }
        Err(error) => Err(error.into()),
    }
}

async fn remove_namespace(call: OpenApiCall) -> Reply {
    let key = Key::new(
        "",
        NAMESPACES_GROUP,
        call.required_parameter("namespaceId")?,
    )?;
    remove_release(&call.configuration, &call.caller, key, None).await?;
    Ok(call.version.respond(true))
}

//! The Nacos Open API, versions 1 to 3, without naming. Scripts, probes and 1.x clients use it.
//!
//! A handler serves every version of its operation. [`OpenApiCall`] hides the differences in
//! parameter names and response envelopes.

mod accounts;
mod ai;
mod call;
mod capacity;
mod cluster;
mod configs;
mod history;
mod listeners;
mod loader;
mod maintenance;
mod model;
mod namespaces;
mod poll;
mod search;
mod transfer;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn;
use axum::routing::{delete, get, post, put};

use super::{Configuration, SharedConfiguration};
use call::{OpenApiCall, Reply, wrap_errors_in_envelope};

pub(super) use call::rejection_response;

pub(crate) use transfer::FILE_BYTES_MAX;

/// Returns the routes under `/nacos` that need the caller's `Principal` as a request extension.
pub fn nacos_router(configuration: Configuration) -> Router {
    config_routes()
        .merge(history::history_routes())
        .merge(namespaces::namespace_routes())
        .merge(accounts::account_routes())
        .merge(ai::ai_routes())
        .merge(cluster::cluster_routes())
        .merge(loader::loader_routes())
        .merge(capacity::capacity_routes())
        .merge(maintenance::maintenance_routes())
        .layer(from_fn(wrap_errors_in_envelope))
        .with_state(Arc::new(configuration))
}

/// Returns the routes under `/nacos` that need no login: probes and the address server.
pub fn nacos_public_router(configuration: Configuration) -> Router {
    cluster::public_cluster_routes()
        .merge(accounts::open_routes())
        .with_state(Arc::new(configuration))
}

/// Returns the probes of Nacos 3's console, which has the same default port as Apollo.
pub fn nacos_console_probes(configuration: Configuration) -> Router {
    cluster::console_probe_routes().with_state(Arc::new(configuration))
}

/// Returns the routes for configurations and their listeners in versions 1 to 3 of Nacos' HTTP API.
fn config_routes() -> Router<SharedConfiguration> {
    let write_routes = post(configs::publish_config).delete(configs::remove_config);

    Router::new()
        .route(
            "/nacos/v1/cs/configs",
            get(dispatch_get_v1)
                .post(dispatch_post_v1)
                .delete(dispatch_delete_v1),
        )
        .route("/nacos/v1/cs/configs/catalog", get(configs::read_metadata))
        .route(
            "/nacos/v1/cs/configs/listener",
            get(listeners::list_config_listeners).post(poll::long_poll),
        )
        .route(
            "/nacos/v1/cs/listener",
            get(listeners::list_client_listeners),
        )
        .route(
            "/nacos/v2/cs/config",
            write_routes.clone().get(configs::read_v2),
        )
        .route(
            "/nacos/v2/cs/config/searchDetail",
            get(search::search_configs),
        )
        .route("/nacos/v3/client/cs/config", get(configs::read_v3))
        .route(
            "/nacos/v3/admin/cs/config",
            write_routes.get(configs::read_details),
        )
        .route(
            "/nacos/v3/admin/cs/config/metadata",
            put(configs::update_metadata),
        )
        .route(
            "/nacos/v3/admin/cs/config/list",
            get(search::search_configs),
        )
        .route(
            "/nacos/v3/admin/cs/config/beta",
            get(configs::read_beta).delete(configs::stop_beta),
        )
        .route(
            "/nacos/v3/admin/cs/config/batch",
            delete(transfer::remove_batch),
        )
        .route(
            "/nacos/v3/admin/cs/config/export",
            get(transfer::export_configs),
        )
        .route(
            "/nacos/v3/admin/cs/config/import",
            post(transfer::import_configs),
        )
        .route(
            "/nacos/v3/admin/cs/config/clone",
            post(transfer::clone_configs),
        )
        .route(
            "/nacos/v3/admin/cs/config/listener",
            get(listeners::list_config_listeners),
        )
        .route(
            "/nacos/v3/admin/cs/listener",
            get(listeners::list_client_listeners),
        )
}

// Version 1 maps several operations to one path and method, and selects them by a parameter.
// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/ConfigController.java

async fn dispatch_get_v1(call: OpenApiCall) -> Reply {
    if call.is_flag_set("export") || call.is_flag_set("exportV2") {
        transfer::export_configs(call).await
    } else if !call.parameter("search").is_empty() {
        search::search_configs(call).await
    } else if call.is_flag_set("beta") {
        configs::read_beta(call).await
    } else if call.parameter("show") == "all" {
        configs::read_details(call).await
    } else if call.parameter("show") == "writable" {
        configs::check_writable(&call)
    } else {
        configs::read_v1(call).await
    }
}

async fn dispatch_post_v1(call: OpenApiCall) -> Reply {
    if call.is_flag_set("import") {
        transfer::import_configs(call).await
    } else if call.is_flag_set("clone") {
        transfer::clone_configs(call).await
    } else {
        configs::publish_config(call).await
    }
}

async fn dispatch_delete_v1(call: OpenApiCall) -> Reply {
    if call.is_flag_set("beta") {
        configs::stop_beta(call).await
    } else if call.parameter("delType") == "ids" {
        transfer::remove_batch(call).await
    } else {
        configs::remove_config(call).await
    }
}

//! The role that keeps the decisions of database proxies (`diwan db --cluster`): the group whose log holds theirs.

use std::sync::Arc;

use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use diwan_db::{NODE_CLASS, NodeLogs};
use diwan_metrics::Readings;
use diwan_runtime::{GroupOptions, NodeHandle};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::ServeError;
use super::group::{barrier, until_member};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::settings::{ConfigError, role_section};

pub(crate) const GROUP: &str = "db";

pub(crate) const ROLE: Role = Role {
    name: "db",
    title: "a keeper of database proxies' decisions",
    off: ("no-db", "Keep no decisions of database proxies"),
    keys: Config::KEYS,
    logs: &[GROUP],
    came_later: true,
    routes: "\
GET  /db/v1/proxies               database proxies that keep their decisions in this cluster, by their numbers
",
    read,
};

role_section! { db: Config {
    enabled: bool = true,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    Ok(Box::new(Config::read(text)?))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let logs = NodeLogs::default();
        let replica = logs.clone();
        let group = GroupOptions::new(GROUP, node.members.clone(), move || replica.machine());
        Ok(Prepared {
            groups: vec![group],
            reads: vec![GROUP],
            start: Box::new(|node| {
                Box::pin(async move {
                    until_member(&node, GROUP).await;
                    serve(&node, &logs);
                    Ok(Box::new(logs) as Box<dyn Running>)
                })
            }),
        })
    }
}

/// Answers proxies from now on. One that gets no answer asks again, or another node.
fn serve(node: &NodeHandle, logs: &NodeLogs) {
    let (own, logs, runtime) = (node.clone(), logs.clone(), Handle::current());
    let is_current = barrier(node.clone(), GROUP);
    node.serve(
        NODE_CLASS,
        Arc::new(move |request: Bytes, reply| {
            let (node, logs, is_current) = (own.clone(), logs.clone(), is_current.clone());
            runtime.spawn(async move {
                if NodeLogs::is_change(&request) {
                    if let Ok(committed) = node.propose(GROUP, request).await {
                        reply.send(committed.answer);
                    }
                } else if is_current().await {
                    reply.send(logs.read(request));
                }
            });
        }),
    );
}

impl Running for NodeLogs {
    fn routes(&self) -> Router {
        let logs = self.clone();
        let proxies = async move || {
            let status = logs.status().into_iter().map(|log| {
                json!({ "log": log.name, "owner": log.owner, "term": log.term, "blocks": log.blocks, "bytes": log.bytes })
            });
            Json(json!({ "proxies": status.collect::<Value>() }))
        };
        Router::new().route("/db/v1/proxies", get(proxies))
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        let bytes: u64 = self.status().iter().map(|log| log.bytes).sum();
        let help = "Decisions of database proxies that this node keeps";
        Box::pin(async move { readings.add("diwan_db_kept_bytes", help, &[], bytes as f64) })
    }
}

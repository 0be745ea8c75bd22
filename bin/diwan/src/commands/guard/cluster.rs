//! `diwan guard cluster`: manages cluster flow rules, which the token server enforces.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::{TableCell as _, columns, read_text};
use diwan_wire_admin::quota::{
    NamespaceRules, QuotaStatus, RollbackRules, SentinelApplication, WrittenRules,
};
use diwan_wire_sentinel::rules::cluster_request;
use serde_json::Value;

use crate::api::Api;
use crate::commands::{Result, RunCommand};
use crate::options::{Filter, List, Node};

// `diwan quota` is the released spelling of `diwan guard cluster`.
#[derive(Args)]
pub(in crate::commands) struct Quota {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// List the namespaces that have cluster rules
    List(Filter),
    /// Print the current and earlier rules of a namespace as JSON
    Get(Namespace),
    /// Replace the cluster rules of a namespace
    #[command(alias = "apply")]
    Put {
        /// JSON file with a list of flow or parameter rules, or with {"flow": [..], "param": [..]}
        file: PathBuf,
        /// Namespace: the `project.name` of the Sentinel application
        #[arg(long)]
        namespace: String,
    },
    /// Restore earlier rules of a namespace
    Rollback(Rollback),
    /// Show each rule's threshold, and how many requests it passes and blocks
    Status,
    /// Show the Sentinel applications that send heartbeats
    #[command(subcommand)]
    Application(List),
    /// Released spelling of `application list`
    #[command(hide = true)]
    Applications(Filter),
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(super) struct Namespace {
    /// Application: the `project.name` of Sentinel, which is also its namespace
    app: Option<String>,
    /// Application, as an option instead of an argument
    #[arg(long)]
    namespace: Option<String>,
}

impl Namespace {
    pub(super) fn name(self) -> String {
        self.app.or(self.namespace).unwrap_or_default()
    }
}

#[derive(Args)]
pub(super) struct Rollback {
    #[command(flatten)]
    namespace: Namespace,
    /// Revision to restore; the default is the previous one
    #[arg(long, alias = "revision", value_name = "REVISION")]
    to: Option<u64>,
}

impl Rollback {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let name = self.namespace.name();
        let body = RollbackRules { revision: self.to };
        let request = api.post(&["rules", &name, "rollback"]).json(&body);
        request.print(format_written_rules("Rolled back the rules", &name))
    }
}

impl RunCommand for Quota {
    const ABOUT: &'static str =
        "Manage cluster flow rules, which all instances of an application share";

    fn run(self) -> Result<ExitCode> {
        self.command.run(quota_api(&self.node))?;
        Ok(ExitCode::SUCCESS)
    }
}

impl ClusterCommand {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => list_namespaces(api, &filter, |kind| kind != "local"),
            Self::Get(namespace) => api
                .get(&["rules", &namespace.name()])
                .print(|rules: Value| format!("{rules:#}\n")),
            Self::Put { file, namespace } => {
                let rules = cluster_request(&read_text(&file)?)
                    .map_err(|error| format!("{}: {error}", file.display()))?;
                let request = api.put(&["rules", &namespace]).json(&rules);
                request.print(format_written_rules(
                    "Replaced the cluster rules",
                    &namespace,
                ))
            }
            Self::Rollback(rollback) => rollback.run(api),
            Self::Status => api.get(&["status"]).print(format_status),
            Self::Application(List::List(filter)) | Self::Applications(filter) => api
                .get(&["applications"])
                .query(&filter.query())
                .print(format_applications),
        }
    }
}

pub(super) fn quota_api(node: &Node) -> Api<'_> {
    node.api("/quota/v1")
}

pub(super) fn format_written_rules(verb: &str, name: &str) -> impl FnOnce(WrittenRules) -> String {
    move |WrittenRules { revision, warnings }| {
        warnings
            .iter()
            .for_each(|warning| eprintln!("warning: {warning}"));
        format!("{verb} of {name}: revision {revision}\n")
    }
}

/// Lists the applications that have a kind of rule for which `is_wanted` returns true.
pub(super) fn list_namespaces(
    api: Api<'_>,
    filter: &Filter,
    is_wanted: fn(&String) -> bool,
) -> Result {
    let request = api.get(&["rules"]).query(&filter.query());
    request.print(
        |mut namespaces: std::collections::BTreeMap<String, NamespaceRules>| {
            namespaces.retain(|_, entry| entry.rules.keys().any(is_wanted));
            columns!(for (app, entry) in namespaces; "APPLICATION" => app, "REVISION" => entry.revision)
        },
    )
}

fn format_applications(applications: Vec<SentinelApplication>) -> String {
    columns!(for entry in applications;
        "APPLICATION" => entry.app, "ADDRESS" => entry.ip, "PORT" => entry.port,
        "SENTINEL" => entry.version, "REVISION" => entry.rules_revision, "ERROR" => entry.rules_error)
}

fn format_status(status: QuotaStatus) -> String {
    let rows = status.limits.iter().flat_map(|(namespace, limits)| {
        let rules = limits.resources.values().flatten();
        rules.map(move |rule| (namespace, limits.clients, rule))
    });
    let table = columns!(for (namespace, clients, rule) in rows;
        "APPLICATION" => namespace, "CLIENTS" => clients, "RESOURCE" => rule.resource_name,
        "FLOW ID" => rule.flow_id,
        "THRESHOLD" => rule.limit.cell() + if rule.per_client == Some(true) { " per client" } else { "" },
        "PASS QPS" => rule.pass_qps, "BLOCK QPS" => rule.block_qps, "DATA ID" => rule.data_id);
    format!("{}\n{table}{}", status.summary(), status.notes())
}

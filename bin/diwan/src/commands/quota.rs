//! `diwan quota`: manages the limits that applications share.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::Revision;
use diwan_admin::quota::{QuotaStatus, RollbackRules, SentinelApplication};
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{Api, Cell as _, Node, columns, read_file};

const HELP: &str = "\
Examples:
  diwan quota apply limits.json --namespace shop   {\"flow\": [..], \"param\": [..]} in Sentinel's own JSON, or a list of flow rules
  diwan quota status                               limits, what was granted and refused, nodes
  diwan quota get shop                             an application's rules, with earlier ones
  diwan quota rollback shop                        the rules before

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct QuotaArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Subcommand)]
enum QuotaCommand {
    /// Replace an application's limits
    Apply {
        file: PathBuf,
        /// The application: `project.name` of Sentinel's clients
        #[arg(long)]
        namespace: String,
    },
    /// Show limits, and who has used them
    Status,
    /// Print an application's rules
    Get { namespace: String },
    /// Go back to earlier rules
    Rollback {
        namespace: String,
        /// To which revision; the one before if left out
        #[arg(long)]
        revision: Option<u64>,
    },
    /// List the applications that have registered
    Applications,
}

impl Operate for QuotaArguments {
    const ABOUT: &'static str = "Limits that the clients of Sentinel share through the nodes";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let api = api(&self.node);
        match &self.command {
            QuotaCommand::Apply { file, namespace } => {
                let rules = serde_json::from_str(&read_file(file)?);
                let rules = match rules.map_err(|error| format!("{}: {error}", file.display()))? {
                    Value::Array(flow) => json!({ "flow": flow }),
                    rules => rules,
                };
                api.put(&["rules", namespace]).json(&rules).print(revision)
            }
            QuotaCommand::Status => api.get(&["status"]).print(status),
            QuotaCommand::Get { namespace } => {
                let request = api.get(&["rules", namespace]);
                request.print(|rules: Value| format!("{rules:#}\n"))
            }
            QuotaCommand::Rollback {
                namespace,
                revision,
            } => rollback(api, namespace, *revision),
            QuotaCommand::Applications => api.get(&["applications"]).print(applications),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

pub(super) fn api(node: &Node) -> Api<'_> {
    node.api("/quota/v1", 10_000)
}

pub(super) fn revision(change: Revision) -> String {
    format!("revision {}\n", change.revision)
}

pub(super) fn rollback(api: Api<'_>, name: &str, to: Option<u64>) -> Result<(), Box<dyn Error>> {
    let request = api.post(&["rules", name, "rollback"]);
    request
        .json(&RollbackRules { revision: to })
        .print(revision)
}

fn applications(all: Vec<SentinelApplication>) -> String {
    columns!(for one in all;
        "application" => one.app, "address" => one.ip, "port" => one.port,
        "Sentinel" => one.version)
}

fn status(status: QuotaStatus) -> String {
    let mut text = format!(
        "leader {}, tokens at {}, granted {}, refused {}, undecided {}\n",
        status.leader.cell(),
        status.tokens,
        status.granted,
        status.blocked,
        status.undecided
    );
    let rows = status.limits.iter().flat_map(|(namespace, limits)| {
        let rules = limits.resources.values().flatten();
        rules.map(move |rule| (namespace, limits.clients, rule))
    });
    text += &columns!(for (namespace, clients, rule) in rows;
        "application" => namespace, "clients" => clients, "resource" => rule.resource_name,
        "rule" => rule.flow_id,
        "limit" => rule.limit.cell() + if rule.per_client == Some(true) { " each" } else { "" },
        "granted/s" => rule.pass_qps, "refused/s" => rule.block_qps);
    for node in status.leases {
        for lease in node.leases {
            let (node, tokens, rule) = (&node.node, lease.tokens, lease.flow_id);
            text += &format!("{node} may give out {tokens} more of rule {rule} without asking\n");
        }
    }
    text
}

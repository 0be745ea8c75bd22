//! `diwan quota`: limits that applications share, through a node's administration.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{self, Node, cell, encoded, list};
use crate::table::table;

const TIMEOUT: Duration = Duration::from_secs(10);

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
        run(self)
    }
}

fn run(arguments: &QuotaArguments) -> Result<ExitCode, Box<dyn Error>> {
    let node = &arguments.node;
    let get = |path: &str, text: &dyn Fn(&Value) -> String| {
        operator::ask(node, TIMEOUT, Method::GET, path, String::new(), text)
    };
    let revision = |answer: &Value| format!("revision {}\n", answer["revision"]);
    match &arguments.command {
        QuotaCommand::Apply { file, namespace } => {
            let text = std::fs::read_to_string(file)
                .map_err(|error| format!("{}: {error}", file.display()))?;
            let rules: Value = serde_json::from_str(&text)
                .map_err(|error| format!("{}: {error}", file.display()))?;
            let rules = match rules {
                Value::Array(flow) => json!({ "flow": flow }),
                rules => rules,
            };
            let path = format!("/quota/v1/rules/{}", encoded(namespace));
            operator::ask(
                node,
                TIMEOUT,
                Method::PUT,
                &path,
                rules.to_string(),
                revision,
            )?;
        }
        QuotaCommand::Status => drop(get("/quota/v1/status", &status)?),
        QuotaCommand::Get { namespace } => {
            let path = format!("/quota/v1/rules/{}", encoded(namespace));
            get(&path, &|rules| format!("{rules:#}\n"))?;
        }
        QuotaCommand::Rollback {
            namespace,
            revision: to,
        } => {
            let path = format!("/quota/v1/rules/{}/rollback", encoded(namespace));
            let body = json!({ "revision": to }).to_string();
            operator::ask(node, TIMEOUT, Method::POST, &path, body, revision)?;
        }
        QuotaCommand::Applications => {
            get("/quota/v1/applications", &|all| {
                let rows = list(all).iter();
                let rows = rows.map(|one| operator::cells(one, &["app", "ip", "port", "version"]));
                table(
                    &["application", "address", "port", "Sentinel"],
                    &rows.collect::<Vec<_>>(),
                )
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn status(status: &Value) -> String {
    let mut text = format!(
        "leader {}, tokens at {}, granted {}, refused {}, undecided {}\n",
        cell(&status["leader"]),
        cell(&status["tokens"]),
        status["granted"],
        status["blocked"],
        status["undecided"]
    );
    let limits = status["limits"].as_object().into_iter().flatten();
    let rows = limits.flat_map(|(namespace, limits)| {
        let resources = limits["resources"].as_object().into_iter().flatten();
        let rules = resources.flat_map(|(_, rules)| list(rules));
        rules.map(move |rule| {
            let mut row = vec![namespace.clone(), cell(&limits["clients"])];
            row.extend(operator::cells(rule, &["resourceName", "flowId"]));
            let each = if rule["perClient"] == true {
                " each"
            } else {
                ""
            };
            row.push(cell(&rule["limit"]) + each);
            row.extend(operator::cells(rule, &["passQps", "blockQps"]));
            row
        })
    });
    let heading = [
        "application",
        "clients",
        "resource",
        "rule",
        "limit",
        "granted/s",
        "refused/s",
    ];
    text.push_str(&table(&heading, &rows.collect::<Vec<_>>()));
    for node in list(&status["leases"]) {
        for lease in list(&node["leases"]) {
            let (node, rule) = (cell(&node["node"]), &lease["flowId"]);
            text.push_str(&format!(
                "{node} may give out {} more of rule {rule} without asking\n",
                lease["tokens"]
            ));
        }
    }
    text
}

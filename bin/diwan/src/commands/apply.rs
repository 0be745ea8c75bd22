//! `diwan apply` and `diwan export`, whose logic is in `diwan-tool-apply`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use diwan_core_terminal::{format_count, print_text, replace_control_chars};
use diwan_node::ConfigError;
use diwan_tool_apply::{Cluster, Directory, Mode, Plan, Scope, Status};
use serde_json::json;

use super::{Result, RunCommand};
use crate::options::{Node, parse_admin_address};

/// The exit code of an error. As in `diff`, 1 means that there is a difference.
const ERROR_CODE: u8 = 2;
/// The timeout of a development node's requests to itself.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(super) struct Apply {
    /// Directory with the definitions
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Print the differences and change nothing; the exit code is 1 if there are any
    #[arg(long)]
    dry_run: bool,
    /// Also delete the objects that DIR/owns.json covers and that have no file
    #[arg(long)]
    prune: bool,
    /// Make one proposal of all changes of configurations, and write nothing
    #[arg(long)]
    propose: bool,
    /// The reason that the reviewers of the proposal see
    #[arg(long, value_name = "TEXT", requires = "propose")]
    reason: Option<String>,
    #[command(flatten)]
    node: Node,
}

#[derive(Args)]
pub(super) struct Export {
    /// Directory that has no definitions yet; it is created if necessary
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    node: Node,
}

fn connect_cluster(node: &Node) -> Result<Cluster> {
    Ok(Cluster::new(
        node.admin.clone(),
        Duration::from_millis(node.request_timeout),
    )?)
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {}", replace_control_chars(warning));
    }
}

impl RunCommand for Apply {
    const ABOUT: &'static str = "Make a cluster match the definitions in a directory";

    fn run(self) -> Result<ExitCode> {
        Ok(self.apply().unwrap_or_else(|error| {
            eprintln!("error: {error}");
            ExitCode::from(ERROR_CODE)
        }))
    }
}

impl Apply {
    fn apply(&self) -> Result<ExitCode> {
        let directory = Directory::read(&self.directory)?;
        let cluster = connect_cluster(&self.node)?;
        let scope = if self.prune {
            Scope::Owned
        } else {
            Scope::Declared
        };
        let mode = if self.propose {
            Mode::Propose {
                reason: self.reason.clone().unwrap_or_default(),
            }
        } else {
            Mode::Write
        };

        let mut plan = Plan::new(&directory, &cluster, scope, mode)?;
        if !self.node.json {
            for change in &plan.changes {
                print_text(&format!("{change}\n{}\n", change.diff));
            }
        }

        let result = if self.dry_run {
            Ok(())
        } else {
            plan.execute(&cluster)
        };
        print_warnings(&plan.warnings);
        if result.is_ok() || self.node.json {
            self.node.print(&json!(plan), || self.summarize(&plan));
        }

        result?;
        Ok(crate::exit_code(!self.dry_run || plan.changes.is_empty()))
    }

    fn summarize(&self, plan: &Plan) -> String {
        let count = |status| {
            let matching = plan.changes.iter().filter(|change| change.status == status);
            Some(matching.count())
                .filter(|count| *count > 0)
                .map(|count| format_count(count, "change"))
        };

        let mut lines = Vec::new();
        if plan.changes.is_empty() {
            lines.push(format!("The cluster matches {}.", self.directory.display()));
        }
        lines.extend(count(Status::Done).map(|changes| format!("Made {changes}.")));
        lines.extend(count(Status::Planned).map(|changes| format!("Dry run: found {changes}.")));
        if let Some(namespace) = &plan.protected_namespace {
            lines.push(format!(
                "The namespace {namespace} is protected, so its changes need --propose."
            ));
        }

        for change in &plan.changes {
            lines.extend(
                change
                    .proposal
                    .map(|id| format!("Proposal {id} waits for approval: {change}")),
            );
        }
        lines.extend(count(Status::CannotBeProposed).map(|changes| {
            format!(
                "Left out {changes}, because only configurations have approvals. After the \
                 approval, apply the directory without --propose."
            )
        }));
        lines.join("\n") + "\n"
    }
}

impl RunCommand for Export {
    const ABOUT: &'static str = "Write a cluster's definitions to a directory for `diwan apply`";

    fn run(self) -> Result<ExitCode> {
        let summary =
            diwan_tool_apply::export_cluster(&connect_cluster(&self.node)?, &self.directory)?;
        print_warnings(&summary.warnings);

        self.node.print(&json!(summary), || {
            let counts = summary
                .exported
                .iter()
                .map(|(kind, count)| format_count(*count, kind));
            let counts = counts.reduce(|list, count| format!("{list}, {count}"));
            format!(
                "Exported {} to {}.\n",
                counts.as_deref().unwrap_or("nothing"),
                self.directory.display()
            )
        });
        Ok(ExitCode::SUCCESS)
    }
}

/// Applies the directory of `diwan server --dev`, and follows its changes.
pub(super) fn load_directory(
    path: PathBuf,
    admin: SocketAddr,
) -> std::result::Result<(), ConfigError> {
    let follow = || -> Result {
        let cluster = Cluster::new(parse_admin_address(&admin.to_string())?, LOAD_TIMEOUT)?;
        Ok(diwan_tool_apply::follow_directory(path, cluster)?)
    };
    follow().map_err(|error| ConfigError(error.to_string()))
}

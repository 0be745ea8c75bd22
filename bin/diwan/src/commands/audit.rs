//! `diwan audit`: lists the changes that were made through the nodes of a cluster.

use std::process::ExitCode;

use clap::Args;
use diwan_core_terminal::columns;
use diwan_wire_admin::node::{AuditLog, AuditQuery};

use super::{Result, RunCommand};
use crate::options::{Filter, Node, with_help};

#[derive(Args)]
#[command(mut_arg("limit", |limit| limit.short('n').default_value("50")))]
#[command(mut_arg(
    "filter",
    with_help("List only changes whose record contains this string")
))]
pub(super) struct Audit {
    /// Released spelling of --filter
    #[arg(hide = true, conflicts_with = "filter")]
    text: Option<String>,
    /// List only the changes of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// List only the changes of this object: a name, or a path such as /job/v1/jobs/daily
    #[arg(long)]
    object: Option<String>,
    /// List only the changes that this node has received
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    node: Node,
}

impl RunCommand for Audit {
    const ABOUT: &'static str = "List the most recent changes in the cluster's audit log";

    fn run(mut self) -> Result<ExitCode> {
        self.filter.filter = self.text.or(self.filter.filter);
        let request = self.node.api("/audit").get(&[]).query(&AuditQuery {
            who: self.user,
            object: self.object,
            local: self.local,
        });
        request.query(&self.filter.query()).print(|log: AuditLog| {
            for warning in &log.warnings {
                eprintln!("warning: {warning}");
            }
            columns!(for change in log.changes;
                "TIME" => change.time, "USER" => change.who, "FROM" => change.from,
                "STATUS" => change.outcome, "METHOD" => change.method, "OBJECT" => change.what,
                "NODE" => change.node, "ACTION" => change.action.map(|action| action.en))
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

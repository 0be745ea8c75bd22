//! `diwan audit`: who changed what at a node.

use std::process::ExitCode;

use clap::Args;
use diwan_admin::ListQuery;
use diwan_admin::node::AuditLog;

use crate::operator::{Node, columns};

pub(crate) const HELP: &str = "\
Examples:
  diwan audit                    the last changes at this node
  diwan audit /cluster -n 1000   only those whose line contains a text

Each node has its own, with what was asked there by `diwan`'s commands and by HTTP, and what clients changed over the ports of roles: machines of
sagas, jobs, configurations, rules. Their calls are not in it.

Exit codes: 0 done, 1 not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct AuditArguments {
    #[command(flatten)]
    node: Node,
    /// Only changes whose line contains this
    #[arg(default_value = "")]
    contains: String,
    /// So many at most
    #[arg(short = 'n', long, default_value_t = 50)]
    limit: usize,
}

pub(crate) fn run(arguments: &AuditArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let query = ListQuery::new(&arguments.contains, Some(arguments.limit));
    let request = arguments.node.api("/audit", 10_000).get(&[]).query(&query);
    request.print(|log: AuditLog| {
        columns!(for change in log.changes;
            "TIME" => change.time, "WHO" => change.who, "FROM" => change.from,
            "OUTCOME" => change.outcome, "" => change.method, "WHAT" => change.what)
    })?;
    Ok(ExitCode::SUCCESS)
}

//! `diwan audit`: who changed what at a node.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hyper::Method;

use crate::operator::{self, Node, cells, encoded, list};
use crate::table::table;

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
    let AuditArguments {
        node,
        contains,
        limit,
    } = arguments;
    let path = format!("/audit?limit={limit}&contains={}", encoded(contains));
    let timeout = Duration::from_secs(10);
    operator::ask(node, timeout, Method::GET, &path, String::new(), |answer| {
        let columns = ["time", "who", "from", "outcome", "method", "what"];
        let rows = list(&answer["changes"])
            .iter()
            .map(|one| cells(one, &columns));
        table(
            &["TIME", "WHO", "FROM", "OUTCOME", "", "WHAT"],
            &rows.collect::<Vec<_>>(),
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

//! `diwan status`: the health of a node and its roles.

use std::process::ExitCode;

use clap::Args;
use diwan_core_terminal::columns;
use diwan_wire_admin::node::NodeStatus;

use super::{Result, RunCommand};
use crate::options::{Node, with_default};

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("1m")))]
pub(super) struct Status {
    /// Exit with 1 if the node or its cluster has a problem
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    node: Node,
}

impl RunCommand for Status {
    const ABOUT: &'static str = "Show the health of a node and its roles";

    fn run(self) -> Result<ExitCode> {
        let request = self.node.api("/status").get(&[]);
        let is_healthy = request.print_and_return(format_status)?.problems.is_empty();
        Ok(crate::exit_code(is_healthy || !self.check))
    }
}

fn format_status(status: &NodeStatus) -> String {
    let state = if status.ready { "ready" } else { "not ready" };
    let node = &status.node;
    let version = &status.version;
    let cluster = &status.cluster;
    let mut text = format!("Node     {node}, {state}\nVersion  {version}\nCluster  {cluster}\n");
    text.extend(
        status
            .problems
            .iter()
            .map(|problem| format!("! {problem}\n")),
    );
    text + "\n"
        + &columns!(for role in &status.roles;
            "ROLE" => role.name, "STATE" => role.state, "ADDRESSES" => role.addresses.join(" "))
}

//! `diwan security`: the protection of a running node's ports.

use std::error::Error;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::operator::Node;
use crate::table::table;
use diwan_admin::security::{PortReport, SecurityReport, Tls};

pub(crate) const HELP: &str = "\
Examples:
  diwan security check           list the open ports, and the changes that protect the exposed ones
  diwan security check --json    print the same report as JSON

A port is exposed unless it is on loopback, is limited by an allow list, or requires both
authentication and TLS. See docs/tls.md.

Exit codes: 0 no port is exposed, 1 a port is exposed or the node is unreachable, 2 invalid command line.";

#[derive(Args)]
pub(crate) struct SecurityArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: SecurityCommand,
}

#[derive(Subcommand)]
enum SecurityCommand {
    /// List each port with its address, authentication, encryption and allow list
    Check,
}

pub(crate) fn run(arguments: &SecurityArguments) -> Result<ExitCode, Box<dyn Error>> {
    let SecurityCommand::Check = arguments.command;
    let request = arguments.node.api("/security/v1", 10_000).get(&["ports"]);
    let report = request.print_and_return(text)?;
    let is_exposed = report.ports.iter().any(|port| port.status.is_exposed());
    Ok(ExitCode::from(u8::from(is_exposed)))
}

fn text(report: &SecurityReport) -> String {
    let rows: Vec<_> = report.ports.iter().map(row).collect();
    let columns = [
        "PORT",
        "ADDRESS",
        "AUTHENTICATION",
        "ENCRYPTION",
        "ALLOW",
        "STATUS",
    ];
    let mut text = table(&columns, &rows);
    let mut fixes: Vec<String> = report
        .ports
        .iter()
        .filter_map(|port| Some(format!("  {}: {}\n", port.key, port.fix.as_ref()?)))
        .collect();
    // One setting can open several sockets.
    fixes.dedup();
    if fixes.is_empty() {
        text += "\nNo port is exposed.\n";
    } else {
        text += "\nExposed ports, and how to protect them:\n";
        text.extend(fixes);
    }
    if !report.strict {
        text += "Strict mode is off. With security.strict = true, the node does not start with an open port.\n";
    }
    text
}

fn row(port: &PortReport) -> Vec<String> {
    let list = |items: &[String], empty: &str| match items {
        [] => empty.to_owned(),
        items => items.join(","),
    };
    let encryption = match port.tls {
        Tls::Off => "none",
        Tls::Optional => "TLS or plaintext",
        Tls::Required => "TLS only",
    };
    vec![
        port.key.clone(),
        port.address.to_string(),
        list(&port.authentication, "none"),
        encryption.to_owned(),
        list(&port.allow, "all"),
        port.status.to_string(),
    ]
}

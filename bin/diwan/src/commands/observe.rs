//! `diwan observe`: how a node's store of traces does.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::Value;

use crate::commands::Operate;
use crate::operator::{self, Node, cell, printable};
use crate::table::table;

const HELP: &str = "\
Examples:
  diwan observe status     what came, what was dropped and why, what is kept, bytes by service
  diwan top                what services do now
  diwan trace find --error the traces themselves

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct ObserveArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: ObserveCommand,
}

#[derive(Subcommand)]
enum ObserveCommand {
    /// Show what came, what was dropped and why, and what is kept
    Status,
}

impl Operate for ObserveArguments {
    const ABOUT: &'static str = "How a node's store of traces does";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let ObserveCommand::Status = self.command;
        let path = "/observe/v1/status";
        operator::ask(
            &self.node,
            Duration::from_secs(10),
            Method::GET,
            path,
            String::new(),
            status,
        )?;
        Ok(ExitCode::SUCCESS)
    }
}

fn pairs(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// `busy 3, disk 0`
fn reasons(dropped: &Value) -> String {
    let reasons = pairs(dropped).map(|(reason, spans)| format!("{reason} {spans}"));
    reasons.collect::<Vec<_>>().join(", ")
}

fn status(status: &Value) -> String {
    let kept = &status["kept"];
    let mut text = format!(
        "{} nodes keep {} spans in {} bytes, {} files\nsince their start: {} stored; dropped: {}; {} texts shortened, {} damaged places\n\n",
        status["nodes"],
        kept["spans"],
        kept["bytes"],
        kept["segments"],
        status["stored"],
        reasons(&status["dropped"]),
        status["shortened"],
        status["damaged"],
    );
    let received = pairs(&status["received"]).map(|(name, counts)| {
        vec![
            name.clone(),
            cell(&counts["requests"]),
            cell(&counts["malformed"]),
        ]
    });
    text += &table(
        &["received by", "requests", "malformed"],
        &received.collect::<Vec<_>>(),
    );
    let mut services: Vec<(&String, &Value)> = pairs(&status["services"]).collect();
    services.sort_by_key(|(_, kept)| std::cmp::Reverse(kept["bytes"].as_u64()));
    let services = services
        .into_iter()
        .map(|(name, kept)| vec![printable(name), cell(&kept["spans"]), cell(&kept["bytes"])]);
    text.push('\n');
    text += &table(
        &["service", "spans", "bytes"],
        &services.collect::<Vec<_>>(),
    );
    let programs = pairs(&status["programs"]).map(|(name, spans)| {
        vec![
            printable(name),
            cell(&spans["sent"]),
            reasons(&spans["dropped"]),
        ]
    });
    let programs: Vec<Vec<String>> = programs.collect();
    if !programs.is_empty() {
        text.push('\n');
        text += &table(&["program", "spans sent", "not kept"], &programs);
    }
    text
}

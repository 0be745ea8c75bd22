//! `diwan metrics`: queries the metrics store, and manages its rules and receivers.

mod config;
mod delete;
mod query;
mod receivers;
mod rules;
mod silences;
mod status;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::{Result, RunCommand};
use crate::options::{Node, with_default};

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("1m")))]
pub(super) struct Metrics {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Evaluate a PromQL expression, and print a table or draw a chart
    Query(query::Query),
    /// Show the numbers of series, the largest metrics and the dropped samples
    Status,
    /// List the scrape targets with their health
    Targets,
    /// Manage the cluster's prometheus.yml
    #[command(subcommand)]
    Config(config::Command),
    /// Delete all samples of the selected series from all nodes
    Delete(delete::Delete),
    /// Manage recording and alerting rules
    #[command(subcommand)]
    Rules(rules::Command),
    /// List the pending and firing alerts
    Alerts,
    /// Manage the receivers of notifications
    #[command(subcommand)]
    Receivers(receivers::Command),
    /// Suppress the notifications of some alerts for a period
    #[command(subcommand)]
    Silences(silences::Command),
}

impl RunCommand for Metrics {
    const ABOUT: &'static str = "Query metrics with PromQL, and manage alerts and their receivers";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/metrics/v1");
        match self.command {
            Command::Query(query) => query.run(api)?,
            Command::Status => api.get(&["status"]).print(status::format_status)?,
            Command::Targets => api.get(&["targets"]).print(config::format_targets)?,
            Command::Config(command) => command.run(api)?,
            Command::Rules(command) => command.run(api)?,
            Command::Alerts => api.get(&["alerts"]).print(rules::format_alerts)?,
            Command::Receivers(command) => command.run(api)?,
            Command::Silences(command) => command.run(api)?,
            Command::Delete(delete) => return delete.run(api),
        }
        Ok(ExitCode::SUCCESS)
    }
}

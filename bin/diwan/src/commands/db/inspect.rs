//! `diwan db status` and `diwan db statements`: the state of a running proxy, and what it runs.

use std::cmp::Reverse;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use diwan_app_admin_client::Address;
use diwan_core_terminal::columns;
use diwan_core_terminal::time::{format_millis, format_time};
use diwan_wire_admin::db::{ProxyStatus, SlowStatement, StatementShape, Statements};

use crate::options::{Node, with_default};

/// The options that select a running proxy.
#[derive(Args)]
#[command(mut_arg("admin", |admin| admin
    .default_value("127.0.0.1:3380")
    .value_parser(|text: &str| Address::parse(text, 3380))
    .help("Admin address of the proxy: HOST, HOST:PORT or a URL")))]
#[command(mut_arg("request_timeout", with_default("30s")))]
pub(super) struct RunningProxy {
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Args)]
pub(super) struct StatementsQuery {
    /// List the latest slow statements instead of the totals
    #[arg(long, conflicts_with = "sort")]
    slow: bool,
    /// Total by which the shapes are ordered, with the highest first
    #[arg(long, value_enum, default_value = "time")]
    sort: Total,
    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value = "20")]
    limit: usize,
    #[command(flatten)]
    proxy: RunningProxy,
}

#[derive(Clone, Copy, ValueEnum)]
enum Total {
    Time,
    Calls,
    Errors,
    Shards,
    Copied,
}

impl Total {
    fn of(self, shape: &StatementShape) -> u64 {
        match self {
            Self::Time => shape.total_us,
            Self::Calls => shape.calls,
            Self::Errors => shape.errors,
            Self::Shards => shape.shards,
            Self::Copied => shape.copied_rows,
        }
    }
}

pub(super) fn print_status(proxy: &RunningProxy) -> Result<ExitCode, super::Error> {
    let status: ProxyStatus = proxy.node.api("/status").get(&[]).fetch()?;
    let has_findings = !status.problems.is_empty() || !status.warnings.is_empty();
    proxy
        .node
        .print(&serde_json::json!(status), || format_status(status));
    Ok(ExitCode::from(u8::from(has_findings)))
}

fn format_status(status: ProxyStatus) -> String {
    let mut text = format!("{} clients\n", status.clients.open);
    if !status.databases.is_empty() {
        text += &columns!(for source in status.databases;
            "DATA SOURCE" => source.name,
            "ROLE" => if source.primary { "primary" } else { "replica" },
            "STATE" => match (source.up, source.primary && !source.accepts_writes) {
                (false, _) => "unreachable",
                (true, true) => "not writable",
                (true, false) => "up",
            },
            "USED" => source.connections_used,
            "IDLE" => source.connections_idle);
    }

    for problem in &status.problems {
        text += &format!("not ready: {problem}\n");
    }
    for warning in &status.warnings {
        text += &format!("warning: {warning}\n");
    }
    text
}

pub(super) fn print_statements(query: &StatementsQuery) -> Result<ExitCode, super::Error> {
    let node = &query.proxy.node;
    let Statements {
        mut shapes,
        mut slow,
        ..
    } = node.api("/statements").get(&[]).fetch()?;

    if query.slow {
        slow.truncate(query.limit);
        node.print(&serde_json::json!(slow), || format_slow(slow));
    } else {
        shapes.sort_by_key(|shape| Reverse(query.sort.of(shape)));
        shapes.truncate(query.limit);
        node.print(&serde_json::json!(shapes), || format_shapes(shapes));
    }
    Ok(ExitCode::SUCCESS)
}

fn format_shapes(shapes: Vec<StatementShape>) -> String {
    columns!(for totals in shapes;
        "CALLS" => totals.calls,
        "ERRORS" => totals.errors,
        "TOTAL" => format_millis(Some(totals.total_us)),
        "MEAN" => format_millis(totals.total_us.checked_div(totals.calls)),
        "MAX" => format_millis(Some(totals.max_us)),
        "SHARDS/CALL" => format!("{:.1}", totals.shards as f64 / totals.calls.max(1) as f64),
        "COPIED" => totals.copied_rows,
        "DATABASE" => totals.database,
        "STATEMENT" => totals.shape)
}

fn format_slow(statements: Vec<SlowStatement>) -> String {
    columns!(for slow in statements;
        "FINISHED" => format_time(slow.finished_ms),
        "TIME" => format_millis(Some(slow.duration_us)),
        "SHARDS" => slow.shards,
        "COPIED" => slow.copied_rows,
        "USER" => slow.user,
        "DATABASE" => slow.database,
        "STATEMENT" => slow.shape)
}

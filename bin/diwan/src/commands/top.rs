//! `diwan top`: what services do now.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hyper::Method;
use serde_json::Value;

use crate::operator::{self, Node, cell, list, printable};
use crate::table::table;

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(1);
/// A screen of its own each time.
const CLEAR: &str = "\x1b[H\x1b[2J";

pub(crate) const HELP: &str = "\
Examples:
  diwan top                services of all programs that send traces: calls a second, errors, how long they take
  diwan top --sort errors  those that fail most first
  diwan top --once --json  for programs

It tells of the last minute. Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct TopArguments {
    #[command(flatten)]
    node: Node,
    /// Print it once
    #[arg(long)]
    once: bool,
    /// What stands first
    #[arg(long, value_enum, default_value = "calls")]
    sort: Column,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Column {
    /// Those that are called most
    Calls,
    /// Those that fail most
    Errors,
    /// The slowest
    P99,
}

impl Column {
    fn key(self) -> &'static str {
        match self {
            Self::Calls => "calls",
            Self::Errors => "errors",
            Self::P99 => "p99_us",
        }
    }
}

pub(crate) fn run(arguments: &TopArguments) -> Result<ExitCode, Box<dyn Error>> {
    let node = &arguments.node;
    let clear = if arguments.once || node.json {
        ""
    } else {
        CLEAR
    };
    loop {
        let show = |services: &Value| format!("{clear}{}", lines(list(services), arguments.sort));
        let path = "/observe/v1/services";
        operator::ask(node, TIMEOUT, Method::GET, path, String::new(), show)?;
        if arguments.once {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(PAUSE);
    }
}

fn lines(services: &[Value], sort: Column) -> String {
    let mut services: Vec<&Value> = services.iter().collect();
    services.sort_by_key(|one| std::cmp::Reverse(one[sort.key()].as_u64()));
    let ms = |us: &Value| {
        us.as_f64()
            .map_or("-".to_owned(), |us| format!("{:.1}", us / 1e3))
    };
    let row = |one: &Value| {
        vec![
            printable(&cell(&one["service"])),
            format!("{:.1}", one["per_second"].as_f64().unwrap_or(0.0)),
            cell(&one["errors"]),
            format!("{:.2}", one["error_share"].as_f64().unwrap_or(0.0) * 100.0),
            ms(&one["p50_us"]),
            ms(&one["p99_us"]),
        ]
    };
    let rows: Vec<Vec<String>> = services.into_iter().map(row).collect();
    let head = [
        "service", "calls/s", "errors", "errors %", "p50 ms", "p99 ms",
    ];
    table(&head, &rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_fails_most_can_stand_first() {
        let service = |name, calls, errors| {
            json!({ "service": name, "calls": calls, "per_second": f64::from(calls) / 60.0, "errors": errors,
                "error_share": f64::from(errors) / f64::from(calls), "p50_us": 900, "p99_us": 12_345 })
        };
        let services = [service("shop", 600, 0), service("ba\u{1b}nk", 60, 3)];
        let text = lines(&services, Column::Errors);
        let rows: Vec<Vec<&str>> = text
            .lines()
            .skip(1)
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(rows[0], ["ba\u{fffd}nk", "1.0", "3", "5.00", "0.9", "12.3"]);
        assert_eq!(rows[1][..3], ["shop", "10.0", "0"]);
        assert!(
            lines(&services, Column::Calls).find("shop")
                < lines(&services, Column::Calls).find("nk")
        );
    }
}

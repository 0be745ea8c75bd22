//! `diwan top`: shows the current calls of each service.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use diwan_admin::observe::ServiceCalls;

use crate::operator::{CLEAR_SCREEN, Node, columns, millis};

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

pub(crate) fn run(arguments: &TopArguments) -> Result<ExitCode, Box<dyn Error>> {
    let api = arguments.node.api("/observe/v1", 10_000);
    let clear = if arguments.once { "" } else { CLEAR_SCREEN };
    loop {
        let request = api.get(&["services"]);
        request.print(|services| format!("{clear}{}", lines(services, arguments.sort)))?;
        if arguments.once {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn lines(mut services: Vec<ServiceCalls>, sort: Column) -> String {
    services.sort_by_key(|one| {
        std::cmp::Reverse(match sort {
            Column::Calls => Some(one.calls),
            Column::Errors => Some(one.errors),
            Column::P99 => one.p99_us,
        })
    });
    columns!(for one in services;
        "service" => one.service, "calls/s" => format!("{:.1}", one.per_second),
        "errors" => one.errors, "errors %" => format!("{:.2}", one.error_share * 100.0),
        "p50 ms" => millis(one.p50_us), "p99 ms" => millis(one.p99_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_sorted_by_the_selected_column() {
        let services = r#"[{"service": "shop", "calls": 600}, {"service": "ba\u001bnk", "calls": 60,
            "per_second": 1, "errors": 3, "error_share": 0.05, "p50_us": 900, "p99_us": 12345}]"#;
        let first_row = |sort| {
            let text = lines(serde_json::from_str(services).unwrap(), sort);
            Vec::from_iter(text.lines().nth(1).unwrap().split_whitespace()).join(" ")
        };
        assert_eq!(
            first_row(Column::Errors),
            "ba\u{fffd}nk 1.0 3 5.00 0.9 12.3"
        );
        assert!(first_row(Column::Calls).starts_with("shop"));
    }
}

//! `diwan top`: shows the current calls of each service.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use diwan_core_terminal::time::format_millis;
use diwan_core_terminal::{CLEAR_SCREEN, columns};
use diwan_wire_admin::observe::ServiceCalls;

use super::{Result, RunCommand};
use crate::options::Node;

#[derive(Args)]
pub(super) struct Top {
    /// Print the table once and exit
    #[arg(long)]
    once: bool,
    /// Column by which to sort, the highest value first
    #[arg(long, value_enum, default_value = "calls")]
    sort: Column,
    #[command(flatten)]
    node: Node,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Column {
    Calls,
    Errors,
    P99,
}

impl RunCommand for Top {
    const ABOUT: &'static str = "Show the call rate, errors and latency of each service";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/observe/v1");
        loop {
            api.get(&["services"]).print(|services| {
                print!("{}", if self.once { "" } else { CLEAR_SCREEN });
                format_services(services, self.sort)
            })?;
            if self.once {
                return Ok(ExitCode::SUCCESS);
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}

fn format_services(mut services: Vec<ServiceCalls>, sort: Column) -> String {
    services.sort_by_key(|entry| {
        std::cmp::Reverse(match sort {
            Column::Calls => Some(entry.calls),
            Column::Errors => Some(entry.errors),
            Column::P99 => entry.p99_us,
        })
    });
    columns!(for entry in services;
        "SERVICE" => entry.service, "CALLS/S" => format!("{:.1}", entry.per_second),
        "ERRORS" => entry.errors, "ERRORS %" => format!("{:.2}", entry.error_share * 100.0),
        "P50 MS" => format_millis(entry.p50_us), "P99 MS" => format_millis(entry.p99_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_sorted_by_the_selected_column() {
        let services = r#"[{"service": "shop", "calls": 600}, {"service": "ba\u001bnk", "calls": 60,
            "per_second": 1, "errors": 3, "error_share": 0.05, "p50_us": 900, "p99_us": 12345}]"#;
        let first_row = |sort| {
            let text = format_services(serde_json::from_str(services).unwrap(), sort);
            Vec::from_iter(text.lines().nth(1).unwrap().split_whitespace()).join(" ")
        };
        assert_eq!(
            first_row(Column::Errors),
            "ba\u{fffd}nk 1.0 3 5.00 0.9 12.3"
        );
        assert!(first_row(Column::Calls).starts_with("shop"));
    }
}

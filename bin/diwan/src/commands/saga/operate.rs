//! The `diwan saga` commands that send requests to a node.

use clap::{Args, Subcommand};
use diwan_core_terminal::time::format_time;
use diwan_core_terminal::{TableCell as _, columns};
use diwan_wire_admin::saga::{MachineList, SagaDetails, SagaList, SagaQuery, SagaWait};
use serde_json::Value;

use super::put::Put;
use crate::Result;
use crate::api::Api;
use crate::options::{Filter, with_default, with_help};

#[derive(Args)]
#[command(mut_arg("limit", with_default("100")))]
#[command(mut_arg(
    "filter",
    with_help("List only sagas whose ID, definition or business key contains this")
))]
pub(super) struct List {
    /// List only sagas that have failed and are being retried or wait for an operator
    #[arg(long)]
    stuck: bool,
    /// List only sagas that are running
    #[arg(long)]
    running: bool,
    /// List only sagas that wait for a signal
    #[arg(long)]
    waiting: bool,
    /// List finished sagas from this node's archive instead
    #[arg(long, alias = "ended", conflicts_with_all = ["stuck", "running", "waiting"])]
    finished: bool,
    #[command(flatten)]
    filter: Filter,
}

impl List {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self {
            stuck,
            running,
            waiting,
            finished,
            filter,
        } = self;
        let query = SagaQuery {
            machine: None,
            status: None,
            stuck,
            running,
            retrying: false,
            waiting,
            ended: finished,
        };
        api.get(&["sagas"])
            .query(&query)
            .query(&filter.query())
            .print(format_sagas)
    }
}

#[derive(Subcommand)]
pub(super) enum Definition {
    /// List the latest version of each saga definition
    List(Filter),
    /// Store a saga definition and print the checker's findings; running sagas keep the version with which they started
    Put(Put),
}

impl Definition {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => api
                .get(&["machines"])
                .query(&filter.query())
                .print(format_definitions),
            Self::Put(put) => put.run(api),
        }
    }
}

fn format_definitions(list: MachineList) -> String {
    if list.machines.is_empty() {
        return "no saga definitions\n".to_owned();
    }

    let errors = list.machines.iter().flat_map(|machine| &machine.errors);
    let errors: Vec<&str> = errors.map(String::as_str).collect();
    let report = if errors.is_empty() {
        String::new()
    } else {
        format!(
            "\nThese definitions can lose money:\n{}\n",
            errors.join("\n")
        )
    };

    let table = columns!(for entry in list.machines;
        "DEFINITION" => entry.name, "TENANT" => entry.tenant, "VERSION" => entry.version,
        "STATES" => entry.states);
    table + &report
}

/// Formats a status as `SU`, or as `UN, compensated SU`.
fn format_status(status: &str, compensation: Option<&str>) -> String {
    match compensation {
        Some(compensation) => format!("{status}, compensated {compensation}"),
        None => status.to_owned(),
    }
}

/// Formats each wait as `approve in Approval until 2027-01-04T12:00:00Z`, or returns `None`.
fn format_waits(waits: &[SagaWait]) -> Option<String> {
    let format_wait = |wait: &SagaWait| {
        let deadline = format_time(wait.deadline_ms);
        format!("{} in {} until {deadline}", wait.signal, wait.state)
    };
    let waits: Vec<String> = waits.iter().map(format_wait).collect();
    (!waits.is_empty()).then(|| waits.join(", "))
}

fn format_sagas(list: SagaList) -> String {
    if list.sagas.is_empty() {
        return "no sagas\n".into();
    }
    columns!(for entry in list.sagas;
        "SAGA" => entry.id, "DEFINITION" => entry.machine,
        "STATUS" => format_status(&entry.status, entry.compensation_status.as_deref()),
        "STATES" => entry.states, "ATTEMPTS" => entry.tries,
        "WAITS FOR" => format_waits(&entry.waits), "LAST ERROR" => entry.trouble)
}

pub(super) fn format_saga_details(details: SagaDetails) -> String {
    let saga = details.summary;
    let outcome = format_status(&saga.status, saga.compensation_status.as_deref());
    let mut fields = vec![
        ("id", saga.id),
        ("definition", saga.machine),
        ("business key", saga.business_key.cell()),
        ("attempts", saga.tries.cell()),
        ("last error", saga.trouble.cell()),
        ("status", outcome),
    ];
    if let Some(waits) = format_waits(&saga.waits) {
        fields.push(("waits for", waits));
    }
    if !details.kept_signals.is_empty() {
        fields.push(("kept signals", details.kept_signals.join(", ")));
    }
    fields.push(("variables", Value::from(details.variables).to_string()));

    let lines = fields
        .iter()
        .map(|(name, value)| format!("{name:13} {value}\n"));
    let mut text: String = lines.collect();

    if !details.history.is_empty() {
        text += &columns!(for step in details.history;
            "STATE" => step.id, "NAME" => step.state,
            "STATUS" => format_status(&step.status, step.compensation_status.as_deref()),
            "MS" => step.ended_ms.map(|end| end.saturating_sub(step.started_ms)),
            "INPUT" => Value::from(step.input),
            "OUTPUT OR EXCEPTION" => step.exception.map_or(step.output.cell(), |exception| exception.message));
    }
    text
}

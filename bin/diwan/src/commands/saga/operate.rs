//! The `diwan saga` commands that send requests to a node.

use clap::{Args, Subcommand};
use diwan_core_terminal::{TableCell as _, columns};
use diwan_wire_admin::saga::{MachineList, SagaDetails, SagaList, SagaQuery, TenantQuery};
use serde_json::Value;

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
    /// List finished sagas from this node's archive instead
    #[arg(long, alias = "ended", conflicts_with_all = ["stuck", "running"])]
    finished: bool,
    #[command(flatten)]
    filter: Filter,
}

impl List {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self {
            stuck,
            running,
            finished,
            filter,
        } = self;
        let query = SagaQuery {
            machine: None,
            status: None,
            stuck,
            running,
            retrying: false,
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
    /// Store a saga definition; running sagas keep the version with which they started
    Put(Put),
}

#[derive(Args)]
pub(super) struct Put {
    /// Saga definition in Seata's state language
    file: String,
    /// Seata tenant ID of the definition
    #[arg(long, alias = "namespace")]
    tenant: Option<String>,
}

impl Definition {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => api
                .get(&["machines"])
                .query(&filter.query())
                .print(format_definitions),
            Self::Put(Put { file, tenant }) => {
                let text = super::read_definition(&file)?;
                // Loading it here gives errors the name of the file.
                let name = diwan_service_saga::lang::load_named(Some(&file), &text)?.name;
                let query = TenantQuery {
                    tenant: tenant.unwrap_or_default(),
                };
                let request = api.post(&["machines"]).query(&query).body(text);
                request.print_confirmation(format!("Stored saga definition {name}."))
            }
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

fn format_sagas(list: SagaList) -> String {
    if list.sagas.is_empty() {
        return "no sagas\n".into();
    }
    columns!(for entry in list.sagas;
        "SAGA" => entry.id, "DEFINITION" => entry.machine,
        "STATUS" => format_status(&entry.status, entry.compensation_status.as_deref()),
        "STATES" => entry.states, "ATTEMPTS" => entry.tries, "LAST ERROR" => entry.trouble)
}

pub(super) fn format_saga_details(details: SagaDetails) -> String {
    let saga = details.summary;
    let outcome = format_status(&saga.status, saga.compensation_status.as_deref());
    let fields = [
        ("id", saga.id),
        ("definition", saga.machine),
        ("business key", saga.business_key.cell()),
        ("attempts", saga.tries.cell()),
        ("last error", saga.trouble.cell()),
        ("status", outcome),
        ("variables", Value::from(details.variables).to_string()),
    ];

    let mut text = fields
        .map(|(name, value)| format!("{name:13} {value}\n"))
        .concat();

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

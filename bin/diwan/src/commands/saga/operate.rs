//! The `diwan saga` commands that send requests to a node.

use std::error::Error;

use clap::Args;
use diwan_admin::ListQuery;
use diwan_admin::saga::{MachineList, SagaDetails, SagaList, SagaQuery, TenantQuery};
use serde_json::Value;

use crate::operator::{Api, Cell as _, columns, with_more};

#[derive(Args)]
pub(crate) struct ListArguments {
    /// Only those that did not end well: they are tried again, or wait for a decision
    #[arg(long)]
    stuck: bool,
    /// Only those that are on their way
    #[arg(long)]
    running: bool,
    /// Those that have ended, from the archive of this node
    #[arg(long, conflicts_with_all = ["stuck", "running"])]
    ended: bool,
    /// Only those whose id, machine or business key contains this
    #[arg(long, default_value = "")]
    contains: String,
    /// At most so many
    #[arg(long, default_value_t = 100)]
    limit: usize,
}

#[derive(Args)]
pub(crate) struct OneArguments {
    /// The saga's id
    pub(super) id: String,
}

#[derive(Args)]
pub(crate) struct DefineArguments {
    /// The machine, in Seata's state language
    file: String,
    /// Whose it is
    #[arg(long, default_value = "")]
    tenant: String,
}

pub(super) fn list(api: Api<'_>, arguments: &ListArguments) -> Result<(), Box<dyn Error>> {
    let wanted = SagaQuery {
        stuck: arguments.stuck,
        running: arguments.running,
        retrying: false,
        ended: arguments.ended,
    };
    let page = ListQuery::new(&arguments.contains, Some(arguments.limit));
    api.get(&["sagas"]).query(&wanted).query(&page).print(sagas)
}

pub(super) fn define(api: Api<'_>, arguments: &DefineArguments) -> Result<(), Box<dyn Error>> {
    let tenant = arguments.tenant.clone();
    let request = api.post(&["machines"]).query(&TenantQuery { tenant });
    request
        .body(super::read(&arguments.file)?)
        .confirm("defined")
}

pub(super) fn machines(list: MachineList) -> String {
    if list.machines.is_empty() {
        return "no machines\n".to_owned();
    }
    columns!(for one in list.machines;
        "MACHINE" => one.name, "TENANT" => one.tenant, "VERSION" => one.version,
        "STATES" => one.states)
}

/// Formats a status as `SU`, or as `UN, compensated SU`.
fn status(status: &str, compensation: Option<&str>) -> String {
    match compensation {
        Some(compensation) => format!("{status}, compensated {compensation}"),
        None => status.to_owned(),
    }
}

fn sagas(list: SagaList) -> String {
    if list.sagas.is_empty() {
        return "no sagas\n".into();
    }
    let table = columns!(for one in list.sagas;
        "SAGA" => one.id, "MACHINE" => one.machine,
        "STATUS" => status(&one.status, one.compensation_status.as_deref()),
        "STATES" => one.states, "TRIES" => one.tries, "TROUBLE" => one.trouble);
    with_more(table, list.more)
}

pub(super) fn show(details: SagaDetails) -> String {
    let saga = details.summary;
    let outcome = status(&saga.status, saga.compensation_status.as_deref());
    let fields = [
        ("id", saga.id),
        ("machine", saga.machine),
        ("business_key", saga.business_key.cell()),
        ("tries", saga.tries.cell()),
        ("trouble", saga.trouble.cell()),
        ("status", outcome),
        ("variables", Value::from(details.variables).to_string()),
    ];
    let mut text = fields
        .map(|(name, value)| format!("{name:13} {value}\n"))
        .concat();
    if !details.history.is_empty() {
        text += &columns!(for step in details.history;
            "STATE" => step.id, "NAME" => step.state,
            "STATUS" => status(&step.status, step.compensation_status.as_deref()),
            "MS" => step.ended_ms.map(|end| end.saturating_sub(step.started_ms)),
            "INPUT" => Value::from(step.input),
            "OUTPUT OR EXCEPTION" => step.exception.map_or(step.output.cell(), |it| it.message));
    }
    text
}

//! The HTTP API for saga definitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use diwan_wire_admin::saga::{
    DefinitionQuery, MachineList, SagaCheck, SagaDefinition, SagaFinding, SagaMachine, TenantQuery,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, VersionQuery, content_version};
use tokio::time::{Instant, sleep};

use super::stored_checks::{Definitions, is_in_text};
use super::{Host, HostError, Hosts, VERSION_CHECK_INTERVAL, VERSION_UPGRADE_TIMEOUT};
use crate::check::{Finding, Severity};
use crate::draw::layout_drawing;
use crate::engine::Command;
use crate::lang::{Machine, load};

/// The number of definitions that are read while the state is locked once.
const MACHINES_PER_LOCK: usize = 256;
/// Maximum wait until this node has all committed definitions.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

fn to_api_machine(tenant: &str, machine: &Machine) -> SagaMachine {
    SagaMachine {
        name: machine.name.to_string(),
        tenant: tenant.to_owned(),
        version: machine.version.clone(),
        states: machine.states.len(),
        errors: Vec::new(),
    }
}

pub(super) async fn define_machine(hosts: Hosts, call: ApiRequest) -> Reply<Empty> {
    let TenantQuery { tenant } = call.query()?;
    let definition = str::from_utf8(&call.body).map_err(ApiError::invalid)?;
    let expected = call.query::<VersionQuery>()?;
    if expected.expected_version.is_none() {
        hosts.define(&tenant, definition).await?;
        return Ok(Json(Empty {}));
    }

    // The first log decides, and the others follow it.
    hosts.agree().await?;
    for (index, host) in hosts.iter().enumerate() {
        if index == 0 {
            host.define_if(&tenant, definition, expected).await?;
        } else {
            host.define(tenant.clone(), definition.to_owned()).await?;
        }
    }
    Ok(Json(Empty {}))
}

impl Host {
    /// Registers a definition if the latest one of its name has the expected version.
    async fn define_if(
        &self,
        tenant: &str,
        text: &str,
        expected: VersionQuery,
    ) -> Result<(), ApiError> {
        let machine = load(text).map_err(|error| HostError::Refused(error.to_string()))?;
        let name = machine.name.to_string();

        // A new log needs a moment to reach its version. During a rolling upgrade, this times out.
        let deadline = Instant::now() + VERSION_UPGRADE_TIMEOUT;
        while !self.submit_command(Command::Tick).await?.has_conditions {
            if Instant::now() > deadline {
                return Err(ApiError::not_upgraded());
            }
            sleep(VERSION_CHECK_INTERVAL).await;
        }

        self.host.read_barrier(READ_TIMEOUT).await;
        let latest = self.shared().lock().latest_machine(tenant, &name).cloned();
        let replaces = latest.map(|latest| latest.text.to_string());
        expected.check("machine", &name, replaces.as_ref().map(content_version))?;

        let command = Command::DefineIf {
            tenant: tenant.to_owned(),
            name: name.clone(),
            replaces,
            text: text.to_owned(),
        };
        let result = self.submit_command(command).await?;
        match result.refused {
            None => Ok(()),
            Some(_) if result.is_outdated => Err(ApiError::edit_conflict("machine", &name)),
            Some(reason) => Err(HostError::Refused(reason).into()),
        }
    }
}

impl Hosts {
    /// Returns the latest version of each definition.
    fn latest_definitions(&self) -> Definitions {
        let mut latest = Definitions::new();
        // Every log has all definitions.
        while let Some(first) = self.iter().next() {
            let sagas = first.shared().lock();
            let after = latest
                .keys()
                .next_back()
                .map(|(tenant, name)| (&**tenant, &**name));
            let chunk: Vec<_> = sagas
                .latest_machines(after)
                .take(MACHINES_PER_LOCK)
                .map(|(tenant, machine)| ((tenant.clone(), machine.name.clone()), machine.clone()))
                .collect();
            drop(sagas);

            if chunk.is_empty() {
                break;
            }
            latest.extend(chunk);
        }
        latest
    }

    /// Returns the checker's errors for each stored definition that can lose money, by tenant and
    /// name.
    pub async fn rejected_definitions(&self) -> BTreeMap<(Arc<str>, Arc<str>), Vec<String>> {
        let hosts = self.clone();
        let check = move || {
            let logs = hosts.iter();
            let replaced = logs.flat_map(|host| host.shared().lock().replaced_machines_in_use());
            let replaced: Vec<_> = replaced.collect();
            let latest = hosts.latest_definitions();
            hosts.checks.rejected_definitions(&latest, &replaced)
        };
        tokio::task::spawn_blocking(check).await.unwrap_or_default()
    }
}

pub(super) async fn list_machines(hosts: Hosts, call: ApiRequest) -> Reply<MachineList> {
    let query = call.list_query()?;
    let mut rejected = hosts.rejected_definitions().await;
    let mut latest = Vec::from_iter(hosts.latest_definitions());
    latest.retain(|((tenant, name), _)| query.matches(name) || query.matches(tenant));

    let page = query.page(latest);
    let machines = page.items.iter().map(|(key, machine)| SagaMachine {
        errors: rejected.remove(key).unwrap_or_default(),
        ..to_api_machine(&key.0, machine)
    });
    Ok(Json(MachineList {
        machines: machines.collect(),
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn get_machine(hosts: Hosts, call: ApiRequest) -> Reply<SagaDefinition> {
    let name = call.path_parameter("name");
    let DefinitionQuery { tenant, number } = call.query()?;
    let first = hosts
        .iter()
        .next()
        .map(|host| host.shared().lock().versions(&tenant, name));
    let versions = first.unwrap_or_default();

    let number = number.unwrap_or(versions.len());
    let machine = number
        .checked_sub(1)
        .and_then(|index| versions.get(index))
        .ok_or_else(|| ApiError::missing("machine", name))?;

    Ok(Json(SagaDefinition {
        summary: to_api_machine(&tenant, machine),
        text: machine.text.to_string(),
        drawing: layout_drawing(machine),
        number,
        latest_version: versions
            .last()
            .map_or(0, |latest| content_version(&&*latest.text)),
        versions: versions
            .iter()
            .map(|stored| stored.version.clone())
            .collect(),
    }))
}

pub(super) async fn check_definition(hosts: Hosts, call: ApiRequest) -> Reply<SagaCheck> {
    let check = move || {
        let text = str::from_utf8(&call.body).map_err(ApiError::invalid)?;
        let TenantQuery { tenant } = call.query()?;
        let latest = hosts.latest_definitions();
        let findings = hosts.checks.check_text(&tenant.into(), text, latest);

        let position_of = |finding: &Finding| finding.place.line.filter(|_| is_in_text(finding));
        let findings = findings.into_iter().map(|finding| SagaFinding {
            severity: if finding.severity == Severity::Error {
                "error"
            } else {
                "warning"
            }
            .to_owned(),
            rule: finding.rule.name().to_owned(),
            line: position_of(&finding).map(|(line, _)| line),
            column: position_of(&finding).map(|(_, column)| column),
            message: if is_in_text(&finding) {
                finding.message
            } else {
                format!(
                    "in the stored definition `{}`: {}",
                    finding.machine, finding.message
                )
            },
            path: finding.path,
        });

        Ok(Json(SagaCheck {
            findings: findings.collect(),
            drawing: load(text).ok().map(|machine| layout_drawing(&machine)),
        }))
    };

    tokio::task::spawn_blocking(check)
        .await
        .map_err(ApiError::internal)?
}

//! `diwan saga definition put`.

use std::fmt::Write as _;

use clap::Args;
use diwan_core_terminal::print_text;
use diwan_wire_admin::ListQuery;
use diwan_wire_admin::saga::{MachineList, SagaCheck, SagaFinding, TenantQuery};
use serde_json::{Map, Value, json};

use crate::Result;
use crate::api::Api;

#[derive(Args)]
pub(super) struct Put {
    /// Saga definition in Seata's state language
    file: String,
    /// Seata tenant ID of the definition
    #[arg(long, alias = "namespace")]
    tenant: Option<String>,
}

impl Put {
    /// Stores the definition, and prints the findings of the node's checker. The result depends
    /// only on the first step, because the node also runs a definition that the checker rejects.
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self { file, tenant } = self;
        let text = super::read_definition(&file)?;
        // Loading it here gives errors the name of the file.
        let name = diwan_service_saga::lang::load_named(Some(&file), &text)?.name;
        let query = TenantQuery {
            tenant: tenant.unwrap_or_default(),
        };

        let store = api.post(&["machines"]).query(&query).body(text.clone());
        let mut response: Map<String, Value> = store.fetch()?;
        if !api.node.json {
            print_text(&format!("Stored saga definition {name}.\n"));
        }

        let check = api.post(&["check"]).query(&query).body(text).fetch();
        let findings = match check {
            Ok(SagaCheck { findings, .. }) => Some(findings),
            Err(error) => {
                eprintln!("warning: saga definition {name} is stored, but not checked: {error}");
                None
            }
        };
        response.insert("findings".to_owned(), json!(findings));
        let findings = findings.unwrap_or_default();
        api.node
            .print(&response.into(), || format_findings(&file, &findings));

        if findings.iter().any(|finding| finding.severity == "error") {
            let problem = if can_lose_money(api, &query.tenant, &name) {
                "can lose money"
            } else {
                "has errors"
            };
            eprintln!(
                "warning: saga definition {name} {problem}, and new sagas use it; store a \
                 corrected version"
            );
        }
        Ok(())
    }
}

/// Returns true if the node lists the definition as one that can lose money. Findings alone do not
/// show that, because a definition that moves no money can also have errors.
fn can_lose_money(api: Api<'_>, tenant: &str, name: &str) -> bool {
    let query = ListQuery {
        contains: name.to_owned(),
        ..ListQuery::default()
    };
    let list = api.get(&["machines"]).query(&query).fetch::<MachineList>();
    let mut machines = list.into_iter().flat_map(|list| list.machines);
    machines
        .any(|listed| listed.tenant == tenant && listed.name == name && !listed.errors.is_empty())
}

/// Formats findings like `diwan saga check`.
fn format_findings(file: &str, findings: &[SagaFinding]) -> String {
    let mut text = String::new();
    for finding in findings {
        let SagaFinding {
            severity,
            rule,
            message,
            ..
        } = finding;
        let start = finding.line.zip(finding.column);
        let position = start.map_or(String::new(), |(line, column)| format!(":{line}:{column}"));

        let _ = writeln!(text, "{file}{position}: {severity}[{rule}]: {message}");
        if !finding.path.is_empty() {
            let _ = writeln!(text, "    {}", finding.path.join(" > "));
        }
    }
    text
}

//! `diwan saga signal`.

use clap::Args;
use diwan_wire_admin::saga::{SagaNameKind, SagaSignalOutcome, SagaSignalQuery, SagaSignalReceipt};
use serde::de::IgnoredAny;

use crate::Result;
use crate::api::Api;

#[derive(Args)]
pub(super) struct Signal {
    /// Saga ID or business key
    id: String,
    /// Signal for which a Wait state of the definition waits
    name: String,
    /// Value as JSON, at most 64 KiB; the default is null
    #[arg(value_parser = validate_json, allow_negative_numbers = true)]
    value: Option<String>,
    /// Treat the first argument only as a business key, also if another saga has it as its ID
    #[arg(long)]
    business_key: bool,
    /// Seata tenant ID of the business key
    #[arg(long)]
    tenant: Option<String>,
}

impl Signal {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let id = &self.id;
        let name = &self.name;
        let query = SagaSignalQuery {
            by: self.business_key.then_some(SagaNameKind::BusinessKey),
            tenant: self.tenant.unwrap_or_default(),
        };

        let request = api.post(&["sagas", id, "signals", name]).query(&query);
        let value = self.value.unwrap_or_default();
        request
            .body(value)
            .print(|SagaSignalReceipt { outcome }| match outcome {
                SagaSignalOutcome::Delivered => format!("Delivered signal {name} to saga {id}.\n"),
                SagaSignalOutcome::Kept => {
                    format!("Kept signal {name} until saga {id} waits for it.\n")
                }
                SagaSignalOutcome::Repeated => {
                    format!("Saga {id} has already accepted signal {name} with this value.\n")
                }
            })
    }
}

/// Returns the text unchanged if it is JSON. Parsing and printing it would round its numbers.
fn validate_json(text: &str) -> std::result::Result<String, String> {
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!(
            "invalid JSON: {error}; a string needs double quotes, as in '\"yes\"'"
        )),
    }
}

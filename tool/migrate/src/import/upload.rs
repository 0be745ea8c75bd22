//! Sending a source to the admin API, in batches of bounded size.

use std::path::Path;
use std::time::Duration;

use diwan_app_admin_client::{Address, Request};
use diwan_core_auth::verify_password;
use diwan_core_http::Method;
use diwan_core_terminal::{progress, replace_control_chars};
use diwan_wire_admin::config::{
    AccountImport, AccountImportReport, ConfigImport, ConfigImportQuery, ConfigImportReport,
    ImportedItem, ImportedNamespace,
};
use diwan_wire_admin::namespaces::TransferStatus;
use diwan_wire_admin::proposals::ProposeQuery;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::source::Source;
use super::summary::ImportSummary;
use crate::Error;

/// A batch is sent when it has this many releases or namespaces.
const BATCH_LENGTH_MAX: usize = 250;
/// A batch is sent when it has this much content.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Source: alibaba/nacos:distribution/conf/mysql-schema.sql, up to release 2.3
const DEFAULT_PASSWORD: &str = "nacos";

/// One pass over a source.
pub(super) struct Upload<'a> {
    pub(super) admin: &'a Address,
    pub(super) timeout: Duration,
    pub(super) path: &'a Path,
    pub(super) query: ConfigImportQuery,
    pub(super) proposal: &'a ProposeQuery,
    pub(super) summary: ImportSummary,
}

#[derive(Default)]
struct Batch {
    items: Vec<ImportedItem>,
    /// The name of each item, and the text that refers to it in messages.
    labels: Vec<(String, String)>,
    release_count: usize,
    bytes: usize,
}

impl Upload<'_> {
    async fn post<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let request = Request::new(Method::POST, "/config/v1/import", &[route])
            .query(&self.query)
            .query(self.proposal)
            .body(serde_json::to_string(body).unwrap_or_default());
        let reply = request.fetch(self.admin, self.timeout).await?;

        serde_json::from_value(reply.body).map_err(|error| {
            diwan_app_admin_client::Error::InvalidResponse(self.admin.clone(), error.to_string())
                .into()
        })
    }

    /// Sends the whole source, and records the outcomes in the summary.
    pub(super) async fn send(&mut self, source: &mut Source) -> Result<(), Error> {
        self.summary.left_behind.clone_from(&source.omissions);
        for namespaces in source.namespaces.chunks(BATCH_LENGTH_MAX) {
            self.send_namespaces(namespaces).await?;
        }
        self.send_items(source).await?;

        if !source.accounts.users.is_empty() || !source.accounts.roles.is_empty() {
            self.send_accounts(&source.accounts).await?;
        }
        Ok(())
    }

    async fn send_namespaces(&mut self, namespaces: &[ImportedNamespace]) -> Result<(), Error> {
        let body = ConfigImport {
            namespaces: namespaces.to_vec(),
            items: Vec::new(),
        };
        let report: ConfigImportReport = self.post("items", &body).await?;

        for (namespace, outcome) in namespaces.iter().zip(report.namespaces) {
            self.summary.namespaces += usize::from(outcome.written);
            self.summary
                .add_problems(&format!("namespace {}", namespace.id), &outcome);
        }
        Ok(())
    }

    async fn send_items(&mut self, source: &mut Source) -> Result<(), Error> {
        let label = if self.query.dry_run {
            "Checking"
        } else {
            "Importing"
        };
        let bar = progress::start_item_bar(label, source.item_count);
        let mut batch = Batch::default();

        for index in bar.wrap_iter(0..source.item_count) {
            let entry = (source.read_item)(index)
                .map_err(|error| Error::ImportSource(self.path.to_owned(), error))?;
            let item = entry.item;
            let name = format!("{}/{}/{}", item.namespace, item.group, item.data_id);
            let subject = entry
                .line
                .map_or(name.clone(), |line| format!("{name} (line {line})"));

            if let Some(error) = entry.error {
                self.summary.add_invalid(&subject, &error);
                continue;
            }
            self.summary.add_omissions(&subject, &entry.omissions);
            if let Some(warning) = entry.warning {
                self.summary
                    .warnings
                    .push(replace_control_chars(&format!("{subject}: {warning}")));
            }

            let grays = item.grays.iter().map(|gray| &gray.release);
            for release in item.live.iter().chain(&item.earlier).chain(grays) {
                batch.release_count += 1;
                batch.bytes += release.content.len();
            }
            batch.items.push(item);
            batch.labels.push((name, subject));

            if batch.release_count.max(batch.items.len()) >= BATCH_LENGTH_MAX
                || batch.bytes >= BATCH_BYTES_MAX
            {
                self.send_batch(std::mem::take(&mut batch)).await?;
            }
        }
        self.send_batch(batch).await
    }

    async fn send_batch(&mut self, batch: Batch) -> Result<(), Error> {
        let body = ConfigImport {
            namespaces: Vec::new(),
            items: batch.items,
        };
        let report: ConfigImportReport = self.post("items", &body).await?;

        for ((name, subject), outcome) in batch.labels.into_iter().zip(report.items) {
            self.summary.add_item(name, &subject, &outcome);
        }
        Ok(())
    }

    async fn send_accounts(&mut self, accounts: &AccountImport) -> Result<(), Error> {
        let report: AccountImportReport = self.post("accounts", accounts).await?;
        let summary = &mut self.summary;

        for (user, outcome) in accounts.users.iter().zip(report.users) {
            let name = replace_control_chars(&user.name);
            summary.users += usize::from(outcome.written);
            summary.add_problems(&format!("user {name}"), &outcome);

            // The check is slow, and the summary of a preliminary pass is not printed.
            let is_printed = self.query.dry_run == summary.dry_run;
            let is_stored = outcome.written || outcome.status == TransferStatus::Same;
            if is_printed && is_stored && verify_password(&user.password_hash, DEFAULT_PASSWORD) {
                let advice = if user.admin {
                    format!(
                        " and administers the whole cluster; run `diwan user put {name} --role admin`"
                    )
                } else {
                    format!("; run `diwan config user put {name}`")
                };
                summary.warnings.push(format!(
                    "user {name} has Nacos' default password{advice} to change it"
                ));
            }
        }

        for (role, outcome) in accounts.roles.iter().zip(report.roles) {
            summary.roles += usize::from(outcome.written);
            summary.permissions += outcome.parts_written;
            summary.add_problems(&format!("role {}", role.name), &outcome);
        }
        Ok(())
    }
}

//! `diwan config import` and `diwan config export`: the zip files of the Nacos console.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use diwan_core_terminal::{format_count, progress};
use diwan_service_config::api::{NAMESPACES_GROUP, export_format};
use diwan_wire_admin::config::{
    ConfigImport, ConfigImportQuery, ConfigImportReport, ImportedItem, ImportedRelease,
};
use serde_json::json;

use super::{namespace_items, path};
use crate::Result;
use crate::api::Api;

#[derive(Args)]
pub(super) struct Archive {
    /// Zip file in the export format of the Nacos console
    file: PathBuf,
    /// Namespace of the configurations
    #[arg(long, default_value = "public")]
    namespace: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Existing {
    /// Import nothing
    Abort,
    /// Keep the existing content
    Skip,
    /// Publish the content of the file
    Overwrite,
}

fn import_items(
    api: Api<'_>,
    items: Vec<ImportedItem>,
    dry_run: bool,
) -> Result<ConfigImportReport> {
    let query = ConfigImportQuery {
        overwrite: true,
        dry_run,
    };
    let body = ConfigImport {
        items,
        ..ConfigImport::default()
    };
    api.post(&["import", "items"])
        .query(&query)
        .json(&body)
        .fetch()
}

impl Archive {
    /// Publishes the configurations of the zip file. Nothing is published if one of them is
    /// invalid, or if one already exists and `policy` is [`Existing::Abort`].
    pub(super) fn import(&self, api: Api<'_>, policy: Existing) -> Result {
        let namespace = &self.namespace;
        let mut entries = self.read_valid_entries(api)?;

        let name = |item: &export_format::ExportEntry| {
            format!("{namespace}/{}/{}", item.group, item.data_id)
        };
        let stored_names = BTreeSet::from_iter(
            namespace_items(api, namespace)?
                .into_iter()
                .map(|item| item.name),
        );
        let existing = Vec::from_iter(
            entries
                .iter()
                .map(name)
                .filter(|item| stored_names.contains(item)),
        );
        if policy == Existing::Abort && !existing.is_empty() {
            return Err(format!(
                "nothing was imported, because these configurations already exist: {}; use \
                 --existing skip or --existing overwrite",
                existing.join(", ")
            )
            .into());
        }

        entries.retain(|entry| policy != Existing::Skip || !stored_names.contains(&name(entry)));
        let published = entries.len();
        let bar = progress::start_item_bar("Importing", published);
        for (done, entry) in entries.into_iter().enumerate() {
            let name = name(&entry);
            let live = ImportedRelease {
                content: entry.content,
                about: entry.about,
                ..ImportedRelease::default()
            };
            let item = ImportedItem {
                namespace: namespace.clone(),
                group: entry.group,
                data_id: entry.data_id,
                live: Some(live),
                ..ImportedItem::default()
            };
            let result = import_items(api, vec![item], false);
            result.map_err(|error| format!("{name}: {error} (imported {done} of {published})"))?;
            bar.inc(1);
        }
        drop(bar);

        api.node.print(
            &json!({ "published": published, "existing": existing }),
            || {
                let published = format_count(published, "configuration");
                let existing = existing.len();
                format!(
                    "Imported {published} into namespace {namespace}; {existing} already existed.\n"
                )
            },
        );
        Ok(())
    }

    /// Reads the entries of the zip file. Fails if the node would reject any of them.
    fn read_valid_entries(&self, api: Api<'_>) -> Result<Vec<export_format::ExportEntry>> {
        let file = self.file.display();
        let namespace = &self.namespace;
        let bytes = std::fs::read(&self.file).map_err(|error| format!("{file}: {error}"))?;
        let export = export_format::read_export(&bytes, export_format::BYTES_MAX);
        let export = export.map_err(|error| format!("{file}: {error}"))?;

        for name in &export.skipped {
            eprintln!("note: skipped {name}, which is not a configuration");
        }

        let unreadable = export.not_utf8.iter();
        let mut rejected = Vec::from_iter(
            unreadable.map(|(group, id)| format!("{group}/{id}: {}", export_format::NOT_UTF8)),
        );
        for entry in &export.entries {
            let live = ImportedRelease {
                content: entry.content.clone(),
                about: entry.about.clone(),
                ..ImportedRelease::default()
            };
            let item = ImportedItem {
                namespace: namespace.clone(),
                group: entry.group.clone(),
                data_id: entry.data_id.clone(),
                live: Some(live),
                ..ImportedItem::default()
            };
            for outcome in import_items(api, vec![item], true)?.items {
                let name = format!("{}/{}", entry.group, entry.data_id);
                rejected.extend(outcome.error.map(|error| format!("{name}: {error}")));
                if let Some(warning) = outcome.warning {
                    eprintln!("warning: {name}: {warning}");
                }
            }
        }
        if !rejected.is_empty() {
            return Err(format!(
                "nothing was imported from {file}:\n  {}",
                rejected.join("\n  ")
            )
            .into());
        }

        Ok(export.entries)
    }

    pub(super) fn export(&self, api: Api<'_>) -> Result {
        let file = self.file.display();
        let namespace = &self.namespace;
        let mut items = namespace_items(api, namespace)?;
        items.retain(|item| item.live.is_some() && item.group != NAMESPACES_GROUP);
        let written = items.len();

        for item in progress::start_item_bar("Exporting", written).wrap_iter(items.iter_mut()) {
            *item = api.get(&path(&item.name)).fetch()?;
        }

        std::fs::write(&self.file, export_format::write_export(items)?)
            .map_err(|error| format!("{file}: {error}"))?;
        api.node.print(&json!({ "written": written }), || {
            let written = format_count(written, "configuration");
            format!("Exported {written} of namespace {namespace} to {file}.\n")
        });
        Ok(())
    }
}

//! `diwan config export`, and `diwan config import`, whose logic is in `diwan-tool-migrate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use diwan_core_terminal::{format_count, progress};
use diwan_service_config::api::{NAMESPACES_GROUP, export_format};
use diwan_wire_admin::namespaces::ConflictPolicy;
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

impl From<Existing> for ConflictPolicy {
    fn from(existing: Existing) -> Self {
        match existing {
            Existing::Abort => Self::Abort,
            Existing::Skip => Self::Skip,
            Existing::Overwrite => Self::Overwrite,
        }
    }
}

#[cfg(feature = "migrate")]
#[derive(Args)]
pub(super) struct Import {
    #[command(flatten)]
    arguments: diwan_tool_migrate::ImportArguments,
    /// Action to take if a configuration already exists; an existing user is never changed
    #[arg(long, value_enum, default_value = "abort")]
    existing: Existing,
}

#[cfg(feature = "migrate")]
impl Import {
    pub(super) fn run(
        &self,
        node: &crate::options::Node,
        propose: &diwan_wire_admin::proposals::ProposeQuery,
    ) -> Result {
        let timeout = std::time::Duration::from_millis(node.request_timeout);
        let import = self
            .arguments
            .execute(self.existing.into(), propose, &node.admin, timeout);
        let summary = crate::block_on(import)??;

        for warning in &summary.warnings {
            eprintln!("warning: {warning}");
        }
        node.print(&json!(summary), || summary.to_string());
        Ok(())
    }
}

impl Archive {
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

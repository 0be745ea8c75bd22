//! `diwan config import` and `diwan config export`: the zip files of the Nacos console.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use diwan_admin::Revision;
use diwan_admin::config::PublishRequest;
use diwan_config::api::export_format;
use diwan_terminal::{plural, progress};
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

impl Archive {
    pub(super) fn import(&self, api: Api<'_>, policy: Existing) -> Result {
        let (file, into) = (self.file.display(), &self.namespace);
        let bytes = std::fs::read(&self.file).map_err(|error| format!("{file}: {error}"))?;
        let entries = export_format::read(&bytes, export_format::BYTES_MAX);
        let mut entries = entries.map_err(|error| format!("{file}: {error}"))?;
        let name = |it: &export_format::Entry| format!("{into}/{}/{}", it.group, it.data_id);
        let stored = BTreeSet::from_iter(namespace_items(api, into)?.into_iter().map(|it| it.name));
        let existing = Vec::from_iter(entries.iter().map(name).filter(|it| stored.contains(it)));
        if policy == Existing::Abort && !existing.is_empty() {
            return Err(format!(
                "nothing was imported, because these configurations already exist: {}; use \
                 --existing skip or --existing overwrite",
                existing.join(", ")
            )
            .into());
        }
        entries.retain(|entry| policy != Existing::Skip || !stored.contains(&name(entry)));
        let published = entries.len();
        let bar = progress::items("Importing", published);
        for (done, entry) in entries.into_iter().enumerate() {
            let (name, content, about) = (name(&entry), entry.content, entry.about);
            let release = PublishRequest {
                content,
                about,
                ..PublishRequest::default()
            };
            let result = api.put(&path(&name)).json(&release).fetch::<Revision>();
            result.map_err(|why| format!("{name}: {why} (imported {done} of {published})"))?;
            bar.inc(1);
        }
        drop(bar);
        api.node.print(
            &json!({ "published": published, "existing": existing }),
            || {
                let (published, existing) = (plural(published, "configuration"), existing.len());
                format!("Imported {published} into namespace {into}; {existing} already existed.\n")
            },
        );
        Ok(())
    }

    pub(super) fn export(&self, api: Api<'_>) -> Result {
        let (file, namespace) = (self.file.display(), &self.namespace);
        let mut items = namespace_items(api, namespace)?;
        items.retain(|item| item.live.is_some());
        let written = items.len();
        for item in progress::items("Exporting", written).wrap_iter(items.iter_mut()) {
            *item = api.get(&path(&item.name)).fetch()?;
        }
        std::fs::write(&self.file, export_format::write(items)?)
            .map_err(|error| format!("{file}: {error}"))?;
        api.node.print(&json!({ "written": written }), || {
            let written = plural(written, "configuration");
            format!("Exported {written} of namespace {namespace} to {file}.\n")
        });
        Ok(())
    }
}

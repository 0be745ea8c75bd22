//! The creation of a configuration together with the history that it had on another server.

use std::sync::Arc;

use diwan_storage_service_host::{Context, Output};
use serde::{Deserialize, Serialize};

use super::configs::replace_live_release;
use super::{About, CommandResult, Configs, Deletion, Item, Key, Rejection, Release, md5_of};

/// A request to create a configuration. It fails if the configuration has ever existed, so clients
/// never see one of the old values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub key: Key,
    /// The releases, oldest first. The last one becomes live unless it was deleted.
    pub releases: Vec<PastRelease>,
}

/// A release that was published on another server. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRelease {
    pub about: About,
    /// Time of publication. The default is the time of the import.
    pub at_ms: Option<u64>,
    /// Time at which the configuration was deleted, if that happened while this release was live.
    pub deleted_at_ms: Option<u64>,
    /// The log stores the content unescaped after the JSON part of the entry.
    #[serde(skip, default = "super::release::empty")]
    pub content: Arc<str>,
}

impl Configs {
    pub(super) fn import(
        &mut self,
        context: Context,
        Import { key, releases }: Import,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if let Some(item) = self.items.get(&key) {
            let md5 = item.live.as_ref().map(|live| live.md5.clone());
            return Err(Rejection::Changed(md5.unwrap_or_default()));
        }

        if let Some(live) = releases.last().filter(|last| last.deleted_at_ms.is_none()) {
            self.secrets.check_content(&key, &live.content)?;
        }

        // The other server's times have no zone, so they can appear to be in the future.
        let now_ms = context.date_ms();
        let mut item = Item::default();
        for past in releases {
            self.revision += 1;
            item.newest += 1;
            let md5 = md5_of(&past.content);
            let identical = item.releases().find(|kept| kept.content == past.content);
            let mut release = Release {
                number: item.newest,
                revision: self.revision,
                at_ms: past.at_ms.map_or(now_ms, |at_ms| at_ms.min(now_ms)),
                md5,
                about: past.about,
                deletion: None,
                content: identical.map_or(past.content, |kept| kept.content.clone()),
            };

            if let Some(at_ms) = past.deleted_at_ms {
                self.revision += 1;
                release.deletion = Some(Deletion {
                    revision: self.revision,
                    at_ms: at_ms.min(now_ms),
                });
            }

            replace_live_release(&key, &mut item, Some(release), output);
            if past.deleted_at_ms.is_some() {
                replace_live_release(&key, &mut item, None, output);
            }
        }

        item.revision = self.revision;
        if item.live.is_none() {
            self.removed.push_back((item.newest, key.clone()));
        }
        Arc::make_mut(&mut self.items).insert(key.clone(), Arc::new(item));

        output.event(key);
        self.evict_deleted_items();
        Ok(self.revision)
    }
}

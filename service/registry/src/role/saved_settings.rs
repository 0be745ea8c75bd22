//! A copy of the settings in the data directory, for a start without a leader.
//!
//! Such a node does not know which entries of its log are committed, so it has only the settings of
//! its last snapshot. Without the copy, it would serve lists that lack the persistent instances,
//! ignore drains and edits, and accept registrations that need an access key.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_storage_service_host::Host;
use tokio::time::Instant;

use crate::settings::{Settings, SettingsTable, StoredSetting};

/// Maximum wait for a leader if there is a copy. A node without a majority must still serve.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a save, as a multiple of its duration. It limits the load of a large table.
const PAUSE_FACTOR: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until `settings` are current or come from the copy at `path`, and then maintains the copy.
pub(super) async fn load_and_keep_saving(
    path: PathBuf,
    settings: Settings,
    host: Host<SettingsTable>,
) {
    let mut is_current = host.read_barrier(LEADER_TIMEOUT).await;
    if !is_current {
        if let Some(saved) = diwan_storage_state_file::load::<Vec<StoredSetting>>(&path) {
            tracing::warn!(
                "starting the registry with the settings from before the restart: its log has no leader"
            );
            settings.use_saved(saved);
        } else {
            tracing::warn!("the registry is waiting for its log to elect a leader");
            until_current(&host).await;
            is_current = true;
        }
    }

    diwan_core_cold::spawn(async move {
        if !is_current {
            until_current(&host).await;
            settings.discard_saved();
        }
        save_on_change(&path, &settings).await;
    });
}

async fn until_current(host: &Host<SettingsTable>) {
    while !host.read_barrier(LEADER_TIMEOUT).await {}
}

async fn save_on_change(path: &Path, settings: &Settings) {
    loop {
        let started = Instant::now();
        if let Err(error) = save(path, settings).await {
            tracing::warn!(path = %path.display(), %error, "cannot save the registry's settings; will retry");
            // An outdated copy could admit a deleted access key.
            if let Err(error) = std::fs::remove_file(path)
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "cannot delete an outdated file");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        }

        tokio::time::sleep(SAVE_INTERVAL_MIN.max(started.elapsed() * PAUSE_FACTOR)).await;
        settings.changed().await;
    }
}

async fn save(path: &Path, settings: &Settings) -> std::io::Result<()> {
    let path = path.to_owned();
    let settings = settings.clone();
    let write = move || diwan_storage_state_file::write(&path, &settings.to_stored());
    tokio::task::spawn_blocking(write).await?
}

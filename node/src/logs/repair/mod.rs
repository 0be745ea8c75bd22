//! Starts the search for damaged files. The runtime covers the logs, and this module covers the
//! archives and the telemetry stores.

mod archives;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use diwan_service_role::Storage;
use diwan_storage_runtime::{Damage, DamageKind, NodeHandle, ScrubOptions};

use crate::settings;

/// Time for which a starting node waits for a member to supply a snapshot that it has lost.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks for files that a store has set aside.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn scrub_options(settings: &settings::Storage) -> ScrubOptions {
    let interval = Duration::from_secs(settings.scrub_interval_s);
    ScrubOptions {
        interval: (!interval.is_zero()).then_some(interval),
        bytes_per_second: settings.scrub_bytes_per_second,
    }
}

pub(crate) fn start_damage_detection(
    node: &diwan_service_role::Node,
    handle: &NodeHandle,
    storage: &Storage,
    options: ScrubOptions,
) -> io::Result<()> {
    let archives = storage.archives.lock().clone();
    archives::start_archive_repair(node, handle, archives, options.interval);

    for store in ["metrics", "observe"] {
        diwan_core_cold::spawn(watch_telemetry(
            handle.clone(),
            store,
            storage.data.join(store),
        ));
    }
    handle.start_scrub(options)
}

/// Reports the files that a telemetry store has lost or set aside, until an operator accepts that.
async fn watch_telemetry(node: NodeHandle, store: &'static str, directory: PathBuf) {
    let mut reported: Vec<(PathBuf, &str)> = Vec::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let directory = directory.clone();
        let track =
            move || diwan_storage_spool::track_files(&directory, &["wal", "block", "spans"]);
        let damaged = tokio::task::spawn_blocking(track).await.unwrap_or_default();

        for (deleted, _) in reported.iter().filter(|item| !damaged.contains(item)) {
            node.damage_list().dismiss(deleted);
        }
        for (file, problem) in &damaged {
            node.damage_list().report(&Damage {
                owner: store.to_owned(),
                file: file.clone(),
                kind: DamageKind::Telemetry,
                problem: (*problem).to_owned(),
            });
        }
        reported = damaged;
    }
}

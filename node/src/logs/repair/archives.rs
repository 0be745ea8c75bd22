//! Verifies the archives, and copies the records of a damaged one from the other members.
//!
//! Each member has only the records of the entries that it applied itself, so a repair merges the
//! archives of all of them. A standby does the same after it has installed a snapshot.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_storage_archive::{Archive, ArchiveError, Position};
use diwan_storage_backup::{decode_records, encode_records};
use diwan_storage_raft::PeerParseError;
use diwan_storage_runtime::{Damage, DamageKind, NodeHandle, ServiceError};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinError, spawn_blocking};

use super::CHECK_INTERVAL;

/// Frame class of a [`PageRequest`]. The response has the records, and is empty after the last.
const READ_ARCHIVE: &str = "diwan.ReadArchive";
/// The response of a member whose own archive is damaged. No list of records has this encoding.
const DAMAGED_RESPONSE: &[u8] = b"damaged";
const PAGE_BYTES: usize = 1 << 20;
/// Timeout of a request. The member verifies its archive before it returns the first page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct PageRequest {
    log: String,
    /// The requester's progress, unless the log is in an external store.
    progress: Option<LogProgress>,
    /// Log index and number of the last record of the previous page.
    after: Option<(u64, u32)>,
}

#[derive(Serialize, Deserialize)]
struct LogProgress {
    cluster_id: Option<u64>,
    cluster_suffix: String,
    applied: u64,
}

#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("the member's archive is also damaged")]
    AlsoDamaged,
    #[error("the member has sent invalid records")]
    InvalidRecords,
    #[error(transparent)]
    Member(#[from] PeerParseError),
    #[error(transparent)]
    Encoding(#[from] serde_json::Error),
    #[error(transparent)]
    Request(#[from] ServiceError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
}

pub(super) fn start_archive_repair(
    node: &diwan_service_role::Node,
    handle: &NodeHandle,
    archives: Vec<(String, Archive)>,
    scrub_interval: Option<Duration>,
) {
    for log in crate::roles::all_logs() {
        if let Some((_, archive)) = archives.iter().find(|(name, _)| name == log) {
            let watcher = ArchiveWatcher {
                node: node.clone(),
                handle: handle.clone(),
                log,
                archive: archive.clone(),
                reported: None,
                copied_members: BTreeSet::new(),
                installed_snapshots: 0,
            };
            diwan_core_cold::spawn(watcher.run(scrub_interval));
        }
    }

    let handle = handle.clone();
    node.serve_nodes(READ_ARCHIVE, move |request| {
        read_page(handle.clone(), archives.clone(), request)
    });
}

async fn log_progress(node: &NodeHandle, log: &str) -> Option<LogProgress> {
    let name = log.to_owned();
    let status = node.of(log).query(move |node| node.status(&name)).await??;
    Some(LogProgress {
        cluster_id: status.cluster_id.map(|id| id.random),
        cluster_suffix: node.cluster_suffix().await?,
        applied: status.applied,
    })
}

async fn read_page(
    node: NodeHandle,
    archives: Vec<(String, Archive)>,
    request: Bytes,
) -> Option<Bytes> {
    let request: PageRequest = serde_json::from_slice(&request).ok()?;
    let (_, archive) = archives.into_iter().find(|(log, _)| *log == request.log)?;
    if let Some(wanted) = &request.progress {
        let own_progress = log_progress(&node, &request.log).await?;
        let shares_history = own_progress.cluster_id == wanted.cluster_id
            && own_progress.cluster_suffix == wanted.cluster_suffix;
        if !shares_history || own_progress.applied < wanted.applied {
            return None;
        }
    }

    let read = move || {
        if request.after.is_none() && archive.damaged_file().is_none() {
            archive.verify().ok()?;
        }

        // The requester adds the later records itself when it applies their entries.
        let last = request
            .progress
            .map_or(u64::MAX, |progress| progress.applied);
        let after = request
            .after
            .map(|(index, number)| Position { index, number });
        let records = archive.read_after(after, last, PAGE_BYTES).ok()?;

        Some(match archive.damaged_file() {
            Some(_) => Bytes::from_static(DAMAGED_RESPONSE),
            None => encode_records(records),
        })
    };
    spawn_blocking(read).await.ok()?
}

/// The task that verifies and repairs one archive.
struct ArchiveWatcher {
    node: diwan_service_role::Node,
    handle: NodeHandle,
    log: &'static str,
    archive: Archive,
    /// The damaged file that this task has reported.
    reported: Option<PathBuf>,
    /// The members whose records the current repair has copied.
    copied_members: BTreeSet<String>,
    /// The number of snapshots that this process had installed at the last check.
    installed_snapshots: u64,
}

impl ArchiveWatcher {
    async fn run(mut self, scrub_interval: Option<Duration>) {
        // The archive is verified when it is opened.
        let mut verified_at = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_scrub_due =
                scrub_interval.is_some_and(|interval| verified_at.elapsed() >= interval);
            if is_scrub_due {
                verified_at = Instant::now();
            }

            if let Err(error) = self.verify_and_repair(is_scrub_due).await {
                tracing::warn!(log = self.log, %error, "cannot verify or repair an archive");
            }
            if let Err(error) = self.copy_records_before_snapshot().await {
                tracing::warn!(log = self.log, %error, "cannot complete the standby's archive");
            }
        }
    }

    /// A snapshot has no archived records, such as a configuration's history. A standby may become
    /// the only site, so it copies them. A marker file continues that after a restart.
    async fn copy_records_before_snapshot(&mut self) -> Result<(), RepairError> {
        let log = self.log;
        let host = self.handle.of(log);
        let status = host.query(move |node| Some((node.status(log)?, node.id().clone())));
        let Some((status, own_id)) = status.await.flatten() else {
            return Ok(());
        };

        let marker = self.node.data.join(format!(".archive-{log}.incomplete"));
        let installed = status.counters.snapshots_installed;
        if installed != self.installed_snapshots && status.configuration.contains(&own_id) {
            if !status.configuration.votes(&own_id) {
                std::fs::write(&marker, "")?;
                self.copied_members.clear();
            }
            self.installed_snapshots = installed;
        }

        if !marker.exists() || self.reported.is_some() {
            return Ok(());
        }

        // After a takeover by a single standby, no other node has the records.
        let is_alone = status.configuration.members() == [own_id];
        if is_alone || self.copy_from_members().await {
            self.copied_members.clear();
            std::fs::remove_file(&marker)?;
        }
        Ok(())
    }

    async fn verify_and_repair(&mut self, is_scrub_due: bool) -> Result<(), RepairError> {
        let archive = self.archive.clone();
        let inspect = move || {
            if is_scrub_due || !archive.path().exists() {
                archive.verify()?;
            }
            Ok::<_, ArchiveError>(archive.damaged_file())
        };
        let Some(file) = spawn_blocking(inspect).await?? else {
            if let Some(deleted) = self.reported.take() {
                self.handle.damage_list().dismiss(&deleted);
                self.copied_members.clear();
            }
            return Ok(());
        };

        self.reported = Some(file.clone());
        self.handle.damage_list().report(&Damage {
            owner: self.log.to_owned(),
            file: file.clone(),
            kind: DamageKind::Archive,
            problem: "the archive was corrupt or missing, so it lacks earlier records".to_owned(),
        });

        if self.copy_from_members().await {
            self.copied_members.clear();
            let archive = self.archive.clone();
            spawn_blocking(move || archive.mark_repaired()).await??;
            self.handle.damage_list().mark_repaired(&file);
        }
        Ok(())
    }

    /// Returns whether all intact archives of the other voters have been copied, and at least one
    /// of any member.
    async fn copy_from_members(&mut self) -> bool {
        let voters = self.node.cluster.voters(self.log).await;

        let mut is_complete = true;
        for member in self.node.cluster.members(self.log).await {
            if member == self.node.name || self.copied_members.contains(&member) {
                continue;
            }

            match self.copy_from(&member).await {
                Ok(()) => drop(self.copied_members.insert(member)),
                Err(RepairError::AlsoDamaged) => {}
                Err(error) => {
                    tracing::debug!(log = self.log, member, %error, "cannot copy a member's archive");
                    is_complete &= !voters.contains(&member);
                }
            }
        }
        is_complete && !self.copied_members.is_empty()
    }

    async fn copy_from(&self, member: &str) -> Result<(), RepairError> {
        let mut request = PageRequest {
            log: self.log.to_owned(),
            progress: log_progress(&self.handle, self.log).await,
            after: None,
        };

        loop {
            let content = serde_json::to_vec(&request)?.into();
            let page = self
                .handle
                .call(member.parse()?, READ_ARCHIVE, content, PAGE_TIMEOUT)
                .await?;
            if page == DAMAGED_RESPONSE {
                return Err(RepairError::AlsoDamaged);
            }

            let records = decode_records(page).ok_or(RepairError::InvalidRecords)?;
            let Some(last) = records.last() else {
                return Ok(());
            };
            request.after = Some((last.place.index, last.place.number));

            let archive = self.archive.clone();
            spawn_blocking(move || archive.merge(&records)).await??;
        }
    }
}

//! Repairs the snapshots of a node before its groups start.
//!
//! A group can start from any snapshot that does not end before the start of its log, because all
//! snapshots hold committed state. Its term, its vote and its entries are kept.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use diwan_storage_raft::{Configuration, ErrorCode, LogId, PeerId, SnapshotMeta, Start};
use diwan_storage_replica::{store, wire};
use diwan_storage_wal::{OsFile, Reader, Recovery};
use diwan_wire_jraft::{GetFileRequest, Message, SNAPSHOT_META_FILE, SnapshotFiles};
use prost::Message as _;

use super::checksum::describe_damage;
use super::damage::{Damage, DamageKind, DamageList};
use super::protocol::{CopyRequest, CopyResponse, OPEN_COPY_CLASS, OPEN_TIMEOUT};
use crate::cli_client::{CliClient, CliError};
use crate::error::{FetchError, StartError};
use crate::group::GroupOptions;
use crate::peers::node_of;
use crate::service::ServiceError;
use crate::snapshot::{self, DATA_FILE, DataFile, SnapshotSource};
use crate::start::{NodeOptions, group_id};

const CHUNK_BYTES: i64 = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The stored data of a group that has not started yet.
pub(crate) struct StoredGroup<'a> {
    pub(crate) options: &'a GroupOptions,
    pub(crate) cluster_suffix: &'a str,
    pub(crate) directory: PathBuf,
    pub(crate) reader: Reader<OsFile>,
    pub(crate) recovery: &'a Recovery,
}

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("it has no suitable snapshot")]
    NoCopy,
    #[error("invalid response: {0}")]
    Response(#[from] prost::DecodeError),
    #[error(transparent)]
    Request(#[from] ServiceError),
    #[error(transparent)]
    Chunk(#[from] CliError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Deletes damaged snapshots, and downloads one for each group that cannot start without it. A
/// group that cannot be repaired is left unchanged, so that loading it reports the damage.
pub(crate) fn repair_snapshots(
    options: &NodeOptions,
    groups: &[StoredGroup<'_>],
    damage: &DamageList,
) -> Result<(), StartError> {
    let Some(timeout) = options.snapshot_repair_timeout else {
        return Ok(());
    };

    for group in groups.iter().filter(|group| !group.options.snapshot_files) {
        let start_error = |error| StartError::Io {
            what: format!(
                "cannot replace the corrupt or missing snapshot in {}",
                group.directory.display()
            ),
            error,
        };
        let (newest_intact, mut damaged) = group.verify_snapshots(damage).map_err(start_error)?;

        // Without a snapshot that reaches the start of the log, the state cannot be rebuilt.
        if newest_intact < group.compacted_id().index {
            let mut members: BTreeSet<_> = groups.iter().flat_map(StoredGroup::members).collect();
            members.remove(&node_of(&options.id));
            if members.is_empty() {
                return Ok(());
            }

            tracing::warn!(
                group = group.options.name,
                "the snapshot is corrupt or missing; requesting one from the other members"
            );
            let index = group
                .download(options, &members, timeout)
                .map_err(start_error)?;
            // The download has replaced a missing snapshot, or a damaged one with the same index.
            if damaged.is_empty() || damaged.remove(&index) {
                damage.mark_repaired(&snapshot::snapshot_path(&group.directory, index));
            }
        }

        for index in damaged {
            snapshot::remove_snapshot(&group.directory, index).map_err(start_error)?;
            damage.mark_repaired(&snapshot::snapshot_path(&group.directory, index));
        }
    }
    Ok(())
}

/// Lists the snapshot after which the log of a group that keeps its entries starts, even if it is
/// missing. The running node then replaces it, and offers no later snapshot in its place.
pub(crate) fn add_missing_base(start: &Start, older: &mut Vec<SnapshotMeta>) {
    let Some(newest) = &start.snapshot else {
        return;
    };
    let compacted = start.log.compacted;

    if newest.last.index > start.log.last {
        // The log is about to be reset to the newest snapshot.
        older.clear();
    } else if compacted.index > 0 && older.first().unwrap_or(newest).last.index > compacted.index {
        let base = SnapshotMeta {
            last: compacted,
            configuration: newest.configuration.clone(),
        };
        older.insert(0, base);
    }
}

impl StoredGroup<'_> {
    fn compacted_id(&self) -> LogId {
        let (compacted, _) = self.reader.bounds(group_id(&self.options.name));
        LogId {
            term: compacted.term,
            index: compacted.index,
        }
    }

    /// Returns the index of the newest intact snapshot, or 0, and those of the damaged ones.
    fn verify_snapshots(&self, damage: &DamageList) -> io::Result<(u64, BTreeSet<u64>)> {
        let mut newest_intact = 0;
        let mut damaged = BTreeSet::new();

        for index in snapshot::stored_indexes(&self.directory)?.into_iter().rev() {
            // The start reads only the lists of earlier snapshots. The scrub verifies their data.
            // It never sees one with missing files, unless that is the base of the log.
            let is_unlisted = index != self.compacted_id().index
                && snapshot::has_missing_files(&snapshot::snapshot_path(&self.directory, index));
            let verified = if newest_intact == 0 || is_unlisted {
                snapshot::verify_checksum(&self.directory, index)
            } else {
                snapshot::read_meta(&self.directory, index).map(drop)
            };
            let Err(error) = verified else {
                newest_intact = newest_intact.max(index);
                continue;
            };

            damage.report(&Damage {
                owner: self.options.name.clone(),
                file: snapshot::snapshot_path(&self.directory, index),
                kind: DamageKind::Snapshot,
                problem: describe_damage(&error).ok_or(error)?,
            });
            damaged.insert(index);
        }
        Ok((newest_intact, damaged))
    }

    /// Recovers the group's Raft state as far as that is possible without a snapshot's data.
    fn raft_state(&self) -> Result<Start, store::StoreError> {
        let indexes = snapshot::stored_indexes(&self.directory).unwrap_or_default();
        let listed_meta = indexes
            .iter()
            .rev()
            .find_map(|index| snapshot::read_meta(&self.directory, *index).ok());
        let substitute = SnapshotMeta {
            last: self.compacted_id(),
            configuration: listed_meta
                .map_or_else(|| self.options.initial.clone(), |meta| meta.configuration),
        };

        store::build_start_state(
            &self.reader,
            group_id(&self.options.name),
            &self.recovery.groups,
            Some(substitute),
        )
    }

    fn members(&self) -> Vec<PeerId> {
        let state = self.raft_state().unwrap_or_default();
        let members = state.members().map(Configuration::members);
        members.iter().flatten().map(node_of).collect()
    }

    /// Downloads a snapshot from one of `members`, and returns its index.
    fn download(
        &self,
        options: &NodeOptions,
        members: &BTreeSet<PeerId>,
        timeout: Duration,
    ) -> io::Result<u64> {
        let state = self.raft_state().map_err(io::Error::other)?;
        let mut download = SnapshotDownload {
            client: CliClient::new(OPEN_TIMEOUT, options.token.clone(), options.tls.as_ref())?,
            request: CopyRequest {
                group: self.options.name.clone(),
                attachment: None,
                compacted: state.log.compacted.index,
                last: state.log.last,
                cluster_id: state.hard_state.identity.final_id().map(|id| id.random),
                cluster_suffix: self.cluster_suffix.to_owned(),
            },
            directory: self.directory.clone(),
            log: self.reader.clone(),
        };

        // The caller's thread may belong to another runtime, which cannot be nested.
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(download.try_members(members, timeout))
        };
        std::thread::scope(|scope| scope.spawn(run).join())
            .map_err(|_| io::Error::other("the download thread exited unexpectedly"))?
    }
}

struct SnapshotDownload {
    client: CliClient,
    request: CopyRequest,
    directory: PathBuf,
    log: Reader<OsFile>,
}

impl SnapshotDownload {
    async fn try_members(
        &mut self,
        members: &BTreeSet<PeerId>,
        timeout: Duration,
    ) -> io::Result<u64> {
        let started = Instant::now();
        loop {
            let mut failures = Vec::new();
            for member in members {
                match self.try_member(member).await {
                    Ok(index) => return Ok(index),
                    Err(error) => failures.push(format!("{member}: {error}")),
                }
            }

            if started.elapsed() >= timeout {
                return Err(io::Error::other(format!(
                    "no member has supplied one ({}). Start the other members, and then start \
                     this node again",
                    failures.join("; ")
                )));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn try_member(&mut self, member: &PeerId) -> Result<u64, DownloadError> {
        let response = self
            .client
            .call(member, OPEN_COPY_CLASS, &self.request.encode_to_vec())
            .await?;
        let response = CopyResponse::decode(response.await?)?;
        let reader = response.reader.ok_or(DownloadError::NoCopy)?;

        let mut list = Vec::new();
        self.copy_file(member, reader, SNAPSHOT_META_FILE, &mut list)
            .await?;
        let files = SnapshotFiles::read(list.into()).map_err(FetchError::from)?;
        let wanted = snapshot::data_file_checksum(&files).ok_or(DownloadError::NoCopy)?;
        let meta = wire::snapshot_meta_from_jraft(&files.meta.unwrap_or_default())
            .map_err(FetchError::from)?;

        let index = meta.last.index;
        let is_in_log = self.log.term(group_id(&self.request.group), index) == Some(meta.last.term);
        if index < self.request.compacted || (response.needs_entries && !is_in_log) {
            return Err(DownloadError::NoCopy);
        }

        let temporary =
            snapshot::create_temporary_directory(&self.directory, index, SnapshotSource::Fetched)?;
        let mut data = DataFile::create(&temporary)?;
        self.copy_file(member, reader, DATA_FILE, &mut data).await?;
        let checksum = data.sync()?;
        let found = snapshot::format_checksum(checksum);
        if found != wanted {
            return Err(FetchError::Checksum { wanted, found }.into());
        }

        if snapshot::snapshot_path(&self.directory, index).exists() {
            snapshot::remove_snapshot(&self.directory, index)?;
        }
        snapshot::commit_single_file(&self.directory, &meta, checksum, SnapshotSource::Fetched)?;
        Ok(index)
    }

    /// Downloads one file of a member's snapshot to `out`. Waits while the member is throttling.
    async fn copy_file(
        &mut self,
        member: &PeerId,
        reader: i64,
        name: &str,
        out: &mut impl Write,
    ) -> Result<(), DownloadError> {
        let mut offset = 0;
        loop {
            let request = Message::GetFileRequest(GetFileRequest {
                reader_id: reader,
                filename: name.to_owned(),
                count: CHUNK_BYTES,
                offset,
                read_partly: Some(true),
            });
            let chunk = match self.client.request(member, &request).await? {
                Message::GetFileResponse(chunk) => chunk,
                other => return Err(FetchError::Unexpected(other.class()).into()),
            };

            if let Some(error) = chunk.error_response {
                let code = error.error_code;
                if code != ErrorCode::Again.number() {
                    let message = error.error_message.unwrap_or_default();
                    return Err(FetchError::Refused { code, message }.into());
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }

            out.write_all(&chunk.data)?;
            if chunk.eof {
                return Ok(());
            }
            if chunk.data.is_empty() {
                return Err(FetchError::EmptyPiece.into());
            }
            offset += i64::try_from(chunk.data.len()).unwrap_or(CHUNK_BYTES);
        }
    }
}

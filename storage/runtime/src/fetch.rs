//! Snapshot transfer. As in JRaft, the leader offers a snapshot and the follower fetches its files
//! in chunks.

use std::io::{self, Write as _};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_storage_log::Event as LogEvent;
use diwan_storage_raft::{ErrorCode, Fetch, PeerId, SnapshotMeta};
use diwan_storage_replica::wire;
use diwan_wire_jraft::{FileEntry, GetFileRequest, Message, SNAPSHOT_META_FILE, SnapshotFiles};
use tokio::sync::oneshot;

use crate::attachments::AttachmentTransfer;
use crate::clock;
use crate::error::FetchError;
use crate::group::HostedGroup;
use crate::node::{Node, SnapshotReader, Worker, increment};
use crate::snapshot::{self, DATA_FILE, DataFile, SnapshotSource};

/// Chunk size, equal to JRaft's `maxByteCountPerRpc`.
const CHUNK_BYTES: u64 = 128 << 10;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
const RETRIES_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum time for which the sender may throttle one chunk before the fetch fails.
const THROTTLED_MAX: Duration = Duration::from_secs(60);
/// Maximum size of a snapshot's file list.
const LIST_BYTES_MAX: usize = 32 << 20;

impl Node {
    /// Offers a snapshot to a follower that needs one. If none exists, starts taking one.
    pub(crate) fn offer_snapshot_to(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &mut HostedGroup,
        peer: &PeerId,
    ) {
        if hosted.snapshots.is_offered_damaged() {
            return hosted.group.raft_mut().snapshot_refused(peer);
        }
        let Some(meta) = hosted.snapshots.snapshot_to_offer().cloned() else {
            hosted.group.raft_mut().snapshot_refused(peer);
            return self.take_snapshot(group_index, hosted);
        };

        let reader = self.next_reader.get();
        self.next_reader.set(reader + 1);
        let path = snapshot::snapshot_path(&hosted.snapshots.directory, meta.last.index);
        let snapshot_reader = SnapshotReader {
            group: group_index,
            path,
            index: meta.last.index,
            last_used_at: Instant::now(),
        };
        self.snapshot_readers
            .borrow_mut()
            .insert(reader, snapshot_reader);

        tracing::info!(group = hosted.name, %peer, index = meta.last.index, "snapshot offered");
        let uri = format!("remote://{}:{}/{reader}", self.id.host(), self.id.port());
        hosted.group.raft_mut().offer_snapshot(peer, meta, uri);
    }

    /// Fetches an offered snapshot and loads it.
    pub(crate) async fn fetch_and_install_snapshot(
        self: Rc<Self>,
        group_index: usize,
        fetch: Fetch,
    ) {
        let token = fetch.token;
        let started = Instant::now();
        let downloaded = self.download_snapshot(group_index, &fetch).await;
        self.with_group(group_index, |hosted| hosted.snapshots.fetched_bytes = 0);

        match downloaded {
            Ok((meta, bytes)) => {
                if let Err(error) = self.install_snapshot(group_index, &fetch, &meta).await {
                    // The node must stop, because its state may be partially replaced.
                    return self.fail(format!("cannot load the fetched snapshot: {error}"));
                }
                tracing::info!(index = meta.last.index, bytes, took = ?started.elapsed(), "snapshot installed");
            }
            Err(error) => {
                tracing::warn!(from = %fetch.from, %error, "failed to fetch a snapshot");
                self.with_group(group_index, |hosted| {
                    hosted
                        .group
                        .raft_mut()
                        .snapshot_failed(token, &error.to_string())
                });
            }
        }
    }

    /// Downloads a snapshot's files and moves them into place. An incomplete download is deleted,
    /// because it could fill the disk.
    async fn download_snapshot(
        self: &Rc<Self>,
        group_index: usize,
        fetch: &Fetch,
    ) -> Result<(SnapshotMeta, u64), FetchError> {
        let downloaded = self.download_snapshot_files(group_index, fetch).await;
        if let Err(error) = &downloaded {
            if let FetchError::Checksum { .. } = error {
                increment(&self.counts.snapshots_damaged);
            }
            let directory =
                self.with_group(group_index, |hosted| hosted.snapshots.directory.clone());
            let temporary = snapshot::temporary_path(
                &directory,
                fetch.request.meta.last.index,
                SnapshotSource::Fetched,
            );
            // Wait for the removal before another fetch can start. The directory may not exist.
            let _ = self
                .run_file_io(move || std::fs::remove_dir_all(temporary))
                .await?;
        }

        downloaded
    }

    /// Downloads the offered snapshot into a temporary directory, verifies its files and moves it
    /// into place. Returns its metadata and the number of bytes downloaded.
    async fn download_snapshot_files(
        self: &Rc<Self>,
        group_index: usize,
        fetch: &Fetch,
    ) -> Result<(SnapshotMeta, u64), FetchError> {
        let (from, reader) = parse_snapshot_uri(&fetch.request.uri)?;

        let files = self.download_file_list(&from, reader).await?;
        let meta = wire::snapshot_meta_from_jraft(&files.meta.unwrap_or_default())?;
        if meta.last != fetch.request.meta.last {
            return Err(FetchError::OtherSnapshot);
        }

        let (directory, has_files, keeps_entries) = self.with_group(group_index, |hosted| {
            let snapshots = &hosted.snapshots;
            (
                snapshots.directory.clone(),
                snapshots.has_files,
                snapshots.keeps_entries,
            )
        });
        // A state machine that does not manage its own files can load only a single data file.
        let is_single_data_file = matches!(&files.files[..], [file] if file.name == DATA_FILE);
        if !has_files && !is_single_data_file {
            let names = files.files.into_iter().map(|file| file.name);
            return Err(FetchError::OtherFiles(names.collect()));
        }

        let index = meta.last.index;
        let parent = directory.clone();
        let temporary = self
            .run_file_io(move || {
                let temporary =
                    snapshot::create_temporary_directory(&parent, index, SnapshotSource::Fetched)?;
                if has_files {
                    snapshot::create_files_directory(&temporary)?;
                }
                Ok::<_, io::Error>(temporary)
            })
            .await??;

        let mut entries = Vec::new();
        let mut bytes = 0;
        for file in files.files {
            let target_directory = temporary.clone();
            let name = file.name.clone();
            let data = self.run_file_io(move || {
                if has_files {
                    DataFile::create_named(&target_directory, &name)
                } else {
                    DataFile::create(&target_directory)
                }
            });
            let data = data.await??;
            let downloaded =
                self.download_file(group_index, &from, reader, &file.name, data, bytes);
            let (checksum, downloaded) = downloaded.await?;
            bytes += downloaded;

            entries.push(verify_downloaded_file(file, checksum, has_files)?);
        }

        if keeps_entries {
            let transfer = AttachmentTransfer {
                group_index,
                from: &from,
                reader,
                directory: directory.clone(),
                temporary,
            };
            self.download_missing_attachments(transfer, &mut bytes)
                .await?;
        }

        let final_meta = meta.clone();
        self.run_file_io(move || {
            snapshot::commit_snapshot(&directory, &final_meta, entries, SnapshotSource::Fetched)
        })
        .await??;
        Ok((meta, bytes))
    }

    /// Downloads the snapshot's list of files, which also holds its metadata.
    async fn download_file_list(
        self: &Rc<Self>,
        from: &PeerId,
        reader: i64,
    ) -> Result<SnapshotFiles, FetchError> {
        let mut list = Vec::new();
        loop {
            let offset = list.len() as i64;
            let count = i64::from(i32::MAX);
            let (chunk, eof) = self
                .request_chunk(from, reader, SNAPSHOT_META_FILE, offset, count)
                .await?;
            list.extend_from_slice(&chunk);
            if list.len() > LIST_BYTES_MAX {
                return Err(FetchError::ListTooLong(LIST_BYTES_MAX));
            }
            if eof {
                break;
            }
        }

        Ok(SnapshotFiles::read(list.into())?)
    }

    /// Downloads one file of a snapshot and returns its checksum and size. `bytes_before` is the
    /// size of the files already downloaded.
    pub(crate) async fn download_file(
        self: &Rc<Self>,
        group_index: usize,
        from: &PeerId,
        reader: i64,
        name: &str,
        mut data: DataFile,
        bytes_before: u64,
    ) -> Result<(u32, u64), FetchError> {
        let mut offset = 0;
        loop {
            let granted = self
                .fetch_throttle
                .borrow_mut()
                .try_acquire(CHUNK_BYTES, clock::now());
            let count = match granted {
                Ok(count) => i64::try_from(count).unwrap_or(i64::MAX),
                Err(delay) => {
                    tokio::time::sleep(delay).await;
                    continue;
                }
            };

            let (chunk, eof) = self
                .request_chunk(from, reader, name, offset, count)
                .await?;
            offset += chunk.len() as i64;
            self.with_group(group_index, |hosted| {
                hosted.snapshots.fetched_bytes = bytes_before + offset.unsigned_abs();
            });

            data = self
                .run_file_io(move || data.write_all(&chunk).map(|()| data))
                .await??;
            if eof {
                let checksum = self.run_file_io(move || data.sync()).await??;
                return Ok((checksum, offset.unsigned_abs()));
            }
        }
    }

    /// Requests up to `count` bytes of a snapshot file, with retries. Returns the data and whether
    /// it ends the file.
    pub(crate) async fn request_chunk(
        self: &Rc<Self>,
        from: &PeerId,
        reader: i64,
        name: &str,
        offset: i64,
        count: i64,
    ) -> Result<(Bytes, bool), FetchError> {
        let request = Message::GetFileRequest(GetFileRequest {
            reader_id: reader,
            filename: name.to_owned(),
            count,
            offset,
            read_partly: Some(true),
        });

        let mut attempt = 0;
        let mut waited = Duration::ZERO;
        loop {
            let error = match self.call_member(from, &request, CHUNK_TIMEOUT).await {
                Ok(Message::GetFileResponse(response)) => match response.error_response {
                    None if response.data.is_empty() && !response.eof => FetchError::EmptyPiece,
                    None => return Ok((response.data, response.eof)),
                    // The sender is throttling, which does not count as a failed attempt.
                    Some(error) if error.error_code == ErrorCode::Again.number() => {
                        waited += RETRY_DELAY;
                        if waited > THROTTLED_MAX {
                            return Err(FetchError::Throttled(waited));
                        }
                        FetchError::Throttled(waited)
                    }
                    Some(error) => FetchError::Refused {
                        code: error.error_code,
                        message: error.error_message.unwrap_or_default(),
                    },
                },
                Ok(other) => FetchError::Unexpected(other.class()),
                Err(error) => FetchError::Peer(error),
            };

            attempt += u32::from(!matches!(error, FetchError::Throttled(_)));
            if attempt > RETRIES_MAX {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Loads a downloaded snapshot on another thread. The node keeps running while the state
    /// machine is detached.
    async fn install_snapshot(
        self: &Rc<Self>,
        group_index: usize,
        fetch: &Fetch,
        meta: &SnapshotMeta,
    ) -> io::Result<()> {
        let detached = self.with_group(group_index, |hosted| {
            let is_needed = hosted.group.raft_mut().begin_install(fetch.token);
            is_needed.then(|| {
                hosted.snapshots.is_loading = true;
                (hosted.machine.lend(), hosted.snapshots.directory.clone())
            })
        });
        // Raft no longer needs this snapshot.
        let Some((mut machine, directory)) = detached else {
            return Ok(());
        };

        let index = meta.last.index;
        let load = move || {
            let data = snapshot::open_state(&directory, index);
            let loaded = data.and_then(|mut data| machine.restore(&mut data));
            (machine, loaded, snapshot::size_on_disk(&directory, index))
        };
        let (machine, loaded, bytes) = self
            .run_on_worker_and_wait(&self.snapshot_worker, load)
            .await?;

        self.with_group(group_index, |hosted| {
            hosted.machine.give_back(machine);
            loaded?;

            hosted.snapshots.is_loading = false;
            hosted.snapshots.newest = Some(meta.clone());
            hosted.snapshots.older.clear();
            hosted.snapshots.newest_bytes = bytes;
            hosted.snapshots.log_bytes = 0;

            hosted.group.snapshot_installed(fetch.token, meta.clone());
            hosted.machine.event(&LogEvent::Restored { index });
            // The installed snapshot also satisfies snapshot requests made in the meantime.
            self.take_snapshot(group_index, hosted);
            Ok(())
        })
    }

    /// Runs `work` on the file I/O thread and waits for the result.
    pub(crate) async fn run_file_io<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.run_on_worker_and_wait(&self.file_worker, work).await
    }

    pub(crate) async fn run_on_worker_and_wait<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            let _ = sender.send(work());
        };
        self.run_on_worker(worker, work, |_, ()| {});
        receiver
            .await
            .map_err(|_| io::Error::other("the worker thread has exited"))
    }
}

/// Compares a downloaded file's checksum with the listed one, if there is one. Returns the file's
/// entry for the local snapshot's list.
fn verify_downloaded_file(
    file: FileEntry,
    checksum: u32,
    has_files: bool,
) -> Result<FileEntry, FetchError> {
    let found = snapshot::format_checksum(checksum);
    if let Some(wanted) = snapshot::listed_checksum(&file).filter(|wanted| *wanted != found) {
        return Err(FetchError::Checksum { wanted, found });
    }

    // Keep the application's own file metadata, because other members may need it.
    let has_checksum = file
        .meta
        .as_ref()
        .is_some_and(|meta| meta.checksum.is_some());
    Ok(if has_files && has_checksum {
        file
    } else {
        snapshot::list_entry(&file.name, checksum)
    })
}

fn parse_snapshot_uri(uri: &str) -> Result<(PeerId, i64), FetchError> {
    let parse = || {
        let (addr, reader) = uri.strip_prefix("remote://")?.split_once('/')?;
        Some((addr.parse().ok()?, reader.parse().ok()?))
    };
    parse().ok_or_else(|| FetchError::Uri(uri.chars().take(200).collect()))
}

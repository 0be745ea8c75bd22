//! Snapshot transfer. As in JRaft, the leader offers a snapshot and the follower fetches its files
//! in chunks.

use std::io::{self, Write as _};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_jraft::{FileEntry, GetFileRequest, Message, SNAPSHOT_META_FILE, SnapshotFiles};
use diwan_log::Event as LogEvent;
use diwan_raft::{ErrorCode, Fetch, PeerId, SnapshotMeta};
use diwan_replica::wire;
use tokio::sync::oneshot;

use crate::attachments::Transfer;
use crate::clock;
use crate::error::FetchError;
use crate::group::Hosted;
use crate::node::{Node, Pulled, Worker, count};
use crate::snapshot::{self, DATA_FILE, DataFile, Source};

/// Chunk size, equal to JRaft's `maxByteCountPerRpc`.
const PIECE_BYTES: u64 = 128 << 10;
const PIECE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRIES: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Maximum time for which the sender may throttle one chunk before the fetch fails.
const THROTTLED_MAX: Duration = Duration::from_secs(60);
/// Maximum size of a snapshot's file list.
const LIST_BYTES_MAX: usize = 32 << 20;

impl Node {
    /// Offers a snapshot to a follower that needs one. If none exists, starts taking one.
    pub(crate) fn offer(self: &Rc<Self>, place: usize, hosted: &mut Hosted, peer: &PeerId) {
        if hosted.snapshots.is_offered_damaged() {
            return hosted.group.raft_mut().snapshot_refused(peer);
        }
        let Some(meta) = hosted.snapshots.offered().cloned() else {
            hosted.group.raft_mut().snapshot_refused(peer);
            return self.take_snapshot(place, hosted);
        };
        let reader = self.next_reader.get();
        self.next_reader.set(reader + 1);
        let path = snapshot::path_of(&hosted.snapshots.directory, meta.last.index);
        let pulled = Pulled {
            group: place,
            path,
            index: meta.last.index,
            used: Instant::now(),
        };
        self.readers.borrow_mut().insert(reader, pulled);
        tracing::info!(group = hosted.name, %peer, index = meta.last.index, "snapshot offered");
        let uri = format!("remote://{}:{}/{reader}", self.id.host(), self.id.port());
        hosted.group.raft_mut().offer_snapshot(peer, meta, uri);
    }

    /// Fetches an offered snapshot and loads it.
    pub(crate) async fn fetch(self: Rc<Self>, place: usize, fetch: Fetch) {
        let token = fetch.token;
        let began = Instant::now();
        let pulled = self.pull(place, &fetch).await;
        self.with_group(place, |hosted| hosted.snapshots.fetched_bytes = 0);
        match pulled {
            Ok((meta, bytes)) => {
                if let Err(error) = self.install(place, &fetch, &meta).await {
                    // The node must stop, because its state may be partially replaced.
                    return self.fail(format!("cannot load the fetched snapshot: {error}"));
                }
                tracing::info!(index = meta.last.index, bytes, took = ?began.elapsed(), "snapshot installed");
            }
            Err(error) => {
                tracing::warn!(from = %fetch.from, %error, "failed to fetch a snapshot");
                self.with_group(place, |hosted| {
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
    async fn pull(
        self: &Rc<Self>,
        place: usize,
        fetch: &Fetch,
    ) -> Result<(SnapshotMeta, u64), FetchError> {
        let pulled = self.pull_files(place, fetch).await;
        if let Err(error) = &pulled {
            if let FetchError::Checksum { .. } = error {
                count(&self.counts.snapshots_damaged);
            }
            let directory = self.with_group(place, |hosted| hosted.snapshots.directory.clone());
            let temporary =
                snapshot::temporary(&directory, fetch.request.meta.last.index, Source::Fetched);
            // Wait for the removal before another fetch can start. The directory may not exist.
            let _ = self
                .files(move || std::fs::remove_dir_all(temporary))
                .await?;
        }
        pulled
    }

    async fn pull_files(
        self: &Rc<Self>,
        place: usize,
        fetch: &Fetch,
    ) -> Result<(SnapshotMeta, u64), FetchError> {
        let (from, reader) = parse_uri(&fetch.request.uri)?;
        let mut list = Vec::new();
        loop {
            let offset = list.len() as i64;
            let count = i64::from(i32::MAX);
            let (piece, eof) = self
                .piece(&from, reader, SNAPSHOT_META_FILE, offset, count)
                .await?;
            list.extend_from_slice(&piece);
            if list.len() > LIST_BYTES_MAX {
                return Err(FetchError::ListTooLong(LIST_BYTES_MAX));
            }
            if eof {
                break;
            }
        }
        let files = SnapshotFiles::read(list.into())?;
        let meta = wire::snapshot_meta_in(&files.meta.unwrap_or_default())?;
        if meta.last != fetch.request.meta.last {
            return Err(FetchError::OtherSnapshot);
        }
        let (directory, has_files, keeps_entries) = self.with_group(place, |hosted| {
            let snapshots = &hosted.snapshots;
            (
                snapshots.directory.clone(),
                snapshots.has_files,
                snapshots.keeps_entries,
            )
        });
        let is_usual = matches!(&files.files[..], [one] if one.name == DATA_FILE);
        if !has_files && !is_usual {
            let names = files.files.into_iter().map(|file| file.name);
            return Err(FetchError::OtherFiles(names.collect()));
        }
        let index = meta.last.index;
        let beside = directory.clone();
        let temporary = self
            .files(move || {
                let temporary = snapshot::begin(&beside, index, Source::Fetched)?;
                if has_files {
                    snapshot::begin_files(&temporary)?;
                }
                Ok::<_, io::Error>(temporary)
            })
            .await??;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for file in files.files {
            let (folder, name) = (temporary.clone(), file.name.clone());
            let data = self.files(move || {
                if has_files {
                    DataFile::named(&folder, &name)
                } else {
                    DataFile::create(&folder)
                }
            });
            let data = data.await??;
            let pulled = self.pull_data(place, &from, reader, &file.name, data, bytes);
            let (sum, pulled) = pulled.await?;
            bytes += pulled;
            let found = snapshot::text_of(sum);
            if let Some(wanted) = snapshot::checksum_of(&file).filter(|wanted| *wanted != found) {
                return Err(FetchError::Checksum { wanted, found });
            }
            // Keep the application's own file metadata, because other members may need it.
            let says =
                |file: &FileEntry| file.meta.as_ref().is_some_and(|it| it.checksum.is_some());
            entries.push(if has_files && says(&file) {
                file
            } else {
                snapshot::entry(&file.name, sum)
            });
        }
        if keeps_entries {
            let transfer = Transfer {
                place,
                from: &from,
                reader,
                group: directory.clone(),
                temporary,
            };
            self.pull_attachments(transfer, &mut bytes).await?;
        }
        let finished = meta.clone();
        self.files(move || snapshot::finish(&directory, &finished, entries, Source::Fetched))
            .await??;
        Ok((meta, bytes))
    }

    /// Downloads one file of a snapshot and returns its checksum and size. `before` is the size of
    /// the files already downloaded.
    pub(crate) async fn pull_data(
        self: &Rc<Self>,
        place: usize,
        from: &PeerId,
        reader: i64,
        name: &str,
        mut data: DataFile,
        before: u64,
    ) -> Result<(u32, u64), FetchError> {
        let mut offset = 0;
        loop {
            let granted = self.pulled.borrow_mut().take(PIECE_BYTES, clock::now());
            let count = match granted {
                Ok(count) => i64::try_from(count).unwrap_or(i64::MAX),
                Err(wait) => {
                    tokio::time::sleep(wait).await;
                    continue;
                }
            };
            let (piece, eof) = self.piece(from, reader, name, offset, count).await?;
            offset += piece.len() as i64;
            self.with_group(place, |hosted| {
                hosted.snapshots.fetched_bytes = before + offset.unsigned_abs();
            });
            data = self
                .files(move || data.write_all(&piece).map(|()| data))
                .await??;
            if eof {
                let sum = self.files(move || data.sync()).await??;
                return Ok((sum, offset.unsigned_abs()));
            }
        }
    }

    pub(crate) async fn piece(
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
            let error = match self.ask_member(from, &request, PIECE_TIMEOUT).await {
                Ok(Message::GetFileResponse(response)) => match response.error_response {
                    None if response.data.is_empty() && !response.eof => FetchError::EmptyPiece,
                    None => return Ok((response.data, response.eof)),
                    // The sender is throttling, which does not count as a failed attempt.
                    Some(error) if error.error_code == ErrorCode::Again.number() => {
                        waited += RETRY_AFTER;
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
            if attempt > RETRIES {
                return Err(error);
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Loads a downloaded snapshot on another thread. The node keeps running while the state
    /// machine is detached.
    async fn install(
        self: &Rc<Self>,
        place: usize,
        fetch: &Fetch,
        meta: &SnapshotMeta,
    ) -> io::Result<()> {
        let lent = self.with_group(place, |hosted| {
            let begun = hosted.group.raft_mut().begin_install(fetch.token);
            begun.then(|| {
                hosted.snapshots.loading = true;
                (hosted.machine.lend(), hosted.snapshots.directory.clone())
            })
        });
        let Some((mut machine, directory)) = lent else {
            return Ok(());
        };
        let index = meta.last.index;
        let load = move || {
            let data = snapshot::open_any(&directory, index);
            let loaded = data.and_then(|mut data| machine.restore(&mut data));
            (machine, loaded, snapshot::bytes_of(&directory, index))
        };
        let (machine, loaded, bytes) = self.wait_on(&self.snapshots, load).await?;
        self.with_group(place, |hosted| {
            hosted.machine.give_back(machine);
            loaded?;
            hosted.snapshots.loading = false;
            hosted.snapshots.newest = Some(meta.clone());
            hosted.snapshots.older.clear();
            hosted.snapshots.newest_bytes = bytes;
            hosted.snapshots.log_bytes = 0;
            hosted.group.snapshot_installed(fetch.token, meta.clone());
            hosted.machine.event(&LogEvent::Restored { index });
            // The installed snapshot also satisfies snapshot requests made in the meantime.
            self.take_snapshot(place, hosted);
            Ok(())
        })
    }

    /// Runs `work` on the file I/O thread and waits for the result.
    pub(crate) async fn files<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.wait_on(&self.files, work).await
    }

    pub(crate) async fn wait_on<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (tell, told) = oneshot::channel();
        let work = move || {
            let _ = tell.send(work());
        };
        self.on(worker, work, |_, ()| {});
        told.await
            .map_err(|_| io::Error::other("the worker thread has exited"))
    }
}

fn parse_uri(uri: &str) -> Result<(PeerId, i64), FetchError> {
    let parse = || {
        let (addr, reader) = uri.strip_prefix("remote://")?.split_once('/')?;
        Some((addr.parse().ok()?, reader.parse().ok()?))
    };
    parse().ok_or_else(|| FetchError::Uri(uri.chars().take(200).collect()))
}

//! `GET /backup`, which streams a backup of this node. `diwan backup` calls this route.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_storage_archive::Archive;
use diwan_storage_backup::{Head, Source};
use diwan_storage_runtime::NodeHandle;
use hyper::body::{Bytes, Frame};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::admin::node_stopped_error;
use crate::settings::restored::TIER_KEY;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::BackupQuery;

/// Maximum number of 1 MiB chunks buffered for a slow reader.
const BUFFERED_CHUNKS_MAX: usize = 4;
/// Interval between checks for client load. The node counts as busy if its logs applied at least
/// `BUSY_ENTRIES` entries since the previous check.
const LOAD_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const BUSY_ENTRIES: u64 = 10;
/// Read rate of a backup while the node is busy, in bytes per second. The limit leaves disk and CPU
/// capacity for clients.
const BUSY_BYTES_PER_S: f64 = 32e6;
/// Time for the client to receive the reason for a failure, before its connection is aborted.
const ABORT_DELAY: Duration = Duration::from_secs(1);

/// The file in the data directory that has the time of the last complete backup.
const COMPLETED_FILE: &str = "last-backup";

/// Returns the time of the node's last complete backup, in milliseconds since the Unix epoch.
pub(crate) fn last_completed_ms(data: &std::path::Path) -> Option<u64> {
    std::fs::read_to_string(data.join(COMPLETED_FILE))
        .ok()?
        .parse()
        .ok()
}

/// Stores the current time in the file `marker`, for [`last_completed_ms`].
fn record_completion(marker: &std::path::Path) {
    if let Err(error) = std::fs::write(marker, diwan_core_clock::unix_ms().to_string()) {
        tracing::warn!(%error, "cannot record the time of the backup");
    }
}

/// The archives of a node's roles, by log.
pub(crate) type Archives = Arc<Mutex<Vec<(String, Archive)>>>;

/// Data sources for a backup of this node.
#[derive(Clone)]
pub(crate) struct BackupSources {
    pub(crate) node: NodeHandle,
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) archives: Archives,
    /// Name of the external log store, if the node uses one.
    pub(crate) engine: Option<String>,
    pub(crate) version: &'static str,
    /// The cluster-wide settings.
    pub(crate) settings: Arc<BTreeMap<String, String>>,
    pub(crate) is_running: Arc<AtomicBool>,
}

impl BackupSources {
    /// Returns the URL of the queue's object storage.
    fn object_store(&self) -> Option<String> {
        let value: toml::Value = self.settings.get(TIER_KEY)?.parse().ok()?;
        value.as_str().map(str::to_owned)
    }

    /// Starts a backup on its own thread, and returns a response that streams it.
    pub(crate) async fn stream(self, query: &BackupQuery) -> Response {
        if let Some(engine) = &self.engine {
            let reason = format!(
                "the logs are in {engine}; take a point-in-time backup of that store instead \
                 (see docs/log.md)"
            );
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }

        let groups = self.node.ask_each(|node| node.groups()).await;
        let Some(groups) = groups.map(|threads| threads.concat()) else {
            return node_stopped_error().into_response();
        };

        if self.is_running.swap(true, Relaxed) {
            let reason = "another backup of this node is in progress";
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }
        let is_running = RunningGuard(self.is_running.clone());

        let object_store = self.object_store();
        let is_self_contained = query.self_contained == "true";
        let files = if query.traces == "true" {
            list_trace_files(&self.data)
        } else {
            Ok(Vec::new())
        };
        let throttle = BackupThrottle::new(self.node.clone());
        let marker = self.data.join(COMPLETED_FILE);

        let (sender, mut chunks) = mpsc::channel(BUFFERED_CHUNKS_MAX);
        let thread = std::thread::Builder::new().name("backup".to_owned());
        let spawn_result = thread.spawn(move || {
            let archives = self.archives.lock().clone();
            let started_ms = diwan_core_clock::unix_time().as_millis();

            let written = files.and_then(|files| {
                let source = Source {
                    head: Head {
                        node: self.name,
                        program: self.version.to_owned(),
                        began_ms: u64::try_from(started_ms).unwrap_or(u64::MAX),
                        settings: Arc::unwrap_or_clone(self.settings),
                        object_store,
                        is_self_contained,
                    },
                    node: self.node,
                    logs: groups,
                    archives,
                    files,
                };

                let chunks = ChunkWriter {
                    out: sender.clone(),
                    throttle,
                };
                let out = BufWriter::with_capacity(1 << 20, chunks);
                diwan_storage_backup::write(&source, out)
            });

            drop(is_running);
            match written {
                Ok(total) => {
                    tracing::info!(bytes = total.bytes, "backup completed");
                    record_completion(&marker);
                }
                Err(error) => {
                    tracing::warn!(%error, "backup aborted");
                    std::thread::sleep(ABORT_DELAY);
                    let _ = sender.blocking_send(Err(error));
                }
            }
        });

        if let Err(reason) = spawn_result {
            return ApiError::with_status(StatusCode::SERVICE_UNAVAILABLE, reason).into_response();
        }

        // Wait for the first chunk, so that an early failure can still set the HTTP status.
        match chunks.recv().await {
            Some(Ok(first)) => Body::new(BackupBody {
                first: Some(first),
                chunks,
            })
            .into_response(),
            Some(Err(reason)) => {
                ApiError::with_status(StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
            }
            None => ApiError::with_status(
                StatusCode::SERVICE_UNAVAILABLE,
                "the backup stopped before producing any data",
            )
            .into_response(),
        }
    }
}

/// Guard that prevents another backup from starting until it is dropped.
struct RunningGuard(Arc<AtomicBool>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

/// Returns the name in the backup and the path of each trace file.
fn list_trace_files(data: &std::path::Path) -> io::Result<Vec<(String, PathBuf)>> {
    let directory = data.join("observe");
    if !directory.is_dir() {
        return Ok(Vec::new());
    }

    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let is_segment = entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "spans");
        if let (Ok(name), true) = (entry.file_name().into_string(), is_segment) {
            files.push((format!("observe/{name}"), entry.path()));
        }
    }

    files.sort();
    Ok(files)
}

/// Throttles a backup while the node is serving clients.
struct BackupThrottle {
    runtime: Handle,
    node: NodeHandle,
    checked_at: Instant,
    entries: u64,
    is_busy: bool,
}

impl BackupThrottle {
    fn new(node: NodeHandle) -> Self {
        Self {
            runtime: Handle::current(),
            node,
            checked_at: Instant::now(),
            entries: u64::MAX,
            is_busy: false,
        }
    }

    /// Sleeps in proportion to `bytes` if the node is busy.
    fn sleep_if_busy(&mut self, bytes: usize) {
        if self.checked_at.elapsed() >= LOAD_CHECK_INTERVAL {
            // A node that has stopped is not busy.
            let metrics = self.runtime.block_on(self.node.metrics());
            let entries = metrics.map_or(self.entries, |node| {
                node.groups.iter().map(|group| group.status.applied).sum()
            });
            self.is_busy = entries.saturating_sub(self.entries) >= BUSY_ENTRIES;
            (self.checked_at, self.entries) = (Instant::now(), entries);
        }

        if self.is_busy {
            std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BUSY_BYTES_PER_S));
        }
    }
}

/// Writer that passes chunks to the HTTP response body.
struct ChunkWriter {
    out: mpsc::Sender<io::Result<Bytes>>,
    throttle: BackupThrottle,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.throttle.sleep_if_busy(bytes.len());
        let sent = self.out.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        let disconnected_error = |_| {
            io::Error::new(
                io::ErrorKind::BrokenPipe,
                "the client that requested the backup disconnected",
            )
        };
        sent.map(|()| bytes.len()).map_err(disconnected_error)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct BackupBody {
    first: Option<Bytes>,
    chunks: mpsc::Receiver<io::Result<Bytes>>,
}

impl hyper::body::Body for BackupBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let next = match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.chunks.poll_recv(context),
        };
        next.map(|chunk| chunk.map(|chunk| chunk.map(Frame::data)))
    }
}

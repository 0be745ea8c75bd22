//! `GET /backup`, which streams a backup of this node. `diwan backup` calls this route.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::BackupQuery;
use hyper::body::{Bytes, Frame};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::throttle::BackupThrottle;
use super::{BUFFERED_CHUNKS_MAX, BackupSources, CHUNK_BYTES, record_completion};
use crate::error::node_stopped_error;

/// Time for the client to receive the reason for a failure, before its connection is aborted.
const ABORT_DELAY: Duration = Duration::from_secs(1);

impl BackupSources {
    /// Starts a backup on its own thread, and returns a response that streams it. A fenced node
    /// has no leader, so it can save only its local state.
    pub(crate) async fn stream(self, query: &BackupQuery, is_fenced: bool) -> Response {
        if let Some(engine) = &self.engine {
            let reason = format!(
                "the logs are in {engine}; take a point-in-time backup of that store instead \
                 (see docs/operations/log.md)"
            );
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }

        // A script that expects the cluster's data must not receive an outdated copy.
        if is_fenced != (query.local == "true") {
            let reason = if is_fenced {
                "this node is not a member any more; back up a member, or add --local to save this \
                 node's own data"
            } else {
                "this node is not fenced, so omit --local"
            };
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }

        let is_self_contained = query.self_contained == "true";
        if is_fenced && is_self_contained {
            let reason = "a fenced node cannot make a self-contained backup, because it may not \
                          have applied its last entries; omit --self-contained";
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }

        let Some(mut source) = self.describe_backup().await else {
            return node_stopped_error().into_response();
        };

        if self.is_running.swap(true, Relaxed) {
            let reason = "another backup of this node is in progress";
            return ApiError::with_status(StatusCode::CONFLICT, reason).into_response();
        }
        let is_running = RunningGuard(self.is_running.clone());

        source.head.is_self_contained = is_self_contained;
        source.head.is_local_state = is_fenced;
        let files = if query.traces == "true" {
            list_trace_files(&self.data)
        } else {
            Ok(Vec::new())
        };
        let throttle = BackupThrottle::new(self.node.clone(), Handle::current());

        let (sender, mut chunks) = mpsc::channel(BUFFERED_CHUNKS_MAX);
        let thread = std::thread::Builder::new().name("backup".to_owned());
        let spawn_result = thread.spawn(move || {
            let written = files.and_then(|files| {
                source.files = [self.audit.files_for_backup(), files].concat();

                let chunks = ChunkWriter {
                    out: sender.clone(),
                    throttle,
                };
                let out = BufWriter::with_capacity(CHUNK_BYTES, chunks);
                diwan_storage_backup::write(&source, None, out)
            });

            drop(is_running);
            match written {
                Ok(total) => {
                    tracing::info!(bytes = total.bytes, "backup completed");
                    record_completion(&self.data);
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

    files.cold_sort();
    Ok(files)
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

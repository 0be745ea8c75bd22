//! Snapshots. The owner uploads a snapshot in chunks while it continues to append, then deletes the
//! blocks that the snapshot covers.

use bytes::Bytes;

use super::follow::checksum_of_chunks;
use super::{Log, RequestKind, Role, Step};
use crate::Request;
use crate::record::{Position, Snapshot};

/// Stage of a snapshot upload.
#[derive(Debug)]
pub(super) enum UploadStage {
    /// The state machine is serializing its state.
    Writing(Position),
    Putting {
        snapshot: Snapshot,
        pieces: Vec<Bytes>,
        stored_chunks: u32,
    },
    /// The snapshot is being sealed. `after` is set if the outcome is unknown; a poll with at least
    /// that request ID resolves it.
    Sealing {
        snapshot: Snapshot,
        over: Option<String>,
        after: Option<u64>,
    },
    Cleaning(Snapshot),
}

impl Log {
    /// Requests a snapshot as soon as possible. It is taken only if this node is the leader and has
    /// applied blocks since the last snapshot.
    pub fn take_snapshot(&mut self) {
        self.bytes_since_snapshot = self
            .bytes_since_snapshot
            .max(u64::from(self.bytes_since_snapshot > 0) << 62);
    }

    /// Delivers the serialized state at `position` as chunks of at most [`crate::VALUE_BYTES_MAX`]
    /// bytes, or the error that prevented it.
    pub fn snapshot_written(&mut self, position: Position, pieces: Result<Vec<Bytes>, String>) {
        if !matches!(self.upload, Some(UploadStage::Writing(writing)) if writing == position) {
            return;
        }

        self.upload = None;
        // Whether or not this snapshot succeeds, the next one waits for another full interval.
        self.bytes_since_snapshot = 0;

        match pieces {
            Ok(mut pieces) => {
                if pieces.is_empty() {
                    pieces.push(Bytes::new());
                }

                let Role::Leading(lead) = &mut self.role else {
                    return;
                };
                let snapshot = Snapshot {
                    id: lead.next_snapshot_id(),
                    position,
                    pieces: u32::try_from(pieces.len()).unwrap_or(u32::MAX),
                    bytes: pieces.iter().map(|piece| piece.len() as u64).sum(),
                    checksum: checksum_of_chunks(&pieces),
                };
                self.upload = Some(UploadStage::Putting {
                    snapshot,
                    pieces,
                    stored_chunks: 0,
                });
            }
            Err(error) => self.last_error = Some(format!("snapshot failed: {error}")),
        }
    }

    /// Advances the leader's snapshot upload by one step: serialize the state, store its chunks,
    /// seal it, and delete what it replaces.
    pub(super) fn drive_snapshot(&mut self) {
        let Role::Leading(lead) = &self.role else {
            return;
        };
        if !lead.is_serving() {
            return;
        }

        match &mut self.upload {
            None => {
                // Wait until the log has grown by at least the size of the last snapshot.
                let latest_snapshot_bytes =
                    self.latest_snapshot.map_or(0, |snapshot| snapshot.bytes);
                if self.bytes_since_snapshot
                    >= self.config.snapshot_log_bytes.max(latest_snapshot_bytes)
                {
                    self.upload = Some(UploadStage::Writing(self.position));
                    self.steps.push(Step::Snapshot(self.position));
                }
            }
            Some(UploadStage::Putting {
                snapshot,
                pieces,
                stored_chunks,
            }) => match pieces.get(*stored_chunks as usize).cloned() {
                Some(data) => {
                    let snapshot = snapshot.id;
                    let piece = *stored_chunks;
                    self.send_request(RequestKind::PutPiece, |term| Request::PutPiece {
                        term,
                        snapshot,
                        piece,
                        data,
                    });
                }
                // All chunks are stored.
                None => {
                    let head = self.head.as_ref();
                    self.upload = Some(UploadStage::Sealing {
                        snapshot: *snapshot,
                        over: head.and_then(|head| head.snapshot.clone()),
                        after: None,
                    });
                    self.drive_snapshot();
                }
            },
            Some(UploadStage::Sealing {
                snapshot,
                over,
                after,
            }) => match after {
                // The outcome of the seal is unknown, and a poll will show it.
                Some(_) => self.follower.must_poll = true,
                None => {
                    let snapshot = snapshot.to_string();
                    let over = over.clone();
                    self.send_request(RequestKind::Seal, |term| Request::Seal {
                        term,
                        over,
                        snapshot,
                    });
                }
            },
            Some(UploadStage::Cleaning(snapshot)) => {
                let keep = snapshot.id;
                let next = snapshot.position.next;
                let below = next.saturating_sub(self.config.keep_blocks);
                self.send_request(RequestKind::Clean, |term| Request::Clean {
                    term,
                    keep,
                    below,
                });
            }
            Some(UploadStage::Writing(_)) => {}
        }
    }

    /// Starts deleting the blocks and chunks that the latest snapshot makes obsolete. This also
    /// finishes the cleanup of an earlier owner.
    pub(super) fn start_cleanup(&mut self) {
        self.upload = self.latest_snapshot.map(UploadStage::Cleaning);
    }

    pub(super) fn handle_chunk_stored(&mut self) {
        if let Some(UploadStage::Putting { stored_chunks, .. }) = &mut self.upload {
            *stored_chunks += 1;
        }
    }

    pub(super) fn handle_seal_done(&mut self) {
        if let Some(UploadStage::Sealing { snapshot, .. }) = self.upload {
            self.latest_snapshot = Some(snapshot);
            if let Some(head) = &mut self.head {
                head.snapshot = Some(snapshot.to_string());
            }
            self.start_cleanup();
        }
    }

    pub(super) fn mark_seal_uncertain(&mut self) {
        if let Some(UploadStage::Sealing { after, .. }) = &mut self.upload {
            *after = Some(self.next_request_id);
        }
    }

    pub(super) fn resolve_uncertain_seal(&mut self, request_id: u64) {
        let Some(UploadStage::Sealing {
            snapshot,
            over,
            after: Some(after),
        }) = &mut self.upload
        else {
            return;
        };

        if request_id < *after {
            return;
        }

        let stored_record = self.head.as_ref().and_then(|head| head.snapshot.clone());
        match stored_record {
            Some(stored_record) if stored_record == snapshot.to_string() => self.start_cleanup(),
            stored_record if stored_record == *over => {
                // The seal has not been executed so far, so send it again.
                if let Some(UploadStage::Sealing { after, .. }) = &mut self.upload {
                    *after = None;
                }
            }
            _ => self.upload = None,
        }
    }

    pub(super) fn handle_clean_done(&mut self, more: bool) {
        if !more {
            self.upload = None;
        }
    }
}

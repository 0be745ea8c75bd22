//! The leader's part of compaction: it copies retained messages to the end of the log.

use diwan_service_host::Service as _;
use tokio::time::sleep;

use super::{POLL_INTERVAL, RETRY_INTERVAL};
use crate::api::{ChangeError, Messages};
use crate::state::{Broker, Command, Move, Rejection, Retained};

/// The maximum number of messages that are copied after one scan of the index.
const MOVES_PER_SCAN_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("not enough free disk space for {0} bytes of copies")]
    NoSpace(u64),
    #[error("cannot read the retained message in entry {0}")]
    Unreadable(u64),
}

impl Messages {
    /// Executes requested compactions while this node is the leader.
    pub(in crate::api) async fn copy_forward(self) {
        loop {
            sleep(POLL_INTERVAL).await;
            let compaction = self.state().lock().compaction();
            let is_leader = self.leader().as_ref() == Some(&self.settings().node);
            // Catch up with the log before scanning, so that the scan sees the copies of an
            // earlier round or an earlier leader.
            if compaction.requested <= compaction.released || !is_leader || !self.read().await {
                continue;
            }
            match self.copy_pending().await {
                // A consumer's send-back revived a message after the scan, so the release was
                // rejected. The next scan finds and copies that message.
                Ok(()) | Err(CopyError::Change(ChangeError::Refused(Rejection::StillNeeded))) => {}
                Err(error) => {
                    tracing::warn!(%error, "compaction of the queue's log failed and will be retried");
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Releases the entries before the oldest retained message, and copies the next messages.
    async fn copy_pending(&self) -> Result<(), CopyError> {
        let start = (self.0.log.truncation_points)().await.first().copied();
        let scan = self.scan(move |state| {
            let mut pending = state.pending_moves(MOVES_PER_SCAN_MAX);
            // Before log version 4, a send-back could refer to a message that had just been
            // deleted. Such a reference must not block compaction forever.
            pending.retain(|message| Some(message.location.index) > start);
            (state.release_command(&pending), pending)
        });
        let (release, pending) = scan.await?;
        // Release before copying, because that may free the disk space that the copies need. The
        // entries copied below are released by the next scan, after the copies are committed.
        if let Some(release) = release {
            self.change(release).await?;
        }
        let bytes = pending.iter().map(|message| u64::from(message.bytes)).sum();
        if !self.disk().fits(bytes) {
            return Err(CopyError::NoSpace(bytes));
        }
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        for message in pending {
            let copy = self.read_copy(message).await?;
            let is_full = batch.len() == Broker::BATCH_MAX
                || batch_bytes + copy.bytes() > Broker::BATCH_BYTES_MAX;
            if is_full && !batch.is_empty() {
                self.change_all(std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
            batch_bytes += copy.bytes();
            batch.push(Command::Move(copy));
        }
        if !batch.is_empty() {
            self.change_all(batch).await?;
        }
        Ok(())
    }

    async fn read_copy(&self, message: Retained) -> Result<Move, CopyError> {
        let Retained {
            origin, location, ..
        } = message;
        let entry = self.entry(location.index).await?;
        let copy = entry.and_then(|(ms, entry)| Move::new(origin, &entry, location.at, ms));
        copy.ok_or(CopyError::Unreadable(location.index))
    }
}

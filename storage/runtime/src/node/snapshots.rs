//! Taking snapshots of a node's groups, automatically when a log grows long or on request.

use std::rc::Rc;
use std::time::Duration;

use diwan_storage_raft::SnapshotMeta;

use super::Node;
use crate::group::HostedGroup;
use crate::snapshot;

/// Idle time after which a snapshot offered to another member may be deleted.
const READER_IDLE_MAX: Duration = Duration::from_secs(300);

impl Node {
    /// Takes a snapshot of a group now, if anything was applied since the last one.
    pub fn snapshot(self: &Rc<Self>, group: &str) {
        if let Some(group_index) = self.group_index_of(group) {
            self.with_group(group_index, |hosted| {
                self.take_snapshot(group_index, hosted)
            });
        }
    }

    /// Takes a snapshot of the group with the longest log, unless that would write much more than
    /// it frees.
    pub(super) fn shorten_log(self: &Rc<Self>, group_index: usize, hosted: &mut HostedGroup) {
        let snapshots = &hosted.snapshots;
        if snapshots.log_bytes >= snapshots.newest_bytes / 4 {
            self.take_snapshot(group_index, hosted);
        }
    }

    /// Starts writing a snapshot of the applied state on the snapshot thread, unless one is being
    /// written or loaded. If the newest snapshot is current and intact, the waiting callbacks
    /// succeed immediately.
    pub(crate) fn take_snapshot(self: &Rc<Self>, group_index: usize, hosted: &mut HostedGroup) {
        if self.failed.borrow().is_some() {
            // After a failure, the state may contain a partially applied batch.
            return;
        }

        let index = hosted.group.raft().applied_index();
        let snapshot_index = hosted.snapshots.newest_index();
        let is_busy = hosted.snapshots.is_writing || hosted.snapshots.is_loading;
        // A corrupt snapshot at the applied index is written again.
        let is_needed = index > snapshot_index || hosted.snapshots.damaged.contains(&index);
        let meta = hosted.group.raft().snapshot_meta(index);
        // No snapshot starts in three cases. If one is being written or loaded, the callbacks keep
        // waiting. If the newest one is current, or Raft has no metadata for the index, they
        // succeed now.
        let Some(meta) = meta.filter(|_| is_needed && !is_busy) else {
            if !is_busy {
                hosted
                    .snapshots
                    .callbacks
                    .drain(..)
                    .for_each(|callback| callback(Ok(())));
            }
            return;
        };

        hosted.snapshots.is_writing = true;
        // Restart the count of log growth that triggers the next snapshot.
        hosted.snapshots.log_bytes = 0;
        let state = hosted.machine.snapshot();
        let oldest_needed = hosted.machine.oldest_needed();
        let directory = hosted.snapshots.directory.clone();

        // These earlier snapshots must survive the cleanup after the write.
        let mut pinned = self.snapshots_being_fetched(group_index);
        if hosted.snapshots.keeps_entries {
            let retained = hosted
                .snapshots
                .older
                .iter()
                .chain(&hosted.snapshots.newest);
            pinned.extend(retained.map(|meta| meta.last.index));
        }

        let has_files = hosted.snapshots.has_files;
        self.run_on_worker(
            &self.snapshot_worker,
            move || {
                let result = snapshot::write_snapshot(&directory, &meta, state, has_files);
                let cleaned = result
                    .and_then(|()| snapshot::remove_older(&directory, meta.last.index, &pinned));
                cleaned.map(|()| (snapshot::size_on_disk(&directory, meta.last.index), meta))
            },
            move |node, result| node.handle_snapshot_written(group_index, result, oldest_needed),
        );
    }

    fn snapshots_being_fetched(&self, group_index: usize) -> Vec<u64> {
        let mut readers = self.snapshot_readers.borrow_mut();
        readers.retain(|_, reader| reader.last_used_at.elapsed() < READER_IDLE_MAX);
        readers
            .values()
            .filter(|reader| reader.group == group_index)
            .map(|reader| reader.index)
            .collect()
    }

    /// Records a finished snapshot, compacts the log and completes the waiting callbacks. `result`
    /// holds the snapshot's size and metadata.
    fn handle_snapshot_written(
        &self,
        group_index: usize,
        result: std::io::Result<(u64, SnapshotMeta)>,
        oldest_needed: Option<u64>,
    ) {
        let callbacks = self.with_group(group_index, |hosted| {
            hosted.snapshots.is_writing = false;
            // A newer snapshot may have been installed from the leader in the meantime, which makes
            // this one obsolete.
            if let Ok((bytes, meta)) = &result
                && meta.last.index > hosted.snapshots.newest_index()
            {
                tracing::info!(
                    group = hosted.name,
                    index = meta.last.index,
                    "snapshot taken"
                );
                hosted.snapshots.taken_count += 1;
                hosted.snapshots.newest_bytes = *bytes;
                if let Some((index, keep)) = hosted
                    .snapshots
                    .record_snapshot(meta.clone(), oldest_needed)
                {
                    hosted.group.raft_mut().compact(index, keep);
                }
            }

            // If this snapshot has replaced a corrupt one, that file is now repaired.
            if let Ok((_, meta)) = &result
                && hosted.snapshots.damaged.remove(&meta.last.index)
            {
                let path = snapshot::snapshot_path(&hosted.snapshots.directory, meta.last.index);
                self.shared.damage.mark_repaired(&path);
            }

            self.discard_replaced_snapshots(hosted);
            std::mem::take(&mut hosted.snapshots.callbacks)
        });

        if let Err(error) = &result {
            tracing::error!(%error, "failed to write a snapshot");
        }
        for callback in callbacks {
            callback(result.as_ref().map(|_| ()).map_err(ToString::to_string));
        }
    }
}

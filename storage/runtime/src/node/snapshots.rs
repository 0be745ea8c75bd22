//! Taking snapshots of a node's groups, automatically when a log grows long or on request.

use std::rc::Rc;
use std::time::Duration;

use diwan_raft::SnapshotMeta;

use super::Node;
use crate::group::Hosted;
use crate::snapshot;

/// Idle time after which a snapshot offered to another member may be deleted.
const PULL_PAUSE_MAX: Duration = Duration::from_secs(300);

impl Node {
    /// Takes a snapshot of a group now, if anything was applied since the last one.
    pub fn snapshot(self: &Rc<Self>, group: &str) {
        if let Some(place) = self.place_of(group) {
            self.with_group(place, |hosted| self.take_snapshot(place, hosted));
        }
    }

    /// Takes a snapshot of the group with the longest log, unless that would write much more than
    /// it frees.
    pub(super) fn shorten_log(self: &Rc<Self>, place: usize, hosted: &mut Hosted) {
        let snapshots = &hosted.snapshots;
        if snapshots.log_bytes >= snapshots.newest_bytes / 4 {
            self.take_snapshot(place, hosted);
        }
    }

    pub(crate) fn take_snapshot(self: &Rc<Self>, place: usize, hosted: &mut Hosted) {
        if self.failed.borrow().is_some() {
            // After a failure, the state may contain a partially applied batch.
            return;
        }
        let index = hosted.group.raft().applied_index();
        let taken = hosted.snapshots.index();
        let busy = hosted.snapshots.busy || hosted.snapshots.loading;
        let Some(meta) = hosted
            .group
            .raft()
            .snapshot_meta(index)
            .filter(|_| (index > taken || hosted.snapshots.damaged.contains(&index)) && !busy)
        else {
            if !busy {
                hosted
                    .snapshots
                    .waiting
                    .drain(..)
                    .for_each(|waiting| waiting(Ok(())));
            }
            return;
        };
        hosted.snapshots.busy = true;
        hosted.snapshots.log_bytes = 0;
        let state = hosted.machine.snapshot();
        let needed = hosted.machine.oldest_needed();
        let directory = hosted.snapshots.directory.clone();
        let mut pinned = self.pinned(place);
        if hosted.snapshots.keeps_entries {
            let known = hosted.snapshots.older.iter();
            let known = known.chain(&hosted.snapshots.newest);
            pinned.extend(known.map(|meta| meta.last.index));
        }
        let has_files = hosted.snapshots.has_files;
        self.on(
            &self.snapshots,
            move || {
                let result = snapshot::write(&directory, &meta, state, has_files);
                let cleaned = result
                    .and_then(|()| snapshot::remove_older(&directory, meta.last.index, &pinned));
                cleaned.map(|()| (snapshot::bytes_of(&directory, meta.last.index), meta))
            },
            move |node, result| node.snapshot_written(place, result, needed),
        );
    }

    fn pinned(&self, place: usize) -> Vec<u64> {
        let mut readers = self.readers.borrow_mut();
        readers.retain(|_, pulled| pulled.used.elapsed() < PULL_PAUSE_MAX);
        readers
            .values()
            .filter(|pulled| pulled.group == place)
            .map(|pulled| pulled.index)
            .collect()
    }

    fn snapshot_written(
        &self,
        place: usize,
        result: std::io::Result<(u64, SnapshotMeta)>,
        needed: Option<u64>,
    ) {
        let waiting = self.with_group(place, |hosted| {
            hosted.snapshots.busy = false;
            // A newer snapshot may have been installed from the leader in the meantime, which makes
            // this one obsolete.
            if let Ok((bytes, meta)) = &result
                && meta.last.index > hosted.snapshots.index()
            {
                tracing::info!(
                    group = hosted.name,
                    index = meta.last.index,
                    "snapshot taken"
                );
                hosted.snapshots.taken += 1;
                hosted.snapshots.newest_bytes = *bytes;
                if let Some((index, keep)) = hosted.snapshots.add(meta.clone(), needed) {
                    hosted.group.raft_mut().compact(index, keep);
                }
            }
            if let Ok((_, meta)) = &result
                && hosted.snapshots.damaged.remove(&meta.last.index)
            {
                let path = snapshot::path_of(&hosted.snapshots.directory, meta.last.index);
                self.shared.damage.mark_repaired(&path);
            }
            self.discard_replaced_snapshots(hosted);
            std::mem::take(&mut hosted.snapshots.waiting)
        });
        if let Err(error) = &result {
            tracing::error!(%error, "failed to write a snapshot");
        }
        for waiting in waiting {
            waiting(result.as_ref().map(|_| ()).map_err(ToString::to_string));
        }
    }
}

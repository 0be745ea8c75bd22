//! Replaces the damaged snapshots of a running node, whose state in memory is intact.
//!
//! A group that keeps its entries also needs the *base*, the snapshot after which its log starts.
//! A past state cannot be written again, so the state machine is asked to release its entries up
//! to a later snapshot, which then becomes the base.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::checksum::{describe_damage, run_in_background};
use super::damage::{Damage, DamageKind};
use crate::copy::CopyError;
use crate::group::HostedGroup;
use crate::handle::NodeHandle;
use crate::node::Node;
use crate::snapshot;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Node {
    /// Verifies a snapshot, and starts its replacement if it is damaged. Returns false if it is
    /// damaged or has been deleted.
    pub(crate) async fn verify_snapshot(self: Rc<Self>, group_index: usize, index: u64) -> bool {
        let directory = self.group_directory(group_index);
        let file = snapshot::snapshot_path(&directory, index);
        if self.with_group(group_index, |hosted| {
            hosted.snapshots.damaged.contains(&index)
        }) {
            return false;
        }

        let verified =
            run_in_background(move || snapshot::verify_checksum(&directory, index)).await;
        let Some(problem) = verified.err().as_ref().and_then(describe_damage) else {
            return true;
        };

        // A snapshot that is being written deletes its predecessor before the group learns of it.
        let _ = self
            .run_on_worker_and_wait(&self.snapshot_worker, || ())
            .await;
        self.with_group(group_index, |hosted| {
            if !hosted.snapshots.is_writing && hosted.snapshots.contains(index) {
                hosted.snapshots.damaged.insert(index);
                self.shared.damage.report(&Damage {
                    owner: hosted.name.clone(),
                    file,
                    kind: DamageKind::Snapshot,
                    problem,
                });
                self.replace_damaged_snapshots(group_index, hosted);
            }
        });
        false
    }

    /// Takes the next step towards replacing a group's damaged snapshots.
    pub(super) fn replace_damaged_snapshots(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &mut HostedGroup,
    ) {
        self.discard_replaced_snapshots(hosted);
        if hosted
            .snapshots
            .damaged
            .contains(&hosted.snapshots.newest_index())
        {
            self.take_snapshot(group_index, hosted);
        }
    }

    /// Deletes the damaged snapshots that are neither the newest one nor the base.
    pub(crate) fn discard_replaced_snapshots(&self, hosted: &mut HostedGroup) {
        let has_base = hosted.group.raft().status().compacted.index > 0;
        let snapshots = &mut hosted.snapshots;
        let base = snapshots.indexes().next().filter(|_| has_base);
        let newest = snapshots.newest_index();

        let is_replaced = |index: &u64| *index != newest && Some(*index) != base;
        for index in snapshots.damaged.extract_if(.., is_replaced) {
            snapshots.older.retain(|meta| meta.last.index != index);

            let directory = snapshots.directory.clone();
            self.shared
                .damage
                .mark_repaired(&snapshot::snapshot_path(&directory, index));
            // It may be gone already. After any other failure, the next snapshot deletes it.
            self.run_on_worker(
                &self.snapshot_worker,
                move || drop(snapshot::remove_snapshot(&directory, index)),
                |_, ()| {},
            );
        }
    }

    /// Makes a group work towards a snapshot at `index` or later that needs no earlier entries.
    pub(super) fn request_truncation(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &mut HostedGroup,
        index: u64,
    ) {
        let snapshots = &mut hosted.snapshots;
        snapshots.truncation_requested = snapshots.truncation_requested.max(index);
        if snapshots.newest_index() < index {
            self.take_snapshot(group_index, hosted);
        }
    }

    /// Returns the index of a snapshot up to which the state of a group should stop referring to
    /// entries, because a repair needs the log to start there.
    pub fn truncation_target(&self, group: &str) -> Option<u64> {
        self.with_group(self.group_index_of(group)?, |hosted| {
            let compacted = hosted.group.raft().status().compacted.index;
            let snapshots = &hosted.snapshots;
            let is_wanted = snapshots.truncation_requested > compacted
                || (compacted > 0 && snapshots.is_offered_damaged());

            let is_target = |index: &u64| {
                *index >= snapshots.truncation_requested && !snapshots.damaged.contains(index)
            };
            snapshots.indexes().find(is_target).filter(|_| is_wanted)
        })
    }

    async fn wait_for_intact_snapshot(
        self: Rc<Self>,
        group_index: usize,
        timeout: Duration,
    ) -> Option<Damage> {
        let started = Instant::now();
        loop {
            let index = self.with_group(group_index, |hosted| {
                self.replace_damaged_snapshots(group_index, hosted);
                hosted.snapshots.indexes().next()
            })?;
            if self.clone().verify_snapshot(group_index, index).await {
                return None;
            }

            if started.elapsed() > timeout {
                let path = snapshot::snapshot_path(&self.group_directory(group_index), index);
                return self.shared.damage.get(&path);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl NodeHandle {
    /// Verifies the snapshot that [`copy_log`](Self::copy_log) would use, and replaces it if it is
    /// damaged. Blocks, so it needs a dedicated thread.
    ///
    /// # Errors
    ///
    /// The snapshot is damaged, and was not replaced within `timeout`.
    pub fn prepare_copy(&self, group: &str, timeout: Duration) -> Result<(), CopyError> {
        let wait = self.spawn_on_group_thread(group, move |node, group_index| {
            node.wait_for_intact_snapshot(group_index, timeout)
        });
        match wait.blocking_recv() {
            Ok(Some(damage)) => Err(CopyError::damaged(group, &damage)),
            // `copy_log` reports an unknown group and a stopped node.
            Ok(None) | Err(_) => Ok(()),
        }
    }
}

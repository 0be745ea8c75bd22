//! Writing and syncing the WAL of a node, one sync at a time, and handling of failed and full
//! disks.

use std::collections::BTreeSet;

use diwan_storage_replica::FlushOutcome;

use crate::group;
use crate::simulation::{Event, Simulation};
use crate::store::SEGMENT_BYTES;

/// Returns the groups that have data in `flushed`.
pub(crate) fn flushed_groups(flushed: &FlushOutcome) -> BTreeSet<usize> {
    let ids = flushed.groups.keys().chain(flushed.hard_states.keys());
    ids.map(|id| group::index_of_wal_id(*id)).collect()
}

impl Simulation {
    /// Flushes the queued writes and starts a sync, unless a sync is in progress.
    pub(crate) fn start_sync(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let Some(process) = host
            .process
            .as_mut()
            .filter(|process| process.syncing.is_none())
        else {
            return;
        };

        let was_full = process.queue.is_disk_full();
        let flushed = match host.store.flush(&mut process.queue) {
            Ok(flushed) => flushed,
            Err(error) => return self.on_disk_failure(node, error.to_string()),
        };

        let is_full = process.queue.is_disk_full();
        if is_full != was_full {
            for member in &mut process.members {
                member.group.raft_mut().disk_full(is_full);
            }
            if process.members.len() > 1 {
                // The change affects all groups of the node, so let each of them run.
                self.schedule_after(0, Event::Resume { node });
            }
        }

        // Count the change of state. A disk that has just become full is checked again later.
        let host = &self.nodes[node];
        let incarnation = host.incarnation;
        let factor = host.disk_factor;
        match (was_full, is_full) {
            (false, true) => {
                self.counts.add("writes rejected by a full disk");
                let delay = self.random.between(20_000, 500_000);
                self.schedule_after(delay, Event::CheckDiskSpace { node, incarnation });
            }
            (true, true) if flushed.bytes > 0 => self.counts.add("writes into the reserve"),
            (true, false) => self.counts.add("recoveries from a full disk"),
            _ => {}
        }

        if flushed.bytes > 0 {
            if flushed_groups(&flushed).len() > 1 {
                self.counts.add("syncs of several groups");
            }
            if let Some(process) = &mut self.nodes[node].process {
                process.syncing = Some(flushed);
            }
            let latency = self.sync_delay_micros + self.random.between(100, 5_000) * factor;
            self.schedule_after(latency, Event::Synced { node, incarnation });
        }
    }

    /// Retries the writes that failed because the disk was full.
    pub(crate) fn retry_after_full_disk(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let incarnation = host.incarnation;
        let Some(process) = &host.process else { return };
        if process.syncing.is_none() {
            if let Err(error) = host.store.reclaim_space() {
                return self.on_disk_failure(node, error.to_string());
            }
            self.start_sync(node);
        }

        let process = self.nodes[node].process.as_ref();
        if process.is_some_and(|process| process.queue.is_disk_full()) {
            let delay = self.random.between(2_000, 200_000);
            self.schedule_after(delay, Event::CheckDiskSpace { node, incarnation });
        }
    }

    pub(crate) fn on_sync_complete(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        if let Err(error) = host.store.sync() {
            return self.on_disk_failure(node, error.to_string());
        }

        if let Some(process) = &mut host.process {
            let flushed = process.syncing.take().unwrap_or_default();
            let groups = flushed_groups(&flushed);
            for (id, sequence) in flushed.hard_states {
                let group = group::index_of_wal_id(id);
                let checker = host.store.reported_durable.entry(group).or_default();
                checker.mark_hard_state_persisted(sequence);
                let raft = process.members[group].group.raft_mut();
                raft.hard_state_persisted(sequence);
            }

            for (id, sequence) in flushed.groups {
                let group = group::index_of_wal_id(id);
                host.store
                    .reported_durable
                    .entry(group)
                    .or_default()
                    .mark_persisted(sequence);
                process.members[group].group.raft_mut().persisted(sequence);
            }

            self.start_sync(node);
            for group in groups {
                self.process_ready(node, group);
            }
        }
    }

    /// Stops a node whose disk failed. The node must not continue as if its writes were durable.
    pub(crate) fn on_disk_failure(&mut self, node: usize, error: String) {
        if !std::mem::take(&mut self.nodes[node].disk_may_fail) {
            return self
                .record_violation(format!("unexpected disk failure on node {node}: {error}"));
        }

        self.counts.add("members stopped by their disk");
        // Either the host or only the process stops. In the second case, the page cache may still
        // show data that never reached the disk.
        let loses_power = self.random.chance(1, 2);
        self.crash_node(node, loses_power);
        let store = &mut self.nodes[node].store;
        if loses_power {
            store.crash()
        } else {
            store.kill()
        }

        let downtime_micros = self.random.between(1_000, 3_000_000);
        self.schedule_after(downtime_micros, Event::Start { node });
    }

    /// Fills the disk temporarily, as another process would.
    pub(crate) fn fill_disk(&mut self, node: usize) {
        self.counts.add("disks full");
        let free = self.random.below(2 * u64::from(SEGMENT_BYTES));
        let snapshots_fit = self.random.permille(250);
        let store = &mut self.nodes[node].store;
        store.set_full(Some((free, snapshots_fit)));
        let duration_micros = self.random.between(500_000, 20_000_000);
        self.schedule_after(duration_micros, Event::FreeDiskSpace { node });
    }
}

//! Taking, offering and fetching snapshots.

use diwan_storage_raft::{PeerId, Token};

use crate::simulation::{Event, Simulation};
use crate::store::Snapshot;

const SNAPSHOT_ENTRIES: u64 = 200;

impl Simulation {
    pub(crate) fn maybe_snapshot(&mut self, node: usize, group: usize) {
        let host = &self.nodes[node];
        let latest = host
            .store
            .snapshots
            .get(&group)
            .map_or(0, |snapshot| snapshot.meta.last.index);
        let member = host.member(group);
        if member.is_some_and(|member| member.applied >= latest + SNAPSHOT_ENTRIES) {
            self.take_snapshot(node, group);
        }
    }

    pub(crate) fn take_snapshot(&mut self, node: usize, group: usize) {
        let host = &mut self.nodes[node];
        let Some(process) = &mut host.process else {
            return;
        };
        if host.store.rejects_snapshots() {
            return self.counts.add("snapshots rejected by a full disk");
        }

        let member = &mut process.members[group];
        let index = member.group.raft().applied_index();
        let latest = host.store.snapshots.get(&group);
        if index != member.applied || latest.is_some_and(|latest| latest.meta.last.index >= index) {
            return;
        }
        let Some(meta) = member.group.raft().snapshot_meta(index) else {
            return;
        };

        let state = member.machine.clone();
        host.store.snapshots.insert(group, Snapshot { meta, state });
        member.group.raft_mut().compact(index, 20);
        self.counts.add("snapshots taken");
    }

    /// Offers a snapshot to a follower that needs entries the leader has compacted.
    pub(crate) fn offer_snapshot(&mut self, node: usize, group: usize, peer: &PeerId) {
        let host = &mut self.nodes[node];
        let Some(process) = &mut host.process else {
            return;
        };
        let raft = process.members[group].group.raft_mut();
        match host.store.snapshots.get(&group) {
            Some(snapshot) => {
                self.counts.add("snapshots offered");
                raft.offer_snapshot(peer, snapshot.meta.clone(), "remote://sim/1".into());
            }
            None => raft.snapshot_refused(peer),
        }
    }

    /// Completes a snapshot transfer from the node `from`. It fails if that node is down or
    /// unreachable, if it has replaced the snapshot, or if the disk of `node` rejects it.
    pub(crate) fn on_snapshot_fetched(
        &mut self,
        node: usize,
        group: usize,
        token: Token,
        from: usize,
    ) {
        let cut = &self.network.cut_links;
        let reachable = !cut.contains(&(from, node)) && !cut.contains(&(node, from));
        let source_snapshot = self.nodes[from].store.snapshots.get(&group).cloned();
        let snapshot = source_snapshot.filter(|_| reachable && self.nodes[from].process.is_some());

        let host = &mut self.nodes[node];
        let Some(process) = &mut host.process else {
            return;
        };
        let member = &mut process.members[group];
        let snapshot = snapshot.filter(|_| !host.store.rejects_snapshots());

        let expected_last = member.group.raft().fetching(token);
        match snapshot.filter(|snapshot| Some(snapshot.meta.last) == expected_last) {
            Some(snapshot) => {
                if member.group.raft_mut().begin_install(token) {
                    host.store.snapshots.insert(group, snapshot);
                    let incarnation = host.incarnation;
                    let delay = self.random.between(0, 200_000);
                    self.schedule_after(
                        delay,
                        Event::Loaded {
                            node,
                            group,
                            incarnation,
                            token,
                        },
                    );
                }
            }
            None => {
                self.counts.add("snapshot fetches failed");
                member.group.raft_mut().snapshot_failed(token, "gone");
            }
        }

        self.process_ready(node, group);
    }

    pub(crate) fn on_snapshot_loaded(&mut self, node: usize, group: usize, token: Token) {
        let host = &mut self.nodes[node];
        let snapshot = host.store.snapshots.get(&group).cloned();
        if let (Some(snapshot), Some(member)) = (snapshot, host.member_mut(group)) {
            self.counts.add("snapshots installed");
            member.machine = snapshot.state;
            member.applied = snapshot.meta.last.index;
            member.group.snapshot_installed(token, snapshot.meta);
            self.process_ready(node, group);
        }
    }
}

//! Tests of groups that retain their entries. Entries that the state refers to must be readable,
//! also on members that joined late.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{EntryReader, GroupMetrics, GroupOptions, NodeHandle, NodeOptions};
use diwan_testkit::{eventually_async, eventually_value_async, wait_timeout};

use crate::support::{counter_group, free_peer_ids, next_sequence};

const GROUP: &str = "kept";

/// A command starts with its sequence number and the size of the window. Its text follows.
const HEADER_BYTES: usize = 9;

/// State machine that refers to the newest N entries, with N taken from the last command, and
/// responds with their indexes.
#[derive(Default)]
struct WindowMachine {
    last_sequence: u64,
    window: VecDeque<u64>,
}

impl WindowMachine {
    fn encode_window(&self) -> Bytes {
        self.window
            .iter()
            .flat_map(|index| index.to_be_bytes())
            .collect()
    }
}

impl StateMachine for WindowMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        let mut header = &command.data[..HEADER_BYTES];
        let sequence = header.get_u64();
        let keep = usize::from(header.get_u8());

        // A proposal is repeated if its outcome is unknown, so the log can contain it twice.
        if sequence > self.last_sequence {
            self.last_sequence = sequence;
            self.window.push_back(command.index);
            self.window.drain(..self.window.len().saturating_sub(keep));
        }
        self.encode_window()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let bytes = [&self.last_sequence.to_be_bytes()[..], &self.encode_window()].concat();
        Box::new(move |out: &mut dyn io::Write| out.write_all(&bytes))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;

        let mut remaining = &bytes[..];
        self.last_sequence = remaining.get_u64();
        self.window = decode_indexes(remaining).into();
        Ok(())
    }

    fn oldest_needed(&self) -> Option<u64> {
        self.window.front().copied()
    }
}

fn decode_indexes(response: &[u8]) -> Vec<u64> {
    let numbers = response.as_chunks::<8>().0.iter();
    numbers.map(|number| u64::from_be_bytes(*number)).collect()
}

/// Starts a member. The second one has a single thread, like a node of an earlier release.
fn start_member(root: &Path, id: &PeerId, ids: &[PeerId]) -> NodeHandle {
    start_member_with_threads(root, id, ids, Some(id) != ids.get(1))
}

fn start_member_with_threads(
    root: &Path,
    id: &PeerId,
    ids: &[PeerId],
    entries_thread: bool,
) -> NodeHandle {
    let kept = GroupOptions {
        machine: Box::new(|| Box::new(WindowMachine::default())),
        keeps_entries: true,
        ..counter_group(GROUP, ids)
    };
    let data = root.join(id.port().to_string());
    let mut options = NodeOptions::new(id.clone(), data);
    options.entries_thread = entries_thread;
    diwan_storage_runtime::start(options, vec![kept, counter_group("other", ids)]).unwrap()
}

/// Commits an entry that sets the window to `keep` entries. Returns their indexes.
async fn commit_window(nodes: &[NodeHandle], keep: u8, text: &str) -> Vec<u64> {
    let sequence = next_sequence();
    let data = Bytes::from([&sequence.to_be_bytes()[..], &[keep], text.as_bytes()].concat());

    eventually_async("a node to commit the command", async || {
        let mut errors = Vec::new();
        for node in nodes {
            match node.propose(GROUP, data.clone()).await {
                Ok(committed) => return Ok(decode_indexes(&committed.answer)),
                Err(error) => errors.push(error),
            }
        }
        Err(errors)
    })
    .await
}

/// Takes a snapshot of everything that the node has applied, and returns the number of entries that
/// remain in its log.
async fn snapshot_and_count_entries(node: &NodeHandle) -> u64 {
    let request_snapshot = async || {
        node.of(GROUP).run(|node| node.snapshot(GROUP));
        node.metrics().await.unwrap().groups.remove(0)
    };

    let group = eventually_value_async(request_snapshot, |group| {
        group.snapshot_index >= group.status.applied && !group.snapshot_busy
    })
    .await;
    group.status.last.index - group.status.compacted.index
}

async fn read_entry_text(log: &EntryReader, index: u64) -> String {
    let (_, data) =
        eventually_async(&format!("entry {index}"), async || log.read(index).unwrap()).await;
    String::from_utf8(data[HEADER_BYTES..].to_vec()).unwrap()
}

/// Tries to start a member that is expected to fail, and returns its error message.
fn start_error(root: &Path, id: &PeerId, ids: &[PeerId]) -> String {
    let group = GroupOptions {
        keeps_entries: true,
        ..counter_group(GROUP, ids)
    };
    let options = NodeOptions::new(id.clone(), root.join(id.port().to_string()));
    let started = diwan_storage_runtime::start(options, vec![group]);
    started.map(drop).unwrap_err().to_string()
}

/// Empties the window, and waits until every node has deleted the entry at `index`.
async fn release_and_wait_for_deletion(nodes: &[NodeHandle], index: u64) {
    commit_window(nodes, 0, "").await;
    for node in nodes {
        while snapshot_and_count_entries(node).await > 1 {
            commit_window(nodes, 0, "").await;
        }

        // The status reports a truncation before the disk thread has written it.
        let log = node.entries(GROUP).await.unwrap();
        eventually_async("the entry to be deleted", async || {
            log.read(index).unwrap().is_none()
        })
        .await;
    }
}

/// Waits until the group has a leader and every member can vote. Returns the leader's position.
async fn wait_for_leader_and_voters(nodes: &[NodeHandle]) -> usize {
    // A member that started empty cannot vote until it has caught up.
    eventually_async("a leader and three voters", async || {
        let mut members = Vec::new();
        for node in nodes {
            members.push(node.metrics().await.unwrap().groups.remove(0));
        }

        let can_vote = |metrics: &GroupMetrics| {
            metrics.status.applied > 0 && metrics.status.catching_up_to.is_none()
        };
        match members.iter().position(|metrics| metrics.leading) {
            Some(leader) if members.iter().all(can_vote) => Ok(leader),
            _ => Err(members),
        }
    })
    .await
}

/// The state refers to the latest 50 entries. They must stay readable on every member, although the
/// snapshots cover them.
#[tokio::test]
async fn referenced_entries_survive_snapshots_restarts_and_joins() {
    let root = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 3);
    let mut nodes: Vec<NodeHandle> = ids[..2]
        .iter()
        .map(|id| start_member(root.path(), id, &ids))
        .collect();

    // Two of three members commit the values "0" to "199", and take a snapshot every 20 entries.
    let mut window = Vec::new();
    for number in 0..200 {
        window = commit_window(&nodes, 50, &number.to_string()).await;
        if number % 20 == 10 {
            for node in &nodes {
                snapshot_and_count_entries(node).await;
            }
        }
    }
    assert_eq!(window.len(), 50);

    for node in &nodes {
        // The log is compacted but still has all needed entries.
        let entries = snapshot_and_count_entries(node).await;
        assert!((50..200).contains(&entries), "{entries}");
    }

    // Start the empty third member and restart one of the others.
    nodes.push(start_member(root.path(), &ids[2], &ids));
    nodes[0].stop().await;
    nodes[0] = start_member(root.path(), &ids[0], &ids);
    let next_window = commit_window(&nodes, 50, "200").await;
    assert_eq!(next_window[..49], window[1..]);

    // Every member, including the new one, can read the values "151" to "200".
    for node in &nodes {
        let log = node.entries(GROUP).await.unwrap();
        for (number, index) in (151..).zip(&next_window) {
            assert_eq!(read_entry_text(&log, *index).await, number.to_string());
        }

        // An index beyond the log, and a group that does not keep its entries, yield nothing.
        assert!(log.read(1 << 40).unwrap().is_none());
        assert!(node.entries("other").await.is_none());
    }

    // Entries that are no longer needed are deleted.
    release_and_wait_for_deletion(&nodes, window[0]).await;

    for node in &nodes {
        node.stop().await;
    }

    // A node that has lost the log of its retained entries must not start.
    std::fs::remove_dir_all(root.path().join(ids[0].port().to_string()).join("entries")).unwrap();
    let error = start_error(root.path(), &ids[0], &ids);
    assert!(error.contains("its write-ahead log is missing"), "{error}");
}

#[tokio::test]
async fn new_member_catches_up_from_restarted_members() {
    let root = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 3);
    let start = |id: &PeerId| start_member(root.path(), id, &ids);
    let mut nodes: Vec<NodeHandle> = ids[..2].iter().map(start).collect();

    // Two of three members commit 60 entries, and compact their logs.
    for number in 0..60 {
        commit_window(&nodes, 5, &number.to_string()).await;
        if number % 10 == 9 {
            for node in &nodes {
                snapshot_and_count_entries(node).await;
            }
        }
    }

    // Both restart, and the third joins without any data.
    for node in &nodes {
        node.stop().await;
    }
    nodes = ids.iter().map(start).collect();

    // It receives the entries that the state refers to, which have the values "56" to "60".
    let newest = commit_window(&nodes, 5, "60").await;
    let log = nodes[2].entries(GROUP).await.unwrap();
    for (number, index) in (56..).zip(&newest) {
        assert_eq!(read_entry_text(&log, *index).await, number.to_string());
    }
}

#[tokio::test]
async fn a_partly_deleted_snapshot_prevents_a_start_only_if_the_log_begins_with_it() {
    let root = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 1);
    let nodes = [start_member(root.path(), &ids[0], &ids)];

    // Take a snapshot every 10 entries. The state refers to the latest 35, so several snapshots are
    // kept, and the log begins at the oldest of them.
    for number in 0..60 {
        commit_window(&nodes, 35, &number.to_string()).await;
        if number % 10 == 9 {
            snapshot_and_count_entries(&nodes[0]).await;
        }
    }

    // This entry makes the last truncation durable.
    commit_window(&nodes, 35, "60").await;
    let metrics = nodes[0].metrics().await.unwrap();
    let log_start = format!("{:020}", metrics.groups[0].status.compacted.index);
    nodes[0].stop().await;

    // Find that base snapshot, and two later ones other than the newest.
    let data = root.path().join(ids[0].port().to_string());
    let snapshots = data.join("groups").join(GROUP).read_dir().unwrap();
    let mut snapshots = Vec::from_iter(snapshots.map(|entry| entry.unwrap().path()));
    snapshots.sort();
    let is_base = |path: &PathBuf| path.to_str().unwrap().ends_with(&log_start);
    let base_position = snapshots.iter().position(is_base).unwrap();
    let [base, second, third, _newest, ..] = &snapshots[base_position..] else {
        panic!("{snapshots:?}");
    };

    // Leave what an interrupted deletion would: a missing list, missing data and an empty
    // directory.
    std::fs::remove_file(second.join("list")).unwrap();
    std::fs::remove_file(third.join("data")).unwrap();
    std::fs::create_dir(base.with_file_name("snapshot-00000000000000000001")).unwrap();

    // The node still starts, and can read the oldest of its 35 entries.
    let nodes = [start_member(root.path(), &ids[0], &ids)];
    let newest = commit_window(&nodes, 35, "61").await;
    let log = nodes[0].entries(GROUP).await.unwrap();
    assert_eq!(read_entry_text(&log, newest[0]).await, "27");
    drop(log);
    nodes[0].stop().await;

    // An incomplete base snapshot prevents the start, because members could not catch up from it.
    std::fs::remove_file(base.join("data")).unwrap();
    let error = start_error(root.path(), &ids[0], &ids);
    assert!(error.contains("some of its files are missing"), "{error}");
}

#[tokio::test]
async fn log_is_not_compacted_while_it_is_being_copied() {
    let root = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 1);
    let node = start_member(root.path(), &ids[0], &ids);
    let nodes = [node.clone()];

    let mut kept = Vec::new();
    for number in 0..20 {
        kept = commit_window(&nodes, 20, &number.to_string()).await;
    }

    let copying = node.clone();
    let copy = tokio::task::spawn_blocking(move || copying.copy_log(GROUP, wait_timeout()))
        .await
        .unwrap()
        .unwrap()
        .unwrap();

    for number in 20..23 {
        snapshot_and_count_entries(&node).await;
        kept = commit_window(&nodes, 23, &number.to_string()).await;
    }

    let log = node.entries(GROUP).await.unwrap();
    for (number, index) in kept.iter().enumerate() {
        assert_eq!(read_entry_text(&log, *index).await, number.to_string());
    }

    let from = copy.after.index + 1;
    let copied = copy.entries(from, u64::MAX).unwrap();
    assert_eq!(copied.len() as u64, copy.last.index + 1 - from);

    // After the copy is dropped, the log is compacted again.
    drop(copy);
    while snapshot_and_count_entries(&node).await > 1 {
        commit_window(&nodes, 0, "").await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_blocked_entries_thread_stops_no_other_group_and_loses_its_leadership() {
    let root = tempfile::tempdir().unwrap();
    let ids = free_peer_ids("127.0.0.1", 3);
    let mut nodes = Vec::from_iter(
        ids.iter()
            .map(|id| start_member_with_threads(root.path(), id, &ids, true)),
    );

    // Block the thread of the leader's retained group, until `release` is used.
    let leader = wait_for_leader_and_voters(&nodes).await;
    nodes.swap(0, leader);
    let (release, released) = std::sync::mpsc::channel::<()>();
    nodes[0].of(GROUP).run(move |_| released.recv().unwrap());

    // The group's heartbeats stop, so the other two members elect a leader.
    let is_leader = async |node: &NodeHandle| node.metrics().await.unwrap().groups[0].leading;
    eventually_async("another leader", async || {
        is_leader(&nodes[1]).await || is_leader(&nodes[2]).await
    })
    .await;

    // They can commit, and the blocked node still commits in the group on its main thread.
    let window = commit_window(&nodes[1..], 1, "while blocked").await;
    eventually_async("a commit in the other group", async || {
        nodes[0].propose("other", "x".into()).await
    })
    .await;

    // The released node catches up.
    release.send(()).unwrap();
    let log = nodes[0].entries(GROUP).await.unwrap();
    assert_eq!(read_entry_text(&log, window[0]).await, "while blocked");
    for node in &nodes {
        node.stop().await;
    }
}

//! Tests of nodes on loopback, including invalid input from other members.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use diwan_core_net::bolt::{
    CallError, Client, ClientOptions, Handler, HandlerFactory, Incoming, PeerState,
};
use diwan_storage_log::{Command, ProposalError, SnapshotWriter, StateMachine};
use diwan_storage_raft::{Configuration, PeerId, Status, Token};
use diwan_storage_replica::batch;
use diwan_storage_runtime::{
    GroupOptions, NodeHandle, NodeMetrics, NodeOptions, StartError, start,
};
use diwan_testkit::{eventually_async, free_port, wait_timeout};
use diwan_wire_bolt::{FrameWriter, Head};
use diwan_wire_jraft::{AppendEntriesRequest, EntryMeta, EntryType, Message, entry_checksum};

const GROUP: &str = "words";

/// State machine that concatenates all commands.
#[derive(Default)]
struct ConcatMachine(Vec<u8>);

impl StateMachine for ConcatMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        self.0.extend_from_slice(command.data);
        Bytes::new()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let state = self.0.clone();
        Box::new(move |out| out.write_all(&state))
    }

    fn restore(&mut self, snapshot: &mut dyn std::io::Read) -> std::io::Result<()> {
        self.0.clear();
        snapshot.read_to_end(&mut self.0).map(drop)
    }
}

/// Returns a peer ID with a free loopback port.
fn free_peer() -> PeerId {
    PeerId::new("127.0.0.1", free_port())
}

fn socket_address(peer: &PeerId) -> SocketAddr {
    format!("{}:{}", peer.host(), peer.port()).parse().unwrap()
}

fn group_options(members: &[&PeerId]) -> GroupOptions {
    let members = Configuration::of(members.iter().copied().cloned().collect());
    GroupOptions::new(GROUP, members, || Box::new(ConcatMachine::default()))
}

fn start_node(id: &PeerId, root: &Path, group: GroupOptions) -> NodeHandle {
    let data = root.join(id.port().to_string());
    start(NodeOptions::new(id.clone(), data), vec![group]).unwrap()
}

async fn group_status(node: &NodeHandle, group: &'static str) -> Status {
    let status = node.query(move |node| node.status(group));
    status.await.flatten().unwrap()
}

async fn default_group_status(node: &NodeHandle) -> Status {
    group_status(node, GROUP).await
}

/// Waits for a group to have a leader and returns that node.
async fn wait_for_leader<'a>(nodes: &[&'a NodeHandle], group: &'static str) -> &'a NodeHandle {
    eventually_async("a leader", async || {
        for node in nodes {
            let groups = node_metrics(node).await.groups;
            if groups
                .iter()
                .any(|hosted| hosted.name == group && hosted.leading)
            {
                return Some(*node);
            }
        }
        None
    })
    .await
}

async fn propose_on(
    node: &NodeHandle,
    group: &'static str,
    data: Bytes,
) -> Result<Bytes, ProposalError> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    node.run(move |node| {
        node.propose(group, data, move |outcome| {
            let _ = sender.send(outcome);
        });
    });
    receiver.await.unwrap().map(|committed| committed.answer)
}

async fn node_metrics(node: &NodeHandle) -> NodeMetrics {
    node.query(|node| node.metrics()).await.unwrap()
}

/// Sends a message with JRaft's framing and waits for the response.
async fn send_request(client: &Client, message: &Message) -> Result<Message, CallError> {
    let call = client.peer().call(wait_timeout(), |frame, id| {
        let head = Head::request(id, 1, 20_000);
        let mut writer = FrameWriter::begin(frame, head, message.class().as_bytes());
        message.encode(writer.content());
        writer
            .finish()
            .map_err(|error| CallError::Unsendable(error.to_string()))
    });
    let response = call.await?;
    let frame = response.frame();
    Ok(Message::decode(frame.class, Bytes::copy_from_slice(frame.content)).unwrap())
}

/// Handler that forwards the items of received batches to a channel.
struct BatchCollector(tokio::sync::mpsc::UnboundedSender<batch::BatchItem>);

impl Handler for BatchCollector {
    fn request(&self, incoming: Incoming<'_>) {
        for item in batch::read_items(incoming.frame.content) {
            let _ = self.0.send(item.unwrap());
        }
    }
}

#[tokio::test]
async fn corrupt_entry_is_rejected_and_its_intact_retry_is_accepted() {
    // The test plays the leader of a group of two, and sends its requests directly.
    let root = tempfile::tempdir().unwrap();
    let own_id = free_peer();
    let leader = free_peer();
    let node = start_node(&own_id, root.path(), group_options(&[&own_id, &leader]));
    let client = Client::connect(socket_address(&own_id), ClientOptions::default()).unwrap();

    let mut entry = EntryMeta {
        term: 1,
        kind: EntryType::Data.into(),
        data_len: Some(5),
        ..EntryMeta::default()
    };
    let valid_checksum = entry_checksum(1, &entry, b"hello");
    let append = |entry: &EntryMeta, data: &'static [u8]| {
        Message::AppendEntriesRequest(AppendEntriesRequest {
            group_id: GROUP.into(),
            server_id: leader.to_string(),
            peer_id: own_id.to_string(),
            term: 1,
            entries: vec![entry.clone()],
            data: Some(Bytes::from_static(data)),
            ..AppendEntriesRequest::default()
        })
    };

    // The data does not match the checksum, so the entry is rejected (EINVAL) and not appended.
    entry.checksum = Some(valid_checksum);
    let Message::ErrorResponse(error) = send_request(&client, &append(&entry, b"hellp"))
        .await
        .unwrap()
    else {
        panic!("a corrupt entry was accepted")
    };
    assert_eq!(error.error_code, 1015);
    let message = error.error_message.unwrap();
    assert!(
        message.contains("entry 1 of term 1 is corrupt"),
        "{message}"
    );

    assert_eq!(default_group_status(&node).await.last.index, 0);
    let counters = node_metrics(&node).await;
    assert_eq!((counters.damaged_entries, counters.malformed), (1, 0));

    // The intact entry is accepted.
    let Message::AppendEntriesResponse(response) = send_request(&client, &append(&entry, b"hello"))
        .await
        .unwrap()
    else {
        panic!("no response")
    };
    assert!(response.success);
    assert_eq!(default_group_status(&node).await.last.index, 1);

    // Send the corrupt entry in a batch, as Diwan nodes do. The sender also gets an error.
    entry.checksum = Some(valid_checksum ^ 1);
    let mut content = Vec::new();
    let group = diwan_storage_wal::GroupId(77);
    let pushed = batch::append_item(&mut content, Token(5), group, &append(&entry, b"hello"));
    assert!(pushed);

    let item = exchange_batch(&own_id, &content).await;
    assert_eq!((item.token, item.group), (Token(5), group));
    let Message::AppendEntriesResponse(response) = item.message else {
        panic!("unexpected response")
    };
    assert_eq!(response.error_response.unwrap().error_code, 1015);
    assert_eq!(node_metrics(&node).await.damaged_entries, 2);
    node.stop().await;
}

/// Sends a batch to the node on a new connection, and returns the first item of its response.
async fn exchange_batch(node: &PeerId, content: &[u8]) -> batch::BatchItem {
    let (item_sender, mut responses) = tokio::sync::mpsc::unbounded_channel();
    let handler: HandlerFactory = Arc::new(move || Rc::new(BatchCollector(item_sender.clone())));
    let options = ClientOptions {
        handler: Some(handler),
        ..ClientOptions::default()
    };
    let client = Client::connect(socket_address(node), options).unwrap();
    eventually_async("a connection", async || {
        client.state() == PeerState::Connected
    })
    .await;

    client
        .peer()
        .oneway(|frame, id| {
            let mut writer =
                FrameWriter::begin(frame, Head::oneway(id, 1), batch::CLASS.as_bytes());
            writer.content().extend_from_slice(content);
            writer
                .finish()
                .map_err(|error| CallError::Unsendable(error.to_string()))
        })
        .unwrap();

    let item = tokio::time::timeout(wait_timeout(), responses.recv()).await;
    item.unwrap().unwrap()
}

#[tokio::test]
async fn cache_limit_holds_across_groups_and_late_member_catches_up() {
    const GROUPS: [&str; 4] = ["one", "two", "three", "four"];
    const CACHE_BYTES_MAX: usize = 256 << 10;

    let root = tempfile::tempdir().unwrap();
    let peers = [free_peer(), free_peer(), free_peer()];
    let start_member = |id: &PeerId| {
        let groups = GROUPS.map(|name| GroupOptions {
            name: name.to_owned(),
            ..group_options(&[&peers[0], &peers[1], &peers[2]])
        });
        let mut options = NodeOptions::new(id.clone(), root.path().join(id.port().to_string()));
        options.limits.cache_bytes_max = CACHE_BYTES_MAX;
        start(options, groups.into()).unwrap()
    };

    // Two of three members commit much more than the cache can hold.
    let first = start_member(&peers[0]);
    let second = start_member(&peers[1]);
    for group in GROUPS {
        let leader = wait_for_leader(&[&first, &second], group).await;
        for number in 0..60 {
            let data = Bytes::from(vec![number; 8 << 10]);
            propose_on(leader, group, data).await.unwrap();
        }
    }

    for node in [&first, &second] {
        // 1.9 MB were proposed, and a group's last entry may not be applied yet.
        let counters = node_metrics(node).await;
        let cache_bytes = counters.held.cache_bytes;
        assert!(cache_bytes <= CACHE_BYTES_MAX, "{cache_bytes} bytes");
        assert!(counters.cache_trims > 0);
    }

    // The third member needs entries that have left the cache, and must also stay within its limit.
    let third = start_member(&peers[2]);
    for group in GROUPS {
        eventually_async("the late member to catch up", async || {
            let leader_status = group_status(&first, group).await;
            let late_status = group_status(&third, group).await;
            late_status.applied == leader_status.last.index && leader_status.last.index > 60
        })
        .await;
    }

    let cache_bytes = node_metrics(&third).await.held.cache_bytes;
    assert!(cache_bytes <= CACHE_BYTES_MAX, "{cache_bytes} bytes");
    for node in [first, second, third] {
        node.stop().await;
    }
}

#[tokio::test]
async fn only_entries_that_a_follower_lacks_fill_the_cache() {
    const RECENT_BYTES_MAX: usize = 512 << 10;

    let root = tempfile::tempdir().unwrap();
    let peers = [free_peer(), free_peer(), free_peer()];
    let start_member = |id: &PeerId| {
        let group = GroupOptions {
            name: "one".to_owned(),
            ..group_options(&[&peers[0], &peers[1], &peers[2]])
        };
        let options = NodeOptions::new(id.clone(), root.path().join(id.port().to_string()));
        start(options, vec![group]).unwrap()
    };

    let first = start_member(&peers[0]);
    let second = start_member(&peers[1]);
    let leader = wait_for_leader(&[&first, &second], "one").await;
    for number in 0..32 {
        let data = Bytes::from(vec![number; 64 << 10]);
        propose_on(leader, "one", data).await.unwrap();
    }
    assert!(node_metrics(leader).await.held.cache_bytes >= 2 << 20);

    let third = start_member(&peers[2]);
    eventually_async("the late member to catch up", async || {
        group_status(&third, "one").await.applied > 32
    })
    .await;

    for node in [&first, &second, &third] {
        eventually_async("the cache to shrink", async || {
            node_metrics(node).await.held.cache_bytes <= RECENT_BYTES_MAX
        })
        .await;
    }
    for node in [first, second, third] {
        node.stop().await;
    }
}

#[tokio::test]
async fn pending_proposals_are_limited_across_all_groups() {
    let root = tempfile::tempdir().unwrap();
    let own_id = free_peer();
    let mut options = NodeOptions::new(own_id.clone(), root.path().join("data"));
    options.limits.proposals_max = 2;
    let groups = ["one", "two"].map(|name| GroupOptions {
        name: name.to_owned(),
        ..group_options(&[&own_id])
    });
    let node = start(options, groups.into()).unwrap();

    for group in ["one", "two"] {
        wait_for_leader(&[&node], group).await;
    }

    // Propose all commands in one round, before any disk write can finish.
    let outcomes = node
        .query(|node| {
            let outcomes = Rc::new(RefCell::new(Vec::new()));
            for group in ["one", "two", "two", "one"] {
                let collected = outcomes.clone();
                node.propose(group, Bytes::from_static(b"word"), move |outcome| {
                    collected.borrow_mut().push(outcome);
                });
            }
            outcomes.take()
        })
        .await
        .unwrap();

    // Only the two proposals beyond the limit have completed, by being rejected.
    assert_eq!(
        outcomes,
        [Err(ProposalError::Busy), Err(ProposalError::Busy)]
    );

    // Once the others have finished, there is capacity again.
    eventually_async("both proposals to finish", async || {
        node_metrics(&node).await.held.proposals == 0
    })
    .await;
    propose_on(&node, "one", Bytes::from_static(b"word"))
        .await
        .unwrap();
    node.stop().await;
}

/// Flips a bit in each snapshot of a member. A second call undoes the corruption.
fn toggle_snapshot_corruption(root: &Path, peer: &PeerId) {
    let group = root
        .join(peer.port().to_string())
        .join("groups")
        .join(GROUP);
    for snapshot in list_directory(&group) {
        let data = group.join(snapshot).join("data");
        let mut bytes = std::fs::read(&data).unwrap();
        bytes[1000] ^= 4;
        std::fs::write(&data, bytes).unwrap();
    }
}

/// Returns the names of the entries in a group's directory.
fn list_directory(group: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(group) else {
        return Vec::new();
    };
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.collect()
}

/// The per-entry overhead counts towards the snapshot threshold. Otherwise a log of small commands
/// would grow to many times the configured size.
#[tokio::test]
async fn entry_overhead_counts_towards_the_snapshot_threshold() {
    let root = tempfile::tempdir().unwrap();
    let peer = free_peer();
    let mut group = group_options(&[&peer]);
    (group.snapshot_log_bytes, group.snapshot_keep_entries) = (2_000, 0);
    let options = NodeOptions::new(peer, root.path().to_owned());
    let node = start(options, vec![group]).unwrap();

    wait_for_leader(&[&node], GROUP).await;
    for _ in 0..50 {
        let command = Bytes::from_static(b"x");
        propose_on(&node, GROUP, command).await.unwrap();
    }

    eventually_async("a snapshot", async || {
        default_group_status(&node).await.compacted.index > 0
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn corrupt_snapshot_is_discarded_and_fetched_again() {
    let root = tempfile::tempdir().unwrap();
    let peers = [free_peer(), free_peer(), free_peer()];
    let start_member = |id: &PeerId| {
        let mut group = group_options(&[&peers[0], &peers[1], &peers[2]]);
        group.snapshot_keep_entries = 0;
        let mut options = NodeOptions::new(id.clone(), root.path().join(id.port().to_string()));
        // A burst is a tenth of this rate, so the two downloads need about 40 requests. Each one
        // that arrives within 100 ms of the previous one is delayed, also on a busy host.
        options.snapshot_bytes_per_second = (*id != peers[2]).then_some(256 << 10);
        start(options, vec![group]).unwrap()
    };

    // Two of three members commit entries, and compact their logs completely.
    let first = start_member(&peers[0]);
    let second = start_member(&peers[1]);
    let leader = wait_for_leader(&[&first, &second], GROUP).await;
    for number in 0..60 {
        let data = Bytes::from(vec![number; 8 << 10]);
        propose_on(leader, GROUP, data).await.unwrap();
    }

    let last = default_group_status(leader).await.last.index;
    for node in [&first, &second] {
        eventually_async("the end of the log", async || {
            default_group_status(node).await.applied == last
        })
        .await;
        node.run(|node| node.snapshot(GROUP));
        eventually_async("a snapshot", async || {
            default_group_status(node).await.compacted.index == last
        })
        .await;
    }

    // Both snapshots are corrupt, so the third member rejects its download and keeps nothing of it.
    peers[..2]
        .iter()
        .for_each(|peer| toggle_snapshot_corruption(root.path(), peer));
    let third = start_member(&peers[2]);
    let third_directory = root
        .path()
        .join(peers[2].port().to_string())
        .join("groups")
        .join(GROUP);
    eventually_async("a corrupt snapshot to be rejected", async || {
        let metrics = node_metrics(&third).await;
        metrics.snapshots_damaged > 0 && list_directory(&third_directory).is_empty()
    })
    .await;
    assert_eq!(default_group_status(&third).await.applied, 0);

    // Once they are intact again, it installs one. The senders have throttled the transfer.
    peers[..2]
        .iter()
        .for_each(|peer| toggle_snapshot_corruption(root.path(), peer));
    eventually_async("the snapshot", async || {
        default_group_status(&third).await.applied >= last
    })
    .await;
    assert_eq!(
        default_group_status(&third)
            .await
            .counters
            .snapshots_installed,
        1
    );
    let delayed =
        node_metrics(&first).await.pieces_delayed + node_metrics(&second).await.pieces_delayed;
    assert!(delayed > 0);

    for node in [first, second, third] {
        node.stop().await;
    }

    // A starting node verifies the checksum while it loads the snapshot.
    let copy = root.path().join("copy").join(peers[2].port().to_string());
    copy_directory(&root.path().join(peers[2].port().to_string()), &copy);
    let start_copy = || {
        let mut options = NodeOptions::new(peers[2].clone(), copy.clone());
        options.listen = Some(socket_address(&free_peer()));
        start(options, vec![group_options(&[])])
    };

    toggle_snapshot_corruption(&root.path().join("copy"), &peers[2]);
    match start_copy() {
        Err(StartError::Snapshot { what, .. }) => {
            assert!(what.contains("data has checksum crc32c:"), "{what}");
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("a damaged snapshot is loaded"),
    }

    toggle_snapshot_corruption(&root.path().join("copy"), &peers[2]);
    let third = start_copy().unwrap();
    assert!(default_group_status(&third).await.applied >= last);
    third.stop().await;
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &target)
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

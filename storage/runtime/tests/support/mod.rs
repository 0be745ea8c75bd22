//! Test support: in-process nodes on loopback, and a client that sends arbitrary messages.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "support of tests; each file uses its part"
)]

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use diwan_core_net::bolt::{CallError, Client, ClientOptions, OwnedFrame};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::{ClusterToken, GroupOptions, NodeHandle, NodeMetrics, NodeOptions};
use diwan_testkit::{eventually_async, free_port, wait_timeout};
use diwan_wire_bolt::{FrameWriter, Head};
use diwan_wire_jraft::{ErrorResponse, Message};

const SEQUENCE_PREFIX: &[u8] = b"sequence ";

pub fn cluster_token(secret: &str) -> Option<ClusterToken> {
    Some(ClusterToken::new(secret.as_bytes()).unwrap())
}

/// State machine that responds with the number of commands applied so far.
#[derive(Default)]
pub struct CountingMachine {
    pub count: u64,
    /// The sequence number of the last command from [`commit_on_any`].
    last_sequence: u64,
}

impl CountingMachine {
    pub fn to_bytes(&self) -> Vec<u8> {
        [self.count.to_be_bytes(), self.last_sequence.to_be_bytes()].concat()
    }
}

impl StateMachine for CountingMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        // A proposal is repeated if its outcome is unknown, so the log can contain it twice.
        let sequence = command
            .data
            .strip_prefix(SEQUENCE_PREFIX)
            .map(|mut bytes| bytes.get_u64());
        if sequence.is_none_or(|sequence| sequence > self.last_sequence) {
            self.count += 1;
            self.last_sequence = sequence.unwrap_or(self.last_sequence);
        }
        self.count.to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let bytes = self.to_bytes();
        Box::new(move |out: &mut dyn io::Write| out.write_all(&bytes))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut bytes = [0; 16];
        snapshot.read_exact(&mut bytes)?;

        let mut remaining = &bytes[..];
        self.count = remaining.get_u64();
        self.last_sequence = remaining.get_u64();
        Ok(())
    }
}

/// Returns a number that is higher than all that it has returned before.
pub fn next_sequence() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Returns `count` peer IDs with free ports on `host`.
pub fn free_peer_ids(host: &str, count: usize) -> Vec<PeerId> {
    (0..count).map(|_| PeerId::new(host, free_port())).collect()
}

pub fn counter_group(name: &str, members: &[PeerId]) -> GroupOptions {
    let initial = Configuration::of(members.to_vec());
    let mut group = GroupOptions::new(name, initial, || Box::new(CountingMachine::default()));
    group.election_timeout = Duration::from_millis(300);
    group
}

/// A node with a temporary data directory, which is deleted when the node is dropped.
pub struct TestNode {
    pub id: PeerId,
    pub handle: NodeHandle,
    _data: tempfile::TempDir,
}

impl TestNode {
    pub fn start(
        id: &PeerId,
        groups: Vec<GroupOptions>,
        configure: impl FnOnce(&mut NodeOptions),
    ) -> Self {
        let data = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::new(id.clone(), data.path().join("data"));
        // Filling segments of the default size delays the syncs of concurrent tests.
        options.wal.segment_bytes = 16 << 20;
        configure(&mut options);
        Self {
            id: id.clone(),
            handle: diwan_storage_runtime::start(options, groups).unwrap(),
            _data: data,
        }
    }

    pub fn addr(&self) -> SocketAddr {
        format!("127.0.0.1:{}", self.id.port()).parse().unwrap()
    }

    pub async fn metrics(&self) -> NodeMetrics {
        self.handle.query(|node| node.metrics()).await.unwrap()
    }

    /// Waits until the node's metrics satisfy `wanted`.
    #[track_caller]
    pub fn wait_for_metrics(
        &self,
        expected: &str,
        is_expected: impl Fn(&NodeMetrics) -> bool,
    ) -> impl Future<Output = ()> {
        eventually_async(expected, async move || {
            let metrics = self.metrics().await;
            is_expected(&metrics).then_some(()).ok_or(metrics)
        })
    }

    async fn propose(&self, group: &str, command: Bytes) -> Option<Bytes> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let group = group.to_owned();
        self.handle.run(move |node| {
            node.propose(&group, command, move |result| {
                let _ = sender.send(result.ok());
            });
        });
        receiver.await.unwrap().map(|committed| committed.answer)
    }
}

/// Waits until every node may vote. A node that started without data first has to catch up, so the
/// group cannot lose a member before then.
pub async fn wait_until_all_can_vote(nodes: &[TestNode]) {
    let can_vote = |metrics: &NodeMetrics| {
        let status = &metrics.groups[0].status;
        status.applied > 0 && status.catching_up_to.is_none()
    };
    for node in nodes {
        node.wait_for_metrics("it has caught up", can_vote).await;
    }
}

/// Proposes on each node in turn until one commits. Returns the total number of commands.
pub async fn commit_on_any(nodes: &[TestNode], group: &str) -> u64 {
    let command = Bytes::from([SEQUENCE_PREFIX, &next_sequence().to_be_bytes()].concat());
    eventually_async("a node to commit the command", async || {
        for node in nodes {
            if let Some(response) = node.propose(group, command.clone()).await {
                return Ok(String::from_utf8(response.into()).unwrap().parse().unwrap());
            }
        }

        let mut metrics = Vec::new();
        for node in nodes {
            metrics.push(node.handle.metrics().await);
        }
        Err(metrics)
    })
    .await
}

/// Opens a connection without a handshake.
pub fn connect_without_handshake(addr: SocketAddr, options: ClientOptions) -> Client {
    Client::connect(addr, options).unwrap()
}

pub async fn call_class(
    client: &Client,
    class: &str,
    content: &[u8],
) -> Result<OwnedFrame, CallError> {
    let peer = client.peer();
    peer.call(wait_timeout(), |frame, id| {
        let mut writer = FrameWriter::begin(frame, Head::request(id, 1, 3000), class.as_bytes());
        writer.content().extend_from_slice(content);
        writer.finish().unwrap();
        Ok(())
    })
    .await
}

/// Sends a JRaft message with JRaft's framing and returns the response.
pub async fn send_jraft_request(client: &Client, message: &Message) -> Message {
    let mut content = Vec::new();
    message.encode(&mut content);
    let response = call_class(client, message.class(), &content).await.unwrap();
    let frame = response.frame();
    Message::decode(frame.class, Bytes::copy_from_slice(frame.content)).unwrap()
}

/// Returns the error code of an `ErrorResponse`.
pub fn response_error_code(message: &Message) -> Option<i32> {
    match message {
        Message::ErrorResponse(ErrorResponse { error_code, .. }) => Some(*error_code),
        _ => None,
    }
}

//! The node's own failures never count against a message or a transaction.

use std::fs;
use std::path::{Path, PathBuf};
use std::slice;
use std::time::Duration;

use diwan_testkit::{Signal, eventually, free_host, wait_for_leader};
use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request as code, response};

use crate::mq::{QueueNode, pop_fields, start_queue_with};
use crate::mq_groups::{override_fields, send_message, start_with_orders_topic};
use crate::mq_segments::{connect_to_broker, segment_files, start_queue_node, truncate_queue_log};
use crate::support::remoting::Client;

pub const HALF: &str = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}shop\u{2}";
pub const PRODUCER: &[u8] = br#"{"clientID":"c","producerDataSet":[{"groupName":"shop"}]}"#;
const SQL_FILTER: [(&str, &str); 3] = [
    ("consumerGroup", "filtering"),
    ("expType", "SQL92"),
    ("exp", "a IS NULL"),
];
const SETTINGS: &str = "transaction_check_after_ms = 100\ntransaction_check_every_ms = 100\n\
                        [wal]\nsegment_bytes = 16777216\n";

/// A node whose only segment file is unavailable. The segment holds one message of `orders`.
struct Outage {
    queue: QueueNode,
    log_offset: String,
    file: PathBuf,
    hidden_file: PathBuf,
}

impl Outage {
    fn start(root: &Path, properties: &str) -> Self {
        let mut queue = start_queue_with(root, SETTINGS);
        queue.wait_for_current_version();
        queue.mq_cli(&["topic", "put", "orders", "--queues", "1"]);
        let mut client = queue.connect();
        let log_offset = send_message(&mut client, &[("i", properties)], b"unreadable");

        // With the entries in its log, the node would write the segment again.
        let filler = vec![7; 1 << 20];
        truncate_queue_log(slice::from_ref(&queue.node), 15, |_| {
            for _ in 0..20 {
                send_message(&mut client, &[("b", "filler"), ("i", "")], &filler);
            }
        });
        let file = segment_files(&queue.node).remove(0);

        queue.node.kill();
        let hidden_file = root.join("hidden");
        fs::rename(&file, &hidden_file).unwrap();
        queue.node.restart();
        queue.node.wait_for_ok("GET /mq/v1/topics", "");
        Self {
            queue,
            log_offset,
            file,
            hidden_file,
        }
    }

    fn restore_file(&self) {
        fs::rename(&self.hidden_file, &self.file).unwrap();
    }

    /// Waits until `count` more reads have failed, and calls `provoke` meanwhile.
    fn wait_for_failed_reads(&self, count: u64, mut provoke: impl FnMut()) {
        let failed_reads = || -> u64 {
            let metrics = self.queue.node.wait_for_ok("GET /metrics", "");
            let name = r#"diwan_mq_segment_errors_total{kind="missing"} "#;
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            value.map_or(0, |value| value.parse().unwrap())
        };

        let expected = failed_reads() + count;
        eventually("more failed reads", || {
            provoke();
            failed_reads() >= expected
        });
    }
}

pub fn commit_fields(offset: &str) -> [(&'static str, &str); 3] {
    [
        ("producerGroup", "shop"),
        ("commitLogOffset", offset),
        ("commitOrRollback", "8"),
    ]
}

/// Returns the body and the number of earlier attempts of the next popped message.
fn pop_next(client: &mut Client, fields: &[(&'static str, &str)]) -> (String, i32) {
    eventually("a popped message", || {
        let (reply, body) = client.call(code::POP_MESSAGE, fields, b"");
        if reply.code != response::SUCCESS {
            return Err(reply.remark);
        }

        let (message, _) = Message::read(&body).unwrap();
        let text = String::from_utf8_lossy(message.body).into_owned();
        Ok((text, message.reconsume_times))
    })
}

#[test]
fn an_unreadable_message_spends_no_check_or_attempt_and_blocks_no_other() {
    let root = tempfile::tempdir().unwrap();
    let outage = Outage::start(root.path(), HALF);
    let queue = &outage.queue;

    let mut producer = queue.connect();
    assert_eq!(producer.call(code::HEART_BEAT, &[], PRODUCER).0.code, 0);
    outage.wait_for_failed_reads(20, || ());
    assert_eq!(
        queue.node.get("/mq/v1/transactions")["transactions"][0]["asked"],
        0
    );

    let (committed, _) = producer.call(
        code::END_TRANSACTION,
        &commit_fields(&outage.log_offset),
        b"",
    );
    assert_eq!(committed.code, 0, "{:?}", committed.remark);
    send_message(&mut producer, &[("i", "")], b"readable");

    let mut consumer = queue.connect();
    let plain = override_fields(&pop_fields("600000"), &[("pollTime", "100")]);
    let filtered = override_fields(&plain, &SQL_FILTER);
    for (group, fields) in [("popping", &plain), ("filtering", &filtered)] {
        queue.mq_cli(&["group", "put", group, "--retries-max", "0"]);
        assert_eq!(pop_next(&mut consumer, fields), ("readable".into(), 0));
        outage.wait_for_failed_reads(2, || {
            let (reply, _) = consumer.call(code::POP_MESSAGE, fields, b"");
            assert_ne!(reply.code, response::SUCCESS);
        });
    }

    outage.restore_file();
    for fields in [&plain, &filtered] {
        assert_eq!(pop_next(&mut consumer, fields), ("unreadable".into(), 0));
    }
}

#[test]
fn an_unreadable_index_blocks_no_newer_message() {
    let root = tempfile::tempdir().unwrap();
    let outage = Outage::start(root.path(), "");
    let mut client = outage.queue.connect();
    send_message(&mut client, &[("i", "")], b"readable");

    let plain = override_fields(&pop_fields("600000"), &[("pollTime", "100")]);
    let filtered = override_fields(&plain, &SQL_FILTER);
    for fields in [&plain, &filtered] {
        assert_eq!(pop_next(&mut client, fields), ("readable".into(), 0));
    }

    outage.restore_file();
    for fields in [&plain, &filtered] {
        assert_eq!(pop_next(&mut client, fields), ("unreadable".into(), 0));
    }
}

#[test]
fn the_long_poll_of_a_disconnected_consumer_spends_no_attempt() {
    let (_root, queue, mut client) = start_with_orders_topic();
    queue.wait_for_current_version();
    let long_poll = pop_fields("600000");
    let connections = || queue.node.wait_for_ok("GET /metrics", "");

    let mut stopped = queue.connect();
    stopped.send(code::POP_MESSAGE, &long_poll, b"");
    queue.node.wait_for_ok("GET /mq/v1/groups/popping", "");
    drop(stopped);
    eventually("the disconnection", || {
        connections().contains("diwan_mq_connections 1\n")
    });

    send_message(&mut client, &[], b"order");
    assert_eq!(pop_next(&mut client, &long_poll), ("order".into(), 0));
}

#[test]
fn a_commit_waits_until_its_node_has_caught_up() {
    /// Longer than a request normally waits for a leader.
    const OUTAGE: Duration = Duration::from_secs(4);

    let root = tempfile::tempdir().unwrap();
    let hosts = [free_host(), free_host(), free_host()];
    let peers = hosts.clone().map(|host| host + ":8701").join(",");
    let mut nodes =
        hosts.map(|host| start_queue_node(root.path(), &host, &[], &["--peers", &peers]));
    for node in &nodes {
        node.wait_for_upgrade();
        node.wait_for_ok("GET /mq/v1/topics", "");
    }

    let leader = wait_for_leader(&nodes, "mq");
    nodes.swap(0, leader);
    let [leader, follower, lagging] = &nodes;
    leader.cli_ok(&["mq", "topic", "put", "orders", "--queues", "1"]);

    let mut producer = connect_to_broker(lagging);
    producer.call(code::GET_BROKER_CONFIG, &[], b"");
    lagging.signal(Signal::STOP);
    let half_offset = send_message(&mut connect_to_broker(leader), &[("i", HALF)], b"payment");

    leader.signal(Signal::STOP);
    follower.signal(Signal::STOP);
    producer.send(code::END_TRANSACTION, &commit_fields(&half_offset), b"");
    lagging.signal(Signal::CONT);
    std::thread::sleep(OUTAGE);
    drop(producer);
    leader.signal(Signal::CONT);
    follower.signal(Signal::CONT);

    // No producer responds to checks, so only the commit can deliver the message.
    lagging.wait_for_json("/mq/v1/topics/orders", |topic| {
        topic["queues"][0]["next"] == 1
    });
}

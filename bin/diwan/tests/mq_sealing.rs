//! Sealed messages stay usable, and long-lived ones do not keep deleted messages on the disk.

use std::fs;

use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::Value;

use crate::mq::{QueueNode, SEND_FIELDS, pull_fields, start_queue_with};
use crate::mq_groups::{override_fields, send_message};
use crate::support::remoting::Client;

const SEGMENT_BYTES: u64 = 16 << 20;

fn log_status(queue: &QueueNode, field: &str) -> u64 {
    let status = queue.node.wait_for_ok("GET /raft/mq", "");
    serde_json::from_str::<Value>(&status).unwrap()[field]
        .as_u64()
        .unwrap()
}

/// The messages of the topic `pull_orders`, exactly as a consumer receives them.
fn pull_orders(client: &mut Client) -> Vec<u8> {
    let (found, body) = client.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(found.code, 0, "{:?}", found.remark);
    body
}

fn send_back(client: &mut Client, offset: &str) {
    let fields = [
        ("group", "billing"),
        ("offset", offset),
        ("delayLevel", "-1"),
    ];
    let (response, _) = client.call(code::CONSUMER_SEND_MSG_BACK, &fields, b"");
    assert_eq!(response.code, 0, "{:?}", response.remark);
}

#[test]
fn disk_space_is_freed_even_while_sends_are_rejected() {
    let root = tempfile::tempdir().unwrap();
    let settings = format!("reserve_mb = 1\n[wal]\nsegment_bytes = {SEGMENT_BYTES}\n");
    let mut queue = start_queue_with(root.path(), &settings);
    queue.wait_for_current_version();
    let mut client = queue.connect();

    // The first segment gets one message of each kind that must outlive it: an unconsumed one, two
    // half messages, a delayed one and a dead letter.
    let quiet = send_message(
        &mut client,
        &[("i", "UNIQ_KEY\u{1}quiet\u{2}KEYS\u{1}k\u{2}")],
        b"quiet",
    );
    let half = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}";
    let [committed, rolled_back] = [&b"committed"[..], b"rolled back"]
        .map(|body| send_message(&mut client, &[("i", half)], body));
    let timer = "UNIQ_KEY\u{1}timer\u{2}TIMER_DELAY_SEC\u{1}2592000\u{2}";
    send_message(&mut client, &[("i", timer)], b"in 30 days");
    let poison = send_message(&mut client, &[("b", "busy"), ("i", "")], b"poison");

    let offset = [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", "0"),
        ("commitOffset", "0"),
    ];
    client.call(code::UPDATE_CONSUMER_OFFSET, &offset, b"");
    send_back(&mut client, &poison);

    // Fill more than one segment with messages of the topic `busy`.
    for _ in 0..20 {
        send_message(&mut client, &[("b", "busy"), ("i", "")], &vec![7; 1 << 20]);
    }
    let original_messages = pull_orders(&mut client);
    let last_index = log_status(&queue, "last");

    restart_with_full_disk(&mut queue, &root.path().join("mq.toml"));

    // Deleting `busy` must compact the log, and leave only the few bytes of the other messages.
    assert_eq!(queue.node.http("DELETE /mq/v1/topics/busy", "").0, 200);
    queue
        .node
        .wait_for_response("GET /raft/mq", "", |_, status| {
            serde_json::from_str::<Value>(status).unwrap()["compacted"].as_u64() >= Some(last_index)
        });
    queue
        .node
        .wait_for_response("GET /metrics", "", |_, metrics| {
            let mut lines = metrics.lines();
            let bytes = lines.find_map(|line| line.strip_prefix("diwan_mq_segment_bytes "));
            bytes.is_some_and(|bytes| (1..5_000).contains(&bytes.parse::<u64>().unwrap()))
        });

    // A restart empties the caches.
    queue.restart();
    let mut client = queue.connect();
    assert_eq!(pull_orders(&mut client), original_messages);

    let by_offset = client.call(code::VIEW_MESSAGE_BY_ID, &[("offset", &quiet)], b"");
    assert_eq!(by_offset.1, original_messages);
    let by_key = client.call(
        code::QUERY_MESSAGE,
        &[("topic", "orders"), ("key", "k")],
        b"",
    );
    assert_eq!(by_key.1, original_messages);
    assert!(queue.mq_cli(&["show", "timer"]).contains("in 30 days"));

    // The half messages can still be rolled back (12) and committed (8).
    for (offset, decision) in [(&rolled_back, "12"), (&committed, "8")] {
        let end = [
            ("producerGroup", "p"),
            ("commitLogOffset", offset),
            ("commitOrRollback", decision),
        ];
        assert_eq!(client.call(code::END_TRANSACTION, &end, b"").0.code, 0);
    }

    let (pulled, body) = client.call(code::PULL_MESSAGE, &pull_fields("1", "0"), b"");
    assert_eq!(pulled.fields.get("maxOffset"), Some("2"));
    let (message, _) = Message::read(&body).unwrap();
    assert_eq!(message.body, b"committed");
    assert_eq!(message.physical_offset.to_string(), committed);

    // The old dead letter is kept, and an old message can become a new one.
    send_back(&mut client, &quiet);
    let (_, letters) = queue.node.http("GET /mq/v1/groups/billing/dead", "");
    assert!(letters.contains(r#""body":"poison""#) && letters.contains(r#""body":"quiet""#));
}

/// Restarts the node with a reserve that no disk can meet, and checks that it rejects sends.
fn restart_with_full_disk(queue: &mut QueueNode, config: &std::path::Path) {
    let text = fs::read_to_string(config).unwrap();
    fs::write(
        config,
        text.replace("reserve_mb = 1\n", "reserve_mb = 999999999\n"),
    )
    .unwrap();

    queue.restart();
    queue
        .node
        .wait_for_text("GET /metrics", "diwan_mq_disk_full 1\n");
    let rejected = queue.connect().call(
        code::SEND_MESSAGE_V2,
        &override_fields(&SEND_FIELDS, &[("i", "")]),
        b"x",
    );
    assert_eq!(rejected.0.code, response::SERVICE_NOT_AVAILABLE);
}

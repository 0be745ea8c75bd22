//! Tests of delayed messages, retries and dead letters, and of the operator commands for them.

use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Message, OffsetId};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::mq::{QueueNode, SEND_FIELDS, pop_fields, pull_fields, start_queue_with};
use crate::support::remoting::Client;

type Fields<'a> = [(&'static str, &'a str)];

// Fields of RocketMQ's compact send header.
const TOPIC: &str = "b";
const QUEUE_ID: &str = "e";
/// Each property is a name, the byte 1, a value and the byte 2.
const PROPERTIES: &str = "i";
const RECONSUME_TIMES: &str = "j";
const MAX_RECONSUME_TIMES: &str = "l";

/// The value of `commitOrRollback` that commits a transaction.
const COMMIT: &str = "8";

pub fn start_with_orders_topic() -> (TempDir, QueueNode, Client) {
    let root = tempfile::tempdir().unwrap();
    let checks = "transaction_check_after_ms = 100\ntransaction_check_every_ms = 1000\n";
    let queue = start_queue_with(root.path(), checks);
    queue.mq_cli(&["topic", "create", "orders", "--queues", "2"]);
    let client = queue.connect();
    (root, queue, client)
}

pub fn override_fields<'a>(
    fields: &Fields<'a>,
    overrides: &Fields<'a>,
) -> Vec<(&'static str, &'a str)> {
    let kept = fields
        .iter()
        .filter(|(name, _)| overrides.iter().all(|(other, _)| name != other));
    kept.chain(overrides).copied().collect()
}

/// Sends a message and returns the offset from its message ID.
pub fn send_message(client: &mut Client, fields: &Fields<'_>, body: &[u8]) -> String {
    let (sent, _) = client.call(
        code::SEND_MESSAGE_V2,
        &override_fields(&SEND_FIELDS, fields),
        body,
    );
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
    let id: OffsetId = sent.fields.get("msgId").unwrap().parse().unwrap();
    id.offset.to_string()
}

/// Returns the offsets of the group `popping` in the queues of `orders`.
fn committed_offsets(queue: &QueueNode) -> Vec<Value> {
    let lag: Value = serde_json::from_str(&queue.mq_cli(&["lag", "popping", "--json"])).unwrap();
    let queues = lag["queues"].as_array().unwrap().iter();
    queues
        .filter(|entry| entry["topic"] == "orders")
        .map(|entry| entry["offset"].clone())
        .collect()
}

#[test]
fn exhausted_retries_become_dead_letters_to_resend_or_drop() {
    let (_root, queue, mut client) = start_with_orders_topic();

    // A retry of a message from `orders` that has been consumed more often than it may be.
    let exhausted = [
        (TOPIC, "%RETRY%billing"),
        (PROPERTIES, "RETRY_TOPIC\u{1}orders\u{2}DELAY\u{1}18\u{2}"),
        (RECONSUME_TIMES, "3"),
        (MAX_RECONSUME_TIMES, "2"),
    ];

    // Create 1,100 dead letters, in pipelined batches. A page holds 1,000.
    for _ in 0..11 {
        (0..100).for_each(|_| {
            client.send(
                code::SEND_MESSAGE_V2,
                &override_fields(&SEND_FIELDS, &exhausted),
                b"poison",
            )
        });
        (0..100).for_each(|_| assert_eq!(client.read_command().unwrap().0.code, response::SUCCESS));
    }

    assert!(
        queue
            .mq_cli(&["dlq", "list", "billing"])
            .ends_with("poison\n")
    );
    for (query, length, more, total) in [
        ("", 1_000, true, json!(1_100)),
        ("offset=1050", 50, false, json!(1_100)),
        ("offset=5&limit=2", 2, true, json!(1_100)),
        ("contains=absent", 0, false, json!(0)),
    ] {
        let request = format!("GET /mq/v1/groups/billing/dead?{query}");
        let page: Value = serde_json::from_str(&queue.node.http(&request, "").1).unwrap();
        assert_eq!(
            page["messages"].as_array().unwrap().len(),
            length,
            "{query}"
        );
        assert_eq!(
            (&page["more"], &page["total"]),
            (&json!(more), &total),
            "{query}"
        );
    }

    // Resending moves all pages to the retry topic. The last message still names its original
    // topic.
    assert_eq!(
        queue.mq_cli(&["dlq", "resend", "billing"]),
        "Resent 1100 dead letters of group billing.\n"
    );
    let last = override_fields(&pull_fields("1099", "0"), &[("topic", "%RETRY%billing")]);
    let (_, body) = client.call(code::PULL_MESSAGE, &last, b"");
    assert!(
        Message::read(&body)
            .unwrap()
            .0
            .properties
            .contains("RETRY_TOPIC\u{1}orders")
    );

    // A dropped dead letter is gone.
    send_message(&mut client, &exhausted, b"poison");
    assert_eq!(
        queue.mq_cli(&["dlq", "drop", "billing"]),
        "Deleted 1 dead letter of group billing.\n"
    );
    assert_eq!(queue.mq_cli(&["dlq", "list", "billing"]), "");
}

#[test]
fn half_message_is_committed_by_its_group_and_dated_at_commit() {
    let (_root, queue, mut client) = start_with_orders_topic();

    // Create the group `popping` with a pop that returns immediately.
    client.call(
        code::POP_MESSAGE,
        &override_fields(&pop_fields("1000"), &[("pollTime", "0")]),
        b"",
    );

    // Send a half message, a message that is delayed until the year 9999, and one whose delivery
    // time has passed. Only the last one enters the queue, at offset 0.
    let half = "UNIQ_KEY\u{1}half\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}shop\u{2}";
    let log_offset = send_message(&mut client, &[(PROPERTIES, half)], b"half");
    let never = "UNIQ_KEY\u{1}never\u{2}TIMER_DELIVER_MS\u{1}253402300799000\u{2}";
    send_message(&mut client, &[(PROPERTIES, never)], b"in the year 9999");
    send_message(
        &mut client,
        &[(PROPERTIES, "TIMER_DELIVER_MS\u{1}1\u{2}")],
        b"in 1970",
    );

    assert!(
        queue
            .mq_cli(&["show", "half"])
            .ends_with("is waiting for its transaction.\n")
    );
    assert!(
        queue
            .mq_cli(&["show", "never"])
            .ends_with("is waiting for its time.\n")
    );

    // Choose a time that is clearly after the sends and before the commit. Meanwhile the
    // unfinished transaction is reported as stuck.
    let margin = std::time::Duration::from_millis(400);
    let before_commit = jiff::Timestamp::now() + margin;
    queue
        .node
        .wait_for_response("GET /mq/v1/transactions?stuck=true", "", |_, text| {
            text.contains("orders") && before_commit < jiff::Timestamp::now() - margin
        });
    assert!(
        queue
            .mq_cli(&["transactions", "--stuck"])
            .contains("orders")
    );

    // Only the producer's own group can commit, and only once.
    for (group, expected) in [
        ("stranger", response::SYSTEM_ERROR),
        ("shop", response::SUCCESS),
        ("shop", response::SYSTEM_ERROR),
    ] {
        let end = [
            ("producerGroup", group),
            ("commitLogOffset", &log_offset),
            ("commitOrRollback", COMMIT),
        ];
        assert_eq!(
            client.call(code::END_TRANSACTION, &end, b"").0.code,
            expected
        );
    }

    // The half message is dated at its commit, so it is the first message after that time: offset 1
    // of queue 0. Queue 1 is empty.
    queue.mq_cli(&[
        "reset",
        "popping",
        "orders",
        "--from",
        &before_commit.to_string(),
    ]);
    assert_eq!(committed_offsets(&queue), [1, 0]);
}

#[test]
fn group_has_offsets_in_empty_queues_and_reads_read_only_queues() {
    let (_root, queue, mut client) = start_with_orders_topic();
    let set_group = |client: &mut Client, is_enabled: bool| {
        let group = format!(r#"{{"groupName":"popping","consumeEnable":{is_enabled}}}"#);
        client.call(
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &[],
            group.as_bytes(),
        );
    };

    let no_wait = override_fields(&pop_fields("60000"), &[("pollTime", "0")]);
    let popped = |client: &mut Client| client.call(code::POP_MESSAGE, &no_wait, b"").0.code;

    // A disabled group cannot pop. An enabled one gets offsets even though the queues are empty.
    set_group(&mut client, false);
    assert_eq!(popped(&mut client), response::NO_PERMISSION);
    set_group(&mut client, true);
    assert_eq!(popped(&mut client), response::POLLING_TIMEOUT);
    assert_eq!(committed_offsets(&queue), [0, 0]);

    // A queue stays readable after the topic has been reduced to fewer queues.
    send_message(&mut client, &[(QUEUE_ID, "1")], b"in the second queue");
    queue.mq_cli(&["topic", "set", "orders", "--queues", "1"]);
    assert_eq!(popped(&mut client), response::SUCCESS);

    // Permission 2 is write-only.
    queue.mq_cli(&["topic", "set", "orders", "--perm", "2"]);
    assert_eq!(popped(&mut client), response::NO_PERMISSION);
    queue.mq_cli(&["topic", "delete", "orders"]);
    assert_eq!(popped(&mut client), response::TOPIC_NOT_EXIST);
}

#[test]
fn ten_thousand_long_polls_complete_despite_a_stalled_consumer() {
    let (_root, queue, mut client) = start_with_orders_topic();

    // One consumer requests a large message many times, and never reads the responses.
    send_message(&mut client, &[(QUEUE_ID, "1")], &[b'x'; 200_000]);
    let mut stalled_consumer = queue.connect();
    (0..200).for_each(|_| stalled_consumer.send(code::PULL_MESSAGE, &pull_fields("0", "1"), b""));

    // 50 consumers each send 200 pulls for the empty queue 0. Flag 2 lets the node hold them.
    let long_poll = override_fields(
        &pull_fields("0", "0"),
        &[("sysFlag", "2"), ("suspendTimeoutMillis", "30000")],
    );
    let mut consumers: Vec<Client> = (0..50).map(|_| queue.connect()).collect();
    for consumer in &mut consumers {
        (0..200).for_each(|_| consumer.send(code::PULL_MESSAGE, &long_poll, b""));
        // The response shows that the node has read all earlier requests.
        consumer.call(9_999, &[], b"");
    }

    send_message(&mut client, &[], b"for all");
    for consumer in &mut consumers {
        (0..200).for_each(|_| assert_eq!(consumer.read_command().unwrap().0.code, 0));
    }
}

#[test]
fn a_topic_has_its_own_retention_time_until_it_is_removed() {
    let (_root, queue, mut client) = start_with_orders_topic();
    queue.wait_for_current_version();
    let keep_hours = || queue.node.get("/mq/v1/topics/orders")["config"]["keep_hours"].clone();

    let output = queue.mq_cli(&["topic", "put", "orders", "--keep-hours", "720"]);
    assert!(output.contains("retention 720 h"), "{output}");
    queue.mq_cli(&["topic", "put", "orders", "--queues", "3"]);
    assert_eq!(keep_hours(), 720);

    // RocketMQ's tools set the retention in hours through an attribute, where -1 removes it.
    for (attributes, expected_code, expected_hours) in [
        ("+reserve.time=24", response::SUCCESS, json!(24)),
        ("+reserve.time=3d", response::INVALID_PARAMETER, json!(24)),
        ("+reserve.time=-1", response::SUCCESS, Value::Null),
        ("+reserve.time=1", response::SUCCESS, json!(1)),
    ] {
        let fields = [
            ("topic", "orders"),
            ("readQueueNums", "3"),
            ("writeQueueNums", "3"),
            ("attributes", attributes),
        ];
        let (reply, _) = client.call(code::UPDATE_AND_CREATE_TOPIC, &fields, b"");
        assert_eq!((reply.code, keep_hours()), (expected_code, expected_hours));
    }

    queue.mq_cli(&["topic", "put", "orders", "--keep-hours", "0"]);
    assert_eq!(keep_hours(), Value::Null);
    assert_eq!(
        queue.node.get("/mq/v1/topics/orders")["default_keep_hours"],
        72
    );
}

#[test]
fn deleting_a_group_deletes_its_retry_topic_unless_that_has_messages() {
    let (_root, queue, mut client) = start_with_orders_topic();

    for (group, has_retries) in [("idle", false), ("failing", true)] {
        let topic = format!("%RETRY%{group}");
        assert_eq!(
            queue
                .node
                .http(&format!("PUT /mq/v1/groups/{group}"), "{}")
                .0,
            200
        );
        let fields = [
            ("topic", &*topic),
            ("readQueueNums", "1"),
            ("writeQueueNums", "1"),
            ("perm", "6"),
        ];
        let (created, _) = client.call(code::UPDATE_AND_CREATE_TOPIC, &fields, b"");
        assert_eq!(created.code, response::SUCCESS, "{:?}", created.remark);
        if has_retries {
            send_message(&mut client, &[(TOPIC, &topic), (QUEUE_ID, "0")], b"retry");
        }

        queue.mq_cli(&["group", "delete", group]);
        let (status, _) = queue
            .node
            .http(&format!("GET /mq/v1/topics/%25RETRY%25{group}"), "");
        assert_eq!(status, if has_retries { 200 } else { 404 });
    }
}

//! Tests of delayed messages, retries and dead letters, and of the operator commands for them.

use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Message, OffsetId};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::mq::{Queue, SEND, pop, pull, start_with};
use crate::support::remoting::Client;

type Fields<'a> = [(&'static str, &'a str)];

pub fn with_orders() -> (TempDir, Queue, Client) {
    let root = tempfile::tempdir().unwrap();
    let checks = "transaction_check_after_ms = 100\ntransaction_check_every_ms = 1000\n";
    let queue = start_with(root.path(), checks);
    queue.mq(&["topic", "create", "orders", "--queues", "2"]);
    let client = queue.connect();
    (root, queue, client)
}

pub fn with<'a>(fields: &Fields<'a>, others: &Fields<'a>) -> Vec<(&'static str, &'a str)> {
    let kept = fields
        .iter()
        .filter(|(name, _)| others.iter().all(|(other, _)| name != other));
    kept.chain(others).copied().collect()
}

/// Sends a message and returns the offset from its message ID.
pub fn send(client: &mut Client, fields: &Fields<'_>, body: &[u8]) -> String {
    let (sent, _) = client.ask(code::SEND_MESSAGE_V2, &with(&SEND, fields), body);
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
    let id: OffsetId = sent.fields.get("msgId").unwrap().parse().unwrap();
    id.offset.to_string()
}

fn offsets(queue: &Queue) -> Vec<Value> {
    let lag: Value = serde_json::from_str(&queue.mq(&["lag", "popping", "--json"])).unwrap();
    let queues = lag["queues"].as_array().unwrap().iter();
    queues
        .filter(|one| one["topic"] == "orders")
        .map(|one| one["offset"].clone())
        .collect()
}

#[test]
fn what_a_consumer_with_order_gives_up_is_a_dead_letter_until_an_operator_sees_to_it() {
    let (_root, queue, mut client) = with_orders();
    let given_up = [
        ("b", "%RETRY%billing"),
        ("i", "RETRY_TOPIC\u{1}orders\u{2}DELAY\u{1}18\u{2}"),
        ("j", "3"),
        ("l", "2"),
    ];
    // Create more dead letters than fit on one page.
    for _ in 0..11 {
        (0..100)
            .for_each(|_| client.say(code::SEND_MESSAGE_V2, &with(&SEND, &given_up), b"poison"));
        (0..100).for_each(|_| assert_eq!(client.answer().unwrap().0.code, 0));
    }
    assert!(queue.mq(&["dlq", "list", "billing"]).ends_with("poison\n"));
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
    assert_eq!(
        queue.mq(&["dlq", "resend", "billing"]),
        "Resent 1100 dead letters of group billing.\n"
    );
    let last = with(&pull("1099", "0"), &[("topic", "%RETRY%billing")]);
    let (_, body) = client.ask(code::PULL_MESSAGE, &last, b"");
    assert!(
        Message::read(&body)
            .unwrap()
            .0
            .properties
            .contains("RETRY_TOPIC\u{1}orders")
    );
    send(&mut client, &given_up, b"poison");
    assert_eq!(
        queue.mq(&["dlq", "drop", "billing"]),
        "Deleted 1 dead letter of group billing.\n"
    );
    assert_eq!(queue.mq(&["dlq", "list", "billing"]), "");
}

#[test]
fn a_half_message_is_its_producers_and_counts_from_its_commit() {
    let (_root, queue, mut client) = with_orders();
    client.ask(
        code::POP_MESSAGE,
        &with(&pop("1000"), &[("pollTime", "0")]),
        b"",
    );
    let half = "UNIQ_KEY\u{1}half\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}shop\u{2}";
    let place = send(&mut client, &[("i", half)], b"half");
    let never = "UNIQ_KEY\u{1}never\u{2}TIMER_DELIVER_MS\u{1}253402300799000\u{2}";
    send(&mut client, &[("i", never)], b"in the year 9999");
    send(
        &mut client,
        &[("i", "TIMER_DELIVER_MS\u{1}1\u{2}")],
        b"in 1970",
    );
    assert!(
        queue
            .mq(&["show", "half"])
            .ends_with("is waiting for its transaction.\n")
    );
    assert!(
        queue
            .mq(&["show", "never"])
            .ends_with("is waiting for its time.\n")
    );
    let between = jiff::Timestamp::now() + std::time::Duration::from_millis(400);
    queue
        .node
        .wait_for_response("GET /mq/v1/transactions?stuck=true", "", |_, text| {
            text.contains("orders")
                && between < jiff::Timestamp::now() - std::time::Duration::from_millis(400)
        });
    assert!(queue.mq(&["transactions", "--stuck"]).contains("orders"));
    for (group, expected) in [
        ("stranger", response::SYSTEM_ERROR),
        ("shop", 0),
        ("shop", response::SYSTEM_ERROR),
    ] {
        let end = [
            ("producerGroup", group),
            ("commitLogOffset", &place),
            ("commitOrRollback", "8"),
        ];
        assert_eq!(
            client.ask(code::END_TRANSACTION, &end, b"").0.code,
            expected
        );
    }
    queue.mq(&["reset", "popping", "orders", "--from", &between.to_string()]);
    assert_eq!(offsets(&queue), [1, 0]);
}

#[test]
fn a_group_has_its_place_in_empty_queues_and_in_those_that_take_no_more() {
    let (_root, queue, mut client) = with_orders();
    let set_group = |client: &mut Client, is_enabled: bool| {
        let group = format!(r#"{{"groupName":"popping","consumeEnable":{is_enabled}}}"#);
        client.ask(
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            &[],
            group.as_bytes(),
        );
    };
    let at_once = with(&pop("60000"), &[("pollTime", "0")]);
    let popped = |client: &mut Client| client.ask(code::POP_MESSAGE, &at_once, b"").0.code;
    set_group(&mut client, false);
    assert_eq!(popped(&mut client), response::NO_PERMISSION);
    set_group(&mut client, true);
    assert_eq!(popped(&mut client), response::POLLING_TIMEOUT);
    assert_eq!(offsets(&queue), [0, 0]);
    send(&mut client, &[("e", "1")], b"in the second queue");
    queue.mq(&["topic", "set", "orders", "--queues", "1"]);
    assert_eq!(popped(&mut client), response::SUCCESS);
    queue.mq(&["topic", "set", "orders", "--perm", "2"]);
    assert_eq!(popped(&mut client), response::NO_PERMISSION);
    queue.mq(&["topic", "delete", "orders"]);
    assert_eq!(popped(&mut client), response::TOPIC_NOT_EXIST);
}

#[test]
fn ten_thousand_long_polls_end_at_once_beside_a_consumer_that_reads_nothing() {
    let (_root, queue, mut client) = with_orders();
    send(&mut client, &[("e", "1")], &[b'x'; 200_000]);
    let mut deaf = queue.connect();
    (0..200).for_each(|_| deaf.say(code::PULL_MESSAGE, &pull("0", "1"), b""));
    let waits = with(
        &pull("0", "0"),
        &[("sysFlag", "2"), ("suspendTimeoutMillis", "30000")],
    );
    let mut consumers: Vec<Client> = (0..50).map(|_| queue.connect()).collect();
    for consumer in &mut consumers {
        (0..200).for_each(|_| consumer.say(code::PULL_MESSAGE, &waits, b""));
        // The response shows that the node has read all earlier requests.
        consumer.ask(9_999, &[], b"");
    }
    send(&mut client, &[], b"for all");
    for consumer in &mut consumers {
        (0..200).for_each(|_| assert_eq!(consumer.answer().unwrap().0.code, 0));
    }
}

#[test]
fn a_topic_has_its_own_retention_time_until_it_is_removed() {
    let (_root, queue, mut client) = with_orders();
    queue.wait_for_current_version();
    let keep_hours = || queue.node.get("/mq/v1/topics/orders")["config"]["keep_hours"].clone();

    let output = queue.mq(&["topic", "put", "orders", "--keep-hours", "720"]);
    assert!(output.contains("retention 720 h"), "{output}");
    queue.mq(&["topic", "put", "orders", "--queues", "3"]);
    assert_eq!(keep_hours(), 720);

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
        let (reply, _) = client.ask(code::UPDATE_AND_CREATE_TOPIC, &fields, b"");
        assert_eq!((reply.code, keep_hours()), (expected_code, expected_hours));
    }

    queue.mq(&["topic", "put", "orders", "--keep-hours", "0"]);
    assert_eq!(keep_hours(), Value::Null);
    assert_eq!(
        queue.node.get("/mq/v1/topics/orders")["default_keep_hours"],
        72
    );
}

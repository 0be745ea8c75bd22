//! The requests that accompany pops: batch acknowledgement, peek and notification.

use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::json;

use crate::mq::pop_fields;
use crate::mq_groups::{override_fields, send_message, start_with_orders_topic};
use crate::mq_queries::message_bodies;
use crate::support::remoting::Client;

const QUEUES: [(&str, &str); 3] = [
    ("consumerGroup", "popping"),
    ("topic", "orders"),
    ("queueId", "-1"),
];

fn send_each(client: &mut Client, bodies: &[&str]) {
    for body in bodies {
        send_message(client, &[], body.as_bytes());
    }
}

/// Returns the bodies of up to two messages, and the number of undelivered ones.
fn peek_two(client: &mut Client) -> (Vec<String>, u64) {
    let fields = override_fields(&QUEUES, &[("maxMsgNums", "2")]);
    let (response, body) = client.call(code::PEEK_MESSAGE, &fields, b"");
    assert_eq!(response.code == response::PULL_NOT_FOUND, body.is_empty());

    (
        message_bodies(&body),
        response.fields.get("restNum").unwrap().parse().unwrap(),
    )
}

fn has_message(client: &mut Client, poll_ms: &str) -> bool {
    let (response, _) = client.call(
        code::NOTIFICATION,
        &override_fields(&QUEUES, &[("pollTime", poll_ms)]),
        b"",
    );
    response.fields.get("hasMsg").unwrap().parse().unwrap()
}

#[test]
fn a_batch_acknowledges_the_messages_of_its_bit_set() {
    let (_root, _queue, mut client) = start_with_orders_topic();
    send_each(&mut client, &["a", "b", "c"]);
    let (popped, body) = client.call(
        code::POP_MESSAGE,
        &override_fields(&pop_fields("600000"), &[("maxMsgNums", "3")]),
        b"",
    );
    assert_eq!(message_bodies(&body), ["a", "b", "c"]);
    let pop_ms: u64 = popped.fields.get("popTime").unwrap().parse().unwrap();

    // The bit sets select no message, a and c, and b.
    for (bit_set, expected_code, committed) in [
        ("", response::NO_MESSAGE, "0"),
        ("!", response::INVALID_PARAMETER, "0"),
        ("BQ==", response::SUCCESS, "1"),
        ("Ag==", response::SUCCESS, "3"),
    ] {
        let ack = json!({
            "c": "popping", "t": "orders", "r": "0", "q": 0, "rq": 0,
            "so": 0, "pt": pop_ms, "it": 600_000, "b": bit_set,
        });
        let body = json!({ "acks": [ack] }).to_string();
        let (acked, _) = client.call(code::BATCH_ACK_MESSAGE, &[], body.as_bytes());
        assert_eq!(acked.code, expected_code, "{bit_set}");

        let queue = override_fields(&QUEUES, &[("queueId", "0")]);
        let (offset, _) = client.call(code::QUERY_CONSUMER_OFFSET, &queue, b"");
        assert_eq!(offset.fields.get("offset"), Some(committed), "{bit_set}");
    }
}

#[test]
fn a_peek_returns_the_next_messages_without_delivering_them() {
    let (_root, _queue, mut client) = start_with_orders_topic();
    assert_eq!(peek_two(&mut client), (Vec::new(), 0));

    send_each(&mut client, &["a", "b", "c"]);
    assert_eq!(peek_two(&mut client), (vec!["a".into(), "b".into()], 3));

    let (_, popped) = client.call(code::POP_MESSAGE, &pop_fields("600000"), b"");
    assert_eq!(message_bodies(&popped), ["a"]);
    assert_eq!(peek_two(&mut client), (vec!["b".into(), "c".into()], 2));
}

#[test]
fn a_notification_waits_for_a_new_or_redelivered_message() {
    let (_root, queue, mut client) = start_with_orders_topic();
    assert!(!has_message(&mut client, "10"));

    let mut waiting = queue.connect();
    waiting.send(
        code::NOTIFICATION,
        &override_fields(&QUEUES, &[("pollTime", "60000")]),
        b"",
    );
    send_each(&mut client, &["a"]);
    assert_eq!(
        waiting.read_command().unwrap().0.fields.get("hasMsg"),
        Some("true")
    );

    client.call(code::POP_MESSAGE, &pop_fields("600000"), b"");
    assert!(!has_message(&mut client, "0"));

    send_each(&mut client, &["b"]);
    client.call(code::POP_MESSAGE, &pop_fields("300"), b"");
    assert!(has_message(&mut client, "60000"));
}

#[test]
fn an_unknown_topic_or_queue_is_rejected() {
    let (_root, _queue, mut client) = start_with_orders_topic();

    for request in [code::PEEK_MESSAGE, code::NOTIFICATION] {
        for (field, expected) in [
            (("topic", "unknown"), response::TOPIC_NOT_EXIST),
            (("queueId", "2"), response::INVALID_PARAMETER),
        ] {
            let fields = override_fields(&QUEUES, &[field, ("maxMsgNums", "1")]);
            assert_eq!(
                client.call(request, &fields, b"").0.code,
                expected,
                "{request} {field:?}"
            );
        }
    }
}

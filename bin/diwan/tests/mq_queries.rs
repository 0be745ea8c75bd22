//! Queries for messages by key, and for offsets by time.

use std::fs;

use diwan_testkit::eventually;
use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request as code, response};

use crate::mq::{pull_fields, start_queue_with};
use crate::mq_groups::{override_fields, send_message, start_with_orders_topic};
use crate::mq_segments::segment_files;
use crate::support::remoting::Client;

const KEYED: (&str, &str) = ("i", "KEYS\u{1}order\u{2}");

/// Returns the bodies of the messages in a response.
pub fn message_bodies(mut encoded: &[u8]) -> Vec<String> {
    let mut bodies = Vec::new();
    while !encoded.is_empty() {
        let (message, bytes) = Message::read(encoded).unwrap();
        bodies.push(String::from_utf8_lossy(message.body).into_owned());
        encoded = &encoded[bytes..];
    }
    bodies
}

/// Returns the bodies of the messages with the key `order`, or the code of the error.
fn query_by_key(client: &mut Client, conditions: &[(&'static str, &str)]) -> Result<String, i32> {
    let fields = override_fields(&[("topic", "orders"), ("key", "order")], conditions);
    match client.call(code::QUERY_MESSAGE, &fields, b"") {
        (response, body) if response.code == response::SUCCESS => {
            Ok(message_bodies(&body).join(" "))
        }
        (response, _) => Err(response.code),
    }
}

fn stored_ms(client: &mut Client, offset: &str) -> i64 {
    let (_, body) = client.call(code::PULL_MESSAGE, &pull_fields(offset, "0"), b"");
    Message::read(&body).unwrap().0.stored_ms
}

/// Waits until new messages get a store time after `time_ms`, whose precision is 200 ms.
fn wait_until_after(time_ms: i64) {
    eventually("the time has passed", || {
        jiff::Timestamp::now().as_millisecond() > time_ms + 400
    });
}

#[test]
fn a_key_query_applies_its_period_before_its_limit() {
    let (_root, _queue, mut client) = start_with_orders_topic();
    for number in 0..70 {
        send_message(&mut client, &[KEYED], number.to_string().as_bytes());
    }
    let last_old_ms = stored_ms(&mut client, "69");
    wait_until_after(last_old_ms + 1);
    send_message(&mut client, &[KEYED], b"70");
    send_message(&mut client, &[KEYED], b"71");

    let between = (last_old_ms + 1).to_string();
    for (conditions, expected) in [
        (&[("beginTimestamp", &*between)][..], Ok("70 71")),
        (&[("endTimestamp", &between), ("maxNum", "2")], Ok("68 69")),
        (&[("maxNum", "3")], Ok("69 70 71")),
        (&[("endTimestamp", "1000")], Err(response::QUERY_NOT_FOUND)),
    ] {
        assert_eq!(
            query_by_key(&mut client, conditions),
            expected.map(str::to_owned),
            "{conditions:?}"
        );
    }
}

#[test]
fn a_key_query_reads_only_the_segments_that_it_needs_and_reports_a_missing_one() {
    let root = tempfile::tempdir().unwrap();
    let mut queue = start_queue_with(root.path(), "[wal]\nsegment_bytes = 16777216\n");
    queue.wait_for_current_version();
    let mut client = queue.connect();
    // The first segment gets a message and an uncommitted half message with the same key.
    send_message(&mut client, &[KEYED], b"old");
    let half = ("i", "KEYS\u{1}order\u{2}TRAN_MSG\u{1}true\u{2}");
    let position = send_message(&mut client, &[("b", "payments"), half], b"payment");

    // The log must drop the sealed entries, or the node would write the file again.
    eventually("the first segment has left the log", || {
        send_message(&mut client, &[("b", "busy")], &vec![0; 1 << 20]);
        queue.node.get("/raft/mq")["compacted"].as_u64() > Some(10)
    });
    let sealed_before_ms = jiff::Timestamp::now().as_millisecond();
    wait_until_after(sealed_before_ms + 200);
    send_message(&mut client, &[KEYED], b"new");
    send_message(&mut client, &[KEYED, ("b", "invoices")], b"invoice");

    let recent = (sealed_before_ms + 300).to_string();
    assert_eq!(query_by_key(&mut client, &[]).unwrap(), "old new");
    assert_eq!(
        query_by_key(&mut client, &[("endTimestamp", &recent)]).unwrap(),
        "old"
    );

    // This message enters its queue after its segment was sealed.
    let commit = [("commitLogOffset", &*position), ("commitOrRollback", "8")];
    client.call(code::END_TRANSACTION, &commit, b"");
    assert_eq!(
        query_by_key(&mut client, &[("topic", "payments")]).unwrap(),
        "payment"
    );

    // Without the first segment's file, only a query that needs the old message fails.
    queue.node.kill();
    fs::remove_file(&segment_files(&queue.node)[0]).unwrap();
    queue.restart();
    let mut client = queue.connect();
    for (condition, expected) in [
        (("beginTimestamp", &*recent), Ok("new")),
        (("maxNum", "1"), Ok("new")),
        (("topic", "invoices"), Ok("invoice")),
        (("maxNum", "2"), Err(response::SYSTEM_ERROR)),
    ] {
        assert_eq!(
            query_by_key(&mut client, &[condition]),
            expected.map(str::to_owned),
            "{condition:?}"
        );
    }
}

#[test]
fn the_upper_boundary_of_a_time_is_its_last_offset() {
    let (_root, _queue, mut client) = start_with_orders_topic();
    send_message(&mut client, &[], b"first");
    let first_ms = stored_ms(&mut client, "0");
    wait_until_after(first_ms + 1);
    send_message(&mut client, &[], b"second");

    for (time_ms, lower, upper) in [
        (0, "0", "0"),
        (first_ms, "0", "0"),
        (first_ms + 1, "1", "0"),
        (i64::MAX, "2", "1"),
    ] {
        let time = time_ms.to_string();
        for (boundary, expected) in [("LOWER", lower), ("UPPER", upper)] {
            let fields = override_fields(
                &pull_fields("0", "0"),
                &[("timestamp", &time), ("boundaryType", boundary)],
            );
            let (found, _) = client.call(code::SEARCH_OFFSET_BY_TIMESTAMP, &fields, b"");
            assert_eq!(
                found.fields.get("offset"),
                Some(expected),
                "{boundary} {time}"
            );
        }
    }
}

#[test]
fn a_missing_offset_is_reported_on_request() {
    let (_root, _queue, mut client) = start_with_orders_topic();

    for (value, expected) in [
        ("true", response::SUCCESS),
        ("false", response::QUERY_NOT_FOUND),
    ] {
        let fields = override_fields(&pull_fields("0", "0"), &[("setZeroIfNotFound", value)]);
        assert_eq!(
            client
                .call(code::QUERY_CONSUMER_OFFSET, &fields, b"")
                .0
                .code,
            expected
        );
    }
}

//! The number of a topic's queues, priorities, and the definitions of several logs.

use std::fs;

use diwan_testkit::{eventually, wait_for_listener, wait_timeout};
use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::Value;

use crate::mq::{QueueNode, pop_fields, pull_fields, start_queue};
use crate::mq_groups::{override_fields, send_message};
use crate::support::remoting::Client;

fn queue_count(queue: &QueueNode, topic: &str) -> usize {
    let details = queue.mq_cli(&["topic", "get", topic, "--json"]);
    let details: Value = serde_json::from_str(&details).unwrap();
    details["queues"].as_array().unwrap().len()
}

#[test]
fn created_topic_has_the_queues_that_its_producer_assumes() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    let mut client = queue.connect();

    for (topic, requested, expected) in [("four", "4", 4), ("one", "1", 1), ("many", "64", 8)] {
        send_message(&mut client, &[("b", topic), ("d", requested)], b"first");
        assert_eq!(queue_count(&queue, topic), expected, "{topic}");
    }
}

#[test]
fn added_log_uses_the_definitions_of_the_first() {
    let root = tempfile::tempdir().unwrap();
    let mut queue = start_queue(root.path());
    queue.mq_cli(&["topic", "put", "orders", "--queues", "2"]);
    let mut first_log = queue.connect();
    let disabled = br#"{"groupName":"billing","consumeEnable":false}"#;
    let (saved, _) = first_log.call(code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], disabled);
    assert_eq!(saved.code, response::SUCCESS);
    let mut address = first_log.0.peer_addr().unwrap();

    let settings = fs::read_to_string(&queue.config).unwrap();
    fs::write(&queue.config, settings + "logs = 2\n").unwrap();
    queue.restart();

    let edit = || queue.node.http("PUT /mq/v1/topics/orders", r#"{"perm":6}"#);
    eventually("the second log has a leader", || edit().0 == 200);
    assert_eq!(queue_count(&queue, "orders"), 2);

    let output = queue.mq_cli(&["topic", "put", "orders", "--all-brokers"]);
    assert!(output.contains("change from 2 to 4"), "{output}");
    assert_eq!(queue_count(&queue, "orders"), 4);

    address.set_port(address.port() + 1);
    let mut second_log = Client(wait_for_listener(address.to_string()));
    second_log.0.set_read_timeout(Some(wait_timeout())).unwrap();
    let (pulled, _) = second_log.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(pulled.code, response::NO_PERMISSION, "{:?}", pulled.remark);
}

#[test]
fn priority_selects_the_queue_and_pops_start_at_the_highest() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    queue.mq_cli(&[
        "topic", "put", "orders", "--queues", "3", "--type", "priority",
    ]);
    let mut client = queue.connect();

    for priority in ["0", "9", "1"] {
        let properties = format!("_SYS_MSG_PRIORITY_\u{1}{priority}\u{2}");
        send_message(&mut client, &[("i", &properties)], priority.as_bytes());
    }

    let pop = override_fields(&pop_fields("60000"), &[("pollTime", "0")]);
    for (priority, queue_id) in [(b"9", 2), (b"1", 1), (b"0", 0)] {
        let (_, body) = client.call(code::POP_MESSAGE, &pop, b"");
        let (message, _) = Message::read(&body).unwrap();
        assert_eq!((message.body, message.queue_id), (&priority[..], queue_id));
    }
}

//! An acknowledged message is delivered: it is neither dropped as a duplicate nor skipped.

use std::collections::BTreeSet;
use std::fs;

use diwan_testkit::decode_output;
use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::json;

use crate::mq::pull_fields;
use crate::mq_groups::{override_fields, send_message, start_with_orders_topic};
use crate::support::diwan;
use crate::support::remoting::Client;

const QUEUE_FIELDS: [(&str, &str); 3] = [
    ("consumerGroup", "billing"),
    ("topic", "orders"),
    ("queueId", "0"),
];

fn committed_offset(client: &mut Client, queue: &str) -> Option<String> {
    let fields = override_fields(&QUEUE_FIELDS, &[("queueId", queue)]);
    let (response, _) = client.call(code::QUERY_CONSUMER_OFFSET, &fields, b"");
    response.fields.get("offset").map(str::to_owned)
}

fn commit_offset(client: &mut Client, offset: &str) {
    let fields = override_fields(&QUEUE_FIELDS, &[("commitOffset", offset)]);
    assert_eq!(
        client
            .call(code::UPDATE_CONSUMER_OFFSET, &fields, b"")
            .0
            .code,
        0
    );
}

#[test]
fn a_message_that_is_sent_again_is_stored_again() {
    let (_root, queue, mut client) = start_with_orders_topic();

    let positions = BTreeSet::from([
        send_message(&mut client, &[], b"order"),
        send_message(&mut client, &[], b"order"),
        send_message(&mut queue.connect(), &[], b"order"),
    ]);
    assert_eq!(positions.len(), 3);
}

#[test]
fn an_invalid_filter_is_rejected_and_counted_and_leaves_the_offset_unchanged() {
    let (_root, queue, mut client) = start_with_orders_topic();
    send_message(&mut client, &[], b"order");

    // Three kinds of invalid filter: nesting that is too deep, `LIKE`, and the type `CLASS`.
    let deep = "(".repeat(20_000);
    let too_deep = [("expressionType", "SQL92"), ("subscription", &deep)];
    let subscription =
        json!({"topic": "orders", "subString": "a LIKE 'x'", "expressionType": "SQL92"});
    let group = json!({"groupName": "billing", "subscriptionDataSet": [subscription]});
    let heartbeat = json!({"clientID": "c", "consumerDataSet": [group]}).to_string();
    let check = json!({ "subscriptionData": subscription }).to_string();
    // Flag 1 makes a pull also commit an offset, which must not happen if it is rejected.
    let commits = override_fields(
        &pull_fields("0", "0"),
        &[("sysFlag", "1"), ("commitOffset", "1")],
    );
    let pop = [
        ("expType", "SQL92"),
        ("exp", "a LIKE 'x'"),
        ("invisibleTime", "1000"),
    ];

    for (code, fields, body) in [
        (code::CHECK_CLIENT_CONFIG, Vec::new(), &*check),
        (code::PULL_MESSAGE, override_fields(&commits, &too_deep), ""),
        (
            code::LITE_PULL_MESSAGE,
            override_fields(&commits, &[("expressionType", "CLASS")]),
            "",
        ),
        (code::POP_MESSAGE, override_fields(&commits, &pop), ""),
        (code::HEART_BEAT, Vec::new(), &*heartbeat),
        // These two pulls use the expression type from the heartbeat.
        (code::PULL_MESSAGE, commits.clone(), ""),
        (
            code::PULL_MESSAGE,
            override_fields(&commits, &[("subscription", "a LIKE 'x'")]),
            "",
        ),
    ] {
        let (rejected, _) = client.call(code, &fields, body.as_bytes());
        assert_eq!(
            rejected.code,
            response::SUBSCRIPTION_PARSE_FAILED,
            "{code} {fields:?}"
        );
        assert_eq!(rejected.fields.get("nextBeginOffset"), None);
    }

    let (_, metrics) = queue.node.http("GET /metrics", "");
    assert!(metrics.contains("diwan_mq_invalid_filters_total 7\n"));
    assert_eq!(committed_offset(&mut client, "0").as_deref(), Some("0"));
}

#[test]
fn a_new_group_gets_an_offset_in_an_empty_queue() {
    let (_root, _queue, mut client) = start_with_orders_topic();
    assert_eq!(committed_offset(&mut client, "1").as_deref(), Some("0"));
}

#[test]
fn consumer_is_reset_to_its_committed_offset_after_a_restore() {
    let (root, mut queue, mut client) = start_with_orders_topic();
    queue.wait_for_current_version();
    send_message(&mut client, &[("i", "")], b"before the backup");
    commit_offset(&mut client, "1");

    // Back up with the committed offset 1, and restore into an empty data directory.
    let backup = root.path().join("backup.diwan");
    let run = |command: &mut std::process::Command| {
        let (code, _, error) = decode_output(command.output().unwrap());
        assert_eq!(code, 0, "{error}");
    };
    run(diwan()
        .arg("backup")
        .arg(&backup)
        .args(["--admin", &queue.node.admin]));

    queue.node.kill();
    let data = root.path().join(&queue.node.id);
    fs::remove_dir_all(&data).unwrap();
    run(diwan()
        .arg("restore")
        .arg(&backup)
        .arg("--data")
        .arg(&data)
        .args(["--node", &queue.node.id]));
    queue.node.restart();
    queue.node.wait_for_ready();

    // The consumer still remembers offsets from after the backup.
    let mut client = queue.connect();
    for _ in 0..3 {
        send_message(&mut client, &[("i", "")], b"after the restore");
    }
    // The first offset is inside the queue again, and the second is beyond its end.
    for stale in ["3", "9"] {
        commit_offset(&mut client, stale);
        let fields = override_fields(
            &pull_fields(stale, "0"),
            &[("sysFlag", "1"), ("commitOffset", stale)],
        );
        let (moved, _) = client.call(code::PULL_MESSAGE, &fields, b"");
        assert_eq!(moved.code, response::PULL_OFFSET_MOVED);
        assert_eq!(moved.fields.get("nextBeginOffset"), Some("1"));
        assert_eq!(committed_offset(&mut client, "0").as_deref(), Some("1"));
    }
}

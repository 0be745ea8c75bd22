//! Permissions that depend on stored messages and on connections. `access/permissions.rs` covers
//! those that a request's own fields determine.

use std::io::Write as _;

use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, OffsetId};
use serde_json::json;
use tempfile::TempDir;

use crate::mq::{QueueNode, SEND_FIELDS, start_queue_with};
use crate::mq_federation::write_secret_file;
use crate::mq_groups::override_fields;
use crate::support::remoting::Client;

fn start_with_keys() -> (TempDir, QueueNode) {
    let root = tempfile::tempdir().unwrap();
    let keys = "root secret admin\nshop secret consume:orders\n";
    let users = write_secret_file(root.path(), "users", keys);

    let checks = "transaction_check_after_ms = 100\ntransaction_check_every_ms = 300\n";
    let queue = start_queue_with(root.path(), &format!("{checks}users_file = '{users}'\n"));
    (root, queue)
}

fn signed_request(
    client: &mut Client,
    key: &str,
    code: i32,
    fields: &[(&'static str, &str)],
    body: &[u8],
) -> Command {
    let mut command = Command::request(code, 1);
    for (name, value) in fields {
        command.fields.add(name, value);
    }
    command.sign(key, "secret", body);

    let mut frame = Vec::new();
    command.write(body, &mut frame);
    client.0.write_all(&frame).unwrap();
    client.read_command().unwrap().0
}

#[test]
fn a_lookup_by_offset_id_needs_the_permission_for_the_stored_topic() {
    let (_root, queue) = start_with_keys();
    let mut client = queue.connect();

    for (topic, expected) in [
        ("orders", response::SUCCESS),
        ("ledger", response::NO_PERMISSION),
    ] {
        let sent = signed_request(
            &mut client,
            "root",
            code::SEND_MESSAGE_V2,
            &override_fields(&SEND_FIELDS, &[("b", topic)]),
            b"x",
        );
        let id: OffsetId = sent.fields.get("msgId").unwrap().parse().unwrap();

        let fields = [("topic", "orders"), ("offset", &id.offset.to_string())];
        let found = signed_request(&mut client, "shop", code::VIEW_MESSAGE_BY_ID, &fields, b"");
        assert_eq!(found.code, expected, "{topic}");
    }
}

#[test]
fn only_its_own_connection_unregisters_a_producer() {
    let (_root, queue) = start_with_keys();
    let mut producer = queue.connect();
    let heartbeat = json!({"clientID": "c", "producerDataSet": [{"groupName": "payments"}]});
    signed_request(
        &mut producer,
        "root",
        code::HEART_BEAT,
        &[],
        heartbeat.to_string().as_bytes(),
    );

    let fields = [("clientID", "c"), ("producerGroup", "payments")];
    let is_registered = || {
        let code = code::GET_PRODUCER_CONNECTION_LIST;
        signed_request(&mut queue.connect(), "root", code, &fields, b"").code == response::SUCCESS
    };

    signed_request(
        &mut queue.connect(),
        "shop",
        code::UNREGISTER_CLIENT,
        &fields,
        b"",
    );
    assert!(is_registered());

    signed_request(&mut producer, "root", code::UNREGISTER_CLIENT, &fields, b"");
    assert!(!is_registered());
}

#[test]
fn only_a_key_that_may_send_to_the_topic_receives_its_transaction_checks() {
    let (_root, queue) = start_with_keys();
    queue.wait_for_current_version();
    let heartbeat = json!({"clientID": "c", "producerDataSet": [{"groupName": "payments"}]});
    let join = |key| {
        let mut client = queue.connect();
        signed_request(
            &mut client,
            key,
            code::HEART_BEAT,
            &[],
            heartbeat.to_string().as_bytes(),
        );
        client
    };

    let _stranger = join("shop");
    let half = override_fields(
        &SEND_FIELDS,
        &[("i", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}payments\u{2}")],
    );
    signed_request(
        &mut queue.connect(),
        "root",
        code::SEND_MESSAGE_V2,
        &half,
        b"secret",
    );

    // A transaction is stuck once two checks have been due.
    let stuck = queue
        .node
        .wait_for_json("/mq/v1/transactions?stuck=true", |list| list["total"] == 1);
    assert_eq!(stuck["transactions"][0]["asked"], 0);

    let (check, _) = join("root").read_command().unwrap();
    assert_eq!(check.code, code::CHECK_TRANSACTION_STATE);
}

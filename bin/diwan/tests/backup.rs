//! Tests of `diwan backup` and `diwan restore`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use diwan_testkit::{Node, decode_output, eventually, free_host};
use serde_json::{Value, json};

use crate::observe::send_span;
use crate::support::{diwan, start_on_host, start_on_host_at, start_on_host_with};
use crate::tx::SeataClient;

/// The acknowledged values, by the admin API path that returns them.
type AcknowledgedValues = BTreeMap<String, String>;

/// Writes to every log in a loop until `stop` is set, and returns the written values.
/// `acknowledged` counts the completed rounds.
fn write_until_stopped(
    node: &Node,
    stop: &AtomicBool,
    acknowledged: &AtomicU32,
) -> AcknowledgedValues {
    let mut written = AcknowledgedValues::new();
    let mut tx = SeataClient::connect(&format!("{}:8091", node.host));
    let mut number = 0;
    while !stop.load(Relaxed) {
        node.wait_for_ok(
            &format!("PUT /meta/key{number}"),
            &format!("value {number}"),
        );
        written.insert(format!("/meta/key{number}"), format!("value {number}"));

        let item = format!("/config/v1/items/public/DEFAULT_GROUP/item{number}");
        let content = json!({ "content": format!("content {number}") });
        node.wait_for_ok(&format!("PUT {item}"), &content.to_string());
        written.insert(item, format!("content {number}"));

        let message = json!({ "body": format!("message {number}") });
        node.wait_for_ok("POST /mq/v1/topics/orders/messages", &message.to_string());
        // Messages have no path of their own, so the key is the body and the value is empty.
        written.insert(format!("message {number}"), String::new());

        let job = format!("/job/v1/jobs/job{number}");
        let spec = json!({ "app": "bank", "handler": format!("handler {number}") });
        node.wait_for_ok(&format!("PUT {job}"), &spec.to_string());
        written.insert(job, format!("handler {number}"));

        let xid = tx.begin(&format!("transfer {number}"));
        written.insert(
            format!("/tx/v1/transactions/{xid}"),
            format!("transfer {number}"),
        );

        let saga =
            json!({ "id": format!("S{number}"), "machine": "wait", "params": {}, "wait_ms": 0 });
        node.wait_for_ok("POST /saga/v1/sagas", &saga.to_string());
        written.insert(format!("/saga/v1/sagas/S{number}"), format!("S{number}"));
        number += 1;
        acknowledged.store(number, Relaxed);
    }
    written
}

/// Defines a saga whose participant is unreachable, so that its instances never finish.
pub(crate) fn define_waiting_saga(node: &Node) {
    let state = json!({
        "Type": "ServiceTask", "ServiceName": "bolt://127.0.0.1:1/com.x.Nobody:1.0", "ServiceMethod": "step",
        "IsForUpdate": true, "CompensateState": "Undo", "Next": "Done",
        "Retry": [{ "Exceptions": ["java.lang.Throwable"], "IntervalSeconds": 1, "MaxAttempts": 1_000_000, "BackoffRate": 1.0 }],
    });
    let undo = json!({ "Type": "ServiceTask", "ServiceName": "bolt://127.0.0.1:1/com.x.Nobody:1.0", "ServiceMethod": "undo" });
    let machine = json!({ "Name": "wait", "StartState": "A", "States": { "A": state, "Undo": undo, "Done": { "Type": "Succeed" } } });
    node.wait_for_ok("POST /saga/v1/machines", &machine.to_string());
}

/// Returns true if the node's response for `path` contains `value`.
fn response_contains(node: &Node, path: &str, value: &str) -> bool {
    match path.strip_prefix("message ") {
        Some(_) => unreachable!("messages are read together"),
        None => {
            let found = node.try_request(&format!("GET {path}"), "");
            found.is_some_and(|(code, body)| code == 200 && body.contains(value))
        }
    }
}

pub(crate) fn read_message_bodies(node: &Node) -> Vec<String> {
    let mut bodies = Vec::new();
    let mut from = 0;
    loop {
        let path = format!("GET /mq/v1/topics/orders/messages?after={from}&limit=100");
        let output: Value = serde_json::from_str(&node.wait_for_ok(&path, "")).unwrap();
        let page = output["messages"].as_array().unwrap().clone();
        if page.is_empty() {
            return bodies;
        }
        from += page.len();
        bodies.extend(
            page.iter()
                .map(|message| message["body"].as_str().unwrap().to_owned()),
        );
    }
}

#[test]
fn backup_under_load_contains_all_acknowledged_writes() {
    let root = tempfile::tempdir().unwrap();
    let node = start_on_host(root.path(), &free_host(), &[]);
    node.wait_for_roles();
    node.wait_for_ok("PUT /mq/v1/topics/orders", "{\"queues\":1}");
    define_waiting_saga(&node);

    let backup = root.path().join("backup.diwan").display().to_string();
    let stop = AtomicBool::new(false);
    let acknowledged = AtomicU32::new(0);
    // Take the backup while another thread keeps writing.
    let (rounds_before_backup, written) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_until_stopped(&node, &stop, &acknowledged));
        eventually("30 acknowledged writes", || {
            assert!(!writer.is_finished());
            acknowledged.load(Relaxed) >= 30
        });

        // Snapshot some logs, so that the backup contains both snapshots and log entries.
        node.wait_for_ok("POST /raft/config/snapshot", "");
        node.wait_for_ok("POST /raft/mq/snapshot", "");
        let rounds_before_backup = acknowledged.load(Relaxed);
        assert!(send_span(&format!("{}:4318", node.host), &"7".repeat(32)));
        let output = node.cli_ok(&["backup", &backup, "--traces"]);
        assert!(output.contains("mq"), "{output}");
        stop.store(true, Relaxed);
        (rounds_before_backup, writer.join().unwrap())
    });

    let verified = decode_output(
        diwan()
            .args(["backup", "--verify", &backup])
            .output()
            .unwrap(),
    );
    assert_eq!(verified.0, 0, "{verified:?}");

    // Restore to a new address while the original node is still running.
    let data = root.path().join("restored");
    let host = free_host();
    let name = format!("{host}:8701");
    let restore = |file: &str, data: &Path| {
        let mut command = diwan();
        let command = command.args(["restore", file, "--node", &name, "--data"]);
        decode_output(command.arg(data).output().unwrap())
    };

    let restored_ms = diwan_core_call::now_ns() / 1_000_000;
    let (code, out, err) = restore(&backup, &data);
    assert_eq!(code, 0, "{err}");
    assert!(out.contains("the only member of a new cluster"), "{out}");
    let restored = start_on_host_at(&data, &host, &[]);
    restored.wait_for_roles();
    restored.wait_for_ok(&format!("GET /observe/v1/traces/{}", "7".repeat(32)), "");

    assert_first_rounds_are_restored(&restored, &written, rounds_before_backup);

    // The restored cluster must not reuse an ID of the old cluster. The bits of an ID above the
    // lowest 22 are milliseconds since 2020.
    let xid = SeataClient::connect(&format!("{host}:8091")).begin("later");
    let id: u64 = xid.rsplit(':').next().unwrap().parse().unwrap();
    assert!((id >> 22) + 1_577_836_800_000 >= restored_ms, "{xid}");
    let item = restored.wait_for_ok("GET /config/v1/items/public/DEFAULT_GROUP/item0", "");
    let item: Value = serde_json::from_str(&item).unwrap();
    assert!(item["revision"].as_u64() > Some(restored_ms), "{item}");

    // The restored cluster accepts writes, and neither cluster can add a member of the other.
    restored.wait_for_ok("PUT /meta/later", "yes");
    for (member, other) in [(&restored, &node), (&node, &restored)] {
        let add = format!("POST /raft/system/add-peer?peer={}", other.id);
        let (code, reason) = member.try_request(&add, "").unwrap();
        assert!(code >= 400, "{code} {reason}");
        member.wait_for_ok("PUT /meta/later", "still");
    }

    // A restore changes nothing if the backup is corrupt or truncated, or if the target already
    // contains data.
    let backup_bytes = fs::read(&backup).unwrap();
    let half = root.path().join("half.diwan").display().to_string();
    fs::write(&half, &backup_bytes[..backup_bytes.len() / 2]).unwrap();
    let other = root.path().join("other");
    let (code, _, err) = restore(&half, &other);
    assert!(
        code == 1 && err.contains("the backup is truncated"),
        "{code} {err}"
    );
    drop(restored);
    let mut half_restored = start_on_host_at(&other, &host, &[]);
    half_restored.wait_for_log("contains an incomplete copy of the logs", 1);
    assert!(!half_restored.wait_for_exit().success());

    let (code, _, err) = restore(&backup, &data);
    assert!(code == 1 && err.contains("is not empty"), "{code} {err}");
    let mut restore_command = diwan();
    restore_command.args(["restore", &backup, "--data"]);
    let (code, _, err) = decode_output(restore_command.arg(&other).output().unwrap());
    assert_eq!(code, 0, "again after a try that was broken off: {err}");
}

/// Checks that `restored` has every value from the first `rounds` rounds of
/// [`write_until_stopped`]. Later values may be missing, because they raced with the backup.
fn assert_first_rounds_are_restored(restored: &Node, written: &AcknowledgedValues, rounds: u32) {
    const WRITES_PER_ROUND: usize = 6;
    let messages = read_message_bodies(restored);

    // Each value ends with the number of its round.
    let round_of = |text: &str| {
        let number = text
            .rsplit_once(|char: char| !char.is_ascii_digit())
            .unwrap()
            .1;
        number.parse::<u32>().unwrap()
    };

    let mut compared = 0;
    for (path, value) in written {
        let numbered_text = if value.is_empty() { path } else { value };
        if round_of(numbered_text) >= rounds {
            continue;
        }
        compared += 1;
        let is_restored = if path.starts_with("message ") {
            messages.contains(path)
        } else {
            response_contains(restored, path, value)
        };
        assert!(is_restored, "{path} {value}");
    }
    assert_eq!(compared, rounds as usize * WRITES_PER_ROUND);
}

#[test]
fn a_backup_names_the_roles_that_it_lacks() {
    let root = tempfile::tempdir().unwrap();
    let node = start_on_host(root.path(), &free_host(), &["--no-mq", "--no-job"]);
    node.wait_for_ok("GET /readyz", "");
    let output = node.cli_ok(&["backup", &root.path().join("backup").display().to_string()]);
    assert!(
        output.contains("were off on that node: job, mq\n"),
        "{output}"
    );
}

#[test]
fn node_does_not_start_with_fewer_queue_logs_than_it_stores() {
    let root = tempfile::tempdir().unwrap();
    let mut program = diwan();
    program.env("DIWAN__MQ__LOGS", "2");
    let mut node = start_on_host_with(program, &root.path().join("data"), &free_host(), &[]);
    node.wait_for_roles();
    node.kill();
    let mut node = start_on_host_at(&node.data, &node.host, &[]);
    node.wait_for_log("has the log mq-1", 1);
    assert_eq!(node.wait_for_exit().code(), Some(2));
}

//! The queue's segments in a cluster, in backups and in object storage.

use std::fs;
use std::io::{self, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;

use diwan_storage_objects::Bucket;
use diwan_testkit::{
    Node, NodeBuilder, Signal, decode_output, eventually, eventually_value, eventually_within,
    free_host, send_signal, wait_for_listener, wait_timeout,
};
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Message, name_server};

use crate::mq::{SEND_FIELDS, pop_fields, pull_fields};
use crate::mq_groups::override_fields;
use crate::support::remoting::Client;
use crate::support::{diwan, metric_value, node_builder, read_metric};

/// Messages of this size fill a segment of 16 MiB after 32 sends.
const BODY_BYTES: usize = 512 << 10;

pub fn start_queue_node(
    root: &Path,
    host: &str,
    settings: &[(&str, &str)],
    arguments: &[&str],
) -> Node {
    let builder = settings
        .iter()
        .fold(node_builder(), |builder, (name, value)| {
            builder.env(name, value)
        });
    start_queue_only(builder.args(arguments), root, host)
}

pub fn start_queue_only(builder: NodeBuilder, root: &Path, host: &str) -> Node {
    let disabled_roles = [
        "registry", "tx", "saga", "job", "quota", "observe", "config", "db",
    ];
    builder
        .args(disabled_roles.map(|role| format!("--no-{role}")))
        .start_on_host(&root.join(host), host)
}

pub fn connect_to_broker(node: &Node) -> Client {
    node.wait_for_ok("GET /mq/v1/topics", "");
    let stream = wait_for_listener((&*node.host, 10911));
    stream.set_read_timeout(Some(3 * wait_timeout())).unwrap();
    Client(stream)
}

/// Repeats a request until it succeeds, and returns the body of the response.
#[track_caller]
fn wait_for_success(
    client: &mut Client,
    code: i32,
    fields: &[(&'static str, &str)],
    body: &[u8],
) -> Vec<u8> {
    eventually("a successful response", || {
        let (response, body) = client.call(code, fields, body);
        (response.code == response::SUCCESS)
            .then_some(body)
            .ok_or(response.remark)
    })
}

/// Sends one message per number. Each number is the offset of its message in queue 0.
pub fn send_numbered_messages(node: &Node, numbers: std::ops::Range<u16>) {
    let mut client = connect_to_broker(node);
    for number in numbers {
        let properties = format!("UNIQ_KEY\u{1}{number:032X}\u{2}KEYS\u{1}key{number}\u{2}");
        let fields = override_fields(&SEND_FIELDS, &[("i", &properties)]);
        let body = vec![number as u8; BODY_BYTES];
        eventually("the message is stored", || {
            let (sent, _) = client.call(code::SEND_MESSAGE_V2, &fields, &body);
            if sent.code == response::SUCCESS {
                assert_eq!(sent.fields.get("queueOffset"), Some(&*number.to_string()));
                return Ok(());
            }
            // A send whose outcome is unknown may have been stored, and a retry would duplicate it.
            let is_stored = has_offset(&mut client, number);
            is_stored.then_some(()).ok_or(sent.remark)
        });
    }
}

/// Returns whether queue 0 has a message at `offset` once all earlier requests have been applied.
fn has_offset(client: &mut Client, offset: u16) -> bool {
    // The commit follows those requests through the log. The summary waits until the node has
    // applied it.
    let barrier = [
        ("consumerGroup", "barrier"),
        ("topic", "absent"),
        ("queueId", "0"),
        ("commitOffset", "0"),
    ];
    wait_for_success(client, code::UPDATE_CONSUMER_OFFSET, &barrier, b"");
    wait_for_success(client, name_server::code::GET_DIWAN_SUMMARY, &[], b"");

    let offset = offset.to_string();
    let (pulled, _) = client.call(code::PULL_MESSAGE, &pull_fields(&offset, "0"), b"");
    pulled.code == response::SUCCESS
}

pub fn assert_has_messages(node: &Node, count: u8) {
    let mut client = connect_to_broker(node);
    for number in 0..count {
        let offset = number.to_string();
        let body = wait_for_success(
            &mut client,
            code::PULL_MESSAGE,
            &pull_fields(&offset, "0"),
            b"",
        );
        let (message, _) = Message::read(&body).unwrap();
        assert!(message.body == vec![number; BODY_BYTES], "message {number}");
    }
    let found = node.get("/mq/v1/messages?key=key3&body_bytes_max=1");
    assert_eq!(found["messages"][0]["offset"], 3, "{found}");
}

#[track_caller]
pub fn wait_for_metric(node: &Node, name: &str, is_wanted: impl Fn(f64) -> bool) {
    // A request to a store that does not respond fails only after its retries.
    eventually_within(6 * wait_timeout(), name, || {
        let value = read_metric(node, name);
        is_wanted(value).then_some(()).ok_or(value)
    });
}

pub fn segment_files(node: &Node) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.data.join("groups/mq/attached"));
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    let mut files: Vec<_> = paths
        .filter(|it| it.extension().is_some_and(|it| it == "seg"))
        .collect();
    files.sort();
    files
}

/// Makes each node truncate the queue's log after the entry `index`, which the first segment must
/// contain. `fill_segment` is called with 0 and with 1, and must send more than a segment holds.
pub fn truncate_queue_log(nodes: &[Node], index: u64, mut fill_segment: impl FnMut(u16)) {
    // A log is truncated only at a snapshot that a later seal has passed. If all messages arrived
    // before the first snapshot, the node would need a third seal.
    fill_segment(0);
    for node in nodes {
        node.wait_for_json("/raft/mq", |log| {
            log["snapshot"]["index"].as_u64() > Some(index)
        });
    }

    fill_segment(1);
    for node in nodes {
        node.wait_for_json("/raft/mq", |log| log["compacted"].as_u64() > Some(index));
    }
}

/// Starts two of three members, and sends 80 messages. Returns the members, and a function that
/// starts the third, which can no longer catch up from the log.
fn cluster_with_segments<'a>(
    root: &'a Path,
    settings: &'a [(&str, &str)],
) -> ([Node; 2], impl Fn() -> Node + 'a) {
    let hosts = [free_host(), free_host(), free_host()];
    let peers = hosts.clone().map(|host| host + ":8701").join(",");
    let member =
        move |index: usize| start_queue_node(root, &hosts[index], settings, &["--peers", &peers]);

    // The log gets its newest version only while all members are running.
    let [first, second, mut third] = [0, 1, 2].map(&member);
    for node in [&first, &second, &third] {
        node.wait_for_upgrade();
    }

    third.kill();

    let nodes = [first, second];
    truncate_queue_log(&nodes, 30, |round| {
        send_numbered_messages(&nodes[0], 40 * round..40 * (round + 1));
    });
    (nodes, move || member(2))
}

fn restore_and_start(root: &Path, backup: &str, settings: &[(&str, &str)]) -> Node {
    let host = free_host();
    let mut restore = diwan();
    restore.args([
        "restore",
        backup,
        "--node",
        &format!("{host}:8701"),
        "--data",
    ]);

    let (code, _, error) = decode_output(restore.arg(root.join(&host)).output().unwrap());
    assert_eq!(code, 0, "{error}");
    let node = start_queue_node(root, &host, settings, &[]);
    node.wait_for_ok("GET /readyz", "");
    node
}

#[test]
fn a_late_member_and_a_backup_receive_the_sealed_messages() {
    let root = tempfile::tempdir().unwrap();
    let (others, start_third) = cluster_with_segments(root.path(), &[]);
    let third = start_third();
    third.wait_for_json("/raft/mq", |log| log["applied"].as_u64() > Some(80));
    assert_has_messages(&third, 80);

    let backup = root.path().join("backup").display().to_string();
    third.cli_ok(&["backup", &backup]);
    drop((others, third));

    let mut restored = restore_and_start(root.path(), &backup, &[]);
    assert_has_messages(&restored, 80);
    let mut client = connect_to_broker(&restored);
    let from_first = override_fields(&pop_fields("60000"), &[("queueId", "0")]);
    for number in 0..3 {
        let body = wait_for_success(&mut client, code::POP_MESSAGE, &from_first, b"");
        assert_eq!(Message::read(&body).unwrap().0.queue_offset, number);
    }

    restored.kill();
    let oldest = &segment_files(&restored)[0];
    let intact = fs::read(&segment_files(&restored)[0]).unwrap();
    fs::remove_file(oldest).unwrap();

    let restored = start_queue_node(root.path(), &restored.host, &[], &[]);
    let mut client = connect_to_broker(&restored);
    restored.wait_for_ok("GET /readyz", "");
    let (failed, _) = client.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(failed.code, response::SYSTEM_ERROR, "{:?}", failed.remark);
    wait_for_metric(
        &restored,
        r#"diwan_mq_segment_errors_total{kind="missing"}"#,
        |count| count > 0.0,
    );

    fs::write(oldest, intact).unwrap();
    assert_has_messages(&restored, 4);
}

#[test]
#[ignore = "needs RELEASED_DIWAN"]
fn the_log_of_the_last_release_is_sealed_after_an_upgrade() {
    let root = tempfile::tempdir().unwrap();
    let host = free_host();
    let released = Command::new(std::env::var("RELEASED_DIWAN").unwrap());
    let mut node = start_queue_only(node_builder().program(released), root.path(), &host);
    send_numbered_messages(&node, 0..250);
    node.kill();

    let mut node = start_queue_node(root.path(), &host, &[], &[]);
    eventually_value(|| segment_files(&node), |files| files.len() >= 2);

    // The log is truncated only at a snapshot that a later seal covers. The release's last snapshot
    // can be far behind its last message, so fill one more segment.
    send_numbered_messages(&node, 250..290);
    node.wait_for_json("/raft/mq", |log| log["compacted"].as_u64() > Some(200));
    assert_has_messages(&node, 250);
    node.kill();
    assert_has_messages(&start_queue_node(root.path(), &host, &[], &[]), 250);
}

#[test]
#[ignore = "needs an S3 server"]
fn segments_move_to_the_tier_and_sends_continue_while_it_is_down() {
    let root = tempfile::tempdir().unwrap();
    let variable = |name| std::env::var(name).unwrap();
    let bucket = variable("S3_BUCKET");
    let store_pid = variable("S3_PID").parse().unwrap();
    let tier = format!("s3://{bucket}/queue");
    let settings = [
        ("DIWAN__MQ__TIER", &*tier),
        ("DIWAN__MQ__TIER_LOCAL_MB", "0"),
        ("DIWAN__MQ__TIER_GRACE_HOURS", "0"),
    ];

    // Sealed segments move to the object store, and leave the local disks.
    let (nodes, start_third) = cluster_with_segments(root.path(), &settings);
    for node in &nodes {
        wait_for_metric(node, "diwan_mq_tiered_bytes", |bytes| {
            bytes > f64::from(30 << 20)
        });
        wait_for_metric(node, "diwan_mq_segment_bytes", |bytes| bytes == 0.0);
    }

    let third = start_third();
    third.wait_for_json("/raft/mq", |log| log["applied"].as_u64() > Some(80));
    assert_has_messages(&third, 80);
    assert_eq!(
        segment_files(&third),
        [] as [PathBuf; 0],
        "a new member does not copy tiered segments"
    );

    // While the object store is paused, new segments stay on the disks.
    send_signal(store_pid, Signal::STOP);
    send_numbered_messages(&third, 80..150);
    let leader = third.get("/raft/mq")["leader"].as_str().unwrap().to_owned();
    let all = [&nodes[0], &nodes[1], &third];
    let leader = all.iter().find(|node| node.id == leader).unwrap();
    wait_for_metric(leader, "diwan_mq_tier_failing", |value| value == 1.0);
    assert!(all.iter().all(|node| segment_files(node).len() >= 2));

    send_signal(store_pid, Signal::CONT);
    for node in all {
        wait_for_metric(node, "diwan_mq_segment_bytes", |bytes| bytes == 0.0);
        wait_for_metric(node, "diwan_mq_tier_failing", |value| value == 0.0);
    }
    assert_has_messages(leader, 150);

    // A cluster that is restored from a backup reads the same objects.
    let backup = format!("s3://{bucket}/backups/monday");
    third.cli_ok(&["backup", &backup]);
    drop((nodes, third));
    let restored = restore_and_start(root.path(), &backup, &settings);
    assert_has_messages(&restored, 150);

    // Once it has adopted the objects, deleting the topic also deletes them.
    let objects = Bucket::open(tier.parse().unwrap()).unwrap();
    let count_objects = || objects.list("mq").map(Result::unwrap).count();
    assert!(count_objects() >= 4);
    restored.cli_ok(&["mq", "tier", "adopt", "--all"]);
    restored.wait_for_ok("DELETE /mq/v1/topics/orders", "");
    wait_for_metric(&restored, "diwan_mq_tiered_bytes", |bytes| bytes == 0.0);
    eventually_value(count_objects, |count| *count == 0);
}

/// Starts a relay to the S3 server that stalls each connection after `bytes` have passed to the
/// server, or from it. Returns its URL, and a channel that receives the stalled connections.
fn start_stalling_relay(is_upload: bool, bytes: u64) -> (String, mpsc::Receiver<TcpStream>) {
    let server = std::env::var("AWS_ENDPOINT")
        .unwrap()
        .replace("http://", "");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (stall, stalled) = mpsc::channel();

    thread::spawn(move || {
        for node in listener.incoming().flatten() {
            let server = TcpStream::connect(&server).unwrap();
            for (from, to, is_limited) in
                [(&node, &server, is_upload), (&server, &node, !is_upload)]
            {
                let from = from.try_clone().unwrap();
                let mut to = to.try_clone().unwrap();
                let limit = if is_limited { bytes } else { u64::MAX };
                let stall = stall.clone();
                thread::spawn(move || match io::copy(&mut from.take(limit), &mut to) {
                    Ok(copied) if copied == limit => drop(stall.send(to)),
                    _ => drop(to.shutdown(Shutdown::Both)),
                });
            }
        }
    });
    (url, stalled)
}

#[test]
#[ignore = "needs an S3 server"]
fn a_kill_during_an_upload_or_its_verification_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let host = free_host();
    let tier = format!("s3://{}/stalled", std::env::var("S3_BUCKET").unwrap());
    let start = |endpoint: &str| {
        let settings = [
            ("DIWAN__MQ__TIER", &*tier),
            ("DIWAN__MQ__TIER_LOCAL_MB", "0"),
            ("AWS_ENDPOINT", endpoint),
        ];
        start_queue_node(root.path(), &host, &settings, &[])
    };

    for is_upload in [true, false] {
        let (endpoint, stalled) = start_stalling_relay(is_upload, 1 << 20);
        let mut node = start(&endpoint);
        if is_upload {
            node.wait_for_upgrade();
            send_numbered_messages(&node, 0..80);
        }

        let _connection = stalled.recv_timeout(6 * wait_timeout()).unwrap();
        let metrics = node.wait_for_ok("GET /metrics", "");
        assert_eq!(metric_value(&metrics, "diwan_mq_tiered_bytes"), 0.0);
        node.kill();
        assert!(!segment_files(&node).is_empty());
    }

    let node = start(&std::env::var("AWS_ENDPOINT").unwrap());
    wait_for_metric(&node, "diwan_mq_tiered_bytes", |bytes| {
        bytes > f64::from(30 << 20)
    });
    wait_for_metric(&node, "diwan_mq_segment_bytes", |bytes| bytes == 0.0);
    assert_has_messages(&node, 80);
}

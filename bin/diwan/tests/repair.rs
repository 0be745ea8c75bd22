//! Detection and repair of corrupt and missing files, on nodes and in backups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use diwan_testkit::{
    Cluster, Node, NodeBuilder, decode_output, eventually, free_host, wait_for_leader,
};
use diwan_wire_rocketmq::codes::{request, response};

use crate::mq::pull_fields;
use crate::mq_segments::{
    assert_has_messages, connect_to_broker, segment_files as segments, send_numbered_messages,
    truncate_queue_log, wait_for_metric,
};
use crate::support::{diwan, node_builder};

const DAMAGED_FILES_METRIC: &str = "diwan_storage_damaged_files";
const REPAIRS_METRIC: &str = "diwan_storage_repairs_total";
const ITEM: &str = "/config/v1/items/public/group/item";
/// Number of messages that fill two segments, after which the queue's log is truncated.
const MESSAGES: u8 = 72;

/// Describes a node with one role. A `scrub_interval_s` of 0 leaves detection to the other checks.
fn single_role_builder(role: &str, scrub_interval_s: u32) -> NodeBuilder {
    let roles = [
        "registry", "tx", "saga", "job", "quota", "observe", "metrics", "config", "mq", "db",
    ];
    let others = roles.into_iter().filter(|other| *other != role);
    node_builder()
        .stable_leader()
        .args(others.map(|other| format!("--no-{other}")))
        .env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", 0)
        .env("DIWAN__STORAGE__SCRUB_INTERVAL_S", scrub_interval_s)
}

fn start_on_free_host(root: &Path, builder: NodeBuilder) -> Node {
    let host = free_host();
    builder.start_on_host(&root.join(&host), &host)
}

fn flip_bit_at(path: &Path, offset: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 4], offset).unwrap();
}

fn flip_middle_bit(path: &Path) {
    flip_bit_at(path, fs::metadata(path).unwrap().len() / 2);
}

fn delete_file(path: &Path) {
    fs::remove_file(path).unwrap();
}

/// Returns the content of each file below `directory`, and `None` for each subdirectory.
fn read_tree(directory: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut tree = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            tree.extend(read_tree(&path));
            tree.insert(path, None);
        } else {
            let content = fs::read(&path).unwrap();
            tree.insert(path, Some(content));
        }
    }
    tree
}

/// Starts a node on the data directory of `stopped`, and asserts that it exits with `code` and
/// modifies no data there. Returns its log.
#[track_caller]
fn assert_rejected_unmodified(builder: NodeBuilder, stopped: &Node, code: i32) -> String {
    let before = read_tree(&stopped.data);
    let mut rejected = builder.start_on_host(&stopped.data, &stopped.host);
    assert_eq!(rejected.wait_for_exit().code(), Some(code));

    let after = read_tree(&stopped.data);
    for path in before.keys().chain(after.keys()) {
        // A half-allocated segment has no records, and is deleted before the log is read.
        let is_unchanged = before.get(path) == after.get(path) || path.ends_with("wal/unfinished");
        assert!(is_unchanged, "{} was modified", path.display());
    }
    rejected.log()
}

fn compacted_index(node: &Node, log: &str) -> u64 {
    node.get(&format!("/raft/{log}"))["compacted"]
        .as_u64()
        .unwrap()
}

/// Returns the snapshot after which a log starts.
fn base_snapshot(node: &Node, log: &str) -> PathBuf {
    node.data.join(format!(
        "groups/{log}/snapshot-{:020}",
        compacted_index(node, log)
    ))
}

fn fill_queue(nodes: &[Node]) {
    nodes[0].wait_for_upgrade();
    let leader = &nodes[wait_for_leader(nodes, "mq")];
    let half = u16::from(MESSAGES / 2);

    truncate_queue_log(nodes, 30, |round| {
        send_numbered_messages(leader, half * round..half * (round + 1));
    });
}

/// Publishes enough releases for the first ones to be archived, and truncates the logs.
fn fill_config(nodes: &[Node]) {
    nodes[0].wait_for_upgrade();
    for number in 1..=15 {
        let body = format!(r#"{{"content": "release {number:02}"}}"#);
        nodes[0].wait_for_ok(&format!("PUT {ITEM}"), &body);
    }

    for node in nodes {
        node.wait_for_text(&format!("GET {ITEM}"), "release 15");
        eventually("a truncated log", || {
            node.http("POST /raft/config/snapshot", "");
            compacted_index(node, "config") > 0
        });
    }
}

#[track_caller]
fn wait_for_repairs(node: &Node, count: u32) {
    wait_for_metric(node, REPAIRS_METRIC, |repairs| repairs >= f64::from(count));
    wait_for_metric(node, DAMAGED_FILES_METRIC, |files| files < 1.0);
}

/// Runs a command without a node, and returns its exit code and all of its output.
fn run_diwan(arguments: &[&str]) -> (i32, String) {
    let (code, stdout, stderr) = decode_output(diwan().args(arguments).output().unwrap());
    (code, stdout + &stderr)
}

#[test]
fn the_queue_is_repaired_from_any_member() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = Cluster::start(root.path(), 3, |_| single_role_builder("mq", 0));
    fill_queue(&nodes);
    let leader_index = wait_for_leader(&nodes, "mq");
    nodes.swap(0, leader_index);
    let leader = &nodes[0];
    let oldest = &segments(leader)[0];

    // The read that finds the damage succeeds.
    flip_bit_at(oldest, 1_000);
    let (pulled, _) =
        connect_to_broker(leader).call(request::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(pulled.code, response::SUCCESS, "{:?}", pulled.remark);
    wait_for_repairs(leader, 1);

    delete_file(oldest);
    wait_for_repairs(leader, 2);

    // A new member gets good copies, although the leader has not noticed its damage yet.
    flip_middle_bit(oldest);
    flip_middle_bit(&base_snapshot(leader, "mq").join("data"));
    let joiner = start_on_free_host(root.path(), single_role_builder("mq", 0).args(["--join"]));
    eventually("the new member", || {
        let result = leader.cli(&["cluster", "add", &joiner.id]);
        (result.0 == 0).then_some(()).ok_or(result)
    });
    assert_has_messages(&joiner, MESSAGES);
    wait_for_metric(&joiner, DAMAGED_FILES_METRIC, |files| files < 1.0);

    // A stopped member loses all of its snapshots and segments.
    let follower = &mut nodes[1];
    follower.kill();
    fs::remove_dir_all(follower.data.join("groups/mq")).unwrap();
    follower.restart();
    wait_for_repairs(follower, 3);
    assert_has_messages(follower, MESSAGES);
}

#[test]
fn a_stopped_member_with_the_only_good_copy_is_removed_only_with_accepted_loss() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = Cluster::start(root.path(), 3, |_| single_role_builder("mq", 0));
    fill_queue(&nodes);

    for node in nodes.iter_mut() {
        node.kill();
    }
    for node in &mut nodes[..2] {
        delete_file(&segments(node)[0]);
        node.restart();
    }
    for node in &nodes[..2] {
        wait_for_metric(node, DAMAGED_FILES_METRIC, |files| files > 0.0);
    }

    let (code, _, error) = nodes[0].cli(&["cluster", "remove", &nodes[2].id]);
    assert!(code == 1 && error.contains("only good copy"), "{error}");

    let output = eventually("the removal", || {
        let result = nodes[0].cli(&["cluster", "remove", &nodes[2].id, "--accept-loss"]);
        (result.0 == 0).then(|| result.1.clone()).ok_or(result)
    });
    assert!(output.contains("Keep the data directory"), "{output}");
}

/// Rewrites the parts of a backup with valid checksums. `edit` returns false to omit a part.
fn edit_backup(backup: &[u8], mut edit: impl FnMut(u8, &mut Vec<u8>) -> bool) -> Vec<u8> {
    let (name, mut rest) = backup.split_at("DIWAN BACKUP 1\n".len());
    let mut edited = name.to_vec();
    let mut checksum = 0;

    while let Some(&kind) = rest.first() {
        let length = u32::from_be_bytes(rest[1..5].try_into().unwrap()) as usize;
        let mut content = rest[5..][..length].to_vec();
        rest = &rest[length + 9..];

        if edit(kind, &mut content) {
            let length = u32::try_from(content.len()).unwrap().to_be_bytes();
            let part = [&[kind][..], &length, &content].concat();
            checksum = crc32c::crc32c_append(checksum, &part);
            edited.extend(part);
            edited.extend(checksum.to_be_bytes());
        }
    }
    edited
}

/// Asserts that damaged variants of a good backup are rejected, and leaves one of them at `path`.
fn assert_damage_is_rejected(path: &str, segment: &str) {
    const LOG: u8 = 2;
    const FILE: u8 = 6;
    const DATA: u8 = 7;

    let current = fs::read(path).unwrap();
    let without_list = edit_backup(&current, |kind, content| {
        if kind == LOG {
            *content = String::from_utf8_lossy(content)
                .replace("required_files", "unknown")
                .into();
        }
        true
    });
    let without_files = |backup| edit_backup(backup, |kind, _| kind != FILE && kind != DATA);
    let flipped = edit_backup(&without_list, |kind, content| {
        content[0] ^= u8::from(kind == DATA);
        true
    });

    for (backup, expected_code, expected) in [
        (&without_list, 0, "OK".to_owned()),
        (&flipped, 1, format!("{segment} is corrupt")),
        (
            &without_files(&without_list),
            1,
            format!("{segment} is missing"),
        ),
        (&without_files(&current), 1, format!("{segment} is missing")),
    ] {
        fs::write(path, backup).unwrap();
        let (code, output) = run_diwan(&["backup", "--verify", path]);
        assert!(
            code == expected_code && output.contains(&expected),
            "{expected}: {output}"
        );
    }
}

#[test]
fn a_backup_is_complete_or_names_the_damaged_segment() {
    let root = tempfile::tempdir().unwrap();
    let nodes = [start_on_free_host(
        root.path(),
        single_role_builder("mq", 5),
    )];
    fill_queue(&nodes);
    let [node] = nodes;
    let backup = root.path().join("backup").display().to_string();
    let oldest = &segments(&node)[0];
    let name = oldest.file_name().unwrap().to_str().unwrap();

    // A single node replaces its snapshot without another member.
    flip_middle_bit(&base_snapshot(&node, "mq").join("data"));
    node.cli_ok(&["backup", &backup]);
    wait_for_repairs(&node, 1);

    let intact = fs::read(oldest).unwrap();
    for damage in [flip_middle_bit, delete_file] {
        damage(oldest);
        wait_for_metric(&node, DAMAGED_FILES_METRIC, |files| files > 0.0);
        let (code, _, error) = node.cli(&["backup", &backup]);
        assert!(code == 1 && error.contains(name), "{error}");
    }
    fs::write(oldest, intact).unwrap();
    wait_for_metric(&node, DAMAGED_FILES_METRIC, |files| files < 1.0);
    drop(node);

    assert_damage_is_rejected(&backup, name);
    let data = root.path().join("restored").display().to_string();
    let (code, output) = run_diwan(&["restore", &backup, "--data", &data]);
    assert!(code == 1 && output.contains(name), "{output}");
    let (code, output) = run_diwan(&["restore", &backup, "--data", &data, "--accept-loss"]);
    assert!(code == 0 && output.contains(name), "{output}");
}

#[test]
fn a_snapshot_is_replaced_while_running_and_at_the_start() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = Cluster::start(root.path(), 3, |_| single_role_builder("config", 1));
    fill_config(&nodes);
    let node = &mut nodes[0];

    flip_middle_bit(&base_snapshot(node, "config").join("data"));
    wait_for_repairs(node, 1);

    for (file, damage) in [
        ("data", flip_middle_bit as fn(&Path)),
        ("list", flip_middle_bit),
        ("data", delete_file),
    ] {
        node.stop();
        for snapshot in fs::read_dir(node.data.join("groups/config")).unwrap() {
            damage(&snapshot.unwrap().path().join(file));
        }
        node.restart();

        node.wait_for_text(&format!("GET {ITEM}"), "release 15");
        wait_for_repairs(node, 1);
    }
}

fn flip_first_release(file: &Path) {
    let bytes = fs::read(file).unwrap();
    for (offset, window) in (0..).zip(bytes.windows(10)) {
        if window == b"release 01" {
            flip_bit_at(file, offset);
        }
    }
}

#[test]
fn an_archive_is_set_aside_and_copied_from_the_other_members() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = Cluster::start(root.path(), 3, |_| single_role_builder("config", 1));
    fill_config(&nodes);
    let node = &mut nodes[0];
    let archive = node.data.join("archive/config.redb");
    let first_release = format!("GET {ITEM}/releases/1");

    for damage in [flip_first_release, delete_file] {
        node.kill();
        damage(&archive);
        node.restart();
        wait_for_repairs(node, 1);
        node.wait_for_text(&first_release, "release 01");

        damage(&archive);
        wait_for_repairs(node, 2);
        node.wait_for_text(&first_release, "release 01");
    }
    assert!(node.data.join("archive/config.redb.replaced").exists());

    node.kill();
    fs::remove_dir_all(node.data.join("archive")).unwrap();
    node.restart();
    wait_for_repairs(node, 1);
    node.wait_for_text(&first_release, "release 01");
}

#[test]
fn a_corrupt_last_write_is_not_taken_for_a_torn_one() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_on_free_host(root.path(), single_role_builder("config", 0));
    node.wait_for_upgrade();
    node.wait_for_ok("PUT /meta/last", "release 01");
    node.stop();

    flip_first_release(&node.data.join("wal/00000001.segment"));

    assert_rejected_unmodified(single_role_builder("config", 0), &node, 7);
}

#[test]
fn a_directory_of_another_node_or_release_is_not_modified() {
    let root = tempfile::tempdir().unwrap();
    let builder = || single_role_builder("config", 0).env("DIWAN__WAL__SEGMENT_BYTES", 16 << 20);
    let mut node = start_on_free_host(root.path(), builder());
    node.wait_for_ready();
    node.kill();

    let other_name = format!("{}:8702", node.host);
    assert_rejected_unmodified(builder().args(["--node", &other_name]), &node, 4);

    fs::write(node.data.join("node"), "diwan 99\n").unwrap();
    assert_rejected_unmodified(builder(), &node, 5);
}

#[test]
fn a_member_of_another_epoch_supplies_no_copy() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = Cluster::start(root.path(), 2, |_| {
        single_role_builder("config", 0)
            .env("DIWAN_LOG", "info,diwan_storage_runtime::integrity=debug")
    });
    fill_config(&nodes);
    nodes[1].kill();
    nodes[0].cli_ok(&["cluster", "recover", "--accept-loss"]);

    // Without a token, only members may connect. A new node takes the old one's address for that.
    let host = nodes[1].host.clone();
    let mut successor = single_role_builder("config", 0)
        .args(["--join"])
        .start_on_host(&root.path().join("successor"), &host);
    nodes[0].cli_ok(&["cluster", "add", &successor.id]);
    successor.kill();

    fs::remove_dir_all(nodes[1].data.join("groups/config")).unwrap();
    let outsider = single_role_builder("config", 0).start_on_host(&nodes[1].data, &host);

    nodes[0].wait_for_log("rejected a request for a copy", 2);
    assert!(!outsider.data.join("groups/config").exists());
}

#[test]
fn damage_to_the_log_and_the_identity_is_never_silent() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_on_free_host(root.path(), single_role_builder("config", 1));
    node.wait_for_ready();
    let identity = node.data.join("node");
    let log = node.data.join("wal/00000001.segment");

    flip_middle_bit(&identity);
    wait_for_repairs(&node, 1);

    flip_bit_at(&log, 8_200);
    wait_for_metric(&node, DAMAGED_FILES_METRIC, |files| files > 0.0);
    node.kill();

    let assert_rejected = |reason: &str| {
        let logged = assert_rejected_unmodified(single_role_builder("config", 1), &node, 7);
        assert!(
            logged.contains(reason) && logged.contains("diwan cluster remove"),
            "{logged}"
        );
    };
    assert_rejected("no valid batch");

    // Without any of its files, the log would look like a new one.
    for entry in fs::read_dir(node.data.join("wal")).unwrap() {
        let path = entry.unwrap().path();
        if path
            .extension()
            .is_some_and(|extension| extension == "segment")
        {
            delete_file(&path);
        }
    }
    assert_rejected("the end of the log is missing");

    flip_middle_bit(&identity);
    assert_rejected("node: the file is corrupt");
}

#[test]
fn lost_and_corrupt_samples_are_reported_and_stop_nothing() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_on_free_host(root.path(), single_role_builder("metrics", 0));
    let store = node.data.join("metrics");
    eventually("a tracked file", || {
        store.join(".expected/00000001.wal").exists()
    });

    node.kill();
    delete_file(&store.join("00000001.wal"));
    fs::write(store.join("00000000-00000000.block"), [1; 100]).unwrap();
    node.restart();
    node.wait_for_ready();
    wait_for_metric(&node, DAMAGED_FILES_METRIC, |files| files > 1.0);

    delete_file(&store.join("00000001.wal.missing"));
    delete_file(&store.join("00000000-00000000.corrupt"));
    wait_for_metric(&node, DAMAGED_FILES_METRIC, |files| files < 1.0);
}

#[test]
fn a_restored_node_keeps_the_retention_of_its_backup() {
    let root = tempfile::tempdir().unwrap();
    let node = start_on_free_host(
        root.path(),
        single_role_builder("mq", 0).env("DIWAN__MQ__KEEP_HOURS", 2_160),
    );
    node.wait_for_ready();
    let backup = root.path().join("backup").display().to_string();
    node.cli_ok(&["backup", &backup]);

    let assert_retention = |(code, output): (i32, String), expected: &str| {
        let line = output.lines().find(|line| line.contains("mq.keep_hours"));
        assert!(
            code == 0 && line.is_some_and(|line| line.contains(expected)),
            "{output}"
        );
    };
    let data = root.path().join("restored").display().to_string();
    let check = ["server", "--check-config", "--data", &data];
    assert_retention(run_diwan(&["restore", &backup, "--data", &data]), "2160");
    assert_retention(run_diwan(&check), "2160");

    let settings = root.path().join("diwan.toml").display().to_string();
    fs::write(&settings, "mq.keep_hours = 4321").unwrap();
    assert_retention(
        run_diwan(&[&check[..], &["--config", &settings]].concat()),
        "4321",
    );

    for damage in [flip_middle_bit, delete_file] {
        damage(&Path::new(&data).join("restored-settings"));
        assert_eq!(run_diwan(&check).0, 2);
    }
    delete_file(&Path::new(&data).join("restored-settings.created"));
    assert_eq!(run_diwan(&check).0, 0);
}

//! Tests of the uploads between scheduled backups, of shared segments and of encryption.

use std::fs;
use std::path::{Path, PathBuf};

use diwan_testkit::{
    Cluster, Node, NodeBuilder, S3Server, decode_output, eventually, eventually_value, free_host,
    wait_for_leader,
};
use jiff::Timestamp;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;

use crate::backup_schedule::{INTERVAL_S, cluster_id, file_names, wait_for_backup};
use crate::clocks::ShiftableClock;
use crate::cluster::{ITEM, put_config};
use crate::mq_segments::{
    assert_has_messages, segment_files, send_numbered_messages, wait_for_metric,
};
use crate::support::{disable_roles_except, diwan, node_builder};

const CHAIN: &str = "/meta/diwan.backup.uploads";
const AGE: &str = "diwan_backup_upload_age_seconds";
const AGE_HEADER: &[u8] = b"age-encryption.org/v1\n";

/// Describes a node with one role, whose snapshots compact the whole log.
pub(crate) fn node_with_role(role: &str) -> NodeBuilder {
    node_builder()
        .args(disable_roles_except(&[role]))
        .env("DIWAN__WAL__SEGMENT_BYTES", 16 << 20)
        .env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", 0)
}

/// Describes a node that uploads every second, and keeps two hourly backups.
pub(crate) fn uploading_node(role: &str, destination: impl ToString) -> NodeBuilder {
    let builder = node_with_role(role)
        .env("DIWAN__BACKUP__DESTINATION", destination)
        .env("DIWAN__BACKUP__INTERVAL_MINUTES", INTERVAL_S / 60)
        .env("DIWAN__BACKUP__KEEP", 2)
        .env("DIWAN__BACKUP__UPLOAD_INTERVAL_SECONDS", 1);
    let credentials = S3Server::CREDENTIALS.into_iter();
    credentials.fold(builder, |builder, (name, value)| builder.env(name, value))
}

/// Runs a command. Returns its output if it succeeds, and its error otherwise.
pub(crate) fn run_diwan(arguments: &[&str]) -> Result<String, String> {
    let output = diwan().args(arguments).envs(S3Server::CREDENTIALS).output();
    match decode_output(output.unwrap()) {
        (0, out, _) => Ok(out),
        (_, _, error) => Err(error),
    }
}

#[track_caller]
pub(crate) fn assert_fails(result: Result<String, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

/// The data directory and the host of a restored node.
pub(crate) struct RestoredCopy {
    pub(crate) data: PathBuf,
    host: String,
}

impl RestoredCopy {
    pub(crate) fn new(root: &Path) -> Self {
        let host = free_host();
        Self {
            data: root.join(&host),
            host,
        }
    }

    pub(crate) fn restore(&self, arguments: &[&str]) -> Result<String, String> {
        let name = format!("{}:8701", self.host);
        let leading = ["restore", "--node", &name, "--data", path_text(&self.data)];
        run_diwan(&[&leading, arguments].concat())
    }

    pub(crate) fn start(&self, builder: NodeBuilder) -> Node {
        let node = builder.start_on_host(&self.data, &self.host);
        node.wait_for_ready();
        node
    }
}

/// Restores a copy with the configuration role, and returns the content of its item.
#[track_caller]
pub(crate) fn restored_content(root: &Path, arguments: &[&str]) -> Value {
    let copy = RestoredCopy::new(root);
    let output = copy.restore(arguments).unwrap();
    assert!(output.contains("\nReached 20"), "{output}");

    copy.start(node_with_role("config")).get(ITEM)["live"]["content"].clone()
}

pub(crate) fn path_text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn create_key(path: &Path) -> String {
    run_diwan(&["backup", "--create-key", path_text(path)]).unwrap();
    fs::read_to_string(path).unwrap()
}

/// Waits until the uploads include all that was acknowledged in `log`, and returns the chain.
#[track_caller]
pub(crate) fn wait_for_upload(node: &Node, log: &str) -> Value {
    let last_index = node.get(&format!("/raft/{log}"))["committed"].as_u64();
    node.wait_for_json(CHAIN, |chain| chain["indexes"][log].as_u64() >= last_index)
}

/// Puts a file in the place of the uploads' directory. Returns that place, and the directory's new
/// path.
fn block_uploads(node: &Node, destination: &Path) -> (PathBuf, PathBuf) {
    let uploads = destination.join(cluster_id(node)).join("logs");
    let hidden_uploads = destination.with_extension("hidden");
    eventually("a first upload", || !file_names(&uploads).is_empty());
    wait_for_metric(node, AGE, |age_s| age_s == 0.0);

    fs::write(&hidden_uploads, "").unwrap();
    swap_paths(&uploads, &hidden_uploads);
    (uploads, hidden_uploads)
}

/// Swaps two paths in one step. The node would replace uploads that are missing for a moment.
fn swap_paths(path: &Path, other: &Path) {
    renameat_with(CWD, path, CWD, other, RenameFlags::EXCHANGE).unwrap();
}

/// Waits until the uploads include the last line of the audit log, which follows its change.
fn wait_for_audit_upload(node: &Node) {
    let lines = fs::read_to_string(node.data.join("audit/changes.jsonl")).unwrap();
    let last: Value = serde_json::from_str(lines.lines().last().unwrap()).unwrap();
    let name = last["chain"].as_str().unwrap();
    node.wait_for_json(CHAIN, |chain| chain["audit"][name] == last["sequence"]);
}

fn format_time(time_ms: &Value) -> String {
    let time = Timestamp::from_millisecond(time_ms.as_i64().unwrap());
    time.unwrap().to_string()
}

#[test]
fn uploads_follow_each_other_at_the_configured_interval() {
    const UPLOAD_INTERVAL_S: u64 = 3;

    let root = tempfile::tempdir().unwrap();
    let node = uploading_node("config", root.path().join("backups").display())
        .env("DIWAN__BACKUP__UPLOAD_INTERVAL_SECONDS", UPLOAD_INTERVAL_S)
        .start_on_host(&root.path().join("data"), &free_host());
    node.wait_for_groups();
    wait_for_backup(&node, 1);

    let mut versions = 0..;
    let mut upload_new_version = || {
        put_config(&node, &versions.next().unwrap().to_string());
        let chain = wait_for_upload(&node, "config");
        chain["until_ms"].as_u64().unwrap()
    };

    // A write just after an upload waits longest. A busy machine may delay single uploads.
    let mut previous_ms = upload_new_version();
    eventually_value(
        || {
            let until_ms = upload_new_version();
            until_ms - std::mem::replace(&mut previous_ms, until_ms)
        },
        |gap_ms| gap_ms / 1_000 == UPLOAD_INTERVAL_S,
    );
}

#[test]
fn a_moment_is_restored_from_the_encrypted_uploads_of_two_leaders() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let destination = root.join("backups");
    let key = root.join("key");
    create_key(&key);

    let mut cluster = Cluster::start(root, 3, |_| {
        let builder = uploading_node("config", destination.display());
        builder.env("DIWAN__BACKUP__KEY_FILE", key.display())
    });
    cluster.iter().for_each(Node::wait_for_groups);
    wait_for_backup(&cluster[0], 1);

    let leader = wait_for_leader(&cluster, "system");
    let survivor = (leader + 1) % 3;
    put_config(&cluster[survivor], "correct");
    wait_for_upload(&cluster[survivor], "config");
    let before_mistake = Timestamp::now().to_string();

    // The next leader must still have the entries, although it has taken a snapshot.
    put_config(&cluster[survivor], "mistake");
    cluster[leader].kill();
    put_config(&cluster[survivor], "last");
    for index in [survivor, (leader + 2) % 3] {
        cluster[index].wait_for_ok("POST /raft/config/snapshot", "");
    }

    let chain = wait_for_upload(&cluster[survivor], "config");
    assert_eq!(chain["next"]["chain"], 1);
    wait_for_metric(&cluster[survivor], AGE, |age_s| age_s == 0.0);
    let directory = destination.join(cluster_id(&cluster[survivor]));
    drop(cluster);

    let until = |time| {
        [
            path_text(&destination),
            "--key-file",
            path_text(&key),
            "--until",
            time,
        ]
    };
    assert_eq!(restored_content(root, &until(&before_mistake)), "correct");
    assert_eq!(restored_content(root, &until("latest")), "last");

    // A time that is not covered, or a wrong key, leaves the data directory untouched.
    let copy = RestoredCopy::new(root);
    let other_key = root.join("other-key");
    create_key(&other_key);
    let latest = [path_text(&destination), "--until", "latest"];
    let with_other_key = [&latest[..], &["--key-file", path_text(&other_key)]].concat();

    for (arguments, expected) in [
        (
            &until("2001-01-01T00:00:00Z")[..],
            "before the oldest backup",
        ),
        (&until("2999-01-01T00:00:00Z"), "can be restored: from 20"),
        (&until("2027-01-01T09:45:00"), "the time has no zone"),
        (&latest, "the file is encrypted"),
        (&with_other_key, "none of the keys"),
    ] {
        assert_fails(copy.restore(arguments), expected);
        assert!(!copy.data.exists());
    }

    // A damaged or missing upload is named.
    let uploads_directory = directory.join("logs");
    let mut uploads = file_names(&uploads_directory);
    let last_upload = uploads.pop().unwrap();
    let content = fs::read(uploads_directory.join(&last_upload)).unwrap();
    assert!(content.starts_with(AGE_HEADER));

    fs::write(
        uploads_directory.join(&last_upload),
        &content[..content.len() - 1],
    )
    .unwrap();
    let truncated = format!("{last_upload}: the encrypted file is truncated");
    assert_fails(copy.restore(&until("latest")), &truncated);

    for upload in uploads {
        fs::remove_file(uploads_directory.join(upload)).unwrap();
    }
    assert_fails(copy.restore(&until("latest")), "-* is missing");

    // With a second cluster in the destination, the operator must choose.
    fs::create_dir(destination.join("other")).unwrap();
    fs::write(
        destination.join("other").join(&file_names(&directory)[0]),
        "",
    )
    .unwrap();
    assert_fails(copy.restore(&until("latest")), "several clusters");
}

#[test]
fn a_dead_destination_holds_the_log_for_a_limited_time_and_a_gap_causes_a_backup() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let clock = ShiftableClock::new(root);
    let destination = root.join("backups");
    let builder = uploading_node("config", destination.display()).program(clock.program());
    let node = builder.start_on_host(&root.join("data"), &free_host());

    wait_for_backup(&node, 1);
    put_config(&node, "before the gap");
    let chain = wait_for_upload(&node, "config");
    let uploaded_index = &chain["indexes"]["config"];

    // The log is compacted only up to the last upload.
    let (uploads, hidden_uploads) = block_uploads(&node, &destination);
    put_config(&node, "in the gap");
    node.wait_for_ok("POST /raft/config/snapshot", "");
    node.wait_for_text("GET /status", "cannot upload the logs");
    node.wait_for_json("/raft/config", |log| log["compacted"] == *uploaded_index);
    let in_gap = Timestamp::now().to_string();

    clock.shift(1_000);
    wait_for_metric(&node, "diwan_backup_upload_gaps_total", |gaps| gaps == 1.0);
    wait_for_backup(&node, 2);
    wait_for_metric(&node, AGE, |age_s| age_s < 100.0);

    swap_paths(&uploads, &hidden_uploads);
    put_config(&node, "after the gap");
    wait_for_upload(&node, "config");
    wait_for_audit_upload(&node);
    let files = file_names(&uploads);

    let until = |time| [path_text(&destination), "--until", time];
    let error = RestoredCopy::new(root)
        .restore(&until(&in_gap))
        .unwrap_err();
    assert!(
        error.contains("could not upload") && error.contains(", and from "),
        "{error}"
    );

    let before_gap = format_time(&chain["until_ms"]);
    assert_eq!(
        restored_content(root, &until(&before_gap)),
        "before the gap"
    );
    assert_eq!(restored_content(root, &until("latest")), "after the gap");

    // The cluster has been idle, so it has uploaded nothing more.
    assert_eq!(file_names(&uploads), files);

    // The uploads of the first chain expire with the first backup.
    clock.shift(INTERVAL_S);
    wait_for_backup(&node, 3);
    assert!(
        file_names(&uploads)
            .iter()
            .all(|name| name.starts_with("0002-"))
    );
}

#[test]
fn backups_in_a_bucket_share_their_segments_and_uploads_replay_a_seal() {
    const MESSAGES: u8 = 36;

    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let clock = ShiftableClock::new(root);
    let store = S3Server::start();
    let destination = store.url("backups");
    let builder = uploading_node("mq", &destination).program(clock.program());
    let mut node = builder.start_on_host(&root.join("data"), &free_host());

    let keys_with = |part: &str| {
        let state = store.state();
        Vec::from_iter(
            state
                .objects
                .keys()
                .filter(|key| key.contains(part))
                .cloned(),
        )
    };
    let newest_backup = || {
        let backups = keys_with(".diwan").into_iter();
        store.url(&backups.filter(|key| key.ends_with(".diwan")).max().unwrap())
    };

    // The first backup is older than the segment, which the copy must write from the uploads.
    node.wait_for_upgrade();
    wait_for_backup(&node, 1);
    send_numbered_messages(&node, 0..MESSAGES.into());
    eventually_value(|| segment_files(&node), |files| files.len() == 1);
    wait_for_upload(&node, "mq");

    let copy = RestoredCopy::new(root);
    copy.restore(&[&destination, "--until", "latest"]).unwrap();
    let copy = copy.start(node_with_role("mq"));
    eventually_value(|| segment_files(&copy), |files| files.len() == 1);
    assert_has_messages(&copy, MESSAGES);
    drop(copy);

    // A missing or corrupt copy of the segment is named, and the next backup replaces it.
    clock.shift(INTERVAL_S);
    wait_for_backup(&node, 2);
    node.kill();
    let segment = keys_with("/segments/").remove(0);
    let verify = || run_diwan(&["backup", "--verify", &newest_backup()]);

    let mut content = store.state().objects.remove(&segment).unwrap();
    assert_fails(verify(), ".seg is missing");
    content[100] ^= 1;
    store.state().objects.insert(segment.clone(), content);
    assert_fails(
        RestoredCopy::new(root).restore(&[&newest_backup()]),
        ".seg is corrupt",
    );

    // No kept backup refers to this segment.
    let unused_segment = segment.replace("mq-", "mq-0");
    store.state().objects.insert(unused_segment, Vec::new());

    clock.shift(2 * INTERVAL_S);
    node.restart();
    wait_for_backup(&node, 3);
    assert_eq!(keys_with("/segments/"), [segment.as_str()]);

    // An intact copy is not written again, so its buffer stays the same.
    let buffer = || store.state().objects[&segment].as_ptr();
    let intact_buffer = buffer();
    clock.shift(3 * INTERVAL_S);
    wait_for_backup(&node, 4);
    assert_eq!(buffer(), intact_buffer);

    let copy = RestoredCopy::new(root);
    copy.restore(&[&newest_backup()]).unwrap();
    assert_has_messages(&copy.start(node_with_role("mq")), MESSAGES);
}

#[test]
fn the_queue_keeps_the_entries_of_tiered_segments_until_they_are_uploaded() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let store = S3Server::start();
    let destination = root.join("backups");
    let tiered_node = |destination: &str| {
        let builder = uploading_node("mq", destination).env("DIWAN__MQ__TIER", store.url("queue"));
        builder.env("DIWAN__MQ__TIER_LOCAL_MB", 0)
    };

    let node = tiered_node(path_text(&destination)).start_on_host(&root.join("data"), &free_host());
    node.wait_for_upgrade();
    wait_for_backup(&node, 1);
    let (uploads, hidden_uploads) = block_uploads(&node, &destination);

    // The second segment would release the entries of the first.
    for (numbers, tiered_mb) in [(0..34, 15), (34..68, 30)] {
        send_numbered_messages(&node, numbers);
        let tiered_bytes = f64::from(tiered_mb << 20);
        wait_for_metric(&node, "diwan_mq_tiered_bytes", |bytes| bytes > tiered_bytes);
    }
    node.wait_for_ok("POST /raft/mq/snapshot", "");
    assert_eq!(node.get("/raft/mq")["compacted"], 0);

    swap_paths(&uploads, &hidden_uploads);
    assert_eq!(wait_for_upload(&node, "mq")["next"]["chain"], 1);
    drop(node);

    // The backup needs no object, but the restored moment does.
    let latest = [path_text(&destination), "--until", "latest"];
    let objects = std::mem::take(&mut store.state().objects);
    let copy = RestoredCopy::new(root);
    assert_fails(copy.restore(&latest), ".seg is missing");

    store.state().objects = objects;
    copy.restore(&latest).unwrap();
    assert_has_messages(&copy.start(tiered_node("")), 68);
}

#[test]
fn a_new_key_encrypts_new_copies_and_the_old_key_still_opens_older_backups() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let clock = ShiftableClock::new(root);
    let destination = root.join("backups");
    let [old_key, new_key, both_keys] = ["old", "new", "both"].map(|name| root.join(name));
    let keys = format!("\u{feff}{}{}", create_key(&new_key), create_key(&old_key));
    fs::write(&both_keys, keys.replace('\n', "\r\n")).unwrap();
    fs::set_permissions(&both_keys, fs::metadata(&old_key).unwrap().permissions()).unwrap();
    assert_fails(
        run_diwan(&["backup", "--create-key", path_text(&old_key)]),
        "exists",
    );

    let with_key = |key: &Path| {
        let mut program = clock.program();
        program.env("DIWAN__BACKUP__KEY_FILE", key);
        program
    };
    let builder = uploading_node("mq", destination.display()).program(with_key(&old_key));
    let mut node = builder.start_on_host(&root.join("data"), &free_host());
    wait_for_backup(&node, 1);

    // A backup includes every intact attachment. A real segment would take long to encrypt.
    let attachments = node.data.join("groups/mq/attached");
    let checksum = crc32c::crc32c(b"message").to_le_bytes();
    fs::create_dir_all(&attachments).unwrap();
    fs::write(
        attachments.join("small"),
        [&b"message"[..], &checksum].concat(),
    )
    .unwrap();
    clock.shift(INTERVAL_S);
    wait_for_backup(&node, 2);

    node.restart_with(with_key(&both_keys));
    node.wait_for_ready();
    clock.shift(2 * INTERVAL_S);
    wait_for_backup(&node, 3);

    let directory = destination.join(cluster_id(&node));
    let segments = file_names(&directory.join("segments"));
    assert_eq!(segments.len(), 2);
    for segment in segments {
        let content = fs::read(directory.join("segments").join(segment)).unwrap();
        assert!(content.starts_with(AGE_HEADER));
    }

    let manual = root.join("manual.diwan");
    node.cli_ok(&[
        "backup",
        path_text(&manual),
        "--key-file",
        path_text(&new_key),
    ]);
    let backups = file_names(&directory);
    let [older, newer] = [0, 1].map(|index| directory.join(&backups[index]));
    let verify = |backup: &Path, key: &Path| {
        run_diwan(&[
            "backup",
            "--verify",
            path_text(backup),
            "--key-file",
            path_text(key),
        ])
    };

    verify(&older, &both_keys).unwrap();
    verify(&newer, &new_key).unwrap();
    verify(&manual, &both_keys).unwrap();
    assert_fails(verify(&older, &new_key), "none of the keys");
    assert_fails(
        run_diwan(&["backup", "--verify", path_text(&manual)]),
        "is encrypted",
    );

    // Without a key, a manual backup has the format of the earlier releases.
    node.cli_ok(&["backup", path_text(&manual)]);
    assert!(fs::read(&manual).unwrap().starts_with(b"DIWAN BACKUP 1\n"));
}

#[test]
fn a_new_destination_gets_a_backup_that_its_uploads_continue() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let host = free_host();
    let start = |destination: &str| {
        let builder = uploading_node("config", root.join(destination).display());
        builder.start_on_host(&root.join("node"), &host)
    };

    let node = start("old");
    wait_for_backup(&node, 1);
    drop(node);

    let node = start("new");
    wait_for_backup(&node, 2);
    put_config(&node, "moved");
    wait_for_upload(&node, "config");
    drop(node);

    let destination = root.join("new");
    let arguments = [path_text(&destination), "--until", "latest"];
    assert_eq!(restored_content(root, &arguments), "moved");
}

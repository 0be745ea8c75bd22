//! Backups, restored copies and outages of a queue whose segments are in object storage.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::{slice, thread};

use diwan_testkit::{
    Node, NodeBuilder, S3Health, S3Server, decode_output, eventually, eventually_value, free_host,
};
use diwan_wire_rocketmq::Message;
use diwan_wire_rocketmq::codes::{request, response};
use tempfile::TempDir;

use crate::mq::{pop_fields, pull_fields};
use crate::mq_groups::override_fields;
use crate::mq_segments::{
    assert_has_messages, connect_to_broker, segment_files, send_numbered_messages,
    start_queue_only, truncate_queue_log, wait_for_metric,
};
use crate::support::{diwan, node_builder};

/// Number of messages that fill two segments. The last ones stay in the log.
const MESSAGES: u8 = 72;
const GRACE_HOURS: &str = "DIWAN__MQ__TIER_GRACE_HOURS";

/// An object store, and the directory for the nodes and the backup of one test.
struct TierFixture {
    root: TempDir,
    store: S3Server,
    backup: String,
}

impl TierFixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Self {
            backup: root.path().join("backup").display().to_string(),
            store: S3Server::start(),
            root,
        }
    }

    /// Describes a node that keeps no local copy of a tiered segment.
    fn tiered_node_builder(&self) -> NodeBuilder {
        let builder = node_builder()
            .env("DIWAN__MQ__TIER", self.store.url("queue"))
            .env("DIWAN__MQ__TIER_LOCAL_MB", 0);
        let credentials = S3Server::CREDENTIALS.into_iter();
        credentials.fold(builder, |builder, (name, value)| builder.env(name, value))
    }

    /// Starts a node, and waits until its two segments are in the store.
    fn start_filled(&self, builder: NodeBuilder) -> Node {
        let node = start_queue_only(builder, self.root.path(), &free_host());
        node.wait_for_upgrade();

        // A segment takes up to 48 messages if they arrive before it is sealed.
        truncate_queue_log(slice::from_ref(&node), 30, |round| {
            send_numbered_messages(&node, 34 * round..34 * (round + 1));
            wait_for_metric(&node, "diwan_mq_tiered_bytes", |value| {
                value > f64::from(round + 1) * f64::from(15 << 20)
            });
        });
        send_numbered_messages(&node, 68..MESSAGES.into());

        eventually("the files to be released", || {
            let paths = segment_files(&node);
            paths
                .iter()
                .all(|path| path.to_str().unwrap().contains(".tiered-"))
        });
        node
    }

    /// Restores the backup for a new host. Returns the host, the exit code and the output.
    fn restore(&self, options: &[&str]) -> (String, i32, String) {
        let host = free_host();
        let name = format!("{host}:8701");
        let data = self.root.path().join(&host).display().to_string();

        let arguments = ["restore", &self.backup, "--node", &name, "--data", &data];
        let (code, output) = run_diwan(&[&arguments, options].concat());
        (host, code, output)
    }

    fn start_copy(&self, builder: NodeBuilder) -> Node {
        let (host, code, output) = self.restore(&[]);
        assert_eq!(code, 0, "{output}");

        let copy = start_queue_only(builder, self.root.path(), &host);
        copy.wait_for_ready();
        copy
    }

    fn verify(&self, options: &[&str]) -> (i32, String) {
        run_diwan(&[&["backup", "--verify", &self.backup], options].concat())
    }

    /// Returns the size of each object and record, by its key.
    fn object_sizes(&self) -> BTreeMap<String, usize> {
        let state = self.store.state();
        state
            .objects
            .iter()
            .map(|(key, content)| (key.clone(), content.len()))
            .collect()
    }
}

fn run_diwan(arguments: &[&str]) -> (i32, String) {
    let output = diwan().envs(S3Server::CREDENTIALS).args(arguments).output();
    let (code, stdout, stderr) = decode_output(output.unwrap());
    (code, stdout + &stderr)
}

#[track_caller]
fn assert_outcome((code, output): (i32, String), expected_code: i32, expected_text: &str) {
    assert!(
        code == expected_code && output.contains(expected_text),
        "{code}: {output}"
    );
}

fn delete_topic(node: &Node) {
    node.wait_for_ok("DELETE /mq/v1/topics/orders", "");
    wait_for_metric(node, "diwan_mq_tiered_bytes", |bytes| bytes == 0.0);
}

#[test]
fn a_restored_copy_deletes_only_its_own_objects_until_it_adopts_the_others() {
    let fixture = TierFixture::new();
    let live = fixture.start_filled(fixture.tiered_node_builder());
    live.cli_ok(&["backup", &fixture.backup]);
    let live_objects = fixture.object_sizes();
    let (_, code, output) = fixture.restore(&[]);
    assert_outcome((code, output), 0, "diwan mq tier adopt");

    let copy = fixture.start_copy(fixture.tiered_node_builder().env(GRACE_HOURS, 0));
    assert_has_messages(&copy, MESSAGES);
    wait_for_metric(&copy, "diwan_mq_tier_inherited_objects", |value| {
        value == 2.0
    });
    send_numbered_messages(&copy, MESSAGES.into()..110);
    wait_for_metric(&copy, "diwan_mq_tiered_bytes", |value| {
        value > f64::from(45 << 20)
    });
    assert_has_messages(&copy, 110);

    delete_topic(&copy);
    eventually_value(|| fixture.object_sizes(), |sizes| *sizes == live_objects);
    assert_has_messages(&live, MESSAGES);

    drop(live);
    assert_eq!(
        copy.cli_ok(&["mq", "tier", "adopt"]),
        "Adopted objects: 0\n"
    );
    assert_eq!(
        copy.cli_ok(&["mq", "tier", "adopt", "--all"]),
        "Adopted objects: 2\n"
    );
    eventually_value(|| fixture.object_sizes(), BTreeMap::is_empty);
}

#[test]
fn a_backup_can_be_restored_after_its_topic_was_deleted() {
    let fixture = TierFixture::new();
    let mut live = fixture.start_filled(fixture.tiered_node_builder());
    live.cli_ok(&["backup", &fixture.backup]);
    delete_topic(&live);

    live.restart();
    wait_for_metric(&live, "diwan_mq_tier_released_bytes", |value| {
        value > f64::from(30 << 20)
    });
    assert_outcome(fixture.verify(&[]), 0, "s3://diwan/queue has its 2 objects");

    let copy = fixture.start_copy(fixture.tiered_node_builder());
    assert_has_messages(&copy, MESSAGES);
    wait_for_metric(&copy, "diwan_mq_tier_endangered_objects", |value| {
        value == 2.0
    });

    assert_eq!(
        copy.cli_ok(&["mq", "tier", "adopt"]),
        "Adopted objects: 2\n"
    );
    wait_for_metric(&copy, "diwan_mq_tier_inherited_objects", |value| {
        value == 0.0
    });
}

#[test]
fn missing_objects_and_an_unreachable_store_fail_a_verification_and_a_restore() {
    let fixture = TierFixture::new();
    fixture
        .start_filled(fixture.tiered_node_builder())
        .cli_ok(&["backup", &fixture.backup]);
    let assert_both_fail = |options: &[&str], expected: &str| {
        assert_outcome(fixture.verify(options), 1, expected);
        let (_, code, output) = fixture.restore(options);
        assert_outcome((code, output), 1, expected);
    };

    assert_both_fail(
        &["--tier", &fixture.store.url("other")],
        "s3://diwan/other/mq/",
    );
    fixture.store.state().health = S3Health::Failing;
    assert_both_fail(&[], "cannot check the objects");
    fixture.store.state().health = S3Health::Serving;

    let keys: Vec<String> = fixture.object_sizes().into_keys().collect();
    fixture.store.state().objects.remove(&keys[0]);
    fixture
        .store
        .state()
        .objects
        .insert(keys[1].clone(), vec![0; 7]);
    assert_both_fail(&[], &format!("{} is missing", keys[0]));
    assert_both_fail(&[], &format!("{} has 7 bytes", keys[1]));

    let (host, code, output) = fixture.restore(&["--accept-loss"]);
    assert_outcome((code, output), 0, &format!("{} is missing", keys[0]));
    let copy = start_queue_only(fixture.tiered_node_builder(), fixture.root.path(), &host);
    wait_for_metric(&copy, "diwan_mq_tier_missing_objects", |value| value == 2.0);
}

#[test]
fn the_objects_of_a_backup_of_release_cb9f411f_are_checked_at_the_given_location() {
    const ARCHIVE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../interop/released/cb9f411f/data.tar.gz"
    );
    const KEY: &str = "tier/mq/00000000000000000031-1798591985887/c41ea44f.seg";

    let fixture = TierFixture::new();
    let extract = |name: &str| {
        let output = Command::new("tar")
            .args(["-xzOf", ARCHIVE, name])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    fs::write(&fixture.backup, extract("backup.diwan")).unwrap();
    let location = ["--tier", &fixture.store.url("tier")];

    assert_outcome(fixture.verify(&[]), 0, "its objects were not checked");
    assert_outcome(fixture.verify(&location), 1, &format!("{KEY} is missing"));

    let object = extract(&format!("objects/{KEY}"));
    fixture.store.state().objects.insert(KEY.to_owned(), object);
    assert_outcome(fixture.verify(&location), 0, "OK");
}

#[test]
fn a_self_contained_backup_needs_no_bucket() {
    let fixture = TierFixture::new();
    let live = fixture.start_filled(fixture.tiered_node_builder());
    let back_up = || live.cli(&["backup", "--self-contained", &fixture.backup]);
    assert_eq!(back_up().0, 0);

    // A copy that uses the bucket uploads its own objects.
    let live_objects = fixture.object_sizes();
    let tiered_copy = fixture.start_copy(fixture.tiered_node_builder());
    eventually_value(|| segment_files(&tiered_copy), Vec::is_empty);
    for key in live_objects.keys() {
        fixture.store.state().objects.remove(key);
    }
    assert_has_messages(&tiered_copy, MESSAGES);

    let (code, _, error) = back_up();
    assert_outcome((code, error), 1, "cannot include an object");

    fixture.store.state().health = S3Health::Failing;
    assert_outcome(fixture.verify(&[]), 0, "OK");
    let copy = fixture.start_copy(node_builder());
    assert_has_messages(&copy, MESSAGES);

    copy.wait_for_ok("DELETE /mq/v1/topics/orders", "");
    eventually_value(|| segment_files(&copy), Vec::is_empty);
}

#[test]
fn pull_and_pop_consumers_read_ahead() {
    let fixture = TierFixture::new();
    let mut node = fixture.start_filled(fixture.tiered_node_builder());
    // Each message is a block of its own, so reading block by block takes 64 requests.
    let assert_few_reads = || {
        let reads = std::mem::take(&mut fixture.store.state().reads);
        assert!((1..=36).contains(&reads), "{reads} requests");
    };

    fixture.store.state().reads = 0;
    assert_has_messages(&node, MESSAGES);
    assert_few_reads();

    node.restart();
    node.wait_for_ready();
    let mut client = connect_to_broker(&node);
    let from_first = override_fields(&pop_fields("600000"), &[("queueId", "0")]);
    for number in 0..MESSAGES {
        let (_, body) = client.call(request::POP_MESSAGE, &from_first, b"");
        assert_eq!(
            Message::read(&body).unwrap().0.queue_offset,
            i64::from(number)
        );
    }
    assert_few_reads();
}

#[test]
fn reads_from_a_hung_store_fail_and_do_not_block_local_reads() {
    const CONSUMERS: usize = 200;
    const CONCURRENT_READS_MAX: usize = 16;

    let fixture = TierFixture::new();
    let node = fixture.start_filled(fixture.tiered_node_builder());
    wait_for_metric(&node, "diwan_mq_segment_bytes", |bytes| bytes == 0.0);
    fixture.store.state().health = S3Health::Hung;

    // Many consumers ask for the oldest message, which is only in the hung store.
    let consumers = (0..CONSUMERS).map(|_| {
        let mut client = connect_to_broker(&node);
        thread::spawn(move || {
            client
                .call(request::PULL_MESSAGE, &pull_fields("0", "0"), b"")
                .0
                .code
        })
    });
    let consumers: Vec<_> = consumers.collect();
    eventually_value(
        || fixture.store.state().ignored_requests,
        |count| *count >= CONCURRENT_READS_MAX,
    );

    // While they wait, the newest message is still served from the local log.
    let newest = (MESSAGES - 1).to_string();
    let (local, _) =
        connect_to_broker(&node).call(request::PULL_MESSAGE, &pull_fields(&newest, "0"), b"");
    assert_eq!(local.code, response::SUCCESS);

    for consumer in consumers {
        assert_eq!(consumer.join().unwrap(), response::SYSTEM_ERROR);
    }
    let requests = fixture.store.state().ignored_requests;
    assert!(
        requests < CONSUMERS,
        "each consumer waited for its own timeout"
    );

    fixture.store.state().health = S3Health::Serving;
    assert_has_messages(&node, MESSAGES);
}

#[test]
fn a_corrupt_local_copy_is_reported_until_the_object_can_replace_it() {
    let fixture = TierFixture::new();
    let builder = fixture
        .tiered_node_builder()
        .env("DIWAN__MQ__TIER_LOCAL_MB", 512)
        .env("DIWAN__STORAGE__SCRUB_INTERVAL_S", 1);
    let node = fixture.start_filled(builder);
    fixture.store.state().health = S3Health::Failing;

    let copy = &segment_files(&node)[0];
    fs::write(copy, "corrupt").unwrap();
    wait_for_metric(&node, "diwan_storage_damaged_files", |value| value == 1.0);
    node.wait_for_text("GET /cluster", copy.file_name().unwrap().to_str().unwrap());

    fixture.store.state().health = S3Health::Serving;
    wait_for_metric(&node, "diwan_storage_damaged_files", |value| value == 0.0);
    assert!(!copy.exists());
    assert_has_messages(&node, MESSAGES);
}

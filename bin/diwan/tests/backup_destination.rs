//! Tests that the status of the backups describes what their destination holds.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use diwan_testkit::{Cluster, Node, NodeBuilder, S3Server, eventually, free_host, wait_for_leader};
use serde_json::{Value, json};

use crate::backup_schedule::{cluster_id, file_names, wait_for_backup};
use crate::backup_uploads::{
    RestoredCopy, assert_fails, node_with_role, path_text, restored_content, run_diwan,
    uploading_node, wait_for_upload,
};
use crate::clocks::ShiftableClock;
use crate::cluster::put_config;
use crate::mq_segments::wait_for_metric;

fn publish_and_upload(node: &Node, content: &str) {
    put_config(node, content);
    wait_for_upload(node, "config");
}

/// Waits until the backups are verified and have no problem, and returns their directory.
#[track_caller]
fn wait_for_verified_directory(node: &Node) -> PathBuf {
    let status = node.wait_for_json("/cluster", |status| {
        status["backup_verified_ms"].is_u64() && status["backup_problems"] == json!([])
    });
    status["backup_directory"].as_str().unwrap().into()
}

fn until_latest(directory: &Path) -> [&str; 3] {
    [path_text(directory), "--until", "latest"]
}

fn verify_latest(directory: &Path) -> Result<String, String> {
    run_diwan(&[&["backup", "--verify"], &until_latest(directory)[..]].concat())
}

#[test]
fn a_reverted_disk_continues_in_a_new_directory() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let [data, snapshot, destination] = ["data", "snapshot", "backups"].map(|name| root.join(name));
    let builder = uploading_node("config", destination.display());
    let mut node = builder.start_on_host(&data, &free_host());
    let first_directory = wait_for_verified_directory(&node);

    node.kill();
    let copied = Command::new("cp")
        .arg("-a")
        .args([&data, &snapshot])
        .status();
    assert!(copied.unwrap().success());
    node.restart();
    publish_and_upload(&node, "undone");

    node.kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();
    node.restart();
    wait_for_metric(&node, "diwan_backup_forks_total", |forks| forks == 1.0);
    let directory = wait_for_verified_directory(&node);
    publish_and_upload(&node, "kept");

    assert_eq!(restored_content(root, &until_latest(&directory)), "kept");
    assert_eq!(
        restored_content(root, &until_latest(&first_directory)),
        "undone"
    );
    assert_fails(verify_latest(&destination), "(last written at 20");

    let listed = run_diwan(&["backup", "--list", path_text(&destination), "--json"]).unwrap();
    let listed = &serde_json::from_str::<Value>(&listed).unwrap()["directories"];
    for (index, location) in [first_directory, directory].iter().enumerate() {
        assert_eq!(listed[index]["location"], path_text(location));
        assert_eq!(listed[index]["cluster"], cluster_id(&node));
        assert!(listed[index]["periods"][0]["until_ms"].is_u64(), "{listed}");
    }
}

#[test]
fn an_upload_that_a_crashed_leader_has_not_recorded_continues_the_chain() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let host = free_host();
    let start = |builder: NodeBuilder| {
        let builder = builder.env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", 1_000);
        builder.start_on_host(&root.join("data"), &host)
    };
    let uploading = || uploading_node("config", root.join("backups").display());

    let node = start(uploading());
    let directory = wait_for_verified_directory(&node);
    let earlier_chain = wait_for_upload(&node, "config");
    publish_and_upload(&node, "unrecorded");
    drop(node);

    // The node has crashed just after the first upload that follows `earlier_chain`.
    let uploads = directory.join("logs");
    let kept = earlier_chain["next"]["number"].as_u64().unwrap() as usize;
    for name in &file_names(&uploads)[kept..] {
        fs::remove_file(uploads.join(name)).unwrap();
    }
    let chain = earlier_chain.to_string();
    start(node_with_role("config")).wait_for_ok("PUT /meta/diwan.backup.uploads", &chain);

    let node = start(uploading());
    publish_and_upload(&node, "later");
    assert_eq!(wait_for_verified_directory(&node), directory);
    let names = file_names(&uploads);
    let ids = BTreeSet::from_iter(names.iter().map(|name| &name[..14]));
    assert_eq!(ids.len(), names.len());
    assert_eq!(restored_content(root, &until_latest(&directory)), "later");
}

#[test]
fn missing_and_corrupt_files_are_replaced_by_a_verified_backup() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let clock = ShiftableClock::new(root);
    let node = uploading_node("config", root.join("backups").display())
        .program(clock.program())
        .env("DIWAN__BACKUP__VERIFY_INTERVAL_MINUTES", 10)
        .start_on_host(&root.join("data"), &free_host());
    let directory = wait_for_verified_directory(&node);

    publish_and_upload(&node, "before the damage");
    let uploads = directory.join("logs");
    let upload = file_names(&uploads)
        .into_iter()
        .rfind(|name| name.ends_with(".entries"));
    let upload = upload.unwrap();
    let mut content = fs::read(uploads.join(&upload)).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(uploads.join(&upload), content).unwrap();
    assert_fails(verify_latest(&directory), &upload);

    clock.shift(600);
    wait_for_backup(&node, 2);
    assert_eq!(wait_for_verified_directory(&node), directory);
    verify_latest(&directory).unwrap();

    fs::rename(&directory, root.join("deleted")).unwrap();
    wait_for_backup(&node, 3);
    assert_eq!(wait_for_verified_directory(&node), directory);
    assert_eq!(
        restored_content(root, &until_latest(&directory)),
        "before the damage"
    );
}

#[test]
fn a_copied_backup_and_a_linked_directory_hide_no_upload() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let destination = root.join("backups");
    let mut node = uploading_node("config", destination.display())
        .start_on_host(&root.join("data"), &free_host());
    let directory = wait_for_verified_directory(&node);
    publish_and_upload(&node, "after the backup");
    node.kill();

    let names = file_names(&directory);
    let backup = names.iter().find(|name| name.ends_with(".diwan")).unwrap();
    fs::copy(directory.join(backup), destination.join(backup)).unwrap();
    fs::rename(directory.join("logs"), root.join("moved")).unwrap();
    std::os::unix::fs::symlink(root.join("moved"), directory.join("logs")).unwrap();

    assert_eq!(
        restored_content(root, &until_latest(&destination)),
        "after the backup"
    );
}

#[test]
fn a_failed_restore_keeps_its_downloads_from_a_store_without_checksums() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let store = S3Server::start();
    store.state().rejects_checksums = true;
    let destination = store.url("backups");
    let node =
        uploading_node("config", &destination).start_on_host(&root.join("data"), &free_host());

    wait_for_backup(&node, 1);
    for content in ["a", "b", "c", "d"] {
        publish_and_upload(&node, content);
    }
    drop(node);

    let arguments = [&*destination, "--until", "latest"];
    let count_reads = |copy: &RestoredCopy| {
        store.state().reads = 0;
        copy.restore(&arguments).unwrap();
        store.state().reads
    };
    let all_reads = count_reads(&RestoredCopy::new(root));

    let keys = Vec::from_iter(store.state().objects.keys().cloned());
    store.state().denied_key = keys.into_iter().rfind(|key| key.ends_with(".entries"));
    let copy = RestoredCopy::new(root);
    assert_fails(copy.restore(&arguments), "403");

    store.state().denied_key = None;
    assert!(count_reads(&copy) <= all_reads - 3);
    assert!(!copy.data.join("downloads").exists());
}

#[test]
fn the_members_keep_the_audit_log_of_a_node_that_removes_itself() {
    let root = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(root.path(), 3, |_| node_with_role("config").stable_leader());
    cluster.iter().for_each(Node::wait_for_groups);

    cluster[2].cli_ok(&["cluster", "remove", &cluster[2].id]);
    let log = cluster[0].wait_for_json("/audit?object=/cluster/remove", |log| log["total"] == 1);
    assert_eq!(log["changes"][0]["node"], cluster[2].id);

    cluster[2].kill();
    assert_eq!(cluster[0].get("/audit?object=/cluster/remove")["total"], 1);
}

#[test]
fn a_restored_copy_has_the_audit_log_of_all_members() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    let cluster = Cluster::start(root, 2, |_| {
        uploading_node("config", root.join("backups").display())
    });
    cluster.iter().for_each(Node::wait_for_groups);
    let directory = wait_for_verified_directory(&cluster[0]);

    // This change writes no entry to any log.
    let leader = wait_for_leader(&cluster, "system");
    let follower = &cluster[1 - leader];
    follower.wait_for_ok("PUT /log-level?filter=info", "");
    eventually("an upload with the change", || {
        let uploads = fs::read_dir(directory.join("logs"))
            .into_iter()
            .flatten()
            .flatten();
        let uploads = uploads.filter(|upload| upload.path().extension().unwrap() == "entries");
        let mut contents = uploads.flat_map(|upload| fs::read(upload.path()));
        contents.any(|content| String::from_utf8_lossy(&content).contains("/log-level"))
    });
    let manual = root.join("manual.diwan");
    cluster[leader].cli_ok(&["backup", path_text(&manual)]);

    for arguments in [&until_latest(&directory)[..], &[path_text(&manual)]] {
        let copy = RestoredCopy::new(root);
        copy.restore(arguments).unwrap();

        let log = copy
            .start(node_with_role("config"))
            .get("/audit?object=/log-level");
        assert_eq!(log["changes"][0]["node"], follower.id, "{log}");
        assert!(log["warnings"].is_null(), "{log}");
    }
}

//! Tests of nodes whose logs are in a real external store. The tests kill the store, and kill log
//! owners or pause them beyond their lease. Every acknowledged write must be readable on every node
//! afterwards.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use diwan_testkit::{
    Cluster, Etcd, Node, Postgres, Signal, decode_output, eventually, eventually_value,
    free_address, raw_http_request,
};

use crate::support::{diwan, node_builder, start_node};

/// Starts three nodes with a lease of one second and only the system log.
fn start_three_nodes(root: &Path, url: &str) -> Vec<Node> {
    let config = root.join("node.toml");
    fs::write(&config, "[engine]\nlease_ms = 1000\ntimeout_ms = 1000\n").unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let config = config.to_string_lossy().into_owned();
    let arguments = ["--log", url, "--peers", &peers, "--config", &config];
    let arguments = [&arguments[..], &DISABLED_ROLES].concat();
    ids.iter()
        .map(|id| start_node(root, id, &arguments))
        .collect()
}

/// Waits until a node other than `excluded` leads the system log, and returns its index.
fn wait_for_owner(nodes: &[Node], excluded: Option<usize>) -> usize {
    let is_leading = |node: &Node| {
        let response = node.try_request("GET /log", "");
        response.is_some_and(|(_, body)| body.contains("\"leading\":true"))
    };

    // Skip the node `excluded`, which may be paused and would not respond.
    eventually("a leader", || {
        (0..nodes.len()).find(|&index| Some(index) != excluded && is_leading(&nodes[index]))
    })
}

/// Requests a snapshot from a node, and checks that its status and its metrics show it as the owner.
fn inspect_owner(node: &Node) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let run = |arguments: &[&str]| {
        let output = diwan()
            .args(arguments)
            .args(["--admin", &node.admin])
            .output();
        let (code, out, err) = decode_output(output.unwrap());
        if code == 0 { Ok(out) } else { Err(out + &err) }
    };

    let status = run(&["log", "status"])?;
    run(&["log", "snapshot", "system"])?;
    let metrics = node.wait_for_ok("GET /metrics", "");
    if status.contains(&node.id) && metrics.contains("diwan_log_leading{log=\"system\"} 1") {
        Ok(())
    } else {
        Err((status + &metrics).into())
    }
}

/// Writes registers sequentially until `stop` is set. Returns the numbers of the acknowledged
/// writes.
fn write_registers(admins: &[String], stop: &AtomicBool) -> Vec<usize> {
    let mut acknowledged = Vec::new();
    let mut index = 0;

    for number in 0..900 {
        loop {
            if stop.load(Relaxed) {
                return acknowledged;
            }
            let admin = &admins[index % admins.len()];
            let request = format!("PUT /meta/key-{number}");
            let value = format!("value {number}");
            match raw_http_request(admin, &request, &format!("Host: {admin}\r\n"), &value) {
                Some((200, _)) => {
                    acknowledged.push(number);
                    break;
                }
                // The outcome is unknown. The write is idempotent, so retry it on the next node.
                _ => index += 1,
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    acknowledged
}

/// Kills and pauses nodes and the external store while registers are being written.
fn check_no_acknowledged_write_is_lost(
    url: &str,
    kill_store: impl FnMut(),
    start_store: impl FnMut(),
) {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_three_nodes(root.path(), url);
    nodes.iter().for_each(Node::wait_for_ready);

    // With an external store, there is neither a quorum nor a membership to change.
    assert!(
        nodes[0]
            .http("GET /cluster", "")
            .1
            .contains("Tolerates the failure of all nodes but one")
    );
    assert_eq!(
        nodes[0].http("POST /cluster/add?peer=127.0.0.1:1", "").0,
        409
    );

    let admins: Vec<String> = nodes.iter().map(|node| node.admin.clone()).collect();
    let stop = AtomicBool::new(false);
    let acknowledged = std::thread::scope(|scope| {
        let writing = scope.spawn(|| write_registers(&admins, &stop));
        std::thread::sleep(Duration::from_secs(1));

        inject_faults(&mut nodes, kill_store, start_store);
        stop.store(true, Relaxed);
        writing.join().unwrap()
    });

    println!("{} writes were acknowledged", acknowledged.len());
    assert!(acknowledged.len() > 20, "{}", acknowledged.len());
    for node in &nodes {
        node.wait_for_ready();
        for number in &acknowledged {
            let read = node.wait_for_response(&format!("GET /meta/key-{number}"), "", |code, _| {
                code != 503
            });
            assert_eq!(read, format!("value {number}"), "{}", node.id);
        }
    }

    // A lease of one second can expire on a busy host, so the owner may change between two requests.
    let owner_index = eventually("the owner's status", || {
        let index = wait_for_owner(&nodes, None);
        inspect_owner(&nodes[index]).map(|()| index)
    });
    nodes[owner_index].wait_for_response("GET /log", "", |_, body| {
        !body.contains("\"snapshot\":null")
    });

    // On a graceful shutdown, the owner releases its log, and another node takes over without
    // waiting for the lease.
    let departing = nodes.remove(owner_index);
    let started = Instant::now();
    let (code, log) = departing.stop_with(Signal::TERM);
    assert_eq!(code, Some(0), "{log}");
    wait_for_owner(&nodes, None);
    println!(
        "another node leads {:?} after the owner was asked to stop",
        started.elapsed()
    );

    check_new_node_restores_the_snapshot(root.path(), url, &nodes, acknowledged[0]);
}

/// Kills the log's owner, pauses the next one, and restarts the store. Some node must take over
/// after each fault.
fn inject_faults(nodes: &mut [Node], mut kill_store: impl FnMut(), mut start_store: impl FnMut()) {
    let first = wait_for_owner(nodes, None);
    nodes[first].kill();
    let started = Instant::now();
    let second = wait_for_owner(nodes, Some(first));
    println!(
        "another node leads {:?} after the owner was killed",
        started.elapsed()
    );
    nodes[first].restart();

    // Pause the owner beyond its lease and resume it after a takeover, so that two nodes
    // believe they are the leader.
    nodes[second].signal(Signal::STOP);
    let started = Instant::now();
    let third = wait_for_owner(nodes, Some(second));
    println!(
        "another node leads {:?} after the owner stood still",
        started.elapsed()
    );
    std::thread::sleep(Duration::from_millis(500));
    nodes[second].signal(Signal::CONT);
    std::thread::sleep(Duration::from_millis(500));

    kill_store();
    std::thread::sleep(Duration::from_secs(2));
    start_store();
    let again = wait_for_owner(nodes, None);
    println!("node {third} led, node {again} leads after the engine came back");
    std::thread::sleep(Duration::from_secs(2));
}

/// Starts a node without data next to `nodes`, and reads the register `first` from it.
fn check_new_node_restores_the_snapshot(root: &Path, url: &str, nodes: &[Node], first: usize) {
    let ids = nodes.iter().map(|node| node.id.clone()).collect::<Vec<_>>();
    let id = free_address();
    let peers = [ids, vec![id.clone()]].concat().join(",");
    let arguments = [
        "--log",
        url,
        "--peers",
        &peers,
        "--no-registry",
        "--no-tx",
        "--no-saga",
        "--no-config",
        "--no-job",
        "--no-quota",
    ];
    let new = start_node(root, &id, &arguments);
    new.wait_for_ready();
    assert_eq!(
        new.http(&format!("GET /meta/key-{first}"), ""),
        (200, format!("value {first}"))
    );
}

/// Runs the bank demo, with sagas or TCC, on a node that uses the external store. The demo kills a
/// service and the node.
fn run_bank_demo(url: &str, arguments: &[&str]) {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("bank").to_string_lossy().into_owned();
    let demo = diwan()
        .args(["demo", "--log", url, "--data", &data])
        .args(arguments)
        .output();
    let (code, out, err) = decode_output(demo.unwrap());
    assert_eq!(code, 0, "{out}{err}");
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn no_acknowledged_write_is_lost_on_etcd() {
    let etcd = std::cell::RefCell::new(Etcd::start(&[]));
    let url = etcd.borrow().url();
    run_bank_demo(&format!("{url}-bank"), &[]);
    let end = || etcd.borrow_mut().kill();
    let start = || etcd.borrow_mut().launch();
    check_no_acknowledged_write_is_lost(&url, end, start);
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn no_acknowledged_write_is_lost_on_postgres() {
    let postgres = Postgres::start("");
    let url = postgres.url();
    run_bank_demo(&format!("{url}&schema=bank"), &["--tcc"]);
    check_no_acknowledged_write_is_lost(&url, || postgres.kill(), || postgres.launch());
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn nodes_on_an_external_store_compare_their_settings() {
    let etcd = Etcd::start(&[]);
    let root = tempfile::tempdir().unwrap();

    let cluster = Cluster::start(root.path(), 2, |index| {
        node_builder()
            .args(["--log", &etcd.url()])
            .args(DISABLED_ROLES)
            .env("DIWAN__ARCHIVE__KEEP_HOURS", index + 1)
    });

    cluster[0].wait_for_text("GET /cluster", "archive.keep_hours differs");
}

/// Stops the nodes, copies their logs to the other store, and restarts the nodes on that store.
#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn logs_move_from_etcd_to_postgres() {
    let etcd = Etcd::start(&[]);
    let postgres = Postgres::start("");
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let node = start_node(
        root.path(),
        &id,
        &[&["--log", &etcd.url()], &DISABLED_ROLES[..]].concat(),
    );
    node.wait_for_ready();
    assert_eq!(node.http("PUT /meta/owner", "Ann").0, 200);

    let urls = [&*etcd.url(), &postgres.url(), "system"];
    let (code, _, err) = run_log_copy(&urls);
    assert!(code == 1 && err.contains("stop all nodes first"), "{err}");

    assert_eq!(node.stop_with(Signal::TERM).0, Some(0));
    let (code, out, err) = run_log_copy(&urls);
    assert!(
        code == 0 && out.contains("system: copied up to command 1, 1 blocks"),
        "{out}{err}"
    );

    let node = start_node(
        root.path(),
        &id,
        &[&["--log", &postgres.url()], &DISABLED_ROLES[..]].concat(),
    );
    node.wait_for_ready();
    assert_eq!(node.http("GET /meta/owner", ""), (200, "Ann".into()));
    assert_eq!(node.http("PUT /meta/owner", "Bob").0, 200);
}

/// Flags that disable the roles that these tests do not need.
const DISABLED_ROLES: [&str; 7] = [
    "--no-registry",
    "--no-tx",
    "--no-saga",
    "--no-config",
    "--no-job",
    "--no-quota",
    "--no-metrics",
];

fn run_log_copy(arguments: &[&str]) -> (i32, String, String) {
    decode_output(
        diwan()
            .args(["log", "copy"])
            .args(arguments)
            .output()
            .unwrap(),
    )
}

/// Moves a log from the local disk to an external store and back, with and without a snapshot. No
/// entry may be lost or duplicated.
fn check_log_round_trip(urls: [&str; 2]) {
    for (url, with_snapshot) in urls.into_iter().zip([false, true]) {
        let root = tempfile::tempdir().unwrap();
        let id = free_address();
        let data_directory = root.path().join(&id).to_string_lossy().into_owned();
        let node = start_node(root.path(), &id, &DISABLED_ROLES);
        node.wait_for_ready();
        assert_eq!(node.http("PUT /meta/owner", "Ann").0, 200);
        if with_snapshot {
            node.cli_ok(&["raft", "snapshot"]);
        }
        assert_eq!(node.http("PUT /meta/seat", "3").0, 200);

        // The data directory of a running node cannot be copied.
        let (code, _, err) = run_log_copy(&[&data_directory, url, "system"]);
        assert!(code == 1 && err.contains("another process"), "{err}");
        assert_eq!(node.stop_with(Signal::TERM).0, Some(0));

        // Copy to the store. A missing log is skipped, and an existing one is not overwritten.
        let (code, out, err) = run_log_copy(&[&data_directory, url, "system", "tx"]);
        assert!(code == 0 && out.contains("digest"), "{out}{err}");
        assert!(out.contains("tx: the source has no such log"), "{out}");
        let (code, _, err) = run_log_copy(&[&data_directory, url, "system"]);
        assert!(code == 1 && err.contains("the log already exists"), "{err}");

        let node = start_node(
            root.path(),
            &id,
            &[&["--log", url], &DISABLED_ROLES[..]].concat(),
        );
        node.wait_for_ready();
        assert_eq!(node.http("GET /meta/owner", ""), (200, "Ann".into()));
        assert_eq!(node.http("GET /meta/seat", ""), (200, "3".into()));
        assert_eq!(node.http("PUT /meta/owner", "Bob").0, 200);
        if with_snapshot {
            let snapshot_command = ["log", "snapshot", "system", "--admin", &node.admin];
            assert_eq!(
                decode_output(diwan().args(snapshot_command).output().unwrap()).0,
                0
            );
            node.wait_for_response("GET /log", "", |_, body| {
                !body.contains("\"snapshot\":null")
            });
            assert_eq!(node.http("PUT /meta/seat", "4").0, 200);
        }
        assert_eq!(node.stop_with(Signal::TERM).0, Some(0));

        // Copy back. The target must be a new directory.
        let (code, _, err) = run_log_copy(&[url, &data_directory, "system", "--as", &id]);
        assert!(code == 1 && err.contains("has logs already"), "{err}");

        let new = free_address();
        let back = root.path().join(&new).to_string_lossy().into_owned();
        let (code, out, err) = run_log_copy(&[url, &back, "system", "--as", &new]);
        assert!(code == 0 && out.contains("digest"), "{out}{err}");
        let mut node = start_node(root.path(), &new, &DISABLED_ROLES);
        // The second round checks that the copied log also survives a crash.
        for _ in 0..2 {
            node.wait_for_ready();
            assert_eq!(node.http("GET /meta/owner", ""), (200, "Bob".into()));
            let seat = if with_snapshot { "4" } else { "3" };
            assert_eq!(node.http("GET /meta/seat", ""), (200, seat.into()));
            assert_eq!(node.http("PUT /meta/more", "x").0, 200);
            node.kill();
            node.restart();
        }
    }
}

/// Copying a cluster's log requires the data directories of a majority, because a single node may
/// lack acknowledged entries.
fn check_cluster_log_copy(url: &str) {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let arguments = [&["--peers", &peers], &DISABLED_ROLES[..]].concat();
    let nodes: Vec<Node> = ids
        .iter()
        .map(|id| start_node(root.path(), id, &arguments))
        .collect();
    nodes.iter().for_each(Node::wait_for_ready);

    let accepts_write = |node: &Node| node.http("PUT /meta/owner", "Ann").0 == 200;
    eventually("a leader", || nodes.iter().any(accepts_write));
    for node in nodes {
        assert_eq!(node.stop_with(Signal::TERM).0, Some(0));
    }

    // One of three directories is not enough, but two are.
    let path = |id: &String| root.path().join(id).to_string_lossy().into_owned();
    let (code, _, err) = run_log_copy(&[&path(&ids[0]), url, "system"]);
    assert!(
        code == 1 && err.contains("data directories of a majority"),
        "{err}"
    );

    let two_directories = format!("{},{}", path(&ids[0]), path(&ids[2]));
    let (code, out, err) = run_log_copy(&[&two_directories, url]);
    assert!(code == 0 && out.lines().count() == 1, "{out}{err}");

    // Copying back fails for an unknown log, and works when no log is named.
    let (code, out, err) = run_log_copy(&[
        url,
        &path(&"127.0.0.1:1".into()),
        "nothing",
        "--as",
        "127.0.0.1:1",
    ]);
    assert!(
        code == 1 && err.contains("does not exist in the source store"),
        "{out}{err}"
    );
    let (code, out, err) =
        run_log_copy(&[url, &path(&"127.0.0.1:1".into()), "--as", "127.0.0.1:1"]);
    assert!(code == 0 && out.lines().count() == 1, "{out}{err}");

    let id = free_address();
    let node = start_node(
        root.path(),
        &id,
        &[&["--log", url], &DISABLED_ROLES[..]].concat(),
    );
    node.wait_for_ready();
    assert_eq!(node.http("GET /meta/owner", ""), (200, "Ann".into()));
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn logs_move_between_disks_and_etcd() {
    let etcd = Etcd::start(&[]);
    let [one, two, three] = ["one", "two", "three"].map(|name| format!("{}-{name}", etcd.url()));
    check_log_round_trip([&one, &two]);
    check_cluster_log_copy(&three);
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn logs_move_between_disks_and_postgres() {
    let postgres = Postgres::start("");
    let [one, two, three] =
        ["one", "two", "three"].map(|name| format!("{}&schema={name}", postgres.url()));
    check_log_round_trip([&one, &two]);
    check_cluster_log_copy(&three);
}

/// Fills etcd's quota under three nodes. Writes are rejected with a disk-full error, reads
/// continue, and no acknowledged write is lost.
#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn full_etcd_rejects_writes_and_loses_no_data() {
    let mut etcd = Etcd::start(&["--quota-backend-bytes", "6000000"]);
    let root = tempfile::tempdir().unwrap();
    let nodes = start_three_nodes(root.path(), &etcd.url());
    nodes.iter().for_each(Node::wait_for_ready);

    let value = |number: usize| format!("{number} ").repeat(15_000);
    let put = |owner_index: usize, number: usize| {
        let request = format!("PUT /meta/key-{number}");
        nodes[owner_index].http(&request, &value(number))
    };

    // Write until etcd's quota is exhausted.
    let mut stored = 0;
    let mut redirected = 0;
    let (owner_index, rejection) = loop {
        let owner_index = wait_for_owner(&nodes, None);
        match put(owner_index, stored) {
            (200, _) => stored += 1,
            // The lease has expired on a busy host, and the write was not applied.
            (421, _) => redirected += 1,
            other => break (owner_index, other),
        }
        assert!(stored < 900 && redirected < 20);
    };

    println!("{stored} writes, then {rejection:?}");
    assert!(
        rejection.0 == 507 && rejection.1.contains("the disk is full"),
        "{rejection:?}"
    );

    let assert_stored = |stored: usize| {
        for node in &nodes {
            for number in 0..stored {
                let read =
                    node.wait_for_response(&format!("GET /meta/key-{number}"), "", |code, _| {
                        code != 503
                    });
                assert_eq!(read, value(number), "{} key {number}", node.id);
            }
        }
    };
    assert_stored(stored);

    // While the store is full, the owner cannot renew its lease and no other node can take over, so
    // the owner keeps the log.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(wait_for_owner(&nodes, None), owner_index);
    // The node retries periodically, and may not report the store as full between attempts.
    let status_after_write = || {
        let index = wait_for_owner(&nodes, None);
        let _ = put(index, stored);
        nodes[index].cli(&["log", "status"])
    };
    eventually_value(status_after_write, |(code, stdout, _)| {
        *code == 0 && stdout.contains("system: the log store is full")
    });

    // Writes resume after the operator has raised the quota and cleared etcd's alarm.
    etcd.kill();
    etcd.arguments = vec!["--quota-backend-bytes".into(), "60000000".into()];
    etcd.launch();
    etcd.etcdctl(&["alarm", "disarm"]);
    eventually_value(
        || put(wait_for_owner(&nodes, None), stored),
        |response| response.0 == 200,
    );
    assert_stored(stored + 1);
}

/// Log ownership is spread over the nodes, and is spread again after a node restarts.
#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn logs_are_spread_over_nodes() {
    let etcd = Etcd::start(&[]);
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let url = etcd.url();
    let mut nodes: Vec<Node> = Vec::new();

    for id in &ids {
        let config = root.path().join(format!("{id}.toml"));
        let text = format!(
            "[engine]\nlease_ms = 1000\n[saga]\nlogs = 12\nlisten = \"{}\"\n",
            free_address()
        );
        fs::write(&config, text).unwrap();
        let arguments = [
            "--log",
            &url,
            "--peers",
            &peers,
            "--no-registry",
            "--no-tx",
            "--no-config",
            "--no-job",
            "--no-quota",
            "--no-metrics",
            "--config",
        ];
        let config = config.to_string_lossy();
        nodes.push(start_node(
            root.path(),
            id,
            &[&arguments[..], &[&config]].concat(),
        ));
        // The first node initially owns all logs.
        nodes[nodes.len() - 1].wait_for_ready();
    }

    let owned_counts = |nodes: &[Node]| -> Vec<usize> {
        let owned_count = |node: &Node| {
            node.http("GET /log", "")
                .1
                .matches("\"leading\":true")
                .count()
        };
        nodes.iter().map(owned_count).collect()
    };
    // There are 12 saga logs and the system log.
    let wait_for_owners = |nodes: &[Node], is_expected: &dyn Fn(&[usize]) -> bool| {
        eventually_value(
            || owned_counts(nodes),
            |counts| counts.iter().sum::<usize>() == 13 && is_expected(counts),
        )
    };

    println!("of 13 logs nodes own {:?}", owned_counts(&nodes));
    // The preferred owner depends on the log's name and the nodes' addresses, so one of the three
    // nodes may own no log.
    let spread = wait_for_owners(&nodes, &|owned_counts| {
        owned_counts[1] + owned_counts[2] > 0
    });
    println!("then {spread:?}");

    // A node that was down for longer than the lease gets logs back after its restart.
    let other = if spread[1] > 0 { 1 } else { 2 };
    nodes[other].kill();
    std::thread::sleep(Duration::from_secs(3));
    nodes[other].restart();
    println!(
        "and at last {:?}",
        wait_for_owners(&nodes, &|owned_counts| owned_counts[other] > 0)
    );
}

/// A node that reads an edited or deleted block reports the block's number and exits without
/// appending.
#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn edited_or_deleted_block_makes_the_node_exit() {
    let etcd = Etcd::start(&[]);
    let postgres = Postgres::start("");
    let sql = |statement: &str| {
        postgres.run_sql(&statement.replace("THERE", "WHERE log = 'system' AND number = 3"))
    };

    // Each case has a store, a way to damage block 3 in it, and the expected error.
    type Damage<'a> = Box<dyn Fn() + 'a>;
    let damages: [(String, Damage<'_>, &str); 3] = [
        (
            format!("{}&schema=edited", postgres.url()),
            Box::new(|| {
                drop(sql(
                    "UPDATE edited.block SET data = set_byte(data, 60, 7) THERE",
                ))
            }),
            "block 3: corrupt block: stored checksum",
        ),
        (
            format!("{}&schema=missing", postgres.url()),
            Box::new(|| drop(sql("DELETE FROM missing.block THERE"))),
            "block 3",
        ),
        (
            etcd.url(),
            Box::new(|| {
                let keys = etcd.etcdctl(&["get", "--prefix", "--keys-only", "test/system/block/"]);
                let key = keys.lines().filter(|key| !key.is_empty()).nth(3).unwrap();
                etcd.etcdctl(&["put", key, "something else"]);
            }),
            "block 3: invalid magic bytes",
        ),
    ];

    for (index, (url, damage, expected)) in damages.into_iter().enumerate() {
        let root = tempfile::tempdir().unwrap();
        let id = free_address();
        let arguments = [&["--log", &url], &DISABLED_ROLES[..]].concat();
        let node = start_node(root.path(), &id, &arguments);
        node.wait_for_ready();
        for number in 0..6 {
            assert_eq!(node.http(&format!("PUT /meta/key-{number}"), "x").0, 200);
        }
        assert_eq!(node.stop_with(Signal::TERM).0, Some(0));

        damage();
        let run_until_exit = |arguments: &[&str]| {
            let ended = diwan()
                .args(["server", "--node", &id, "--admin", &free_address()])
                .args(["--data", &root.path().join(&id).to_string_lossy()])
                .args(arguments)
                .args(DISABLED_ROLES)
                .output();
            let (code, _, err) = decode_output(ended.unwrap());
            (code, err)
        };

        let (code, err) = run_until_exit(&["--log", &url]);
        assert!(code != 0 && err.contains(expected), "{url}: {code} {err}");

        // A copy also reports the block, and a node rejects the incomplete copy.
        let incomplete_copy = format!("{}-copy-{}", etcd.url(), index);
        let (code, _, err) = run_log_copy(&[&url, &incomplete_copy, "system"]);
        assert!(code == 1 && err.contains("block 3"), "{err}");
        let (code, err) = run_until_exit(&["--log", &incomplete_copy]);
        assert!(code != 0 && err.contains("incomplete copy"), "{code} {err}");
    }
}

/// A node exits with an error if the external store is unreachable or unsupported.
#[test]
fn unreachable_or_unsupported_external_store_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let unreachable = free_address();
    let node = free_address();

    for (url, code, expected) in [
        (
            format!("etcd://{unreachable}/x"),
            9,
            "request to the external log store failed: ",
        ),
        (
            format!("postgres://u:secret@{unreachable}/x?sslmode=disable"),
            9,
            "cannot connect",
        ),
        ("etcd:///x".to_owned(), 2, "no host"),
        (
            "mysql://localhost/x".to_owned(),
            2,
            "etcd://, etcds:// or postgres://",
        ),
    ] {
        let data = root.path().join("node");
        let output = diwan()
            .args(["server", "--node", &node, "--admin", &free_address()])
            .args(["--data", &data.to_string_lossy(), "--log", &url])
            .output();

        let (actual_code, _, err) = decode_output(output.unwrap());
        assert!(
            actual_code == code && err.contains(expected),
            "{url}: {actual_code} {err}"
        );
        assert!(!err.contains("secret"), "{err}");
    }
}

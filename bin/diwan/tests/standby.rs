//! A standby site: its copy, a planned switchover and a forced takeover.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use diwan_testkit::{
    Cluster, Node, NodeBuilder, Signal, eventually, eventually_value, free_host, raw_http_request,
};
use diwan_wire_rocketmq::codes::request::GET_BROKER_CLUSTER_INFO;
use serde_json::{Value, json};

use crate::cluster::{ITEM, put_config};
use crate::mq_federation::write_secret_file;
use crate::support::remoting::Client;
use crate::support::{disable_roles_except, diwan, node_builder};
use crate::tx::SeataClient;

fn site_node(roles: &[&str]) -> NodeBuilder {
    node_builder()
        .stable_leader()
        .args(disable_roles_except(roles))
        .env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", 0)
        .env("DIWAN__MQ__OPEN", true)
}

fn start_empty_node(root: &Path, host: &str, roles: &[&str]) -> Node {
    let builder = site_node(roles).args(["--join"]);
    builder.start_on_host(&root.join(host), host)
}

fn add_standbys<const N: usize>(root: &Path, member: &Node, roles: &[&str]) -> [Node; N] {
    let standbys = [(); N].map(|()| start_empty_node(root, &free_host(), roles));
    for standby in &standbys {
        member.cli_ok(&["cluster", "add", "--standby", &standby.id]);
        standby.wait_for_ready();
    }

    wait_for_healthy_standbys(member, N);
    for standby in &standbys {
        wait_for_copy(standby);
    }
    standbys
}

#[track_caller]
fn wait_for_healthy_standbys(node: &Node, count: usize) -> Value {
    node.wait_for_json("/cluster", |status| {
        status["troubles"] == json!([])
            && status["standbys"].as_array().map_or(0, Vec::len) == count
    })
}

#[track_caller]
fn assert_content(node: &Node, path: &str, expected: &str) {
    let item = node.get(path);
    assert_eq!(item["live"]["content"], expected, "{item}");
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since_epoch.as_millis() as u64
}

/// Waits until `standby` reports that it has every write that was acknowledged before the call.
fn wait_for_copy(standby: &Node) -> u64 {
    let started_ms = now_ms();
    eventually("a current copy", || {
        let before_request_ms = now_ms();
        let status = standby.get("/cluster");
        let rows = status["standbys"].as_array().unwrap();
        let own_row = rows.iter().find(|row| row["node"] == standby.id).unwrap();
        let lag_ms = own_row["lag_ms"].as_u64();
        lag_ms.is_some_and(|lag_ms| before_request_ms - lag_ms > started_ms)
    });
    started_ms
}

/// Returns what `node` sends to RocketMQ, Nacos, SOFARegistry and Seata clients as server lists.
fn server_lists(node: &Node) -> Vec<String> {
    let mut client = Client(TcpStream::connect((&*node.host, 9876)).unwrap());
    let (_, brokers) = client.call(GET_BROKER_CLUSTER_INFO, &[], b"");

    let get = |port: u16, path: &str| {
        let address = format!("{}:{port}", node.host);
        let response = raw_http_request(&address, &format!("GET {path}"), "", "");
        response.unwrap_or_default().1
    };
    vec![
        String::from_utf8(brokers).unwrap(),
        get(8848, "/nacos/serverlist"),
        get(9603, "/api/servers/query"),
        get(7091, "/metadata/v1/cluster?group=default"),
        get(
            8848,
            "/nacos/v1/ns/instance/list?serviceName=seata-server&groupName=SEATA_GROUP",
        ),
    ]
}

#[track_caller]
fn wait_for_routes(voters: &[Node], standbys: &[Node]) {
    let lists_node = |list: &str, node: &Node| {
        let mut words = list.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        words.any(|word| word == node.host)
    };
    let has_only_voters = |list: &String| {
        voters.iter().all(|voter| lists_node(list, voter))
            && !standbys.iter().any(|standby| lists_node(list, standby))
    };

    eventually_value(
        || server_lists(&voters[0]),
        |lists| lists.iter().all(has_only_voters),
    );
}

#[test]
fn switchover_under_load_moves_the_routes_and_loses_no_write() {
    const ROLES: &[&str] = &["config", "registry", "tx", "mq"];
    let root = tempfile::tempdir().unwrap();
    let main_site = Cluster::start(root.path(), 2, |_| site_node(ROLES));
    main_site.iter().for_each(Node::wait_for_groups);
    let standbys = add_standbys::<2>(root.path(), &main_site[0], ROLES);
    wait_for_routes(&main_site, &standbys);

    let (code, _, error) = standbys[0].cli(&["cluster", "takeover", "--accept-loss"]);
    assert!(code == 1 && error.contains("cluster switchover"), "{error}");

    let item = |number: usize| format!("/config/v1/items/public/DEFAULT_GROUP/item-{number}");
    let is_done = AtomicBool::new(false);
    let (switchover, acknowledged) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let numbers = (0..).take_while(|_| !is_done.load(Relaxed));
            Vec::from_iter(numbers.filter(|number| {
                let request = format!("PUT {}", item(*number));
                main_site[0].http(&request, r#"{"content":"kept"}"#).0 == 200
            }))
        });
        let switchover = standbys[0].cli(&["cluster", "switchover"]);
        is_done.store(true, Relaxed);
        (switchover, writer.join().unwrap())
    });
    assert_eq!(switchover.0, 0, "{switchover:?}");

    wait_for_routes(&standbys, &main_site);
    wait_for_healthy_standbys(&standbys[1], 2);
    let repetition = standbys[0].cli_ok(&["cluster", "switchover"]);
    assert!(!repetition.contains(" changed"), "{repetition}");

    // The new main site needs nothing from the old one.
    drop(main_site);
    put_config(&standbys[0], "after");
    assert!(!acknowledged.is_empty());
    for number in acknowledged {
        assert_content(&standbys[1], &item(number), "kept");
    }
}

#[test]
fn stopped_standby_is_reported_and_does_not_stop_writes() {
    const ROLES: &[&str] = &["config"];
    let root = tempfile::tempdir().unwrap();
    let main_site = Cluster::start(root.path(), 1, |_| site_node(ROLES));
    main_site.iter().for_each(Node::wait_for_groups);
    let member = &main_site[0];

    // The first release is only in the archive when the standby starts from a snapshot.
    for number in 0..30 {
        put_config(member, &format!("release-{number}"));
    }
    member.wait_for_ok("POST /raft/config/snapshot", "");
    let [mut standby] = add_standbys(root.path(), member, ROLES);
    standby.wait_for_text(&format!("GET {ITEM}/releases/1"), "release-0");

    standby.signal(Signal::STOP);
    put_config(member, "without the standby");
    member.wait_for_json("/cluster", |status| {
        let standby = &status["standbys"][0];
        standby["alive"] == false && standby["lag_ms"].as_u64() > Some(3_000)
    });
    let printed = member.cli_ok(&["cluster", "status"]);
    assert!(
        printed.starts_with("Degraded") && printed.contains("STANDBY"),
        "{printed}"
    );
    member.wait_for_text("GET /metrics", "diwan_standby_lag_seconds{standby=");

    // A switchover would apply the standby's shorter retention to both sites.
    let mut program = diwan();
    program.env("DIWAN__ARCHIVE__KEEP_HOURS", "1");
    standby.restart_with(program);
    member.wait_for_text("GET /cluster", "archive.keep_hours");
    eventually_value(
        || standby.cli(&["cluster", "switchover"]),
        |(code, _, error)| *code == 1 && error.contains("archive.keep_hours"),
    );

    let mut program = diwan();
    program.env("DIWAN__CONFIG__ENABLED", "false");
    standby.restart_with(program);
    member.wait_for_text("GET /cluster", "has no copy of config");

    let absent = format!("{}:8701", free_host());
    for (node, cause) in [(&absent, "unreachable"), (&member.id, "is a voter")] {
        let (code, output, _) = member.cli(&["cluster", "add", "--standby", node, "--wait", "1s"]);
        assert!(code == 1 && output.contains(cause), "{output}");
    }

    // A group that lacks the old standby must not make its successor a voter.
    let removal = format!("POST /raft/config/remove-learners?peers={}", standby.id);
    member.wait_for_ok(&removal, "");

    let successor = start_empty_node(root.path(), &free_host(), ROLES);
    member.cli_ok(&["cluster", "replace", &standby.id, &successor.id]);
    let status = wait_for_healthy_standbys(member, 1);
    assert_eq!(status["standbys"][0]["node"], successor.id);
    for group in status["groups"].as_array().unwrap() {
        assert_eq!(group["voters"], json!([member.id]), "{group}");
    }

    member.cli_ok(&["cluster", "remove", &successor.id]);
    wait_for_healthy_standbys(member, 0);
}

/// Starts a saga whose participant accepts the connection and never responds.
fn start_unfinished_saga(node: &Node, participant: &TcpListener) {
    let service = format!("http://{}", participant.local_addr().unwrap());
    let step = json!({ "Type": "ServiceTask", "ServiceName": service, "ServiceMethod": "/pay" });
    let definition = json!({ "Name": "order", "StartState": "Pay", "States": { "Pay": step } });
    node.wait_for_ok("POST /saga/v1/machines", &definition.to_string());
    node.wait_for_ok(
        "POST /saga/v1/sagas",
        r#"{"id":"order-1","machine":"order"}"#,
    );
}

fn begin_transaction(node: &Node) -> String {
    SeataClient::connect(&format!("{}:8091", node.host)).begin("transfer")
}

fn transaction_id(xid: &str) -> i64 {
    xid.rsplit(':').next().unwrap().parse().unwrap()
}

#[test]
fn takeover_keeps_the_most_complete_copy_and_the_old_site_returns_as_the_standby() {
    const ROLES: &[&str] = &["config", "tx", "saga"];
    let root = tempfile::tempdir().unwrap();
    let mut main_site = Cluster::start(root.path(), 1, |_| site_node(ROLES));
    main_site.iter().for_each(Node::wait_for_groups);
    let old = &mut main_site[0];
    let mut standbys = add_standbys::<3>(root.path(), old, ROLES);

    // Only one of the three standbys receives these writes, and none receives the last ones.
    standbys[..2].iter_mut().for_each(Node::kill);
    put_config(old, "copied");
    let open_xid = begin_transaction(old);
    let participant = TcpListener::bind("127.0.0.1:0").unwrap();
    start_unfinished_saga(old, &participant);
    let copied_ms = wait_for_copy(&standbys[2]);
    eventually("the standby to save its progress", || {
        let file = fs::read_to_string(standbys[2].data.join("standby")).unwrap_or_default();
        let saved_ms = file.lines().nth(1).and_then(|line| line.parse().ok());
        saved_ms >= Some(copied_ms)
    });

    standbys[2].kill();
    let cut_off_ms = now_ms();
    put_config(old, "lost");
    let lost_xid = begin_transaction(old);
    old.kill();

    standbys.iter_mut().for_each(Node::restart);
    let output = standbys[0].cli_ok(&["cluster", "takeover", "--accept-loss", "--json"]);
    let report = &serde_json::from_str::<Value>(&output).unwrap()["takeover"];
    let complete_until_ms = report["complete_until_ms"].as_u64().unwrap();
    assert!(
        (copied_ms..=cut_off_ms).contains(&complete_until_ms),
        "{report}"
    );
    assert_eq!(report["transactions"][0]["id"], open_xid, "{report}");
    assert_eq!(report["sagas"][0]["id"], "order-1", "{report}");
    assert_eq!(report["warnings"], json!([]));

    let new = &standbys[0];
    assert_eq!(wait_for_healthy_standbys(new, 0)["may_fail"], 1);
    assert_content(new, ITEM, "copied");
    assert!(transaction_id(&begin_transaction(new)) > transaction_id(&lost_xid));

    old.restart();
    old.wait_for_text("GET /readyz", "a forced recovery started epoch 1");
    let (code, output, _) = new.cli(&["cluster", "add", "--standby", &old.id]);
    assert!(code == 1 && output.contains("diwan backup"), "{output}");

    let saved = root.path().join("old-site.diwan");
    old.cli_ok(&["backup", "--local", saved.to_str().unwrap()]);
    old.kill();
    fs::remove_dir_all(&old.data).unwrap();
    *old = start_empty_node(root.path(), &old.host.clone(), ROLES);
    new.cli_ok(&["cluster", "add", "--standby", &old.id]);
    wait_for_healthy_standbys(new, 1);
    old.wait_for_ready();
    assert_content(old, ITEM, "copied");

    // The backup has the write that only the old site had.
    let host = free_host();
    let data = root.path().join(&host);
    let arguments = [saved.to_str().unwrap(), "--data", data.to_str().unwrap()];
    let node_name = format!("{host}:8701");
    let restore = diwan()
        .arg("restore")
        .args(arguments)
        .args(["--node", &node_name])
        .output();
    assert!(restore.unwrap().status.success());
    let copy = site_node(ROLES).start_on_host(&data, &host);
    copy.wait_for_ready();
    assert_content(&copy, ITEM, "lost");
}

#[test]
fn recovery_on_the_last_voter_keeps_the_newer_data_of_its_standby() {
    const ROLES: &[&str] = &["config"];
    let root = tempfile::tempdir().unwrap();
    let mut main_site = Cluster::start(root.path(), 3, |_| site_node(ROLES));
    main_site.iter().for_each(Node::wait_for_groups);
    let [standby] = add_standbys(root.path(), &main_site[0], ROLES);
    let (survivor, lost) = main_site.split_first_mut().unwrap();

    survivor.kill();
    put_config(&lost[0], "newer");
    wait_for_copy(&standby);
    lost.iter_mut().for_each(Node::kill);
    survivor.restart();

    survivor.cli_ok(&["cluster", "recover", "--accept-loss"]);
    let status = wait_for_healthy_standbys(survivor, 1);
    assert_eq!(status["groups"][0]["voters"], json!([survivor.id]));
    assert_content(survivor, ITEM, "newer");
}

#[test]
fn interrupted_takeover_is_finished_by_repeating_it() {
    const ROLES: &[&str] = &["config"];
    let root = tempfile::tempdir().unwrap();
    let main_site = Cluster::start(root.path(), 1, |_| site_node(ROLES));
    main_site[0].wait_for_groups();
    let [mut first, mut second] = add_standbys(root.path(), &main_site[0], ROLES);
    second.kill();
    put_config(&main_site[0], "copied");
    let copied_ms = wait_for_copy(&first);
    drop(main_site);
    let lost_ms = now_ms();
    second.restart();

    // The crash comes while a group has only its temporary voter, unless the takeover is faster.
    let takeover = ["cluster", "takeover", "--accept-loss"];
    let mut command = diwan();
    let mut interrupted = command
        .args(takeover)
        .args(["--admin", &first.admin])
        .spawn()
        .unwrap();
    first.wait_for_log("membership was reset manually", 1);
    first.restart();
    interrupted.wait().unwrap();
    first.cli_ok(&takeover);

    let files = fs::read_dir(&first.data)
        .unwrap()
        .map(|file| file.unwrap().path());
    let is_report = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "json");
    let report = fs::read(files.filter(is_report).max().unwrap()).unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    let complete_until_ms = report["complete_until_ms"].as_u64().unwrap();
    assert!(
        (copied_ms..=lost_ms).contains(&complete_until_ms),
        "{report}"
    );

    let status = wait_for_healthy_standbys(&second, 0);
    assert_eq!(status["nodes"].as_array().unwrap().len(), 2, "{status}");
    assert_content(&second, ITEM, "copied");
}

#[test]
fn takeover_reports_a_missing_role_and_rejects_a_main_site_with_another_token() {
    const ROLES: &[&str] = &["config"];
    let root = tempfile::tempdir().unwrap();
    let old_token = write_secret_file(root.path(), "old", "the-old-secret-0123456789");
    let new_token = write_secret_file(root.path(), "new", "the-new-secret-0123456789");
    let start = |host: &str, builder: NodeBuilder, token: &str| {
        let builder = builder.env("DIWAN__CLUSTER__TOKEN_FILE", token);
        builder.start_on_host(&root.path().join(host), host)
    };

    let host = free_host();
    let voter = start(&host, site_node(ROLES), &old_token);
    let standby = start(&free_host(), site_node(ROLES).args(["--join"]), &old_token);
    voter.wait_for_groups();
    voter.cli_ok(&["cluster", "add", "--standby", &standby.id]);
    wait_for_healthy_standbys(&voter, 1);
    drop(voter);

    // The copy lacks the new role's log, so it must not count as complete.
    let changed = || site_node(&["config", "tx"]).env("DIWAN__ARCHIVE__KEEP_HOURS", 9);
    let voter = start(&host, changed(), &old_token);
    standby.wait_for_text("GET /cluster", "has no copy of tx");
    standby.wait_for_json("/cluster", |status| {
        status["standbys"][0]["lag_ms"].as_u64() > Some(3_000)
    });
    let uncopied_ms = now_ms();
    begin_transaction(&voter);
    drop(voter);

    let voter = start(&host, changed(), &new_token);
    standby.wait_for_log("the cluster tokens differ", 1);
    let takeover = ["cluster", "takeover", "--accept-loss", "--json"];
    let (code, output, error) = standby.cli(&takeover);
    assert!(
        code == 1 && error.contains("cluster token"),
        "{output}{error}"
    );
    drop(voter);

    let output = eventually_value(|| standby.cli(&takeover), |(code, ..)| *code == 0).1;
    let report = &serde_json::from_str::<Value>(&output).unwrap()["takeover"];
    assert!(
        report["complete_until_ms"].as_u64() < Some(uncopied_ms - 2_000),
        "{report}"
    );
    assert!(
        report["warnings"]
            .to_string()
            .contains("archive.keep_hours"),
        "{report}"
    );
}

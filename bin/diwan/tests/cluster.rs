//! Tests of `diwan cluster`: adding, removing and replacing nodes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use diwan_testkit::{Node, NodeBuilder, Signal, decode_output, eventually_value, free_host};

use crate::support::{diwan, node_builder, start_on_host, start_on_host_at, start_on_host_with};

/// Path of a configuration, which can be written through any member.
pub(crate) const ITEM: &str = "/config/v1/items/public/DEFAULT_GROUP/limit";

/// Starts a node that keeps its leadership on a busy host, so that its changes of members complete.
fn start_stable_leader(root: &Path, host: &str, arguments: &[&str]) -> Node {
    let builder = node_builder().stable_leader().args(arguments);
    builder.start_on_host(&root.join(host), host)
}

#[test]
fn nodes_can_be_added_replaced_and_removed() {
    let root = tempfile::tempdir().unwrap();
    let start = |host: &str, arguments: &[&str]| start_stable_leader(root.path(), host, arguments);
    let first = start(&free_host(), &[]);
    first.wait_for_roles();
    assert!(
        first
            .cli_ok(&["cluster", "status"])
            .contains("Healthy: single node")
    );
    first.wait_for_ok("PUT /meta/owner", "Ann");

    // Grow to three nodes.
    let join = |host: &str| start(host, &["--join"]);
    let mut others = [join(&free_host()), join(&free_host())];
    for other in &others {
        check_node_is_added(&first, other);
    }

    // The status must also be correct after the groups have become quiescent.
    first.wait_for_text("GET /raft/system", "\"silent\":true");
    std::thread::sleep(Duration::from_millis(500));
    let status = others[1].cli_ok(&["cluster", "status"]);
    assert!(
        status.starts_with("Healthy: tolerates 1 node failure\n"),
        "{status}"
    );
    let names = [
        "system", "tx", "saga", "registry", "config", "job", "quota", "metrics", "mq",
    ];
    assert!(names.iter().all(|group| status.contains(group)), "{status}");

    // A member of a multi-node cluster cannot be renamed.
    let lost = others[0].id.clone();
    others[0].kill();
    let mut moved = start_on_host_at(&others[0].data, &free_host(), &[]);
    assert_eq!(moved.wait_for_exit().code(), Some(4), "{}", moved.log());
    assert!(moved.log().contains(&lost), "{}", moved.log());
    let mut renamed = start_on_host_at(&others[0].data, &free_host(), &["--rename"]);
    assert_eq!(renamed.wait_for_exit().code(), Some(4), "{}", renamed.log());
    assert!(
        renamed
            .log()
            .contains("only the sole member of a cluster can be renamed"),
        "{}",
        renamed.log()
    );

    let status = eventually_value(
        || first.cli_ok(&["cluster", "status"]),
        |status| status.contains(&format!("{lost} is unreachable")),
    );
    assert!(
        status.starts_with("Degraded: tolerates no node failure\n"),
        "{status}"
    );

    // With one node down, removing a live one would lose the majority. The attempt is audited.
    let (code, out, _) = first.cli(&["cluster", "remove", &others[1].id]);
    assert!(
        code == 1 && out.contains("would not form a majority"),
        "{out}"
    );
    assert!(
        first
            .cli_ok(&["audit", "/cluster/remove"])
            .contains(" 409 ")
    );

    // Replace the lost node. The new one receives the existing data.
    let fourth = join(&free_host());
    fourth.wait_for_ok("GET /livez", "");
    let (code, out, err) = first.cli(&["cluster", "replace", "127.0.0.1:1", &fourth.id]);
    assert!(code == 1 && (out + &err).contains("is not a member of the cluster"));
    let (_, _, error) = first.cli(&["cluster", "replace", &lost, &lost]);
    assert!(error.contains("cannot replace itself"), "{error}");
    first.cli_ok(&["cluster", "replace", &lost, &fourth.id]);
    fourth.wait_for_roles();
    assert_eq!(fourth.wait_for_ok("GET /meta/owner", ""), "Ann");

    let status = first.cli_ok(&["cluster", "status"]);
    assert!(
        status.starts_with("Healthy: tolerates 1 node failure\n") && !status.contains(&lost),
        "{status}"
    );

    check_node_is_removed(&first, &fourth, &lost);

    // Without a majority, the status still reports which node is unreachable.
    others[1].kill();
    let status = eventually_value(
        || first.cli_ok(&["cluster", "status"]),
        |status| status.starts_with("Unavailable: some groups do not work"),
    );
    let missing = format!("{} is unreachable", others[1].id);
    assert!(status.contains(&missing), "{status}");
}

/// Adds `joining`, which was started with `--join`, to the cluster of `member`.
fn check_node_is_added(member: &Node, joining: &Node) {
    // Until it is a member, the node rejects commands that need the cluster.
    joining.wait_for_ok("GET /livez", "");
    for command in [&["backup", "-"][..], &["cluster", "add", "127.0.0.1:1"]] {
        assert_eq!(joining.cli(command).0, 1, "{command:?}");
    }

    // Adding is idempotent.
    let added = member.cli_ok(&["cluster", "add", &joining.id]);
    assert!(!added.contains("unchanged"), "{added}");
    let again = member.cli_ok(&["cluster", "add", &joining.id]);
    assert!(!again.contains(" changed"), "{again}");
    joining.wait_for_roles();
}

/// Removes `leaving` from the cluster of `member`, and then tries changes that cannot take effect.
/// `lost` is the ID of a node that is not running.
fn check_node_is_removed(member: &Node, leaving: &Node, lost: &str) {
    member.cli_ok(&["cluster", "remove", &leaving.id]);
    assert_eq!(leaving.cli(&["backup", "-"]).0, 1);
    eventually_value(
        || leaving.cli(&["cluster", "remove", &leaving.id]),
        |(code, output, _)| *code == 1 && output.contains("this node has left the group"),
    );

    let (code, out, _) = member.cli(&["cluster", "add", lost, "--wait", "0"]);
    assert!(code == 1 && out.contains("not connected"), "{out}");
    let again = member.cli_ok(&["cluster", "remove", &leaving.id]);
    assert!(again.contains("is not a member of the cluster"), "{again}");
    let (code, _, error) = member.cli(&["cluster", "add", "host:port"]);
    assert!(
        code == 2 && error.contains("invalid peer ID"),
        "{code} {error}"
    );
}

#[test]
fn node_with_a_duplicate_name_does_not_start() {
    let root = tempfile::tempdir().unwrap();
    let first = start_on_host(root.path(), &free_host(), &[]);
    first.wait_for_roles();

    let host = free_host();
    let mut duplicate = diwan();
    duplicate.env("DIWAN__LISTEN", format!("{host}:8701"));
    duplicate.args(["server", "--host", &host]);
    duplicate.args(["--node", &first.id, "--lifeline", "--data"]);

    let (code, _, error) = decode_output(duplicate.arg(root.path().join("twin")).output().unwrap());
    assert_eq!(code, 8, "{error}");
    let expected = format!("{}: another running node already has this name", first.id);
    assert!(error.contains(&expected), "{error}");
}

/// Sets the content of [`ITEM`].
#[track_caller]
pub(crate) fn put_config(node: &Node, content: &str) {
    let body = serde_json::json!({ "content": content });
    node.wait_for_ok(&format!("PUT {ITEM}"), &body.to_string());
}

/// Bootstraps a cluster of three nodes. Returns the nodes and a function that starts another node
/// with these peers.
pub(crate) fn start_three_nodes(root: &Path) -> ([Node; 3], impl Fn(&Path, &str) -> Node) {
    let hosts = [(); 3].map(|()| free_host());
    let peers = hosts.clone().map(|host| host + ":8701").join(",");
    let start = move |data: &Path, host: &str| start_on_host_at(data, host, &["--peers", &peers]);
    let nodes = hosts.map(|host| start(&root.join(&host), &host));
    nodes.iter().for_each(Node::wait_for_groups);
    nodes.iter().for_each(Node::wait_for_roles);
    (nodes, start)
}

#[test]
fn emptied_node_does_not_elect_a_member_that_lacks_a_write() {
    let root = tempfile::tempdir().unwrap();
    let ([mut keeper, mut loser, mut lagging], start) = start_three_nodes(root.path());

    lagging.kill();
    keeper.wait_for_ok(&format!("PUT {ITEM}"), r#"{"content":"precious"}"#);
    keeper.kill();
    loser.kill();

    let empty = start(&root.path().join("empty"), &loser.host);
    let lagging = start(&lagging.data, &lagging.host);
    empty.wait_for_log("does not vote for", 9);

    let _keeper = start(&keeper.data, &keeper.host);
    for node in [&lagging, &empty] {
        assert!(
            node.wait_for_ok(&format!("GET {ITEM}"), "")
                .contains("precious")
        );
    }
}

/// Waits until a node has started five pre-votes. A leader or a follower of a leader would not
/// start that many.
#[track_caller]
fn wait_for_failed_elections(node: &Node) {
    let metric_prefix = "diwan_raft_pre_votes_total{group=\"config\"} ";
    let pre_votes = |metrics: &str| {
        metrics
            .split(metric_prefix)
            .nth(1)?
            .lines()
            .next()?
            .parse()
            .ok()
    };
    node.wait_for_response("GET /metrics", "", |_, metrics| {
        pre_votes(metrics) >= Some(5_u32)
    });
}

#[test]
fn catching_up_node_is_unready_and_does_not_elect_a_lagging_member() {
    let root = tempfile::tempdir().unwrap();
    let ([mut keeper, mut loser, mut lagging], start) = start_three_nodes(root.path());
    // Commit a large value that only `keeper` and `loser` have.
    lagging.kill();
    let precious = format!(r#"{{"content":"{}"}}"#, "precious".repeat(100_000));
    keeper.wait_for_ok(&format!("PUT {ITEM}"), &precious);
    keeper.wait_for_ok(&format!("GET {ITEM}"), "");
    keeper.kill();
    loser.kill();

    // Restart `keeper` so that it can send the value only as a snapshot, and only very slowly.
    let mut slow = diwan();
    slow.env("DIWAN__LIMITS__SNAPSHOT_BYTES_PER_SECOND", "100");
    slow.env("DIWAN__RAFT__SNAPSHOT_KEEP_ENTRIES", "0");
    // Start a majority so that the write is applied and is included in the snapshot.
    let mut keeper = start_on_host_with(slow, &keeper.data, &keeper.host, &[]);
    let mut loser = start(&loser.data, &loser.host);
    keeper.wait_for_roles();
    keeper.wait_for_ok("POST /raft/config/snapshot", "");

    // `loser` loses its data and comes back as `empty`, which is stuck in the transfer.
    loser.kill();
    let mut lagging = start(&lagging.data, &lagging.host);
    let mut empty = start(&root.path().join("empty"), &loser.host);
    empty.wait_for_text("GET /readyz", "config: catching up: received 0 of");
    let expected = format!("{} is fetching a snapshot", empty.id);
    let status = keeper.wait_for_text("GET /cluster", &expected);
    assert!(
        status.contains("Degraded: tolerates no node failure"),
        "{status}"
    );

    keeper.kill();
    // After a restart, the empty node must still know that it has not caught up.
    lagging.kill();
    empty.kill();
    let empty = start(&empty.data, &empty.host);
    empty.wait_for_ok("GET /livez", "");
    let lagging = start(&lagging.data, &lagging.host);
    // Together the two are a majority, but electing `lagging` would lose the value.
    wait_for_failed_elections(&lagging);
    let _keeper = start(&keeper.data, &keeper.host);
    for node in [&lagging, &empty] {
        node.wait_for_text(&format!("GET {ITEM}"), "precious");
    }
}

#[test]
fn empty_nodes_with_begin_with_all_wait_for_the_restored_node() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [(); 3].map(|()| free_host());
    let names = hosts.clone().map(|host| host + ":8701");

    let start = |builder: NodeBuilder, host: &str| {
        builder
            .env("DIWAN__RAFT__BEGIN_WITH_ALL", "true")
            .args(["--peers", &names.join(",")])
            .start_on_host(&root.path().join(host), host)
    };

    let mut first = start_on_host(root.path(), &hosts[0], &[]);
    first.wait_for_ok(&format!("PUT {ITEM}"), r#"{"content":"precious"}"#);
    let file = root.path().join("backup").display().to_string();
    first.cli_ok(&["backup", &file]);
    first.kill();
    fs::remove_dir_all(&first.data).unwrap();
    let mut restore = diwan();
    restore.args(["restore", &file, "--data"]).arg(&first.data);
    assert_eq!(decode_output(restore.output().unwrap()).0, 0);

    let others = [&hosts[1], &hosts[2]].map(|host| start(node_builder(), host));
    others[0].wait_for_log("cannot connect to a member", 1);
    others.iter().for_each(wait_for_failed_elections);

    let first = start(node_builder().stable_leader(), &hosts[0]);
    first.wait_for_roles();
    for other in &others {
        assert!(!other.log().contains("role=Leader"), "{}", other.log());
        first.cli_ok(&["cluster", "add", &other.id]);
        other.wait_for_text(&format!("GET {ITEM}"), "precious");
    }
}

/// A restarted Kubernetes pod also keeps its name and changes its IP address.
#[test]
#[ignore = "needs user namespaces"]
fn member_rejoins_after_its_ip_address_changes() {
    let root = tempfile::tempdir().unwrap();
    let hosts = root.path().join("hosts");
    let stable_host = free_host();

    let with_hosts_file = || {
        let mut command = Command::new("unshare");
        let inside = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c", inside]);
        command.arg(&hosts).arg(diwan().get_program());
        command
    };

    let move_to = |host: &str| fs::write(&hosts, format!("{host} pod.test\n")).unwrap();
    let before = free_host();
    move_to(&before);
    let peers = format!("{stable_host}:8701,pod.test:8701");
    let data = root.path().join("stays");
    let first = start_on_host_with(with_hosts_file(), &data, &stable_host, &["--peers", &peers]);

    for host in [before, free_host()] {
        move_to(&host);
        let arguments = ["--peers", &peers, "--node", "pod.test:8701"];
        let pod = start_on_host_with(
            with_hosts_file(),
            &root.path().join("pod"),
            &host,
            &arguments,
        );
        pod.wait_for_roles();
        first.wait_for_roles();
    }
    first.wait_for_log("a member's address has changed", 1);
}

#[test]
fn sole_survivor_rejects_backups_until_its_peers_are_reset() {
    let root = tempfile::tempdir().unwrap();
    let (mut nodes, start) = start_three_nodes(root.path());

    let file = root.path().join("backup").display().to_string();
    nodes[0].cli_ok(&["backup", &file]);
    let good = fs::read(&file).unwrap();

    nodes.iter_mut().for_each(Node::kill);
    let last = start(&nodes[0].data, &nodes[0].host);
    last.wait_for_ok("GET /livez", "");
    let (code, _, error) = last.cli(&["backup", &file]);
    assert!(code == 1 && error.contains("no leader is known"), "{error}");
    assert_eq!(fs::read(&file).unwrap(), good);

    let status = last.cli_ok(&["cluster", "status"]);
    let groups = status
        .lines()
        .filter_map(|line| line.strip_prefix("! ")?.split_once(": "));
    let name = last.id.clone();
    for (group, _) in groups {
        let mut reset = diwan();
        reset.args(["raft", "reset-peers", &name, "--at", &name]);
        let reset = reset.args(["--accept-loss", "--group", group]);
        assert_eq!(decode_output(reset.output().unwrap()).0, 0, "{group}");
    }

    last.wait_for_roles();
    let output = last.cli_ok(&["backup", &file]);
    assert!(
        output.contains("mq") && !output.contains("Not in it"),
        "{output}"
    );
    let audit = last.cli_ok(&["audit", "reset-peers"]);
    assert!(
        audit.contains(&format!("reset-peers --group mq {name}")),
        "{audit}"
    );
}

#[test]
fn a_new_node_that_pauses_is_added_to_every_group() {
    let root = tempfile::tempdir().unwrap();
    let first = start_on_host(root.path(), &free_host(), &[]);
    let new = start_on_host(root.path(), &free_host(), &["--join"]);
    first.wait_for_roles();
    new.wait_for_ok("GET /livez", "");

    new.signal(Signal::STOP);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // A leader abandons a new member after two election timeouts, which is 0.8 s. The
            // connection to that member fails after two heartbeats, which is up to 4 s.
            std::thread::sleep(Duration::from_secs(5));
            new.signal(Signal::CONT);
        });
        first.cli_ok(&["cluster", "add", &new.id]);
    });
    new.wait_for_roles();
}

/// Grows a cluster to three nodes without the configuration role, and then restarts each node with
/// that role. This simulates an upgrade to a release with a new role.
fn grow_cluster_then_enable_config(root: &Path, first: Node, second: &[&str]) -> [Node; 3] {
    let join = || start_on_host(root, &free_host(), &["--no-config", "--join"]);
    let mut nodes = [first, join(), join()];
    nodes[0].wait_for_ok("GET /readyz", "");
    for other in &nodes[1..] {
        other.wait_for_ok("GET /livez", "");
        nodes[0].cli_ok(&["cluster", "add", &other.id]);
        other.wait_for_ok("GET /readyz", "");
    }

    // The others keep the short timeout, so that an election between them would be noticed.
    let builders = [
        node_builder().stable_leader(),
        node_builder().args(second),
        node_builder(),
    ];
    for (node, builder) in nodes.iter_mut().zip(builders) {
        node.stop();
        *node = builder.start_on_host(&node.data, &node.host);
        node.wait_for_ok("GET /readyz", "");
    }
    nodes
}

#[test]
fn new_log_inherits_the_cluster_members_regardless_of_start_options() {
    let root = tempfile::tempdir().unwrap();
    let first = start_stable_leader(root.path(), &free_host(), &["--no-config"]);
    let nodes = grow_cluster_then_enable_config(root.path(), first, &["--join"]);
    nodes[0].wait_for_ok(&format!("PUT {ITEM}"), r#"{"content":"one for all"}"#);
    for node in &nodes {
        assert!(
            node.wait_for_ok(&format!("GET {ITEM}"), "")
                .contains("one for all")
        );
    }
}

#[test]
fn log_that_exists_on_one_node_is_not_bootstrapped_again() {
    let root = tempfile::tempdir().unwrap();
    let mut first = start_on_host(root.path(), &free_host(), &[]);
    first.wait_for_ok(&format!("PUT {ITEM}"), r#"{"content":"from before"}"#);
    first.stop();

    let first = start_stable_leader(root.path(), &first.host, &["--no-config"]);
    let nodes = grow_cluster_then_enable_config(root.path(), first, &[]);
    // The command waits for a leader for longer than the two nodes would need to elect one.
    let status = nodes[1].cli_ok(&["cluster", "status"]);
    assert!(status.contains("config: no leader is known"), "{status}");
    for other in &nodes[1..] {
        nodes[0].cli_ok(&["cluster", "add", &other.id]);
        assert!(
            other
                .wait_for_ok(&format!("GET {ITEM}"), "")
                .contains("from before")
        );
    }
}

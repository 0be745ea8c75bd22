//! Tests of the node port in a cluster that has a login but no token. Each host is a network
//! namespace.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use diwan_testkit::{Node, decode_output, eventually_value};

use crate::support::{diwan, start_on_host_with};

const LOGIN: &str = "[config]\nlogin = true\n";

/// A network namespace that exists as long as its process.
struct Namespace(Child);

impl Namespace {
    fn start(mut unshare: Command) -> Self {
        unshare.args(["--net", "sh", "-c", "ip link set lo up && echo && exec cat"]);
        let unshare = unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut namespace = Self(unshare.spawn().unwrap());
        let mut output = BufReader::new(namespace.0.stdout.as_mut().unwrap());
        assert!(output.read_line(&mut String::new()).unwrap() > 0);
        namespace
    }

    /// Creates the namespace with the bridge that connects all hosts.
    fn create_switch() -> Self {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--mount"]);
        let switch = Self::start(unshare);
        switch.run_script("ip link add name hub type bridge && ip link set dev hub up");
        switch
    }

    /// Creates the host 10.77.0.`number`.
    fn create_host(&self, number: u8) -> Self {
        let host = Self::start(self.command("unshare"));
        let pid = host.0.id();
        self.run_script(&format!(
            "ip link add name port{number} type veth peer name eth0 netns {pid} && ip link set dev port{number} master hub up"
        ));
        host.run_script(&format!(
            "ip address add 10.77.0.{number}/24 dev eth0 && ip link set dev eth0 up"
        ));
        host
    }

    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--user", "--mount", "--net", "--preserve-credentials"]);
        command
            .arg(format!("--target={}", self.0.id()))
            .arg(program);
        command
    }

    fn run_script(&self, script: &str) -> String {
        let (code, out, err) =
            decode_output(self.command("bash").args(["-c", script]).output().unwrap());
        assert_eq!(code, 0, "{script}: {err}");
        out
    }

    fn start_node(&self, root: &Path, number: u8, config: &str, extra_arguments: &str) -> Node {
        let file = root.join(format!("{number}.toml"));
        fs::write(&file, config).unwrap();

        let roles = "--no-job --no-quota --no-mq --no-saga --no-tx --no-observe --no-db";
        let arguments = format!("{roles} --config {} {extra_arguments}", file.display());
        let arguments: Vec<&str> = arguments.split_whitespace().collect();
        let program = diwan();
        let data = root.join(number.to_string());
        let host = format!("10.77.0.{number}");

        let server = start_on_host_with(
            self.command(program.get_program()),
            &data,
            &host,
            &arguments,
        );
        server.wait_for_log("started node=", 1);
        server
    }

    /// Returns the exit code and all output of a `diwan` command.
    fn diwan(&self, arguments: &str) -> (i32, String) {
        let mut command = self.command(diwan().get_program());
        let (code, out, err) = decode_output(command.args(arguments.split(' ')).output().unwrap());
        (code, out + &err)
    }

    /// Repeats a `diwan` command until it succeeds and prints `text`.
    #[track_caller]
    fn wait_for_output(&self, arguments: &str, text: &str) {
        eventually_value(
            || self.diwan(arguments),
            |(code, output)| *code == 0 && output.contains(text),
        );
    }

    fn put_config(&self, root: &Path, value: &str) {
        let file = root.join("value");
        fs::write(&file, value).unwrap();
        self.wait_for_output(&format!("config put db.txt {}", file.display()), "");
    }

    fn rejected_count(&self) -> u64 {
        let metrics = self.run_script(
            r"exec 3<>/dev/tcp/127.0.0.1/8790; printf 'GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:8790\r\n\r\n' >&3; cat <&3",
        );
        let mut lines = metrics.lines();
        let value = lines.find_map(|line| line.strip_prefix("diwan_node_address_rejected_total "));
        value.unwrap().parse().unwrap()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn only_members_and_listed_addresses_use_the_port() {
    let root = tempfile::tempdir().unwrap();
    let switch = Namespace::create_switch();
    let [first, second, stranger, listed] = [1, 2, 8, 9].map(|number| switch.create_host(number));
    let config = format!("{LOGIN}[raft]\njraft = ['10.77.0.9']\n");
    let node = first.start_node(root.path(), 1, &config, "");
    node.wait_for_log("cluster.token_file", 1);
    first.put_config(root.path(), "secret");

    // A node that an operator adds can replicate and forward writes.
    let _joined = second.start_node(root.path(), 2, LOGIN, "--join");
    first.wait_for_output("cluster add 10.77.0.2:8701", "");
    second.put_config(root.path(), "forwarded");
    first.wait_for_output("config get db.txt", "forwarded");
    assert_eq!(first.rejected_count(), 0, "{}", node.log());

    // Neither a stranger nor a member can change the membership through the node port.
    let target = "--peers 10.77.0.1:8701 --group config";
    let add = format!("raft learners add 10.77.0.8:8701 {target}");
    let peers = format!("raft peers {target}");
    for (host, command) in [(&stranger, &add), (&stranger, &peers), (&second, &add)] {
        let (code, output) = host.diwan(command);
        assert!(code == 1 && output.contains("admin port"), "{output}");
    }

    second.wait_for_output(&peers, "10.77.0.2");
    // Without --peers, the command goes through the admin port of the local node.
    for (command, text) in [("remove-peer", "10.77.0.1"), ("add-peer", "10.77.0.2")] {
        first.wait_for_output(
            &format!("raft {command} 10.77.0.2:8701 --group config"),
            text,
        );
    }
    // An address that is listed in `raft.jraft` can send commands.
    listed.wait_for_output(&format!("raft snapshot {target}"), "");

    // A node that lists the members as its peers can neither replicate nor forward requests.
    let before = first.rejected_count();
    assert!(before > 0);
    let peers = "--peers 10.77.0.1:8701,10.77.0.2:8701,10.77.0.8:8701";
    let _intruder = stranger.start_node(root.path(), 8, LOGIN, peers);
    assert_ne!(stranger.diwan("config get db.txt").0, 0);
    assert!(first.rejected_count() > before);

    // A second node with a member's name still detects that the name is in use.
    let data = root.path().join("twin");
    let other = switch.create_host(7);
    let file = root.path().join("twin.toml");
    fs::write(&file, "node = '10.77.0.1:8701'\nlisten = '10.77.0.7:8701'").unwrap();
    let twin = format!(
        "server --data {} --config {}",
        data.display(),
        file.display()
    );
    let (code, output) = other.diwan(&twin);
    assert!(
        code != 0 && output.contains("another running node already has this name"),
        "{output}"
    );
}

#[test]
#[ignore = "needs user namespaces"]
fn a_node_without_a_login_accepts_every_address() {
    let root = tempfile::tempdir().unwrap();
    let switch = Namespace::create_switch();
    let [first, other] = [1, 2].map(|number| switch.create_host(number));
    let node = first.start_node(root.path(), 1, "", "");
    other.wait_for_output("raft snapshot --peers 10.77.0.1:8701 --group config", "");
    assert!(!node.log().contains("cluster.token_file"));
}

#[test]
#[ignore = "needs user namespaces"]
fn a_node_that_was_down_accepts_a_leader_that_joined_meanwhile() {
    let root = tempfile::tempdir().unwrap();
    let switch = Namespace::create_switch();
    let root = root.path();
    let hosts = root.join("hosts");
    fs::write(&hosts, "127.0.0.1 localhost\n10.77.0.4 late.test\n").unwrap();
    switch.run_script(&format!("mount --bind {} /etc/hosts", hosts.display()));
    let [first, second, third, late] = [1, 2, 3, 4].map(|number| switch.create_host(number));

    // The new nodes need snapshots, which they pull before they are members.
    let config = format!("{LOGIN}[raft]\nsnapshot_keep_entries = 0\n");
    let _first = first.start_node(root, 1, &config, "");
    first.put_config(root, "old");
    let _second = second.start_node(root, 2, &config, "--join");
    let mut stopped = third.start_node(root, 3, &config, "--join");
    first.wait_for_output("cluster add 10.77.0.2:8701", "");
    first.wait_for_output("cluster add 10.77.0.3:8701", "");
    stopped.stop();

    first.wait_for_output("raft snapshot --group config", "");
    let _late = late.start_node(root, 4, &config, "--join --node late.test:8701");
    first.wait_for_output("cluster add late.test:8701", "");
    // The stopped node must not learn of the new member from any log.
    for group in ["system", "config", "registry"] {
        first.wait_for_output(
            &format!("raft transfer-leader late.test:8701 --group {group}"),
            "",
        );
    }
    first.put_config(root, "new");
    let _third = third.start_node(root, 3, &config, "");
    third.wait_for_output("config get db.txt", "new");
    assert!(third.rejected_count() > 0);
}

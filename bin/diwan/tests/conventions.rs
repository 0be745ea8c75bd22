//! The conventions that all commands share, and the commands that must not surprise an operator.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use diwan_testkit::{Node, decode_output, free_host, raw_http_request};
use diwan_wire_rocketmq::codes::request;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::mq_groups::{send_message, start_with_orders_topic};
use crate::support::{diwan, start_on_host, start_on_host_with};

fn start_ready_node() -> (TempDir, Node) {
    let root = tempfile::tempdir().unwrap();
    let node = start_on_host(root.path(), &free_host(), &[]);
    node.wait_for_roles();
    (root, node)
}

fn write_file(root: &TempDir, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = root.path().join(name);
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn split_words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn status_lists_the_roles_and_its_check_fails_outside_a_cluster() {
    let (root, node) = start_ready_node();
    node.wait_for_json("/status", |status| status["problems"] == json!([]));
    for admin in [format!("http://{}/", node.admin), node.host.clone()] {
        let (_, out, err) = decode_output(
            diwan()
                .args(["status", "--admin", &admin])
                .output()
                .unwrap(),
        );
        let row = out
            .lines()
            .find(|line| line.starts_with("tx "))
            .expect(&err);
        assert!(row.contains("running") && row.contains(":8091"), "{out}");
    }

    let joining = start_on_host(root.path(), &free_host(), &["--join"]);
    joining.wait_for_ok("GET /livez", "");
    for command in ["status", "cluster status"] {
        assert_eq!(joining.cli(&split_words(command)).0, 0);
        assert_eq!(
            joining.cli(&split_words(&format!("{command} --check"))).0,
            1
        );
    }
}

#[test]
fn cluster_add_waits_for_a_node_that_is_starting() {
    let (root, node) = start_ready_node();
    let host = free_host();
    let mut late = Command::new("sh");
    late.args([
        "-c",
        "sleep 2; exec \"$@\"",
        "-",
        env!("CARGO_BIN_EXE_diwan"),
    ]);
    let _late = start_on_host_with(late, &root.path().join("late"), &host, &["--join"]);
    let out = node.cli_ok(&["cluster", "add", &host]);
    assert!(
        out.lines().skip(1).all(|row| row.ends_with(" changed")),
        "{out}"
    );
}

#[test]
fn writes_name_their_object_and_lists_report_truncation() {
    let (root, node) = start_ready_node();
    let file = write_file(&root, "value", "a: 1");
    let put = |name: &str| node.cli(&["config", "put", name, &file, "--namespace", "prod"]);
    // A write prints the full name. Only the first write to a namespace gets a note.
    let (_, out, err) = put("a.YAML");
    assert_eq!(out, "Published prod/DEFAULT_GROUP/a.YAML: release 1.\n");
    assert!(
        err.contains("first configuration in namespace prod"),
        "{err}"
    );
    assert_eq!(put("shop/b").2, "");
    // A name must not contradict `--namespace`.
    assert_eq!(put("test/shop/b").0, 1);
    node.cli_ok(&["config", "put", "preprod/prod/c", &file]);

    // A truncated list says so on standard error. `preprod` does not count as `prod`.
    let (_, out, err) = node.cli(&split_words("config list --namespace prod --limit 1"));
    assert!(out.lines().count() == 2 && out.contains(" yaml "), "{out}");
    assert!(err.contains("truncated (2 entries in total)"), "{err}");
    let (_, out, err) = node.cli(&split_words(
        "config list --namespace prod --filter shop --json",
    ));
    let list: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&list["total"], &*err), (&json!(1), ""));

    // The output distinguishes a creation from an update.
    assert!(
        node.cli_ok(&split_words("mq topic put t --queues 2"))
            .starts_with("Created topic t: queues 2")
    );
    assert!(
        node.cli_ok(&split_words("mq topic create t --queues 3"))
            .contains("Before: queues 2")
    );
    node.cli_ok(&split_words("mq send t body --queue 2 --key k"));
    assert_eq!(node.cli(&split_words("mq send t body --queue 3")).0, 1);
    assert!(
        node.cli_ok(&split_words("mq tail t --key k --once"))
            .contains(" t/2:0 ")
    );
    assert_eq!(node.cli(&split_words("mq dlq resend unknown")).0, 1);

    // The pages of the third-party consoles redirect.
    for page in [":8848/nacos/", ":8080/xxl-job-admin/", ":7091/", ":16686/"] {
        let (port, path) = page.split_at(page.find('/').unwrap());
        let address = format!("{}{port}", node.host);
        let response = raw_http_request(
            &address,
            &format!("GET {path}"),
            &format!("Host: {address}\r\n"),
            "",
        );
        assert_eq!(response.unwrap().0, 307, "{page}");
    }
}

#[test]
fn changing_a_job_names_or_keeps_its_other_fields() {
    let (_root, node) = start_ready_node();
    let add = "job add report --app absent --handler report";
    node.cli_ok(&split_words(&format!(
        "{add} --every 2h --params east --retries 1 --timeout 1500"
    )));
    let out = node.cli_ok(&split_words("job set report --delay 1d --route round"));
    assert!(out.contains("changed delay_ms: none -> 86400000"), "{out}");
    let job = node.get("/job/v1/jobs/report");
    let fields = ["schedule", "params", "retries", "timeout_ms", "route"].map(|key| &job[key]);
    assert_eq!(
        json!(fields),
        json!([{ "delay_ms": 86_400_000 }, "east", 1, 1_500, "ROUND"])
    );

    let out = node.cli_ok(&split_words(&format!("{add} --retries 1")));
    for field in ["delay_ms", "params", "route", "timeout_ms"] {
        assert!(out.contains(&format!("reset {field}: ")), "{out}");
    }
    assert!(!out.contains("retries"), "{out}");
    assert_eq!(node.cli(&split_words("job set unknown --retries 1")).0, 1);

    // The application has no executor, so both attempts fail.
    let (code, out, _) = node.cli(&split_words("job trigger report --wait 1m --json"));
    let run: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (code, &run["state"], &run["attempt"]),
        (1, &json!("FAILED"), &json!(2))
    );
    let (code, _, err) = node.cli(&split_words("job trigger report --wait 1ms"));
    assert!(code == 1 && err.contains("has not finished"), "{err}");
}

#[test]
fn admin_port_accepts_bodies_up_to_each_roles_limit() {
    let (root, node) = start_ready_node();
    let rule =
        |number| json!({ "resource": format!("com.shop.Orders#method{number}"), "count": 1 });
    let rules = json!({ "flow": Vec::from_iter((0..2_000).map(rule)) });
    let rules = write_file(&root, "RULES.JSON", format!("\u{feff}{rules}"));
    node.wait_for_ok("GET /quota/v1/rules", "");
    node.cli_ok(&["guard", "rules", "put", "shop", &rules]);

    let script = write_file(&root, "job.sh", "echo hello\n".repeat(20_000));
    node.cli_ok(&split_words(&format!(
        "job add big --app a --script {script} --script-type GLUE_SHELL"
    )));

    let body = write_file(&root, "body", "\"".repeat(4 << 20));
    node.cli_ok(&["mq", "send", "orders", "--file", &body]);
    let (code, error) = node
        .try_request("PUT /meta/key", &"x".repeat(70_000))
        .unwrap();
    assert!(code == 413 && error.contains("65536"), "{error}");
}

#[test]
fn files_may_have_a_byte_order_mark_and_a_syntax_error_is_located_once() {
    let root = tempfile::tempdir().unwrap();
    let saga = r#"{"Name": "m", "StartState": "E", "States": {"E": {"Type": "Succeed"}}}"#;
    let database = "databaseName: d\r\ndataSources:\r\n  ds: {url: 'jdbc:mysql://127.0.0.1/d', \
                    username: u}\r\nauthority: {users: [{user: a@%, password: p}]}\r\n";

    for (command, name, valid, invalid) in [
        ("guard rules check", "R.JSON", r#"{"flow": []}"#, "{\n  ]"),
        ("saga check", "S.JSON", saga, "{\n  ]"),
        ("mesh check", "M.JSON", r#"{"servers": [{}]}"#, "{\n  ]"),
        (
            "mesh check",
            "M.YAML",
            "servers:\r\n- processor: 1\r\n",
            "a: [\n  }",
        ),
        ("db check", "D.YAML", database, "a: [\n  }"),
        (
            "server --check-config --config",
            "N.TOML",
            "join = true\r\n",
            "\na b",
        ),
    ] {
        let run = |content: &str| {
            let file = write_file(&root, name, content);
            decode_output(
                diwan()
                    .args(split_words(command))
                    .arg(file)
                    .output()
                    .unwrap(),
            )
        };

        assert_eq!(run(&format!("\u{feff}{valid}")), run(valid), "{command}");
        // Each invalid file has its error at line 2, column 3. The formats word that differently.
        let (code, out, err) = run(invalid);
        let text = out + &err;
        assert!(code != 0 && text.contains(name), "{text}");
        let locations = [
            ":2:3:",
            "line 2, column 3",
            ":2: invalid JSON at column 3",
            ":2: invalid YAML at column 3",
        ];
        let reports = locations.iter().flat_map(|location| text.matches(location));
        assert_eq!(reports.count(), 1, "{text}");
    }
}

#[test]
fn a_configuration_keeps_its_byte_order_mark_and_a_syntax_error_names_the_file() {
    let (root, node) = start_ready_node();
    for (name, content) in [
        ("A.JSON", "\u{feff}{\"a\": 1}\r\n"),
        ("A.YAML", "\u{feff}# comment\r\na: 1\r\n"),
        ("A.TOML", "\u{feff}a = 1\r\n"),
        ("A.XML", "\u{feff}<a/>\r\n"),
    ] {
        node.cli_ok(&["config", "put", name, &write_file(&root, name, content)]);
        assert_eq!(node.cli(&["config", "get", name]).1, content);
    }

    let file = write_file(&root, "broken", "{\n  ]");
    let (code, _, err) = node.cli(&["config", "put", "A.JSON", &file]);
    assert!(code == 1 && err.contains(&file), "{err}");
    assert_eq!(err.matches("line 2, column 3").count(), 1, "{err}");
}

#[test]
fn certificates_may_have_a_byte_order_mark() {
    let root = tempfile::tempdir().unwrap();
    let run = |arguments: &str| {
        decode_output(
            diwan()
                .current_dir(&root)
                .args(split_words(arguments))
                .output()
                .unwrap(),
        )
    };

    let (_, settings, _) = run("cert dev 127.0.0.1 --validity 2d");
    for name in ["ca.pem", "127.0.0.1.pem", "127.0.0.1.key"] {
        let pem = fs::read_to_string(root.path().join(name)).unwrap();
        write_file(&root, name, format!("\u{feff}{pem}"));
    }
    write_file(&root, "node.toml", settings);
    let (code, _, err) = run("server --check-config --config node.toml");
    assert_eq!(code, 0, "{err}");
}

/// Starts a queue in which the group `billing` has consumed one of three messages.
fn start_queue_with_backlog() -> (TempDir, crate::mq::QueueNode) {
    let (root, queue, mut client) = start_with_orders_topic();
    (0..3).for_each(|_| drop(send_message(&mut client, &[("e", "0")], b"order")));

    let commit = [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", "0"),
        ("commitOffset", "1"),
    ];
    assert_eq!(
        client
            .call(request::UPDATE_CONSUMER_OFFSET, &commit, b"")
            .0
            .code,
        0
    );

    let has_lag = |code, body: &str| code == 200 && body.contains("\"lag\":2");
    queue
        .node
        .wait_for_response("GET /mq/v1/groups/billing", "", has_lag);
    (root, queue)
}

#[test]
fn a_reset_shows_the_old_and_new_offsets_and_a_dry_run_changes_nothing() {
    let (_root, queue) = start_queue_with_backlog();
    for verb in ["Would reset", "Would reset", "Reset"] {
        let dry_run = (verb != "Reset").then_some("--dry-run");
        let out = queue.mq_cli(&Vec::from_iter(
            split_words("reset billing orders")
                .into_iter()
                .chain(dry_run),
        ));
        let first = Vec::from_iter(out.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(first[1..], ["0", "1", "3"], "{out}");
        assert!(
            out.contains(&format!(
                "{verb} group billing in topic orders: 2 messages skipped"
            )),
            "{out}"
        );
    }

    let out = queue.mq_cli(&split_words("reset billing orders --from 1h"));
    assert!(
        out.ends_with("0 messages skipped, 3 messages to consume again.\n"),
        "{out}"
    );
}

/// `script` provides the terminal.
#[test]
#[ignore = "needs script(1)"]
fn a_reset_prompts_on_a_terminal_before_it_skips_messages() {
    let (_root, queue) = start_queue_with_backlog();
    let program = env!("CARGO_BIN_EXE_diwan");
    let admin = &queue.node.admin;
    let command_line = format!("{program} mq reset billing orders --admin {admin}");
    for (reply, expected) in [("\n", 1), ("y\n", 0)] {
        let mut terminal = Command::new("script");
        terminal
            .args(["-qec", &command_line, "/dev/null"])
            .stdin(Stdio::piped());
        let mut child = terminal.stdout(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(reply.as_bytes()).unwrap();
        let (code, out, _) = decode_output(child.wait_with_output().unwrap());
        assert!(
            code == expected
                && out.contains("2 messages skipped, 0 messages to consume again. Continue?"),
            "{out}"
        );
    }
}

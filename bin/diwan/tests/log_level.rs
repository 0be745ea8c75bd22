//! Changing the log level of a running node.

use std::path::Path;

use diwan_testkit::{Node, eventually, eventually_value, free_host};
use diwan_wire_rocketmq::codes::{request, response};
use diwan_wire_seata::frame::Kind;
use diwan_wire_seata::{BranchRegister, BranchType, Message};

use crate::mq::{SEND_FIELDS, pull_fields};
use crate::mq_segments::connect_to_broker;
use crate::support::{disable_roles_except, diwan, node_builder, start_on_host_with};
use crate::tx::{SeataClient, xid_request};

pub const CONTENT: &str = "content-that-must-not-be-logged";

#[test]
fn a_raised_level_logs_the_id_of_a_change_but_not_its_content() {
    for format in ["text", "json"] {
        let root = tempfile::tempdir().unwrap();
        let mut program = diwan();
        program.env("DIWAN__LOG__FORMAT", format);
        program.env("DIWAN__LOG__LEVEL", "info");
        let node = start_on_host_with(program, &root.path().join("data"), &free_host(), &[]);
        node.wait_for_roles();

        // At the level `info`, a change is not logged.
        let body = format!(r#"{{"content": "{CONTENT}"}}"#);
        node.wait_for_ok("PUT /config/v1/items/public/g/before", &body);

        // An invalid filter is rejected and leaves the level unchanged.
        for (query, cause) in [
            ("filter=a%3Dloud", "invalid log filter"),
            ("filter=", "empty"),
        ] {
            let (status, error) = node.http(&format!("PUT /log-level?{query}"), "");
            assert_eq!(status, 400, "{error}");
            assert!(error.contains(cause), "{error}");
        }
        assert_eq!(node.cli_ok(&["log", "level"]).trim(), "info");

        // The new level is audited, and applies to the next change.
        let filter = "info,diwan_service_config=debug,diwan_node=debug";
        node.cli_ok(&["log", "level", filter]);
        assert_eq!(node.get("/log-level")["filter"], filter);
        node.wait_for_text("GET /audit", "/log-level?filter=info");

        node.wait_for_ok("PUT /config/v1/items/public/g/after", &body);
        node.wait_for_log("committed a configuration change", 1);

        let log = node.log();
        let changes = Vec::from_iter(
            log.lines()
                .filter(|line| line.contains("committed a configuration change")),
        );
        assert!(
            changes.iter().all(|line| line.contains("public/g/after")),
            "{log}"
        );
        assert!(!log.contains(CONTENT), "{log}");
    }
}

/// Waits for a line that contains both `step` and `field`.
#[track_caller]
pub fn wait_for_step(node: &Node, step: &str, field: &str) {
    eventually(&format!("the line {step:?} with {field}"), || {
        let is_expected = |line: &str| line.contains(step) && line.contains(field);
        node.log().lines().any(is_expected)
    });
}

/// Asserts that the log has [`CONTENT`] neither as a string nor as a list of bytes.
#[track_caller]
pub fn assert_content_is_not_logged(node: &Node) {
    let log = node.log();
    let bytes = format!("{:?}", CONTENT.as_bytes());
    let is_logged = log.contains(CONTENT) || log.contains(bytes.trim_matches(['[', ']']));
    assert!(!is_logged, "{log}");
}

fn start_with_debug_lines(root: &Path, role: &str) -> Node {
    let filter = format!("info,diwan_service_{role}=debug");
    let node = node_builder()
        .args(disable_roles_except(&[role]))
        .env("DIWAN__LOG__LEVEL", filter)
        .start_on_host(&root.join("data"), &free_host());
    node.wait_for_ready();
    node
}

#[test]
fn debug_lines_have_the_id_of_a_message_but_not_its_body() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_debug_lines(root.path(), "mq");
    let mut client = connect_to_broker(&node);

    let body = CONTENT.as_bytes();
    eventually_value(
        || {
            client
                .call(request::SEND_MESSAGE_V2, &SEND_FIELDS, body)
                .0
                .code
        },
        |code| *code == response::SUCCESS,
    );
    eventually_value(
        || {
            client
                .call(request::PULL_MESSAGE, &pull_fields("0", "0"), b"")
                .0
                .code
        },
        |code| *code == response::SUCCESS,
    );

    for step in ["stored a message", "delivering a message"] {
        wait_for_step(&node, step, r#"message_id="u""#);
    }
    assert_content_is_not_logged(&node);
}

#[test]
fn debug_lines_have_the_id_of_a_transaction_but_not_the_data_of_its_branch() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_debug_lines(root.path(), "tx");
    let mut client = SeataClient::connect(&format!("{}:8091", node.host));
    client.register_resource_manager("stock");

    let xid = client.begin("transfer");
    client.call(&Message::BranchRegister(BranchRegister {
        xid: xid.clone(),
        branch_type: BranchType::Tcc,
        resource_id: "stock".into(),
        lock_key: String::new(),
        application_data: CONTENT.into(),
    }));
    let commit = Message::GlobalCommit(xid_request(&xid));
    client.send(Kind::Request, 100, &commit);
    client.commit_next_branch();

    let field = format!("transaction={}", xid.rsplit(':').next().unwrap());
    for step in [
        "applied a transaction operation",
        "calling a branch",
        "a branch responded",
        "transaction ended",
    ] {
        wait_for_step(&node, step, &field);
    }
    assert_content_is_not_logged(&node);
}

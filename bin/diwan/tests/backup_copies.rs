//! Tests of paused copies, and of the backup of a fenced node.

use std::collections::BTreeSet;
use std::net::TcpListener;

use diwan_testkit::{Cluster, Node, NodeBuilder, eventually, free_host, raw_http_request};
use serde_json::json;

use crate::backup_schedule::wait_for_backup;
use crate::backup_uploads::{RestoredCopy, path_text, run_diwan, wait_for_upload};
use crate::cluster::{ITEM, put_config};
use crate::support::{disable_roles_except, node_builder};
use crate::tx::SeataClient;

const SERVICES: [&str; 5] = [
    "executor",
    "instance",
    "name server",
    "participant",
    "target",
];

/// Listeners in place of the systems that a production cluster calls. They never respond.
struct Production([TcpListener; SERVICES.len()]);

impl Production {
    fn start() -> Self {
        Self(SERVICES.map(|_| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            listener
        }))
    }

    fn port(&self, service: &str) -> u16 {
        let index = SERVICES.iter().position(|name| *name == service).unwrap();
        self.0[index].local_addr().unwrap().port()
    }

    /// Returns the services that have received a connection since the last call.
    fn take_contacted(&self) -> Vec<&'static str> {
        let listeners = SERVICES.into_iter().zip(&self.0);
        let contacted = listeners
            .filter(|(_, listener)| listener.incoming().take_while(Result::is_ok).count() > 0);
        contacted.map(|(service, _)| service).collect()
    }

    /// Describes a node whose settings name the scrape target and the name server.
    fn node(&self) -> NodeBuilder {
        let target = format!("['shop=http://127.0.0.1:{}/metrics']", self.port("target"));
        let name_server = format!("['127.0.0.1:{}']", self.port("name server"));

        node_builder()
            .args(["--no-quota", "--no-observe", "--no-db"])
            .env("DIWAN__WAL__SEGMENT_BYTES", 16 << 20)
            .env("DIWAN__METRICS__SCRAPE", target)
            .env("DIWAN__METRICS__SCRAPE_INTERVAL_MS", 1_000)
            .env("DIWAN__MQ__REGISTER_WITH", name_server)
    }

    /// Stores a job, an instance with a health check and a running saga.
    fn store_callers(&self, node: &Node) {
        let executor = format!("http://127.0.0.1:{}/", self.port("executor"));
        let group = json!({ "addresses": [executor] });
        node.wait_for_ok("PUT /job/v1/groups/bank", &group.to_string());
        node.wait_for_ok(
            "PUT /job/v1/jobs/settle",
            r#"{"app":"bank","handler":"settle"}"#,
        );

        let register = format!(
            "POST /nacos/v1/ns/instance?serviceName=shop&ip=127.0.0.1&port={}&ephemeral=false",
            self.port("instance")
        );
        eventually("the instance to be registered", || {
            let response = raw_http_request(&format!("{}:8848", node.host), &register, "", "");
            response.unwrap_or_default().0 == 200
        });

        let service = format!(
            "bolt://127.0.0.1:{}/com.x.Shop:1.0",
            self.port("participant")
        );
        let retry = json!({
            "Exceptions": ["java.lang.Throwable"], "IntervalSeconds": 1, "MaxAttempts": 1_000,
        });
        let task = json!({
            "Type": "ServiceTask", "ServiceName": service, "ServiceMethod": "find", "Retry": [retry],
        });
        let machine = json!({ "Name": "order", "StartState": "A", "States": { "A": task } });
        node.wait_for_ok("POST /saga/v1/machines", &machine.to_string());

        let saga = json!({ "id": "S1", "machine": "order", "params": {}, "wait_ms": 0 });
        node.wait_for_ok("POST /saga/v1/sagas", &saga.to_string());
    }
}

#[test]
fn a_paused_copy_and_its_new_member_call_no_other_system_until_they_are_resumed() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let production = Production::start();
    let source = root.join("source");

    // All of the original's data is in its uploads.
    let original = production
        .node()
        .env("DIWAN__BACKUP__DESTINATION", source.display());
    let original = original
        .env("DIWAN__BACKUP__UPLOAD_INTERVAL_SECONDS", 1)
        .start_on_host(&root.join("original"), &free_host());
    original.wait_for_roles();
    wait_for_backup(&original, 1);

    let xid = SeataClient::connect(&format!("{}:8091", original.host)).begin("transfer");
    production.store_callers(&original);
    wait_for_upload(&original, "saga");

    let (code, _, error) = original.cli(&["resume"]);
    assert!(
        code == 1 && error.contains("not restored with --paused"),
        "{error}"
    );
    drop(original);
    production.take_contacted();

    let destination = root.join("backups");
    let member = || {
        production
            .node()
            .env("DIWAN__BACKUP__DESTINATION", destination.display())
    };
    let copy = RestoredCopy::new(root);
    copy.restore(&[path_text(&source), "--until", "latest", "--paused"])
        .unwrap();
    let mut first = copy.start(member());
    first.wait_for_text("GET /saga/v1/sagas/S1", "order");
    first.wait_for_text("GET /tx/v1/transactions", &xid);

    // The pause survives a restart, and a new member inherits it.
    first.restart();
    let second = member()
        .args(["--join"])
        .start_on_host(&root.join("second"), &free_host());
    first.wait_for_roles();
    first.cli_ok(&["cluster", "add", &second.id]);
    second.wait_for_roles();

    // This run is due in the term of the paused leader.
    first.wait_for_ok("POST /job/v1/jobs/settle/trigger", "{}");
    for node in [&first, &second] {
        node.wait_for_text("GET /job/v1/runs", "settle");
        let status = node.cli_ok(&["status"]);
        assert_eq!(status.matches("copy is paused").count(), 1, "{status}");

        let (code, status, _) = node.cli(&["cluster", "status", "--check"]);
        assert!(code == 1 && status.contains("copy is paused"), "{status}");
    }
    assert_eq!(production.take_contacted(), [""; 0]);
    assert!(!destination.exists());

    second.cli_ok(&["resume"]);
    let mut contacted = BTreeSet::new();
    eventually("calls to all services", || {
        contacted.extend(production.take_contacted());
        (contacted.len() == SERVICES.len())
            .then_some(())
            .ok_or(contacted.clone())
    });
    eventually("a scheduled backup", || destination.exists());

    first.restart();
    let status = first.wait_for_ok("GET /status", "");
    assert!(!status.contains("paused"), "{status}");
}

#[test]
fn a_fenced_node_saves_the_entries_that_only_it_has() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let member = || {
        let builder = node_builder().args(disable_roles_except(&["config", "mq"]));
        builder.env("DIWAN__WAL__SEGMENT_BYTES", 16 << 20)
    };
    let mut cluster = Cluster::start(root, 3, |_| member());
    cluster.iter().for_each(Node::wait_for_groups);
    let (survivor, old_site) = cluster.split_first_mut().unwrap();

    // The old site acknowledges a write after a snapshot, and the survivor continues without it.
    put_config(survivor, "shared");
    survivor.kill();
    old_site[0].wait_for_ok("POST /raft/config/snapshot", "");
    put_config(&old_site[0], "only on the old site");
    old_site.iter_mut().for_each(Node::kill);
    survivor.restart();
    survivor.wait_for_ok("GET /livez", "");
    survivor.cli_ok(&["cluster", "recover", "--accept-loss"]);

    // After its restart, the fenced node has applied only its snapshot.
    let fenced = &mut old_site[0];
    fenced.restart();
    fenced.wait_for_text("GET /readyz", "a forced recovery started epoch 1");
    let log = fenced.get("/raft/config");
    assert!(log["applied"].as_u64() < log["last"].as_u64(), "{log}");

    let backup = root.join("backup");
    let (code, _, error) = fenced.cli(&["backup", path_text(&backup)]);
    assert!(code == 1 && error.contains("--local"), "{error}");
    let output = fenced.cli_ok(&["backup", "--local", path_text(&backup)]);
    assert!(
        output.contains("the local state of the fenced node"),
        "{output}"
    );
    run_diwan(&["backup", "--verify", path_text(&backup)]).unwrap();

    let copy = RestoredCopy::new(root);
    copy.restore(&[path_text(&backup), "--paused"]).unwrap();
    assert_eq!(
        copy.start(member()).get(ITEM)["live"]["content"],
        "only on the old site"
    );
}

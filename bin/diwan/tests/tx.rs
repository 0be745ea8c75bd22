//! Tests of distributed transactions on a real node, through Seata's protocol, HTTP and the command
//! line.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use diwan_testkit::{
    Node, eventually_value, free_address, raw_http_request, wait_for_listener, wait_timeout,
};
use diwan_wire_seata::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind, decode, write};
use diwan_wire_seata::{
    BranchEndResponse, BranchRegister, BranchStatus, BranchType, GlobalStatus, IdentifyRequest,
    Message, Outcome, Xid, binary,
};
use serde_json::Value;

use crate::support::start_node;

/// A client of the coordinator.
pub struct SeataClient {
    stream: TcpStream,
    input: Vec<u8>,
    next_id: i32,
}

impl SeataClient {
    pub fn connect(addr: &str) -> Self {
        let stream = wait_for_listener(addr);
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        Self {
            stream,
            input: Vec::new(),
            next_id: 1,
        }
    }

    pub fn send(&mut self, kind: Kind, id: i32, message: &Message) {
        let mut frame = Vec::new();
        write(&mut frame, kind, EncodingCodes::DEFAULT, id, |out| {
            binary::encode(message, out)
        });
        self.stream.write_all(&frame).unwrap();
    }

    /// Reads the next frame. Returns `None` if the connection was closed.
    pub fn receive(&mut self) -> Option<(Kind, i32, Message)> {
        loop {
            if let Decoded::Frame { frame, bytes } = decode(&self.input, FRAME_BYTES_MAX).unwrap() {
                let message = binary::decode(frame.body).unwrap();
                let received = (frame.kind, frame.id, message);
                self.input.drain(..bytes);
                return Some(received);
            }

            let mut buffer = [0; 4096];
            match self.stream.read(&mut buffer).unwrap() {
                0 => return None,
                count => self.input.extend(&buffer[..count]),
            }
        }
    }

    pub fn call(&mut self, message: &Message) -> Message {
        let id = self.next_id;
        self.next_id += 1;
        self.send(Kind::Request, id, message);
        let (kind, response_id, response) = self.receive().unwrap();
        assert_eq!((kind, response_id), (Kind::Response, id), "{response:?}");
        response
    }

    pub fn register_resource_manager(&mut self, resource_ids: &str) {
        self.register_resource_manager_of("app", resource_ids);
    }

    fn register_resource_manager_of(&mut self, application: &str, resource_ids: &str) {
        let identify = IdentifyRequest {
            version: "2.6.0".into(),
            application_id: application.into(),
            transaction_group: "group".into(),
            extra_data: String::new(),
        };
        let response = self.call(&Message::RegisterRm {
            identify,
            resource_ids: resource_ids.into(),
        });
        assert!(matches!(response, Message::RegisterRmResult(result) if result.accepted));
    }

    pub fn begin(&mut self, name: &str) -> String {
        let response = self.call(&Message::GlobalBegin {
            timeout_ms: 60_000,
            name: name.into(),
        });
        let Message::GlobalBeginResult { outcome, xid, .. } = response else {
            panic!("{response:?}");
        };
        assert_eq!(outcome, Outcome::SUCCESS);
        xid
    }

    pub fn register_branch(
        &mut self,
        xid: &str,
        branch_type: BranchType,
        resource: &str,
        lock_key: &str,
    ) -> i64 {
        let response = self.call(&Message::BranchRegister(BranchRegister {
            xid: xid.into(),
            branch_type,
            resource_id: resource.into(),
            lock_key: lock_key.into(),
            application_data: "{}".into(),
        }));

        match response {
            Message::BranchRegisterResult { outcome, branch_id } if outcome.failure.is_none() => {
                branch_id
            }
            other => panic!("{other:?}"),
        }
    }

    /// Waits for the commit of a branch and reports success. Returns the branch's ID.
    pub fn commit_next_branch(&mut self) -> i64 {
        let (_, request_id, request) = self.receive().unwrap();
        let Message::BranchCommit(end) = request else {
            panic!("{request:?}");
        };

        let response = Message::BranchCommitResult(BranchEndResponse {
            outcome: Outcome::SUCCESS,
            xid: end.xid,
            branch_id: end.branch_id,
            status: BranchStatus::PhaseTwoCommitted,
        });
        self.send(Kind::Response, request_id, &response);
        end.branch_id
    }
}

pub fn xid_request(xid: &str) -> Xid {
    Xid {
        xid: xid.into(),
        extra_data: String::new(),
    }
}

struct CoordinatorNode {
    node: Node,
    listen: String,
    console: String,
}

fn start_coordinator(root: &Path) -> CoordinatorNode {
    let listen = free_address();
    let http = free_address();
    let config = root.join("diwan.toml");
    fs::write(
        &config,
        format!("[tx]\nlisten = \"{listen}\"\nhttp = \"{http}\"\n"),
    )
    .unwrap();

    let arguments = [
        "--no-registry",
        "--no-saga",
        "--config",
        config.to_str().unwrap(),
    ];
    CoordinatorNode {
        node: start_node(root, &free_address(), &arguments),
        listen,
        console: http,
    }
}

impl CoordinatorNode {
    fn cli(&self, arguments: &[&str]) -> (i32, String, String) {
        self.node.cli(&[&["tx"], arguments].concat())
    }

    /// Runs a command that changes a transaction, and returns the new status.
    fn status_after(&self, arguments: &[&str]) -> String {
        let output = self.cli_ok(arguments);
        output.split_whitespace().next_back().unwrap().to_owned()
    }

    fn cli_ok(&self, arguments: &[&str]) -> String {
        let (code, out, err) = self.cli(arguments);
        assert_eq!(code, 0, "{arguments:?}: {out} {err}");
        out
    }

    fn cli_json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.cli_ok(&[arguments, &["--json"]].concat())).unwrap()
    }

    #[track_caller]
    fn wait_for_output(&self, arguments: &[&str], wanted: impl Fn(&str) -> bool) -> String {
        eventually_value(|| self.cli(arguments), |(_, stdout, _)| wanted(stdout)).1
    }
}

#[test]
fn operator_can_inspect_and_resolve_an_unfinished_transaction() {
    let root = tempfile::tempdir().unwrap();
    let coordinator = start_coordinator(root.path());
    coordinator.node.wait_for_ready();
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("other");
    assert_eq!(
        coordinator.wait_for_output(&["list"], |output| !output.is_empty()),
        "no transactions\n"
    );

    // A transaction locks two rows.
    let id = client.begin("transfer");
    client.register_branch(&id, BranchType::At, "jdbc:db", "account:1,2");
    let open = coordinator.cli_ok(&["list"]);
    assert!(
        open.contains(&id) && open.contains("transfer") && open.contains("Begin"),
        "{open}"
    );

    let locks = coordinator.cli_json(&["locks", "--contains", "account"]);
    assert_eq!(
        (&locks["locked"], &locks["locks"][0]["xid"]),
        (&2.into(), &id.clone().into())
    );

    for (query, total) in [
        ("resource=db&table=ACCOUNT&key=2", 1),
        (&format!("xid={id}"), 2),
        ("xid=1", 0),
        ("table=acc", 0),
    ] {
        let (_, list) = coordinator
            .node
            .http(&format!("GET /tx/v1/locks?{query}"), "");
        assert!(
            list.contains(&format!("\"total\":{total}")),
            "{query}: {list}"
        );
    }

    assert_eq!(
        coordinator.cli(&["retry", &id]).0,
        1,
        "it is not decided yet"
    );
    // No resource manager is connected for the branch.
    let response = client.call(&Message::GlobalRollback(xid_request(&id)));
    assert_eq!(
        response,
        Message::GlobalRollbackResult(Outcome::SUCCESS, GlobalStatus::RollbackRetrying)
    );

    let stuck = coordinator.wait_for_output(&["list", "--stuck"], |output| output.contains(&id));
    assert!(
        stuck.contains("no resource manager for jdbc:db is connected"),
        "{stuck}"
    );
    let shown = coordinator.cli_ok(&["show", &id]);
    assert!(
        shown.contains("account:1,2") && shown.contains("jdbc:db"),
        "{shown}"
    );

    // Forgetting the stuck transaction releases its locks and archives it.
    assert_eq!(coordinator.status_after(&["forget", &id]), "Finished");
    assert_eq!(coordinator.cli_ok(&["locks"]), "no locks\n");
    let archived = coordinator.cli_ok(&["show", &id]);
    assert!(
        archived.contains("duration") && archived.contains("jdbc:db"),
        "{archived}"
    );

    let ended = coordinator.cli_ok(&["list", "--ended", "--status", "Finished"]);
    assert!(ended.contains(&id), "{ended}");
    let ended = coordinator.cli_ok(&["list", "--ended", "--status", "Committed"]);
    assert_eq!(ended, "no transactions\n");
    assert_eq!(coordinator.cli(&["show", "nonsense"]).0, 1);
    assert_eq!(
        client.call(&Message::GlobalStatus(xid_request(&id))),
        Message::GlobalStatusResult(Outcome::SUCCESS, GlobalStatus::Finished)
    );

    check_seata_console_routes(&coordinator);

    let (_, metrics) = coordinator.node.http("GET /metrics", "");
    for line in [
        "diwan_tx_begun_total 1",
        "diwan_tx_ended_total{status=\"Finished\"} 1",
        "diwan_archive_written_total{archive=\"tx\"} 1",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

/// Checks that Seata's console lists no open transaction, and shows this node as the leader.
fn check_seata_console_routes(coordinator: &CoordinatorNode) {
    let console_get = |path: &str| {
        let (code, body) = raw_http_request(&coordinator.console, path, "", "").unwrap();
        (code, serde_json::from_str::<Value>(&body).unwrap())
    };
    let (code, page) = console_get("GET /api/v1/console/globalSession/query?pageSize=5");
    assert_eq!(
        (code, &page["total"], &page["pages"]),
        (200, &0.into(), &0.into())
    );
    let (_, cluster) = console_get("GET /metadata/v1/cluster?group=default");
    assert_eq!(cluster["nodes"][0]["role"], "LEADER");
    let port: u16 = coordinator
        .listen
        .rsplit(':')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    assert_eq!(cluster["nodes"][0]["transaction"]["port"], port);
}

#[test]
fn console_and_cli_can_stop_resume_and_delete_transactions() {
    let root = tempfile::tempdir().unwrap();
    let coordinator = start_coordinator(root.path());
    coordinator.node.wait_for_ready();
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("other");

    // Calls a route of Seata's console, and returns the HTTP status and the `data` field.
    let console = |request: &str, query: &str| {
        let (method, route) = request.split_once(' ').unwrap();
        let path = format!("{method} /api/v1/console/{route}?{query}");
        let (code, body) = raw_http_request(&coordinator.console, &path, "", "").unwrap();
        let output = serde_json::from_str::<Value>(&body).unwrap();
        (code, output["data"].as_str().unwrap_or_default().to_owned())
    };
    let stopped = (200, "StopRollbackOrRollbackRetry".to_owned());
    let finished = (200, "Finished".to_owned());

    // An undecided transaction can be neither stopped nor deleted.
    let id = client.begin("transfer");
    let branch = client.register_branch(&id, BranchType::Tcc, "inventory", "");
    let query = format!("xid={id}");
    for early in [
        "PUT globalSession/stopGlobalSession",
        "DELETE globalSession/deleteGlobalSession",
    ] {
        assert!(console(early, &query).0 >= 400, "it is not decided yet");
    }

    // No resource manager serves the branch, so the rollback keeps retrying until it is stopped.
    client.call(&Message::GlobalRollback(xid_request(&id)));
    for wrong in ["changeGlobalStatus", "startGlobalSession"] {
        assert_eq!(
            console(&format!("PUT globalSession/{wrong}"), &query).0,
            400
        );
    }
    assert_eq!(
        console("PUT globalSession/stopGlobalSession", &query),
        stopped
    );
    let stuck = coordinator.cli_ok(&["list", "--stuck"]);
    assert!(stuck.contains(&stopped.1), "{stuck}");
    let (code, _) = console("PUT globalSession/startGlobalSession", &query);
    assert_eq!(code, 200);
    assert_eq!(coordinator.status_after(&["stop", &id]), stopped.1);

    // A single branch can be stopped and started, but not twice in a row.
    let branch_query = format!("{query}&branchId={branch}");
    assert_eq!(console("GET globalLock/check", &branch_query).0, 200);
    let stop = "stopBranchSession";
    let start = "startBranchSession";
    for (action, code) in [(start, 409), (stop, 200), (stop, 409), (start, 200)] {
        let output = console(&format!("PUT branchSession/{action}"), &branch_query);
        assert_eq!(output.0, code, "{action}");
    }

    // Deleting the only branch finishes the transaction.
    let delete = "DELETE branchSession/deleteBranchSession";
    assert_eq!(console(delete, &format!("{query}&branchId=7")).0, 409);
    assert_eq!(console(delete, &branch_query), finished);
    let ended = coordinator.wait_for_output(&["show", &id], |output| output.contains("duration"));
    assert!(ended.contains("Finished"), "{ended}");

    // In an undecided transaction, a branch cannot be deleted, but single row locks can.
    let id = client.begin("another");
    let undecided = client.register_branch(&id, BranchType::At, "jdbc:db", "account:1,2,3");
    assert_eq!(
        console(delete, &format!("xid={id}&branchId={undecided}")).0,
        400
    );

    let delete_lock = "DELETE globalLock/delete";
    let row = |key| format!("xid={id}&resourceId=jdbc:db&tableName=account&pk={key}");
    assert_eq!(console(delete_lock, &row(2)).0, 200);
    assert_eq!(console(delete_lock, &row(2)).0, 409);
    let unlock = ["unlock", &id, "--resource", "jdbc:db", "--row", "account:3"];
    assert_eq!(coordinator.status_after(&unlock), "Begin");
    let locks = coordinator.cli_ok(&["locks"]);
    assert!(locks.contains("account:1") && !locks.contains("account:2"));
    client.call(&Message::GlobalRollback(xid_request(&id)));
    coordinator.cli_ok(&["forget", &id]);

    // The CLI has the same operations on branches.
    let id = client.begin("a third");
    let branch = client
        .register_branch(&id, BranchType::Tcc, "inventory", "")
        .to_string();
    client.call(&Message::GlobalCommit(xid_request(&id)));
    let assert_shows = |status: &str| assert!(coordinator.cli_ok(&["show", &id]).contains(status));
    coordinator.cli_ok(&["stop", &id, "--branch", &branch]);
    assert_shows("STOP_RETRY");
    coordinator.cli_ok(&["retry", &id, "--branch", &branch]);
    assert_shows("Registered");
    assert_eq!(coordinator.cli(&["forget", &id, "--branch", "0"]).0, 1);
    for misplaced in ["forget?branchId", "commit?branch"] {
        let request = format!("POST /tx/v1/transactions/{id}/{misplaced}={branch}");
        let response =
            raw_http_request(&coordinator.node.admin, &request, "Host: localhost\r\n", "");
        assert_eq!(response.unwrap().0, 400, "{misplaced}");
    }
    assert_eq!(
        coordinator.status_after(&["forget", &id, "--branch", &branch]),
        "Finished"
    );

    // A forced deletion works even before the decision.
    let id = client.begin("a fourth");
    let force = "DELETE globalSession/forceDeleteGlobalSession";
    assert_eq!(console(force, &format!("xid={id}")), finished);
    assert_eq!(coordinator.cli_ok(&["list"]), "no transactions\n");
}

#[test]
fn reconnecting_participant_gets_the_decision_after_a_node_kill() {
    let root = tempfile::tempdir().unwrap();
    let mut coordinator = start_coordinator(root.path());
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("inventory");
    let id = client.begin("order");
    let branch = client.register_branch(&id, BranchType::Tcc, "inventory", "");

    client.send(Kind::Request, 77, &Message::GlobalCommit(xid_request(&id)));
    let (kind, _, request) = client.receive().unwrap();
    assert!(
        matches!(&request, Message::BranchCommit(end) if end.branch_id == branch),
        "{request:?}"
    );
    assert_eq!(kind, Kind::Request);

    // Kill the coordinator between its decision and the branch's response.
    coordinator.node.kill();
    assert!(client.receive().is_none());
    coordinator.node.restart();
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("inventory");

    let (_, number, request) = client.receive().unwrap();
    let Message::BranchCommit(end) = request else {
        panic!("{request:?}");
    };
    assert_eq!(
        (&end.xid, end.branch_id, &*end.application_data),
        (&id, branch, "{}")
    );

    let ended = BranchEndResponse {
        outcome: Outcome::SUCCESS,
        xid: id.clone(),
        branch_id: branch,
        status: BranchStatus::PhaseTwoCommitted,
    };
    client.send(Kind::Response, number, &Message::BranchCommitResult(ended));
    coordinator.wait_for_output(&["list"], |output| output == "no transactions\n");

    // Archive records that were not yet durable are recovered from the log.
    for _ in 0..2 {
        let archived =
            coordinator.wait_for_output(&["show", &id], |output| output.contains("duration"));
        assert!(
            archived.contains("inventory") && archived.contains("PhaseTwo_Committed"),
            "{archived}"
        );
        coordinator.node.kill();
        coordinator.node.restart();
    }
}

/// Clients treat `Finished` as a rollback, so a committed transaction must not get that status.
#[test]
fn a_repeated_commit_gets_its_status_from_the_archive() {
    let root = tempfile::tempdir().unwrap();
    let coordinator = start_coordinator(root.path());
    coordinator.node.wait_for_ready();
    let mut participant = SeataClient::connect(&coordinator.listen);
    participant.register_resource_manager("inventory");
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("other");

    let committed = client.begin("committed");
    participant.register_branch(&committed, BranchType::Tcc, "inventory", "");
    client.send(
        Kind::Request,
        77,
        &Message::GlobalCommit(xid_request(&committed)),
    );
    participant.commit_next_branch();
    client.receive().unwrap();

    let rolled_back = client.begin("rolled back");
    client.call(&Message::GlobalRollback(xid_request(&rolled_back)));
    coordinator.wait_for_output(&["list"], |output| output == "no transactions\n");

    for (xid, status) in [
        (committed, GlobalStatus::Committed),
        (rolled_back, GlobalStatus::Finished),
    ] {
        assert_eq!(
            client.call(&Message::GlobalCommit(xid_request(&xid))),
            Message::GlobalCommitResult(Outcome::SUCCESS, status)
        );
    }
}

#[test]
fn another_application_finishes_an_at_branch_but_no_tcc_branch() {
    let root = tempfile::tempdir().unwrap();
    let coordinator = start_coordinator(root.path());
    coordinator.node.wait_for_ready();

    // Only the other application serves the resource of the branches.
    let mut owner = SeataClient::connect(&coordinator.listen);
    owner.register_resource_manager_of("shop", "other");
    let mut other_application = SeataClient::connect(&coordinator.listen);
    other_application.register_resource_manager_of("billing", "ledger");

    // The TCC branch is committed first, so a call for it would arrive first.
    let tcc_xid = owner.begin("tcc");
    owner.register_branch(&tcc_xid, BranchType::Tcc, "ledger", "");
    owner.call(&Message::GlobalCommit(xid_request(&tcc_xid)));

    let at_xid = owner.begin("at");
    let at_branch = owner.register_branch(&at_xid, BranchType::At, "ledger", "account:1");
    owner.call(&Message::GlobalCommit(xid_request(&at_xid)));

    assert_eq!(other_application.commit_next_branch(), at_branch);
    coordinator.wait_for_output(&["list"], |output| {
        output.contains(&tcc_xid) && !output.contains(&at_xid)
    });
}

/// Invalid input from one client does not affect other clients.
#[test]
fn invalid_frames_do_not_affect_other_clients() {
    let root = tempfile::tempdir().unwrap();
    let coordinator = start_coordinator(root.path());
    let mut client = SeataClient::connect(&coordinator.listen);
    client.register_resource_manager("inventory");
    let id = client.begin("t");

    let mut faulty_client = SeataClient::connect(&coordinator.listen);
    // Send an unsolicited response, a response as a request, an unknown message type and an empty
    // merged request.
    let ended = |branch_id| BranchEndResponse {
        outcome: Outcome::SUCCESS,
        xid: id.clone(),
        branch_id,
        status: BranchStatus::PhaseTwoCommitted,
    };
    faulty_client.send(Kind::Response, 1, &Message::BranchCommitResult(ended(1)));
    faulty_client.send(
        Kind::Request,
        2,
        &Message::BranchReportResult(Outcome::SUCCESS),
    );

    let mut frame = Vec::new();
    write(
        &mut frame,
        Kind::Request,
        EncodingCodes::DEFAULT,
        3,
        |out| out.extend([0xff; 30]),
    );
    faulty_client.stream.write_all(&frame).unwrap();
    let empty = Message::Merge {
        messages: Vec::new(),
        ids: Vec::new(),
    };
    assert_eq!(faulty_client.call(&empty), Message::MergeResult(Vec::new()));

    let unknown = faulty_client.call(&Message::GlobalCommit(xid_request("nonsense")));
    assert_eq!(
        unknown,
        Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Finished)
    );

    // Bytes that are not a Seata frame close the connection.
    faulty_client
        .stream
        .write_all(b"GET / HTTP/1.1\r\n\r\n")
        .unwrap();
    assert!(faulty_client.receive().is_none());

    let response = client.call(&Message::GlobalCommit(xid_request(&id)));
    assert_eq!(
        response,
        Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Committed)
    );
}

//! Signals, overrides and the checker's findings on a real node, through the CLI, HTTP and the SDK.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use diwan::saga::{Client, Outcome, SagaError, SignalOutcome, Start};
use diwan_testkit::{decode_output, eventually, free_address, raw_http_request};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::access::node::{LoginNode, PASSWORD, basic_auth};
use crate::support::{disable_roles_except, diwan, read_metric, web};

/// A node, and an HTTP participant that records the bodies of its requests.
struct Fixture {
    node: LoginNode,
    participant: String,
    bodies: Arc<Mutex<Vec<String>>>,
    runtime: Runtime,
    root: TempDir,
}

impl Fixture {
    fn start(settings: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let other_roles = disable_roles_except(&["config", "saga"]);
        let other_roles: Vec<&str> = other_roles.iter().map(String::as_str).collect();
        let node = LoginNode::start(root.path(), settings, &other_roles);

        let runtime = Runtime::new().unwrap();
        let bodies = Arc::<Mutex<Vec<String>>>::default();
        let received = bodies.clone();
        let address = runtime.block_on(web::start_server(None, move |request| {
            let status = if request.uri() == "/down" { 503 } else { 200 };
            received.lock().push(request.into_body());
            async move { Some((status, "true".to_owned())) }
        }));

        Self {
            node,
            participant: format!("http://{address}"),
            bodies,
            runtime,
            root,
        }
    }

    fn task(&self, route: &str, input: &str, next: &str) -> Value {
        json!({"Type": "ServiceTask", "ServiceName": self.participant, "ServiceMethod": route, "Input": [input], "Next": next})
    }

    /// Returns a definition that waits for `approve`, then for `result`, and reports that value.
    fn order_definition(&self) -> Value {
        let wait = |signal: &str, next: &str| {
            json!({
                "Type": "Wait", "Signal": signal, "TimeoutSeconds": 3_600,
                "Output": {signal: "$.#root"}, "Next": next, "OnTimeout": "Expired",
            })
        };
        json!({"Name": "order", "StartState": "Approval", "Extensions": {"plain_parameters": true}, "States": {
            "Approval": wait("approve", "Payment"),
            "Payment": wait("result", "Report"),
            "Report": self.task("/report", "$.[result]", "Done"),
            "Expired": {"Type": "Fail"},
            "Done": {"Type": "Succeed"},
        }})
    }

    /// Returns a definition whose debit succeeds, and whose credit has an unknown outcome forever.
    fn transfer_definition(&self) -> Value {
        let booking = |effect: &str, route: &str, next: &str| {
            let mut task = self.task(route, "$.[cents]", next);
            task["IsForUpdate"] = true.into();
            task["Extensions"] = json!({"effect": effect, "amount": "$.[cents]"});
            task
        };
        json!({"Name": "transfer", "StartState": "Debit", "States": {
            "Debit": booking("debit", "/debit", "Credit"),
            "Credit": booking("credit", "/down", "Done"),
            "Done": {"Type": "Succeed"},
        }})
    }

    /// Writes a definition to a file, and returns its path.
    fn write(&self, definition: &Value) -> String {
        let path = self.root.path().join("definition.json");
        fs::write(&path, format!("{definition:#}")).unwrap();
        path.to_string_lossy().into_owned()
    }

    fn define(&self, definition: &Value, tenant: &str) {
        let request = format!("POST /saga/v1/machines?tenant={tenant}");
        self.node
            .server
            .wait_for_ok(&request, &definition.to_string());
    }

    fn start_saga(&self, start: &Value) {
        self.node.admin_request("POST /saga/v1/sagas", start);
    }

    fn wait_for_saga(&self, id: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        let path = format!("/saga/v1/sagas/{id}");
        self.node.server.wait_for_json(&path, is_expected)
    }

    /// Runs `diwan saga` with arguments that contain no spaces.
    fn cli(&self, arguments: &str) -> (i32, String, String) {
        let arguments: Vec<&str> = ["saga"].into_iter().chain(arguments.split(' ')).collect();
        self.node.server.cli(&arguments)
    }

    #[track_caller]
    fn cli_ok(&self, arguments: &str) -> String {
        let (code, stdout, stderr) = self.cli(arguments);
        assert_eq!(code, 0, "{arguments}: {stdout}{stderr}");
        stdout
    }

    /// Sends a request to the saga port, with the login of `user` unless that is empty.
    fn send_as(&self, user: &str, request: &str, body: &str) -> (u16, String) {
        let address = self.node.address("saga.listen");
        let mut headers = format!("Host: {address}\r\nContent-Type: application/json\r\n");
        if !user.is_empty() {
            headers += &format!("Authorization: {}\r\n", basic_auth(user)[0].1);
        }
        eventually(request, || {
            raw_http_request(&address, request, &headers, body)
        })
    }

    #[track_caller]
    fn assert_audited(&self, user: Option<&str>, action: &str, outcome: u16) {
        let audit = self.node.server.get("/audit");
        let is_recorded = audit["changes"].as_array().unwrap().iter().any(|change| {
            let is_by_user = user.is_none_or(|user| change["who"] == user);
            is_by_user && change["action"]["en"] == action && change["outcome"] == outcome
        });
        assert!(is_recorded, "{user:?} {action} {outcome}: {audit:#}");
    }
}

#[test]
fn the_cli_shows_waits_and_sends_signals_by_id_and_business_key() {
    let fixture = Fixture::start("");
    fixture.define(&fixture.order_definition(), "blue");
    for id in ["1", "2"] {
        let business_key = format!("order/{id}");
        fixture.start_saga(
            &json!({"id": id, "machine": "order", "tenant": "blue", "business_key": business_key}),
        );
    }

    // The second signal arrives first. Its numbers would not survive a conversion to doubles.
    let value = r#"{"amount":19.90,"id":123456789012345678901234567890,"$class":"a.B"}"#;
    let kept = fixture.cli_ok(&format!("signal 1 result {value}"));
    assert_eq!(kept, "Kept signal result until saga 1 waits for it.\n");
    let shown = fixture.cli_ok("get 1");
    assert!(
        shown.contains("waits for     approve in Approval until 2"),
        "{shown}"
    );
    assert!(shown.contains("kept signals  result\n"), "{shown}");

    let delivered = fixture.cli_ok("signal order/1 approve --business-key --tenant blue");
    assert_eq!(delivered, "Delivered signal approve to saga order/1.\n");
    fixture.wait_for_saga("1", |saga| saga["status"] == "SU");
    let repeated = fixture.cli_ok(&format!(
        "signal order/1 result {value} --tenant blue --json"
    ));
    assert_eq!(
        serde_json::from_str::<Value>(&repeated).unwrap(),
        json!({"outcome": "repeated"})
    );
    assert_eq!(*fixture.bodies.lock(), [value]);

    fixture.cli_ok("signal 2 approve -5");
    let listed = fixture.cli_ok("list --waiting");
    assert_eq!(listed.lines().count(), 2, "{listed}");
    assert!(listed.contains("result in Payment until 2"), "{listed}");
    assert_eq!(fixture.cli_ok("list --stuck"), "no sagas\n");
    assert_eq!(read_metric(&fixture.node.server, "diwan_saga_waiting"), 1.0);
}

#[test]
fn a_rejected_signal_has_a_status_and_an_exit_code() {
    let fixture = Fixture::start("");
    fixture.define(&fixture.order_definition(), "");
    fixture.start_saga(&json!({"id": "a", "machine": "order", "business_key": "b"}));
    fixture.start_saga(&json!({"id": "b", "machine": "order"}));
    fixture.cli_ok("signal a approve true");

    let oversized = format!("\"{}\"", "x".repeat(64 << 10));
    for (saga, signal, value, status, code, exit_code) in [
        ("absent", "approve", "1", 404, "not_found", 1),
        ("a", "absent", "1", 404, "not_found", 1),
        ("a", "approve", "false", 409, "conflict", 1),
        ("b", "result", "1", 409, "ambiguous_name", 1),
        ("a", "result", &oversized, 413, "too_large", 1),
        ("a", "result", "yes", 400, "invalid_request", 2),
    ] {
        let request = format!("POST /saga/v1/sagas/{saga}/signals/{signal}");
        let (actual, body) = fixture.send_as("", &request, value);
        let error: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(
            (actual, &error["code"]),
            (status, &json!(code)),
            "{request}: {body}"
        );

        let (actual, stdout, stderr) = fixture.cli(&format!("signal {saga} {signal} {value}"));
        assert_eq!((actual, &*stdout), (exit_code, ""), "{request}: {stderr}");
        assert!(
            exit_code == 2 || stderr.contains(error["error"].as_str().unwrap()),
            "{stderr}"
        );
    }

    // The flag resolves the ambiguous name.
    fixture.cli_ok("signal b result 1 --business-key");
    fixture.wait_for_saga("a", |saga| saga["status"] == "SU");
    fixture.wait_for_saga("b", |saga| saga["waits"][0]["signal"] == "approve");
}

#[test]
fn signals_need_the_operator_role_and_are_audited() {
    let fixture = Fixture::start(
        "saga.login = true
        console = { listen = 'HOST:8443', certificate = 'CERTIFICATE.pem', key = 'CERTIFICATE.key' }",
    );
    fixture.define(&fixture.order_definition(), "");
    fixture.start_saga(&json!({"id": "1", "machine": "order"}));
    for (user, role) in [("ann", "operator"), ("bob", "viewer")] {
        fixture.node.add_user(user, json!({"role": role}), &[]);
    }

    for (user, status) in [("", 401), ("bob", 403), ("ann", 200)] {
        let request = "POST /saga/v1/sagas/1/signals/approve";
        let (actual, body) = fixture.send_as(user, request, r#""secret""#);
        assert_eq!(actual, status, "{user}: {body}");
    }
    for (user, exit_code) in [("bob", 1), ("ann", 0)] {
        let (actual, output) = fixture.node.run_as(user, "saga signal 1 result true");
        assert_eq!(actual, exit_code, "{user}: {output}");
    }

    for signal in ["approve", "result"] {
        let action = format!("Send the signal {signal} to the saga 1");
        fixture.assert_audited(Some("bob"), &action, 403);
        fixture.assert_audited(Some("ann"), &action, 200);
    }
    assert!(
        !fixture
            .node
            .server
            .get("/audit")
            .to_string()
            .contains("secret")
    );
}

#[test]
fn an_unbalanced_command_needs_the_override_which_is_audited() {
    let fixture = Fixture::start("");
    fixture.define(&fixture.transfer_definition(), "");
    for id in ["1", "2"] {
        fixture.start_saga(&json!({"id": id, "machine": "transfer", "params": {"cents": 5}}));
    }

    // A command is also rejected while recovery is calling the participant.
    for operation in ["skip", "compensate", "forget"] {
        eventually(operation, || match fixture.cli(&format!("{operation} 1")) {
            (0, stdout, _) => panic!("{stdout}"),
            (1, _, stderr) if stderr.contains("--allow-unbalanced") => Ok(()),
            other => Err(other),
        });
    }
    fixture.assert_audited(None, "Forget the saga 1", 409);

    eventually("the override", || {
        fixture.cli("forget 1 --allow-unbalanced").0 == 0
    });
    fixture.assert_audited(None, "Forget the saga 1 with allow_unbalanced=true", 200);

    let request = "POST /saga/v1/sagas/2/skip?allow_unbalanced=true";
    eventually(request, || fixture.send_as("", request, "").0 == 200);
    fixture.assert_audited(
        None,
        "Skip a step of the saga 2 with allow_unbalanced=true",
        200,
    );
}

#[test]
fn put_stores_a_definition_and_prints_its_findings() {
    let fixture = Fixture::start("");
    fixture.define(&fixture.order_definition(), "");

    let file = fixture.write(&fixture.order_definition());
    let clean = fixture.cli(&format!("definition put {file}"));
    assert_eq!(
        clean,
        (0, "Stored saga definition order.\n".into(), String::new())
    );

    let file = fixture.write(&fixture.transfer_definition());
    let (code, stdout, stderr) = fixture.cli(&format!("definition put {file} --tenant blue"));
    assert_eq!(code, 0);
    assert!(
        stdout.starts_with(&format!("Stored saga definition transfer.\n{file}:")),
        "{stdout}"
    );
    assert!(
        stdout.contains("error[") && stdout.contains("plain_parameters"),
        "{stdout}"
    );
    assert!(stderr.contains("transfer can lose money"), "{stderr}");
    fixture
        .node
        .server
        .get("/saga/v1/machines/transfer?tenant=blue");

    let printed = fixture.cli_ok(&format!("definition put {file} --json"));
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(printed["findings"][0]["severity"], "error", "{printed}");

    // The sub-saga exists only in the default tenant, and neither definition moves money.
    let call = json!({"Type": "SubStateMachine", "StateMachineName": "order", "Next": "Done"});
    let states = json!({"Call": call, "Done": {"Type": "Succeed"}});
    let file = fixture.write(&json!({"Name": "parent", "StartState": "Call", "States": states}));
    let resolved = fixture.cli_ok(&format!("definition put {file}"));
    assert!(!resolved.contains("[name]"), "{resolved}");
    let (_, stdout, stderr) = fixture.cli(&format!("definition put {file} --tenant blue"));
    assert!(
        stdout.contains("[name]") && !stderr.contains("money"),
        "{stdout}{stderr}"
    );
}

#[test]
fn put_reports_success_although_the_check_fails() {
    let runtime = Runtime::new().unwrap();
    let node = runtime.block_on(web::start_server(None, |request| async move {
        (request.uri().path() == "/saga/v1/machines").then(|| (200, "{}".to_owned()))
    }));
    let file = tempfile::NamedTempFile::new().unwrap();
    let definition = r#"{"Name": "m", "StartState": "E", "States": {"E": {"Type": "Succeed"}}}"#;
    fs::write(&file, definition).unwrap();

    let mut put = diwan();
    put.args(["saga", "definition", "put", "--admin", &node.to_string()]);
    let (code, stdout, stderr) = decode_output(put.arg(file.path()).output().unwrap());

    assert_eq!((code, &*stdout), (0, "Stored saga definition m.\n"));
    assert!(stderr.contains("is stored, but not checked"), "{stderr}");
}

#[test]
fn plain_parameters_are_advised_and_reach_the_participant_unchanged() {
    let fixture = Fixture::start("");
    let states =
        json!({"Send": fixture.task("/orders", "$.[data]", "Done"), "Done": {"Type": "Succeed"}});
    let mut definition = json!({"Name": "send", "StartState": "Send", "States": states});
    let check = |definition: &Value| {
        fixture.cli_ok(&format!("check {} --strict", fixture.write(definition)))
    };

    let advised = check(&definition);
    assert!(
        advised.contains("warning[") && advised.contains("plain_parameters"),
        "{advised}"
    );
    definition["Extensions"] = json!({"plain_parameters": true});
    assert_eq!(check(&definition), "1 file: 0 errors, 0 warnings\n");

    fixture.define(&definition, "");
    let data = r#"{"$class":"a.B","@type":"c.D","due":{"$date":"today"},"rows":[{"$decimal":"x"}],"amount":19.90}"#;
    let start =
        format!(r#"{{"id":"1","machine":"send","wait_ms":60000,"params":{{"data":{data}}}}}"#);
    let (status, saga) = fixture.send_as("", "POST /saga/v1/sagas", &start);

    assert_eq!(status, 200, "{saga}");
    assert_eq!(*fixture.bodies.lock(), [data], "{saga}");
}

#[test]
fn the_status_reports_that_the_limit_shortens_the_memory_of_ids() {
    let fixture = Fixture::start("saga = { keep_ended_ms = 10, remember_max = 3 }");
    let server = &fixture.node.server;
    let states = json!({"Done": {"Type": "Succeed"}});
    fixture.define(
        &json!({"Name": "empty", "StartState": "Done", "States": states}),
        "",
    );
    assert_eq!(read_metric(server, "diwan_saga_remember_shortened"), 0.0);
    assert!(!server.cli(&["status"]).1.contains("remember_max"));

    let mut ids = 0..;
    eventually("the limit to be exceeded", || {
        let id = ids.next().unwrap().to_string();
        fixture.start_saga(&json!({"id": id, "machine": "empty"}));
        read_metric(server, "diwan_saga_remember_shortened") == 1.0
    });

    eventually("the problem in the status", || {
        match server.cli(&["status"]) {
            (_, status, _) if status.contains("saga.remember_max") => Ok(()),
            other => Err(other),
        }
    });
}

#[test]
fn the_sdk_runs_a_saga_although_some_nodes_are_unavailable() {
    let fixture = Fixture::start("saga.login = true");
    fixture
        .node
        .add_user("ann", json!({"role": "operator"}), &[]);

    fixture.runtime.block_on(async {
        let busy = web::start_server(None, |_| async { Some((503, String::new())) }).await;
        let nodes = [
            free_address(),
            busy.to_string(),
            fixture.node.address("saga.listen"),
        ];
        let anonymous = Client::new(&nodes).unwrap().with_tenant("a&b");
        let sagas = anonymous.clone().with_login("ann", PASSWORD);
        sagas
            .define(&fixture.order_definition().to_string())
            .await
            .unwrap();

        let start = Start::new("ä/1", "order").with_business_key("key?");
        let params = json!({"cents": 5});
        let saga = sagas.start(&start, &params).await.unwrap();
        assert_eq!((saga.outcome(), &*saga.waits[0].signal), (None, "approve"));

        for expected in [SignalOutcome::Kept, SignalOutcome::Repeated] {
            let outcome = sagas.signal_by_business_key("key?", "result", &u128::MAX);
            assert_eq!(outcome.await.unwrap(), expected);
        }
        assert_eq!(
            sagas.get("ä/1").await.unwrap().unwrap().kept_signals,
            ["result"]
        );
        let outcome = sagas.signal("ä/1", "approve", &true).await;
        assert_eq!(outcome.unwrap(), SignalOutcome::Delivered);

        let start = start.with_wait(Duration::from_secs(60));
        let saga = sagas.start(&start, &params).await.unwrap();
        assert_eq!(saga.outcome(), Some(Outcome::Succeeded));
        assert_eq!(*fixture.bodies.lock(), [u128::MAX.to_string()]);
        assert!(sagas.get("absent").await.unwrap().is_none());

        let unreachable = Client::new(&nodes[..2])
            .unwrap()
            .with_timeout(Duration::from_millis(200));
        let errors = [
            anonymous.get("ä/1").await.unwrap_err(),
            sagas.start(&start, &json!({"cents": 6})).await.unwrap_err(),
            sagas.start(&start, &[1]).await.unwrap_err(),
            sagas.signal("key?", "result", &1).await.unwrap_err(),
            sagas.signal("ä/1", "result", &1).await.unwrap_err(),
            sagas
                .signal("ä/1", "result", &"x".repeat(64 << 10))
                .await
                .unwrap_err(),
            unreachable.get("ä/1").await.unwrap_err(),
            Client::new(["http://host:8792/saga/v1"]).unwrap_err(),
        ];
        assert!(
            matches!(
                errors,
                [
                    SagaError::Denied(_),
                    SagaError::Conflict(_),
                    SagaError::InvalidRequest(_),
                    SagaError::NotFound(_),
                    SagaError::Conflict(_),
                    SagaError::TooLarge(_),
                    SagaError::Unavailable(_),
                    SagaError::InvalidAddress(_),
                ]
            ),
            "{errors:#?}"
        );
    });
}

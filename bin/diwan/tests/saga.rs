//! Tests of sagas on a real node, with SOFARPC participants, the HTTP API, and nodes that are
//! killed during a saga.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan::Hessian;
use diwan::net::ServerOptions;
use diwan::rpc::Server;
use diwan::rpc::registry::{Announcement, RegistryClient, RegistryOptions, Servers};
use diwan_testkit::{
    Node, Signal, decode_output, eventually, free_address, raw_http_request, send_signal,
    wait_for_listener,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::support::{diwan, external_log_arguments, stable_leader_settings, start_node};

/// The exception that a failing step throws.
#[derive(Clone, Debug, PartialEq, Eq, Hessian)]
#[hessian(class = "com.x.StepException", throwable)]
pub struct StepException {
    #[hessian(message)]
    message: String,
}

impl fmt::Display for StepException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// A participant that records its calls and can be configured to fail.
#[diwan::service(interface = "com.x.Steps", version = "1.0")]
pub trait Steps {
    async fn step(&self, saga: String, name: String) -> Result<String, StepException>;
}

#[derive(Clone, Default)]
struct RecordingParticipant(Arc<Mutex<ParticipantState>>);

#[derive(Default)]
struct ParticipantState {
    calls: Vec<String>,
    /// Number of remaining failures for each step.
    failures: BTreeMap<String, u32>,
    /// Delay of each slow step.
    slow: BTreeMap<String, Duration>,
}

impl RecordingParticipant {
    fn calls(&self) -> Vec<String> {
        self.0.lock().calls.clone()
    }
}

impl Steps for RecordingParticipant {
    async fn step(&self, saga: String, name: String) -> Result<String, StepException> {
        let pause = {
            let mut state = self.0.lock();
            state.calls.push(format!("{saga} {name}"));
            if let Some(remaining) = state
                .failures
                .get_mut(&name)
                .filter(|remaining| **remaining > 0)
            {
                *remaining -= 1;
                let message = format!("{name} fails");
                return Err(StepException { message });
            }
            state.slow.get(&name).copied()
        };
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
        Ok(format!("{name} done"))
    }
}

pub struct SagaNode {
    pub node: Node,
    listen: String,
}

fn start_saga_node(root: &Path) -> SagaNode {
    start_saga_node_with(root, "")
}

pub fn start_saga_node_with(root: &Path, settings: &str) -> SagaNode {
    let id = free_address();
    let saga_node = spawn_saga_node(root, &id, &id, settings);
    saga_node.node.wait_for_ready();
    saga_node
}

fn spawn_saga_node(root: &Path, id: &str, peers: &str, settings: &str) -> SagaNode {
    let listen = free_address();
    let config = root.join(format!("{id}.toml"));
    let text = format!("[saga]\nlisten = \"{listen}\"\n{settings}");
    fs::write(&config, text).unwrap();

    let extra = [
        "--no-registry",
        "--no-tx",
        "--peers",
        peers,
        "--config",
        config.to_str().unwrap(),
    ];
    let node = start_node(root, id, &extra);
    SagaNode { node, listen }
}

impl SagaNode {
    fn send_request(&self, request: &str, body: &str) -> Option<(u16, Value)> {
        let headers = "Content-Type: application/json\r\n";
        let (code, body) = raw_http_request(&self.listen, request, headers, body)?;
        Some((
            code,
            serde_json::from_str(&body).unwrap_or(Value::String(body)),
        ))
    }

    #[track_caller]
    pub fn wait_for_response(
        &self,
        request: &str,
        body: &str,
        wanted: impl Fn(u16, &Value) -> bool,
    ) -> Value {
        eventually(request, || match self.send_request(request, body) {
            Some((status, response)) if wanted(status, &response) => Ok(response),
            other => Err(other),
        })
    }

    #[track_caller]
    fn wait_for_api(&self) {
        self.node.wait_for_ready();
        wait_for_listener(&self.listen);
    }

    pub fn store_definition(&self, definition: &Value) {
        let definition = definition.to_string();
        self.wait_for_response("POST /saga/v1/machines", &definition, |code, _| code == 200);
    }

    fn define_saga(&self, name: &str, participant: &str) {
        let machine = saga_definition(name, participant);
        self.wait_for_response("POST /saga/v1/machines", &machine, |code, _| code == 200);
    }

    fn start_saga(&self, id: &str, machine: &str, wait_ms: u64) -> Value {
        let start =
            json!({ "id": id, "machine": machine, "params": { "id": id }, "wait_ms": wait_ms });
        self.wait_for_response("POST /saga/v1/sagas", &start.to_string(), |code, _| {
            code == 200
        })
    }
}

fn saga_definition(name: &str, participant: &str) -> String {
    let step = |name: &str, extra: Value| {
        let mut state = json!({
            "Type": "ServiceTask",
            "ServiceName": format!("bolt://{participant}/com.x.Steps:1.0"),
            "ServiceMethod": "step",
            "ParameterTypes": ["java.lang.String", "java.lang.String"],
            "Input": ["$.[id]", name],
        });
        state
            .as_object_mut()
            .unwrap()
            .extend(extra.as_object().unwrap().clone());
        state
    };

    let undo = json!([{ "Exceptions": ["com.x.StepException"], "Next": "Undo" }]);
    json!({
        "Name": name,
        "StartState": "A",
        "States": {
            "A": step("A", json!({ "IsForUpdate": true, "CompensateState": "UndoA", "Next": "B", "Output": { "a": "$.#root" } })),
            "B": step("B", json!({ "IsForUpdate": true, "CompensateState": "UndoB", "Next": "Done", "Catch": undo })),
            "UndoA": step("undo A", json!({})),
            "UndoB": step("undo B", json!({})),
            "Undo": { "Type": "CompensationTrigger", "Next": "Failed" },
            "Done": { "Type": "Succeed" },
            "Failed": { "Type": "Fail", "ErrorCode": "FAILED", "Message": "undone" },
        },
    })
    .to_string()
}

fn start_participant(recorder: &RecordingParticipant) -> Server {
    Server::builder("127.0.0.1:0")
        .publish(StepsServer::new(recorder.clone()))
        .start()
        .unwrap()
}

#[test]
fn saga_calls_its_participants_and_compensates_on_failure() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node(root.path());
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    saga_node.define_saga("order", &server.local_addr().to_string());

    // A definition that refers to a missing state is rejected.
    let bad = saga_definition("bad", "x").replace("\"Next\":\"B\"", "\"Next\":\"Nowhere\"");
    let (code, response) = saga_node
        .send_request("POST /saga/v1/machines", &bad)
        .unwrap();
    assert_eq!(code, 409, "{response}");
    assert!(
        response["error"].as_str().unwrap().contains("Nowhere"),
        "{response}"
    );

    // `SU` is Seata's status for success.
    let done = saga_node.start_saga("S1", "order", 10_000);
    assert_eq!(
        (&done["status"], &done["variables"]["a"]),
        (&json!("SU"), &json!("A done")),
        "{done}"
    );
    assert_eq!(recorder.calls(), ["S1 A", "S1 B"]);

    // Starting the same ID again returns the existing saga.
    let again = saga_node.start_saga("S1", "order", 10_000);
    assert_eq!(
        (&again["status"], recorder.calls().len()),
        (&json!("SU"), 2)
    );

    // If step B fails, both steps are compensated in reverse order.
    recorder.0.lock().failures.insert("B".into(), 1);
    let undone = saga_node.start_saga("S2", "order", 10_000);
    assert_eq!(undone["compensation_status"], "SU", "{undone}");
    assert_eq!(
        recorder.calls()[2..],
        ["S2 A", "S2 B", "S2 undo B", "S2 undo A"]
    );
    assert!(
        undone["trouble"]
            .as_str()
            .is_some_and(|reason| !reason.is_empty()),
        "{undone}"
    );

    // An unknown saga, an unknown definition and malformed JSON are errors.
    let (code, _) = saga_node.send_request("GET /saga/v1/sagas/S9", "").unwrap();
    assert_eq!(code, 404);
    let start = json!({ "id": "S3", "machine": "nothing" }).to_string();
    let (code, response) = saga_node
        .send_request("POST /saga/v1/sagas", &start)
        .unwrap();
    assert_eq!(
        (
            code,
            response["error"].as_str().unwrap().contains("nothing")
        ),
        (409, true)
    );
    let (code, _) = saga_node
        .send_request("POST /saga/v1/sagas", "{\"id\": 7")
        .unwrap();
    assert!(code == 400 || code == 422, "{code}");
}

#[test]
fn stuck_saga_is_listed_and_resolved_by_an_operator() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node(root.path());
    let recorder = RecordingParticipant::default();
    // No participant listens at this address.
    let unreachable = free_address();
    saga_node.define_saga("order", &unreachable);
    let response = saga_node.start_saga("S1", "order", 10_000);
    assert_eq!(response["is_running"], false, "{response}");

    // Step B fails and so does its compensation, which leaves the status unknown (`UN`).
    recorder.0.lock().failures.insert("undo B".into(), 1_000);
    recorder.0.lock().failures.insert("B".into(), 1);
    let server = start_participant(&recorder);
    saga_node.define_saga("order", &server.local_addr().to_string());
    let response = saga_node.start_saga("S2", "order", 10_000);
    assert_eq!(response["status"], "UN", "{response}");

    let stuck = saga_node.wait_for_response(
        "GET /saga/v1/sagas?stuck=true&contains=S2",
        "",
        |_, response| {
            response["sagas"]
                .as_array()
                .is_some_and(|all| all.len() == 1)
        },
    );
    assert!(stuck["sagas"][0]["recovers_ms"].is_u64(), "{stuck}");

    let diwan = |arguments: &[&str]| {
        let mut command = diwan();
        command
            .arg("saga")
            .args(arguments)
            .args(["--admin", &saga_node.node.admin]);
        decode_output(command.output().unwrap())
    };
    let (code, listed, _) = diwan(&["list", "--stuck"]);
    assert!(
        code == 0 && listed.contains("S2") && listed.contains("undo B fails"),
        "{listed}"
    );
    let (code, shown, _) = diwan(&["show", "S2"]);
    assert!(code == 0 && shown.contains("UndoB"), "{shown}");
    let (_, machines, _) = diwan(&["machines"]);
    assert!(machines.contains("order"), "{machines}");
    assert_eq!(diwan(&["skip", "S9"]).0, 1);

    // The participant is fixed, so the compensation can succeed.
    recorder.0.lock().failures.clear();
    saga_node.wait_for_response("POST /saga/v1/sagas/S2/compensate", "", |code, _| {
        code == 200 || code == 409
    });
    let done = saga_node.wait_for_response("GET /saga/v1/sagas/S2", "", |_, response| {
        response["compensation_status"] == "SU"
    });
    assert!(!done["history"].as_array().unwrap().is_empty());
}

/// A finished saga stays in the archive across restarts, and can be reloaded to be compensated.
#[test]
fn finished_saga_is_archived_and_can_be_reloaded() {
    let root = tempfile::tempdir().unwrap();
    let mut saga_node = start_saga_node_with(root.path(), "keep_ended_ms = 100\n");
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    saga_node.define_saga("order", &server.local_addr().to_string());
    assert_eq!(saga_node.start_saga("S1", "order", 10_000)["status"], "SU");

    let live_count = |saga_node: &SagaNode| {
        saga_node.send_request("GET /saga/v1/sagas", "").unwrap().1["living"].clone()
    };
    // The saga moves to the archive. The second round checks the same after a restart.
    for _ in 0..2 {
        saga_node.wait_for_response("GET /saga/v1/sagas", "", |_, response| {
            response["living"] == 0
        });
        let ended =
            saga_node.wait_for_response("GET /saga/v1/sagas?ended=true", "", |_, response| {
                response["sagas"]
                    .as_array()
                    .is_some_and(|all| all.len() == 1)
            });
        assert_eq!(
            (&ended["sagas"][0]["id"], &ended["sagas"][0]["machine"]),
            (&json!("S1"), &json!("order"))
        );
        let (code, response) = saga_node.send_request("GET /saga/v1/sagas/S1", "").unwrap();
        assert_eq!(
            (code, response["history"].as_array().unwrap().len()),
            (200, 2)
        );
        saga_node.node.kill();
        saga_node.node.restart();
        saga_node.node.wait_for_ready();
    }

    // Replaying the log restores the saga until it is archived again.
    saga_node.wait_for_response("GET /saga/v1/sagas", "", |_, response| {
        response["living"] == 0
    });
    let decide = |operation: &str| {
        let request = format!("POST /saga/v1/sagas/{operation}");
        saga_node.wait_for_response(&request, "", |code, _| code == 200 || code == 409)
    };
    assert!(
        decide("S9/reload")["error"]
            .as_str()
            .unwrap()
            .contains("archive")
    );

    // Only an archived saga can be reloaded, and then it can be compensated.
    assert_eq!(decide("S1/reload")["id"], "S1");
    assert_eq!(live_count(&saga_node), 1);
    assert!(decide("S1/reload")["error"].is_string(), "it lives");

    assert_eq!(decide("S1/compensate")["id"], "S1");
    saga_node.wait_for_response("GET /saga/v1/sagas/S1", "", |_, response| {
        response["compensation_status"] == "SU"
    });
    assert_eq!(recorder.calls(), ["S1 A", "S1 B", "S1 undo B", "S1 undo A"]);
}

#[test]
fn saga_continues_after_its_node_is_killed() {
    let root = tempfile::tempdir().unwrap();
    let mut saga_node = start_saga_node(root.path());
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    saga_node.define_saga("order", &server.local_addr().to_string());

    recorder
        .0
        .lock()
        .slow
        .insert("A".into(), Duration::from_millis(700));
    let response = saga_node.start_saga("S1", "order", 0);
    assert_eq!(response["is_running"], true, "{response}");
    eventually("the first call", || !recorder.calls().is_empty());

    // Kill the node while a call is in flight. The call is repeated after the restart.
    saga_node.node.kill();
    saga_node.node.restart();
    let done = saga_node.wait_for_response("GET /saga/v1/sagas/S1", "", |_, response| {
        response["is_running"] == false
    });
    assert_eq!(done["status"], "SU", "{done}");
    assert_eq!(recorder.calls(), ["S1 A", "S1 A", "S1 B"]);
}

/// Sagas are sharded over the logs and survive a restart. A saga cannot be started again in another
/// log.
#[test]
fn sagas_are_spread_over_logs() {
    let root = tempfile::tempdir().unwrap();
    let mut saga_node = start_saga_node_with(root.path(), "logs = 3\n");
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    saga_node.define_saga("order", &server.local_addr().to_string());

    for number in 0..24 {
        let done = saga_node.start_saga(&format!("S{number}"), "order", 10_000);
        assert_eq!(done["status"], "SU", "{done}");
    }

    // While a slow saga holds a business key, no other saga can use that key.
    recorder
        .0
        .lock()
        .slow
        .insert("A".into(), Duration::from_millis(700));
    let start_with_key = |id: &str| {
        let start =
            json!({ "id": id, "machine": "order", "business_key": "K", "params": { "id": id } });
        saga_node
            .send_request("POST /saga/v1/sagas", &start.to_string())
            .unwrap()
    };

    assert_eq!(start_with_key("K1").0, 200);
    let (code, response) = start_with_key("K2");
    assert!(
        code == 409 && response.to_string().contains("is in use"),
        "{response}"
    );
    let (code, response) = start_with_key("S7");
    assert_eq!(code, 409, "{response}");

    // Crash while sagas are running. All 37 must succeed: 36 numbered ones and `K1`.
    for number in 24..36 {
        saga_node.start_saga(&format!("S{number}"), "order", 0);
    }
    saga_node.node.kill();
    saga_node.node.restart();
    let all = saga_node.wait_for_response("GET /saga/v1/sagas?limit=100", "", |code, response| {
        let ended = |saga: &Value| saga["status"] == "SU";
        code == 200
            && response["sagas"]
                .as_array()
                .is_some_and(|all| all.len() == 37 && all.iter().all(ended))
    });
    assert_eq!(all["living"], 37, "{all}");

    let compensated =
        saga_node.wait_for_response("POST /saga/v1/sagas/S30/compensate", "", |code, _| {
            code == 200
        });
    assert_eq!(compensated["id"], "S30");
    saga_node.wait_for_response("GET /saga/v1/sagas/S30", "", |_, response| {
        response["compensation_status"] == "SU"
    });

    // Each log has received a share of the sagas.
    let metrics = saga_node.node.wait_for_ok("GET /metrics", "");
    for group in ["saga", "saga-1", "saga-2"] {
        let named = format!("=\"{group}\"");
        let is_applied_index = |line: &&str| {
            line.contains(&named)
                && (line.starts_with("diwan_raft_applied_index")
                    || line.starts_with("diwan_log_applied_index"))
        };
        let applied = metrics
            .lines()
            .find(is_applied_index)
            .and_then(|entry| entry.rsplit(' ').next());
        let applied: u64 = applied.unwrap_or_default().parse().unwrap();
        assert!(applied > 8, "{group}: {applied}");
    }

    // The number of logs cannot change once a saga has started.
    let (code, _) = saga_node.node.stop_with(Signal::TERM);
    assert_eq!(code, Some(0));
    for logs in [1, 4] {
        let other = startup_error_with_logs(root.path(), logs);
        assert!(other.contains("saga.logs = 3"), "{other}");
    }
}

/// A busy response is not a failure. The node retries the call and lowers its concurrency for that
/// participant.
#[test]
fn a_busy_participant_fails_no_saga() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node(root.path());
    let recorder = RecordingParticipant::default();
    let slow = ("A".to_owned(), Duration::from_millis(300));
    recorder.0.lock().slow.extend([slow]);

    let options = ServerOptions {
        in_flight_max: 20,
        ..ServerOptions::default()
    };
    let server = Server::builder("127.0.0.1:0")
        .options(options)
        .publish(StepsServer::new(recorder.clone()))
        .start()
        .unwrap();
    saga_node.define_saga("order", &server.local_addr().to_string());

    // Start the sagas from many threads, because one thread is too slow on a busy host.
    std::thread::scope(|scope| {
        for tens in 0..20 {
            let saga_node = &saga_node;
            scope.spawn(move || {
                for number in 0..10 {
                    saga_node.start_saga(&format!("S{tens}{number}"), "order", 0);
                }
            });
        }
    });

    let count = |name: &str| {
        let calls = recorder.calls();
        calls.iter().filter(|calls| calls.ends_with(name)).count()
    };
    saga_node.wait_for_response("GET /saga/v1/sagas?running=true", "", |_, response| {
        response["sagas"].as_array().is_some_and(Vec::is_empty)
    });
    assert_eq!((count(" A"), count("undo A")), (200, 0));
    assert_eq!((count(" B"), count("undo B")), (200, 0));

    let (_, metrics) = saga_node.node.http("GET /metrics", "");
    let busy = metrics
        .lines()
        .find_map(|line| line.strip_prefix("diwan_saga_participant_busy_total"));
    assert!(
        busy.is_some_and(|entry| !entry.ends_with(" 0")),
        "{metrics}"
    );
}

/// A node can return a saga that was started through it, even if it applies the start later than
/// the leader.
#[test]
fn every_node_starts_sagas() {
    let root = tempfile::tempdir().unwrap();
    let ids = [(); 3].map(|()| free_address());
    let peers = ids.join(",");
    let settings = format!("keep_ended_ms = 0\n{}", stable_leader_settings());
    let saga_nodes = ids
        .each_ref()
        .map(|id| spawn_saga_node(root.path(), id, &peers, &settings));
    saga_nodes.iter().for_each(SagaNode::wait_for_api);

    let recorder = RecordingParticipant::default();
    // Slow down the first step, so that no following entry informs the followers of the commit.
    let slow = ("A".to_owned(), Duration::from_millis(20));
    recorder.0.lock().slow.extend([slow]);
    let server = start_participant(&recorder);
    saga_nodes[0].define_saga("order", &server.local_addr().to_string());

    for number in 0..60 {
        let id = format!("S{number}");
        let wait_ms = [0, 10_000][number % 2];
        let start =
            json!({ "id": id, "machine": "order", "params": { "id": id }, "wait_ms": wait_ms });
        let response =
            saga_nodes[number % 3].send_request("POST /saga/v1/sagas", &start.to_string());
        let (code, response) = response.unwrap();
        assert_eq!((code, &response["id"]), (200, &json!(id)), "{response}");
    }
}

/// Two of three nodes, possibly including the leader, are paused together. No start is acknowledged
/// without a majority, and all sagas continue once the nodes resume.
#[test]
fn sagas_continue_after_two_nodes_were_paused_together() {
    let root = tempfile::tempdir().unwrap();
    let ids = [(); 3].map(|()| free_address());
    let peers = ids.join(",");
    let saga_nodes = ids
        .each_ref()
        .map(|id| spawn_saga_node(root.path(), id, &peers, ""));
    saga_nodes.iter().for_each(SagaNode::wait_for_api);

    let recorder = RecordingParticipant::default();
    let slow = ("A".to_owned(), Duration::from_millis(300));
    recorder.0.lock().slow.extend([slow]);
    let server = start_participant(&recorder);
    saga_nodes[0].define_saga("order", &server.local_addr().to_string());

    let start = |saga_node: &SagaNode, id: &str| {
        let start = json!({ "id": id, "machine": "order", "params": { "id": id } });
        saga_node.send_request("POST /saga/v1/sagas", &start.to_string())
    };
    for number in 0..10 {
        let (code, response) = start(&saga_nodes[number % 3], &format!("S{number}")).unwrap();
        assert_eq!(code, 200, "{response}");
    }

    // Pause two nodes for two seconds.
    for paused_node in &saga_nodes[..2] {
        paused_node.node.signal(Signal::STOP);
    }
    std::thread::spawn({
        let ids: Vec<u32> = saga_nodes[..2]
            .iter()
            .map(|saga_node| saga_node.node.pid())
            .collect();
        move || {
            std::thread::sleep(Duration::from_secs(2));
            for id in ids {
                send_signal(id, Signal::CONT);
            }
        }
    });

    let started = Instant::now();
    let response = start(&saga_nodes[2], "late");
    // The start is either rejected or acknowledged only after a majority is back.
    let is_started = response.is_some_and(|(code, _)| code == 200);
    assert!(
        !is_started || started.elapsed() > Duration::from_secs(1),
        "{:?}",
        started.elapsed()
    );

    // Repeating the start is safe, whatever happened to the first attempt.
    start(&saga_nodes[2], "late");
    for id in (0..10)
        .map(|number| format!("S{number}"))
        .chain(["late".to_owned()])
    {
        let done = saga_nodes[2].wait_for_response(
            &format!("GET /saga/v1/sagas/{id}"),
            "",
            |code, response| code == 200 && response["is_running"] == false,
        );
        assert_eq!(done["status"], "SU", "{done}");
    }
}

/// Saga definitions from Seata refer to services by their Spring bean names.
#[test]
fn bean_names_resolve_to_services() {
    let root = tempfile::tempdir().unwrap();
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    let address = server.local_addr();

    let [id, listen, registry, session, meta] = std::array::from_fn(|_| free_address());
    let config = root.path().join("diwan.toml");
    let text = format!(
        "[saga]\nlisten = \"{listen}\"\n[saga.services]\nconfigured = \"bolt://{address}/com.x.Steps:1.0\"\n\
         [registry]\nlisten = \"{registry}\"\nsession_http = \"{session}\"\nmeta_http = \"{meta}\"\n"
    );
    fs::write(&config, text).unwrap();
    let extra = ["--no-tx", "--config", config.to_str().unwrap()];
    let saga_node = SagaNode {
        node: start_node(root.path(), &id, &extra),
        listen,
    };
    saga_node.node.wait_for_ready();

    // Stores a definition that calls the bean instead of a URL.
    let define = |name: &str, bean: &str, extensions: Value| {
        let url = "bolt://x/com.x.Steps:1.0";
        let mut machine: Value =
            serde_json::from_str(&saga_definition(name, "x").replace(url, bean)).unwrap();
        machine["Extensions"] = extensions;
        saga_node.wait_for_response("POST /saga/v1/machines", &machine.to_string(), |code, _| {
            code == 200
        });
    };

    // A bean is resolved from the node's settings, or from the definition's extensions.
    define("configured", "configured", Value::Null);
    define(
        "said",
        "shop",
        json!({"services": {"shop": format!("bolt://{address}/com.x.Steps:1.0")}}),
    );
    define("found", "steps", Value::Null);
    define("nobody", "orders", Value::Null);
    for name in ["configured", "said"] {
        let done = saga_node.start_saga(name, name, 10_000);
        assert_eq!(done["status"], "SU", "{done}");
    }

    // Otherwise it is matched with the services in the registry.
    let options = RegistryOptions::new(Servers::Ask(vec![session]));
    let registry = RegistryClient::start(options).unwrap();
    let _published = Server::builder("127.0.0.1:0")
        .publish(StepsServer::new(recorder.clone()))
        .register(&registry, Announcement::default())
        .start()
        .unwrap();
    saga_node
        .node
        .wait_for_text("GET /registry/v1/services", "com.x.Steps:1.0");
    let done = saga_node.start_saga("found", "found", 10_000);
    assert_eq!(done["status"], "SU", "{done}");

    // If nothing matches, the error names the bean, the available services and the setting.
    let response = saga_node.start_saga("nobody", "nobody", 10_000);
    let error = response["trouble"].as_str().unwrap();
    assert!(
        error.contains("bean `orders`")
            && error.contains("com.x.Steps:1.0")
            && error.contains("saga.services"),
        "{response}"
    );
}

#[test]
fn port_with_a_users_file_requires_a_login() {
    let root = tempfile::tempdir().unwrap();
    let users = root.path().join("users");
    fs::write(&users, "ann open sesame\n").unwrap();
    fs::set_permissions(&users, fs::Permissions::from_mode(0o600)).unwrap();
    let settings = format!("users_file = {users:?}\n");
    let saga_node = start_saga_node_with(root.path(), &settings);

    let list_sagas = |headers: &str| {
        raw_http_request(&saga_node.listen, "GET /saga/v1/sagas", headers, "").unwrap()
    };
    let (code, response) = list_sagas("");
    assert!(
        code == 401 && response.contains("a login is required"),
        "{code} {response}"
    );
    assert_eq!(list_sagas("Authorization: Basic YW5uOndyb25n\r\n").0, 401);
    // Base64 of `ann:open sesame`.
    assert_eq!(
        list_sagas("Authorization: Basic YW5uOm9wZW4gc2VzYW1l\r\n").0,
        200
    );
    // Operator commands need no login, because they use the admin API on the loopback interface.
    assert_eq!(saga_node.node.http("GET /saga/v1/sagas", "").0, 200);
}

/// Seata accepts definitions with comments and unquoted keys.
#[test]
fn definition_with_comments_is_accepted_and_runs() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node(root.path());
    let recorder = RecordingParticipant::default();
    let server = start_participant(&recorder);
    let machine = saga_definition("order", &server.local_addr().to_string()).replacen(
        "{\"Name\":",
        "{ // who\n Name:",
        1,
    );
    let (code, response) = saga_node
        .send_request("POST /saga/v1/machines", &machine)
        .unwrap();
    assert_eq!(code, 200, "{response}");
    assert_eq!(saga_node.start_saga("S1", "order", 10_000)["status"], "SU");

    let (code, response) = saga_node
        .send_request("POST /saga/v1/machines", "{\"Name\": /* no end")
        .unwrap();
    assert!(
        code == 409 && response["error"].as_str().unwrap().contains("1:10"),
        "{response}"
    );
}

#[test]
fn types_are_extracted_from_an_application_jar() {
    let types = |arguments: &[&str]| {
        let mut command = diwan();
        command.args(["saga", "types"]).args(arguments);
        decode_output(command.output().unwrap())
    };

    // In this Spring Boot archive, the facade is a nested jar.
    let jar = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/shop.jar");
    let (code, out, err) = types(&[jar]);
    assert_eq!(code, 0, "{err}");
    let document: Value = serde_json::from_str(&out).unwrap();
    let class = |name: &str| document["classes"][format!("com.shop.facade.{name}")].clone();

    assert_eq!(
        class("Types$Order")["fields"]["lines"],
        "java.util.List<com.shop.facade.Types$Line>"
    );
    assert_eq!(
        class("Types$Status")["constants"],
        json!(["NEW", "PAID", "CLOSED"])
    );
    assert_eq!(
        class("Types$UserRequest")["extends"],
        "com.shop.facade.Types$BaseRequest"
    );
    assert_eq!(
        class("OddService")["methods"]["save"],
        json!([["com.shop.facade.Types$Order"]])
    );
    assert_eq!(types(&[jar, "--package", "com.other."]).0, 1);

    let root = tempfile::tempdir().unwrap();
    let broken_path = root.path().join("broken.jar");
    let broken = broken_path.to_str().unwrap();
    let intact = fs::read(jar).unwrap();
    assert_eq!(types(&[broken]).0, 2);
    let mut rejected = 0;

    // Corrupt and truncate the jar at about 40 positions. The command may succeed or name the file,
    // but must not crash.
    for offset in (0..intact.len()).step_by(intact.len() / 40) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 0xff;
        for bytes in [&bytes[..], &intact[..offset]] {
            fs::write(broken, bytes).unwrap();
            let (code, _, err) = types(&[broken]);
            assert!(
                code == 0 || code == 1 && err.contains("broken.jar"),
                "{offset}: {code} {err}"
            );
            rejected += code;
        }
    }
    assert!(rejected > 40, "{rejected}");
}

/// Starts a node with a different `saga.logs` setting, and returns the error with which it exits.
fn startup_error_with_logs(root: &Path, logs: usize) -> String {
    let config = root.join("diwan.toml");
    let text = format!("[saga]\nlisten = \"{}\"\nlogs = {logs}\n", free_address());
    fs::write(&config, text).unwrap();

    let data = fs::read_dir(root)
        .unwrap()
        .flatten()
        .map(|entry| entry.path())
        .find(|entry| entry.join("node").exists())
        .unwrap();
    let id = fs::read_to_string(data.join("node")).unwrap();

    let mut command = diwan();
    command.args([
        "server",
        "--node",
        id.lines().nth(1).unwrap(),
        "--admin",
        &free_address(),
    ]);
    command
        .args(["--no-registry", "--no-tx", "--config"])
        .arg(&config)
        .arg("--data")
        .arg(&data);
    command.args(external_log_arguments(root));

    let (code, _, err) = decode_output(command.output().unwrap());
    assert_ne!(code, 0, "{err}");
    err
}

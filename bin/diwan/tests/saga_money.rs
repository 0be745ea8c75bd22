//! A definition that the checker accepts conserves money on a real node, whichever way its
//! participants fail on each binding, before or after their booking.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use diwan::hessian::Throwable;
use diwan::rpc::{Binding, Server};
use diwan_service_saga::check::{Severity, Source, check_with};
use diwan_service_saga::failure::Superclasses;
use diwan_testkit::eventually;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::saga::{SagaNode, start_saga_node_with};
use crate::support::web;

const TIMEOUT_MS: u64 = 1_500;
const REFUSED: &str = "com.x.Refused";
const NO_FUNDS: &str = "com.x.NoFunds";
const UNCHECKED: &str = "java.lang.RuntimeException";
const THROWABLE: &str = "java.lang.Throwable";
const CLIENT_ERROR: &str = "org.springframework.web.client.HttpClientErrorException";

/// The failures that can follow a booking. The others say that nothing was booked.
const JAVA_FAILURES: [&str; 9] = [
    "timeout",
    "close",
    "panic",
    "java.lang.IllegalStateException",
    "java.io.IOException",
    "java.lang.OutOfMemoryError",
    "org.apache.dubbo.rpc.RpcException",
    "com.alipay.sofa.rpc.core.exception.SofaRouteException",
    "com.x.SystemException",
];
const JAVA_REJECTIONS: [&str; 2] = [REFUSED, NO_FUNDS];
const HTTP_FAILURES: [&str; 9] = [
    "timeout", "close", "303", "408", "499", "500", "502", "503", "504",
];
const HTTP_REJECTIONS: [&str; 2] = ["409", "422"];

/// An idempotent bank with a fence. A call's `plan` lists what happens in its attempts, such as
/// `after:500,before:429`. A step `always:` applies to all attempts.
#[derive(Clone, Default)]
struct Ledger {
    books: Arc<Mutex<LedgerState>>,
    cut_connections: Arc<Notify>,
}

#[derive(Default)]
struct LedgerState {
    /// Credits minus debits, by saga.
    balances: BTreeMap<String, i32>,
    /// Whether an operation is booked or blocked, by its key.
    operations: BTreeMap<String, bool>,
    attempts: BTreeMap<String, usize>,
    running_calls: usize,
}

impl Ledger {
    /// Runs one attempt, and returns the failure to report.
    async fn attempt_booking(
        &self,
        saga: &str,
        key: &str,
        change: i32,
        plan: &str,
    ) -> Option<String> {
        let step = {
            let mut books = self.books.lock();
            books.running_calls += 1;
            let attempt = books.attempts.entry(key.to_owned()).or_default();
            *attempt += 1;
            let always = plan.strip_prefix("always:").map(|_| plan);
            always.or(plan.split(',').nth(*attempt - 1)).unwrap_or("")
        };
        let (moment, failure) = step.split_once(':').unwrap_or(("after", ""));
        let book = || {
            let mut books = self.books.lock();
            if !books.operations.contains_key(key) {
                books.operations.insert(key.to_owned(), true);
                *books.balances.entry(saga.to_owned()).or_default() += change;
            }
        };

        if moment == "after" {
            book();
        }
        if failure == "timeout" {
            tokio::time::sleep(Duration::from_millis(TIMEOUT_MS + 500)).await;
            // The request was merely slow.
            book();
        }
        self.books.lock().running_calls -= 1;
        (!failure.is_empty()).then(|| failure.to_owned())
    }

    fn undo_debit(&self, saga: &str, debit_key: &str) {
        let mut books = self.books.lock();
        if books.operations.insert(debit_key.to_owned(), false) == Some(true) {
            *books.balances.entry(saga.to_owned()).or_default() += 1;
        }
    }

    async fn book_in_java(&self, saga: &str, change: i32, plan: &str) -> Result<bool, Throwable> {
        let key = format!("{saga} {change}");
        match self
            .attempt_booking(saga, &key, change, plan)
            .await
            .as_deref()
        {
            None | Some("timeout") => Ok(true),
            Some("panic") => std::panic::resume_unwind(Box::new("failed on purpose")),
            Some("close") => {
                self.cut_connections.notify_waiters();
                tokio::time::sleep(Duration::from_millis(200)).await;
                Err(Throwable::new(UNCHECKED, "the connection is closed"))
            }
            Some(class) => Err(Throwable::new(class, "failed on purpose")),
        }
    }

    /// Handles `POST /OPERATION/SAGA?PLAN`. Only the idempotency keys identify the operations.
    async fn respond(self, request: web::Request) -> Option<(u16, String)> {
        let header = |name: &str| request.headers()[name].to_str().unwrap().to_owned();
        let (operation, saga) = request.uri().path()[1..].split_once('/').unwrap();
        if operation == "refund" {
            self.undo_debit(saga, &header("diwan-compensates"));
            return Some((200, "true".into()));
        }

        let change = if operation == "debit" { -1 } else { 1 };
        let plan: String = serde_json::from_str(request.body()).unwrap();
        let key = header("idempotency-key");
        match self
            .attempt_booking(saga, &key, change, &plan)
            .await
            .as_deref()
        {
            None | Some("timeout") => Some((200, "true".into())),
            Some(status) => Some((status.parse().ok()?, String::new())),
        }
    }

    /// Starts a relay to `server` whose connections a call can cut.
    async fn start_relay(&self, server: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let cut = self.cut_connections.clone();

        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut server = TcpStream::connect(server).await.unwrap();
                let cut = cut.clone();
                tokio::spawn(async move {
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                        () = cut.notified() => {}
                    }
                });
            }
        });
        address
    }
}

#[diwan::service(interface = "com.x.Bank", version = "1.0")]
trait Bank {
    async fn debit(&self, saga: String, plan: String) -> Result<bool, Throwable>;
    async fn credit(&self, saga: String, plan: String) -> Result<bool, Throwable>;
    async fn refund(&self, saga: String) -> bool;
}

impl Bank for Ledger {
    async fn debit(&self, saga: String, plan: String) -> Result<bool, Throwable> {
        self.book_in_java(&saga, -1, &plan).await
    }

    async fn credit(&self, saga: String, plan: String) -> Result<bool, Throwable> {
        self.book_in_java(&saga, 1, &plan).await
    }

    async fn refund(&self, saga: String) -> bool {
        self.undo_debit(&saga, &format!("{saga} -1"));
        true
    }
}

/// Returns a transfer whose debit and credit have `rules`.
fn transfer_definition(service: &str, rules: &Value) -> Value {
    let task = |method: &str, inputs: &[&str]| {
        let route = format!("POST /{method}/{{0}}");
        json!({
            "Type": "ServiceTask",
            "ServiceName": service,
            "ServiceMethod": if service.starts_with("http") { &route } else { method },
            "Input": inputs,
        })
    };
    let money = |effect: &str, next: &str| {
        let mut state = task(effect, &["$.[id]", &format!("$.[{effect}]")]);
        state["IsForUpdate"] = true.into();
        state["Next"] = next.into();
        state["Extensions"] = json!({"effect": effect, "timeout_ms": TIMEOUT_MS});
        let rules = rules.as_object().unwrap().clone();
        state.as_object_mut().unwrap().extend(rules);
        state
    };

    let mut states = json!({
        "Debit": money("debit", "Credit"),
        "Credit": money("credit", "Done"),
        "Refund": task("refund", &["$.[id]"]),
        "Undo": {"Type": "CompensationTrigger", "Next": "Failed"},
        "Done": {"Type": "Succeed"},
        "Failed": {"Type": "Fail"},
    });
    states["Debit"]["CompensateState"] = "Refund".into();
    json!({"Name": "transfer", "StartState": "Debit", "RecoverStrategy": "Pivot", "States": states})
}

/// Returns every combination of some `Status`, `Catch` and `Retry` rules, safe or not.
fn generated_rules() -> Vec<Value> {
    let classes = [
        REFUSED,
        CLIENT_ERROR,
        UNCHECKED,
        THROWABLE,
        "java.lang.IllegalStateException",
        "java.net.SocketTimeoutException",
        "org.apache.dubbo.rpc.RpcException",
        "com.alipay.sofa.rpc.core.exception.SofaRpcException",
        "com.alipay.sofa.rpc.core.exception.SofaRouteException",
        "org.springframework.web.client.RestClientResponseException",
        "org.springframework.web.client.HttpServerErrorException",
    ];
    let rule = |class: &str, status: &str| (format!("$Exception{{{class}}}"), json!(status));

    let mut rules = Vec::new();
    for (class, [named, others]) in classes
        .iter()
        .flat_map(|class| [(class, ["FA", "UN"]), (class, ["UN", "FA"])])
    {
        let success = ("#root == true".to_owned(), json!("SU"));
        let status = Map::from_iter([rule(class, named), rule(THROWABLE, others), success]);
        for caught in [THROWABLE, UNCHECKED, class] {
            for attempts in [0, 2] {
                rules.push(json!({
                    "Status": status,
                    "Catch": [{"Exceptions": [caught], "Next": "Undo"}],
                    "Retry": [{"MaxAttempts": attempts, "IntervalSeconds": 0.1}],
                }));
            }
        }
    }
    rules
}

fn is_accepted(definition: &Value) -> bool {
    let text = definition.to_string();
    let source = Source {
        file: "",
        text: &text,
    };
    let findings = check_with(&[source], true, &Superclasses::new([(NO_FUNDS, REFUSED)]));
    findings
        .iter()
        .all(|finding| finding.severity != Severity::Error)
}

/// Returns the plans of the debit and the credit for each case.
fn failure_cases(is_http: bool) -> Vec<(String, String)> {
    let (failures, rejections) = if is_http {
        (&HTTP_FAILURES[..], HTTP_REJECTIONS)
    } else {
        (&JAVA_FAILURES[..], JAVA_REJECTIONS)
    };

    let mut plans = Vec::new();
    for failure in failures {
        plans.extend([format!("before:{failure}"), format!("after:{failure}")]);
    }
    if is_http {
        // A gateway rejects the repetition of a request that was booked.
        plans.extend(["after:500,before:429", "after:close,before:404"].map(String::from));
    }

    let mut cases = Vec::new();
    for plan in plans {
        cases.extend([(plan.clone(), String::new()), (String::new(), plan)]);
    }
    for rejection in rejections {
        cases.push((format!("always:{rejection}"), String::new()));
        cases.push((String::new(), format!("before:{rejection}")));
    }
    cases
}

/// Runs all cases of the definitions, and returns those in which money was lost or created.
fn unbalanced_cases(saga_node: &SagaNode, ledger: &Ledger, definitions: &[Value]) -> Vec<String> {
    static STARTED_COUNT: AtomicUsize = AtomicUsize::new(0);

    let mut started = Vec::new();
    for definition in definitions {
        saga_node.store_definition(definition);
        let service = definition["States"]["Debit"]["ServiceName"]
            .as_str()
            .unwrap();

        for (debit, credit) in failure_cases(service.starts_with("http")) {
            let id = format!("saga-{}", STARTED_COUNT.fetch_add(1, Ordering::Relaxed));
            let params = json!({"id": id, "debit": debit, "credit": credit});
            let request = json!({"id": id, "machine": "transfer", "params": params});
            saga_node.wait_for_response("POST /saga/v1/sagas", &request.to_string(), |code, _| {
                code == 200
            });
            started.push((id, params, definition));
        }
    }

    for (id, params, _) in &started {
        // A debit that is always rejected may be retried until the saga times out.
        let may_recover = params["debit"].as_str().unwrap().starts_with("always");
        saga_node.wait_for_response(&format!("GET /saga/v1/sagas/{id}"), "", |_, saga| {
            saga["is_running"] == false && (may_recover || saga["recovers_ms"].is_null())
        });
    }
    eventually("the slow calls", || ledger.books.lock().running_calls == 0);

    let books = ledger.books.lock();
    started.retain(|(id, ..)| books.balances.get(id).is_some_and(|balance| *balance != 0));
    let describe = |(_, params, definition): &(_, Value, &Value)| {
        format!("{params} with {}", definition["States"]["Debit"])
    };
    started.iter().map(describe).collect()
}

/// Runs transfers over the binding `scheme`, and checks that they stay balanced with the
/// definitions that the node accepts, but not with one that it rejects.
fn check_money_is_conserved(scheme: &str) {
    let root = tempfile::tempdir().unwrap();
    let types = root.path().join("types.json");
    fs::write(
        &types,
        json!({"classes": {NO_FUNDS: {"extends": REFUSED}}}).to_string(),
    )
    .unwrap();
    let saga_node = start_saga_node_with(root.path(), &format!("types_file = {types:?}\n"));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let ledger = Ledger::default();
    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .bindings(Binding::ALL);
    let server = server
        .publish(BankServer::new(ledger.clone()))
        .start()
        .unwrap();
    let service = if scheme == "http" {
        let ledger = ledger.clone();
        let serve = web::start_server(None, move |request| ledger.clone().respond(request));
        format!("http://{}", runtime.block_on(serve))
    } else {
        let relay = runtime.block_on(ledger.start_relay(server.local_addr()));
        format!("{scheme}://{relay}/com.x.Bank:1.0")
    };

    // The long tier runs all accepted definitions, and the others run a sample.
    let is_long = std::env::var("TEST_TIER").is_ok_and(|tier| tier == "long");
    let definitions = generated_rules()
        .into_iter()
        .map(|rules| transfer_definition(&service, &rules));
    let accepted: Vec<Value> = definitions.filter(is_accepted).collect();
    assert!(accepted.len() >= 12, "{} accepted", accepted.len());
    let step = if is_long { 1 } else { accepted.len() / 3 + 1 };
    let sample: Vec<Value> = accepted.into_iter().step_by(step).collect();
    for definitions in sample.chunks(4) {
        assert_eq!(unbalanced_cases(&saga_node, &ledger, definitions), [""; 0]);
    }

    // Release 0.2 accepted this definition.
    let status = json!({"$Exception{java.net.SocketTimeoutException}": "UN",
        "$Exception{java.lang.Throwable}": "FA", "#root == true": "SU"});
    let catch = json!([{"Exceptions": [THROWABLE], "Next": "Undo"}]);
    let unsafe_transfer = transfer_definition(&service, &json!({"Status": status, "Catch": catch}));
    assert!(!unbalanced_cases(&saga_node, &ledger, &[unsafe_transfer]).is_empty());

    let listed = saga_node.node.cli_ok(&["saga", "definition", "list"]);
    assert!(
        listed.contains("These definitions can lose money"),
        "{listed}"
    );
    saga_node
        .node
        .wait_for_text("GET /metrics", "diwan_saga_rejected_definitions 1");
}

#[test]
fn accepted_definitions_conserve_money_over_bolt() {
    check_money_is_conserved("bolt");
}

#[test]
fn accepted_definitions_conserve_money_over_dubbo() {
    check_money_is_conserved("dubbo");
}

#[test]
fn accepted_definitions_conserve_money_over_triple() {
    check_money_is_conserved("tri");
}

#[test]
fn accepted_definitions_conserve_money_over_http() {
    check_money_is_conserved("http");
}

//! Tests of rate limits and circuit breakers on services, consumers and functions. Rules are
//! process-wide, so each test uses its own resources.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Mutex;
use std::time::{Duration, Instant};

use diwan::guard::{Guard, GuardLayer, Refused, Rules};
use diwan::hessian::Value;
use diwan::rpc::client::CallOptions;
use diwan::rpc::{Consumer, ConsumerOptions, ErrorKind, Server, ServiceClient};
use tower::{Service as _, ServiceBuilder, ServiceExt as _, service_fn};

#[diwan::service(interface = "com.x.Limited")]
pub trait Limited {
    async fn say(&self, name: String) -> String;
    async fn paced(&self) -> i32;
    async fn greet(&self, name: String, times: i32) -> String;
}

struct Polite;

impl Limited for Polite {
    async fn say(&self, name: String) -> String {
        format!("Hello, {name}!")
    }
    async fn paced(&self) -> i32 {
        1
    }
    async fn greet(&self, name: String, _: i32) -> String {
        name
    }
}

/// Adds flow rules to those that other tests have set.
pub fn add_flow(rules: &str) {
    static ALL: Mutex<Vec<serde_json::Value>> = Mutex::new(Vec::new());
    let mut all = ALL.lock().unwrap();
    let rules: Vec<serde_json::Value> = serde_json::from_str(rules).unwrap();
    all.extend(rules);
    let rules = serde_json::json!({ "flow": *all });
    Guard::global().set_rules(Rules::parse(&rules.to_string()).unwrap());
}

#[tokio::test]
async fn calls_above_a_limit_are_told_when_to_come_back() {
    // Client and server share this process's rules, so the typed client is blocked before it sends
    // the request.
    add_flow(r#"[{"resource": "com.x.Limited#say(java.lang.String)", "count": 0}]"#);
    let server = Server::builder("127.0.0.1:0").publish(LimitedServer::new(Polite));
    let server = server.start().unwrap();
    let url = format!("bolt://{}", server.local_addr());
    let client = LimitedClient::direct(&url, ConsumerOptions::default()).unwrap();
    let error = client.say("Ann".into()).await.unwrap_err();
    assert!(error.retry_after().is_some(), "{error}");
    assert!(error.kind().is_some_and(ErrorKind::was_not_executed));
    // A call that no client-side rule matches is blocked by the server.
    let consumer = Consumer::direct("com.x.Limited", &url, ConsumerOptions::default()).unwrap();
    let other = consumer
        .generic(
            "say",
            &["java.lang.Object"],
            &[Value::str("Ann")],
            &CallOptions::default(),
        )
        .await;
    let retry_after = other.unwrap_err().retry_after().unwrap();
    assert!(retry_after <= Duration::from_millis(500));
}

#[tokio::test]
async fn a_value_of_an_argument_has_a_limit_of_its_own() {
    let rule = r#"{"param": [{"resource": "com.x.Limited#greet(java.lang.String,int)", "paramIdx": 0, "count": 2, "durationInSec": 60}]}"#;
    Guard::global().set_rules(Rules::parse(rule).unwrap());
    let server = Server::builder("127.0.0.1:0").publish(LimitedServer::new(Polite));
    let server = server.start().unwrap();
    let url = format!("bolt://{}", server.local_addr());
    // Client and server share this process's counters, so each call is counted twice.
    let client = LimitedClient::direct(&url, ConsumerOptions::default()).unwrap();
    for name in ["Ann", "Bob"] {
        assert!(client.greet(name.into(), 1).await.is_ok());
        let error = client.greet(name.into(), 2).await.unwrap_err();
        assert!(error.retry_after().is_some(), "{error}");
    }
}

#[tokio::test]
async fn a_server_lets_calls_wait_for_their_turn() {
    let pace = r#"[{"resource": "com.x.Limited#paced()", "count": 20, "controlBehavior": 2, "maxQueueingTimeMs": 5000}]"#;
    add_flow(pace);
    let server = Server::builder("127.0.0.1:0").publish(LimitedServer::new(Polite));
    let server = server.start().unwrap();
    let url = format!("bolt://{}", server.local_addr());
    let client = LimitedClient::direct(&url, ConsumerOptions::default()).unwrap();
    let began = Instant::now();
    for _ in 0..4 {
        assert_eq!(client.paced().await.unwrap(), 1);
    }
    // The client and the server each pace the 4 calls. That makes 8 slots of 50 ms, and the first
    // has no delay.
    assert!(
        began.elapsed() >= Duration::from_millis(300),
        "{:?}",
        began.elapsed()
    );
}

#[diwan::guarded("guarded-function")]
async fn guarded(fails: bool) -> Result<u32, Refused> {
    if fails {
        Err(Guard::global().resource("x").refused(REFUSAL))
    } else {
        Ok(1)
    }
}

#[diwan::guarded("guarded-blocking")]
fn guarded_blocking() -> Result<u32, Refused> {
    Ok(2)
}

#[diwan::traced]
#[diwan::guarded("guarded-and-traced")]
async fn traced_outside() -> Result<u32, Refused> {
    Ok(3)
}

#[diwan::guarded("guarded-and-traced")]
#[diwan::traced("by another name")]
fn traced_inside(fails: bool) -> Result<u32, Refused> {
    if fails {
        Err(Guard::global().resource("x").refused(REFUSAL))
    } else {
        Ok(4)
    }
}

#[tokio::test]
async fn a_function_may_be_guarded_and_traced() {
    assert_eq!(traced_outside().await.unwrap(), 3);
    assert_eq!(traced_inside(false).unwrap(), 4);
    traced_inside(true).unwrap_err();
    let report = Guard::global().report();
    let mut report = report.iter();
    let one = report.find(|one| &*one.resource == "guarded-and-traced");
    let figures = one.unwrap().figures;
    assert_eq!((figures.ended, figures.errors), (3, 1));
}

const REFUSAL: diwan::guard::Rejection = diwan::guard::Rejection {
    kind: diwan::guard::Kind::Flow,
    rule: 0,
    retry_after: Duration::ZERO,
};

#[tokio::test]
async fn functions_and_layers_are_resources() {
    add_flow(
        r#"[{"resource": "guarded-blocking", "count": 0}, {"resource": "guarded-layer", "count": 1}]"#,
    );
    assert_eq!(guarded(false).await.unwrap(), 1);
    guarded(true).await.unwrap_err();
    let report = Guard::global().report();
    let one = report
        .iter()
        .find(|one| &*one.resource == "guarded-function")
        .unwrap();
    assert_eq!((one.figures.ended, one.figures.errors), (2, 1));
    let refused = guarded_blocking().unwrap_err();
    assert_eq!(&*refused.resource, "guarded-blocking");
    let layered = ServiceBuilder::new().layer(GuardLayer::new("guarded-layer"));
    let mut layered = layered.service(service_fn(async |number: u32| Ok::<_, Refused>(number)));
    assert_eq!(layered.ready().await.unwrap().call(7).await.unwrap(), 7);
    let mut refused = 0;
    for _ in 0..3 {
        refused += u32::from(layered.ready().await.unwrap().call(7).await.is_err());
    }
    // A new 500 ms bucket may have started between the calls.
    assert!(refused >= 2, "{refused}");
}

//! Tests of rate limits and circuit breakers on services, consumers and functions. Rules are
//! process-wide, so each test uses its own resources.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::{Duration, Instant};

use diwan::guard::{Blocked, Guard, GuardLayer, Rules};
use diwan::hessian::Value;
use diwan::rpc::client::CallOptions;
use diwan::rpc::{Consumer, ConsumerOptions, ErrorKind, Server, ServiceClient};
use parking_lot::Mutex;
use tower::{Service as _, ServiceBuilder, ServiceExt as _, service_fn};

#[diwan::service(interface = "com.x.Limited")]
pub trait Limited {
    async fn say(&self, name: String) -> String;
    async fn paced(&self) -> i32;
    async fn greet(&self, name: String, times: i32) -> String;
}

struct LimitedService;

impl Limited for LimitedService {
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
pub fn add_flow_rules(rules: &str) {
    static ALL: Mutex<Vec<serde_json::Value>> = Mutex::new(Vec::new());
    let mut all = ALL.lock();
    let rules: Vec<serde_json::Value> = serde_json::from_str(rules).unwrap();
    all.extend(rules);
    let rules = serde_json::json!({ "flow": *all });
    Guard::global().set_rules(Rules::parse(&rules.to_string()).unwrap());
}

#[tokio::test]
async fn blocked_calls_get_a_retry_delay() {
    // Client and server share this process's rules, so the typed client is blocked before it sends
    // the request.
    add_flow_rules(r#"[{"resource": "com.x.Limited#say(java.lang.String)", "count": 0}]"#);
    let server = Server::builder("127.0.0.1:0")
        .publish(LimitedServer::new(LimitedService))
        .start()
        .unwrap();
    let url = format!("bolt://{}", server.local_addr());
    let client = LimitedClient::direct(&url, ConsumerOptions::default()).unwrap();

    let error = client.say("Ann".into()).await.unwrap_err();
    assert!(error.retry_after().is_some(), "{error}");
    assert!(error.kind().is_some_and(ErrorKind::was_not_executed));

    // A call that no client-side rule matches is blocked by the server.
    let consumer = Consumer::direct("com.x.Limited", &url, ConsumerOptions::default()).unwrap();
    let generic_result = consumer
        .generic(
            "say",
            &["java.lang.Object"],
            &[Value::str("Ann")],
            &CallOptions::default(),
        )
        .await;
    let retry_after = generic_result.unwrap_err().retry_after().unwrap();
    assert!(retry_after <= Duration::from_millis(500));
}

#[tokio::test]
async fn each_argument_value_has_its_own_limit() {
    let rule = r#"{"param": [{"resource": "com.x.Limited#greet(java.lang.String,int)", "paramIdx": 0, "count": 2, "durationInSec": 60}]}"#;
    Guard::global().set_rules(Rules::parse(rule).unwrap());

    let server = Server::builder("127.0.0.1:0")
        .publish(LimitedServer::new(LimitedService))
        .start()
        .unwrap();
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
async fn pacing_rule_queues_calls() {
    let pace = r#"[{"resource": "com.x.Limited#paced()", "count": 20, "controlBehavior": 2, "maxQueueingTimeMs": 5000}]"#;
    add_flow_rules(pace);

    let server = Server::builder("127.0.0.1:0")
        .publish(LimitedServer::new(LimitedService))
        .start()
        .unwrap();
    let url = format!("bolt://{}", server.local_addr());
    let client = LimitedClient::direct(&url, ConsumerOptions::default()).unwrap();

    let started_at = Instant::now();
    for _ in 0..4 {
        assert_eq!(client.paced().await.unwrap(), 1);
    }
    // The client and the server each pace the 4 calls. That makes 8 slots of 50 ms, and the first
    // has no delay.
    assert!(
        started_at.elapsed() >= Duration::from_millis(300),
        "{:?}",
        started_at.elapsed()
    );
}

#[diwan::guarded("guarded-function")]
async fn guarded(fails: bool) -> Result<u32, Blocked> {
    if fails {
        Err(Guard::global().resource("x").blocked_error(FLOW_REJECTION))
    } else {
        Ok(1)
    }
}

#[diwan::guarded("guarded-blocking")]
fn guarded_blocking() -> Result<u32, Blocked> {
    Ok(2)
}

#[diwan::traced]
#[diwan::guarded("guarded-and-traced")]
async fn traced_outside() -> Result<u32, Blocked> {
    Ok(3)
}

#[diwan::guarded("guarded-and-traced")]
#[diwan::traced("by another name")]
fn traced_inside(fails: bool) -> Result<u32, Blocked> {
    if fails {
        Err(Guard::global().resource("x").blocked_error(FLOW_REJECTION))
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
    let resource_report =
        report.find(|resource_report| &*resource_report.resource == "guarded-and-traced");
    let figures = resource_report.unwrap().figures;
    assert_eq!((figures.ended, figures.errors), (3, 1));
}

const FLOW_REJECTION: diwan::guard::Rejection = diwan::guard::Rejection {
    kind: diwan::guard::Kind::Flow,
    rule: 0,
    retry_after: Duration::ZERO,
};

#[tokio::test]
async fn rules_apply_to_guarded_functions_and_layers() {
    add_flow_rules(
        r#"[{"resource": "guarded-blocking", "count": 0}, {"resource": "guarded-layer", "count": 1}]"#,
    );

    assert_eq!(guarded(false).await.unwrap(), 1);
    guarded(true).await.unwrap_err();
    let report = Guard::global().report();
    let resource_report = report
        .iter()
        .find(|resource_report| &*resource_report.resource == "guarded-function")
        .unwrap();
    assert_eq!(
        (
            resource_report.figures.ended,
            resource_report.figures.errors
        ),
        (2, 1)
    );

    let refused = guarded_blocking().unwrap_err();
    assert_eq!(&*refused.resource, "guarded-blocking");

    let mut layered = ServiceBuilder::new()
        .layer(GuardLayer::new("guarded-layer"))
        .service(service_fn(async |number: u32| Ok::<_, Blocked>(number)));
    assert_eq!(layered.ready().await.unwrap().call(7).await.unwrap(), 7);

    let mut refused = 0;
    for _ in 0..3 {
        refused += u32::from(layered.ready().await.unwrap().call(7).await.is_err());
    }
    // A new 500 ms bucket may have started between the calls.
    assert!(refused >= 2, "{refused}");
}

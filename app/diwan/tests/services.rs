//! Typed and generic calls from a client to a server over real sockets.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::future::Future;
use std::io::Write as _;
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan::hessian::Value;
use diwan::rpc::client::{CallInfo, CallOptions, ClientFilter, block_on, callback};
use diwan::rpc::server::{HealthCheck, Outcome, Published, RequestInfo, ServerFilter};
use diwan::rpc::{Consumer, ConsumerOptions, ErrorKind, RpcError, ServiceClient};
use diwan_testkit::{eventually, wait_timeout};
use diwan_wire_bolt::Head;
use diwan_wire_sofarpc::write_request;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::bad_requests::request_head;
use crate::support::*;

#[tokio::test]
async fn calls_return_values_objects_and_unit() {
    let server = start_hello_server();
    let hello = hello_client(&server);
    assert_eq!(
        hello.say("Ann \u{1f600}".into()).await.unwrap(),
        "Hello, Ann \u{1f600}!"
    );

    let person = Person {
        name: "Ann".into(),
        age: 30,
    };
    let people = hello.greet(person, 3).await.unwrap();
    assert_eq!(
        people.iter().map(|person| person.age).collect::<Vec<_>>(),
        [30, 31, 32]
    );

    hello.nothing().await.unwrap();
    assert_eq!(hello.overloaded_one("x".into()).await.unwrap(), "x");
    assert_eq!(hello.overloaded_two("x".into(), 7).await.unwrap(), "x 7");
    assert_eq!(hello.sleep(5).await.unwrap(), 5);
    assert_eq!(hello.block(5).await.unwrap(), 5);
}

/// Timeout precedence follows SOFARPC: call, consumer, provider, default.
#[tokio::test]
async fn provider_timeout_applies_unless_the_caller_overrides_it() {
    let server = start_hello_server();
    let url = format!("bolt://{}?timeout=100", server.local_addr());
    let hello = HelloClient::direct(&url, ConsumerOptions::default()).unwrap();
    let error = hello.sleep(5_000).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::Timeout));

    let longer = hello.with(CallOptions {
        timeout: Some(Duration::from_secs(9)),
        ..CallOptions::default()
    });
    assert_eq!(longer.sleep(300).await.unwrap(), 300);

    // The consumer's timeout also takes precedence when it equals the default.
    let options = ConsumerOptions {
        timeout: Duration::from_secs(3),
        ..ConsumerOptions::default()
    };
    let hello = HelloClient::direct(&url, options).unwrap();
    assert_eq!(hello.sleep(300).await.unwrap(), 300);
}

#[test]
fn a_client_needs_no_runtime() {
    let server = start_hello_server();
    assert_eq!(
        block_on(hello_client(&server).say("Ann".into())).unwrap(),
        "Hello, Ann!"
    );
}

#[test]
fn callback_receives_the_response() {
    let server = start_hello_server();
    let hello = hello_client(&server);
    let (response_sender, response_receiver) = std::sync::mpsc::channel();
    callback(
        async move { hello.say("Ann".into()).await },
        move |outcome| response_sender.send(outcome.unwrap()).unwrap(),
    )
    .unwrap();
    assert_eq!(response_receiver.recv().unwrap(), "Hello, Ann!");
}

#[tokio::test]
async fn declared_exception_is_distinct_from_a_server_failure() {
    let server = start_hello_server();
    let hello = hello_client(&server);
    match hello.fail(409).await.unwrap_err() {
        RpcError::Exception(exception) => {
            assert_eq!(
                exception,
                HelloException {
                    message: "declined".into(),
                    code: 409
                }
            );
        }
        other => panic!("{other}"),
    }

    let panicked = hello.panic().await.unwrap_err();
    assert_eq!(panicked.kind(), Some(ErrorKind::Server));
    assert_eq!(
        hello.say("again".into()).await.unwrap(),
        "Hello, again!",
        "the worker lives on"
    );
}

/// An incompatible version of the service: `fail` declares a different exception, `say` has a
/// different argument, and `gone` does not exist on the server.
#[diwan::service(interface = "com.x.Hello")]
pub trait Older {
    async fn fail(&self, code: i32) -> Result<String, diwan::hessian::Throwable>;
    #[rpc(name = "fail")]
    async fn fail_undeclared(&self, code: i32) -> String;
    async fn gone(&self) -> String;
    #[rpc(name = "sleep")]
    async fn sleep_text(&self, text: String) -> i64;
    #[rpc(name = "say")]
    async fn say_number(&self, name: String) -> i32;
}

#[tokio::test]
async fn interface_mismatches_produce_typed_errors() {
    let server = start_hello_server();
    let older = OlderClient::direct(&bolt_url(&server), ConsumerOptions::default()).unwrap();
    match older.fail(1).await.unwrap_err() {
        RpcError::Exception(thrown) => {
            assert_eq!(thrown.to_string(), "com.x.HelloException: declined")
        }
        other => panic!("{other}"),
    }

    match older.fail_undeclared(1).await.unwrap_err() {
        RpcError::Thrown(thrown) => assert_eq!(thrown.class, "com.x.HelloException"),
        other => panic!("{other}"),
    }

    assert_eq!(
        older.gone().await.unwrap_err().kind(),
        Some(ErrorKind::NotFound)
    );
    let mismatch = older.sleep_text("soon".into()).await.unwrap_err();
    assert_eq!(mismatch.kind(), Some(ErrorKind::NotFound), "{mismatch}");

    let codec_error = older.say_number("Ann".into()).await.unwrap_err();
    assert_eq!(codec_error.kind(), Some(ErrorKind::Codec), "{codec_error}");
}

#[tokio::test]
async fn oneway_calls_are_executed_without_waiting() {
    let server = start_hello_server();
    let hello = hello_client(&server);
    hello.nothing().await.unwrap();
    for _ in 0..10 {
        hello.note("x".into()).unwrap();
    }
    // Requests on one connection start in the order in which they were sent.
    assert_eq!(hello.notes().await.unwrap(), 10);
}

#[tokio::test]
async fn blocking_calls_beyond_the_pool_size_fail_as_busy() {
    let server = server_builder()
        .publish(hello_service(""))
        .blocking_threads_max(2)
        .start()
        .unwrap();
    let hello = hello_client(&server);

    let calls: Vec<_> = (0..3)
        .map(|_| {
            tokio::spawn({
                let hello = hello.clone();
                async move { hello.block(300).await }
            })
        })
        .collect();

    let mut busy = 0;
    for call in calls {
        match call.await.unwrap() {
            Ok(300) => {}
            Err(error) => {
                assert_eq!(error.kind(), Some(ErrorKind::Busy), "{error}");
                busy += 1;
            }
            Ok(other) => panic!("{other}"),
        }
    }

    assert_eq!(busy, 1);
}

#[tokio::test]
async fn generic_calls_carry_any_value() {
    let server = start_hello_server();
    let consumer = Consumer::direct(
        "com.x.Hello",
        &bolt_url(&server),
        ConsumerOptions::default(),
    )
    .unwrap();
    let person = Value::object(
        "com.x.Person",
        [("name", Value::str("Ann")), ("age", Value::int(30))],
    );
    let options = CallOptions::default();

    // An object is passed and returned without a Rust type for its class.
    let response = consumer
        .generic(
            "greet",
            &["com.x.Person", "int"],
            &[person.clone(), Value::int(1)],
            &options,
        )
        .await
        .unwrap();
    assert_eq!(
        response
            .items()
            .next()
            .unwrap()
            .get("age")
            .unwrap()
            .as_i64(),
        Some(30)
    );

    // An exception keeps its class and its fields.
    let thrown = consumer
        .generic("fail", &["int"], &[Value::int(7)], &options)
        .await
        .unwrap_err();
    match thrown {
        RpcError::Exception(thrown) => {
            assert_eq!(
                (thrown.class.as_str(), thrown.fields[0].1.as_i64()),
                ("com.x.HelloException", Some(7))
            );
        }
        other => panic!("{other}"),
    }
}

/// A service that supports JSON and Hessian.
#[diwan::service(interface = "com.x.Json", codecs(json, hessian))]
pub trait Jsonic {
    async fn join(&self, parts: Vec<String>, separator: String) -> String;
    async fn count(&self, parts: Vec<String>) -> i32;
    async fn fail(&self) -> Result<i32, HelloException>;
}

struct JsonService;

impl Jsonic for JsonService {
    async fn join(&self, parts: Vec<String>, separator: String) -> String {
        parts.join(&separator)
    }
    async fn count(&self, parts: Vec<String>) -> i32 {
        parts.len() as i32
    }
    async fn fail(&self) -> Result<i32, HelloException> {
        Err(HelloException {
            message: "declined".into(),
            code: 1,
        })
    }
}

/// A Protocol Buffers message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Text {
    #[prost(string, tag = "1")]
    pub text: String,
}

#[diwan::service(interface = "com.x.Proto", codecs(protobuf))]
pub trait Proto {
    async fn shout(&self, text: Text) -> Text;
    async fn fail(&self, text: Text) -> Result<Text, HelloException>;
}

struct ProtoService;

impl Proto for ProtoService {
    async fn shout(&self, text: Text) -> Text {
        Text {
            text: text.text.to_uppercase(),
        }
    }
    async fn fail(&self, text: Text) -> Result<Text, HelloException> {
        Err(HelloException {
            message: text.text,
            code: 1,
        })
    }
}

#[tokio::test]
async fn server_supports_json_protobuf_and_hessian_codecs() {
    let server = server_builder()
        .publish(JsonicServer::new(JsonService))
        .publish(ProtoServer::new(ProtoService))
        .start()
        .unwrap();

    // The JSON service accepts the default codec, Hessian (1) and JSON (12).
    for codec in [None, Some(1), Some(12)] {
        let options = ConsumerOptions {
            codec,
            ..ConsumerOptions::default()
        };
        let json = JsonicClient::direct(&bolt_url(&server), options).unwrap();
        assert_eq!(
            json.join(vec!["a".into(), "b".into()], "-".into())
                .await
                .unwrap(),
            "a-b"
        );
        assert_eq!(json.count(vec!["a".into()]).await.unwrap(), 1);

        // Only Hessian carries an exception as an object. JSON carries its message.
        let failed = json.fail().await.unwrap_err();
        if codec == Some(1) {
            assert!(matches!(failed, RpcError::Exception(_)));
        } else {
            assert!(failed.to_string().ends_with(": declined"), "{failed}");
        }
    }

    let proto = ProtoClient::direct(&bolt_url(&server), ConsumerOptions::default()).unwrap();
    assert_eq!(
        proto.shout(Text { text: "hi".into() }).await.unwrap().text,
        "HI"
    );
    assert_eq!(
        proto.shout(Text::default()).await.unwrap().text,
        "",
        "an empty message has no bytes at all"
    );

    let failed = proto.fail(Text { text: "no".into() }).await.unwrap_err();
    assert!(failed.to_string().ends_with(": no"), "{failed}");

    // The Protobuf service cannot be called with Hessian.
    let options = ConsumerOptions {
        codec: Some(1),
        ..ConsumerOptions::default()
    };
    let error = ProtoClient::direct(&bolt_url(&server), options)
        .unwrap()
        .shout(Text::default())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::Codec));
}

/// A service that forwards each call to the next server.
#[diwan::service(interface = "com.x.Relay")]
pub trait Relay {
    async fn context(&self, baggage: String) -> Vec<String>;
}

struct RelayService(HelloClient);

impl Relay for RelayService {
    async fn context(&self, baggage: String) -> Vec<String> {
        self.0.context(baggage).await.unwrap()
    }
}

/// Adds the trace header that the first caller's tracer would add.
struct Tracer;

impl ClientFilter for Tracer {
    fn before(&self, _: &CallInfo<'_>, entries: &mut Vec<(String, String)>) -> Result<(), String> {
        entries.push(("rpc_trace_context.sofaTraceId".into(), "c0000202".into()));
        Ok(())
    }
}

#[tokio::test]
async fn baggage_trace_and_deadline_propagate_across_servers() {
    let last = start_hello_server();
    let middle = server_builder()
        .publish(RelayServer::new(RelayService(hello_client(&last))))
        .start()
        .unwrap();

    let options = ConsumerOptions {
        filters: vec![Arc::new(Tracer)],
        ..ConsumerOptions::default()
    };
    let relay = RelayClient::direct(&bolt_url(&middle), options).unwrap();

    let options = CallOptions {
        timeout: Some(Duration::from_millis(700)),
        baggage: vec![("user".into(), "ann".into())],
        ..CallOptions::default()
    };

    let context_values = relay.with(options).context("user".into()).await.unwrap();
    assert_eq!(context_values[..2], ["ann", "c0000202"]);
    // The relay's own timeout is 3 s: the last server sees what is left of the first caller's 700 ms.
    let remaining_ms: u64 = context_values[2].parse().unwrap();
    assert!((1..=700).contains(&remaining_ms), "{remaining_ms}");
}

struct FlagHealthCheck(Arc<AtomicBool>);

impl HealthCheck for FlagHealthCheck {
    fn name(&self) -> &str {
        "flag"
    }
    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        Box::pin(async {
            if self.0.load(Relaxed) {
                Ok(())
            } else {
                Err("not raised".into())
            }
        })
    }
}

#[tokio::test]
async fn a_service_is_published_when_its_health_checks_pass() {
    let flag = Arc::new(AtomicBool::new(false));
    let gated = Published::from(hello_service(""))
        .unique_id("gated")
        .health(FlagHealthCheck(flag.clone()));
    let server = server_builder()
        .publish(hello_service(""))
        .publish(gated)
        .start()
        .unwrap();

    assert_eq!(
        server.services(),
        ["com.x.Hello:1.0", "com.x.Hello:1.0:gated"]
    );

    let options = ConsumerOptions {
        unique_id: "gated".into(),
        ..ConsumerOptions::default()
    };
    let gated = HelloClient::direct(&bolt_url(&server), options).unwrap();
    assert_eq!(
        gated.say("x".into()).await.unwrap_err().kind(),
        Some(ErrorKind::NotFound)
    );
    assert!(
        hello_client(&server).say("x".into()).await.is_ok(),
        "the other one is not held up"
    );

    flag.store(true, Relaxed);
    server.ready().await;
    assert!(gated.say("x".into()).await.is_ok());
}

#[derive(Default)]
struct FilterLog {
    seen: Mutex<Vec<(String, Outcome)>>,
    refused: AtomicUsize,
}

struct RecordingFilter(Arc<FilterLog>);

impl ServerFilter for RecordingFilter {
    fn before(&self, request: &RequestInfo<'_>) -> Result<(), String> {
        if request.context.baggage("password") == Some("wrong") {
            self.0.refused.fetch_add(1, Relaxed);
            return Err("access denied".into());
        }
        Ok(())
    }
    fn after(&self, request: &RequestInfo<'_>, outcome: Outcome, _elapsed: Duration) {
        self.0
            .seen
            .lock()
            .push((request.method.to_owned(), outcome));
    }
}

#[tokio::test]
async fn server_filters_observe_and_reject_requests() {
    let filter_log = Arc::new(FilterLog::default());
    let server = server_builder()
        .publish(hello_service(""))
        .filter(RecordingFilter(filter_log.clone()))
        .start()
        .unwrap();
    let hello = hello_client(&server);

    hello.say("x".into()).await.unwrap();
    hello.fail(1).await.unwrap_err();
    hello.sleep(1).await.unwrap();

    let intruder = hello.with(CallOptions {
        baggage: vec![("password".into(), "wrong".into())],
        ..CallOptions::default()
    });
    let error = intruder.say("x".into()).await.unwrap_err();
    assert!(error.to_string().ends_with("access denied"), "{error}");

    let seen = filter_log.seen.lock().clone();
    let expected = [
        ("say", Outcome::Value),
        ("fail", Outcome::Exception),
        ("sleep", Outcome::Value),
    ];
    assert_eq!(
        seen,
        expected.map(|(method, outcome)| (method.to_owned(), outcome))
    );
    assert_eq!(filter_log.refused.load(Relaxed), 1);
}

#[test]
fn publishing_a_service_twice_is_rejected() {
    let error = server_builder()
        .publish(hello_service(""))
        .publish(hello_service(""))
        .start()
        .err()
        .unwrap();
    assert_eq!(error.to_string(), "com.x.Hello:1.0 is published twice");
}

/// A type with only `serde` support, so it can only be sent as JSON. The compiler enforces this.
#[derive(Serialize, Deserialize)]
pub struct OnlyJson {
    pub text: String,
}

#[diwan::service(interface = "com.x.OnlyJson", codecs(json))]
pub trait JsonOnly {
    async fn same(&self, value: OnlyJson) -> OnlyJson;
}

/// Handlers call other services: the clients' futures must be `Send`.
#[test]
fn client_futures_are_send() {
    fn is_send<T: Send>(_: &T) {}
    let server = start_hello_server();
    let hello = hello_client(&server);
    is_send(&hello.say("x".into()));
    is_send(&hello.fail(1));
    is_send(&hello.greet(Person::default(), 1));
}

/// A service whose method finishes only when the test allows it.
#[diwan::service(interface = "com.x.Payment", version = "1.0")]
pub trait Payment {
    async fn pay(&self);
}

#[derive(Default)]
struct PaymentProgress {
    has_started: AtomicBool,
    may_finish: Notify,
    has_finished: AtomicBool,
}

struct PaymentService(Arc<PaymentProgress>);

impl Payment for PaymentService {
    async fn pay(&self) {
        self.0.has_started.store(true, Relaxed);
        self.0.may_finish.notified().await;
        self.0.has_finished.store(true, Relaxed);
    }
}

/// Sends a Hessian request for a method without arguments, and without a timeout.
fn send_request(stream: &mut TcpStream, id: u32, service: &str, method: &str) {
    let mut frame = Vec::new();
    write_request(
        &mut frame,
        Head::request(id, 1, 0),
        &request_head(service, method),
        std::iter::empty(),
        |_| {},
        None,
    )
    .unwrap();
    stream.write_all(&frame).unwrap();
}

#[test]
fn a_handler_finishes_after_its_caller_has_disconnected() {
    let progress = Arc::new(PaymentProgress::default());
    let server = server_builder()
        .publish(hello_service(""))
        .publish(PaymentServer::new(PaymentService(progress.clone())))
        .start()
        .unwrap();

    // An unread response makes the caller reset the connection when it closes it. After an orderly
    // close, the server would keep its side open until the handler has finished.
    let mut caller = TcpStream::connect(server.local_addr()).unwrap();
    caller.set_read_timeout(Some(wait_timeout())).unwrap();
    send_request(&mut caller, 1, "com.x.Hello:1.0", "nothing");
    assert_eq!(caller.peek(&mut [0]).unwrap(), 1);

    send_request(&mut caller, 2, "com.x.Payment:1.0", "pay");
    eventually("the handler to start", || {
        progress.has_started.load(Relaxed)
    });

    drop(caller);
    eventually("the connection to close", || server.connections() == 0);

    progress.may_finish.notify_one();
    eventually("the handler to finish", || {
        progress.has_finished.load(Relaxed)
    });
}

//! The behaviour that all bindings share, with a Rust client and a Rust server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan::rpc::client::{Balancer, CallOptions, ResponseBaggage, block_on};
use diwan::rpc::server::{Outcome, Published, RequestInfo, ServerFilter};
use diwan::rpc::{
    Binding, ConsumerOptions, Context, ErrorKind, NO_VERSION, RpcError, Server, ServerBuilder,
    ServiceClient,
};
use diwan::trace::{SpanContext, in_span};
use diwan::tx::{XidFilter, current_xid, in_transaction};
use diwan_testkit::{eventually_async, eventually_value_async};
use parking_lot::Mutex;

use crate::guard::add_flow_rules;
use crate::support::{HelloClient, HelloServer, HelloService, Person};

pub fn all_bindings_builder() -> ServerBuilder {
    Server::builder("127.0.0.1:0")
        .workers(1)
        .bindings(Binding::ALL)
}

fn hello_service(name: &str) -> Published {
    Published::from(HelloServer::new(HelloService {
        name: name.into(),
        ..HelloService::default()
    }))
}

/// Returns a URL for each binding and variant.
fn binding_urls(addr: SocketAddr) -> Vec<String> {
    let urls = Binding::ALL
        .iter()
        .map(|binding| format!("{binding}://{addr}"));
    urls.chain([format!("tri://{addr}?variant=sofa")]).collect()
}

pub fn long_timeout_options() -> ConsumerOptions {
    ConsumerOptions {
        timeout: Duration::from_secs(30),
        ..ConsumerOptions::default()
    }
}

#[tokio::test]
async fn one_port_serves_every_kind_of_method_in_every_binding() {
    let server = all_bindings_builder()
        .publish(hello_service(""))
        .start()
        .unwrap();
    for (index, url) in binding_urls(server.local_addr()).iter().enumerate() {
        let client = HelloClient::direct(url, long_timeout_options()).unwrap();
        assert_eq!(
            client.say("Ann".into()).await.unwrap(),
            "Hello, Ann!",
            "{url}"
        );

        // A large argument and result, and then objects and lists.
        let large = "x".repeat(3 << 20);
        assert_eq!(client.say(large).await.unwrap().len(), (3 << 20) + 8);
        let ann = |age| Person {
            name: "Ann".into(),
            age,
        };
        assert_eq!(
            client.greet(ann(7), 2).await.unwrap(),
            [ann(7), ann(8)],
            "{url}"
        );

        // A method without a result, a blocking method, and overloads.
        client.nothing().await.unwrap();
        assert_eq!(client.block(1).await.unwrap(), 1);
        assert_ne!(
            client.overloaded_one("a".into()).await.unwrap(),
            client.overloaded_two("a".into(), 1).await.unwrap()
        );

        // REST and SOFARPC's Triple carry only the message of an exception, without its fields.
        match client.fail(7).await.unwrap_err() {
            RpcError::Exception(exception) => assert_eq!(exception.code, 7),
            error => {
                assert!(
                    url.starts_with("rest") || url.ends_with("sofa"),
                    "{url}: {error}"
                );
                assert!(
                    error.kind().is_none() && error.to_string().ends_with("declined"),
                    "{url}: {error}"
                );
            }
        }

        // A panic in the method is a server error.
        assert_eq!(
            client.panic().await.unwrap_err().kind(),
            Some(ErrorKind::Server),
            "{url}"
        );

        let short_timeout = client.with(CallOptions {
            timeout: Some(Duration::from_millis(20)),
            ..CallOptions::default()
        });
        assert_eq!(
            short_timeout.sleep(60_000).await.unwrap_err().kind(),
            Some(ErrorKind::Timeout),
            "{url}"
        );

        // A one-way call has no response, so poll the server's count. Each binding adds one.
        client.note("oneway".into()).unwrap();
        eventually_value_async(
            async || client.notes().await.unwrap(),
            |count| *count == index as i32 + 1,
        )
        .await;
    }
}

#[test]
fn a_consumer_needs_no_runtime() {
    let server = all_bindings_builder()
        .publish(hello_service(""))
        .start()
        .unwrap();
    for url in binding_urls(server.local_addr()) {
        let client = HelloClient::direct(&url, long_timeout_options()).unwrap();
        assert_eq!(block_on(client.say("Ann".into())).unwrap(), "Hello, Ann!");
    }
}

#[tokio::test]
async fn server_serves_only_its_enabled_bindings() {
    let server = Server::builder("127.0.0.1:0")
        .publish(hello_service(""))
        .start()
        .unwrap();
    for url in binding_urls(server.local_addr()) {
        let result = HelloClient::direct(&url, long_timeout_options())
            .unwrap()
            .say("Ann".into())
            .await;
        assert_eq!(result.is_ok(), url.starts_with("bolt"), "{url}");
    }
}

#[tokio::test]
async fn versions_and_groups_select_the_service() {
    let server = all_bindings_builder()
        .publish(hello_service("one "))
        .publish(hello_service("two ").version("2"));
    let server = server
        .publish(hello_service("blue ").unique_id("blue"))
        .start()
        .unwrap();

    for binding in [Binding::Dubbo, Binding::Triple, Binding::Rest] {
        // A row has the requested version and group, and the prefix of the service that responds.
        for (version, group, expected) in [
            ("1.0", "", Some("one ")),
            ("2", "", Some("two ")),
            ("1.0", "blue", Some("blue ")),
            (NO_VERSION, "blue", Some("blue ")),
            (NO_VERSION, "", None),
            ("3", "", None),
            ("2", "blue", None),
        ] {
            let options = ConsumerOptions {
                version: version.into(),
                unique_id: group.into(),
                ..long_timeout_options()
            };
            let client =
                HelloClient::direct(&format!("{binding}://{}", server.local_addr()), options)
                    .unwrap();

            let result = client
                .say(String::new())
                .await
                .map_err(|error| error.kind());
            let expected = expected.map(|name| format!("{name}Hello, !"));
            assert_eq!(
                result,
                expected.ok_or(Some(ErrorKind::NotFound)),
                "{binding} {version} {group}"
            );
        }
    }
}

#[diwan::service(interface = "com.x.Relay", codecs(hessian, json))]
trait Relay {
    /// Returns the context that arrives after a call along `urls`.
    async fn relay(&self, urls: Vec<String>) -> Vec<String>;
    async fn limited(&self);
    async fn forbidden(&self);
}

struct RelayService;

fn relay_client(url: &str) -> RelayClient {
    let filters = vec![Arc::new(XidFilter) as _];
    RelayClient::direct(
        url,
        ConsumerOptions {
            filters,
            ..long_timeout_options()
        },
    )
    .unwrap()
}

impl Relay for RelayService {
    async fn relay(&self, mut urls: Vec<String>) -> Vec<String> {
        let context = Context::current().unwrap();
        context.put_response_baggage("served", "yes");
        if let Some(next) = urls.pop() {
            return relay_client(&next).relay(urls).await.unwrap();
        }
        let xid = current_xid().unwrap_or_default();
        let order = context.baggage("orderId").unwrap_or_default();
        vec![
            xid,
            order.into(),
            context.trace().trace().into(),
            context.deadline().is_some().to_string(),
        ]
    }

    async fn limited(&self) {}

    async fn forbidden(&self) {}
}

#[tokio::test]
async fn the_xid_baggage_trace_and_deadline_cross_every_pair_of_bindings() {
    let server = all_bindings_builder()
        .publish(RelayServer::new(RelayService))
        .start()
        .unwrap();
    let urls = binding_urls(server.local_addr());
    let trace = SpanContext::from_text("tcid=0a0fe8631612345678901100112345&spid=0.1&")
        .unwrap()
        .shared();

    // The client calls the relay through the first binding, and the relay calls itself through the
    // second. The result lists the context that the last call received.
    for (first, second) in urls
        .iter()
        .flat_map(|first| urls.iter().map(move |second| (first, second)))
    {
        let response_baggage = ResponseBaggage::default();
        let client = relay_client(first).with(CallOptions {
            baggage: vec![
                ("orderId".into(), "42".into()),
                ("group".into(), "other".into()),
            ],
            response_baggage: Some(response_baggage.clone()),
            ..CallOptions::default()
        });

        let call = in_span(trace.clone(), client.relay(vec![second.clone()]));
        let received_context = in_transaction("10.0.0.1:8091:7", call).await.unwrap();

        // A Bolt header keeps the lower case that HTTP has given to a key. Dubbo's Triple restores it.
        let loses_case = first.ends_with("sofa") || first.starts_with("rest");
        let expected_order_id = if loses_case && second.starts_with("bolt") {
            ""
        } else {
            "42"
        };
        assert_eq!(
            received_context,
            ["10.0.0.1:8091:7", expected_order_id, trace.trace(), "true"],
            "{first} {second}"
        );
        assert_eq!(
            response_baggage.get("served").as_deref(),
            Some("yes"),
            "{first}"
        );
    }
}

#[derive(Clone, Default)]
struct RecordingFilter(Arc<Mutex<Vec<(String, Outcome)>>>);

impl ServerFilter for RecordingFilter {
    fn before(&self, request: &RequestInfo<'_>) -> Result<(), String> {
        if request.method == "forbidden" {
            Err("no entry".into())
        } else {
            Ok(())
        }
    }

    fn after(&self, request: &RequestInfo<'_>, outcome: Outcome, _: Duration) {
        self.0
            .lock()
            .push((format!("{} {}", request.service, request.method), outcome));
    }
}

#[tokio::test]
async fn filters_and_rate_limits_apply_to_every_binding() {
    // The rule names an origin, so that it does not block the call in the consumer.
    add_flow_rules(r#"[{"resource": "com.x.Relay#limited()", "limitApp": "guest", "count": 0}]"#);

    // Marks each call as coming from the application `guest`.
    struct Guest;
    impl diwan::rpc::client::ClientFilter for Guest {
        fn before(
            &self,
            _: &diwan::rpc::client::CallInfo<'_>,
            entries: &mut Vec<(String, String)>,
        ) -> Result<(), String> {
            entries.push(("app".into(), "guest".into()));
            Ok(())
        }
    }

    let recorder = RecordingFilter::default();
    let server = all_bindings_builder()
        .publish(RelayServer::new(RelayService))
        .filter(recorder.clone())
        .start()
        .unwrap();

    for url in binding_urls(server.local_addr()) {
        let filters = vec![Arc::new(Guest) as _];
        let client = RelayClient::direct(
            &url,
            ConsumerOptions {
                filters,
                ..long_timeout_options()
            },
        )
        .unwrap();

        // The server filter rejects the first call, the flow rule blocks the second, and the third
        // succeeds.
        assert!(
            client
                .forbidden()
                .await
                .unwrap_err()
                .to_string()
                .contains("no entry"),
            "{url}"
        );
        let limited = client.limited().await.unwrap_err();
        assert!(limited.retry_after().is_some(), "{url}: {limited}");
        client.relay(Vec::new()).await.unwrap();

        // The call that the filter rejected is not recorded.
        eventually_value_async(async || recorder.0.lock().len(), |count| *count == 2).await;
        let expected = [
            ("com.x.Relay:1.0 limited".into(), Outcome::Failed),
            ("com.x.Relay:1.0 relay".into(), Outcome::Value),
        ];
        assert_eq!(std::mem::take(&mut *recorder.0.lock()), expected, "{url}");
    }
}

#[tokio::test]
async fn a_stopping_provider_fails_no_call() {
    for binding in [Binding::Dubbo, Binding::Triple] {
        let [stopping, staying] = ["a ", "b "].map(|name| {
            all_bindings_builder()
                .publish(hello_service(name))
                .start()
                .unwrap()
        });
        let urls = format!(
            "{binding}://{},{binding}://{}",
            stopping.local_addr(),
            staying.local_addr()
        );

        let client = HelloClient::direct(
            &urls,
            ConsumerOptions {
                balancer: Balancer::RoundRobin,
                ..long_timeout_options()
            },
        )
        .unwrap();
        let pinned = client.with(CallOptions {
            target: Some(stopping.local_addr()),
            ..CallOptions::default()
        });

        // Keep one call in flight on the provider that is about to stop.
        let slow_call = tokio::spawn(async move { pinned.sleep(500).await });
        eventually_async("the slow call to arrive", async || {
            stopping.in_flight() == 1 || slow_call.is_finished()
        })
        .await;

        // No call fails while that provider stops.
        let stop_task = tokio::spawn(stopping.stop(Duration::from_secs(30)));
        while !stop_task.is_finished() {
            client.say(String::new()).await.unwrap();
        }

        // The call in flight has completed, and all new calls go to the other provider.
        assert_eq!(slow_call.await.unwrap().unwrap(), 500, "{binding}");
        for _ in 0..4 {
            assert_eq!(
                client.say(String::new()).await.unwrap(),
                "b Hello, !",
                "{binding}"
            );
        }
    }
}

#[tokio::test]
async fn calls_skip_a_provider_that_is_down() {
    let server = all_bindings_builder()
        .publish(hello_service(""))
        .start()
        .unwrap();
    // A socket that is bound but does not listen rejects connections, and keeps its port.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind("127.0.0.1:0".parse().unwrap()).unwrap();

    for binding in Binding::ALL {
        let urls = format!(
            "{binding}://{},{binding}://{}",
            down.local_addr().unwrap(),
            server.local_addr()
        );
        let client = HelloClient::direct(
            &urls,
            ConsumerOptions {
                balancer: Balancer::RoundRobin,
                ..long_timeout_options()
            },
        )
        .unwrap();

        for _ in 0..4 {
            assert_eq!(
                client.say("Ann".into()).await.unwrap(),
                "Hello, Ann!",
                "{binding}"
            );
        }
    }
}

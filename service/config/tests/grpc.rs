//! Tests of well-behaved and misbehaving Nacos gRPC clients, over in-memory connections in virtual
//! time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan_service_config::api::{self, CONTENT_BYTES_MAX, Configuration};
use diwan_service_config::state::md5_of;
use diwan_wire_nacos::Payload;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use crate::cluster::Cluster;

/// A duration longer than any server timeout.
const LONG_TIMEOUT: Duration = Duration::from_secs(3_600);

type AcceptedConnection = (DuplexStream, SocketAddr);

struct TestServer {
    cluster: Cluster,
    accept: mpsc::UnboundedSender<AcceptedConnection>,
}

/// A registry that accepts every request.
struct AcceptingRegistry;

impl api::NamingHandler for AcceptingRegistry {
    fn handle_request(
        &self,
        _: Arc<api::Connection>,
        _: diwan_core_auth::Principal,
        _: diwan_wire_nacos::Request,
    ) -> diwan_service_role::Task<'static, Result<Payload, diwan_wire_nacos::Failure>> {
        Box::pin(async { Ok(Payload::new("InstanceResponse", "{}".to_owned().into())) })
    }

    fn on_stream_closed(&self, _: &api::Connection) {}
}

impl TestServer {
    fn start() -> Self {
        Self::with_naming(None)
    }

    fn with_naming(naming: Option<Arc<dyn api::NamingHandler>>) -> Self {
        let cluster = Cluster::new(1);
        let (accept, accepted) = mpsc::unbounded_channel();
        let configuration = cluster.nodes[0].configuration.clone();
        let accepted = UnboundedReceiverStream::new(accepted);
        tokio::spawn(api::serve_streams(accepted, configuration, naming));
        Self { cluster, accept }
    }

    fn configuration(&self) -> &Configuration {
        &self.cluster.nodes[0].configuration
    }

    async fn publish(&self, content: &str) {
        self.cluster.nodes[0].publish(content, None).await;
    }

    fn rejection_count(&self, reason: &str) -> u64 {
        let counters = self.configuration().rejections().snapshot();
        counters
            .into_iter()
            .find(|(name, _)| *name == reason)
            .unwrap()
            .1
    }

    async fn connect(&self) -> TestClient {
        let (client_end, server_end) = duplex(1 << 20);
        let peer = "10.0.0.1:1000".parse().unwrap();
        self.accept.send((server_end, peer)).unwrap();

        let mut client_end = Some(TokioIo::new(client_end));
        let connector = tower::service_fn(move |_: http::Uri| {
            let client_end = client_end.take().ok_or(std::io::ErrorKind::NotConnected);
            async move { client_end.map_err(std::io::Error::from) }
        });

        let endpoint = Endpoint::from_static("http://node");
        let channel = endpoint.connect_with_connector(connector).await.unwrap();
        let grpc = Grpc::new(channel).max_encoding_message_size(usize::MAX);
        TestClient { grpc }
    }

    /// Connects a client that has an open stream and listens to `limits` with `value` as its
    /// current value.
    async fn listening_client(&self, ip: &str, value: &str) -> (TestClient, PushStream) {
        let mut client = self.connect().await;
        let stream = client.open_stream(ip).await;
        let response = client.listen(value).await;
        assert_eq!(response["resultCode"], 200, "{response}");
        (client, stream)
    }
}

struct TestClient {
    grpc: Grpc<Channel>,
}

struct PushStream {
    sender: mpsc::Sender<Payload>,
    pushes: Streaming<Payload>,
}

fn setup_request(ip: &str) -> Payload {
    let json = json!({ "clientVersion": "Nacos-Java-Client:v2.4.2", "labels": { "AppName": "shop" }, "abilityTable": {} });
    let mut payload = Payload::new("ConnectionSetupRequest", json.to_string().into());
    payload.metadata.as_mut().unwrap().client_ip = ip.to_owned();
    payload
}

impl TestClient {
    async fn call(&mut self, class: &str, json: &Value) -> Result<Value, tonic::Status> {
        let payload = Payload::new(class, json.to_string().into());
        self.grpc.ready().await.unwrap();
        let path = http::uri::PathAndQuery::from_static("/Request/request");
        let codec = ProstCodec::<Payload, Payload>::default();
        let response = self
            .grpc
            .unary(Request::new(payload), path, codec)
            .await?
            .into_inner();
        let mut json: Value = serde_json::from_slice(response.json()).unwrap();
        json["class"] = response.metadata.unwrap().r#type.into();
        Ok(json)
    }

    async fn listen(&mut self, value: &str) -> Value {
        let context =
            json!({ "dataId": "limits", "group": "g", "tenant": "", "md5": md5_of(value) });
        let listen = json!({ "listen": true, "configListenContexts": [context] });
        let response = self.call("ConfigBatchListenRequest", &listen).await;
        response.unwrap()
    }

    async fn open_stream(&mut self, ip: &str) -> PushStream {
        let (sender, outgoing) = mpsc::channel(10);
        sender.send(setup_request(ip)).await.unwrap();

        self.grpc.ready().await.unwrap();
        let path = http::uri::PathAndQuery::from_static("/BiRequestStream/requestBiStream");
        let codec = ProstCodec::<Payload, Payload>::default();
        let outgoing = Request::new(ReceiverStream::new(outgoing));
        let pushes = self.grpc.streaming(outgoing, path, codec).await.unwrap();

        let mut stream = PushStream {
            sender,
            pushes: pushes.into_inner(),
        };
        assert_eq!(stream.next_push().await.unwrap().0, "SetupAckRequest");
        stream
    }
}

impl PushStream {
    /// Returns the class and JSON body of the server's next push, or `None` after the stream has
    /// closed.
    async fn next_push(&mut self) -> Option<(String, String)> {
        let push = timeout(LONG_TIMEOUT, self.pushes.message())
            .await
            .expect("the server says nothing")
            .ok()??;
        let json = String::from_utf8(push.json().to_vec()).unwrap();
        Some((push.metadata.unwrap().r#type, json))
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_stream_is_rejected_as_unregistered() {
    let server = TestServer::start();
    let mut client = server.connect().await;
    let query = json!({ "dataId": "limits", "group": "g" });
    let response = client.call("ConfigQueryRequest", &query).await.unwrap();
    assert_eq!(
        (&response["class"], &response["errorCode"]),
        (&"ErrorResponse".into(), &301.into())
    );
    assert_eq!(server.rejection_count("unregistered"), 1);
    let check = client.call("ServerCheckRequest", &json!({})).await.unwrap();
    assert_eq!(check["resultCode"], 200);
}

#[tokio::test(start_paused = true)]
async fn a_second_setup_request_does_not_change_the_client_identity() {
    let server = TestServer::start();
    let (mut client, stream) = server.listening_client("10.0.0.1", "").await;
    stream.sender.send(setup_request("10.0.0.2")).await.unwrap();
    while server.rejection_count("malformed") == 0 {
        tokio::task::yield_now().await;
    }
    client.listen("").await;
    let watching = server
        .configuration()
        .watchers()
        .clients_watching(&crate::cluster::test_key());
    let ips: Vec<&str> = watching.iter().map(|watcher| &*watcher.client.ip).collect();
    assert_eq!(ips, ["10.0.0.1"]);
}

#[tokio::test(start_paused = true)]
async fn oversized_requests_are_rejected_and_the_connection_stays_usable() {
    let server = TestServer::start();
    let (mut client, _stream) = server.listening_client("10.0.0.1", "").await;

    let context = json!({ "dataId": "d", "group": "g" });
    let listen = json!({ "listen": true, "configListenContexts": vec![context; 100_000] });
    let response = client
        .call("ConfigBatchListenRequest", &listen)
        .await
        .unwrap();
    assert_eq!(response["errorCode"], 400, "{response}");
    assert_eq!(response["class"], "ConfigChangeBatchListenResponse");
    assert_eq!(server.rejection_count("too_many_keys"), 1);

    let mut publish =
        json!({ "dataId": "limits", "group": "g", "content": "x".repeat(CONTENT_BYTES_MAX + 1) });
    let response = client.call("ConfigPublishRequest", &publish).await.unwrap();
    assert_eq!(response["message"], "invalid content, over 4194304");
    assert_eq!(server.rejection_count("too_large"), 1);

    publish["content"] = "x".repeat(11 << 20).into();
    let rejected = client.call("ConfigPublishRequest", &publish).await;
    assert_eq!(rejected.unwrap_err().code(), tonic::Code::ResourceExhausted);
    assert_eq!(server.rejection_count("too_large"), 2);

    publish["content"] = "a=1".into();
    let response = client.call("ConfigPublishRequest", &publish).await.unwrap();
    assert_eq!(response["resultCode"], 200, "{response}");
}

#[tokio::test(start_paused = true)]
async fn unknown_and_malformed_requests_get_an_error_and_are_counted() {
    let server = TestServer::start();
    let (mut client, _stream) = server.listening_client("10.0.0.1", "").await;

    for (class, json, code, reason) in [
        ("McpRequest", json!({}), 302, "unknown"),
        (
            "ConfigQueryRequest",
            json!({ "dataId": 7 }),
            400,
            "malformed",
        ),
        ("", json!({}), 400, "malformed"),
        ("InstanceRequest", json!({}), 302, "unknown"),
    ] {
        let before = server.rejection_count(reason);
        let response = client.call(class, &json).await.unwrap();
        assert_eq!(response["errorCode"], code, "{response}");
        assert_eq!(server.rejection_count(reason), before + 1, "{class}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_client_is_probed_and_disconnected() {
    let server = TestServer::start();
    let (mut client, mut stream) = server.listening_client("10.0.0.1", "").await;
    assert_eq!(
        stream.next_push().await.unwrap().0,
        "ClientDetectionRequest"
    );
    assert_eq!(stream.next_push().await, None);
    // A client that resumes must reconnect, because this connection no longer receives
    // notifications.
    assert_eq!(client.listen("").await["errorCode"], 301);
    assert_eq!(server.rejection_count("silent"), 1);
    assert_eq!(server.configuration().watchers().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_responds_to_probes_stays_connected() {
    let server = TestServer::start();
    let (_client, mut stream) = server.listening_client("10.0.0.1", "").await;

    for _ in 0..100 {
        let (class, json) = stream.next_push().await.unwrap();
        assert_eq!(class, "ClientDetectionRequest");
        let id = serde_json::from_str::<Value>(&json).unwrap()["requestId"].clone();
        let response = json!({ "resultCode": 200, "requestId": id }).to_string();
        let response = Payload::new("ClientDetectionResponse", response.into());
        stream.sender.send(response).await.unwrap();
    }

    server.publish("a=1").await;
    assert_eq!(
        stream.next_push().await.unwrap().0,
        "ConfigChangeNotifyRequest"
    );
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_sends_a_connect_reset_to_its_clients() {
    let server = TestServer::start();
    let (_client, mut stream) = server.listening_client("10.0.0.1", "").await;
    server.configuration().stop();
    assert_eq!(stream.next_push().await.unwrap().0, "ConnectResetRequest");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_loses_its_registration_between_two_connections_is_reset() {
    let instance = json!({ "ip": "10.0.0.1", "port": 80 });
    let registration =
        json!({ "type": "registerInstance", "serviceName": "back", "instance": instance });
    let cases = [
        ("10.0.0.1", 0, false, "ConnectResetRequest"),
        ("10.0.0.1", 0, true, "ClientDetectionRequest"),
        ("10.0.0.1", 2, false, "ClientDetectionRequest"),
        ("10.0.0.2", 0, false, "ClientDetectionRequest"),
    ];

    for (second_ip, close_after_s, registers_again, expected) in cases {
        let server = TestServer::with_naming(Some(Arc::new(AcceptingRegistry)));
        let (mut first, first_stream) = server.listening_client("10.0.0.1", "").await;
        let (mut second, mut second_stream) = server.listening_client(second_ip, "").await;
        first.call("InstanceRequest", &registration).await.unwrap();
        tokio::time::sleep(Duration::from_secs(close_after_s)).await;
        drop((first, first_stream));

        if registers_again {
            second.call("InstanceRequest", &registration).await.unwrap();
        }
        assert_eq!(second_stream.next_push().await.unwrap().0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn all_listeners_receive_an_identical_change_notification() {
    let server = TestServer::start();
    let (mut client, mut first) = server.listening_client("10.0.0.1", "").await;
    server.publish("a=1").await;
    assert!(first.next_push().await.unwrap().1.contains("limits"));
    client.listen("a=1").await;
    let (_client, mut second) = server.listening_client("10.0.0.2", "a=1").await;
    server.publish("a=2").await;
    let notifications = [
        first.next_push().await.unwrap(),
        second.next_push().await.unwrap(),
    ];
    assert_eq!(notifications[0], notifications[1]);
}

#[tokio::test(start_paused = true)]
async fn rapid_changes_are_merged_into_one_notification() {
    let server = TestServer::start();
    let (_client, mut stream) = server.listening_client("10.0.0.1", "").await;

    tokio::join!(
        server.publish("a=1"),
        server.publish("a=2"),
        server.publish("a=3")
    );

    // The probe of an idle client shows that no further notification was waiting.
    for expected in ["ConfigChangeNotifyRequest", "ClientDetectionRequest"] {
        assert_eq!(stream.next_push().await.unwrap().0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn compare_and_set_creates_a_missing_configuration() {
    let server = TestServer::start();
    let (mut client, _stream) = server.listening_client("10.0.0.1", "").await;
    let publish = json!({ "dataId": "Hello", "group": "mapping", "content": "a", "casMd5": "0" });
    for error_code in [0, 409] {
        let response = client.call("ConfigPublishRequest", &publish).await.unwrap();
        assert_eq!(response["errorCode"], error_code);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_leader_returns_a_server_error_instead_of_not_found() {
    let server = TestServer::start();
    let (mut client, _stream) = server.listening_client("10.0.0.1", "").await;
    let query = json!({ "dataId": "limits", "group": "g" });
    for (is_cut_off, query_error, listen_error) in [(false, 300, 0), (true, 500, 500)] {
        server.cluster.set_cut_off(0, is_cut_off);
        let response = client.call("ConfigQueryRequest", &query).await.unwrap();
        assert_eq!(response["errorCode"], query_error);
        assert_eq!(client.listen("a=1").await["errorCode"], listen_error);
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_lists_and_redirects_connections() {
    let server = TestServer::start();
    let (_first, mut first) = server.listening_client("10.0.0.1", "").await;
    let (_second, mut second) = server.listening_client("10.0.0.2", "").await;
    let node = &server.cluster.nodes[0];

    let connections = node
        .request_json("GET", "/nacos/v2/core/loader/current")
        .await;
    let (id, oldest) = connections.as_object().unwrap().iter().next().unwrap();
    assert_eq!(oldest["metaInfo"]["clientIp"], "10.0.0.1");

    let keep_one = "/nacos/v2/core/loader/reloadCurrent?count=1";
    assert_eq!(node.request_json("GET", keep_one).await, "success");
    assert_eq!(second.next_push().await.unwrap().0, "ConnectResetRequest");

    let route = "/nacos/v3/admin/core/loader/reloadClient";
    let redirect = format!("{route}?connectionId={id}&redirectAddress=127.0.0.2:8848");
    assert_eq!(node.request_json("POST", &redirect).await["code"], 0);
    let (_, reset) = first.next_push().await.unwrap();
    assert!(
        reset.contains(r#""serverIp":"127.0.0.2","serverPort":"8848""#),
        "{reset}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_metrics_of_clients_that_respond_are_returned() {
    let server = TestServer::start();
    let node = &server.cluster.nodes[0];
    let (_first, mut stream) = server.listening_client("10.0.0.1", "").await;
    let _silent = server.listening_client("10.0.0.1", "").await;

    let load = node
        .request_json("GET", "/nacos/v3/admin/core/loader/cluster")
        .await;
    assert_eq!(load["data"]["detail"][0]["sdkConCount"], 2);

    let route = "/nacos/v1/cs/metrics/cluster?ip=10.0.0.1&dataId=limits&group=g";
    let respond = async {
        let (class, request) = stream.next_push().await.unwrap();
        let request: Value = serde_json::from_str(&request).unwrap();
        assert_eq!(class, "ClientConfigMetricRequest");
        assert_eq!(request["metricsKeys"][0]["key"], "limits+g");
        let response = json!({ "requestId": request["requestId"], "metrics": { "id": "text" } });
        let response = Payload::new("ClientConfigMetricResponse", response.to_string().into());
        stream.sender.send(response).await.unwrap();
    };

    let (metrics, ()) = tokio::join!(node.request_json("GET", route), respond);
    assert_eq!(metrics, json!({ "id": "text" }));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_responding_is_disconnected() {
    let server = TestServer::start();
    // The second peer sends the preface and empty settings, and then ignores pings.
    for (sent, expected_s) in [
        (&b""[..], 20),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", 12),
    ] {
        let (mut client_end, server_end) = duplex(1 << 10);
        server
            .accept
            .send((server_end, "127.0.0.1:1".parse().unwrap()))
            .unwrap();
        client_end.write_all(sent).await.unwrap();

        let start = tokio::time::Instant::now();
        timeout(LONG_TIMEOUT, client_end.read_to_end(&mut Vec::new()))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(start.elapsed().as_secs(), expected_s);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_method_is_rejected_and_the_connection_stays_usable() {
    let server = TestServer::start();
    let (mut client, _stream) = server.listening_client("10.0.0.1", "").await;
    client.grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/Request/other");
    let request = Request::new(setup_request(""));
    let codec = ProstCodec::<Payload, Payload>::default();
    let status = client.grpc.unary(request, path, codec).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unimplemented);
    assert_eq!(client.listen("").await["resultCode"], 200);
}

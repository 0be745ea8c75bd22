//! Expensive requests on every port of a node whose memory is capped at 512 MiB.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use diwan_testkit::Node;
use diwan_wire_seata::frame::{self, EncodingCodes, Kind};
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::encoding::encode_varint;

use super::{connect_to_port, read_json_rejection, send_request_head, start_limited};

const MIB: usize = 1 << 20;
const JSON: &str = "Content-Type: application/json\r\nApp: test\r\n";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\n";
const PROTOBUF: &str = "Content-Type: application/x-protobuf\r\n";
const GZIP: &str = "Content-Encoding: gzip\r\nApp: test\r\n";

/// A request and the protocol to send it with.
enum Request {
    Http(&'static str, &'static str, Vec<u8>),
    Grpc(&'static str, Vec<u8>),
    Raw(Vec<u8>),
}

/// Returns `element` repeated between `head` and `tail`, a little shorter than `bytes`.
fn repeat_to_size(head: &str, element: &str, tail: &str, bytes: usize) -> Vec<u8> {
    let elements = element.repeat((bytes - 1_024) / element.len());
    [head, &elements, tail].concat().into()
}

fn json_objects(bytes: usize) -> Vec<u8> {
    repeat_to_size("[", r#"{"a":1},"#, "{}]", bytes)
}

fn protobuf_field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut out);
    [&out, content].concat()
}

fn empty_messages(number: u8, bytes: usize) -> Vec<u8> {
    protobuf_field(number, &[]).repeat(bytes / 2 - 1_024)
}

/// Returns gzip members that expand to 1 GiB.
fn gzip_bomb() -> Vec<u8> {
    let mut member = GzEncoder::new(Vec::new(), flate2::Compression::default());
    member.write_all(&vec![0; MIB]).unwrap();
    member.finish().unwrap().repeat(1_024)
}

fn seata_request(codec: u8, compressor: u8, body: &[u8]) -> Request {
    let mut out = Vec::new();
    let form = EncodingCodes { codec, compressor };
    frame::write(&mut out, Kind::Request, form, 1, |out| out.extend(body));
    Request::Raw(out)
}

fn bolt_request(class: &str, codec: u8, content: &[u8]) -> Request {
    let head = [1, 1, 0, 1, 1, 0, 0, 0, 1, codec, 0, 0, 0x7f, 0];
    let class_length = (class.len() as u16).to_be_bytes();
    let length = (content.len() as u32).to_be_bytes();
    Request::Raw(
        [
            &head[..],
            &class_length,
            &[0, 0],
            &length,
            class.as_bytes(),
            content,
        ]
        .concat(),
    )
}

fn remoting_request(header: &[u8], body: &[u8]) -> Request {
    let length = ((4 + header.len() + body.len()) as u32).to_be_bytes();
    Request::Raw([&length, &(header.len() as u32).to_be_bytes(), header, body].concat())
}

/// Returns requests that would need a multiple of their size in memory if a node decoded them
/// without limits, each with the default port that accepts it.
fn expensive_requests() -> Vec<(u16, Request)> {
    let bomb = gzip_bomb();
    let mut requests = expensive_service_requests();
    requests.extend(expensive_telemetry_requests(&bomb));
    requests.extend(expensive_binary_requests(&bomb));
    requests
}

/// Returns a JSON object that starts with `head`, and ends with an array of about `bytes` bytes.
fn nested_json(head: &str, bytes: usize) -> Vec<u8> {
    [head.as_bytes(), &json_objects(bytes), b"}"].concat()
}

/// HTTP requests for the scheduler, the configuration store, sagas, the registry, the transaction
/// coordinator and the token server.
fn expensive_service_requests() -> Vec<(u16, Request)> {
    use Request::Http;

    // A form with a huge number of empty fields.
    let names = (0..1_500_000).map(|number| format!("{number}=&"));
    let names = Vec::from(names.collect::<String>());
    let publish = |kind: &str, head: &str| {
        repeat_to_size(
            &format!("dataId=a&group=g&type={kind}&content={head}"),
            "1,",
            "1]",
            4 * MIB,
        )
    };
    let rule = r#"{"resource":"r","count":1,"clusterMode":true,"clusterConfig":{"flowId":1}},"#;
    let callback = "/xxl-job-admin/api/callback";

    vec![
        (8080, Http(callback, JSON, json_objects(64 * MIB))),
        (
            8080,
            Http(
                callback,
                JSON,
                [b"[", &*nested_json(r#"{"handleMsg":"#, 16 * MIB), b"]"].concat(),
            ),
        ),
        (
            8080,
            Http("/job/v1/jobs/a/trigger", JSON, json_objects(2 * MIB)),
        ),
        (
            8790,
            Http(
                "/config/v1/items/public/g/a/rollback",
                JSON,
                nested_json(r#"{"a":"#, 32 * MIB),
            ),
        ),
        (
            8792,
            Http(
                "/saga/v1/sagas",
                JSON,
                nested_json(r#"{"params":"#, 2 * MIB),
            ),
        ),
        (8792, Http("/saga/v1/machines", JSON, json_objects(2 * MIB))),
        (9603, Http("/api/clients/off", JSON, json_objects(2 * MIB))),
        (9615, Http("/blacklist/update", JSON, json_objects(2 * MIB))),
        (
            7091,
            Http("/metadata/v1/watch", FORM, names[..2 * MIB].to_vec()),
        ),
        (8848, Http("/nacos/v1/cs/configs", FORM, names.clone())),
        (
            8848,
            Http(
                "/nacos/v1/cs/configs",
                FORM,
                [&b"content="[..], &vec![0xff; 15 * MIB]].concat(),
            ),
        ),
        (
            8848,
            Http("/nacos/v1/cs/configs", FORM, publish("toml", "a=[")),
        ),
        (
            8848,
            Http("/nacos/v1/cs/configs", FORM, publish("yaml", "[")),
        ),
        (
            8848,
            Http("/nacos/v1/cs/configs?import=true", FORM, names.clone()),
        ),
        (
            8848,
            Http(
                "/nacos/v1/ns/service?serviceName=a",
                FORM,
                [&b"selector="[..], &json_objects(2 * MIB)].concat(),
            ),
        ),
        (8719, Http("/setRules", FORM, names)),
        (
            8719,
            Http(
                "/cluster/server/modifyFlowRules?namespace=a",
                FORM,
                [&b"data="[..], &json_objects(16 * MIB)].concat(),
            ),
        ),
        (
            8719,
            Http(
                "/cluster/server/modifyFlowRules?namespace=b",
                FORM,
                repeat_to_size("data=[", rule, "{}]", 7 * MIB),
            ),
        ),
        (8719, Http("/guard/report", JSON, json_objects(32 * MIB))),
    ]
}

/// HTTP requests for the ports that receive traces and metrics.
fn expensive_telemetry_requests(bomb: &[u8]) -> Vec<(u16, Request)> {
    use Request::Http;

    vec![
        (
            4318,
            Http("/v1/traces", PROTOBUF, empty_messages(1, 16 * MIB)),
        ),
        (4318, Http("/v1/traces", GZIP, bomb.to_vec())),
        (
            4318,
            Http("/v1/metrics", PROTOBUF, empty_messages(1, 16 * MIB)),
        ),
        (
            9090,
            Http("/api/v1/otlp/v1/metrics", JSON, json_objects(16 * MIB)),
        ),
        (9090, Http("/api/v1/write", GZIP, bomb.to_vec())),
        (4318, Http("/diwan/v1/kept", JSON, json_objects(16 * MIB))),
        (9411, Http("/api/v2/spans", JSON, json_objects(16 * MIB))),
        (16686, Http("/api/traces", JSON, json_objects(2 * MIB))),
        (
            7200,
            Http("/datas", JSON, nested_json(r#"{"a":"#, 16 * MIB)),
        ),
        (
            7200,
            Http(
                "/datas",
                JSON,
                repeat_to_size("", "{\"a\":{\"b\":[1]}}\t", "", 8 * MIB),
            ),
        ),
        (7200, Http("/datas", GZIP, bomb.to_vec())),
    ]
}

/// Requests in gRPC, Bolt and the protocols of Seata, RocketMQ and Sentinel.
fn expensive_binary_requests(bomb: &[u8]) -> Vec<(u16, Request)> {
    use Request::{Grpc, Raw};

    let publisher = "com.alipay.sofa.registry.common.model.client.pb.PublisherRegisterPb";
    let append = "com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesRequest";
    let merged = "org.apache.seata.protocol.protobuf.MergedWarpMessageProto";
    let merged = [
        &(merged.len() as u32).to_be_bytes(),
        merged.as_bytes(),
        &empty_messages(2, 8 * MIB),
    ]
    .concat();

    let listen = repeat_to_size(r#"{"configListenContexts":["#, "{},", "{}]}", 10 * MIB);
    let listen = [
        protobuf_field(2, &protobuf_field(3, b"ConfigBatchListenRequest")),
        protobuf_field(3, &protobuf_field(2, &listen)),
    ];

    let batch = br#"{"code":320,"extFields":{"b":"topic","e":"0"}}"#;
    let send = "/apache.rocketmq.v2.MessagingService/SendMessage";
    let export = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

    vec![
        (9848, Grpc("/Request/request", listen.concat())),
        (4317, Grpc(export, empty_messages(1, 16 * MIB))),
        (8081, Grpc(send, empty_messages(1, 16 * MIB))),
        (
            9600,
            bolt_request(publisher, 11, &empty_messages(2, 32 * MIB)),
        ),
        (8701, bolt_request(append, 11, &empty_messages(7, 32 * MIB))),
        (8091, seata_request(2, 0, &merged)),
        (8091, seata_request(1, 1, bomb)),
        (
            9876,
            remoting_request(
                &[&nested_json(r#"{"extFields":{"a":"#, 15 * MIB), &b"}"[..]].concat(),
                &[],
            ),
        ),
        (
            10911,
            remoting_request(br#"{"code":34}"#, &json_objects(16 * MIB)),
        ),
        (10911, remoting_request(batch, &[0; 22].repeat(700_000))),
        (18730, Raw(vec![0xff; 16 * MIB])),
    ]
}

/// Reads until the connection ends, and returns what has arrived.
fn read_response(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Sends a request and returns a description of the response.
fn send_request(server: &Node, port: u16, request: &Request) -> String {
    let mut stream = connect_to_port(server, port);
    // The node may close the connection before everything is written.
    match request {
        Request::Http(path, headers, body) => {
            // An unoptimised build on a busy machine needs more than a minute for the largest bodies.
            let timeout = Duration::from_secs(300);
            stream.set_read_timeout(Some(timeout)).unwrap();
            let host = &server.host;
            let length = body.len();

            let head = format!(
                "POST {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n"
            );
            let _ = stream
                .write_all(head.as_bytes())
                .and_then(|()| stream.write_all(body));
            read_response(stream)
        }
        Request::Raw(bytes) => {
            let _ = stream
                .write_all(bytes)
                .and_then(|()| stream.shutdown(Shutdown::Write));
            read_response(stream)
        }
        Request::Grpc(path, message) => {
            let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
            send_grpc(stream, path, body).unwrap_or_else(|error| error.to_string())
        }
    }
}

/// Returns the headers and trailers of a gRPC response.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn send_grpc(
    stream: TcpStream,
    path: &str,
    body: Vec<u8>,
) -> hyper::Result<String> {
    stream.set_nonblocking(true).unwrap();
    let stream = TokioIo::new(tokio::net::TcpStream::from_std(stream).unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await?;
    tokio::spawn(connection);

    let request = hyper::Request::post(format!("http://node{path}"))
        .header("content-type", "application/grpc")
        .body(Full::new(Bytes::from(body)));
    let (head, body) = sender.send_request(request.unwrap()).await?.into_parts();
    Ok(format!(
        "{:?} {:?}",
        head.headers,
        body.collect().await?.trailers()
    ))
}

/// Returns the node's peak resident memory in MiB.
pub(super) fn peak_mib(server: &Node) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap_or_else(|| panic!("the node has exited:\n{}", server.log()));
    peak.trim_end_matches("kB").trim().parse::<usize>().unwrap() >> 10
}

/// A cgroup would need privileges, so the cap is the data limit. That limit counts address space,
/// including the unused parts of mimalloc's arenas, which are therefore turned off. It also counts
/// the unused parts of thread stacks, about 120 MiB in an idle node, which are therefore added.
pub(super) const MEMORY_CAP: &str =
    "ulimit -d $(((512 + 120) * 1024)) && export MIMALLOC_ARENA_RESERVE=0";

#[test]
#[ignore = "loads the node for a long time"]
fn the_node_survives_expensive_requests_under_a_512_mib_cap() {
    send_expensive_requests(MEMORY_CAP);
}

#[test]
#[ignore = "loads the node for a long time"]
fn resident_memory_stays_below_512_mib_with_the_default_allocator_settings() {
    send_expensive_requests("ulimit -n 1024");
}

/// Sends every request alone, and then all of them concurrently.
fn send_expensive_requests(shell_setup: &str) {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), shell_setup);

    let requests = expensive_requests();
    for (index, (port, request)) in requests.iter().enumerate() {
        let text = send_request(&server, *port, request);
        let peak = peak_mib(&server);
        let last_line = text.lines().last().unwrap_or_default();
        println!(
            "request {index} to port {port}: peak {peak} MiB: {:.160}",
            format!("{last_line:?}")
        );
        let is_raw = matches!(request, Request::Raw(_));
        assert!(
            is_raw || !text.is_empty(),
            "request {index} got no response"
        );
    }

    thread::scope(|scope| {
        for (port, request) in requests.iter().chain(&requests) {
            scope.spawn(|| send_request(&server, *port, request));
        }
    });
    let peak = peak_mib(&server);
    println!("all requests twice, concurrently: peak {peak} MiB");
    assert!(peak < 512);
    server.wait_for_roles();
    server.wait_for_text(
        "GET /metrics",
        "diwan_request_memory_bytes{budget=\"client\"} 0\n",
    );
}

#[test]
#[ignore = "loads the node for a long time"]
fn stalled_senders_block_only_large_requests_and_only_for_a_while() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 1024");

    let mut frame = connect_to_port(&server, 10911);
    frame.write_all(&(15 * MIB as u32).to_be_bytes()).unwrap();
    let body = send_request_head(&server, 8080, "/xxl-job-admin/api/callback", 64 * MIB);
    let reserved = (128 + 60) * MIB + 16;
    server.wait_for_text(
        "GET /metrics",
        &format!("_bytes{{budget=\"client\"}} {reserved}\n"),
    );

    server.wait_for_ok("PUT /config/v1/items/public/g/a", r#"{"content":"x"}"#);
    let busy = read_json_rejection(send_request_head(&server, 4318, "/v1/traces", 8 * MIB));
    assert!(
        busy.contains("503") && busy.contains("limits.request_memory_bytes_max"),
        "{busy}"
    );

    assert!(read_json_rejection(body).starts_with("HTTP/1.1 408"));
    assert_eq!(frame.read(&mut [0]).unwrap(), 0);
    server.wait_for_text("GET /metrics", "reason=\"too_slow\"} 2\n");
}

#[test]
fn an_oversized_grpc_message_is_rejected_from_its_prefix() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 1024");

    for (port, path, limit) in [
        (9848, "/Request/request", 10 * MIB),
        (
            4317,
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            16 * MIB,
        ),
        (
            8081,
            "/apache.rocketmq.v2.MessagingService/SendMessage",
            64 * MIB,
        ),
    ] {
        let prefix = [&[0][..], &(limit as u32 + 1).to_be_bytes()].concat();
        let text = send_grpc(connect_to_port(&server, port), path, prefix).unwrap();
        let is_exhausted = text.contains(r#""grpc-status": "8""#);
        assert!(
            is_exhausted && text.contains(&limit.to_string()),
            "{port}: {text}"
        );
    }
}

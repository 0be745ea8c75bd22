//! Invalid requests in Dubbo2, Triple and REST. Each gets its protocol's error, and the connection
//! stays usable.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use diwan::net::bolt::SessionOptions;
use diwan::rpc::Server;
use diwan_wire_dubbo::{HEAD_BYTES, RequestHead, write_heartbeat, write_invocation};
use diwan_wire_triple::{RequestWrapper, Status, frame_message};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::bindings::all_bindings_builder;
use crate::support::{HelloServer, HelloService};

const REQUEST_BYTES_MAX: usize = 2_000;

async fn start_server_and_connect() -> (Server, TcpStream) {
    let session = SessionOptions {
        frame_bytes_max: REQUEST_BYTES_MAX,
        ..SessionOptions::default()
    };
    let server = all_bindings_builder()
        .session(session)
        .publish(HelloServer::new(HelloService::default()));
    let server = server.start().unwrap();
    let stream = TcpStream::connect(server.local_addr()).await.unwrap();
    stream.set_nodelay(true).unwrap();
    (server, stream)
}

fn dubbo_request(path: &str, method: &str, descriptor: &str, argument: &str) -> Vec<u8> {
    let head = RequestHead {
        protocol: "2.0.2".into(),
        path: path.into(),
        version: "1.0".into(),
        method: method.into(),
    };

    let mut request = Vec::new();
    write_invocation(
        &mut request,
        (7, true),
        &head,
        descriptor,
        |encoder| encoder.str(argument),
        [],
    );
    request
}

/// Returns the flags, the status and the body of the next frame.
async fn read_dubbo_frame(stream: &mut TcpStream) -> (u8, u8, String) {
    let mut head = [0; HEAD_BYTES];
    stream.read_exact(&mut head).await.unwrap();
    let mut body = vec![0; u32::from_be_bytes(head[12..].try_into().unwrap()) as usize];
    stream.read_exact(&mut body).await.unwrap();
    (
        head[2],
        head[3],
        String::from_utf8_lossy(&body).into_owned(),
    )
}

#[tokio::test]
async fn invalid_dubbo_requests_get_errors_and_keep_the_connection() {
    const STRING: &str = "Ljava/lang/String;";
    let (server, mut stream) = start_server_and_connect().await;
    let valid = dubbo_request("com.x.Hello", "say", STRING, "Ann");

    // The low bits of byte 2 select the serialization: 2 is Hessian, and 3 is Java's own.
    let mut java_serialization = valid.clone();
    java_serialization[2] += 1;

    // Byte 15 is the low byte of the body length, so the frame itself stays well-formed.
    let mut truncated = valid.clone();
    truncated.truncate(valid.len() - 4);
    truncated[15] -= 4;

    let mut heartbeat = Vec::new();
    write_heartbeat(&mut heartbeat, 1);

    // All requests share one connection. Dubbo's status 40 is "bad request", and 20 is "OK".
    for (request, status, expected_text) in [
        (
            dubbo_request("com.x.Nowhere", "say", STRING, ""),
            40,
            "cannot find service: [com.x.Nowhere:1.0]",
        ),
        (
            dubbo_request("com.x.Hello", "fry", STRING, ""),
            40,
            "Cannot find invoke method: [fry]",
        ),
        (
            dubbo_request("com.x.Hello", "sleep", STRING, "long"),
            40,
            "Cannot find invoke method: [sleep]",
        ),
        (
            dubbo_request("com.x.Hello", "sleep", "J", "long"),
            40,
            "byte 0",
        ),
        (
            dubbo_request("com.x.Hello", "say", "Q", ""),
            40,
            "invalid parameter type descriptor",
        ),
        (
            dubbo_request("com.x.Hello", "say", STRING, &"x".repeat(200_000)),
            40,
            "exceeds the limit of 2000",
        ),
        (java_serialization, 40, "unsupported serialization 3"),
        (truncated, 40, "request body"),
        (
            dubbo_request("com.x.Hello", "$echo", "Ljava/lang/Object;", "ping"),
            20,
            "ping",
        ),
        (heartbeat, 20, "N"),
        (valid, 20, "Hello, Ann!"),
    ] {
        stream.write_all(&request).await.unwrap();

        let (_, actual_status, body) = read_dubbo_frame(&mut stream).await;
        assert!(
            actual_status == status && body.contains(expected_text),
            "{expected_text}: {actual_status} {body}"
        );
    }

    let stats = server.stats().clone();
    assert_eq!(
        (
            stats.requests_unserved.load(Relaxed),
            stats.frames_too_large.load(Relaxed)
        ),
        (7, 1)
    );

    // A frame with a negative body length cannot be skipped, so the server closes that connection.
    let mut unframed_stream = TcpStream::connect(server.local_addr()).await.unwrap();
    unframed_stream
        .write_all(b"\xda\xbb\xc2\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff")
        .await
        .unwrap();
    assert_eq!(unframed_stream.read(&mut [0]).await.unwrap_or(0), 0);

    // The first connection is still open, and receives the read-only event ("R") at shutdown.
    server.stop(Duration::from_secs(30)).await;
    assert_eq!(
        read_dubbo_frame(&mut stream).await,
        (0xa2, 0, "\u{1}R".to_owned())
    );
    assert_eq!(stats.framing_lost.load(Relaxed), 1);
}

fn wrapped_argument_frame(serialization: &str, argument: &[u8]) -> Vec<u8> {
    let wrapper = RequestWrapper {
        serialization,
        arguments: vec![argument],
        types: Vec::new(),
    };
    frame_message(|out| wrapper.write(out)).into()
}

#[tokio::test]
async fn an_exception_is_a_grpc_status_for_dubbo_go() {
    let (_server, stream) = start_server_and_connect().await;
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);

    let request = http::Request::post("http://localhost/com.x.Hello/fail")
        .header("content-type", "application/grpc+proto")
        .header("user-agent", "grpc-go-triple/0.1.0 (go1.24)");
    let (response, mut sender) = client
        .send_request(request.body(()).unwrap(), false)
        .unwrap();

    let body = wrapped_argument_frame("hessian2", b"\x91");
    sender.send_data(body.into(), true).unwrap();

    let response = response.await.unwrap();
    let field = |name| response.headers()[name].to_str().unwrap();
    assert_eq!(field("grpc-status"), "2");
    assert!(field("grpc-message").contains("declined"));
}

#[tokio::test]
async fn invalid_triple_requests_get_errors_and_keep_the_connection() {
    let (server, stream) = start_server_and_connect().await;
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);

    let valid = wrapped_argument_frame("hessian4", b"\x03Ann");
    let say = "/com.x.Hello/say";

    // All requests share one connection. The gRPC codes are 0 (OK), 3 (invalid argument), 8
    // (resource exhausted), 12 (unimplemented) and 13 (internal). A raw body starts with a
    // compression flag and a 4-byte length.
    for (path, body, code, expected_text) in [
        (
            "/com.x.Nowhere/say",
            valid.clone(),
            12,
            "cannot find service",
        ),
        (
            "/com.x.Hello/fry",
            valid.clone(),
            12,
            "Cannot find invoke method",
        ),
        ("/", valid.clone(), 12, "cannot find service"),
        ("/com.x.Hello/sleep", valid.clone(), 3, "byte 0"),
        (
            say,
            wrapped_argument_frame("kryo", b"x"),
            3,
            "unsupported serialization \"kryo\"",
        ),
        (
            say,
            vec![0, 0, 0, 0, 2, 0x12, 9],
            3,
            "invalid Triple wrapper",
        ),
        (say, Vec::new(), 3, "exactly one message"),
        (say, valid.repeat(2), 3, "exactly one message"),
        (
            say,
            valid[..valid.len() - 1].to_vec(),
            13,
            "ended inside a message",
        ),
        (say, vec![1, 0, 0, 0, 0], 12, "grpc-encoding is not gzip"),
        (
            say,
            vec![0, 0xff, 0xff, 0xff, 0xff],
            8,
            "exceeds the limit of 2000",
        ),
        (say, valid, 0, ""),
    ] {
        let request = http::Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc");

        let mut client = client.clone().ready().await.unwrap();
        let (response, mut sender) = client
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        sender.send_data(Bytes::from(body), true).unwrap();

        let (mut head, mut body) = response.await.unwrap().into_parts();
        // The status is in the headers of a response without a body, and otherwise in the trailers.
        if !head.headers.contains_key("grpc-status") {
            while body.data().await.is_some() {}
            head.headers = body.trailers().await.unwrap().unwrap();
        }

        let field = |name| {
            head.headers
                .get(name)
                .map_or(&[][..], |value| value.as_bytes())
        };
        let status = Status::read(field("grpc-status"), field("grpc-message"));
        assert!(
            status.code.0 == code && status.message.contains(expected_text),
            "{expected_text}: {status:?}"
        );
    }

    assert_eq!(server.stats().requests_unserved.load(Relaxed), 11);
}

#[tokio::test]
async fn invalid_rest_requests_get_errors_and_keep_the_connection() {
    let (server, stream) = start_server_and_connect().await;
    let mut stream = BufReader::new(stream);

    let say = "POST /com.x.Hello/say";
    let deep = "[".repeat(500);
    let large = " ".repeat(REQUEST_BYTES_MAX + 1);

    // All requests share one connection.
    for (line, body, status, expected_text) in [
        ("POST /com.x.Nowhere/say", "[]", 404, "cannot find service"),
        (
            "POST /com.x.Hello/fry",
            "[]",
            404,
            "Cannot find invoke method",
        ),
        ("GET /com.x.Hello/say", "", 405, "does not support GET"),
        (say, "[\"Ann\"", 400, "invalid JSON"),
        (say, &deep, 400, "invalid JSON"),
        (say, "", 400, "does not take 0 arguments"),
        (
            "POST /com.x.Hello/sleep",
            "[\"long\"]",
            400,
            "is not a valid long",
        ),
        (
            "POST /com.x.Hello/greet",
            r#"[{"age": "old"}, 1]"#,
            400,
            "byte",
        ),
        (
            "POST /com.x.Hello/greet",
            r#"[{"age": 7}, 1]"#,
            200,
            r#"[{"name":"","age":7}]"#,
        ),
        (say, "\"Ann\"", 200, "\"Hello, Ann!\""),
        (say, &large, 413, "exceeds the limit of 2000"),
    ] {
        let request = format!(
            "{line} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();

        // Read exactly one response, so that the connection is ready for the next request.
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(
                stream.read_line(&mut head).await.unwrap(),
                0,
                "{expected_text}"
            );
        }

        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.unwrap().parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        let body = String::from_utf8(body).unwrap();

        assert!(
            head.starts_with(&format!("HTTP/1.1 {status}")) && body.contains(expected_text),
            "{expected_text}: {head}{body}"
        );
    }

    assert_eq!(server.stats().requests_unserved.load(Relaxed), 9);
}

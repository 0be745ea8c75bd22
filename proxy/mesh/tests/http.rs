use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use diwan_testkit::wait_timeout;
use http_body_util::Empty;
use hyper::Response;
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::support::*;

/// Starts a host that echoes each request in its response.
async fn http_echo_host() -> SocketAddr {
    let (listener, addr) = bind_host().await;

    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut received = Vec::new();
                while stream
                    .read_buf(&mut received)
                    .await
                    .is_ok_and(|count| count > 0)
                {
                    let text = String::from_utf8_lossy(&received).to_lowercase();
                    let Some(head_bytes) = text.find("\r\n\r\n") else {
                        continue;
                    };

                    // Respond once the body is complete, according to its length or its last chunk.
                    let length = text
                        .split("content-length: ")
                        .nth(1)
                        .and_then(|rest| rest.lines().next());
                    let length: usize = length.map_or(0, |length| length.parse().unwrap());
                    let is_complete = if text.contains("transfer-encoding: chunked") {
                        text.ends_with("0\r\n\r\n")
                    } else {
                        received.len() >= head_bytes + 4 + length
                    };

                    if is_complete {
                        let response = format!(
                            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}",
                            text.len()
                        );
                        let _ = stream.write_all(response.as_bytes()).await;
                        received.clear();
                    }
                }
            });
        }
    });

    addr
}

pub async fn proxy_for_http() -> Proxy {
    let mut proxy = start_proxy(&[http_echo_host().await], "", "");

    let file = proxy.file();
    let text = std::fs::read_to_string(&file)
        .unwrap()
        .replace("\"dubbo\"", "\"Http1\"");
    std::fs::write(
        &file,
        text.replace(
            r#""headers": [{"name": "service", "value": "com.x.Echo"}]"#,
            r#""prefix": "/""#,
        ),
    )
    .unwrap();

    proxy.restart().await;
    proxy
}

/// Starts an HTTP/2 proxy with a host that always returns 200.
pub async fn proxy_for_http2() -> Proxy {
    let (listener, addr) = bind_host().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service_fn(|_| async {
                sleep(Duration::from_millis(2)).await;
                Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
            });
            let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service);
            tokio::spawn(serving);
        }
    });

    let mut proxy = start_proxy(&[addr], "", "");
    let text = std::fs::read_to_string(proxy.file())
        .unwrap()
        .replace("\"dubbo\"", "\"Http2\"")
        .replace(
            r#""headers": [{"name": "service", "value": "com.x.Echo"}]"#,
            r#""prefix": "/""#,
        );
    std::fs::write(proxy.file(), text).unwrap();

    proxy.restart().await;
    proxy
}

pub async fn connect_http2(addr: SocketAddr) -> SendRequest<Empty<Bytes>> {
    let stream = TokioIo::new(TcpStream::connect(addr).await.unwrap());
    let handshake_result =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await;
    let (sender, connection) = handshake_result.unwrap();
    tokio::spawn(connection);
    sender
}

/// Sends a request and returns everything received until the connection closes or goes idle.
async fn send_raw_request(addr: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(request).await.unwrap();

    // The connection counts as idle only after the response has started.
    let mut response = Vec::new();
    let mut read_timeout = wait_timeout();
    while let Ok(Ok(1..)) = timeout(read_timeout, stream.read_buf(&mut response)).await {
        read_timeout = Duration::from_millis(500);
    }

    String::from_utf8_lossy(&response).to_lowercase()
}

#[tokio::test]
async fn ambiguous_requests_are_rejected_or_normalized() {
    let proxy = proxy_for_http().await;
    let invalid_requests: [&[u8]; 5] = [
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nA: b\r\n folded\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\nA : b\r\n\r\n",
        b"\x16\x03\x01\x02\0",
    ];

    for request in invalid_requests {
        let response = send_raw_request(proxy.addr, request).await;
        assert!(
            response.is_empty() || response.starts_with("http/1.1 400"),
            "{response}"
        );
    }

    // `Content-Length` together with chunked encoding could be used for request smuggling.
    let smuggled = b"POST /one HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n";
    let response = send_raw_request(proxy.addr, smuggled).await;
    assert!(
        response.starts_with("http/1.1 400") || !response.contains("content-length: 4"),
        "{response}"
    );
}

#[tokio::test]
async fn hop_by_hop_headers_are_not_forwarded() {
    let proxy = proxy_for_http().await;
    let request = b"GET /a?b=c HTTP/1.1\r\nHost: x\r\nConnection: keep-alive, X-Secret\r\nX-Secret: 1\r\nKeep-Alive: 5\r\nX-Kept: 1\r\n\r\n";
    let response = send_raw_request(proxy.addr, request).await;
    assert!(
        response.contains("get /a?b=c http/1.1") && response.contains("x-kept: 1"),
        "{response}"
    );
    assert!(
        !response.contains("x-secret") && !response.contains("keep-alive: 5"),
        "{response}"
    );
}

#[tokio::test]
async fn large_and_chunked_bodies_are_forwarded() {
    let proxy = proxy_for_http().await;
    let body = "x".repeat(300_000);
    let request = format!(
        "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    assert!(
        send_raw_request(proxy.addr, request.as_bytes())
            .await
            .ends_with(&body)
    );
    let chunked =
        "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    assert!(
        send_raw_request(proxy.addr, chunked.as_bytes())
            .await
            .contains("hello")
    );
}

#[tokio::test]
async fn grpc_callers_receive_errors_as_grpc_status() {
    let mut proxy = proxy_for_http().await;

    let text = std::fs::read_to_string(proxy.file()).unwrap();
    std::fs::write(
        proxy.file(),
        text.replace(r#""prefix": "/""#, r#""prefix": "/nowhere""#),
    )
    .unwrap();
    proxy.restart().await;

    let request = b"POST /x.Y/z HTTP/1.1\r\nHost: x\r\nContent-Type: application/grpc\r\nContent-Length: 0\r\n\r\n";
    let response = send_raw_request(proxy.addr, request).await;
    assert!(
        response.starts_with("http/1.1 200") && response.contains("grpc-status: 12"),
        "{response}"
    );
}

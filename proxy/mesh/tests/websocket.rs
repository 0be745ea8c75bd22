use std::net::SocketAddr;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::bind_host;
use crate::web::*;

/// The example of RFC 6455, 1.3.
const HANDSHAKE: &str = "GET /chat HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

async fn send_handshake(
    proxy: SocketAddr,
    listener: &TcpListener,
    early_data: &str,
) -> (TcpStream, TcpStream) {
    let mut caller = TcpStream::connect(proxy).await.unwrap();
    caller
        .write_all([HANDSHAKE, early_data].concat().as_bytes())
        .await
        .unwrap();

    let mut upstream = with_timeout(listener.accept()).await.unwrap().0;
    let head = read_until(&mut upstream, "\r\n\r\n").await.to_lowercase();
    assert!(
        [
            "get /chat ",
            "upgrade: websocket",
            "connection: upgrade",
            "sec-websocket-key: "
        ]
        .iter()
        .all(|part| head.contains(part)),
        "{head}"
    );

    (caller, upstream)
}

async fn open_websocket(proxy: SocketAddr, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let (mut caller, mut upstream) = send_handshake(proxy, listener, "early").await;

    let response = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: {ACCEPT}\r\n\r\nhello"
    );
    upstream.write_all(response.as_bytes()).await.unwrap();

    let head = read_until(&mut caller, "\r\n\r\nhello").await;
    assert!(
        head.starts_with("HTTP/1.1 101")
            && head.contains(ACCEPT)
            && head.contains("Upgrade: websocket"),
        "{head}"
    );
    assert_eq!(read_until(&mut upstream, "early").await, "early");
    (caller, upstream)
}

#[tokio::test]
async fn frames_flow_both_ways_over_http1_and_http2() {
    let (listener, addr) = bind_host().await;
    let inner = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[addr])] }));
    let outer = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[inner.addr])], "proxy": { "upstream_protocol": "Http2" } }),
    );

    for web in [&inner, &outer] {
        let (mut caller, mut upstream) = open_websocket(web.addr, &listener).await;
        caller.write_all(b"ping").await.unwrap();
        assert_eq!(read_until(&mut upstream, "ping").await, "ping");

        upstream.write_all(b"bye").await.unwrap();
        drop(upstream);
        let mut rest = String::new();
        with_timeout(caller.read_to_string(&mut rest))
            .await
            .unwrap();
        assert_eq!(rest, "bye");
        web.expect_metric("downstream_request_active", 0).await;
    }
}

#[tokio::test]
async fn a_half_open_websocket_is_closed_and_counted() {
    let (listener, addr) = bind_host().await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[addr])] }));
    let (mut caller, mut upstream) = open_websocket(web.addr, &listener).await;
    caller.shutdown().await.unwrap();
    for stream in [&mut upstream, &mut caller] {
        assert_eq!(with_timeout(stream.read(&mut [0])).await.unwrap(), 0);
    }
    web.expect_metric("downstream_websocket_half_open_total", 1)
        .await;
}

#[tokio::test]
async fn nothing_is_tunnelled_without_an_accepted_websocket() {
    let (listener, addr) = bind_host().await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[addr])] }));

    let (mut caller, mut upstream) =
        send_handshake(web.addr, &listener, "GET /admin HTTP/1.1\r\n\r\n").await;
    upstream
        .write_all(b"HTTP/1.1 403 No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();

    assert!(
        read_until(&mut caller, "\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 403")
    );
    assert_eq!(with_timeout(upstream.read(&mut [0])).await.unwrap(), 0);

    let echoed = WebProxy::with_filters(json!([]))
        .await
        .get(
            "/",
            &[
                ("upgrade", "h2c"),
                ("connection", "Upgrade, HTTP2-Settings"),
                ("http2-settings", ""),
            ],
        )
        .await
        .json();
    assert!(
        echoed["upgrade"].is_null() && echoed["http2-settings"].is_null(),
        "{echoed}"
    );
}

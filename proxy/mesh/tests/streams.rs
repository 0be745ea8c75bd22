//! Streaming requests, HTTP/2 hosts, and the accounting of gRPC calls.

use bytes::Bytes;
use h2::Reason;
use hyper::{HeaderMap, Request};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::host;
use crate::web::*;

fn status(code: u16) -> HeaderMap {
    HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.into())])
}

fn retrying() -> Value {
    json!({ "route": { "cluster_name": "app", "retry_policy": { "retry_on": true, "num_retries": 2 } }, "request_mirror_policies": { "cluster": "copy" } })
}

async fn with_mirror(filters: Value) -> (Web, Scripted, Scripted) {
    let (main, copy) = (Scripted::start(100).await, Scripted::start(100).await);
    let clusters = [cluster("app", &[main.addr]), cluster("copy", &[copy.addr])];
    (
        Web::start(&json!({ "clusters": clusters, "routes": [retrying()], "filters": filters })),
        main,
        copy,
    )
}

#[tokio::test]
async fn a_dialogue_is_retried_mirrored_and_limited_while_it_streams() {
    let filters = json!([{ "type": "mirror" }, { "type": "payload_limit", "config": { "max_entity_size": 10 } }]);
    let (web, mut main, mut copy) = with_mirror(filters).await;
    let (response, mut upload) = call(web.addr).await;
    upload.send_data("one".into(), false).unwrap();
    let mut failing = main.next().await;
    assert_eq!(take(failing.request.body_mut(), 3).await, b"one");
    failing.finish(503);
    let (mut second, mut mirrored) = (main.next().await, copy.next().await);
    assert_eq!(take(second.request.body_mut(), 3).await, b"one");
    let mut download = second.begin_grpc();
    download.send_data("reply".into(), false).unwrap();
    let mut body = soon(response).await.unwrap().into_body();
    assert_eq!(take(&mut body, 5).await, b"reply");
    upload.send_data("two".into(), false).unwrap();
    assert_eq!(take(second.request.body_mut(), 3).await, b"two");
    assert_eq!(take(mirrored.request.body_mut(), 6).await, b"onetwo");
    upload.send_data("too much".into(), false).unwrap();
    assert_eq!(take(&mut body, 1).await, b"");
    assert_eq!(
        soon(body.trailers()).await.unwrap().unwrap()["grpc-status"],
        "8"
    );
    assert!(
        soon(second.request.body_mut().data())
            .await
            .unwrap()
            .is_err()
    );
}

#[tokio::test]
async fn a_large_body_is_not_retried_and_a_stalled_mirror_does_not_block_it() {
    const BYTES: usize = 5 << 20;
    let (web, mut main, mut copy) = with_mirror(json!([{ "type": "mirror" }])).await;
    let (response, mut upload) = call(web.addr).await;
    upload.send_data(vec![7; BYTES].into(), false).unwrap();
    upload.send_trailers(status(0)).unwrap();
    let (mut only, _stalled) = (main.next().await, copy.next().await);
    assert_eq!(take(only.request.body_mut(), usize::MAX).await.len(), BYTES);
    assert_eq!(
        only.request.body_mut().trailers().await.unwrap(),
        Some(status(0))
    );
    only.finish(503);
    assert_eq!(soon(response).await.unwrap().status(), 503);
}

#[tokio::test]
async fn a_broadcast_reaches_every_host_and_not_the_route() {
    let (mut one, mut two) = (Scripted::start(1).await, Scripted::start(1).await);
    let clusters = [cluster("app", &[]), cluster("copy", &[one.addr, two.addr])];
    let filters = json!([{ "type": "mirror", "config": { "broadcast": true } }]);
    let web = Web::start(
        &json!({ "clusters": clusters, "routes": [retrying()], "filters": filters, "proxy": { "upstream_protocol": "Http2" } }),
    );
    assert_eq!(send(web.addr, "POST", "/", &[], "news").await.status, 200);
    for host in [&mut one, &mut two] {
        assert_eq!(take(host.next().await.request.body_mut(), 4).await, b"news");
    }
}

#[tokio::test]
async fn a_call_counts_until_its_last_byte_and_by_its_grpc_status() {
    let mut main = Scripted::start(100).await;
    let mut limited = cluster("app", &[main.addr]);
    (limited["name"], limited["circuit_breakers"]) =
        ("until_last_byte".into(), json!([{ "max_requests": 1 }]));
    let web = Web::start(
        &json!({ "clusters": [limited], "routes": [{ "route": { "cluster_name": "until_last_byte" } }] }),
    );
    let (response, _upload) = call(web.addr).await;
    let mut accepted = main.next().await;
    let mut download = accepted.begin_grpc();
    let mut body = soon(response).await.unwrap().into_body();
    assert_eq!(
        soon(call(web.addr).await.0).await.unwrap().headers()["grpc-status"],
        "14"
    );
    web.expect_metric("upstream_request_active{cluster", 1)
        .await;
    download.send_trailers(status(4)).unwrap();
    assert_eq!(soon(body.trailers()).await.unwrap(), Some(status(4)));
    for (series, value) in [
        ("downstream_request_200_total", 0),
        ("downstream_request_504_total", 1),
        ("upstream_response_failed", 1),
        ("upstream_request_active", 0),
    ] {
        web.expect_metric(series, value).await;
    }
    // A caller that cancels frees its permit, and the host sees the cancellation.
    let (_response, mut upload) = call(web.addr).await;
    let mut accepted = main.next().await;
    upload.send_reset(Reason::CANCEL);
    assert_eq!(
        soon(std::future::poll_fn(|cx| accepted.respond.poll_reset(cx)))
            .await
            .unwrap(),
        Reason::CANCEL
    );
    web.expect_metric("downstream_request_499_total", 1).await;
}

#[tokio::test]
async fn streams_beyond_the_limit_of_a_host_get_more_connections() {
    let mut main = Scripted::start(2).await;
    let web = Web::start(&json!({ "clusters": [cluster("app", &[main.addr])] }));
    let (mut calls, mut accepted) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        calls.push(call(web.addr).await);
    }
    for _ in 0..5 {
        accepted.push(main.next().await);
    }
    assert_eq!(
        accepted.iter().map(|stream| stream.connection).max(),
        Some(2)
    );
}

#[tokio::test]
async fn only_an_unprocessed_request_is_sent_again_without_a_policy() {
    let mut main = Scripted::start(100).await;
    let web = Web::start(&json!({ "clusters": [cluster("app", &[main.addr])] }));
    let (response, mut upload) = call(web.addr).await;
    upload.send_data("once".into(), false).unwrap();
    for reason in [Reason::REFUSED_STREAM, Reason::INTERNAL_ERROR] {
        let mut accepted = main.next().await;
        assert_eq!(take(accepted.request.body_mut(), 4).await, b"once");
        accepted.respond.send_reset(reason);
    }
    assert_eq!(soon(response).await.unwrap().headers()["grpc-status"], "14");
    web.expect_metric("upstream_request_total", 2).await;
}

#[tokio::test]
async fn a_request_that_crosses_a_goaway_is_sent_again() {
    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
    let (listener, addr) = host().await;
    let web = Web::start(
        &json!({ "clusters": [cluster("app", &[addr])], "proxy": { "upstream_protocol": "Http2" } }),
    );
    let reply = tokio::spawn(send(web.addr, "POST", "/", &[], "payment"));
    let mut first = soon(listener.accept()).await.unwrap().0;
    first.write_all(SETTINGS).await.unwrap();
    read_until(&mut first, "payment").await;
    first.write_all(GOAWAY).await.unwrap();
    let mut second = h2::server::handshake(soon(listener.accept()).await.unwrap().0)
        .await
        .unwrap();
    let (request, respond) = soon(second.accept()).await.unwrap().unwrap();
    tokio::spawn(async move { while second.accept().await.is_some() {} });
    let mut accepted = Accepted {
        request,
        respond,
        connection: 1,
    };
    assert_eq!(take(accepted.request.body_mut(), 7).await, b"payment");
    accepted.finish(201);
    assert_eq!(reply.await.unwrap().status, 201);
}

#[tokio::test]
async fn callers_that_do_not_read_leave_a_shared_connection_usable() {
    let mut main = Scripted::start(100).await;
    let web = Web::start(&json!({ "clusters": [cluster("app", &[main.addr])] }));
    let (mut stalled, large) = (Vec::new(), Bytes::from(vec![0; 8 << 20]));
    for _ in 0..8 {
        let (caller, mut accepted) = (call(web.addr).await, main.next().await);
        let mut download = accepted.begin_grpc();
        download.send_data(large.clone(), false).unwrap();
        stalled.push((caller, accepted, download));
    }
    let ((response, _upload), mut accepted) = (call(web.addr).await, main.next().await);
    assert_eq!(accepted.connection, 0);
    accepted
        .begin_grpc()
        .send_data(large.clone(), true)
        .unwrap();
    assert_eq!(
        take(soon(response).await.unwrap().body_mut(), usize::MAX)
            .await
            .len(),
        large.len()
    );
}

#[tokio::test]
async fn a_stalled_stream_of_tiny_frames_leaves_its_connection_open() {
    // The frames fit into the proxy's window, but they are more than `h2` buffers.
    const FRAMES: usize = 280_000;
    const HOST_WINDOW: usize = 65_535;
    let mut main = Scripted::start(100).await;
    let web = Web::start(&json!({ "clusters": [cluster("app", &[main.addr])] }));
    let stream = TcpStream::connect(web.addr).await.unwrap();
    let mut builder = h2::client::Builder::new();
    let handshake = builder
        .max_send_buffer_size(1000)
        .handshake::<_, Bytes>(stream);
    let (mut caller, mut connection) = handshake.await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://test/x.Y/z").body(()).unwrap();
    let (_response, mut upload) = caller.send_request(request, false).unwrap();
    let mut accepted = main.next().await;
    upload
        .send_data(vec![0; HOST_WINDOW].into(), false)
        .unwrap();
    let tiny: Vec<u8> = (0..FRAMES).map(|index| index as u8).collect();
    for byte in &tiny {
        upload.reserve_capacity(1000);
        while upload.capacity() == 0 {
            soon(std::future::poll_fn(|cx| upload.poll_capacity(cx)))
                .await
                .unwrap()
                .unwrap();
        }
        upload.send_data(vec![*byte].into(), false).unwrap();
    }
    // The response proves that the proxy has read the frames, while the host has read none.
    soon(pings.ping(h2::Ping::opaque())).await.unwrap();
    upload.send_trailers(status(0)).unwrap();
    let body = accepted.request.body_mut();
    assert!(take(body, usize::MAX).await[HOST_WINDOW..] == tiny);
    assert_eq!(soon(body.trailers()).await.unwrap(), Some(status(0)));
}

#[tokio::test]
async fn versions_are_converted_in_both_directions_with_large_headers() {
    let large = "x".repeat(100_000);
    let inner = Web::start(
        &json!({ "clusters": [cluster("app", &[app().await])], "proxy": { "upstream_protocol": "Http1" } }),
    );
    let routes = json!([{ "route": { "cluster_name": "app", "upstream_protocol": "Http2" } }]);
    let outer =
        Web::start(&json!({ "clusters": [cluster("app", &[inner.addr])], "routes": routes }));
    let seen = send(
        outer.addr,
        "GET",
        "/a?b",
        &[("host", "shop"), ("large", &large)],
        "query",
    )
    .await
    .json();
    assert_eq!(
        [
            &seen["target"],
            &seen["host"],
            &seen["large"],
            &seen["body"]
        ],
        ["/a?b", "shop", &large, "query"]
    );
    let head = send(outer.addr, "HEAD", "/", &[], "").await;
    assert!(head.body.is_empty() && head.headers["content-length"] != "0");

    let request = Request::put("http://shop/")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let (response, mut upload) = connect_h2(inner.addr)
        .await
        .send_request(request.body(()).unwrap(), false)
        .unwrap();
    upload.send_data("a".into(), false).unwrap();
    upload.send_data("b".into(), true).unwrap();
    let seen: Value =
        serde_json::from_slice(&take(soon(response).await.unwrap().body_mut(), usize::MAX).await)
            .unwrap();
    assert_eq!([&seen["cookie"], &seen["body"]], ["a=1; b=2", "ab"]);
}

#[tokio::test]
async fn an_early_response_arrives_and_a_broken_one_stays_broken() {
    let (listener, addr) = host().await;
    let web = Web::start(&json!({ "clusters": [cluster("app", &[addr])] }));
    let mut caller = TcpStream::connect(web.addr).await.unwrap();
    caller
        .write_all(b"PUT / HTTP/1.1\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(
        read_until(&mut caller, "\r\n\r\n").await,
        "HTTP/1.1 100 Continue\r\n\r\n"
    );
    caller.write_all(b"ha").await.unwrap();
    let mut upstream = soon(listener.accept()).await.unwrap().0;
    read_until(&mut upstream, "\r\nha").await;
    upstream
        .write_all(b"HTTP/1.1 413 No\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n")
        .await
        .unwrap();
    assert!(
        read_until(&mut caller, "part\r\n")
            .await
            .starts_with("HTTP/1.1 413")
    );
    drop(upstream);
    let mut rest = Vec::new();
    soon(tokio::io::copy(&mut caller, &mut rest)).await.unwrap();
    assert_eq!(rest, b"", "the body must not appear complete");
    web.expect_metric("downstream_request_502_total", 1).await;
}

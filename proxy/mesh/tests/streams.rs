//! Streaming requests, HTTP/2 hosts, and the accounting of gRPC calls.

use bytes::Bytes;
use h2::Reason;
use hyper::{HeaderMap, Request};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::bind_host;
use crate::web::*;

fn grpc_trailers(code: u16) -> HeaderMap {
    HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.into())])
}

fn retrying_route() -> Value {
    json!({ "route": { "cluster_name": "app", "retry_policy": { "retry_on": true, "num_retries": 2 } }, "request_mirror_policies": { "cluster": "copy" } })
}

async fn start_with_mirror(filters: Value) -> (WebProxy, ScriptedHost, ScriptedHost) {
    let primary = ScriptedHost::start(100).await;
    let mirror = ScriptedHost::start(100).await;
    let clusters = [
        cluster_config("app", &[primary.addr]),
        cluster_config("copy", &[mirror.addr]),
    ];
    (
        WebProxy::start(
            &json!({ "clusters": clusters, "routes": [retrying_route()], "filters": filters }),
        ),
        primary,
        mirror,
    )
}

#[tokio::test]
async fn bidirectional_stream_is_retried_mirrored_and_size_limited() {
    let filters = json!([{ "type": "mirror" }, { "type": "payload_limit", "config": { "max_entity_size": 10 } }]);
    let (web, mut primary, mut mirror) = start_with_mirror(filters).await;

    let (response, mut upload) = start_grpc_call(web.addr).await;
    upload.send_data("one".into(), false).unwrap();
    let mut failing = primary.next_stream().await;
    assert_eq!(read_at_least(failing.request.body_mut(), 3).await, b"one");
    failing.respond_with_status(503);

    let mut second = primary.next_stream().await;
    let mut mirrored = mirror.next_stream().await;
    assert_eq!(read_at_least(second.request.body_mut(), 3).await, b"one");
    let mut download = second.start_grpc_response();
    download.send_data("reply".into(), false).unwrap();
    let mut body = with_timeout(response).await.unwrap().into_body();
    assert_eq!(read_at_least(&mut body, 5).await, b"reply");

    upload.send_data("two".into(), false).unwrap();
    assert_eq!(read_at_least(second.request.body_mut(), 3).await, b"two");
    assert_eq!(
        read_at_least(mirrored.request.body_mut(), 6).await,
        b"onetwo"
    );

    upload.send_data("too much".into(), false).unwrap();
    assert_eq!(read_at_least(&mut body, 1).await, b"");
    assert_eq!(
        with_timeout(body.trailers()).await.unwrap().unwrap()["grpc-status"],
        "8"
    );
    assert!(
        with_timeout(second.request.body_mut().data())
            .await
            .unwrap()
            .is_err()
    );
}

#[tokio::test]
async fn a_large_body_is_not_retried_and_a_stalled_mirror_does_not_block_it() {
    const BYTES: usize = 5 << 20;
    let (web, mut primary, mut mirror) = start_with_mirror(json!([{ "type": "mirror" }])).await;

    let (response, mut upload) = start_grpc_call(web.addr).await;
    upload.send_data(vec![7; BYTES].into(), false).unwrap();
    upload.send_trailers(grpc_trailers(0)).unwrap();

    let mut attempt = primary.next_stream().await;
    let _stalled = mirror.next_stream().await;
    assert_eq!(
        read_at_least(attempt.request.body_mut(), usize::MAX)
            .await
            .len(),
        BYTES
    );
    assert_eq!(
        attempt.request.body_mut().trailers().await.unwrap(),
        Some(grpc_trailers(0))
    );

    attempt.respond_with_status(503);
    assert_eq!(with_timeout(response).await.unwrap().status(), 503);
}

#[tokio::test]
async fn a_broadcast_reaches_every_host_and_not_the_route() {
    let mut first_host = ScriptedHost::start(1).await;
    let mut second_host = ScriptedHost::start(1).await;
    let clusters = [
        cluster_config("app", &[]),
        cluster_config("copy", &[first_host.addr, second_host.addr]),
    ];
    let filters = json!([{ "type": "mirror", "config": { "broadcast": true } }]);
    let web = WebProxy::start(
        &json!({ "clusters": clusters, "routes": [retrying_route()], "filters": filters, "proxy": { "upstream_protocol": "Http2" } }),
    );
    assert_eq!(
        send_http1(web.addr, "POST", "/", &[], "news").await.status,
        200
    );
    for host in [&mut first_host, &mut second_host] {
        assert_eq!(
            read_at_least(host.next_stream().await.request.body_mut(), 4).await,
            b"news"
        );
    }
}

#[tokio::test]
async fn call_stays_active_until_its_trailers_and_is_counted_by_grpc_status() {
    let mut primary = ScriptedHost::start(100).await;
    let mut limited = cluster_config("app", &[primary.addr]);
    limited["name"] = "until_last_byte".into();
    limited["circuit_breakers"] = json!([{ "max_requests": 1 }]);
    let web = WebProxy::start(
        &json!({ "clusters": [limited], "routes": [{ "route": { "cluster_name": "until_last_byte" } }] }),
    );

    // The first call has received its response headers, but no trailers yet.
    let (response, _upload) = start_grpc_call(web.addr).await;
    let mut accepted = primary.next_stream().await;
    let mut download = accepted.start_grpc_response();
    let mut body = with_timeout(response).await.unwrap().into_body();

    // It still holds the cluster's only permit, so a second call gets UNAVAILABLE (14).
    assert_eq!(
        with_timeout(start_grpc_call(web.addr).await.0)
            .await
            .unwrap()
            .headers()["grpc-status"],
        "14"
    );
    web.expect_metric("upstream_request_active{cluster", 1)
        .await;

    // The call ends with DEADLINE_EXCEEDED (4), and so counts as 504 although its status was 200.
    download.send_trailers(grpc_trailers(4)).unwrap();
    assert_eq!(
        with_timeout(body.trailers()).await.unwrap(),
        Some(grpc_trailers(4))
    );
    for (series, value) in [
        ("downstream_request_200_total", 0),
        ("downstream_request_504_total", 1),
        ("upstream_response_failed", 1),
        ("upstream_request_active", 0),
    ] {
        web.expect_metric(series, value).await;
    }

    // A caller that cancels frees its permit, and the host sees the cancellation.
    let (_response, mut upload) = start_grpc_call(web.addr).await;
    let mut accepted = primary.next_stream().await;
    upload.send_reset(Reason::CANCEL);
    assert_eq!(
        with_timeout(std::future::poll_fn(|cx| accepted.respond.poll_reset(cx)))
            .await
            .unwrap(),
        Reason::CANCEL
    );
    web.expect_metric("downstream_request_499_total", 1).await;
}

#[tokio::test]
async fn streams_beyond_the_limit_of_a_host_get_more_connections() {
    let mut primary = ScriptedHost::start(2).await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[primary.addr])] }));

    let mut calls = Vec::new();
    let mut accepted = Vec::new();
    for _ in 0..5 {
        calls.push(start_grpc_call(web.addr).await);
    }
    for _ in 0..5 {
        accepted.push(primary.next_stream().await);
    }

    assert_eq!(
        accepted.iter().map(|stream| stream.connection).max(),
        Some(2)
    );
}

#[tokio::test]
async fn only_unprocessed_requests_are_retried_without_a_policy() {
    let mut primary = ScriptedHost::start(100).await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[primary.addr])] }));
    let (response, mut upload) = start_grpc_call(web.addr).await;
    upload.send_data("once".into(), false).unwrap();
    for reason in [Reason::REFUSED_STREAM, Reason::INTERNAL_ERROR] {
        let mut accepted = primary.next_stream().await;
        assert_eq!(read_at_least(accepted.request.body_mut(), 4).await, b"once");
        accepted.respond.send_reset(reason);
    }
    assert_eq!(
        with_timeout(response).await.unwrap().headers()["grpc-status"],
        "14"
    );
    web.expect_metric("upstream_request_total", 2).await;
}

#[tokio::test]
async fn request_that_races_with_goaway_is_retried() {
    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const GOAWAY: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";

    let (listener, addr) = bind_host().await;
    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[addr])], "proxy": { "upstream_protocol": "Http2" } }),
    );

    let reply = tokio::spawn(send_http1(web.addr, "POST", "/", &[], "payment"));
    let mut first = with_timeout(listener.accept()).await.unwrap().0;
    first.write_all(SETTINGS).await.unwrap();
    read_until(&mut first, "payment").await;
    first.write_all(GOAWAY).await.unwrap();

    let mut second = h2::server::handshake(with_timeout(listener.accept()).await.unwrap().0)
        .await
        .unwrap();
    let (request, respond) = with_timeout(second.accept()).await.unwrap().unwrap();
    tokio::spawn(async move { while second.accept().await.is_some() {} });
    let mut accepted = AcceptedStream {
        request,
        respond,
        connection: 1,
    };

    assert_eq!(
        read_at_least(accepted.request.body_mut(), 7).await,
        b"payment"
    );
    accepted.respond_with_status(201);
    assert_eq!(reply.await.unwrap().status, 201);
}

#[tokio::test]
async fn callers_that_do_not_read_leave_a_shared_connection_usable() {
    let mut primary = ScriptedHost::start(100).await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[primary.addr])] }));

    let mut stalled = Vec::new();
    let large = Bytes::from(vec![0; 8 << 20]);
    for _ in 0..8 {
        let caller = start_grpc_call(web.addr).await;
        let mut accepted = primary.next_stream().await;
        let mut download = accepted.start_grpc_response();
        download.send_data(large.clone(), false).unwrap();
        stalled.push((caller, accepted, download));
    }

    let (response, _upload) = start_grpc_call(web.addr).await;
    let mut accepted = primary.next_stream().await;
    assert_eq!(accepted.connection, 0);
    accepted
        .start_grpc_response()
        .send_data(large.clone(), true)
        .unwrap();
    assert_eq!(
        read_at_least(with_timeout(response).await.unwrap().body_mut(), usize::MAX)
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

    let mut primary = ScriptedHost::start(100).await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[primary.addr])] }));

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
    let mut accepted = primary.next_stream().await;
    // Fill the host's window, so that the following frames must wait in the proxy.
    upload
        .send_data(vec![0; HOST_WINDOW].into(), false)
        .unwrap();

    let tiny_payloads: Vec<u8> = (0..FRAMES).map(|index| index as u8).collect();
    for byte in &tiny_payloads {
        upload.reserve_capacity(1000);
        while upload.capacity() == 0 {
            with_timeout(std::future::poll_fn(|cx| upload.poll_capacity(cx)))
                .await
                .unwrap()
                .unwrap();
        }
        upload.send_data(vec![*byte].into(), false).unwrap();
    }

    // The response proves that the proxy has read the frames, while the host has read none.
    with_timeout(pings.ping(h2::Ping::opaque())).await.unwrap();
    upload.send_trailers(grpc_trailers(0)).unwrap();
    let body = accepted.request.body_mut();
    assert!(read_at_least(body, usize::MAX).await[HOST_WINDOW..] == tiny_payloads);
    assert_eq!(
        with_timeout(body.trailers()).await.unwrap(),
        Some(grpc_trailers(0))
    );
}

#[tokio::test]
async fn http_versions_are_converted_both_ways_with_large_headers() {
    let large = "x".repeat(100_000);
    // The outer proxy converts HTTP/1 to HTTP/2, and the inner one converts it back.
    let inner = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[json_echo_host().await])], "proxy": { "upstream_protocol": "Http1" } }),
    );
    let routes = json!([{ "route": { "cluster_name": "app", "upstream_protocol": "Http2" } }]);
    let outer = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[inner.addr])], "routes": routes }),
    );

    let echoed = send_http1(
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
            &echoed["target"],
            &echoed["host"],
            &echoed["large"],
            &echoed["body"]
        ],
        ["/a?b", "shop", &large, "query"]
    );

    // A response to HEAD keeps its length without a body.
    let head = send_http1(outer.addr, "HEAD", "/", &[], "").await;
    assert!(head.body.is_empty() && head.headers["content-length"] != "0");

    // Separate HTTP/2 cookies are joined for HTTP/1, and a body of unknown length arrives whole.
    let request = Request::put("http://shop/")
        .header("cookie", "a=1")
        .header("cookie", "b=2");
    let (response, mut upload) = connect_h2(inner.addr)
        .await
        .send_request(request.body(()).unwrap(), false)
        .unwrap();
    upload.send_data("a".into(), false).unwrap();
    upload.send_data("b".into(), true).unwrap();
    let echoed: Value = serde_json::from_slice(
        &read_at_least(with_timeout(response).await.unwrap().body_mut(), usize::MAX).await,
    )
    .unwrap();
    assert_eq!([&echoed["cookie"], &echoed["body"]], ["a=1; b=2", "ab"]);
}

#[tokio::test]
async fn early_response_is_forwarded_and_its_truncation_is_visible() {
    let (listener, addr) = bind_host().await;
    let web = WebProxy::start(&json!({ "clusters": [cluster_config("app", &[addr])] }));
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
    let mut upstream = with_timeout(listener.accept()).await.unwrap().0;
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
    with_timeout(tokio::io::copy(&mut caller, &mut rest))
        .await
        .unwrap();
    assert_eq!(rest, b"", "the body must not appear complete");
    web.expect_metric("downstream_request_502_total", 1).await;
}

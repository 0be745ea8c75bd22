use std::time::Duration;

use diwan_wire_dubbo::{Kind, write_event};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http::{connect_http2, proxy_for_http2};
use crate::support::*;

#[tokio::test]
async fn host_disconnect_mid_frame_fails_only_its_pending_calls() {
    let (listener, addr) = bind_host().await;
    let proxy = start_proxy(&[addr], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;
    let mut bystander = DubboPeer::connect(proxy.addr).await;

    for round in 0..3 {
        caller.send(&dubbo_request(round, b"x")).await;
        let mut failing_host = DubboPeer::new(listener.accept().await.unwrap().0);
        let (_, id, _) = failing_host.receive().await.unwrap();
        let full_response = dubbo_response(id, &[b'N'; 100]);
        failing_host.send(&full_response[..50]).await;
        drop(failing_host);

        let (id, status, text) = caller.receive_failure().await;
        assert_eq!((id, status), (round, 60));
        assert!(text.contains("lost before the response arrived"), "{text}");
    }

    bystander.send(&dubbo_request(9, b"x")).await;
    let mut healthy_host = DubboPeer::new(listener.accept().await.unwrap().0);
    let (_, id, _) = healthy_host.receive().await.unwrap();
    healthy_host.send(&dubbo_response(id, b"N")).await;
    assert_eq!(bystander.receive().await.unwrap().1, 9);
}

#[tokio::test]
async fn unknown_and_duplicate_responses_are_dropped() {
    let (listener, addr) = bind_host().await;
    let proxy = start_proxy(&[addr], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    caller.send(&dubbo_request(1, b"x")).await;
    let mut host = DubboPeer::new(listener.accept().await.unwrap().0);
    let (_, id, _) = host.receive().await.unwrap();

    // Send an unknown ID, an out-of-range ID, the real response and a duplicate.
    let responses = [
        dubbo_response(id + 1, b"wrong"),
        dubbo_response(u64::MAX, b"wrong"),
        dubbo_response(id, b"right"),
        dubbo_response(id, b"wrong"),
    ];
    host.send(&responses.concat()).await;
    assert_eq!(caller.receive().await.unwrap().2, b"right");

    caller.send(&dubbo_request(2, b"x")).await;
    let (_, id, _) = host.receive().await.unwrap();
    host.send(&dubbo_response(id, b"right")).await;
    assert_eq!(
        caller.receive().await.unwrap(),
        (Kind::Response { status: 20 }, 2, b"right".to_vec())
    );
}

#[tokio::test]
async fn oversized_request_is_rejected_and_the_connection_stays_open() {
    let proxy = start_proxy(&[echo_host().await], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    let mut huge = dubbo_request(5, b"x");
    let bytes: u32 = 65 << 20;
    huge[12..16].copy_from_slice(&bytes.to_be_bytes());
    let sent = huge.len() - 16;

    caller.send(&huge).await;
    let (id, status, text) = caller.receive_failure().await;
    assert_eq!((id, status), (5, 70));
    assert!(text.contains("too large"), "{text}");

    let rest = vec![0; 1 << 20];
    let mut remaining_bytes = bytes as usize - sent;
    while remaining_bytes > 0 {
        let count = remaining_bytes.min(rest.len());
        caller.send(&rest[..count]).await;
        remaining_bytes -= count;
    }

    caller.send(&dubbo_request(6, b"x")).await;
    assert_eq!(caller.receive().await.unwrap().1, 6);
}

#[tokio::test]
async fn invalid_framing_closes_only_the_offending_connection() {
    let proxy = start_proxy(&[echo_host().await], "", "");
    let mut bystander = DubboPeer::connect(proxy.addr).await;

    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        b"\xda\xbb\xc2\0\0\0\0\0\0\0\0\x01\xff\xff\xff\xff",
    ] {
        let mut caller = DubboPeer::connect(proxy.addr).await;
        caller.send(&dubbo_request(1, b"x")).await;
        assert_eq!(caller.receive().await.unwrap().1, 1);
        caller.send(garbage).await;
        assert_eq!(caller.receive().await, None);
    }

    bystander.send(&dubbo_request(2, b"x")).await;
    assert_eq!(bystander.receive().await.unwrap().1, 2);
}

#[tokio::test]
async fn undecodable_body_fails_with_no_route() {
    let proxy = start_proxy(&[echo_host().await], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    let mut frame = Vec::new();
    write_event(
        &mut frame,
        Kind::Request { two_way: true },
        2,
        3,
        b"\xff\xff\xff",
    );

    caller.send(&frame).await;
    let (id, status, text) = caller.receive_failure().await;
    assert_eq!((id, status), (3, 60));
    assert!(text.starts_with("404|"), "{text}");
}

/// Backpressure reaches the caller: the proxy does not read more than it can forward.
#[tokio::test]
async fn stalled_host_applies_backpressure_to_the_caller() {
    let (listener, addr) = bind_host().await;
    let proxy = start_proxy(&[addr], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    let frame = dubbo_request(1, &vec![7; 1 << 20]);
    let mut sent = 0;
    let mut host_connection = None;

    while timeout(Duration::from_secs(2), caller.stream.write_all(&frame))
        .await
        .is_ok()
    {
        if host_connection.is_none() {
            host_connection = Some(listener.accept().await.unwrap());
        }
        sent += 1;
        assert!(sent < 64, "the proxy takes everything");
    }

    assert!(sent > 0);
}

/// Builds an HTTP/2 frame (RFC 9113, 4.1).
fn http2_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// HPACK header block for `GET http://x/`.
const HEADERS: &[u8] = b"\x82\x86\x84\x41\x01x";

/// Sends chunks until the proxy closes the connection, and returns the number of bytes sent.
async fn send_until_closed(proxy: &Proxy, mut make_chunk: impl FnMut(u32) -> Vec<u8>) -> usize {
    let (mut reader, mut writer) = TcpStream::connect(proxy.addr).await.unwrap().into_split();
    let reading = tokio::spawn(async move {
        let mut discarded = vec![0; 1 << 16];
        while matches!(reader.read(&mut discarded).await, Ok(1..)) {}
    });

    let mut sent = 0;
    let preface = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &http2_frame(4, 0, 0, b"")[..],
    ]
    .concat();
    writer.write_all(&preface).await.unwrap();

    for number in 0.. {
        let chunk = make_chunk(number);
        if reading.is_finished() || writer.write_all(&chunk).await.is_err() {
            break;
        }
        sent += chunk.len();
        assert!(sent < 64 << 20, "the proxy never closes the connection");
        tokio::task::yield_now().await;
    }
    sent
}

#[tokio::test]
async fn http2_floods_close_only_their_own_connection() {
    let proxy = proxy_for_http2().await;
    // A CONTINUATION flood (CVE-2024-27316) and a rapid reset flood (CVE-2023-44487).
    send_until_closed(&proxy, |number| match number {
        0 => http2_frame(1, 0, 1, HEADERS),
        _ => http2_frame(
            9,
            0,
            1,
            &[&b"\x00\x01a\x7f\xc1\x3d"[..], &[b'x'; 8000]].concat(),
        ),
    })
    .await;

    send_until_closed(&proxy, |number| {
        let stream = number * 2 + 1;
        let request = http2_frame(1, 5, stream, HEADERS);
        [request, http2_frame(3, 0, stream, &8u32.to_be_bytes())].concat()
    })
    .await;

    let mut sender = connect_http2(proxy.addr).await;
    let request = hyper::Request::get("http://x/")
        .body(http_body_util::Empty::<bytes::Bytes>::new())
        .unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
}

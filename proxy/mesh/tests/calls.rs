use std::collections::HashSet;
use std::time::{Duration, Instant};

use diwan_proxy_mesh::Mesh;
use diwan_testkit::{eventually_value_async, free_port};
use diwan_wire_bolt::{Decoded, FrameWriter, HeaderMap, Status, write_entry};
use diwan_wire_dubbo::Kind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::*;

#[tokio::test]
async fn responses_are_matched_to_their_caller_and_request() {
    let hosts = [echo_host().await, echo_host().await];
    let proxy = start_proxy(&hosts, "", "");

    let mut callers = Vec::new();
    for caller in 0..20u64 {
        let addr = proxy.addr;
        callers.push(tokio::spawn(async move {
            let mut peer = DubboPeer::connect(addr).await;
            for round in 0..10 {
                // All callers use the same ids.
                let ids: HashSet<u64> = (0..50).collect();
                let content =
                    |id: u64| format!("{caller} {round} {id}").repeat(id as usize % 40 + 1);
                let requests: Vec<_> = ids
                    .iter()
                    .map(|&id| dubbo_request(id, content(id).as_bytes()))
                    .collect();
                peer.send(&requests.concat()).await;

                let mut pending_ids = ids;
                while !pending_ids.is_empty() {
                    let (kind, id, body) = peer.receive().await.unwrap();
                    assert_eq!(kind, Kind::Response { status: 20 });
                    assert!(pending_ids.remove(&id), "{id} twice");
                    let expected = dubbo_request(id, content(id).as_bytes());
                    assert!(
                        body == expected[16..],
                        "the response to {id} belongs to another caller"
                    );
                }
            }
        }));
    }

    for caller in callers {
        caller.await.unwrap();
    }
}

#[tokio::test]
async fn calls_fail_over_when_a_host_refuses_connections() {
    let closed_addr = ([127, 0, 0, 1], free_port()).into();
    let proxy = start_proxy(&[closed_addr, echo_host().await], "", "");

    let started_at = Instant::now();
    for id in 0..20 {
        let mut peer = DubboPeer::connect(proxy.addr).await;
        peer.send(&dubbo_request(id, b"x")).await;
        let (kind, ..) = peer.receive().await.unwrap();
        assert_eq!(kind, Kind::Response { status: 20 });
    }

    assert!(
        started_at.elapsed() < Duration::from_secs(5),
        "{:?}",
        started_at.elapsed()
    );
}

#[tokio::test]
async fn connect_error_names_the_cluster_and_the_host() {
    let closed_addr = ([127, 0, 0, 1], free_port()).into();
    let proxy = start_proxy(&[closed_addr], "", "");
    let mut peer = DubboPeer::connect(proxy.addr).await;
    peer.send(&dubbo_request(7, b"x")).await;
    let (id, status, text) = peer.receive_failure().await;
    assert_eq!((id, status), (7, 60));
    for part in [
        "502|com.x.Echo",
        "cluster c",
        &closed_addr.to_string(),
        "refused",
    ] {
        assert!(text.contains(part), "{part:?} in {text:?}");
    }
}

#[tokio::test]
async fn draining_host_gets_no_new_calls_and_completes_pending_ones() {
    let (listener, addr) = bind_host().await;
    let proxy = start_proxy(&[addr], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    caller.send(&dubbo_request(1, b"first")).await;
    let mut old_connection = DubboPeer::new(listener.accept().await.unwrap().0);
    let (_, first_id, _) = old_connection.receive().await.unwrap();

    let mut readonly = Vec::new();
    diwan_wire_dubbo::write_readonly(&mut readonly, 99);
    old_connection.send(&readonly).await;

    // A new connection for the next call shows that the event has been processed.
    let mut new_connection = loop {
        caller.send(&dubbo_request(2, b"second")).await;
        tokio::select! {
            accepted = listener.accept() => break DubboPeer::new(accepted.unwrap().0),
            stray = old_connection.receive() => {
                let (_, id, _) = stray.expect("the first call is still open");
                old_connection.send(&dubbo_response(id, b"N")).await;
                assert_eq!(caller.receive().await.unwrap().1, 2);
            }
        }
    };

    let (_, second_id, _) = new_connection.receive().await.unwrap();
    new_connection.send(&dubbo_response(second_id, b"N")).await;
    assert_eq!(caller.receive().await.unwrap().1, 2);

    old_connection.send(&dubbo_response(first_id, b"N")).await;
    assert_eq!(caller.receive().await.unwrap().1, 1);
    assert_eq!(
        old_connection.receive().await,
        None,
        "it ends with its last answer"
    );
}

#[tokio::test]
async fn possibly_executed_call_is_retried_only_with_a_retry_policy() {
    for (route, expected) in [
        ("", 60),
        (
            r#", "retry_policy": {"retry_on": true, "num_retries": 1}"#,
            20,
        ),
    ] {
        let (listener, addr) = bind_host().await;
        let proxy = start_proxy(&[addr, echo_host().await], "", route);

        // One of the first two calls reaches the host that then disconnects.
        let mut caller = DubboPeer::connect(proxy.addr).await;
        caller
            .send(&[dubbo_request(1, b"x"), dubbo_request(2, b"x")].concat())
            .await;
        let mut failing_host = DubboPeer::new(listener.accept().await.unwrap().0);
        let (_, _, body) = failing_host.receive().await.unwrap();
        drop((failing_host, listener));

        let mut statuses = Vec::new();
        for _ in 0..2 {
            let Some((Kind::Response { status }, _, response)) = caller.receive().await else {
                panic!("no response");
            };
            assert!(status != 20 || response == body);
            statuses.push(status);
        }

        statuses.sort_unstable();
        assert_eq!(statuses, [20, expected]);
    }
}

#[tokio::test]
async fn each_call_has_a_line_in_the_access_log() {
    let mut proxy = start_proxy(&[echo_host().await], "", "");
    let log = proxy.file().with_file_name("access.log");
    let format = "%protocol% %response_code% %response_flag% %request_header_service% %upstream_cluster% %nosuch%";
    let logs = format!(
        r#""bind_port": true, "access_logs": [{{"log_path": "{}", "log_format": "{format}"}}]"#,
        log.display()
    );
    let text = std::fs::read_to_string(proxy.file()).unwrap();
    std::fs::write(proxy.file(), text.replace(r#""bind_port": true"#, &logs)).unwrap();
    proxy.restart().await;

    let mut caller = DubboPeer::connect(proxy.addr).await;
    caller.send(&dubbo_request(1, b"x")).await;
    assert_eq!(caller.receive_status().await, 20);

    let mut unreadable = Vec::new();
    let kind = Kind::Request { two_way: true };
    diwan_wire_dubbo::write_event(&mut unreadable, kind, 2, 3, b"\xff");
    caller.send(&unreadable).await;
    assert_eq!(caller.receive_status().await, 60);

    let expected = "dubbo 200 false com.x.Echo c -\ndubbo 404 true - - -\n";
    let read_log = async || std::fs::read_to_string(&log).unwrap_or_default();
    eventually_value_async(read_log, |text| text == expected).await;
}

/// Reads the next complete Bolt frame.
async fn read_bolt_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut buffer = Vec::new();
    loop {
        if let Decoded::Frame { bytes, .. } = diwan_wire_bolt::decode(&buffer, usize::MAX).unwrap()
        {
            buffer.truncate(bytes);
            return buffer;
        }
        assert_ne!(stream.read_buf(&mut buffer).await.unwrap(), 0, "closed");
    }
}

#[tokio::test]
async fn route_adds_headers_to_bolt_responses() {
    let (listener, host) = bind_host().await;
    let add = r#", "response_headers_to_add": [{"header": {"key": "zone", "value": "b"}}]"#;
    let port = free_port();
    let text = dubbo_configuration(port, &[host], "", add).replace(r#""dubbo""#, r#""bolt""#);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("mosn.json");
    std::fs::write(&file, text).unwrap();
    let (_mesh, diagnostics) = Mesh::start(file.to_str().unwrap()).unwrap();
    assert_eq!(diagnostics, []);

    // The caller sends a request with ID 7.
    let mut caller = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = diwan_wire_bolt::Head::request(7, 1, 3000);
    let mut out = Vec::new();
    let mut frame = FrameWriter::begin(&mut out, head, b"class");
    frame.header(|out| write_entry(out, "service", "com.x.Echo"));
    frame.finish().unwrap();
    caller.write_all(&out).await.unwrap();

    // The host responds with its own value for the header.
    let mut host = listener.accept().await.unwrap().0;
    let request = read_bolt_frame(&mut host).await;
    let Ok(Decoded::Frame { frame, .. }) = diwan_wire_bolt::decode(&request, usize::MAX) else {
        panic!("no frame")
    };
    let mut out = Vec::new();
    let mut response = FrameWriter::begin(&mut out, frame.head.response(Status::Success), b"class");
    response.header(|out| write_entry(out, "zone", "a"));
    response.content().extend_from_slice(b"content");
    response.finish().unwrap();
    host.write_all(&out).await.unwrap();

    // The route's value is appended, while the ID and the content are unchanged.
    let response = read_bolt_frame(&mut caller).await;
    let Ok(Decoded::Frame { frame, .. }) = diwan_wire_bolt::decode(&response, usize::MAX) else {
        panic!("no frame")
    };
    let headers: Vec<_> = HeaderMap::new(frame.header).iter().flatten().collect();
    assert_eq!(headers, [("zone", "a,b")]);
    assert_eq!((frame.head.id, frame.content), (7, &b"content"[..]));
}

/// MOSN reports the status 6, which tells the caller that the call was not executed.
#[tokio::test]
async fn a_lost_host_connection_has_the_bolt_status_16() {
    let (listener, host) = bind_host().await;
    let mut proxy = start_proxy(&[host], "", "");
    let text = std::fs::read_to_string(proxy.file()).unwrap();
    std::fs::write(proxy.file(), text.replace(r#""dubbo""#, r#""bolt""#)).unwrap();
    proxy.restart().await;

    let head = diwan_wire_bolt::Head::request(7, 1, 60_000);
    let mut request = Vec::new();
    let mut writer = FrameWriter::begin(&mut request, head, b"class");
    writer.header(|out| write_entry(out, "service", "com.x.Echo"));
    writer.finish().unwrap();

    let mut caller = TcpStream::connect(proxy.addr).await.unwrap();
    caller.write_all(&request).await.unwrap();

    // The host receives the request, and disconnects without a response.
    let mut host_connection = listener.accept().await.unwrap().0;
    read_bolt_frame(&mut host_connection).await;
    drop(host_connection);

    let response = read_bolt_frame(&mut caller).await;
    let Ok(Decoded::Frame { frame, .. }) = diwan_wire_bolt::decode(&response, usize::MAX) else {
        panic!("no frame")
    };
    assert_eq!(
        frame.head.kind,
        diwan_wire_bolt::Kind::Response { status: 16 }
    );
}

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use super::*;

const LIMITS: Limits = Limits::new(Duration::from_secs(60), 4);
const OK_RESPONSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const KEEP_ALIVE_RESPONSE: &str =
    "HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nok";

/// Starts a server that sends `response` after each request head. It reports each head with the
/// number of its connection.
fn start_server(response: &'static str) -> (Origin, Receiver<(usize, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = Origin::plain(listener.local_addr().unwrap());
    let (sender, heads) = channel();

    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            let sender = sender.clone();
            std::thread::spawn(move || {
                let mut head = String::new();
                while stream.read_line(&mut head).is_ok_and(|read| read > 0) {
                    if head.ends_with("\r\n\r\n") {
                        let _ = sender.send((number, std::mem::take(&mut head)));
                        let _ = stream.get_mut().write_all(response.as_bytes());
                    }
                }
            });
        }
    });

    (origin, heads)
}

async fn get_body(client: &Client, origin: &Origin, limits: Limits) -> Result<Bytes, Error> {
    let response = client.send(origin, Request::get("/"), Bytes::new(), limits);
    Ok(response.await?.into_body())
}

#[tokio::test]
async fn connections_are_reused_as_configured() {
    let reuse = |idle_seconds, needs_keep_alive_header| {
        Client::default().with_reuse(ReusePolicy {
            idle_timeout: Duration::from_secs(idle_seconds),
            needs_keep_alive_header,
        })
    };

    for (client, response, second_connection) in [
        (Client::default(), KEEP_ALIVE_RESPONSE, 1),
        (reuse(60, false), OK_RESPONSE, 0),
        (reuse(60, true), OK_RESPONSE, 1),
        (reuse(60, true), KEEP_ALIVE_RESPONSE, 0),
        (reuse(0, true), KEEP_ALIVE_RESPONSE, 1),
    ] {
        let (origin, heads) = start_server(response);
        for connection in [0, second_connection] {
            assert_eq!(get_body(&client, &origin, LIMITS).await.unwrap(), "ok");
            let (number, head) = heads.recv().unwrap();
            assert_eq!(number, connection, "{client:?} {response}");
            assert!(head.contains("\r\nhost: "), "{head}");
        }
    }
}

#[tokio::test]
async fn errors_report_whether_the_request_may_have_arrived() {
    let client = Client::default();
    let short = Limits::new(Duration::from_millis(50), 4).with_connect_timeout(LIMITS.timeout);
    let large = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n";

    for (response, limits, message) in [
        ("", short, "no response within 50ms"),
        (
            &OK_RESPONSE[..OK_RESPONSE.len() - 1],
            short,
            "no response within 50ms",
        ),
        (large, LIMITS, "the limit is 4 bytes"),
        ("SSH-2.0-x\r\n\r\n", LIMITS, "invalid HTTP"),
    ] {
        let error = get_body(&client, &start_server(response).0, limits)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
        assert!(!error.was_not_sent(), "{error}");
    }

    // A socket that is bound but does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let origin = Origin::plain(closed.local_addr().unwrap());
    let error = get_body(&client, &origin, LIMITS).await.unwrap_err();
    assert!(error.was_not_sent(), "{error}");
}

#[test]
fn the_blocking_call_works_inside_and_outside_of_a_runtime() {
    let (origin, heads) = start_server(OK_RESPONSE);
    let post = || send_blocking(&origin, Request::post("/a?b"), Bytes::new(), LIMITS).unwrap();
    assert_eq!(post().body(), "ok");
    let host = origin.address();
    let head = format!("POST /a?b HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(heads.recv().unwrap().1, head);

    let with_length = Request::post("/a?b").header(CONTENT_LENGTH, 0);
    send_blocking(&origin, with_length, Bytes::new(), LIMITS).unwrap();
    assert_eq!(heads.recv().unwrap().1.matches("Content-Length").count(), 1);

    let runtime = tokio::runtime::Builder::new_current_thread().build();
    assert_eq!(runtime.unwrap().block_on(async { post() }).body(), "ok");
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_or_a_request_for_a_tunnel() {
    let (proxy, heads) = start_server("HTTP/1.1 407 No\r\nContent-Length: 2\r\n\r\nno");
    let client = Client::default().with_proxy(Some(Proxy {
        address: proxy.address().to_owned(),
        authorization: Some("Basic YTpi".parse().unwrap()),
    }));

    let plain = Origin::plain("127.0.0.1:1");
    assert_eq!(get_body(&client, &plain, LIMITS).await.unwrap(), "no");
    let head = heads.recv().unwrap().1;
    assert!(head.starts_with("GET http://127.0.0.1:1/ "), "{head}");
    assert!(head.contains("proxy-authorization: Basic YTpi"), "{head}");

    let (secure, _) = Origin::parse("https://127.0.0.1:1").unwrap();
    let error = get_body(&client, &secure, LIMITS).await.unwrap_err();
    assert!(error.to_string().ends_with("status 407"), "{error}");
    let head = heads.recv().unwrap().1;
    assert!(head.starts_with("CONNECT 127.0.0.1:1 "), "{head}");
    assert!(head.contains("Proxy-Authorization: Basic YTpi"), "{head}");
}

//! Tests of host discovery and circuit breaker limits.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

use crate::support::*;
use crate::tcp::proxy_for_tcp;

/// Edits the configuration file and restarts the proxy.
pub async fn edit_config_and_restart(proxy: &mut Proxy, from: &str, to: &str) {
    let text = std::fs::read_to_string(proxy.file()).unwrap();
    assert!(text.contains(from), "{from} in {text}");
    std::fs::write(proxy.file(), text.replace(from, to)).unwrap();
    proxy.restart().await;
}

#[tokio::test]
async fn listeners_and_hosts_can_be_unix_sockets() {
    let directory = tempfile::tempdir().unwrap();
    let host = directory.path().join("host");
    let proxy_socket = directory.path().join("own");
    let listener = UnixListener::bind(&host).unwrap();

    // The host echoes everything.
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
            });
        }
    });

    // Start with TCP addresses, and move first the host and then the listener to a Unix socket.
    let mut proxy = proxy_for_tcp(&["127.0.0.1:1".parse().unwrap()]).await;
    // Simulate a socket file left behind by a killed process.
    drop(std::os::unix::net::UnixListener::bind(&proxy_socket).unwrap());
    edit_config_and_restart(
        &mut proxy,
        "127.0.0.1:1\"",
        &format!("unix:{}\"", host.display()),
    )
    .await;

    let unix_address = format!(
        "\"network\": \"unix\", \"address\": \"{}\"",
        proxy_socket.display()
    );
    let address = format!("\"address\": \"{}\"", proxy.addr);
    edit_config_and_restart(&mut proxy, &address, &unix_address).await;

    for _ in 0..2 {
        let mut stream = UnixStream::connect(&proxy_socket).await.unwrap();
        stream.write_all(b"hello").await.unwrap();
        let mut response = [0; 5];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"hello");
    }
}

#[tokio::test]
async fn circuit_breakers_limit_requests_and_connections() {
    // The host never accepts, so the kernel completes connections but no response arrives.
    let (_listener, addr) = bind_host().await;
    let mut proxy = start_proxy(&[addr], "", "");
    let hosts = format!("\"hosts\": [{{\"address\": \"{addr}\"}}]");
    let hosts_with_limit = |limit: &str| format!("{hosts}, \"circuit_breakers\": [{{{limit}}}]");
    edit_config_and_restart(&mut proxy, &hosts, &hosts_with_limit("\"max_requests\": 2")).await;

    let mut caller = DubboPeer::connect(proxy.addr).await;
    for id in 1..=3 {
        caller.send(&dubbo_request(id, b"x")).await;
    }
    let (id, status, text) = caller.receive_failure().await;
    assert_eq!((id, status), (3, 40), "{text}");
    assert!(text.contains("limit of concurrent requests"), "{text}");

    // Each of the two workers needs its own connection, and the second one exceeds the limit.
    edit_config_and_restart(&mut proxy, "\"max_requests\": 2", "\"max_connections\": 1").await;
    let mut first = DubboPeer::connect(proxy.addr).await;
    let mut second = DubboPeer::connect(proxy.addr).await;
    first.send(&dubbo_request(1, b"x")).await;
    second.send(&dubbo_request(1, b"x")).await;

    // Either worker can be the first to connect.
    let (_, status, text) = tokio::select! {
        failure = first.receive_failure() => failure,
        failure = second.receive_failure() => failure,
    };
    assert_eq!(status, 40, "{text}");
    assert!(text.contains("limit of connections"), "{text}");
}

#[tokio::test]
async fn dns_refresh_with_the_same_addresses_keeps_the_connection() {
    let (listener, addr) = bind_host().await;
    let mut proxy = start_proxy(&[addr], "", "");
    let host_name = format!("localhost:{}", addr.port());
    let cluster = "\"name\": \"c\", \"type\": \"STRICT_DNS\", \"dns_refresh_rate\": \"100ms\"";
    edit_config_and_restart(&mut proxy, "\"name\": \"c\"", cluster).await;
    edit_config_and_restart(&mut proxy, &addr.to_string(), &host_name).await;

    let mut caller = DubboPeer::connect(proxy.addr).await;
    caller.send(&dubbo_request(1, b"x")).await;
    let mut upstream = DubboPeer::new(listener.accept().await.unwrap().0);
    let (_, id, body) = upstream.receive().await.unwrap();
    upstream.send(&dubbo_response(id, &body)).await;
    assert_eq!(caller.receive_status().await, 20);

    // The name resolves to the same addresses, so the connection is kept.
    sleep(Duration::from_millis(400)).await;
    caller.send(&dubbo_request(2, b"x")).await;
    let (_, id, body) = upstream.receive().await.unwrap();
    upstream.send(&dubbo_response(id, &body)).await;
    assert_eq!(caller.receive_status().await, 20);
}

/// Returns a certificate for localhost that expires in the year `expiry_year`, and its key.
pub fn localhost_certificate(expiry_year: i32) -> (String, String) {
    let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    parameters.not_before = rcgen::date_time_ymd(2000, 1, 1);
    parameters.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap();
    (certificate.pem(), key.serialize_pem())
}

#[tokio::test]
async fn a_host_whose_certificate_has_expired_gets_no_calls() {
    for (expiry_year, expected) in [(4000, 20), (2001, 60)] {
        let (certificate, key) = localhost_certificate(expiry_year);
        let mut tls_proxy = start_proxy(&[echo_host().await], "", "");

        let json = |text: &str| serde_json::to_string(text).unwrap();
        let context = format!(
            "\"tls_context\": {{\"status\": true, \"cert_chain\": {}, \"private_key\": {}}}, \"filters\"",
            json(&certificate),
            json(&key)
        );
        edit_config_and_restart(&mut tls_proxy, "\"filters\"", &context).await;

        let context = format!(
            ", \"tls_context\": {{\"status\": true, \"server_name\": \"localhost\", \"ca_cert\": {}}}",
            json(&certificate)
        );
        let plain_proxy = start_proxy(&[tls_proxy.addr], &context, "");

        let mut caller = DubboPeer::connect(plain_proxy.addr).await;
        caller.send(&dubbo_request(1, b"x")).await;
        let (_, status, text) = caller.receive_failure().await;
        assert_eq!(status, expected, "{text}");
        assert!(
            expected == 20 || text.to_lowercase().contains("expired"),
            "{text}"
        );
    }
}

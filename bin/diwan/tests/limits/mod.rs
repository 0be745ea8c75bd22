//! Checks that one client cannot stop the node with a connection flood or with requests that need
//! much memory.

#[cfg(target_os = "linux")]
mod http2;
#[cfg(target_os = "linux")]
mod memory;
#[cfg(target_os = "linux")]
mod node_port;
#[cfg(target_os = "linux")]
mod telemetry;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use diwan_testkit::{
    Node, eventually, free_host, raw_http_request, wait_for_listener, wait_timeout,
};

use crate::support::start_on_host_with;

const CLIENT_PORTS: [u16; 20] = [
    9600, 9603, 9615, 8091, 7091, 8792, 8848, 9848, 8080, 9876, 10911, 8081, 18730, 8719, 4317,
    4318, 9411, 16686, 7200, 9090,
];

/// Starts a node with all roles from a shell that has run `shell_setup`.
fn start_limited(root: &Path, shell_setup: &str) -> Node {
    let mut shell = Command::new("sh");
    let script = format!(r#"{shell_setup} && exec "$@""#);
    shell.args(["-c", &script, "sh", env!("CARGO_BIN_EXE_diwan")]);
    let host = free_host();
    let probe = format!("{host}:8791");
    let server = start_on_host_with(shell, &root.join("data"), &host, &["--probe", &probe]);
    server.wait_for_roles();
    for port in CLIENT_PORTS {
        wait_for_listener((&*host, port));
    }
    server
}

fn connect_to_port(server: &Node, port: u16) -> TcpStream {
    let stream = TcpStream::connect((&*server.host, port)).unwrap();
    stream.set_read_timeout(Some(wait_timeout())).unwrap();
    stream
}

/// Sends only the head of a POST request.
fn send_request_head(server: &Node, port: u16, path: &str, length: usize) -> TcpStream {
    let mut stream = connect_to_port(server, port);
    let host = &server.host;
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

/// Reads a rejection up to the end of its JSON. The node keeps the connection open for a while,
/// to discard the body that was declared.
fn read_json_rejection(stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    BufReader::new(stream).read_until(b'}', &mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_connection_flood_leaves_storage_probes_and_the_admin_api_working() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 256");
    let open = |count: usize| format!("diwan_connections_open{{pool=\"client\"}} {count}\n");

    let flood: Vec<_> = (0..300).map(|_| connect_to_port(&server, 8848)).collect();
    server.wait_for_text("GET /metrics", &open(144));
    for port in CLIENT_PORTS {
        let closed = connect_to_port(&server, port).read(&mut [0]);
        assert_eq!(closed.unwrap(), 0, "port {port}");
    }

    assert!(server.log().contains("too many open connections"));
    let metrics = server.wait_for_ok("GET /metrics", "");
    assert!(!metrics.contains("diwan_connections_rejected_total{pool=\"client\"} 0\n"));

    let probe = format!("{}:8791", server.host);
    assert_eq!(
        raw_http_request(&probe, "GET /readyz", "Host: node\r\n", "")
            .unwrap()
            .0,
        200
    );
    server.wait_for_ok("PUT /config/v1/items/public/g/a", r#"{"content":"x"}"#);
    // A snapshot opens new files.
    server.wait_for_ok("POST /raft/config/snapshot", "");

    drop(flood);
    let nacos = format!("{}:8848", server.host);
    let read = "GET /nacos/v1/cs/configs?dataId=a&group=g";
    eventually("a response on Nacos' port", || {
        raw_http_request(&nacos, read, "Host: node\r\n", "")
    });
}

#[test]
fn an_oversized_request_is_rejected_from_its_content_length() {
    const MIB: usize = 1 << 20;
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 1024");

    let routes = [
        (8790, "/meta/key", 64 << 10),
        (8790, "/config/v1/items/public/g/a/rollback", 32 * MIB),
        (9603, "/api/clients/off", 2 * MIB),
        (9615, "/persistentData/put", 2 * MIB),
        (7091, "/api/v1/auth/login", 2 * MIB),
        (8792, "/saga/v1/sagas", 2 * MIB),
        (8848, "/nacos/v1/cs/configs", 16 * MIB),
        (8848, "/nacos/v1/cs/configs?import=true", 32 * MIB),
        (8848, "/nacos/v1/cs/configs/listener", 4 * MIB),
        (8848, "/nacos/v1/ns/instance", 2 * MIB),
        (8080, "/xxl-job-admin/api/callback", 64 * MIB),
        (8080, "/notifications/v2", 2 * MIB),
        (8719, "/setRules", 32 * MIB),
        (4318, "/v1/traces", 16 * MIB),
        (9411, "/api/v2/spans", 16 * MIB),
        (16686, "/api/traces", 2 * MIB),
        (7200, "/datas", 16 * MIB),
        (9090, "/api/v1/write", 16 * MIB),
        (9090, "/api/v1/query", 2 * MIB),
    ];

    for (port, path, limit) in routes {
        let text = read_json_rejection(send_request_head(&server, port, path, limit + 1));
        let names_limit = text.contains(&format!("the limit is {limit} bytes"));
        assert!(
            text.starts_with("HTTP/1.1 413") && names_limit,
            "{port} {path}: {text}"
        );
    }

    let counter = r#"diwan_requests_rejected_total{budget="client",reason="too_large"}"#;
    server.wait_for_text("GET /metrics", &format!("{counter} {}\n", routes.len()));
}

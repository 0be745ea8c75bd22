//! Tests of the `[security]` table on every port of a real node: TLS, client certificates, reload,
//! allow lists, strict mode and `diwan security check`.

mod proxies;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use diwan_core_net::ClientTls;
use diwan_testkit::{
    Node, decode_output, eventually_value_async, free_address, free_host, raw_http_request,
    wait_timeout,
};
use diwan_wire_rocketmq::Command;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::support::{diwan, start_on_host};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Http,
    Http2,
    Remoting,
    Bolt,
    Seata,
    Sentinel,
}

use Protocol::{Bolt, Http, Http2, Remoting, Seata, Sentinel};

type Port = (&'static str, u16, Protocol);

/// Ports that follow `security.tls_only`.
const TLS_PORTS: [Port; 17] = [
    ("probe.listen", 8791, Http),
    ("registry.meta_http", 9615, Http),
    ("tx.http", 7091, Http),
    ("saga.listen", 8792, Http),
    ("config.nacos", 8848, Http),
    ("config.nacos", 9848, Http2),
    ("config.apollo", 8080, Http),
    ("job.listen", 8080, Http),
    ("observe.otlp_grpc", 4317, Http2),
    ("observe.otlp_http", 4318, Http),
    ("observe.zipkin", 9411, Http),
    ("observe.jaeger", 16686, Http),
    ("observe.lookout", 7200, Http),
    ("metrics.listen", 9090, Http),
    ("mq.name_server", 9876, Remoting),
    ("mq.broker", 10911, Remoting),
    ("mq.grpc", 8081, Http2),
];
/// Ports that offer TLS and always accept plaintext.
const MIXED_PORTS: [Port; 2] = [
    ("registry.session_http", 9603, Http),
    ("quota.commands", 8719, Http),
];
const PLAINTEXT_PORTS: [Port; 3] = [
    ("registry.listen", 9600, Bolt),
    ("tx.listen", 8091, Seata),
    ("quota.listen", 18730, Sentinel),
];

fn all_ports() -> impl Iterator<Item = Port> {
    let with_tls = TLS_PORTS.into_iter().chain(MIXED_PORTS);
    with_tls.chain(PLAINTEXT_PORTS)
}

impl Protocol {
    /// Returns a request that needs no credential.
    fn sample_request(self) -> Vec<u8> {
        match self {
            Http => b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec(),
            // The connection preface and empty settings.
            Http2 => b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec(),
            Remoting => {
                let mut frame = Vec::new();
                Command::request(106, 7).write(&[], &mut frame);
                frame
            }
            // Heartbeats.
            Bolt => b"\x01\x01\0\0\x01\0\0\0\x07\x01\xff\xff\xff\xff\0\0\0\0\0\0\0\0".to_vec(),
            Seata => b"\xda\xda\x01\0\0\0\x10\0\x10\x03\x01\0\0\0\0\x07".to_vec(),
            Sentinel => b"\0\x0a\0\0\0\x07\0\0\0\0\x01a".to_vec(),
        }
    }

    fn is_response(self, start: &[u8; 12]) -> bool {
        match self {
            Http => start.starts_with(b"HTTP/1.1 ") && start != b"HTTP/1.1 400",
            Http2 => start[3] == 4,
            Remoting | Sentinel => start[0] == 0,
            Bolt => start.starts_with(b"\x01\x00"),
            Seata => start.starts_with(b"\xda\xda"),
        }
    }

    async fn is_served(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> bool {
        let mut start = [0; 12];
        // Sentinel's response is shorter than 12 bytes.
        let request = self
            .sample_request()
            .repeat(if self == Sentinel { 2 } else { 1 });
        let exchange = async {
            stream.write_all(&request).await?;
            stream.read_exact(&mut start).await
        };
        let result = timeout(wait_timeout(), exchange).await;
        result.expect("neither served nor closed").is_ok() && self.is_response(&start)
    }
}

/// A node with all roles and a probe port.
struct TlsNode {
    server: Node,
    root: TempDir,
}

/// Creates an authority in `directory`, and certificates for `host` and for `client`.
pub fn issue_certificates(directory: &Path, host: &str, days: &str) {
    let mut command = diwan();
    command.args(["cert", "dev", host, "client", "--days", days, "--dir"]);
    let (code, _, error) = decode_output(command.arg(directory).output().unwrap());
    assert_eq!(code, 0, "{error}");
}

/// Writes `diwan.toml`. In `text`, `CERTIFICATE` stands for the settings `certificate` and `key`,
/// `CA` for the authority's file and `TOKEN` for a token file.
fn write_settings(root: &Path, host: &str, text: &str) -> PathBuf {
    let certs = root.join("certs");
    issue_certificates(&certs, host, "30");

    let token = root.join("token");
    fs::write(&token, "0123456789abcdef0123456789abcdef").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();

    let file = |extension| certs.join(format!("{host}.{extension}"));
    let certificate = format!("certificate = {:?}\nkey = {:?}", file("pem"), file("key"));
    let text = text
        .replace("\nCERTIFICATE", &format!("\n{certificate}"))
        .replace("= CA", &format!("= {:?}", certs.join("ca.pem")))
        .replace("= TOKEN", &format!("= {token:?}"));

    let path = root.join("diwan.toml");
    fs::write(&path, text).unwrap();
    path
}

impl TlsNode {
    fn start(text: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let host = free_host();
        let config_path = write_settings(root.path(), &host, &text.replace("HOST", &host));
        let config = config_path.to_str().unwrap();
        let probe = format!("{host}:8791");
        let server = start_on_host(root.path(), &host, &["--config", config, "--probe", &probe]);
        server.wait_for_json("/security/v1/ports", |report| {
            let ports = report["ports"].as_array().unwrap();
            let count = |key| ports.iter().filter(|port| port["key"] == key).count();
            all_ports().all(|(key, ..)| count(key) > 0)
        });
        Self { server, root }
    }

    /// Returns a client that trusts the authority in `ca`, with the certificate from `identity`.
    fn client(&self, ca: &str, identity: Option<&str>) -> ClientTls {
        let file = |directory: &str, name: &str| self.root.path().join(directory).join(name);
        let files = identity.map(|directory_name| {
            (
                file(directory_name, "client.pem"),
                file(directory_name, "client.key"),
            )
        });
        let identity = files.as_ref().map(|(chain, key)| (&**chain, &**key));
        ClientTls::from_files(&file(ca, "ca.pem"), &self.server.host, identity).unwrap()
    }

    async fn connect(&self, source: &str, port: u16) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(format!("{source}:0").parse().unwrap()).unwrap();
        let address = format!("{}:{port}", self.server.host).parse().unwrap();
        socket.connect(address).await.unwrap()
    }

    async fn serves_from(&self, source: &str, (_, port, protocol): Port) -> bool {
        protocol.is_served(self.connect(source, port).await).await
    }

    async fn serves_plaintext(&self, port: Port) -> bool {
        self.serves_from("127.0.0.1", port).await
    }

    async fn serves_tls(&self, client: &ClientTls, (_, port, protocol): Port) -> bool {
        let client = match protocol {
            Http => client.with_alpn(&[b"http/1.1"]),
            Http2 => client.with_alpn(&[b"h2"]),
            _ => client.clone(),
        };
        match client.connect(self.connect("127.0.0.1", port).await).await {
            Ok(stream) => protocol.is_served(stream).await,
            Err(_) => false,
        }
    }

    /// Returns the whole response to a GET request.
    async fn get(&self, tls: Option<&ClientTls>, port: u16, path: &str) -> String {
        let host = &self.server.host;
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}:{port}\r\n\r\n");
        let mut stream = self.connect("127.0.0.1", port).await;
        let mut response = String::new();

        if let Some(tls) = tls {
            let mut stream = tls.connect(stream).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut response).await.unwrap();
        } else {
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut response).await.unwrap();
        }
        response
    }

    /// Returns the sum of the series whose line contains all of `parts`.
    fn sum_metric(&self, parts: &[&str]) -> f64 {
        let metrics = self.server.wait_for_ok("GET /metrics", "");
        let samples = metrics.lines().filter(|line| !line.starts_with('#'));
        let matching = samples.filter(|line| parts.iter().all(|part| line.contains(part)));
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        matching.map(value).sum()
    }

    /// Waits until `diwan_port_rejections_total` has reached `count` for `reason`.
    async fn wait_for_rejections(&self, reason: &str, count: usize) {
        let rejected = || self.sum_metric(&["diwan_port_rejections_total", reason]) as usize;
        eventually_value_async(async || rejected(), |rejected| *rejected >= count).await;
        assert_eq!(rejected(), count, "{reason}");
    }
}

#[tokio::test]
async fn tls_and_plaintext_share_each_port_and_the_certificate_is_reloaded() {
    let node = TlsNode::start("[security]\nCERTIFICATE\n[console]\nlisten = 'HOST:8443'");
    let old_client = node.client("certs", None);
    for port in TLS_PORTS.into_iter().chain(MIXED_PORTS) {
        assert!(node.serves_tls(&old_client, port).await, "{port:?}");
        assert!(node.serves_plaintext(port).await, "{port:?}");
    }
    let console = ("console.listen", 8443, Http);
    assert!(node.serves_tls(&old_client, console).await);

    // The connections are counted by transport, including the console's.
    let accepted = |transport| node.sum_metric(&["diwan_port_connections_total", transport]);
    assert_eq!(accepted("\"tls\""), 20.0);
    // The node's own trace exporter may also have connected by now.
    assert!(accepted("\"plaintext\"") >= 19.0);

    for (tls, scheme) in [(Some(&old_client), "https"), (None, "http")] {
        let services = node.get(tls, 8080, "/services/config").await;
        let url = format!("\"{scheme}://{}:8080/\"", node.server.host);
        assert!(services.contains(&url), "{services}");
    }

    // A certificate without its key is not used.
    let expiry = || node.sum_metric(&["diwan_security_certificate_end_seconds"]);
    let old_expiry = expiry();
    issue_certificates(&node.root.path().join("new"), &node.server.host, "90");
    let replace = |extension| {
        let name = format!("{}.{extension}", node.server.host);
        let path = |directory| node.root.path().join(directory).join(&name);
        fs::rename(path("new"), path("certs")).unwrap();
    };

    replace("pem");
    node.server
        .wait_for_log("security.certificate, security.key", 1);
    assert!(node.serves_tls(&old_client, TLS_PORTS[0]).await);
    assert_eq!(expiry(), old_expiry);

    // Once the key follows, new connections get the new certificate. Existing ones stay open.
    let established = old_client
        .connect(node.connect("127.0.0.1", 8848).await)
        .await;
    replace("key");
    // The console reloads the same files by itself.
    node.server.wait_for_log("reloaded the certificate", 2);
    let new_client = node.client("new", None);
    for port in TLS_PORTS.into_iter().chain(MIXED_PORTS).chain([console]) {
        assert!(node.serves_tls(&new_client, port).await, "{port:?}");
        assert!(!node.serves_tls(&old_client, port).await, "{port:?}");
    }
    assert!(expiry() - old_expiry >= 59.0 * 86_400.0);
    assert!(Http.is_served(established.unwrap()).await);
}

#[tokio::test]
async fn tls_only_rejects_plaintext_on_every_port_whose_clients_have_tls() {
    let node = TlsNode::start("[security]\nCERTIFICATE\ntls_only = true");
    let client = node.client("certs", None);

    // A client that stalls its handshake does not delay others, and is closed after the timeout.
    let mut stalled = Vec::new();
    for (port, bytes) in [(8848, &b""[..]), (9848, b"\x16\x03"), (10911, b"\x16\x03")] {
        stalled.push(node.connect("127.0.0.1", port).await);
        stalled.last_mut().unwrap().write_all(bytes).await.unwrap();
    }

    for port in TLS_PORTS {
        assert!(node.serves_tls(&client, port).await, "{port:?}");
        assert!(!node.serves_plaintext(port).await, "{port:?}");
    }
    for port in MIXED_PORTS.into_iter().chain(PLAINTEXT_PORTS) {
        assert!(node.serves_plaintext(port).await, "{port:?}");
    }

    // A plaintext HTTP client gets the reason for its rejection.
    let response = node.get(None, 8848, "/nacos/").await;
    let explanation = "Content-Length: 38\r\nConnection: close\r\n\r\n";
    let (_, body) = response.split_once(explanation).unwrap();
    assert!(body.len() == 38 && body.contains("requires TLS"), "{body}");

    for mut stream in stalled {
        let closed = timeout(wait_timeout(), stream.read(&mut [0]))
            .await
            .unwrap();
        assert!(matches!(closed, Ok(0) | Err(_)));
    }

    node.wait_for_rejections("handshake", 3).await;
    // The node's own trace exporter has had time to connect, and it is not among the rejected.
    node.wait_for_rejections("plaintext", TLS_PORTS.len() + 1)
        .await;
    let logged = node.server.log();
    assert!(
        !logged.contains("failed to export spans to the node"),
        "{logged}"
    );
}

#[tokio::test]
async fn client_certificates_are_required_except_on_the_listed_ports() {
    let node = TlsNode::start(
        "[security]\nCERTIFICATE\nclient_ca = CA\n\
         tls_only_except = ['probe.listen']\nclient_certificate_except = ['mq.grpc']",
    );
    issue_certificates(&node.root.path().join("foreign"), "other", "30");
    let trusted = node.client("certs", Some("certs"));
    let foreign = node.client("certs", Some("foreign"));
    let anonymous = node.client("certs", None);

    for port @ (key, ..) in TLS_PORTS {
        assert!(node.serves_tls(&trusted, port).await, "{port:?}");
        for client in [&foreign, &anonymous] {
            assert_eq!(
                node.serves_tls(client, port).await,
                key == "mq.grpc",
                "{port:?}"
            );
        }
        assert_eq!(
            node.serves_plaintext(port).await,
            key == "probe.listen",
            "{port:?}"
        );
    }

    node.wait_for_rejections("handshake", 2 * (TLS_PORTS.len() - 1))
        .await;
}

#[tokio::test]
async fn an_optional_client_certificate_must_still_be_valid() {
    let node = TlsNode::start(
        "[security]\nCERTIFICATE\nclient_ca = CA\nrequire_client_certificate = false",
    );
    issue_certificates(&node.root.path().join("foreign"), "other", "30");

    for (identity, is_served) in [
        (Some("certs"), true),
        (None, true),
        (Some("foreign"), false),
    ] {
        let client = node.client("certs", identity);
        for port in TLS_PORTS {
            assert_eq!(
                node.serves_tls(&client, port).await,
                is_served,
                "{identity:?} {port:?}"
            );
        }
    }
}

#[test]
fn a_node_with_a_tls_only_otlp_port_reports_its_own_traces_port() {
    let node = TlsNode::start("[security]\nCERTIFICATE\ntls_only = true");
    let is_own = |port: &Value| port["key"] == "observe.own_traces";
    let report = node.server.wait_for_json("/security/v1/ports", |report| {
        report["ports"].as_array().unwrap().iter().any(is_own)
    });
    let mut ports = report["ports"].as_array().unwrap().iter();
    let address = ports.find(|port| is_own(port)).unwrap()["address"]
        .as_str()
        .unwrap();
    assert!(address.starts_with("127.0.0.1:"), "{address}");

    let span = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{"name":"own",
        "traceId":"0123456789abcdef0123456789abcdef","spanId":"0123456789abcdef"}]}]}]}"#;
    let headers = "Host: localhost\r\nContent-Type: application/json\r\n";
    let response = raw_http_request(address, "POST /v1/traces", headers, span).unwrap();
    assert_eq!(response.0, 200, "{response:?}");
}

#[tokio::test]
async fn allow_lists_apply_to_every_client_port() {
    let node = TlsNode::start(
        "[security]\nallow = ['127.1.0.0/16']\n[registry]\nallow = ['127.2.0.1']\n\
         [tx]\nallow = ['127.3.0.0/24']\n[quota]\nallow = ['10.0.0.0/8', '127.4.0.1']",
    );
    let sources = ["127.1.0.1", "127.2.0.1", "127.3.0.1", "127.4.0.1"];

    for port @ (key, ..) in all_ports() {
        let listed = match key.split_once('.').unwrap().0 {
            "registry" => sources[1],
            "tx" => sources[2],
            "quota" => sources[3],
            _ => sources[0],
        };
        for source in sources {
            assert_eq!(
                node.serves_from(source, port).await,
                source == listed,
                "{source} {port:?}"
            );
        }

        for local_source in ["127.0.0.1", &node.server.host] {
            assert!(
                node.serves_from(local_source, port).await,
                "{local_source} {port:?}"
            );
        }
    }

    node.wait_for_rejections("allow_list", 3 * all_ports().count())
        .await;
}

/// Runs `--check-config`, which validates a file like a real start and binds nothing.
fn check_config(text: &str) -> (i32, String) {
    let root = tempfile::tempdir().unwrap();
    let config = write_settings(root.path(), "192.0.2.1", text);
    let mut command = diwan();
    command.args(["server", "--check-config", "--config"]);
    let (code, out, error) = decode_output(command.arg(config).output().unwrap());
    (code, out + &error)
}

#[test]
fn strict_mode_lists_every_open_port_with_its_fix() {
    let outside = "host = '192.0.2.1'\nprobe.listen = '0.0.0.0:8791'\n";
    assert_eq!(check_config(outside).0, 0);

    let (code, error) = check_config(&format!(
        "{outside}security.strict = true\nsaga = {{ login = false, listen = '192.0.2.1:8792' }}\n\
         tx.allow = ['0.0.0.0/1', '128.0.0.0/1']"
    ));
    assert_eq!(code, 2, "{error}");

    let expected = [
        "node (192.0.2.1:8701): set cluster.token_file, or tls.certificate",
        "probe.listen (0.0.0.0:8791): set probe.metrics_token_file, or list the clients' networks in probe.allow",
        "registry.listen (192.0.2.1:9600): list the clients' networks in registry.allow",
        "registry.session_http ",
        "registry.meta_http ",
        "tx.listen (192.0.2.1:8091): narrow tx.allow",
        "saga.listen (192.0.2.1:8792): set saga.login, or list the clients' networks in security.allow",
        "quota.listen ",
        "observe.otlp_grpc (192.0.2.1:4317): set observe.write_token_file",
        "observe.otlp_http ",
        "observe.zipkin ",
        "observe.lookout ",
        "metrics.listen ",
    ];

    let lines: Vec<&str> = error.lines().skip(1).map(str::trim).collect();
    assert_eq!(lines.len(), expected.len(), "{error}");
    for (line, start) in lines.iter().zip(expected) {
        assert!(line.starts_with(start), "{line}");
    }
}

#[test]
fn strict_mode_changes_only_the_defaults() {
    let (code, table) = check_config(
        "host = '192.0.2.1'\ncluster.token_file = TOKEN\nsaga.login = false\n\
         [security]\nCERTIFICATE\nstrict = true\nallow = ['10.0.0.0/8']",
    );
    assert_eq!(code, 0, "{table}");

    for row in [
        "config.login true [security]",
        "tx.login true [security]",
        "job.login true [security]",
        "mq.login true [security]",
        "security.tls_only true [security]",
        "config.nacos 192.0.2.1:8848 host",
        "saga.listen 127.0.0.1:8792 default",
    ] {
        let mut lines = table.lines();
        assert!(
            lines.any(|line| line.split_whitespace().eq(row.split(' '))),
            "{row}: {table}"
        );
    }
}

#[test]
/// In each text, `CA`, `TOKEN` and `CERTIFICATE` are placeholders that [`check_config`] fills in.
fn invalid_settings_are_named() {
    for (text, message) in [
        (
            "security.tls_only = true",
            "security.tls_only requires security.certificate",
        ),
        (
            "security.client_ca = CA",
            "security.client_ca requires security.certificate",
        ),
        (
            "security.certificate = CA",
            "security.certificate requires security.key",
        ),
        (
            "security = { certificate = CA, key = 'missing' }",
            "security.key = \"missing\"",
        ),
        (
            "security = { certificate = CA, key = TOKEN }",
            "security.certificate, security.key: ",
        ),
        (
            "[security]\nCERTIFICATE\nclient_ca = TOKEN",
            "security.client_ca: ",
        ),
        (
            "security.allow = ['10.0.0.0/33']",
            "security.allow: `10.0.0.0/33` is not",
        ),
        ("quota.allow = ['host']", "quota.allow: `host` is not"),
        (
            "security.tls_only_except = ['tx.listen']",
            "`tx.listen` is not a client port with TLS",
        ),
        (
            "[security]\nCERTIFICATE\ntls_only = true\ntls_only_except = ['job.listen']",
            "config.apollo and job.listen share 127.0.0.1:8080",
        ),
    ] {
        let (code, error) = check_config(text);
        assert!(code == 2 && error.contains(message), "{text}: {error}");
    }
}

#[test]
fn the_check_command_reports_the_bound_ports() {
    let anywhere = || free_address().replace("127.0.0.1", "0.0.0.0");
    let saga = anywhere();
    let seata = anywhere();
    let ports = format!("saga.listen = '{saga}'\ntx.listen = '{seata}'\n");
    // Starts a node, and checks the statuses of the two exposed ports. All other ports must be on
    // loopback. Returns the exit code and the text output.
    let check = |extra_settings: &str, statuses: [&str; 2]| {
        let node = TlsNode::start(&format!("{ports}{extra_settings}"));
        let (code, json, _) = node.server.cli(&["security", "check", "--json"]);
        let report: Value = serde_json::from_str(&json).unwrap();
        let listed = report["ports"].as_array().unwrap();
        let status = |address: &str| {
            let port = listed.iter().find(|port| port["address"] == address);
            port.map(|port| port["status"].as_str().unwrap())
        };
        assert_eq!(
            [status(&saga), status(&seata)],
            statuses.map(Some),
            "{json}"
        );

        let moved = |key| key == "saga.listen" || key == "tx.listen";
        let others = all_ports().filter(|(key, ..)| !moved(*key));
        for port in others.map(|(_, port, _)| port).chain([8701, 8790]) {
            assert_eq!(
                status(&format!("{}:{port}", node.server.host)),
                Some("loopback"),
                "{port}"
            );
        }

        let (text_code, text, _) = node.server.cli(&["security", "check"]);
        assert_eq!(code, text_code);
        (code, text)
    };

    let (code, text) = check("saga.login = true", ["unencrypted", "open"]);
    assert_eq!(code, 1);
    assert!(
        text.contains("saga.listen: set security.certificate"),
        "{text}"
    );
    assert!(
        text.contains("tx.listen: list the clients' networks in tx.allow"),
        "{text}"
    );

    let strict = "tx.allow = ['192.0.2.0/24']\n[security]\nCERTIFICATE\nstrict = true";
    let (code, text) = check(strict, ["protected", "restricted"]);
    assert!(code == 0 && text.contains("No port is exposed"), "{text}");
}

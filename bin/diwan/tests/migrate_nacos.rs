//! Tests of `diwan migrate nacos` with version 3 of the API, logins, TLS, and disagreements during
//! `--follow`. A second node acts as Nacos.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use diwan_testkit::{KillOnDrop, Node, decode_output, eventually, free_host, raw_http_request};
use serde_json::{Value, json};

use crate::access::node::{LoginNode, PASSWORD};
use crate::migrate::{list_instances, nacos_address, nacos_request, start_ready_node};
use crate::support::diwan;

/// Metadata with which an ephemeral instance needs no heartbeats.
const NO_EXPIRY: &str =
    "metadata=preserved.heart.beat.timeout=900000,preserved.ip.delete.timeout=900000";
/// The parameters of a cluster without a health check.
const NO_CHECK: &str = "clusterName=DEFAULT&checkPort=80&useInstancePort4Check=true&healthChecker=%7B%22type%22:%22NONE%22%7D";

/// Forwards one request as Nacos 3.2 would respond to it: only version 3 exists, and a list of
/// configurations has no content.
fn forward_version_3(mut stream: &TcpStream, upstream: &str) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let request = head.first()?.strip_suffix(" HTTP/1.1")?;

    let (lengths, headers): (Vec<_>, Vec<_>) = head[1..]
        .iter()
        .partition(|line| line.starts_with("content-length"));
    let length = lengths
        .first()
        .map_or(Some(0), |line| line.split(' ').nth(1)?.parse().ok())?;
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body).ok()?;

    let headers = String::from_iter(headers.iter().map(|line| format!("{line}\r\n")));
    let (status, mut response) = if request.contains(" /nacos/v3/") {
        raw_http_request(upstream, request, &headers, &body)?
    } else {
        (404, "No endpoint".to_owned())
    };
    if request.contains("/cs/config/list") {
        response = response.replace("\"content\":", "\"unlisted\":");
    }
    write!(
        stream,
        "HTTP/1.1 {status} Status\r\nConnection: close\r\n\r\n{response}"
    )
    .ok()
}

/// Returns the address of a proxy that serves only version 3 of a node's API.
fn serve_version_3(node: &Node) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let upstream = nacos_address(node);

    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let upstream = upstream.clone();
            std::thread::spawn(move || forward_version_3(&stream, &upstream));
        }
    });
    address
}

fn run_migration(from: &str, to: &str, options: &[&str]) -> (i32, String) {
    let mut command = diwan();
    command.args(["migrate", "nacos", "--from", from, "--to", to]);
    let (code, out, err) = decode_output(command.args(options).output().unwrap());
    (code, out + &err)
}

struct Follower {
    _process: KillOnDrop,
    output: PathBuf,
}

impl Follower {
    fn start(root: &Path, from: &str, to: &str) -> Self {
        let output = root.join("output");
        let mut command = diwan();
        command.args([
            "migrate",
            "nacos",
            "--from",
            from,
            "--to",
            to,
            "--follow",
            "--interval",
            "50ms",
        ]);
        command.stdout(fs::File::create(&output).unwrap());

        let follower = Self {
            _process: KillOnDrop(command.spawn().unwrap()),
            output,
        };
        follower.wait_for("Following", 1);
        follower
    }

    #[track_caller]
    fn wait_for(&self, text: &str, count: usize) {
        eventually(text, || {
            fs::read_to_string(&self.output)
                .unwrap()
                .matches(text)
                .count()
                >= count
        });
    }
}

fn first_instance(node: &Node, service: &str) -> Value {
    list_instances(node, service)
        .into_iter()
        .next()
        .unwrap_or_default()
}

/// Registers a persistent instance whose cluster has no health check.
fn register_unchecked(node: &Node, service: &str, instance: &str) {
    nacos_request(node, &format!("POST ns/service?serviceName={service}"));
    assert_eq!(
        nacos_request(
            node,
            &format!("PUT ns/cluster?serviceName={service}&{NO_CHECK}")
        ),
        "ok"
    );
    assert_eq!(nacos_request(node, &format!("POST {instance}")), "ok");
    eventually("the instance", || {
        first_instance(node, service)["healthy"] == true
    });
}

/// Changes instances on both nodes during `--follow`, which reaches each node at `address`.
fn check_disagreements(address: fn(&Node) -> String) {
    let root = tempfile::tempdir().unwrap();
    let source = start_ready_node(&root);
    let target = start_ready_node(&root);
    let from = address(&source);
    let to = address(&target);

    let database = "serviceName=db&ip=%5B::1%5D&port=3306&ephemeral=false";
    let cache = "ns/instance?serviceName=cache&ip=127.0.0.5&port=6379&ephemeral=false";
    let orders = format!("ns/instance?serviceName=orders&ip=127.0.0.5&port=1&{NO_EXPIRY}");
    register_unchecked(&source, "db", &format!("ns/instance?{database}"));
    register_unchecked(&target, "cache", cache);
    nacos_request(&target, &format!("POST {orders}"));
    let follower = Follower::start(root.path(), &from, &to);

    // An address in brackets is copied once, and its health follows the source.
    follower.wait_for("The target has everything", 1);
    assert_eq!(first_instance(&target, "db")["ip"], "[::1]");
    for is_healthy in [false, true] {
        nacos_request(
            &source,
            &format!("PUT ns/health/instance?{database}&healthy={is_healthy}"),
        );
        eventually("the health", || {
            first_instance(&target, "db")["healthy"] == is_healthy
        });
    }

    // A disabled mirror is reported each time. Copying a new instance ends a whole round.
    follower.wait_for("orders 127.0.0.5:1: created", 1);
    let mirror = "PUT ns/instance?serviceName=orders&ip=127.0.0.5&port=1";
    for count in 1..=2 {
        nacos_request(&source, &format!("{mirror}&enabled=false"));
        follower.wait_for("orders 127.0.0.5:1: warning: it is disabled", count);
        nacos_request(&source, &format!("{mirror}&enabled=true"));
        eventually("the edit", || {
            first_instance(&source, "orders")["enabled"] == true
        });

        for port in [2 * count, 2 * count + 1] {
            nacos_request(
                &source,
                &format!(
                    "POST ns/instance?serviceName=marker&ip=127.0.0.5&port={port}&{NO_EXPIRY}"
                ),
            );
            follower.wait_for(&format!("marker 127.0.0.5:{port}: created"), 1);
        }
    }

    // A changed health check is reported.
    nacos_request(
        &source,
        &format!(
            "PUT ns/cluster?serviceName=db&{}",
            NO_CHECK.replace("NONE", "TCP")
        ),
    );
    follower.wait_for(
        "its health check is TCP on the source, and NONE on the target",
        1,
    );

    // The mirror of a persistent instance is persistent, and a later run removes it.
    follower.wait_for("cache 127.0.0.5:6379: created", 1);
    assert_eq!(first_instance(&source, "cache")["ephemeral"], false);
    drop(follower);
    nacos_request(&target, &format!("DELETE {cache}"));
    let follower = Follower::start(root.path(), &from, &to);
    follower.wait_for("cache 127.0.0.5:6379: deleted", 1);
    eventually("the removal", || {
        list_instances(&source, "cache").is_empty()
    });
}

#[test]
fn following_resolves_or_reports_each_disagreement() {
    check_disagreements(nacos_address);
}

#[test]
fn following_works_with_version_3_alone() {
    check_disagreements(serve_version_3);
}

#[test]
fn configurations_are_copied_with_version_3_alone() {
    let root = tempfile::tempdir().unwrap();
    let source = start_ready_node(&root);
    let target = start_ready_node(&root);
    let from = serve_version_3(&source);
    let to = serve_version_3(&target);

    let config = "cs/configs?tenant=prod&group=g&dataId=a";
    nacos_request(
        &source,
        "POST console/namespaces?customNamespaceId=prod&namespaceName=Live",
    );
    nacos_request(&source, "POST cs/configs?group=g&dataId=shared&content=1");
    nacos_request(
        &source,
        &format!("POST {config}&content=1&type=yaml&appName=shop&desc=why&config_tags=x"),
    );
    let beta = format!("POST /nacos/v1/{config}&content=2");
    raw_http_request(
        &nacos_address(&source),
        &beta,
        "Host: node\r\nbetaIps: 127.0.0.9\r\n",
        "",
    );

    for expected in ["Made 4 changes", "Made 0 changes"] {
        let (code, output) = run_migration(&from, &to, &[]);
        assert!(code == 0 && output.contains(expected), "{output}");
    }
    let details: Value =
        serde_json::from_str(&nacos_request(&target, &format!("GET {config}&show=all"))).unwrap();
    let fields = ["content", "type", "appName", "desc", "configTags"].map(|field| &details[field]);
    assert_eq!(fields, ["1", "yaml", "shop", "why", "x"]);
    assert!(nacos_request(&target, &format!("GET {config}&beta=true")).contains("127.0.0.9"));

    let follower = Follower::start(root.path(), &from, &to);
    nacos_request(&source, &format!("DELETE {config}&beta=true"));
    nacos_request(&source, &format!("DELETE {config}"));
    follower.wait_for("config prod/g/a: deleted", 1);
    follower.wait_for("beta prod/g/a: deleted", 1);
}

#[test]
fn a_private_authority_is_trusted_and_a_dry_run_predicts_a_missing_permission() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name).to_str().unwrap().to_owned();
    fs::write(path("password"), PASSWORD).unwrap();

    let host = free_host();
    let mut certificate = diwan();
    certificate.args(["cert", "dev", &host, "--dir", &path("tls")]);
    assert_eq!(decode_output(certificate.output().unwrap()).0, 0);
    let files = path(&format!("tls/{host}"));
    let settings = format!(
        "config.login = true\nsecurity = {{ certificate = '{files}.pem', key = '{files}.key' }}"
    );
    let source = LoginNode::spawn(root.path(), &host, &settings, &[]);
    source.wait_for_ready();
    source.add_user("root", json!({ "role": "admin" }), &[]);
    source.publish("dev/g/a", "1");
    source.publish("prod/g/a", "1");

    let target = LoginNode::start(root.path(), "config.login = true", &[]);
    target.add_user("ann", json!({ "role": "viewer" }), &["public", "dev"]);

    let password = path("password");
    let logins = [
        "--from-user",
        "root",
        "--from-password-file",
        &password,
        "--to-user",
        "ann",
        "--to-password-file",
        &password,
    ];
    let to = nacos_address(&target.server);
    let secure = format!("https://{}/nacos", nacos_address(&source.server));
    let authority = path("tls/ca.pem");
    let rejection = "config prod/g/a: not copied: authorization failed";

    for (from, options, code, text) in [
        (&secure, &["--dry-run"][..], 1, "no response from"),
        (
            &secure,
            &["--from-ca", &authority, "--dry-run"],
            0,
            rejection,
        ),
        (&secure, &["--from-ca", &authority], 1, rejection),
        (
            &serve_version_3(&source.server),
            &[],
            1,
            "user root: left out",
        ),
    ] {
        let result = run_migration(from, &to, &[&logins, options].concat());
        assert!(
            result.0 == code && result.1.contains(text),
            "{options:?}: {result:?}"
        );
    }
    assert_eq!(target.server.cli_ok(&["config", "get", "dev/g/a"]), "1");
}

//! Lanes at a managed proxy: entry rules, marks, the choice of hosts and the traffic reports.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use diwan::config::{Instance, Registration};
use diwan::rpc::registry::{Announcement, DubboOptions, DubboRegistry, Levels};
use diwan::rpc::{Context, Server};
use diwan_testkit::{Node, eventually, eventually_value, free_host, raw_http_request};
use ring::hmac;
use serde_json::{Value, json};

use crate::mesh_managed::{
    connect_to, gateway_file, publish_file, start_proxy, transcoder_filters, wait_for_body,
};
use crate::support::start_on_host;

const TESTER: &str = "x-user: ann\r\n";
const OWN_MARK: &str = "X-Diwan-Lane: blue\r\n";

/// Registers an HTTP server of `orders` that responds with its version and the request's marks. It
/// stops at a connection without a request, and stays registered.
fn start_http_instance(node: &Node, version: &'static str) -> (u16, Registration) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            if head.is_empty() {
                return;
            }

            let head = head.join("\n").to_lowercase();
            let marks = head
                .lines()
                .filter_map(|it| it.strip_prefix("x-diwan-lane:"));
            let body = version.to_owned() + &String::from_iter(marks);
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            let _ = write!(stream, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n{body}");
        }
    });

    let labels = ["version", "diwan.instance"].map(|key| (key.into(), Some(version.into())));
    let instance = Instance {
        ip: "127.0.0.1".to_owned(),
        port,
        metadata: labels.into(),
        ..Instance::default()
    };
    (port, connect_to(node, "").register("orders", instance))
}

fn stop_http_instance(port: u16) {
    eventually("the server to stop", || {
        TcpStream::connect(("127.0.0.1", port)).is_err()
    });
}

fn lane_definition(source: &str, name: &str, is_strict: bool) -> String {
    let entry = json!({ "source": source, "name": name, "values": ["ann"] });
    json!({ "name": "blue", "members": ["version=v2"], "entry": entry, "is_strict": is_strict })
        .to_string()
}

fn token_header(secret: &str) -> String {
    let parts = [r#"{"alg":"HS256"}"#, r#"{"sub":"ann"}"#];
    let message = parts.map(|part| BASE64.encode(part)).join(".");
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let signature = BASE64.encode(hmac::sign(&key, message.as_bytes()));
    format!("authorization: Bearer {message}.{signature}\r\n")
}

/// Returns a filter that admits all requests, and verifies the tokens signed with `secret`.
fn optional_jwt_filters() -> Value {
    let keys = json!({ "keys": [{ "kty": "oct", "k": BASE64.encode("secret") }] });
    let providers = json!({ "p": { "local_jwks": { "inline_string": keys.to_string() } } });
    let rule = json!({ "match": { "prefix": "/" }, "requires": { "allow_missing_or_failed": {} } });
    json!([{ "type": "jwt_authn", "config": { "providers": providers, "rules": [rule] } }])
}

fn send_get_request(address: &str, headers: &str) -> (u16, String) {
    raw_http_request(address, "GET /orders?n=1", headers, "").unwrap_or_default()
}

/// Waits for the response `expected`, and checks that the next requests all have it.
#[track_caller]
fn settles_on(address: &str, headers: &str, expected: &str) {
    let expected = (200, expected.to_owned());
    eventually_value(
        || send_get_request(address, headers),
        |reply| *reply == expected,
    );
    for _ in 0..10 {
        assert_eq!(send_get_request(address, headers), expected, "{headers}");
    }
}

#[test]
fn only_marked_requests_reach_a_lane_and_they_fall_back_to_the_base() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let mut node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();

    let [edge, inner, admin] = [2045, 2046, 2047].map(|port| format!("{}:{port}", node.host));
    let cluster = json!({ "name": "orders", "type": "REGISTRY", "service": "orders" });
    let mut file = gateway_file(&edge, "up", &[cluster], optional_jwt_filters());
    file["admin"] =
        json!({ "address": { "socket_address": { "address": node.host, "port_value": 2047 } } });
    let listeners = file["servers"][0]["listeners"].as_array_mut().unwrap();
    listeners.push(listeners[0].clone());
    listeners[1]["address"] = json!(inner);
    listeners[1]["trust_lane_header"] = json!(true);
    publish_file(&node, root, &file, &[]);

    // A caller's own mark is removed even while there is no lane.
    let (base_port, _base) = start_http_instance(&node, "v1");
    let mut proxy = start_proxy(&node, root, "a", &[]);
    settles_on(&edge, OWN_MARK, "v1");

    node.wait_for_ok("POST /lanes", &lane_definition("claim", "sub", false));
    let (member_port, _member) = start_http_instance(&node, "v2");
    settles_on(&edge, &token_header("secret"), "v2 blue");
    for headers in ["", OWN_MARK, &token_header("wrong")] {
        assert_eq!(
            [
                send_get_request(&edge, headers).1,
                send_get_request(&edge, headers).1
            ],
            ["v1"; 2]
        );
    }

    node.wait_for_ok("PUT /lanes/blue", &lane_definition("cookie", "user", false));
    settles_on(&edge, "cookie: a=b; user=ann\r\n", "v2 blue");
    node.wait_for_ok(
        "PUT /lanes/blue",
        &lane_definition("header", "x-user", false),
    );
    settles_on(&edge, TESTER, "v2 blue");

    // A trusting listener follows the mark instead of the entry rule.
    settles_on(&inner, OWN_MARK, "v2 blue");
    settles_on(&inner, TESTER, "v1");

    // The member is still listed, but refuses connections.
    stop_http_instance(member_port);
    assert_eq!(send_get_request(&edge, TESTER), (200, "v1 blue".to_owned()));
    node.wait_for_ok(
        "PUT /lanes/blue",
        &lane_definition("header", "x-user", true),
    );
    eventually_value(
        || send_get_request(&edge, TESTER),
        |(status, _)| *status >= 500,
    );

    let (_, metrics) = raw_http_request(&admin, "GET /metrics", "", "").unwrap();
    for expected in [
        "mesh_lane_errors_total{lane=\"blue\"} 1\n",
        "mesh_lane_errors_total{lane=\"base\"} 0\n",
        "mesh_lane_requests_total{lane=\"base\"}",
        "mesh_lane_duration_seconds_bucket{lane=\"blue\"",
    ] {
        assert!(metrics.contains(expected), "{expected}: {metrics}");
    }
    node.wait_for_json("/lanes/blue", |status| {
        status["traffic"]["errors"] == 1
            && status["traffic"]["fallbacks"].as_u64() >= Some(1)
            && status["base_traffic"]["requests"].as_u64() >= Some(6)
    });

    // Without a node, the proxy starts with the saved lanes.
    node.kill();
    proxy.kill();
    let _proxy = start_proxy(&node, root, "a", &[]);
    wait_for_body(&edge, "GET /orders", "v1");
    assert!(send_get_request(&edge, TESTER).0 >= 500);

    // An unmarked request fails rather than entering the lane.
    node.restart();
    node.wait_for_roles();
    let _new_member = start_http_instance(&node, "v2");
    eventually_value(
        || send_get_request(&edge, TESTER),
        |(_, body)| body == "v2 blue",
    );
    stop_http_instance(base_port);
    for _ in 0..4 {
        assert!(send_get_request(&edge, "").0 >= 500);
    }
}

#[diwan::service(interface = "com.x.Shop")]
trait Shop {
    async fn who(&self, numbers: Vec<i64>) -> String;
}

struct Version(&'static str);

impl Shop for Version {
    async fn who(&self, _: Vec<i64>) -> String {
        let context = Context::current().unwrap();
        format!(
            "{} {}",
            self.0,
            context.entry("x-diwan-lane").unwrap_or("-")
        )
    }
}

#[test]
fn a_transcoded_request_has_its_mark_as_a_dubbo_attachment() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();

    let lane =
        lane_definition("header", "x-user", false).replace("version=v2", "diwan.instance=v2");
    node.wait_for_ok("POST /lanes", &lane);
    let [_base, member] = ["v1", "v2"].map(|version| {
        let options = DubboOptions {
            levels: Levels::Interface,
            ..DubboOptions::new("shop")
        };
        let registry = DubboRegistry::nacos(&connect_to(&node, ""), options).unwrap();
        let announcement = Announcement {
            attributes: [("diwan.instance".to_owned(), version.to_owned())].into(),
            ..Announcement::default()
        };

        let builder = Server::builder("127.0.0.1:0")
            .workers(1)
            .publish(ShopServer::new(Version(version)));
        builder
            .register_dubbo(&registry, announcement)
            .start()
            .unwrap()
    });

    // Listing the mark among the forwarded headers does not let a caller set it.
    let mut filters = transcoder_filters("json2dubbo");
    filters[0]["config"]["forward_headers"] = json!(["x-diwan-lane"]);
    let edge = format!("{}:2045", node.host);
    let cluster = json!({ "name": "orders", "type": "REGISTRY", "discovery": "dubbo", "service": "com.x.Shop:1.0" });
    publish_file(
        &node,
        root,
        &gateway_file(&edge, "", &[cluster], filters),
        &[],
    );
    let _proxy = start_proxy(&node, root, "a", &[]);

    settles_on(&edge, TESTER, r#""v2 blue""#);
    settles_on(&edge, OWN_MARK, r#""v1 -""#);
    drop(member);
    settles_on(&edge, TESTER, r#""v1 blue""#);
}

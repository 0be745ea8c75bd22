//! Tests of tracing. Sampled traces of calls between Rust services reach a node completely, and all
//! nodes of a cluster return the same results.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan::meter::{Format, Meter};
use diwan::rpc::client::block_on;
use diwan::rpc::{ConsumerOptions, Server, ServiceClient as _};
use diwan::trace::{Options, SpanContext, Tracer};
use diwan_testkit::{
    Node, eventually, eventually_value, free_address, raw_http_request, wait_for_listener,
    wait_timeout,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::support::{diwan, start_node_with_all_roles};

#[diwan::service(interface = "com.x.Shop")]
pub trait Shop {
    /// Buys goods for `amount`.
    async fn buy(&self, amount: i64) -> Result<i64, diwan::hessian::Throwable>;
}

#[diwan::service(interface = "com.x.Bank")]
pub trait Bank {
    /// Pays `amount`.
    async fn pay(&self, amount: i64) -> Result<i64, diwan::hessian::Throwable>;
}

struct Vault;

impl Bank for Vault {
    async fn pay(&self, amount: i64) -> Result<i64, diwan::hessian::Throwable> {
        match amount {
            13 => Err(diwan::hessian::Throwable::new("com.x.NoMoney", "no money")),
            amount => Ok(amount),
        }
    }
}

struct Seller(BankClient);

impl Shop for Seller {
    async fn buy(&self, amount: i64) -> Result<i64, diwan::hessian::Throwable> {
        // The shop hides a failed payment from its caller.
        Ok(charge(&self.0, amount).await)
    }
}

#[diwan::traced]
async fn charge(bank: &BankClient, amount: i64) -> i64 {
    diwan::trace::set("amount", amount);
    bank.pay(amount).await.unwrap_or(0)
}

/// Starts a node with only the trace store. Returns the node and its OTLP address.
fn start_trace_node(root: &Path, id: &str, peers: &str) -> (Node, String) {
    let config = root.join(format!("{id}.toml"));
    let [grpc, http, zipkin, jaeger, lookout] = std::array::from_fn(|_| free_address());
    let text = format!(
        "[observe]\notlp_grpc = '{grpc}'\notlp_http = '{http}'\nzipkin = '{zipkin}'\njaeger = '{jaeger}'\nlookout = '{lookout}'\n"
    );
    fs::write(&config, text).unwrap();

    let arguments = [
        "--no-registry",
        "--no-tx",
        "--no-saga",
        "--no-config",
        "--no-job",
        "--no-quota",
        "--no-mq",
        "--peers",
        peers,
        "--config",
        config.to_str().unwrap(),
    ];
    (start_node_with_all_roles(root, id, &arguments), http)
}

/// Sends a span of `trace` and returns true if the node accepted it.
pub fn send_span(otlp: &str, trace: &str) -> bool {
    let span = json!({ "traceId": trace, "spanId": "0000000000000001", "name": "pay", "kind": 2,
        "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000000000100" });
    let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] }).to_string();
    let headers = "Host: a\r\nContent-Type: application/json\r\n";
    let response = raw_http_request(otlp, "POST /v1/traces", headers, &body);
    response.is_some_and(|(code, _)| code == 200)
}

/// Repeats a command until its output satisfies `wanted`. Roles start shortly after their node, and
/// spans arrive shortly after their calls.
#[track_caller]
fn wait_for_output(node: &Node, arguments: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("matching output of {arguments:?}"), || {
        let (code, stdout, stderr) = node.cli(arguments);
        let found: Value = serde_json::from_str(&stdout).unwrap_or_default();
        wanted(&found)
            .then_some(found)
            .ok_or((code, stdout, stderr))
    })
}

#[test]
fn failed_call_is_sampled_with_its_whole_trace() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (node, http) = start_trace_node(root.path(), &id, &id);
    node.wait_for_ready();

    let mut options = Options::new(http, "bank-of-x");
    options.keep_one_in = 0;
    options.wait = wait_timeout();
    Tracer::global().connect(options.clone()).unwrap();
    assert!(Tracer::global().connect(options).is_err());

    let bank = Server::builder("127.0.0.1:0")
        .publish(BankServer::new(Vault))
        .start()
        .unwrap();
    let client = |addr| format!("bolt://{addr}");
    let seller = BankClient::direct(&client(bank.local_addr()), ConsumerOptions::default());
    let shop = Server::builder("127.0.0.1:0")
        .publish(ShopServer::new(Seller(seller.unwrap())))
        .start()
        .unwrap();
    let shop = ShopClient::direct(&client(shop.local_addr()), ConsumerOptions::default()).unwrap();

    for amount in 1..=50 {
        let paid = block_on(shop.buy(amount)).unwrap();
        assert_eq!(paid, if amount == 13 { 0 } else { amount });
    }

    let found = wait_for_output(&node, &["trace", "find", "--error", "--json"], |found| {
        found[0]["spans"] == 5
    });
    assert_eq!(
        (found.as_array().unwrap().len(), &found[0]["errors"]),
        (1, &Value::from(2))
    );
    let trace = found[0]["trace"].as_str().unwrap();

    for (slow, is_found) in [
        ("--slow=1us", true),
        ("--slow 1us", true),
        ("--slow=1h", false),
    ] {
        let words: Vec<&str> = ["trace", "find"]
            .into_iter()
            .chain(slow.split(' '))
            .collect();
        let (code, found, _) = node.cli(&words);
        assert_eq!((code, found.contains(trace)), (0, is_found), "{slow}");
    }

    let tail = ["trace", "tail", "--error", "--admin", &node.admin];
    let mut tail = diwan().args(tail).stdout(Stdio::piped()).spawn().unwrap();
    let first = BufReader::new(tail.stdout.take().unwrap()).lines().next();
    tail.kill().unwrap();
    tail.wait().unwrap();
    assert!(first.unwrap().unwrap().contains(trace));

    let (code, drawn, _) = node.cli(&["trace", "show", trace]);
    let names: Vec<&str> = drawn
        .lines()
        .skip(1)
        .filter_map(|line| line.split_once("s "))
        .map(|(_, name)| name)
        .collect();
    let expected = [
        "bank-of-x buy",
        "  bank-of-x buy",
        "    bank-of-x charge",
        "      ERROR bank-of-x pay: failed",
        "        ERROR bank-of-x pay: com.x.NoMoney: no money",
    ];
    assert_eq!((code, names), (0, expected.to_vec()), "{drawn}");

    let (_, all, _) = node.cli(&["trace", "find", "amount = 13", "--json"]);
    assert_eq!(serde_json::from_str::<Value>(&all).unwrap(), found);
    // A span is counted as sent once the node has responded.
    eventually_value(|| Tracer::global().counts(), |counts| counts.sent == 5);

    // Calls are counted even if their spans are not kept. Each purchase counts as one root call and
    // two server calls.
    let services = wait_for_output(&node, &["top", "--once", "--json"], |services| {
        services[0]["calls"] == 150
    });
    assert_eq!(
        (&services[0]["service"], &services[0]["errors"]),
        (&json!("bank-of-x"), &json!(1))
    );
    let (_, drawn, _) = node.cli(&["top", "--once"]);
    assert!(drawn.contains("bank-of-x"), "{drawn}");

    let metrics = Meter::global().text(Format::OpenMetrics, &[]);
    let labels = "{service=\"com.x.Bank:1.0\",method=\"pay\",protocol=\"bolt\"";
    let caller = "caller_app=\"bank-of-x\"";
    let target = "target_app=\"\",invoke_type=\"sync\"";
    for line in [
        format!("rpc_provider_service_stats_total_time_seconds_count{labels},{caller}}} 50\n"),
        format!("rpc_consumer_service_stats_fail_count_total{labels},{target}}} 1\n"),
        format!("# {{trace_id=\"{trace}\"}} "),
    ] {
        assert!(metrics.contains(&line), "{line}{metrics}");
    }

    // A trace that was not sampled is still in the application's buffer, and the node fetches it
    // from there.
    let context = std::sync::Arc::new(SpanContext::root(1));
    let other = diwan::trace::within(&context, || block_on(shop.buy(7)).unwrap());
    assert_eq!(other, 7);
    let id: String = context
        .trace_bytes()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let shown = wait_for_output(&node, &["trace", "show", &id, "--json"], |shown| {
        shown["spans"]
            .as_array()
            .is_some_and(|spans| spans.len() == 5)
    });
    assert_eq!(shown["errors"], 0);
}

/// Starts a proxy whose only upstream host is unreachable. Returns the process and its address. The
/// proxy exits when its standard input closes.
fn start_proxy_without_upstream(
    root: &Path,
    protocol: &str,
    matches: &Value,
    otlp: &str,
) -> (Child, String) {
    let [listen, unreachable] = std::array::from_fn(|_| free_address());
    let proxy = json!({ "type": "proxy", "config": { "downstream_protocol": protocol, "router_config_name": "all" } });
    let route = json!({ "match": matches, "route": { "cluster_name": "bank" } });
    let config = json!({
        "servers": [{
            "listeners": [{ "name": "in", "address": listen, "bind_port": true, "filter_chains": [{ "filters": [proxy] }] }],
            "routers": [{ "router_config_name": "all", "virtual_hosts": [{ "name": "any", "domains": ["*"], "routers": [route] }] }],
        }],
        "cluster_manager": { "clusters": [{ "name": "bank", "type": "SIMPLE", "hosts": [{ "address": unreachable }] }] },
    });

    let file = root.join("mosn.json");
    fs::write(&file, config.to_string()).unwrap();
    let mut mesh = diwan();
    mesh.args(["mesh", "--lifeline", "--config"]).arg(file);
    mesh.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{otlp}"));
    let mesh = mesh.stdin(Stdio::piped()).spawn().unwrap();
    wait_for_listener(&listen);
    (mesh, listen)
}

#[test]
fn one_way_call_that_the_proxy_cannot_forward_is_traced() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (node, otlp) = start_trace_node(root.path(), &id, &id);
    node.wait_for_ready();
    let any = json!({ "headers": [{ "name": "service", "value": ".*" }] });
    let (mut mesh, listen) = start_proxy_without_upstream(root.path(), "bolt", &any, &otlp);

    let trace = "ef".repeat(16);
    let parent = format!("00-{trace}-{}-01", "cd".repeat(8));
    let counted = |text: &str| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    let headers = ["service", "com.x.Bank:1.0", "traceparent", &parent]
        .map(counted)
        .concat();
    // A Bolt v1 one-way request with ID 1 in Hessian, without a timeout, a class or content.
    let head = [
        1,
        2,
        0,
        1,
        1,
        0,
        0,
        0,
        1,
        1,
        0,
        0,
        0,
        0,
        0,
        0,
        0,
        headers.len() as u8,
        0,
        0,
        0,
        0,
    ];

    let mut caller = TcpStream::connect(listen).unwrap();
    caller.write_all(&[&head, &headers[..]].concat()).unwrap();
    let shown = wait_for_output(
        &node,
        &["trace", "show", &trace, "--json"],
        Value::is_object,
    );
    let message = shown["spans"][0]["message"].as_str().unwrap_or_default();
    assert!(message.contains("com.x.Bank"), "{shown}");
    drop(caller);
    assert!(mesh.wait().unwrap().success());
}

#[test]
fn proxy_exports_its_last_failures_before_it_exits() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (node, otlp) = start_trace_node(root.path(), &id, &id);
    node.wait_for_ready();
    let any = json!({ "prefix": "/" });
    let (mut mesh, listen) = start_proxy_without_upstream(root.path(), "Http1", &any, &otlp);

    let trace = "ab".repeat(16);
    let headers = format!(
        "Host: a\r\ntraceparent: 00-{trace}-{}-01\r\n",
        "cd".repeat(8)
    );
    for _ in 0..2 {
        assert_eq!(
            raw_http_request(&listen, "GET /pay", &headers, "")
                .unwrap()
                .0,
            502
        );
    }

    // `wait` closes the proxy's standard input, which stops it.
    assert!(mesh.wait().unwrap().success());
    let shown = wait_for_output(
        &node,
        &["trace", "show", &trace, "--json"],
        Value::is_object,
    );

    let [first, second] = &shown["spans"].as_array().unwrap()[..] else {
        panic!("{shown}");
    };
    assert_ne!(first["span"], second["span"]);
    assert_eq!(first["attributes"]["url.path"], "/pay");
    assert_eq!(first["attributes"]["http.response.status_code"], 502);
    assert!(
        first["message"].as_str().unwrap().contains("bank"),
        "{first}"
    );
}

#[test]
fn a_trace_of_100_000_spans_is_drawn() {
    const SPANS: usize = 100_000;
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (node, otlp) = start_trace_node(root.path(), &id, &id);
    let trace = format!("{:032x}", 7);
    eventually("an accepted span", || send_span(&otlp, &trace));

    for first in (2..=SPANS).step_by(10_000) {
        let span = |number: usize| {
            format!(
                r#"{{"traceId":"{trace}","spanId":"{number:016x}","parentSpanId":"{:016x}","name":"step","startTimeUnixNano":"{}","endTimeUnixNano":"{}"}}"#,
                number / 10 + 1,
                1_700_000_000_000_000_000 + number,
                1_700_000_000_000_100_000 + number
            )
        };
        let last = (first + 10_000).min(SPANS + 1);
        let spans = (first..last).map(span).collect::<Vec<_>>().join(",");
        let body = format!(r#"{{"resourceSpans":[{{"scopeSpans":[{{"spans":[{spans}]}}]}}]}}"#);
        let headers = "Host: a\r\nContent-Type: application/json\r\n";
        let (code, response) = raw_http_request(&otlp, "POST /v1/traces", headers, &body).unwrap();
        assert_eq!(code, 200, "{response}");
    }

    let (code, drawn, stderr) = node.cli(&["trace", "show", &trace]);
    assert_eq!((code, drawn.lines().count()), (0, SPANS + 1), "{stderr}");
}

#[test]
fn any_node_returns_the_traces_of_all_nodes() {
    let root = tempfile::tempdir().unwrap();
    let ids: [String; 3] = std::array::from_fn(|_| free_address());
    let peers = ids.join(",");
    let mut nodes: Vec<(Node, String)> = ids
        .iter()
        .map(|id| start_trace_node(root.path(), id, &peers))
        .collect();
    nodes.iter().for_each(|(node, _)| node.wait_for_groups());

    for (index, (_, otlp)) in nodes.iter().enumerate() {
        let trace = format!("{:032x}", index + 1);
        eventually("an accepted span", || send_span(otlp, &trace));
    }

    for (node, _) in &nodes {
        wait_for_output(node, &["trace", "find", "--json"], |found| {
            found.as_array().is_some_and(|found| found.len() == 3)
        });
    }

    let (killed, _) = &mut nodes[1];
    killed.kill();
    let (_, _, note) = eventually_value(
        || nodes[0].0.cli(&["trace", "find", "--json"]),
        |(code, stdout, _)| {
            let traces: Vec<Value> = serde_json::from_str(stdout).unwrap_or_default();
            *code == 0 && traces.len() == 2
        },
    );
    assert!(
        note.contains(&format!("some nodes did not respond: {}", ids[1])),
        "{note}"
    );
}

#[test]
fn acknowledged_spans_survive_kills() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (mut node, otlp) = start_trace_node(root.path(), &id, &id);

    let acknowledged = Mutex::new(Vec::new());
    let is_finished = AtomicBool::new(false);
    let send = |sender: u64| {
        for number in (1..).take_while(|_| !is_finished.load(Relaxed)) {
            let trace = format!("{sender:016x}{number:016x}");
            if send_span(&otlp, &trace) {
                acknowledged.lock().push(trace)
            } else {
                std::thread::sleep(Duration::from_millis(10))
            }
        }
    };

    std::thread::scope(|scope| {
        for sender in 1..=4 {
            scope.spawn(move || send(sender));
        }
        for kill in 1..=3 {
            eventually_value(|| acknowledged.lock().len(), |count| *count >= 100 * kill);
            node.kill();
            node.restart();
        }
        is_finished.store(true, Relaxed);
    });

    let acknowledged = acknowledged.into_inner();
    let first = &acknowledged[0];
    node.wait_for_ok(&format!("GET /observe/v1/traces/{first}"), "");
    let lost = acknowledged.iter().filter(|trace| {
        let (code, _) = node.http(&format!("GET /observe/v1/traces/{trace}"), "");
        code != 200
    });
    assert_eq!(lost.count(), 0, "of {}", acknowledged.len());
}

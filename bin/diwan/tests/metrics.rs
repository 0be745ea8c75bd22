//! Tests of the metrics store in whole nodes: the sources that other roles provide, its port, and
//! clusters. `service/metrics/tests` covers the API itself.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;

use diwan_testkit::{Node, eventually, free_host, raw_http_request, wait_timeout};
use serde_json::{Value, json};

use crate::support::start_on_host;

const JSON: &str = "Host: a\r\nContent-Type: application/json\r\n";

fn start_node_with_settings(root: &Path, host: &str, settings: &str, arguments: &[&str]) -> Node {
    let config = root.join(format!("{host}.toml"));
    fs::write(
        &config,
        format!("metrics.scrape_interval_ms = 500\n{settings}"),
    )
    .unwrap();
    start_on_host(
        root,
        host,
        &[&["--config", config.to_str().unwrap()], arguments].concat(),
    )
}

fn metrics_cli(server: &Node, arguments: &[&str]) -> (i32, String, String) {
    server.cli(&[&["metrics"], arguments].concat())
}

/// Repeats an instant query until its values are `expected`, and returns its last result.
#[track_caller]
fn wait_for_values(server: &Node, query: &str, expected: &[&str]) -> Value {
    eventually(&format!("{query} to be {expected:?}"), || {
        let (_, stdout, stderr) = metrics_cli(server, &["query", query, "--json"]);
        let result: Value = serde_json::from_str(&stdout).unwrap_or_default();

        match result["series"].as_array() {
            Some(series_list)
                if series_list
                    .iter()
                    .map(|series| &series["values"][0])
                    .eq(expected) =>
            {
                Ok(result)
            }
            _ => Err(stdout + &stderr),
        }
    })
}

fn post_to_port(server: &Node, port: u16, path: &str, headers: &str, body: &str) -> (u16, String) {
    raw_http_request(
        &format!("{}:{port}", server.host),
        &format!("POST {path}"),
        headers,
        body,
    )
    .unwrap()
}

/// Serves HTTP on loopback with the bodies that `respond` returns for each request.
fn serve_http(respond: impl Fn(String) -> String + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = Vec::new();
            let mut byte = [0];
            while stream.read(&mut byte).is_ok_and(|count| count == 1) {
                request.push(byte[0]);
                let text = String::from_utf8_lossy(&request).to_lowercase();
                if let Some(head) = text.strip_suffix("\r\n\r\n") {
                    let length = head
                        .lines()
                        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                    let _ = (&stream)
                        .take(length.unwrap_or(0))
                        .read_to_end(&mut request);
                    break;
                }
            }

            let body = respond(String::from_utf8_lossy(&request).into_owned());
            let _ = write!(
                stream,
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    port
}

fn otlp_gauge_body(name: &str, value: u64) -> String {
    let point = json!({ "timeUnixNano": diwan_core_clock::unix_ns().to_string(), "asInt": value });
    json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [{ "name": name, "gauge": { "dataPoints": [point] } }] }] }] }).to_string()
}

#[test]
fn every_source_of_a_node_reaches_the_store() {
    let root = tempfile::tempdir().unwrap();
    let (sender, forwarded) = mpsc::channel();
    let collector = serve_http(move |request| {
        sender
            .send(request)
            .map(|()| String::new())
            .unwrap_or_default()
    });
    let settings = format!(
        "metrics.scrape_services = ['order']\nobserve.forward = 'http://127.0.0.1:{collector}/otlp'"
    );
    let server = start_node_with_settings(root.path(), &free_host(), &settings, &[]);
    server.wait_for_roles();

    let application = serve_http(|request| match request.split_once("startTime=") {
        Some((_, rest)) => format!("{}|pay|7|2|7|0|5|0|0|0\n", &rest[..13]),
        None if request.starts_with("GET /actuator/prometheus ") => "orders_total 3\n".to_owned(),
        None => "[]".to_owned(),
    });
    let instance = format!(
        "/nacos/v1/ns/instance?serviceName=order&ip=127.0.0.1&port={application}&ephemeral=false"
    );
    assert_eq!(
        post_to_port(&server, 8848, &instance, "Host: a\r\n", "").0,
        200
    );

    assert_eq!(
        post_to_port(
            &server,
            4318,
            "/v1/metrics",
            JSON,
            &otlp_gauge_body("queue.size", 5)
        ),
        (200, "{}".to_owned())
    );
    let lookout = r#"{"tags":{"app":"shop"},"shop.orders":{"count":54}}"#;
    assert_eq!(
        post_to_port(
            &server,
            7200,
            "/datas",
            "Host: a\r\nApp: shop\r\nClient-ip: 10.0.0.7\r\n",
            lookout
        )
        .0,
        200
    );

    let now = diwan_core_clock::unix_ns();
    let trace = "5b8efff798038103d269b633813fc60c";
    let span = json!({ "traceId": trace, "spanId": "0000000000000001", "name": "checkout", "kind": 2,
        "startTimeUnixNano": now - 5_000_000, "endTimeUnixNano": now, "status": { "code": 2 } });
    let resource =
        json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
    let spans =
        json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });
    assert_eq!(
        post_to_port(&server, 4318, "/v1/traces", JSON, &spans.to_string()).0,
        200
    );

    let logs =
        r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"paid"}}]}]}]}"#;
    assert_eq!(
        post_to_port(&server, 4318, "/v1/logs", JSON, logs),
        (200, "{}".to_owned())
    );

    let heartbeat = format!("/registry/machine?app=shop&ip=127.0.0.1&port={application}&v=1.8.9");
    assert!(
        post_to_port(&server, 8719, &heartbeat, "Host: localhost\r\n", "")
            .1
            .contains("success")
    );

    wait_for_values(&server, "queue_size", &["5"]);
    wait_for_values(
        &server,
        "shop_orders_total{app='shop', instance='10.0.0.7'}",
        &["54"],
    );
    wait_for_values(
        &server,
        "max_over_time(orders_total{job='order'}[5m])",
        &["3"],
    );
    wait_for_values(
        &server,
        "diwan_service_errors_total{job='diwan', service='shop'}",
        &["1"],
    );
    wait_for_values(
        &server,
        "sum(sentinel_passed_total{app='shop', resource='pay'}) / sum(sentinel_blocked_total)",
        &["3.5"],
    );

    let exemplars = post_to_port(
        &server,
        9090,
        "/api/v1/query_exemplars?query=diwan_service_calls_seconds_bucket",
        JSON,
        "",
    )
    .1;
    assert!(exemplars.contains(trace), "{exemplars}");

    let mut expected = vec![
        ("POST /otlp/v1/traces ", "checkout"),
        ("POST /otlp/v1/logs ", logs),
    ];
    while !expected.is_empty() {
        let request = forwarded.recv_timeout(wait_timeout()).unwrap();
        expected
            .retain(|(start, content)| !(request.starts_with(start) && request.contains(content)));
    }

    let table = metrics_cli(&server, &["query", "queue_size"]).1;
    assert!(
        table.starts_with("SERIES") && table.contains("queue_size{}"),
        "{table}"
    );

    let chart = metrics_cli(&server, &["query", "queue_size", "--since", "5m"]).1;
    assert!(
        chart.contains("* queue_size{}  min 5, max 5, last 5"),
        "{chart}"
    );

    let status = metrics_cli(&server, &["status"]).1;
    assert!(
        ["lookout", "sentinel", "No sample has been dropped"]
            .iter()
            .all(|text| status.contains(text)),
        "{status}"
    );

    let (code, _, error) = metrics_cli(&server, &["query", "sum("]);
    assert!(code == 1 && error.contains("parse error"), "{error}");
}

#[test]
fn upgraded_data_directory_enables_new_defaults_only_explicitly() {
    let root = tempfile::tempdir().unwrap();
    let host = free_host();
    let explicit = format!("metrics.listen = '{host}:9090'\ntx.register = true");

    for (settings, is_on) in [("", true), ("", false), (&*explicit, true)] {
        let server = start_node_with_settings(root.path(), &host, settings, &[]);
        server.wait_for_roles();
        assert_eq!(
            post_to_port(&server, 4318, "/v1/metrics", JSON, &otlp_gauge_body("a", 1)).0,
            200
        );
        assert_eq!(
            TcpStream::connect((&*host, 9090)).is_ok(),
            is_on,
            "{settings}"
        );
        if is_on {
            server.wait_for_text("GET /registry/v1/services", "seata-server");
        } else {
            server.wait_for_log("set tx.register = true", 1);
        }

        // Earlier releases did not write this file.
        let _ = fs::remove_file(server.data.join("created-by"));
    }

    let server = start_node_with_settings(root.path(), &host, "", &["--no-metrics"]);
    server.wait_for_roles();
    assert_eq!(
        post_to_port(&server, 4318, "/v1/metrics", JSON, &otlp_gauge_body("a", 1)).0,
        404
    );
}

#[test]
fn query_warns_about_a_killed_node_and_its_samples_return() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [(); 3].map(|()| free_host());
    let peers = hosts
        .each_ref()
        .map(|host| format!("{host}:8701"))
        .join(",");
    let node =
        |host: &String| start_node_with_settings(root.path(), host, "", &["--peers", &peers]);
    let nodes = hosts.each_ref().map(node);
    nodes.iter().for_each(Node::wait_for_groups);
    let [first, _second, third] = nodes;

    wait_for_values(&first, "count(up{job='diwan'})", &["3"]);
    assert_eq!(
        post_to_port(
            &third,
            9090,
            "/api/v1/otlp/v1/metrics",
            JSON,
            &otlp_gauge_body("last", 7)
        )
        .0,
        200
    );

    drop(third);
    let warnings = wait_for_values(&first, "last", &[])["warnings"].to_string();
    assert!(
        warnings.contains(&format!("node {}:", hosts[2])),
        "{warnings}"
    );

    let _third = node(&hosts[2]);
    assert_eq!(
        wait_for_values(&first, "last", &["7"])["warnings"],
        json!([])
    );
}

//! Large queries and a flood of series on a node whose memory is capped at 512 MiB.

use std::thread;

use diwan_testkit::{Node, eventually, raw_http_request};
use diwan_wire_seata::{GlobalStatus, Message, Outcome};
use serde_json::{Value, json};

use super::start_limited;
use crate::tx::{SeataClient, xid_request};

/// Sends one gauge of a job with a series for each of `numbers`. Returns the status and the body.
fn send_series(server: &Node, job: &str, numbers: std::ops::Range<usize>) -> (u16, String) {
    let time = diwan_core_clock::unix_ns().to_string();
    let attribute = |key, value: &str| json!([{ "key": key, "value": { "stringValue": value } }]);
    let points = numbers.map(|number| {
        json!({ "timeUnixNano": time, "asInt": 1, "attributes": attribute("path", &format!("{number:02000}")) })
    });
    let metric = json!({ "name": "requests", "gauge": { "dataPoints": Value::from_iter(points) } });
    let resource = json!({ "attributes": attribute("service.name", job) });
    let body = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": [metric] }] }] });

    let headers = "Host: a\r\nContent-Type: application/json\r\n";
    let address = format!("{}:9090", server.host);
    raw_http_request(
        &address,
        "POST /api/v1/otlp/v1/metrics",
        headers,
        &body.to_string(),
    )
    .unwrap()
}

/// Returns the status and the body of the response to a request below `/api/v1/`.
fn read_api(server: &Node, route: &str) -> (u16, String) {
    let address = format!("{}:9090", server.host);
    raw_http_request(&address, &format!("GET /api/v1/{route}"), "Host: a\r\n", "").unwrap()
}

/// Sends new series of one job until the node drops them.
fn flood_with_series(server: &Node) {
    for first in (0..1_000_000).step_by(500) {
        let (status, body) = send_series(server, "search", first..first + 500);
        assert!([200, 503].contains(&status), "{status} {body}");
        if body.contains("rejectedDataPoints") {
            return;
        }
    }
    panic!("the node has accepted two gigabytes of labels");
}

#[test]
fn transactions_commit_during_eight_large_queries_and_a_flood_of_series() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(
        root.path(),
        "ulimit -d 524288 && export MIMALLOC_ARENA_RESERVE=0",
    );
    let mut client = SeataClient::connect(&format!("{}:8091", server.host));
    assert_eq!(send_series(&server, "shop", 0..900).0, 200);

    // Each result would have nine million values, which is just below the limit on values.
    let start = diwan_core_clock::unix_ms() / 1_000 + 1;
    let query = format!(
        "query_range?query=requests%7Bjob='shop'%7D&start={start}&end={}&step=0.01",
        start + 100
    );
    thread::scope(|scope| {
        let queries = [(); 8].map(|()| scope.spawn(|| read_api(&server, &query)));
        let flood = scope.spawn(|| flood_with_series(&server));

        while !flood.is_finished() || queries.iter().any(|query| !query.is_finished()) {
            let xid = client.begin("order");
            let response = client.call(&Message::GlobalCommit(xid_request(&xid)));
            assert_eq!(
                response,
                Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Committed)
            );
            thread::sleep(std::time::Duration::from_millis(50));
        }

        for query in queries {
            let (status, body) = query.join().unwrap();
            assert!(
                [422, 503].contains(&status) && body.contains("memory"),
                "{status} {body:.300}"
            );
        }
    });

    // The flood has left room for another job's new series.
    let (status, body) = send_series(&server, "shop", 900..901);
    assert!(
        status == 200 && !body.contains("rejectedDataPoints"),
        "{body}"
    );

    server.cli_ok(&["metrics", "delete", "{job='search'}", "--yes"]);
    eventually("only the series of the shop", || {
        let (_, body) = read_api(&server, "query?query=count(requests)");
        body.contains("\"901\"").then_some(()).ok_or(body)
    });
}

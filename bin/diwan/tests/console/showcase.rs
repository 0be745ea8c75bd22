//! `diwan demo --keep` has data in every system. Its live processes also serve to test the routes
//! that need a provider, an executor or a transaction client.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use diwan_testkit::{KillOnDrop, Signal, eventually_value, raw_http_request, send_signal};
use serde_json::{Value, json};

use super::field_values;
use crate::support::diwan;

struct Demo {
    /// The demo's own child processes stop when their standard input closes.
    process: KillOnDrop,
    admin: String,
}

impl Demo {
    fn send(&self, request: &str, body: &str) -> Value {
        let (_, body) =
            raw_http_request(&self.admin, request, "Host: localhost\r\n", body).expect(request);
        serde_json::from_str(&body).expect(&body)
    }

    /// Repeats a request until the response has a value at `pointer`, and returns the response.
    #[track_caller]
    fn wait_for_field(&self, path: &str, pointer: &str) -> Value {
        eventually_value(
            || self.send(&format!("GET {path}"), ""),
            |response| {
                response
                    .pointer(pointer)
                    .is_some_and(|value| !value.is_null())
            },
        )
    }
}

#[test]
fn the_kept_demo_has_data_in_every_system() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(
        root.path().join("one.csv"),
        "id,from,to,amount,currency,memo\nT1,A0001,A0700,5.00,CNY,\n",
    )
    .unwrap();

    let mut command = diwan();
    command
        .args(["demo", "--keep", "--file", "one.csv", "--data", "data"])
        .current_dir(root.path());
    let mut demo = Demo {
        process: KillOnDrop(command.stdout(Stdio::piped()).spawn().unwrap()),
        admin: String::new(),
    };

    // The demo prints the address of its console.
    let mut lines = BufReader::new(demo.process.0.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let console_address = |line: String| {
        Some(
            line.split_once("console at http://")?
                .1
                .split('/')
                .next()?
                .to_owned(),
        )
    };
    demo.admin = lines.find_map(console_address).unwrap();

    // The demo's workload must cause each kind of problem that the overview shows.
    for problem in [
        "failing_jobs",
        "lagging_groups",
        "stuck_transactions",
        "retrying_sagas",
        "unavailable_services",
        "open_breakers",
        "failing_services",
    ] {
        demo.wait_for_field("/overview", &format!("/{problem}/items/0"));
    }

    demo.wait_for_field(
        "/config/v1/items/public/DEFAULT_GROUP/order-service.yaml/watchers",
        "/watchers/7",
    );
    demo.wait_for_field("/mq/v1/groups/billing/dead", "/messages/11");
    demo.wait_for_field("/mq/v1/groups/shipping", "/clients/0/subscriptions/orders");
    demo.wait_for_field("/metrics/v1/query?query=sentinel_passed_total", "/series/0");
    demo.wait_for_field("/observe/v1/dependencies", "/dependencies/0");

    check_calls_reach_only_registered_instances(&demo);
    check_a_run_can_be_killed(&demo);
    check_links_between_objects_and_traces(&demo);
    check_each_request_of_a_checkout_has_its_own_span(&demo);

    // Ctrl-C stops the demo and its node.
    send_signal(demo.process.0.id(), Signal::INT);
    lines.for_each(drop);
    assert!(demo.process.0.wait().unwrap().success());
    assert!(raw_http_request(&demo.admin, "GET /livez", "", "").is_none());
}

fn check_calls_reach_only_registered_instances(demo: &Demo) {
    let services = demo.wait_for_field("/registry/v1/catalog?contains=Accounts", "/services/0");
    let service = services["services"][0]["service"]
        .as_str()
        .unwrap()
        .replace('#', "%23");

    let call = |query: &str, arguments: Value| {
        demo.send(
            &format!("POST /registry/v1/call?service={service}&{query}"),
            &json!({ "arguments": arguments }).to_string(),
        )
    };

    let result = call("method=view", json!(["A0042"]));
    assert!(result["value"].is_object(), "{result}");
    assert!(call("method=view(String)", json!(["nobody"]))["exception"]["message"].is_string());
    assert_eq!(call("method=none", json!([]))["args"]["field"], "method");
    assert_eq!(
        call("method=view(String)", json!([]))["args"]["field"],
        "arguments"
    );

    // The node's admin port is open, but it is not an instance of the service.
    let port = demo.admin.rsplit(':').next().unwrap();
    assert_eq!(
        call(
            &format!("method=view&ip=127.0.0.1&port={port}"),
            json!(["A0042"])
        )["reason"],
        "no_instance"
    );
    assert_eq!(
        demo.send("GET /audit?object=/registry/v1/call", "")["total"],
        5
    );
}

fn check_a_run_can_be_killed(demo: &Demo) {
    let id = &demo.send("POST /job/v1/jobs/rebuild-search-index/trigger", "")["id"];
    demo.wait_for_field(&format!("/job/v1/runs/{id}"), "/executor");
    assert!(
        demo.send(&format!("GET /job/v1/runs/{id}/log"), "")["text"]
            .as_str()
            .unwrap()
            .starts_with("started")
    );

    let killed = demo.send(&format!("POST /job/v1/runs/{id}/kill"), "");
    assert_eq!(killed["executors"][0]["answer"]["code"], 200, "{killed}");
    assert_eq!(
        demo.send(&format!("GET /job/v1/runs/{id}"), "")["state"],
        "KILLED"
    );
}

fn check_links_between_objects_and_traces(demo: &Demo) {
    let stuck = demo.wait_for_field(
        "/tx/v1/transactions?stuck=true&application=shop",
        "/transactions/0",
    );
    let xid = stuck["transactions"][0]["xid"].as_str().unwrap();

    assert_eq!(
        demo.send("GET /tx/v1/transactions?application=other", "")["total"],
        0
    );
    assert_eq!(
        field_values(
            &demo.send(&format!("GET /search?q={xid}"), "")["hits"],
            "kind"
        ),
        json!(["transaction"])
    );
    demo.wait_for_field(
        "/observe/v1/traces?operation=place-order&where=seata.xid!%3Dnone",
        "/0",
    );

    let saga = demo.wait_for_field("/saga/v1/sagas/refund-5", "/trace");
    let traces = demo.wait_for_field("/observe/v1/traces?where=saga.id%3Drefund-5", "/0");
    assert_eq!(traces[0]["trace"], saga["trace"]);
    let run = &demo.wait_for_field("/job/v1/runs?state=FAILED", "/runs/0")["runs"][0];
    let traces = demo.wait_for_field(
        &format!("/observe/v1/traces?where=job.run%3D{}", run["id"]),
        "/0",
    );
    assert_eq!(traces[0]["trace"], run["trace"]);
    demo.wait_for_field("/mq/v1/messages?key=order-60", "/messages/0/trace");
}

fn check_each_request_of_a_checkout_has_its_own_span(demo: &Demo) {
    let is_request = |span: &&Value| span["service"] == "bank-gateway" && span["kind"] == "server";
    let find_complete_trace = || {
        let traces = demo.send("GET /observe/v1/traces?operation=POST%20/checkout", "");
        traces.as_array()?.iter().find_map(|summary| {
            let id = summary["trace"].as_str()?;
            let trace = demo.send(&format!("GET /observe/v1/traces/{id}"), "");
            let requests = trace["spans"].as_array()?.iter().filter(is_request);
            let requests = Vec::from_iter(requests.cloned());
            (requests.len() == 2).then_some(requests)
        })
    };

    let requests = eventually_value(find_complete_trace, Option::is_some).unwrap();
    assert_ne!(requests[0]["span"], requests[1]["span"]);
    assert_ne!(requests[0]["parent"], requests[1]["parent"]);
}

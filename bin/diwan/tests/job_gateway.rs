//! Tests of executors behind a gateway that responds with errors.
#![allow(clippy::unwrap_used, reason = "tests")]

use serde_json::json;

use crate::job::SchedulerNode;
use crate::job_executor::serve_requests;

#[test]
fn a_run_with_xxl_rules_is_retried_unless_the_executor_behind_the_gateway_has_it() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "");
    let cases = [
        // The status and body for the first run, its log, the job's rules and the runs' states.
        (503, "<html>", "", true, &["FAILED", "RUNNING"][..]),
        (502, "<html>", "", true, &["FAILED", "RUNNING"]),
        (500, "<html>", "", true, &["FAILED", "RUNNING"]),
        (504, r#"{"code":504}"#, "", true, &["FAILED", "RUNNING"]),
        (504, "<html>", "begun", true, &["RUNNING"]),
        (503, "<html>", "", false, &["RUNNING"]),
    ];

    for (index, (status, error, log, xxl_rules, _)) in cases.into_iter().enumerate() {
        let mut is_down = true;
        let address = serve_requests(move |head, _| {
            if head.starts_with("POST /run ") && std::mem::take(&mut is_down) {
                return (status, error.to_owned());
            }
            let code = if head.starts_with("POST /idleBeat ") {
                500
            } else {
                200
            };
            (
                200,
                json!({ "code": code, "content": { "logContent": log } }).to_string(),
            )
        });

        let name = format!("case-{index}");
        server.put_group(&name, &[&address]);
        let job = json!({ "app": name, "handler": "h", "retries": 3, "xxl_rules": xxl_rules });
        server
            .node
            .wait_for_ok(&format!("PUT /job/v1/jobs/{name}"), &job.to_string());
        server.job_cli_ok(&["trigger", &name]);
    }

    for (index, (.., expected)) in cases.into_iter().enumerate() {
        server.wait_for_runs(&format!("case-{index}"), |runs| {
            let mut states = Vec::from_iter(runs.iter().map(|run| run["state"].as_str().unwrap()));
            states.sort_unstable();
            states == expected
        });
    }
}

#[test]
fn a_run_without_a_response_fails_once_its_executor_is_idle_and_has_no_log_of_it() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "");
    let cases = [("absent", "", "FAILED"), ("started", "begun", "UNKNOWN")];

    for (name, log, _) in cases {
        let address = serve_requests(move |head, _| {
            let idle = json!({ "code": 200, "content": { "logContent": log } });
            let is_run = head.starts_with("POST /run ");
            (
                200,
                if is_run {
                    "<html>".to_owned()
                } else {
                    idle.to_string()
                },
            )
        });
        server.put_group(name, &[&address]);
        let job = json!({ "app": name, "handler": "h", "xxl_rules": true });
        server
            .node
            .wait_for_ok(&format!("PUT /job/v1/jobs/{name}"), &job.to_string());
        server.job_cli_ok(&["trigger", name]);
    }

    for (name, _, expected) in cases {
        server.wait_for_runs(name, |runs| runs.iter().any(|run| run["state"] == expected));
    }
}

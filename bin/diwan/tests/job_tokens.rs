//! Tests of the tokens of applications, and of XXL-JOB 3.5's job API.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::mpsc;

use diwan_testkit::wait_timeout;
use serde_json::{Value, json};

use crate::job::{SchedulerNode, TOKEN};
use crate::job_executor::serve_requests;

fn set_token(server: &SchedulerNode, arguments: &[&str]) -> String {
    let output = server.job_cli_ok(&[&["token", "set"], arguments].concat());
    output.trim().to_owned()
}

fn script_job(group: u64) -> Value {
    json!({
        "jobGroup": group, "name": "script", "scheduleType": "FIX_RATE", "scheduleConf": "3600",
        "glueType": "GLUE_SHELL", "glueSource": "true", "alarmEmail": null,
    })
}

#[test]
fn a_token_acts_only_for_its_own_application() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "token_manages_jobs = false");
    let address = serve_requests(|_, _| (200, r#"{"code":200}"#.to_owned()));
    let group = server.put_group("bank", &[&address]);
    let bank = set_token(&server, &["bank"]);
    let shop = set_token(&server, &["shop"]);

    // Only the last of these tokens may succeed. Returns its response.
    let check = |request: &str, body: Value| {
        let [.., response] = ["unknown", TOKEN, &shop, &bank].map(|token| {
            let (status, response) = server.send_with_token(token, request, &body.to_string());
            let is_success = status == 200 && response["code"] != 500;
            assert_eq!(is_success, token == bank, "{request}: {response}");
            response
        });
        response
    };

    let added = check("POST /api/addJob", script_job(group));
    let id: u64 = added["data"].as_str().unwrap().parse().unwrap();
    let mut update = script_job(0);
    update["id"] = json!(id);
    check("POST /xxl-job-admin/api/updateJob", update);
    check("POST /api/startJob", json!({ "id": id }));
    check("POST /api/stopJob", json!({ "id": id }));
    check("POST /api/triggerJob", json!({ "id": id }));

    let runs = server.wait_for_runs("script", |runs| runs.len() == 1);
    check(
        "POST /api/callback",
        json!([{ "logId": runs[0]["id"], "handleCode": 200 }]),
    );
    let registration =
        json!({ "registryGroup": "EXECUTOR", "registryKey": "bank", "registryValue": address });
    check("POST /api/registry", registration.clone());
    check("POST /api/registryRemove", registration);

    check(
        &format!("POST /jobcode/save?id={id}&glueSource=false"),
        json!({}),
    );
    check(
        "PUT /job/v1/jobs/native",
        json!({ "app": "bank", "handler": "h" }),
    );
    check("POST /api/removeJob", json!({ "id": id }));
    for request in [
        "PUT /job/v1/tokens/shop",
        "PUT /job/v1/groups/shop",
        "GET /job/v1/tokens",
    ] {
        assert_eq!(
            server.send_with_token(&bank, request, "{}").0,
            403,
            "{request}"
        );
    }

    let audit = server
        .node
        .wait_for_text("GET /audit", &format!("/api/removeJob?id={id}"));
    assert!(audit.contains("job-token:bank"), "{audit}");
    for output in [
        audit,
        server.node.log(),
        server.job_cli_ok(&["token", "list", "--json"]),
    ] {
        assert!(!output.contains(&bank), "{output}");
    }
}

#[test]
fn an_executor_gets_the_shared_token_only_until_that_is_retired() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "");
    let (sender, received) = mpsc::channel();
    let address = serve_requests(move |head, body| {
        let token = head
            .lines()
            .find_map(|line| line.strip_prefix("xxl-job-access-token: "));
        let _ = sender.send((body["executorParams"].clone(), token.unwrap().to_owned()));
        if token == Some(TOKEN) {
            (200, r#"{"code":200}"#.to_owned())
        } else {
            (
                200,
                r#"{"code":500,"msg":"The access token is wrong."}"#.to_owned(),
            )
        }
    });
    server.put_group("bank", &[&address]);
    server.job_cli_ok(&["add", "job", "--app", "bank", "--handler", "h"]);

    let own = set_token(&server, &["bank", "--keep-old"]);
    server.job_cli_ok(&["trigger", "job"]);
    for expected in [&own, TOKEN] {
        assert_eq!(received.recv_timeout(wait_timeout()).unwrap().1, expected);
    }
    let report = server.node.cli(&["security", "check"]).1;
    assert!(report.contains("report results as bank;"), "{report}");

    server.job_cli_ok(&["token", "retire", "bank"]);
    server.job_cli_ok(&["trigger", "job", "--params", "later"]);
    server.wait_for_runs("job", |runs| {
        let is_explained = |run: &Value| run["message"].to_string().contains("token is wrong");
        runs.iter()
            .any(|run| run["state"] == "FAILED" && is_explained(run))
    });
    let later = received.try_iter().filter(|(params, _)| params == "later");
    let mut tokens = Vec::from_iter(later.map(|(_, token)| token));
    tokens.dedup();
    assert_eq!(tokens, [own]);

    let report = server.node.cli(&["security", "check"]).1;
    assert!(!report.contains("as bank"), "{report}");
    assert!(
        report.contains("job.token_manages_jobs = false"),
        "{report}"
    );
}

#[test]
fn the_shared_token_uses_the_job_api_and_invalid_input_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    let server =
        SchedulerNode::start_upgraded(root.path(), "accepted_access_token = 'a-second-token'");
    let job = script_job(server.put_group("bank", &[])).to_string();

    for (body, code) in [
        (&*job, 200),
        ("", 500),
        ("[]", 500),
        (r#"{"jobGroup":[]}"#, 500),
    ] {
        let (_, response) = server.send_with_token(TOKEN, "POST /api/addJob", body);
        assert_eq!(response["code"], code, "{body}: {response}");
    }

    let (status, _) = server.send_with_token(TOKEN, "PUT /job/v1/tokens/bank", "{}");
    assert_eq!(status, 403);

    for (app, token, status) in [
        ("bank", "long-enough", 200),
        ("shop", "long-enough", 409),
        ("shop", "short", 400),
        ("shop", "with a space", 400),
        ("shop", "a-second-token", 400),
        ("*", "for-all-applications", 400),
    ] {
        let body = json!({ "token": token }).to_string();
        let response = server
            .node
            .http(&format!("PUT /job/v1/tokens/{app}"), &body);
        assert_eq!(response.0, status, "{app} {token}");
        assert!(!response.1.contains(token), "{}", response.1);
    }
}

//! Tests of the cluster's time zone for jobs.
#![allow(clippy::unwrap_used, reason = "tests")]

use serde_json::{Value, json};

use crate::job::{SchedulerNode, TOKEN};

const CRON: &str = "0 0 2 * * ?";

/// Imports one group from `zone`, and returns the notes.
fn import(server: &SchedulerNode, query: &str, zone: &str) -> String {
    let body = json!({ "groups": [{ "id": 1, "app": "bank", "title": "bank" }], "zone": zone });
    server
        .node
        .wait_for_ok(&format!("POST /job/v1/import{query}"), &body.to_string())
}

fn zone_of(server: &SchedulerNode, job: &str) -> Value {
    server.node.get(&format!("/job/v1/jobs/{job}"))["schedule"]["zone"].take()
}

fn add_by_command(server: &SchedulerNode, job: &str) -> Value {
    server.job_cli_ok(&[
        "add",
        job,
        "--app",
        "bank",
        "--handler",
        "h",
        "--cron",
        CRON,
    ]);
    zone_of(server, job)
}

fn add_by_form(server: &SchedulerNode, job: &str) -> Value {
    let form =
        format!("jobGroup=1&jobDesc={job}&executorHandler=h&scheduleType=CRON&scheduleConf={CRON}");
    server.send_with_token(TOKEN, "POST /jobinfo/add", &form);
    zone_of(server, job)
}

#[test]
fn the_first_import_sets_the_zone_of_new_jobs_and_moves_no_other_job() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "");
    import(&server, "?dry_run=true", "Asia/Shanghai");
    assert_eq!(add_by_command(&server, "earlier"), Value::Null);

    import(&server, "", "Asia/Shanghai");
    assert_eq!(add_by_command(&server, "command"), "Asia/Shanghai");
    assert_eq!(add_by_form(&server, "form"), "Asia/Shanghai");

    // A job without a zone stays in UTC when it is saved again, and so does its export.
    assert_eq!(add_by_command(&server, "earlier"), Value::Null);
    let mut export = server.node.get("/job/v1/jobs/earlier");
    export["name"] = json!("copy");
    server
        .node
        .wait_for_ok("PUT /job/v1/jobs/copy", &export.to_string());
    assert_eq!(zone_of(&server, "copy"), Value::Null);

    assert!(import(&server, "", "Asia/Tokyo").contains("diwan job zone set"));
    assert_eq!(server.job_cli_ok(&["zone", "get"]), "Asia/Shanghai\n");

    server.job_cli_ok(&["zone", "set", "Asia/Tokyo"]);
    assert_eq!(add_by_form(&server, "later"), "Asia/Tokyo");
    assert_eq!(zone_of(&server, "form"), "Asia/Shanghai");
    assert_eq!(add_by_command(&server, "command"), "Asia/Shanghai");

    let (_, _, error) = server.job_cli(&["zone", "set", "GMT+8"]);
    assert!(error.contains("use Asia/Shanghai"), "{error}");
}

#[test]
fn the_setting_overrides_an_import_and_the_command() {
    let root = tempfile::tempdir().unwrap();
    let server = SchedulerNode::start_upgraded(root.path(), "zone = 'Europe/Berlin'");

    assert!(import(&server, "", "Asia/Shanghai").contains("job.zone"));
    let (_, _, error) = server.job_cli(&["zone", "set", "Asia/Shanghai"]);
    assert!(error.contains("job.zone"), "{error}");

    assert_eq!(add_by_command(&server, "command"), "Europe/Berlin");
    assert_eq!(add_by_form(&server, "form"), "Europe/Berlin");
}

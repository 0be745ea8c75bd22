//! Tests of scheduled jobs on real nodes.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use diwan_core_net::{ClientAuth, Pem, ServerTls};
use diwan_testkit::{
    Node, decode_output, eventually, eventually_value, free_address, raw_http_request, wait_timeout,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::job_executor::{Executor, call_executor_api, read_request, register_executor};
use crate::log_level::{CONTENT, assert_content_is_not_logged, wait_for_step};
use crate::support::{diwan, start_node, start_node_with_all_roles};

pub const TOKEN: &str = "secret";

/// A node with its own port for executors.
pub struct SchedulerNode {
    pub node: Node,
    pub admin: String,
}

impl SchedulerNode {
    fn start(root: &Path, id: &str, peers: &str) -> Self {
        Self::start_with(root, id, peers, "")
    }

    /// Starts a node with the additional `[job]` settings in `keys`.
    fn start_with(root: &Path, id: &str, peers: &str, keys: &str) -> Self {
        let admin = free_address();
        let config = root.join(format!("{id}.toml"));
        let text = format!("[job]\nlisten = \"{admin}\"\naccess_token = \"{TOKEN}\"\n{keys}");
        fs::write(&config, text).unwrap();
        let config = config.to_string_lossy();
        let off = ["--no-registry", "--no-tx", "--no-saga", "--no-config"];
        let arguments = ["--peers", peers, "--config", &config];
        let node = start_node(root, id, &[&arguments[..], &off].concat());
        Self { node, admin }
    }

    /// Starts a cluster of one node, and waits until its logs have their newest versions.
    pub fn start_upgraded(root: &Path, keys: &str) -> Self {
        let id = free_address();
        let server = Self::start_with(root, &id, &id, keys);
        server.wait_for_api();
        server.node.wait_for_upgrade();
        server
    }

    /// Sends a request with an access token to the executors' port.
    pub fn send_with_token(&self, token: &str, request: &str, body: &str) -> (u16, Value) {
        let headers = format!("Host: localhost\r\nXXL-JOB-ACCESS-TOKEN: {token}\r\n");
        let (status, body) = raw_http_request(&self.admin, request, &headers, body).unwrap();
        (status, serde_json::from_str(&body).unwrap_or_default())
    }

    /// Creates or replaces the group of an application, and returns its ID.
    pub fn put_group(&self, app: &str, addresses: &[&str]) -> u64 {
        let body = json!({ "addresses": addresses }).to_string();
        let group = self
            .node
            .wait_for_ok(&format!("PUT /job/v1/groups/{app}"), &body);
        serde_json::from_str::<Value>(&group).unwrap()["id"]
            .as_u64()
            .unwrap()
    }

    #[track_caller]
    fn wait_for_api(&self) {
        self.node.wait_for_ok("GET /job/v1/jobs", "");
    }

    pub fn job_cli(&self, arguments: &[&str]) -> (i32, String, String) {
        self.node.cli(&[&["job"], arguments].concat())
    }

    pub fn job_cli_ok(&self, arguments: &[&str]) -> String {
        let (code, out, err) = self.job_cli(arguments);
        assert_eq!(code, 0, "{arguments:?}: {out}{err}");
        out
    }

    fn fetch_runs(&self, job: &str) -> Vec<Value> {
        let (_, body) = self
            .node
            .http(&format!("GET /job/v1/runs?limit=1000&job={job}"), "");
        let response: Value = serde_json::from_str(&body).unwrap();
        response["runs"].as_array().unwrap().clone()
    }

    /// Waits until the runs of a job satisfy `wanted`.
    #[track_caller]
    pub fn wait_for_runs(&self, job: &str, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        eventually_value(|| self.fetch_runs(job), |runs| wanted(runs))
    }
}

fn is_finished(run: &Value) -> bool {
    run["state"] == "SUCCEEDED" || run["state"] == "FAILED"
}

#[test]
fn job_runs_on_schedule_and_on_manual_trigger() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let executor = Executor::start(&[&server]);

    check_registration_needs_the_token(&server);

    let first_due = check_cron_runs(&server, &executor);
    check_manual_run_of_a_paused_job(&server, &executor);
    check_retries(&server, &executor);
    check_invalid_jobs_are_rejected(&server);

    // `why` explains what happened at a given time.
    let reason = server.job_cli_ok(&["why", "interest", &first_due]);
    assert!(reason.starts_with("RAN: succeeded at http://"), "{reason}");
    let long_ago = server.job_cli_ok(&["why", "interest", "2020-01-01T00:00:00Z"]);
    assert!(long_ago.starts_with("TOO_EARLY: "), "{long_ago}");

    check_script_history(&server, root.path());
    check_export_and_executor_port(&server, root.path());

    let run = server.job_cli_ok(&["trigger", "interest", "--wait", "20000"]);
    assert!(run.contains("SUCCEEDED"), "{run}");

    server.job_cli_ok(&["delete", "interest"]);
    let (code, _, err) = server.job_cli(&["run", "interest"]);
    assert!(
        code == 1 && err.contains("job \"interest\" does not exist"),
        "{err}"
    );

    // The three failures are the attempts of the job `fails`.
    let metrics = server.node.http("GET /metrics", "").1;
    assert!(
        metrics.contains("diwan_scheduler_runs_failed_total 3\n"),
        "{metrics}"
    );
}

fn check_registration_needs_the_token(server: &SchedulerNode) {
    let registration = json!({ "registryGroup": "EXECUTOR", "registryKey": "x", "registryValue": "http://127.0.0.1:1" });
    assert_eq!(
        call_executor_api(&server.admin, "registry", "wrong", &registration),
        Some(500)
    );
    assert!(!server.job_cli_ok(&["executors"]).contains("127.0.0.1:1\n"));
}

/// Adds the job `interest`, which runs every second. Returns the due time of its first run.
fn check_cron_runs(server: &SchedulerNode, executor: &Executor) -> String {
    let add = ["add", "interest", "--app", "bank", "--handler", "interest"];
    server.job_cli_ok(&[&add[..], &["--params", "x", "--cron", "* * * * * ?"]].concat());
    let runs = server.wait_for_runs("interest", |runs| {
        runs.iter().filter(|run| is_finished(run)).count() >= 3
    });
    for pair in runs.windows(2) {
        assert_eq!(
            pair[1]["due"].as_u64(),
            pair[0]["due"].as_u64().map(|due| due + 1_000)
        );
    }

    assert_eq!(runs[0]["state"], "SUCCEEDED");
    let first_due = runs[0]["due"].to_string();
    let first = runs[0]["id"].as_u64().unwrap();
    let expected = (runs[0]["due"].as_u64().unwrap(), "x".to_owned(), 1);
    assert_eq!(executor.runs.lock()[&first], expected);
    first_due
}

/// Repeating a request ID does not start a second run. A manual run can override the job's
/// parameters.
fn check_manual_run_of_a_paused_job(server: &SchedulerNode, executor: &Executor) {
    server.job_cli_ok(&["pause", "interest"]);
    let request = ["run", "interest", "--params", "y", "--request-id", "r-1"];
    let run = server.job_cli_ok(&request);
    assert_eq!(server.job_cli_ok(&request), run);
    let run: u64 = run.trim().strip_prefix("run ").unwrap().parse().unwrap();
    let runs = server.wait_for_runs("interest", |runs| runs.iter().all(is_finished));
    assert_eq!(runs.last().unwrap()["id"], run);
    assert_eq!(executor.runs.lock()[&run].1, "y");

    // No scheduled run starts, although more than one interval passes.
    std::thread::sleep(Duration::from_millis(1_300));
    assert_eq!(
        server.fetch_runs("interest").len(),
        runs.len(),
        "it is paused"
    );
}

fn check_retries(server: &SchedulerNode, executor: &Executor) {
    // A failing run gets two more attempts, all with the same due time.
    let add = [
        "add",
        "fails",
        "--app",
        "bank",
        "--handler",
        "fail",
        "--retries",
        "2",
    ];
    server.job_cli_ok(&add);
    server.job_cli_ok(&["run", "fails"]);
    let runs = server.wait_for_runs("fails", |runs| {
        runs.len() == 3 && runs.iter().all(is_finished)
    });
    for (run, attempt) in runs.iter().zip(1..) {
        assert_eq!(
            (&run["state"], &run["attempt"]),
            (&json!("FAILED"), &json!(attempt))
        );
        assert_eq!(
            (&run["message"], &run["due"]),
            (&json!("as told"), &runs[0]["due"])
        );
    }

    // A run that a busy executor rejects is dispatched again later.
    server.job_cli_ok(&["add", "busy", "--app", "bank", "--handler", "busy"]);
    server.job_cli_ok(&["run", "busy"]);
    let runs = server.wait_for_runs("busy", |runs| runs.iter().all(is_finished));
    assert_eq!((runs.len(), &runs[0]["state"]), (1, &json!("SUCCEEDED")));
    assert_eq!(executor.runs.lock()[&runs[0]["id"].as_u64().unwrap()].2, 2);
}

fn check_invalid_jobs_are_rejected(server: &SchedulerNode) {
    let add = ["add", "x", "--app", "bank", "--handler", "x"];
    for (arguments, reason) in [
        (&["--cron", "0 0 0 30 2 ?"][..], "no due time in the future"),
        (&["--cron", "0 60 0 * * ?"], "minute `60`: is out of range"),
        (
            &["--cron", "0 0 0 * * ?", "--zone", "Mars/X"],
            "unknown time zone \"Mars/X\"",
        ),
        (&["--every", "5"], "schedule.every_ms"),
        (&["--route", "BEST"], "unknown variant `BEST`"),
    ] {
        let (code, _, err) = server.job_cli(&[&add[..], arguments].concat());
        assert!(code == 1 && err.contains(reason), "{arguments:?}: {err}");
    }
}

/// Stores two versions of a script, which must be listed newest first.
fn check_script_history(server: &SchedulerNode, root: &Path) {
    let script = root.join("report.sh");
    for text in ["echo 1", "echo 2"] {
        fs::write(&script, text).unwrap();
        let arguments = ["--script-type", "GLUE_SHELL", "--script"];
        let add = ["add", "report", "--app", "bank"];
        server.job_cli_ok(&[&add[..], &arguments, &[&*script.to_string_lossy()]].concat());
    }
    let scripts = server.job_cli_ok(&["show", "report", "--scripts"]);
    let sources = scripts.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(sources.collect::<Vec<_>>(), ["echo 2", "echo 1"]);
}

/// The JSON output can be imported again. The executors' port serves the same routes to callers
/// that have the token.
fn check_export_and_executor_port(server: &SchedulerNode, root: &Path) {
    let file = root.join("jobs.json");
    fs::write(&file, server.job_cli_ok(&["list", "--json"])).unwrap();
    server.job_cli_ok(&["put", &file.to_string_lossy()]);
    let request = |token: &str| {
        let headers = format!(
            "Host: {}\r\nAuthorization: Bearer {token}\r\n",
            server.admin
        );
        raw_http_request(&server.admin, "GET /job/v1/jobs/interest", &headers, "").unwrap()
    };

    assert_eq!(request("wrong").0, 401);
    let (status, job) = request(TOKEN);
    assert!(status == 200 && job.contains("\"version\":1"), "{job}");
}

#[test]
fn no_due_time_is_lost_or_doubled_when_the_leader_dies() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let mut servers: Vec<SchedulerNode> = ids
        .iter()
        .map(|id| SchedulerNode::start(root.path(), id, &ids.join(",")))
        .collect();

    for server in &servers {
        server.node.wait_for_groups();
        server.wait_for_api();
    }

    let executor = Executor::start(&servers.iter().collect::<Vec<_>>());
    let add = ["add", "poll", "--app", "bank", "--handler", "poll"];
    // With `FIRE_ALL`, no run is missed, however long the election takes.
    servers[0].job_cli_ok(&[&add[..], &["--every", "200", "--misfire", "FIRE_ALL"]].concat());
    servers[1].wait_for_runs("poll", |runs| runs.len() > 5);

    // Stop the leader, let the job run for a while under the new one, and pause it.
    let leader_index = servers.iter().position(|server| {
        let group = server.node.http("GET /raft/job", "").1;
        group.contains("\"role\":\"leader\"")
    });
    servers.remove(leader_index.unwrap());

    let run_count = servers[0].fetch_runs("poll").len();
    servers[0].wait_for_runs("poll", |runs| runs.len() > run_count + 15);
    servers[1].job_cli_ok(&["pause", "poll"]);
    let runs = servers[0].wait_for_runs("poll", |runs| runs.iter().all(is_finished));

    // The due times must be exactly one series with steps of 200 ms.
    let dues = runs.iter().map(|run| run["due"].as_u64().unwrap());
    let dues: BTreeSet<u64> = dues.collect();
    assert_eq!(dues.len(), runs.len(), "a due time was decided twice");
    let first = dues.first().unwrap();
    let last = dues.last().unwrap();
    assert_eq!(dues.len() as u64, (last - first) / 200 + 1, "one was lost");

    // A run that was in flight when the leader died may have been delivered twice.
    let received_runs = executor.runs.lock();
    for run in &runs {
        let (due, _, deliveries) = &received_runs[&run["id"].as_u64().unwrap()];
        assert_eq!(run["due"], *due);
        assert!((1..=2).contains(deliveries), "{run}");
    }
}

#[test]
fn the_next_leader_repeats_a_run_only_if_no_executor_log_shows_it() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mut server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let executor = Executor::start(&[&server]);

    for (job, expected_deliveries) in [("with-log", 1), ("no-log", 2)] {
        let add = ["add", job, "--app", "bank", "--handler", "hang"];
        server.job_cli_ok(&[&add[..], &["--params", job]].concat());
        let output = server.job_cli_ok(&["run", job]);
        let run_id: u64 = output.trim().strip_prefix("run ").unwrap().parse().unwrap();

        // The node is killed while it waits for the response, so it has not recorded the send.
        eventually("the first delivery", || {
            executor.runs.lock().contains_key(&run_id)
        });
        server.node.restart();
        server.wait_for_api();

        server.wait_for_runs(job, |runs| runs.iter().any(|run| run["state"] != "DECIDED"));
        let deliveries = executor.runs.lock()[&run_id].2;
        assert_eq!(deliveries, expected_deliveries, "{job}");
    }
}

#[test]
fn failed_run_is_traced_and_the_executor_gets_the_traceparent() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let [admin, grpc, http, zipkin, jaeger, lookout] = std::array::from_fn(|_| free_address());
    let text = format!(
        "[job]\nlisten = '{admin}'\naccess_token = '{TOKEN}'\n[observe]\notlp_grpc = '{grpc}'\notlp_http = '{http}'\n\
         zipkin = '{zipkin}'\njaeger = '{jaeger}'\nlookout = '{lookout}'\n"
    );
    let config = root.path().join("node.toml");
    fs::write(&config, text).unwrap();

    let off = ["--no-registry", "--no-tx", "--no-saga", "--no-config"];
    let config = config.to_string_lossy();
    let arguments = ["--no-quota", "--no-mq", "--peers", &id, "--config", &config];
    let node = start_node_with_all_roles(root.path(), &id, &[&off[..], &arguments].concat());
    let server = SchedulerNode { node, admin };
    server.wait_for_api();
    // The node traces its own calls once the trace store is ready.
    server.node.wait_for_ok("GET /observe/v1/status", "");

    let executor = Executor::start(&[&server]);
    let add = ["add", "night (1)", "--app", "bank", "--handler", "fail"];
    server.job_cli_ok(&add);
    server.job_cli_ok(&["run", "night (1)"]);

    // The failed run is a trace with one span. Its IDs are those that the executor received.
    let traces = server
        .node
        .wait_for_text("GET /observe/v1/traces?error", "night (1)");
    let traces: Value = serde_json::from_str(&traces).unwrap();
    let trace = traces[0]["trace"].as_str().unwrap();
    assert_eq!(
        (&traces[0]["service"], &traces[0]["spans"]),
        (&json!("diwan"), &json!(1))
    );

    let details = server
        .node
        .http(&format!("GET /observe/v1/traces/{trace}"), "");
    let details: Value = serde_json::from_str(&details.1).unwrap();
    let span = &details["spans"][0];
    assert_eq!(span["message"], "as told", "{details}");
    let parent = format!("00-{trace}-{}-01", span["span"].as_str().unwrap());
    assert_eq!(*executor.parents.lock(), [parent]);
}

#[test]
fn missed_runs_reach_the_executor_in_order() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mut server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let executor = Executor::start(&[&server]);
    let add = ["add", "poll", "--app", "bank", "--handler", "poll"];
    server.job_cli_ok(&[&add[..], &["--every", "100", "--misfire", "FIRE_ALL"]].concat());
    server.wait_for_runs("poll", |runs| runs.len() > 3);

    server.node.kill();
    std::thread::sleep(Duration::from_secs(4));
    server.node.restart();
    server.wait_for_api();
    server.wait_for_runs("poll", |runs| runs.len() > 60);

    server.job_cli_ok(&["pause", "poll"]);
    server.wait_for_runs("poll", |runs| runs.iter().all(is_finished));
    let order = executor.order.lock();
    assert!(order.len() > 50 && order.is_sorted(), "{order:?}");
}

#[test]
fn caught_up_runs_neither_discard_nor_kill_each_other() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    server.node.wait_for_upgrade();
    let executor = Executor::start(&[&server]);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let resume = json!({ "from": (now.as_secs() - 41 * 60) * 1_000 });
    for block in ["DISCARD_LATER", "COVER_EARLY"] {
        let job = json!({
            "app": "bank", "handler": "poll", "block": block, "paused": true,
            "schedule": { "every_ms": 600_000 },
        });
        let path = format!("/job/v1/jobs/{block}");
        server
            .node
            .wait_for_ok(&format!("PUT {path}"), &job.to_string());
        server
            .node
            .wait_for_ok(&format!("POST {path}/resume"), &resume.to_string());
        server.wait_for_runs(block, |runs| {
            runs.len() == 5 && runs.iter().all(is_finished)
        });

        // The job's own strategy applies again to the next run.
        server.job_cli_ok(&["run", block]);
        let runs = server.wait_for_runs(block, |runs| runs.len() == 6 && is_finished(&runs[5]));
        assert!(runs.iter().all(|run| run["state"] == "SUCCEEDED"));

        let strategies = std::mem::take(&mut *executor.strategies.lock());
        assert_eq!(strategies[..5], ["SERIAL_EXECUTION"; 5]);
        assert_eq!(strategies[5], block);
    }
}

#[test]
fn a_copy_of_a_job_from_xxl_job_is_retried_after_a_kill() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    server.node.wait_for_upgrade();
    Executor::start(&[&server]);

    // Create a job through the routes of XXL-JOB's console, and copy it through the CLI.
    let post_form = |route: &str, form: &str| {
        let headers = format!("Host: localhost\r\nXXL-JOB-ACCESS-TOKEN: {TOKEN}\r\n");
        let (_, body) =
            raw_http_request(&server.admin, &format!("POST {route}"), &headers, form).unwrap();
        assert!(body.contains(r#""code":200"#), "{route}: {body}");
    };
    post_form("/jobgroup/save", "appname=bank&title=Bank");
    let group = &server.node.get("/job/v1/groups")["groups"][0]["id"];
    post_form(
        &format!("/jobinfo/add?jobGroup={group}&jobDesc=settle&scheduleType=NONE"),
        "executorHandler=mute&executorFailRetryCount=1&alarmEmail=call+Ann",
    );

    let mut copy = server.node.get("/job/v1/jobs/settle");
    copy["name"] = json!("copy");
    let file = root.path().join("copy.json");
    fs::write(&file, copy.to_string()).unwrap();
    server.job_cli_ok(&["put", &file.to_string_lossy()]);

    // The copy needs XXL-JOB's rules: without them, its fields are invalid.
    copy["xxl_rules"] = json!(false);
    let (status, _) = server.node.http("PUT /job/v1/jobs/copy", &copy.to_string());
    assert_eq!(status, 400);

    // Under those rules, a killed run is retried.
    server.job_cli_ok(&["run", "copy"]);
    let runs = server.wait_for_runs("copy", |runs| {
        runs.iter().any(|run| run["state"] == "RUNNING")
    });
    post_form("/joblog/logKill", &format!("id={}", runs[0]["id"]));

    let runs = server.fetch_runs("copy");
    assert_eq!(runs[0]["state"], "KILLED");
    assert_eq!(runs[1]["attempt"], 2);
}

#[test]
fn debug_lines_have_the_id_of_a_run_but_not_its_parameters() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let executor = Executor::start(&[&server]);
    server
        .node
        .cli_ok(&["log", "level", "info,diwan_service_job=debug"]);

    server.job_cli_ok(&["add", "interest", "--app", "bank", "--handler", "interest"]);
    let run = server.job_cli_ok(&["run", "interest", "--params", CONTENT]);
    let run: u64 = run.trim().strip_prefix("run ").unwrap().parse().unwrap();

    for step in [
        "queued a run",
        "offered a run",
        "received the result",
        "a run ended",
    ] {
        wait_for_step(&server.node, step, &format!("run={run}"));
    }
    assert_eq!(executor.runs.lock()[&run].1, CONTENT);
    assert_content_is_not_logged(&server.node);
}

#[test]
fn run_becomes_unknown_when_its_executor_starts_a_later_run() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let _executor = Executor::start(&[&server]);
    let add = ["add", "mute", "--app", "bank", "--handler", "mute"];
    server.job_cli_ok(&[&add[..], &["--block", "DISCARD_LATER"]].concat());
    server.job_cli_ok(&["trigger", "mute"]);
    let first = server.wait_for_runs("mute", |runs| runs[0]["state"] == "RUNNING");

    // A skipped run reports which run was still in progress.
    server.job_cli_ok(&["trigger", "mute", "--params", "refuse"]);
    let runs = server.wait_for_runs("mute", |runs| runs[1]["state"] == "SKIPPED");
    let reason = server.job_cli_ok(&["why", "mute", &runs[1]["due"].to_string()]);
    let expected = format!(
        "was still running the job: run {} was still running: There are",
        first[0]["id"]
    );
    assert!(
        reason.starts_with("SKIPPED: http://") && reason.contains(&expected),
        "{reason}"
    );

    // Wait, because a run that is triggered within 200 ms could overtake the previous one.
    std::thread::sleep(Duration::from_secs(1));
    server.job_cli_ok(&["trigger", "mute"]);
    let runs = server.wait_for_runs("mute", |runs| runs[0]["state"] != "RUNNING");
    let states: Vec<&Value> = runs.iter().map(|run| &run["state"]).collect();
    assert_eq!(states, ["UNKNOWN", "SKIPPED", "RUNNING"], "{runs:?}");
    assert!(runs[0]["message"].as_str().unwrap().contains("later runs"));
}

#[test]
fn runs_due_during_downtime_count_as_missed() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mut server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let _executor = Executor::start(&[&server]);
    let add = ["add", "poll", "--app", "bank", "--handler", "poll"];
    server.job_cli_ok(&[&add[..], &["--every", "500"]].concat());
    server.wait_for_runs("poll", |runs| runs.len() > 3);

    server.node.kill();
    // Stay down for long enough that the runs count as missed and not only as late.
    std::thread::sleep(Duration::from_secs(7));
    server.node.restart();
    server.wait_for_api();

    server
        .node
        .wait_for_response("GET /job/v1/jobs/poll", "", |_, job| {
            let job: Value = serde_json::from_str(job).unwrap_or_default();
            job["missed"].as_u64() > Some(0)
        });
    let count = server.fetch_runs("poll").len();
    server.wait_for_runs("poll", |runs| runs.len() > count);
}

/// Starts a TLS server for alarms. Returns its URL, its certificate and a receiver of the alarms.
fn start_alarm_server() -> (String, String, mpsc::Receiver<Value>) {
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = generated.cert.pem();

    let pem = Pem {
        chain: Some(certificate.clone().into_bytes()),
        key: Some(generated.signing_key.serialize_pem().into_bytes()),
        ..Pem::default()
    };
    let tls = ServerTls::from_pem(vec![(None, pem)], ClientAuth::None).unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/alarms", listener.local_addr().unwrap());
    let (sender, alarms) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            listener.set_nonblocking(true).unwrap();
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = tls.accept(stream).await else {
                    continue;
                };
                let mut request = Vec::new();
                // The request is complete when its body is valid JSON.
                while stream.read_buf(&mut request).await.unwrap() > 0 {
                    let request = String::from_utf8_lossy(&request);
                    let body = request.split_once("\r\n\r\n").map_or("", |(_, body)| body);
                    if let Ok(alarm) = serde_json::from_str(body) {
                        assert!(request.starts_with("POST /alarms HTTP/1.1"));
                        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
                        stream.write_all(response).await.unwrap();
                        let _ = sender.send(alarm);
                        break;
                    }
                }
            }
        });
    });
    (url, certificate, alarms)
}

#[test]
fn alarms_are_sent_only_to_trusted_https_servers() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let (trusted, certificate, alarms) = start_alarm_server();
    let (untrusted, _, untrusted_alarms) = start_alarm_server();

    let ca = root.path().join("ca.pem");
    fs::write(&ca, certificate).unwrap();
    let keys = format!("ca_file = '{}'\n", ca.display());
    let server = SchedulerNode::start_with(root.path(), &id, &id, &keys);
    server.wait_for_api();
    let _executor = Executor::start(&[&server]);

    for (name, url) in [("foreign", &untrusted), ("night", &trusted)] {
        let add = ["add", name, "--app", "bank", "--handler", "fail"];
        server.job_cli_ok(&[&add[..], &["--alarm", url]].concat());
        server.job_cli_ok(&["trigger", name]);
    }

    let alarm = alarms.recv_timeout(wait_timeout()).unwrap();
    assert_eq!(
        (&alarm["job"], &alarm["alarm"], &alarm["message"]),
        (&json!("night"), &json!("FAILED"), &json!("as told"))
    );

    server
        .node
        .wait_for_response("GET /metrics", "", |_, metrics| {
            let name = "\ndiwan_scheduler_distrusted_total ";
            let count = metrics.split_once(name).map(|(_, count)| count);
            count.is_some_and(|count| !count.starts_with('0'))
        });
    assert!(untrusted_alarms.try_recv().is_err());
}

/// Starts an executor that responds to each request with `response`. If `response` is empty, it
/// never responds.
fn start_faulty_executor(admin: &str, app: &str, response: Vec<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut held_streams = Vec::new();
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            if response.is_empty() {
                held_streams.push(stream);
            } else if read_request(&stream).is_some() {
                // The node closes the connection early if the response is too long.
                let _ = stream.write_all(&response);
            }
        }
    });
    register_executor(admin, app, &address);
}

#[test]
fn invalid_executor_responses_do_not_affect_other_jobs() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = SchedulerNode::start(root.path(), &id, &id);
    server.wait_for_api();
    let _executor = Executor::start(&[&server]);

    let response = |status: &str, body: &str| {
        let length = body.len();
        format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{body}").into_bytes()
    };
    // Three executors respond with an HTML page, an oversized body and nothing at all.
    for (app, response) in [
        (
            "html",
            response("404 Not Found", "<html>no such page</html>"),
        ),
        ("huge", response("200 OK", &" ".repeat(5 << 20))),
        ("mute", Vec::new()),
    ] {
        start_faulty_executor(&server.admin, app, response);
        server.job_cli_ok(&["add", app, "--app", app, "--handler", "x"]);
        server.job_cli_ok(&["trigger", app]);
    }

    server.job_cli_ok(&["add", "good", "--app", "bank", "--handler", "x"]);
    for _ in 0..3 {
        let run = server.job_cli_ok(&["trigger", "good", "--wait", "60000"]);
        assert!(run.contains("SUCCEEDED"), "{run}");
    }

    // The HTML page fails its run. The other two runs stay open, because they may have started.
    let runs = server.wait_for_runs("html", |runs| is_finished(&runs[0]));
    let message = runs[0]["message"].as_str().unwrap();
    assert!(message.contains("HTTP 404 Not Found with a body that is not an executor response"));
    for app in ["huge", "mute"] {
        server.wait_for_runs(app, |runs| runs[0]["state"] == "RUNNING");
    }

    let invalid_body = json!("<html>");
    let code = call_executor_api(&server.admin, "callback", TOKEN, &invalid_body);
    assert_eq!(code, Some(500));

    let metrics = server.node.http("GET /metrics", "").1;
    let count = |name: &str| -> u64 {
        let name = format!("\ndiwan_scheduler_{name} ");
        let (_, rest) = metrics.split_once(&name).unwrap();
        rest.lines().next().unwrap().parse().unwrap()
    };
    assert_eq!(count("requests_refused_total"), 1);
    assert!(count("wrong_answers_total") >= 3, "{metrics}");
    assert_eq!(count("runs_skipped_total") + count("alarms_lost_total"), 0);
}

#[test]
fn an_expression_is_explained_without_a_node() {
    let next = |expression: &str| {
        let mut command = diwan();
        let after = ["--after", "2026-12-21T00:00:00Z", "--count", "2"];
        decode_output(
            command
                .args(["job", "next", expression])
                .args(after)
                .output()
                .unwrap(),
        )
    };

    let two = "2026-12-21T02:00:00Z\n2026-12-22T02:00:00Z\n";
    assert_eq!(next("0 0 2 * * ?"), (0, two.into(), String::new()));
    let (code, out, reason) = next("0 60 2 * * ?");
    assert_eq!((code, &*out), (1, ""));
    assert!(reason.contains("minute `60`"), "{reason}");
}

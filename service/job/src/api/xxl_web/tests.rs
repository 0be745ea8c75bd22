//! Tests of the routes, with a state machine that has neither a log nor executors.

use std::collections::BTreeSet;

use diwan_core_auth::{Authenticator, Login};
use diwan_storage_log::LogTime;
use diwan_storage_service_host::{Context, Options, Output, Service as _, barrier_fn, proposer_fn};

use super::*;
use crate::api::Mailer;
use crate::state::{Outcome, Scheduler};

const NOW_MS: u64 = 1_800_000_000_000;
const GROUP: &str = "appname=bank&title=Bank";
const JOB: &str = "jobGroup=1&jobDesc=settle&scheduleType=NONE&executorHandler=old";

fn entry_context(version: u32) -> Context {
    Context {
        index: 1,
        now: LogTime(NOW_MS * 1_000),
        wall: None,
        epoch: 1,
        version,
    }
}

struct TestClient {
    web: Arc<XxlWebApi>,
    cookie: &'static str,
}

impl TestClient {
    fn new(release: &str, cookie: &'static str) -> Self {
        let (state, signals) = diwan_storage_service_host::State::new(Scheduler::default(), None);
        let replica = state.clone();
        let propose = proposer_fn(move |entry, _| {
            let context = entry_context(Scheduler::version());
            let apply = |command| {
                replica
                    .lock()
                    .apply(context, command, &mut Output::default())
            };
            let results = Vec::from_iter(Scheduler::decode(&entry).into_iter().map(apply));
            std::future::ready(Ok(Scheduler::encode_responses(&results)))
        });

        let options = Options {
            state,
            signals,
            propose,
            barrier: barrier_fn(|| true),
        };

        let users = Authenticator::default();
        let jobs = Jobs::start(
            options,
            Default::default(),
            None,
            Arc::default(),
            Mailer::default(),
            Arc::default(),
        )
        .unwrap();
        let web = Arc::new(XxlWebApi {
            jobs: jobs.clone(),
            access: JobAccess {
                login: Login::for_cluster_users(&users, false),
                users,
                jobs,
            },
            host_zone: TimeZone::UTC,
            audit: Box::new(|_, _, _, _| {}),
            release: XxlRelease::parse(release).unwrap(),
        });
        Self { web, cookie }
    }

    async fn post(&self, route: &str, form: &str) -> Value {
        let request = Request::post(route)
            .header(header::HOST, "localhost")
            .header(header::COOKIE, format!("{}=token", self.cookie));
        let (head, ()) = request.body(()).unwrap().into_parts();

        let response =
            handle_web_request(State(self.web.clone()), head, form.to_owned().into()).await;
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        serde_json::from_slice(&body.unwrap()).unwrap()
    }

    async fn first_row(&self, route: &str) -> Value {
        self.post(route, "start=0").await["data"][0].take()
    }

    async fn apply(&self, command: Command) {
        self.web.jobs.submit_change(command).await.unwrap();
    }
}

/// Describes the keys of a response, such as `{data{id,title},total}`.
fn describe_keys(value: &Value) -> String {
    match value {
        Value::Array(rows) => rows.first().map(describe_keys).unwrap_or_default(),
        Value::Object(fields) => {
            let keys = BTreeSet::from_iter(fields.keys()).into_iter();
            let keys =
                Vec::from_iter(keys.map(|key| format!("{key}{}", describe_keys(&fields[key]))));
            format!("{{{}}}", keys.join(","))
        }
        _ => String::new(),
    }
}

#[tokio::test]
async fn the_responses_equal_those_of_release_2_5() {
    let table = include_str!("../../../tests/xxl_job/responses-2.5.0.tsv");
    replay_table(&TestClient::new("2.5.0", OLD_COOKIE), table).await;
}

#[tokio::test]
async fn the_responses_equal_those_of_release_3_3() {
    let table = include_str!("../../../tests/xxl_job/responses-3.3.2.tsv");
    replay_table(&TestClient::new("3.3.2", NEW_COOKIE), table).await;
}

/// Sends the requests of a table, and compares the responses with the recorded ones.
async fn replay_table(client: &TestClient, table: &str) {
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        let columns = Vec::from_iter(line.split('\t'));
        let response = client.post(columns[0], columns[1]).await;

        assert_eq!(describe_keys(&response), columns[2], "{line}");
        for expectation in &columns[3..] {
            let (pointer, expected) = expectation.split_once('=').unwrap();
            let value = response.pointer(pointer).unwrap().to_string();
            assert_eq!(value, expected, "{line}: {response}");
        }
    }
}

#[tokio::test]
async fn only_a_request_that_reveals_its_release_gets_fewer_keys() {
    const ALL: &str = "{code,content,data,msg,success}";

    for (release, cookie, route, expected) in [
        ("auto", OLD_COOKIE, "/jobinfo/remove", "{code,content,msg}"),
        ("auto", OLD_COOKIE, "/jobinfo/start", "{code,content,msg}"),
        (
            "auto",
            NEW_COOKIE,
            "/jobinfo/remove",
            "{code,content,msg,success}",
        ),
        (
            "auto",
            NEW_COOKIE,
            "/jobinfo/delete",
            "{code,data,msg,success}",
        ),
        ("auto", NEW_COOKIE, "/jobinfo/trigger", ALL),
        ("auto", OLD_COOKIE, "/jobinfo/delete", ALL),
        ("auto", "other", "/jobinfo/remove", ALL),
        ("auto", "other", "/login", "{code,content,msg}"),
        ("auto", "other", "/auth/doLogin", ALL),
        ("3.3.2", "other", "/auth/doLogin", "{code,data,msg,success}"),
        ("all", OLD_COOKIE, "/jobinfo/remove", ALL),
    ] {
        let response = TestClient::new(release, cookie).post(route, "id=1").await;
        assert_eq!(
            describe_keys(&response),
            expected,
            "{release} {cookie} {route}"
        );
    }
}

#[tokio::test]
async fn a_scheduler_that_had_jobs_before_its_upgrade_keeps_all_keys() {
    let create = Command::Create {
        name: "settle".into(),
        spec: Box::default(),
    };

    for (release, before_upgrade, expected) in [
        ("auto", create.clone(), "{code,content,data,msg,success}"),
        ("auto", Command::Tick, "{code,content,msg}"),
        ("2.5.0", create, "{code,content,msg}"),
    ] {
        let client = TestClient::new(release, OLD_COOKIE);
        let state = client.web.jobs.host.state();
        state
            .lock()
            .apply(entry_context(3), before_upgrade, &mut Output::default())
            .unwrap();
        client.apply(Command::Tick).await;

        for route in ["/login", "/jobgroup/save"] {
            assert_eq!(
                describe_keys(&client.post(route, GROUP).await),
                expected,
                "{release} {route}"
            );
        }
    }
}

#[tokio::test]
async fn a_rejected_run_keeps_its_handler_and_is_retried_after_ten_seconds() {
    let client = TestClient::new("auto", OLD_COOKIE);
    client.post("/jobgroup/save", GROUP).await;
    client
        .post("/jobinfo/add?executorFailRetryCount=1", JOB)
        .await;
    client.post("/jobinfo/trigger", "id=1").await;

    let outcome = Outcome::new(500, "no such handler".into());
    client
        .apply(Command::Refused {
            run: NOW_MS,
            executor: Some("http://a/".into()),
            outcome,
        })
        .await;
    let update = client
        .post("/jobinfo/update?id=1&executorHandler=new", JOB)
        .await;
    assert_eq!(update["code"], 200);

    let rows = &client.post("/joblog/pageList", "").await["data"];
    assert_eq!(rows[0]["triggerTime"], "2027-01-15T08:00:10.000+00:00");
    assert_eq!(rows[1]["executorHandler"], "old");
    assert_eq!(rows[1]["triggerCode"], 500);
    assert_eq!(rows[1]["handleCode"], 0);
}

#[tokio::test]
async fn a_job_is_stopped_after_its_last_due_time() {
    let client = TestClient::new("auto", OLD_COOKIE);
    client.post("/jobgroup/save", GROUP).await;
    client
        .post(
            "/jobinfo/add?scheduleType=FIX_RATE&scheduleConf=1&triggerStatus=1",
            JOB,
        )
        .await;

    assert_eq!(
        client.first_row("/jobinfo/pageList").await["triggerStatus"],
        1
    );

    // The schedule ends: its last plan has a single due time, which is decided immediately.
    let last_plan = Command::Planned {
        job: 1,
        version: 1,
        after_ms: NOW_MS,
        missed_ms: None,
        missed_count: 0,
        times: vec![NOW_MS + 1],
        is_over: true,
        now_ms: NOW_MS,
    };
    client.apply(last_plan).await;
    assert_eq!(
        client.first_row("/jobinfo/pageList").await["triggerStatus"],
        0
    );

    // A new schedule does not start the stopped job again.
    client
        .post(
            "/jobinfo/update?id=1&scheduleType=FIX_RATE&scheduleConf=2",
            JOB,
        )
        .await;
    let job = client.first_row("/jobinfo/pageList").await;
    assert_eq!(job["scheduleConf"], "2");
    assert_eq!(job["triggerStatus"], 0);
}

#[tokio::test]
async fn a_second_group_has_the_executors_of_its_application() {
    let client = TestClient::new("auto", OLD_COOKIE);
    client.post("/jobgroup/save", GROUP).await;
    client.post("/jobgroup/save", GROUP).await;
    client
        .apply(Command::Register {
            app: "bank".into(),
            address: "http://a/".into(),
        })
        .await;

    let group = client.post("/jobgroup/loadById", "id=2").await;
    assert_eq!(group["content"]["addressList"], "http://a/");
}

#[tokio::test]
async fn a_misspelled_filter_does_not_clear_all_logs() {
    let client = TestClient::new("auto", OLD_COOKIE);
    for (form, code) in [
        ("jobid=1&type=9", 500),
        ("jobGroup=0&jobId=0&type=9&tenant=a", 200),
    ] {
        assert_eq!(client.post("/joblog/clearLog", form).await["code"], code);
    }
}

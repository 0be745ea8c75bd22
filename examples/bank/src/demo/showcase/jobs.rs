//! Scheduled jobs, and a small XXL-JOB executor that pretends to run them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{APPLICATION, Addresses, Result, send_with_retries};

/// Number of runs whose logs the executor keeps.
const RUNS_KEPT: usize = 1_000;

struct Run {
    job: u64,
    lines: Vec<String>,
    is_running: bool,
}

#[derive(Clone)]
struct Executor {
    addresses: Addresses,
    runs: Arc<Mutex<BTreeMap<u64, Run>>>,
}

impl Executor {
    fn runs(&self) -> MutexGuard<'_, BTreeMap<u64, Run>> {
        self.runs.lock()
    }

    /// Appends a line to the log of a run. Returns false if the run was killed.
    fn append_log(&self, id: u64, line: String) -> bool {
        let mut runs = self.runs();
        let run = runs.get_mut(&id).filter(|run| run.is_running);
        run.map(|run| run.lines.push(line)).is_some()
    }

    async fn run(self, id: u64, handler: String) {
        let (batches, pause_ms) = if handler == "rebuildIndex" {
            (120, 1_000)
        } else {
            (3, 100)
        };

        for batch in 1..=batches {
            sleep(Duration::from_millis(pause_ms)).await;
            if !self.append_log(
                id,
                format!("{handler}: processed batch {batch} of {batches}"),
            ) {
                return;
            }
        }

        let (code, message) = match &*handler {
            "syncInventory" => (500, "the warehouse did not respond (a deliberate failure)"),
            _ => (200, "done"),
        };
        self.append_log(id, format!("{handler}: {message}"));
        self.runs()
            .entry(id)
            .and_modify(|run| run.is_running = false);

        let result = json!([{ "logId": id, "handleCode": code, "handleMsg": message }]);
        let _ = send_with_retries(
            self.addresses.jobs,
            "POST /xxl-job-admin/api/callback",
            result,
        )
        .await;
    }
}

/// Serves the XXL-JOB executor protocol for the sample jobs. Code 200 means success, and 500
/// failure.
async fn handle_request(
    State(executor): State<Executor>,
    Path(route): Path<String>,
    Json(request): Json<Value>,
) -> Json<Value> {
    let number = |key: &str| request[key].as_u64().unwrap_or(0);
    let job = number("jobId");
    let run_id = number("logId");
    let mut runs = executor.runs();
    let mut code = 200;
    let mut content = Value::Null;

    match &*route {
        "run" => {
            let lines = vec![format!(
                "started with parameters {}",
                request["executorParams"]
            )];
            runs.insert(
                run_id,
                Run {
                    job,
                    lines,
                    is_running: true,
                },
            );
            if runs.len() > RUNS_KEPT {
                runs.pop_first();
            }
            let handler = request["executorHandler"].as_str().unwrap_or_default();
            tokio::spawn(executor.clone().run(run_id, handler.to_owned()));
        }
        "kill" => runs
            .values_mut()
            .filter(|run| run.job == job)
            .for_each(|run| run.is_running = false),
        // The scheduler asks whether the job is idle.
        "idleBeat" if runs.values().any(|run| run.job == job && run.is_running) => code = 500,
        "log" => {
            let lines = runs.get(&run_id).map_or(&[][..], |run| &run.lines);
            let new_lines = lines
                .iter()
                .skip(number("fromLineNum").saturating_sub(1) as usize);
            let text: String = new_lines.map(|line| format!("{line}\n")).collect();
            content = json!({ "toLineNum": lines.len(), "logContent": text });
        }
        _ => {}
    }

    Json(json!({ "code": code, "content": content }))
}

/// Starts a mock executor, keeps it registered, and creates and triggers a job with each kind of
/// schedule.
pub(super) async fn start_sample_jobs(addresses: Addresses, tasks: &mut JoinSet<()>) -> Result {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let registration = json!({
        "registryGroup": "EXECUTOR",
        "registryKey": APPLICATION,
        "registryValue": format!("http://{}/", listener.local_addr()?),
    });

    let executor = Executor {
        addresses,
        runs: Arc::default(),
    };
    let routes = Router::new()
        .route("/{what}", post(handle_request))
        .with_state(executor);
    tasks.spawn(async move { drop(axum::serve(listener, routes).await) });

    let register = move || {
        send_with_retries(
            addresses.jobs,
            "POST /xxl-job-admin/api/registry",
            registration.clone(),
        )
    };
    register().await?;
    tasks.spawn(async move {
        loop {
            sleep(Duration::from_secs(20)).await;
            let _ = register().await;
        }
    });

    for (name, handler, schedule) in [
        (
            "close-unpaid-orders",
            "closeUnpaidOrders",
            json!({ "every_ms": 5_000 }),
        ),
        (
            "sync-inventory",
            "syncInventory",
            json!({ "cron": "0/20 * * * * ?" }),
        ),
        (
            "daily-settlement",
            "settle",
            json!({ "cron": "0 30 2 * * ?", "zone": "Asia/Shanghai" }),
        ),
        (
            "refresh-prices",
            "refreshPrices",
            json!({ "delay_ms": 30_000 }),
        ),
        ("rebuild-search-index", "rebuildIndex", json!({})),
    ] {
        let job = json!({ "app": APPLICATION, "handler": handler, "schedule": schedule });
        send_with_retries(addresses.admin, &format!("PUT /job/v1/jobs/{name}"), job).await?;
        send_with_retries(
            addresses.admin,
            &format!("POST /job/v1/jobs/{name}/trigger"),
            Value::Null,
        )
        .await?;
    }
    Ok(())
}

//! The executor's calls to the scheduler: registrations and results.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use diwan_core_http::{Request, header};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::queues::Report;

pub(crate) const TOKEN_HEADER: &str = "xxl-job-access-token";
/// A scheduler removes an executor after three missed registrations.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const REPORTS_PER_CALL: usize = 100;
const LIMITS: Limits =
    Limits::new(Duration::from_secs(10), 64 << 10).with_connect_timeout(Duration::from_secs(2));

/// The nodes of the scheduler.
pub(crate) struct Scheduler {
    /// Each node with the path below which it serves `/api`.
    nodes: Vec<(Origin, String)>,
    token: String,
    client: Client,
}

impl Scheduler {
    pub(crate) fn new(nodes: Vec<(Origin, String)>, token: String) -> Arc<Self> {
        let client = Client::default().with_reuse(ReusePolicy {
            idle_timeout: Duration::from_secs(10),
            needs_keep_alive_header: false,
        });
        Arc::new(Self {
            nodes,
            token,
            client,
        })
    }

    /// Tries the nodes in order. Returns whether one has accepted the call.
    pub(crate) async fn call(&self, method: &str, body: &impl Serialize) -> bool {
        let body = Bytes::from(serde_json::to_vec(body).unwrap_or_default());
        let mut failures = Vec::new();

        for (origin, path) in &self.nodes {
            let request = Request::post(format!("{}/api/{method}", path.trim_end_matches('/')))
                .header(TOKEN_HEADER, &self.token)
                .header(header::CONTENT_TYPE, "application/json;charset=UTF-8");
            let reason = match self
                .client
                .send(origin, request, body.clone(), LIMITS)
                .await
            {
                Ok(response) => match serde_json::from_slice::<Value>(response.body()) {
                    Ok(body) if body["code"] == 200 => return true,
                    Ok(body) => body["msg"].to_string(),
                    Err(_) => format!("HTTP {}", response.status()),
                },
                Err(error) => error.to_string(),
            };
            failures.push(format!("{}: {reason}", origin.address()));
        }

        tracing::warn!(
            method,
            failures = failures.join("; "),
            "no scheduler has accepted the executor's call"
        );
        false
    }

    async fn call_until_accepted(&self, method: &str, body: &impl Serialize) {
        while !self.call(method, body).await {
            sleep(RETRY_DELAY).await;
        }
    }

    pub(crate) async fn keep_registered(self: Arc<Self>, registration: Value) {
        loop {
            self.call_until_accepted("registry", &registration).await;
            sleep(REGISTRATION_INTERVAL).await;
        }
    }

    /// Delivers results until the channel is closed and empty.
    pub(crate) async fn deliver_reports(
        self: Arc<Self>,
        mut reports: mpsc::Receiver<Report>,
        stop: impl Future,
    ) {
        let mut batch = Vec::new();
        let mut stop = std::pin::pin!(stop);
        loop {
            tokio::select! {
                count = reports.recv_many(&mut batch, REPORTS_PER_CALL) => if count == 0 { return },
                _ = &mut stop, if !reports.is_closed() => {
                    reports.close();
                    continue;
                }
            }

            self.call_until_accepted("callback", &batch).await;
            batch.clear();
        }
    }
}

//! Sample data and live traffic for `diwan demo --keep`, so that every page of the console has
//! something to show. The demo's process acts as a shop next to the bank.
//!
//! Some problems are deliberate: a failing job, dead letters, a stuck transaction, an open circuit
//! breaker and an unhealthy service.

mod configs;
mod jobs;
mod messages;
mod services;
mod traffic;
mod transactions;

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use diwan::trace::{Options, Tracer};
use diwan_core_http::Method;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::http::JsonClient;

/// The application name under which the demo's process reports.
const APPLICATION: &str = "shop";
/// Maximum time to wait for a role of the node to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The ports that the shop uses.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) admin: SocketAddr,
    pub(super) nacos: SocketAddr,
    pub(super) jobs: SocketAddr,
    /// The name server of the queue. A node with an external log store has none.
    pub(super) names: Option<SocketAddr>,
    pub(super) coordinator: SocketAddr,
    pub(super) guard: SocketAddr,
    pub(super) traces: SocketAddr,
    pub(super) gateway: SocketAddr,
}

/// Creates the sample data. The traffic continues until the returned tasks are dropped.
pub(super) async fn start_showcase(addresses: Addresses) -> Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    Tracer::global().connect(Options {
        keep_one_in: 1,
        ..Options::new(addresses.traces.to_string(), APPLICATION)
    })?;

    configs::create_sample_configs(addresses, &mut tasks).await?;
    services::start_sample_services(addresses, &mut tasks).await?;
    jobs::start_sample_jobs(addresses, &mut tasks).await?;
    if let Some(names) = addresses.names {
        messages::start_sample_messaging(addresses, names, &mut tasks).await?;
    }
    transactions::start_sample_transactions(addresses, &mut tasks).await?;
    traffic::start_sample_traffic(addresses, &mut tasks).await?;
    Ok(tasks)
}

/// Sends a request such as `PUT /job/v1/jobs/daily`, and repeats it while the role is starting.
async fn send_with_retries(address: SocketAddr, request: &str, body: Value) -> io::Result<()> {
    let (method, path) = request.split_once(' ').unwrap_or(("GET", request));
    let method: Method = method.parse().map_err(io::Error::other)?;
    let body = if body.is_null() {
        Vec::new()
    } else {
        body.to_string().into_bytes()
    };

    let mut http = JsonClient::new(address);
    let started = Instant::now();
    loop {
        let error = match http.request_raw(method.clone(), path, body.clone()).await {
            Ok((status, _)) if status.is_success() => return Ok(()),
            Ok((status, body)) => {
                let error = io::Error::other(format!(
                    "{request}: {status}: {}",
                    String::from_utf8_lossy(&body)
                ));
                if status.is_client_error() {
                    return Err(error);
                }
                error
            }
            Err(error) => error,
        };

        if started.elapsed() > START_TIMEOUT {
            return Err(error);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

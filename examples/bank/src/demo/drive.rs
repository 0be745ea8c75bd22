use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::overload::OverloadResult;
use super::processes::BankProcesses;
use super::progress::Progress;
use super::{Mode, WAIT_TIMEOUT, limit};
use crate::gateway::{TransferRequest, TransferResponse};
use crate::http::JsonClient;
use crate::transfers_file::{Line, Transfer};

/// Maximum time to wait for open transactions. The coordinator retries an unreachable branch within
/// 30 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(45);

/// The outcome of one line of the transfer file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Both sides are booked.
    Done,
    /// The bank rejected the transfer.
    Rejected(String),
    /// The bank gave no final result before the timeout.
    Unknown(String),
    /// The line is not a valid transfer.
    BadLine(String),
}

/// The outcome and the duration of one line.
#[derive(Clone, Debug)]
pub(super) struct LineOutcome {
    pub(super) number: usize,
    pub(super) transfer: Option<Transfer>,
    pub(super) outcome: Outcome,
    pub(super) duration: Duration,
}

/// The results of running the transfer file.
pub(super) struct RunResults {
    pub(super) mode: Mode,
    /// The number of nodes in the cluster.
    pub(super) nodes: usize,
    /// Outcomes in the order of the file.
    pub(super) outcomes: Vec<LineOutcome>,
    pub(super) duration: Duration,
    /// The outage of the killed account service.
    pub(super) service: Outage,
    /// The outage of the killed node.
    pub(super) node: Outage,
    /// Result of the overload test, or `None` if there were too few transfers to run it.
    pub(super) overload: Option<OverloadResult>,
    /// Whether a rollout has lowered the limit for one transfer.
    pub(super) limit_lowered: bool,
}

/// The period between killing a process and starting its replacement.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    /// Number of transfers in flight when the process was killed.
    pub(super) in_flight_count: usize,
    /// Duration of the outage.
    pub(super) downtime: Duration,
}

/// Sends every transfer. After a third of them, it kills and replaces an account service. After two
/// thirds, it kills and restarts the node.
/// In between, it lowers the transfer limit and injects an overload.
pub(super) async fn run_transfers(
    bank: &mut BankProcesses,
    lines: &[Line],
    in_flight: usize,
) -> io::Result<RunResults> {
    let started = Instant::now();
    let transfers: Vec<(usize, Transfer)> = lines
        .iter()
        .filter_map(|line| Some((line.number, line.content.as_ref().ok()?.clone())))
        .collect();
    let kill_service_at = transfers.len() / 3;
    let kill_node_at = transfers.len() * 2 / 3;

    // The senders share the list of transfers and the index of the next one.
    let queue = Arc::new((AtomicUsize::new(0), transfers));
    let (report, mut reported) = mpsc::unbounded_channel();
    for _ in 0..in_flight {
        let queue = queue.clone();
        let report = report.clone();
        tokio::spawn(send_queued_transfers(queue, bank.gateway_addr(), report));
    }
    drop(report);

    let progress = Progress::new(queue.1.len());
    let mut finished = Vec::new();
    let mut service_outage = Outage::default();
    let mut node_outage = Outage::default();
    let overload_at = queue.1.len() / 2;
    let mut overload = None;
    let limit_at = queue.1.len() * 2 / 5;
    let mut limit_lowered = false;

    // Each disruption starts when a certain number of transfers has finished.
    while let Some(outcome) = reported.recv().await {
        finished.push(outcome);
        progress.advance(finished.len());
        if finished.len() == kill_service_at {
            service_outage = replace_service(bank, &progress).await?;
        }
        if finished.len() == overload_at {
            overload = Some(OverloadResult::inject(bank)?);
        }
        if finished.len() == limit_at {
            limit::roll_out_lowered_limit(bank.admin_addr()).await?;
            limit_lowered = true;
        }
        if finished.len() == kill_node_at {
            node_outage = restart_node(bank, &progress).await?;
        }
    }

    progress.finish();
    let duration = started.elapsed();
    let overload = match overload {
        Some(overload) => Some(overload.await.map_err(io::Error::other)??),
        None => None,
    };

    // Lines that could not be parsed also appear in the results.
    let bad_lines = lines.iter().filter_map(|line| {
        let bad_line = line.content.as_ref().err()?;
        let outcome = Outcome::BadLine(bad_line.reason.clone());
        Some(LineOutcome {
            number: line.number,
            transfer: None,
            outcome,
            duration: Duration::ZERO,
        })
    });
    finished.extend(bad_lines);
    finished.sort_by_key(|outcome| outcome.number);

    Ok(RunResults {
        mode: bank.mode(),
        nodes: bank.node_count(),
        outcomes: finished,
        duration,
        service: service_outage,
        node: node_outage,
        overload,
        limit_lowered,
    })
}

/// Queries the node for the number of running sagas or open transactions.
async fn count_open_transactions(node: &mut JsonClient, mode: Mode) -> io::Result<usize> {
    let (path, key) = match mode {
        Mode::Sagas => ("/saga/v1/sagas?running=true&limit=1000", "sagas"),
        Mode::Tcc => ("/tx/v1/transactions?limit=1000", "transactions"),
    };
    let response: Value = node.get(path).await?;
    let all = response[key].as_array();
    all.map(Vec::len)
        .ok_or_else(|| io::Error::other(format!("unexpected response from the node: {response}")))
}

/// Waits until transfers are in flight and returns their number. A kill at any other time would
/// prove nothing.
async fn wait_for_transfers_in_flight(bank: &BankProcesses) -> io::Result<usize> {
    let mut node = JsonClient::new(bank.open_transactions_addr());
    for _ in 0..1000 {
        let count = count_open_transactions(&mut node, bank.mode()).await?;
        if count > 0 {
            return Ok(count);
        }
    }
    Ok(0)
}

/// Waits until no transaction is open, and returns the number that are still open at the timeout. A
/// transfer completes when it is decided, so unreachable branches may finish later.
pub(super) async fn wait_until_settled(bank: &BankProcesses) -> io::Result<usize> {
    let mut node = JsonClient::new(bank.open_transactions_addr());
    let started = Instant::now();
    loop {
        let count = count_open_transactions(&mut node, bank.mode()).await?;
        if count == 0 || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(count);
        }
        sleep(Duration::from_millis(50)).await;
    }
}

async fn replace_service(bank: &mut BankProcesses, progress: &Progress) -> io::Result<Outage> {
    let in_flight_count = wait_for_transfers_in_flight(bank).await?;
    let killed = Instant::now();
    bank.kill_account(0).await?;
    progress.print_event("Killed an account service with SIGKILL.");
    // Wait long enough for some calls to fail.
    sleep(Duration::from_millis(300)).await;
    bank.replace_account(0).await?;
    let downtime = killed.elapsed();
    progress.print_event("Started a replacement on the same data.");
    Ok(Outage {
        in_flight_count,
        downtime,
    })
}

async fn restart_node(bank: &mut BankProcesses, progress: &Progress) -> io::Result<Outage> {
    let in_flight_count = wait_for_transfers_in_flight(bank).await?;
    let killed = Instant::now();
    bank.kill_node().await?;
    progress.print_event(&format!(
        "Killed {} with SIGKILL.",
        super::describe_killed_node(bank.node_count())
    ));
    bank.restart_killed_node().await?;
    let downtime = killed.elapsed();
    progress.print_event("Restarted the node from its disk.");
    Ok(Outage {
        in_flight_count,
        downtime,
    })
}

async fn send_queued_transfers(
    queue: Arc<(AtomicUsize, Vec<(usize, Transfer)>)>,
    gateway: SocketAddr,
    report: mpsc::UnboundedSender<LineOutcome>,
) {
    let mut http = JsonClient::new(gateway);
    let (next, transfers) = &*queue;
    while let Some((number, transfer)) = transfers.get(next.fetch_add(1, Relaxed)) {
        let started = Instant::now();
        let outcome = send_until_final(&mut http, transfer, started).await;
        let done = LineOutcome {
            number: *number,
            transfer: Some(transfer.clone()),
            outcome,
            duration: started.elapsed(),
        };
        if report.send(done).is_err() {
            return;
        }
    }
}

/// Retries a transfer until its result is final. The transfer ID makes retries idempotent.
async fn send_until_final(http: &mut JsonClient, transfer: &Transfer, started: Instant) -> Outcome {
    let request = TransferRequest {
        id: transfer.id.clone(),
        from: transfer.from.clone(),
        to: transfer.to.clone(),
        amount: transfer.amount.to_string(),
    };

    loop {
        let problem = match http.post::<TransferResponse>("/transfers", &request).await {
            Ok((_, response)) => match (response.status.as_str(), response.reason) {
                ("done", _) => return Outcome::Done,
                ("rejected", reason) => return Outcome::Rejected(reason.unwrap_or_default()),
                (_, reason) => reason.unwrap_or_default(),
            },
            Err(error) => error.to_string(),
        };
        if started.elapsed() > WAIT_TIMEOUT {
            return Outcome::Unknown(problem);
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Writes the result file, with one record for each input line.
pub(super) fn write_result(path: &Path, outcomes: &[LineOutcome]) -> io::Result<()> {
    let mut writer = csv::Writer::from_path(path)?;
    writer.write_record(["line", "id", "from", "to", "cents", "outcome", "reason"])?;

    for LineOutcome {
        number,
        transfer,
        outcome,
        ..
    } in outcomes
    {
        let (id, from, to, cents) = match transfer {
            None => ("", "", "", String::new()),
            Some(transfer) => (
                transfer.id.as_str(),
                transfer.from.as_str(),
                transfer.to.as_str(),
                transfer.amount.0.to_string(),
            ),
        };

        let reason = match outcome {
            Outcome::Done => "",
            Outcome::Rejected(reason) | Outcome::Unknown(reason) | Outcome::BadLine(reason) => {
                reason
            }
        };

        writer.write_record([
            &number.to_string(),
            id,
            from,
            to,
            &cents,
            outcome.column_value(),
            reason,
        ])?;
    }
    writer.flush()
}

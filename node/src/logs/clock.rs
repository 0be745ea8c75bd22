//! The node's wall clock: its status and metrics, and the repair of a log with a future timestamp.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_metrics::Readings;
use diwan_storage_log::provider::{ClockLimits, ClockState};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{LogClock, Node, NodeClock, NodeHandle, ServiceReply};
use diwan_wire_admin::cluster::{ClockStatus, PeerClock};
use tokio::sync::oneshot;

use crate::settings::Clock;

/// RPC class name of a clock repair request. The request body is the name of the log, and the
/// response is a JSON `Result<(), String>`.
const REPAIR_CLASS: &str = "diwan.RepairClock";
const REPAIR_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn create_node_clock(settings: &Clock) -> NodeClock {
    NodeClock::guarded(ClockLimits {
        skew_max: Duration::from_millis(settings.skew_ms_max),
        jump_max: Duration::from_secs(60 * settings.jump_minutes_max),
        ..ClockLimits::default()
    })
}

/// Returns the status of the clock, or `None` if the node has stopped.
pub(crate) async fn read_clock_status(node: &NodeHandle) -> Option<ClockStatus> {
    let logs = node.log_clocks().await?;
    node.query(|node| describe_clock(node, logs)).await
}

/// Describes the node's clock, and the problems of that clock and of `logs` with their remedies.
fn describe_clock(node: &Node, logs: Vec<LogClock>) -> ClockStatus {
    let name = node.id();
    let reading = node.clock().read();
    let seconds = reading.error_us.unsigned_abs() / 1_000_000;
    let direction = if reading.error_us > 0 {
        "ahead"
    } else {
        "behind"
    };

    let (state, problem) = match reading.state {
        ClockState::Unchecked => ("unchecked", None),
        ClockState::Trusted => ("trusted", None),
        ClockState::Outvoted => (
            "outvoted",
            Some(format!(
                "The clock of {name} is {seconds} s {direction}. The node uses the majority's \
                     time and hands over leadership. Correct its clock."
            )),
        ),
        ClockState::Held { remaining } => (
            "held",
            Some(format!(
                "The clock of {name} has jumped and is {seconds} s {direction}. The node \
                     ignores the jump for another {} min. Correct its clock, or run `diwan clock \
                     confirm` on that node if the new time is right.",
                remaining.as_secs().div_ceil(60)
            )),
        ),
    };

    let logs = logs.into_iter().filter(|log| log.future_ms.is_some());
    let future_logs: Vec<String> = logs.map(|log| log.log).collect();
    let future_problem = (!future_logs.is_empty()).then(|| {
        format!(
            "These logs contain a future timestamp and ignore the clock: {}. If the clock is \
             correct, run `diwan clock repair`.",
            future_logs.join(", ")
        )
    });

    let peers = node
        .clock()
        .peer_errors_us()
        .into_iter()
        .map(|(node, error_us)| PeerClock {
            node,
            ahead_ms: error_us.map(|error_us| error_us / 1_000),
        });

    ClockStatus {
        state: state.to_owned(),
        now_ms: reading.wall_us / 1_000,
        ahead_ms: reading.error_us / 1_000,
        skipped_ms: Some(diwan_core_clock::skipped_ms()).filter(|ms| *ms > 0),
        peers: peers.collect(),
        future_logs,
        problems: problem.into_iter().chain(future_problem).collect(),
    }
}

pub(crate) fn read_metrics(status: &ClockStatus, readings: &Readings) {
    for (name, help, value) in [
        (
            "diwan_clock_outvoted",
            "1 while this node's clock disagrees with the majority",
            f64::from(status.state == "outvoted"),
        ),
        (
            "diwan_clock_held",
            "1 while a jump of this node's clock is being ignored",
            f64::from(status.state == "held"),
        ),
        (
            "diwan_clock_error_seconds",
            "Offset of this node's clock from the time that the node uses; positive if the clock is ahead",
            status.ahead_ms as f64 / 1e3,
        ),
        (
            "diwan_clock_future_logs",
            "Number of logs that contain a future timestamp and need `diwan clock repair`",
            status.future_logs.len() as f64,
        ),
    ] {
        readings.add(name, help, &[], value);
    }
}

/// Registers the handler through which other nodes request a clock repair of the logs that this
/// node leads.
pub(crate) fn serve_repair_requests(node: &NodeHandle) {
    let handle = node.clone();
    let handler = move |log: Bytes, reply: ServiceReply| {
        let log = String::from_utf8_lossy(&log).into_owned();
        repair_locally(&handle, log, |result| {
            reply.send(serde_json::to_vec(&result).unwrap_or_default().into());
        });
    };
    node.serve(REPAIR_CLASS, Arc::new(handler));
}

fn repair_locally(
    node: &NodeHandle,
    log: String,
    done: impl FnOnce(Result<(), String>) + Send + 'static,
) {
    node.of(&log).run(move |node| {
        node.repair_clock(&log, |result| {
            done(result.map(drop).map_err(|error| error.to_string()));
        });
    });
}

/// Offers the repair to this node and then to each peer, until the log's leader accepts it.
pub(crate) async fn repair_at_leader(
    node: &NodeHandle,
    log: &str,
    peers: &[PeerId],
) -> Result<(), String> {
    let (sender, result) = oneshot::channel();
    repair_locally(node, log.to_owned(), |result| drop(sender.send(result)));
    let result = result.await.map_err(|_| "the node has stopped")?;

    for peer in peers.iter().filter(|_| result.is_err()) {
        let request = log.to_owned().into();
        let response = node
            .call(peer.clone(), REPAIR_CLASS, request, REPAIR_TIMEOUT)
            .await
            .unwrap_or_default();
        if let Ok(Ok(())) = serde_json::from_slice::<Result<(), String>>(&response) {
            return Ok(());
        }
    }

    result
}

//! Tracking of the log's leader, to which clients are routed first.

use std::sync::Arc;

use diwan_storage_service_host::{Options, Signal};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::state::Broker;

/// Intercepts the log's signals to record the current leader in `leader`, and forwards them
/// unchanged.
pub(super) fn track_leader(
    options: Options<Broker>,
    node: String,
    leader: Arc<Mutex<Option<String>>>,
) -> Options<Broker> {
    let (forward, signals) = mpsc::unbounded_channel();
    let mut log_signals = options.signals;

    diwan_core_cold::spawn(async move {
        while let Some(signal) = log_signals.recv().await {
            let new_leader = match &signal {
                Signal::Leads { .. } => Some(node.clone()),
                Signal::Follows(Some(remote)) => Some(remote.node.clone()),
                _ => None,
            };
            if new_leader.is_some() {
                *leader.lock() = new_leader;
            }

            if forward.send(signal).is_err() {
                return;
            }
        }
    });

    Options { signals, ..options }
}

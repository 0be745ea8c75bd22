//! Starts the logs in an external log store, which replaces the node's own Raft groups.

use std::time::Duration;

use diwan_storage_external_runtime::{Address, Logs, Options};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupOptions, NodeHandle};

use crate::error::ServeError;
use crate::settings::Engine;

/// Connects to the external log store and starts a log for each of `groups`.
pub(crate) async fn start_external_logs(
    node: &NodeHandle,
    name: &PeerId,
    members: Vec<String>,
    address: Address,
    engine: &Engine,
    groups: Vec<GroupOptions>,
) -> Result<Logs, ServeError> {
    let options = Options {
        node: name.to_string(),
        members: members.clone(),
        lease: Duration::from_millis(engine.lease_ms),
        lease_reads: engine.lease_reads,
        snapshot_log_bytes: engine.snapshot_log_bytes,
        snapshot_bytes_max: engine.snapshot_bytes_max,
        seed: diwan_storage_runtime::random(),
    };

    let address_text = address.to_string();
    let timeout = Duration::from_millis(engine.timeout_ms);
    let started = Logs::start(node, address, timeout, options, groups).await;
    let logs = started.map_err(|failure| ServeError::Engine(address_text, failure))?;

    logs.spread(node, name.to_string(), members);
    Ok(logs)
}

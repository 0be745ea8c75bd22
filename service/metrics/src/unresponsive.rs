//! Keeps queries from waiting for a node that has stopped responding.
//!
//! A host without power rejects no connection, so each request to it would take the whole timeout.
//! Dashboards would then be slowest during an outage.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_service_host::{CallError, caller_fn};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Peers;

/// Duration of a failed request from which its node counts as unresponsive.
const UNRESPONSIVE_THRESHOLD: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

impl Peers {
    /// After a request to a node has timed out, makes further ones fail immediately until the node
    /// responds to `probe`.
    pub(crate) fn with_fail_fast(self, probe: Bytes) -> Self {
        let direct = self.clone();
        let unresponsive = Arc::new(Mutex::new(BTreeSet::<String>::new()));

        let caller = caller_fn(move |node, request| {
            let direct = direct.clone();
            let unresponsive = unresponsive.clone();
            let probe = probe.clone();
            let node = node.to_owned();
            async move {
                if unresponsive.lock().contains(&node) {
                    return Err(CallError::NotSent(
                        "an earlier request has timed out".to_owned(),
                    ));
                }

                let start = Instant::now();
                let result = direct.caller.request(&node, request).await;
                if result.is_err()
                    && start.elapsed() >= UNRESPONSIVE_THRESHOLD
                    && unresponsive.lock().insert(node.clone())
                {
                    diwan_core_cold::spawn(async move {
                        let is_member = || direct.others.borrow().contains(&node);
                        while is_member()
                            && direct.caller.request(&node, probe.clone()).await.is_err()
                        {
                            tokio::time::sleep(PROBE_INTERVAL).await;
                        }
                        unresponsive.lock().remove(&node);
                    });
                }

                result
            }
        });

        Self { caller, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_request_waits_for_an_unresponsive_node() {
        let timeout = Duration::from_secs(5);
        let recovery = Instant::now() + Duration::from_secs(60);

        let caller = caller_fn(move |_, request| async move {
            if Instant::now() >= recovery {
                return Ok(request);
            }
            tokio::time::sleep(timeout).await;
            Err(CallError::NoResponse("timeout".to_owned()))
        });

        let others = tokio::sync::watch::channel(vec!["b".to_owned()]).1;
        let peers = Peers {
            voters: others.clone(),
            own_name: "a".to_owned(),
            others,
            maintenance_caller: caller.clone(),
            caller,
        }
        .with_fail_fast(Bytes::new());

        for expected in [
            (false, timeout),
            (false, Duration::ZERO),
            (true, Duration::ZERO),
        ] {
            let start = Instant::now();
            let result = peers.caller.request("b", Bytes::new()).await;
            assert_eq!((result.is_ok(), start.elapsed()), expected);
            tokio::time::sleep(Duration::from_secs(35)).await;
        }
    }
}

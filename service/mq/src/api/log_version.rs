//! Checks the log's version before a request uses one of its newer features.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MessageLog;
use crate::state::Command;

/// The leader of a new cluster raises the version within about a second.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl MessageLog {
    /// Returns whether the log has version 5, or reaches it soon.
    pub(super) async fn wait_for_version_5(&self) -> bool {
        let has_version_5 = || self.state().lock().has_version_5();
        let deadline = Instant::now() + UPGRADE_TIMEOUT;

        while !has_version_5() && Instant::now() < deadline {
            // The state learns of a new version only with the next command.
            if self.submit(Command::Tick).await.is_ok() {
                self.catch_up().await;
            }
            if !has_version_5() {
                sleep(POLL_INTERVAL).await;
            }
        }
        has_version_5()
    }
}

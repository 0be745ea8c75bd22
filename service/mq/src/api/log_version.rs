//! Checks the log's version before a request uses one of its newer features.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MessageLog;
use crate::state::{Broker, Command};

/// The leader of a new cluster raises the version within about a second.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl MessageLog {
    /// Returns whether the log's version passes `is_reached`, now or soon.
    pub(super) async fn wait_for_version(&self, is_reached: fn(&Broker) -> bool) -> bool {
        let has_version = || is_reached(&self.state().lock());
        let deadline = Instant::now() + UPGRADE_TIMEOUT;

        while !has_version() && Instant::now() < deadline {
            // The state learns of a new version only with the next command.
            if self.submit(Command::Tick).await.is_ok() {
                self.catch_up().await;
            }
            if !has_version() {
                sleep(POLL_INTERVAL).await;
            }
        }
        has_version()
    }
}

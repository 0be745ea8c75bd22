//! A role as the admin API sees it: disabled, starting or running.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use diwan_service_role::{RoleDescriptor, Running};

/// A role's state for the admin API.
pub(crate) struct RoleState {
    pub(super) role: &'static RoleDescriptor,
    /// Logs that the role's routes read, or `None` if the role is disabled.
    pub(crate) required_logs: Option<Vec<&'static str>>,
    /// The running role. Set once the role has started.
    pub(crate) running: OnceLock<Box<dyn Running>>,
}

impl RoleState {
    /// Returns the running role. On a new node, a role starts shortly after its log has a leader.
    pub(super) async fn wait_until_started(&self) -> Option<&dyn Running> {
        const TIMEOUT: Duration = Duration::from_secs(2);
        const POLL_INTERVAL: Duration = Duration::from_millis(20);

        let deadline = Instant::now() + TIMEOUT;
        let is_enabled = self.required_logs.is_some();
        while is_enabled && self.running.get().is_none() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.running.get().map(|running| &**running)
    }

    pub(crate) fn new(
        role: &'static RoleDescriptor,
        required_logs: Option<Vec<&'static str>>,
    ) -> Self {
        Self {
            role,
            required_logs,
            running: OnceLock::new(),
        }
    }
}

//! Applies this node's assessment to its Raft groups, client ports and logins.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_auth::Authenticator;
use diwan_service_role::{Availability, ClusterView, WithoutMajority};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::NodeHandle;

use super::assessment::Assessment;
use super::report::HealthReport;
use crate::roles::ROLES;
use crate::settings::transport::Transport;

/// Duration of [`WithoutMajority::Pause`]. SOFARegistry's client reconnects within this time.
const PORT_PAUSE_DURATION: Duration = Duration::from_secs(6);

pub(crate) struct Enforcement {
    pub(super) view: Arc<ClusterView>,
    transport: Transport,
    users: Authenticator,
    unelectable_logs: BTreeSet<String>,
    /// The roles that are cut off, each with the time at which that began.
    cut_off_since: BTreeMap<&'static str, Duration>,
}

impl Enforcement {
    pub(crate) fn new(view: Arc<ClusterView>, transport: Transport, users: Authenticator) -> Self {
        Self {
            view,
            transport,
            users,
            unelectable_logs: BTreeSet::new(),
            cut_off_since: BTreeMap::new(),
        }
    }

    /// Keeps a fenced node from leading, so that it runs no jobs and calls no participants.
    pub(super) fn restrict_elections(
        &mut self,
        node: &NodeHandle,
        assessment: &Assessment,
        own: &HealthReport,
    ) {
        for log in own.logs.keys() {
            let is_electable = assessment.is_electable(own, log);
            let has_changed = if is_electable {
                self.unelectable_logs.remove(log)
            } else {
                self.unelectable_logs.insert(log.clone())
            };
            if has_changed {
                node.set_electable(log, is_electable);
            }
        }
    }

    pub(super) fn restrict_clients(&mut self, now: Duration, own: &HealthReport) {
        self.publish_availability(own);

        let users_availability = self
            .view
            .availability(diwan_service_config::role::ROLE.logs);
        self.users
            .set_suspended(users_availability == Availability::Fenced);

        let best = own.best_availability();
        for role in ROLES {
            // A role without a log is fenced when all other roles are.
            let availability = self.view.availability(role.logs).max(best);

            match availability {
                Availability::Serving => _ = self.cut_off_since.remove(role.name),
                Availability::CutOff => _ = self.cut_off_since.entry(role.name).or_insert(now),
                Availability::NoMajority | Availability::Fenced => {}
            }
            let cut_off_since = self.cut_off_since.get(role.name);
            let is_pausing = cut_off_since.is_some_and(|since| now < *since + PORT_PAUSE_DURATION);

            for port in role.ports {
                let is_suspended = match port.without_majority {
                    _ if availability == Availability::Fenced => true,
                    WithoutMajority::Serve => false,
                    WithoutMajority::Pause => is_pausing,
                    WithoutMajority::Close => availability != Availability::Serving,
                };
                let policy = self.transport.policy(port.key);
                policy.set_suspended(is_suspended);
                // Roles can share a socket, so it closes only if all of them are fenced.
                policy.set_closed(best == Availability::Fenced);
            }
        }
    }

    fn publish_availability(&self, own: &HealthReport) {
        let mut changes = BTreeMap::<Availability, Vec<&str>>::new();
        for (name, log) in &own.logs {
            if self.view.set_availability(name, log.availability) {
                changes.entry(log.availability).or_default().push(name);
            }
        }

        for (availability, logs) in changes {
            match availability {
                Availability::Serving => tracing::info!(?logs, "serving clients again"),
                Availability::NoMajority | Availability::CutOff => tracing::warn!(
                    ?logs,
                    ?availability,
                    own.is_disk_hung,
                    "this node makes no progress with a majority, so it sends its clients to other nodes"
                ),
                Availability::Fenced => {
                    tracing::warn!(?logs, "{}", own.describe_fence().unwrap_or_default());
                }
            }
        }
    }
}

/// Starts to transfer the leadership of `log` to a preferred member.
pub(super) fn hand_over(node: &NodeHandle, log: String, successor: PeerId) {
    node.of(&log).run(move |node| match node.transfer(&log, &successor) {
        Ok(()) => tracing::info!(group = log, %successor, "transferring leadership to a preferred member"),
        Err(error) => tracing::debug!(group = log, %successor, %error, "cannot transfer leadership now"),
    });
}

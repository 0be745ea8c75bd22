//! The background tasks with which a proxy follows the shared configuration and watches its peers.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use diwan_storage_external_protocol::Seen;
use diwan_wire_admin::db::{MovePhase, ProxyReport};
use tokio::time::{Instant, sleep, timeout};

use super::members::{Member, Membership};
use super::shared_config::{Transition, publish_transition, read_configuration, read_version};
use super::{ChangeError, LEASE, LiveConfig};
use crate::{SharedLogs, StartError};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval while clients wait for the switch of a move.
const SWITCH_POLL_INTERVAL: Duration = Duration::from_millis(15);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between reports while there is no news.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// The parts of a report whose change is reported immediately: the epoch, the open sessions and the
/// move's phase and last verification.
type News = (u64, Vec<String>, Option<(MovePhase, Option<u64>)>);

/// The progress of the task that applies changes.
struct Follower {
    membership: Membership,
    heartbeat_at: Option<Instant>,
    /// The time and the news of the last report.
    reported: Option<(Instant, News)>,
}

/// Applies the changes of all proxies, and renews the lease.
pub(super) async fn follow_shared_config(live: Weak<LiveConfig>, logs: SharedLogs) {
    let mut follower = None;
    let mut last_error = String::new();
    while let Some(live) = live.upgrade() {
        let outcome = live.follow_once(&logs, follower.take()).await;
        let error = outcome
            .as_ref()
            .err()
            .map(ToString::to_string)
            .unwrap_or_default();

        if !error.is_empty() && error != last_error {
            tracing::warn!(error, "cannot follow the shared configuration; will retry");
        }
        last_error = error;
        follower = outcome.ok();

        let published = live.published.clone();
        let interval = if live.gate.is_closed() && follower.is_some() {
            SWITCH_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
        drop(live);
        let _ = timeout(interval, published.notified()).await;
    }
}

/// Removes the proxies whose lease has expired, and the suspensions that they have left.
pub(super) async fn evict_expired_peers_periodically(live: Weak<LiveConfig>, logs: SharedLogs) {
    let mut last_heartbeats = HashMap::new();
    while let Some(live) = live.upgrade() {
        if let Err(error) = live.check_peers(&logs, &mut last_heartbeats).await {
            tracing::debug!(%error, "cannot check the other proxies");
            last_heartbeats.clear();
        }
        drop(live);
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

impl LiveConfig {
    async fn follow_once(
        &self,
        logs: &SharedLogs,
        follower: Option<Follower>,
    ) -> Result<Follower, StartError> {
        let mut follower = match follower {
            Some(follower) => follower,
            None => Follower {
                membership: Membership::join(logs, self.proxy_id())
                    .await
                    .map_err(ChangeError::from)?,
                heartbeat_at: None,
                reported: None,
            },
        };

        // The heartbeat precedes the read. A proxy that publishes after the read therefore finds
        // this one in the list, and waits for it.
        let heartbeat_at = match follower.heartbeat_at {
            Some(time) if time.elapsed() < HEARTBEAT_INTERVAL => time,
            _ => {
                let started = Instant::now();
                follower.membership.send_heartbeat(logs).await?;
                *follower.heartbeat_at.insert(started)
            }
        };
        let epoch = self.catch_up(logs).await?;
        self.lease.renew(heartbeat_at);

        // The others wait for news of the sessions during a switch, and of the mover's progress.
        let cluster = self.cluster();
        let open_sessions = self.gate.open_sessions(&cluster);
        let move_status = self.public_move_status();
        let news = (
            epoch,
            open_sessions.clone(),
            move_status
                .as_ref()
                .map(|status| (status.phase, status.verified_ms)),
        );
        let interval = match move_status {
            Some(_) => HEARTBEAT_INTERVAL,
            None => REPORT_INTERVAL,
        };

        let is_due =
            |(time, reported): &(Instant, News)| *reported != news || time.elapsed() > interval;
        if follower.reported.as_ref().is_none_or(is_due) {
            let report = ProxyReport {
                open_sessions,
                move_status,
                ..cluster.build_report(&self.options.name, epoch)
            };
            follower.membership.send_report(logs, &report).await?;
            follower.reported = Some((Instant::now(), news));
        }
        Ok(follower)
    }

    /// Applies the newest shared version, and returns its epoch.
    pub(super) async fn catch_up(&self, logs: &SharedLogs) -> Result<u64, StartError> {
        let mut applied = self.applied.lock().await;
        let mut version = read_version(logs).await?;

        if version.epoch < applied.version.epoch {
            tracing::warn!(
                "the log store has an older configuration than this proxy; replacing it"
            );
            version = publish_transition(
                logs,
                Transition::Repair {
                    epoch: applied.version.epoch,
                    stored: &applied.stored,
                },
            )
            .await?;
        }

        if version.configuration != applied.version.configuration {
            let stored = read_configuration(logs, &version).await?;
            let outcome = self
                .apply_version(&mut applied, version, Some(stored))
                .await;
            outcome.inspect_err(|_| self.lease.revoke())?;
        } else if version != applied.version {
            self.apply_version(&mut applied, version, None).await?;
        }
        Ok(applied.version.epoch)
    }

    /// Evicts the proxies whose lease has expired, and ends a suspension of writes that its owner
    /// has abandoned.
    ///
    /// `last_heartbeats` holds each member's last heartbeat, and the time of its last sign of life.
    async fn check_peers(
        &self,
        logs: &SharedLogs,
        last_heartbeats: &mut HashMap<String, (Seen, Instant)>,
    ) -> Result<(), ChangeError> {
        let suspended_by = read_version(logs).await?.suspended_by;
        let members = Member::list(logs).await?;

        for member in members
            .iter()
            .filter(|member| member.proxy_id != self.proxy_id())
        {
            // The idle time is `None` if the member has sent a new heartbeat since the last check.
            let last_heartbeat = last_heartbeats
                .get(&member.log)
                .filter(|(seen, _)| *seen == member.seen);
            let idle_time = last_heartbeat.map(|(_, time)| time.elapsed());
            if idle_time.is_some_and(|idle_time| idle_time < 2 * HEARTBEAT_INTERVAL) {
                continue;
            }

            // A connection to a database also counts as a sign of life.
            if idle_time.is_none() || self.cluster().is_proxy_connected(&member.proxy_id).await {
                last_heartbeats.insert(member.log.clone(), (member.seen, Instant::now()));
            } else if idle_time > Some(LEASE + 3 * HEARTBEAT_INTERVAL) {
                // The margin covers the time in which the presence lock was not checked.
                tracing::warn!(
                    proxy = member.report.name,
                    "removing a proxy whose lease has expired"
                );
                member.evict(logs).await?;
            }
        }

        let Some(proxy_id) = suspended_by.as_deref() else {
            return Ok(());
        };
        // This proxy leaves a suspension behind if the store fails during its change.
        let idle_guard = self
            .changing
            .try_lock()
            .ok()
            .filter(|_| proxy_id == self.proxy_id());
        // Also resume if the proxy that suspended the writes is no longer a member.
        if idle_guard.is_some() || members.iter().all(|member| member.proxy_id != proxy_id) {
            publish_transition(logs, Transition::Resume { proxy_id }).await?;
        }
        Ok(())
    }
}

//! Retention and disk space monitoring.
//!
//! Expired messages are deleted periodically. When free space falls below the reserve, sends are
//! rejected, consumers continue, and consumed messages are deleted early.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MessageLog;
use super::retention_policy::RetentionPolicy;
use crate::state::{Command, CommandResult, Name, RetentionRule, UnusedRule};

/// Interval between checks of the free disk space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum retention time in milliseconds. Newer messages are kept however full the disk is.
const KEEP_MS_MIN: u64 = 60_000;
/// Interval between deletions of consumed messages while free space is below the reserve.
const EARLY_EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the log must have been available before an offline group loses messages. Its
/// consumers could not have connected during an outage of the cluster.
const RECONNECTION_TIME: Duration = Duration::from_secs(3_600);

/// Returns the free and total bytes of the file system that contains `directory`. As in `df` and in
/// RocketMQ, the total does not include free blocks that the file system reserves.
pub(super) fn free_and_total_bytes(directory: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some((bytes(disk.f_bavail), bytes(used + disk.f_bavail)))
}

/// Returns whether free space is low enough to reject sends.
///
/// Once sends are rejected, free space must exceed the reserve by a quarter before they are
/// accepted again. This hysteresis keeps the state from flapping, because small commands continue
/// to use the reserve.
fn is_below_reserve(free: u64, reserve: u64, was_short: bool) -> bool {
    free < if was_short {
        reserve.saturating_add(reserve / 4)
    } else {
        reserve
    }
}

impl MessageLog {
    /// Returns whether a majority of the nodes is low on disk space, so that new messages could
    /// soon no longer be stored on a majority.
    pub(crate) fn is_majority_low_on_disk(&self) -> bool {
        let is_locally_low = self.0.is_low_on_disk.load(Relaxed);
        let settings = self.settings();
        let state = self.state().lock();
        if !is_locally_low && state.low_disk_nodes().is_empty() {
            return false;
        }

        let members = settings.members.borrow();
        // Use this node's own measurement, which is fresher than its replicated status, and ignore
        // the status of nodes that have left the cluster.
        let is_other = |node: &&String| **node != settings.node && members.contains(node);
        let other_low_nodes = state.low_disk_nodes().iter().filter(is_other).count();
        let is_low_voter = is_locally_low && members.contains(&settings.node);
        2 * (other_low_nodes + usize::from(is_low_voter)) > members.len().max(1)
    }

    /// Monitors this node's free disk space, replicates its low-space status, and deletes consumed
    /// messages early while space is low.
    pub(super) async fn monitor_disk_space(self) {
        let settings = self.settings();
        let directory = &settings.data;
        let mut last_expiry = None::<Instant>;
        loop {
            sleep(SPACE_CHECK_INTERVAL).await;
            let Some((free, _)) = free_and_total_bytes(directory) else {
                continue;
            };

            let was_short = self.0.is_low_on_disk.load(Relaxed);
            let is_short = is_below_reserve(free, settings.reserve_bytes, was_short);
            if is_short != was_short {
                self.0.is_low_on_disk.store(is_short, Relaxed);
                let free_mb = free >> 20;
                if is_short {
                    let oldest_topic = self.oldest_topic().await;
                    let largest_backlog = self.largest_backlog().await;
                    tracing::warn!(
                        free_mb,
                        oldest_topic = oldest_topic.as_deref(),
                        group_with_largest_lag = largest_backlog.as_deref(),
                        "free disk space is below mq.reserve_mb: sends are rejected, consumers continue"
                    );
                } else {
                    tracing::info!(
                        free_mb,
                        "free disk space has recovered: sends are accepted again"
                    );
                }
            }

            let is_replicated_as_short = self
                .state()
                .lock()
                .low_disk_nodes()
                .contains(&settings.node);
            if is_replicated_as_short != is_short {
                let node = settings.node.clone();
                // A failure can be ignored: the next iteration resubmits until the replicated state
                // matches.
                let _ = self.0.host.submit(Command::Room { node, is_short }).await;
            }

            // The deletion applies to all nodes, so one full disk of three must not cause it.
            if is_short
                && self.is_majority_low_on_disk()
                && self.expires_early()
                && last_expiry.is_none_or(|time| time.elapsed() >= EARLY_EXPIRY_INTERVAL)
                && let Some(policy) = self.retention_policy()
            {
                last_expiry = Some(Instant::now());
                self.expire_consumed(policy, KEEP_MS_MIN).await;
            }
        }
    }

    /// Periodically deletes expired messages, and shortens the retention of consumed messages while
    /// disk usage exceeds its threshold.
    pub(super) async fn run_retention(self) {
        let mut shortened_keep_ms = u64::MAX;
        let mut available_since = Instant::now();
        loop {
            sleep(super::EXPIRY_INTERVAL).await;
            // A node that lags may not know all members.
            if !self.catch_up().await {
                available_since = Instant::now();
                continue;
            }

            let Some(policy) = self.retention_policy() else {
                tracing::warn!(
                    "this node deletes no messages until all members have reported their retention; \
                     start, upgrade or remove the member that has not"
                );
                continue;
            };

            let rule = policy.rule;
            let unused = policy.unused_rule(available_since.elapsed() >= RECONNECTION_TIME);
            self.delete_expired_and_warn(rule, unused).await;

            let used_percent = free_and_total_bytes(&self.settings().data)
                .and_then(|(free, total)| (100 * total.saturating_sub(free)).checked_div(total));
            match used_percent {
                // The deletion applies to all nodes, so a standby's disk must not cause it.
                Some(used_percent)
                    if used_percent > policy.disk_percent
                        && self.is_voter()
                        && self.expires_early() =>
                {
                    // Halve the retention time on each pass, so that the oldest messages are
                    // deleted first and no more are deleted than necessary.
                    let longest_ms = self
                        .frozen_state()
                        .longest_keep_ms()
                        .unwrap_or(0)
                        .max(rule.keep_ms);
                    shortened_keep_ms = (shortened_keep_ms.min(longest_ms) / 2).max(KEEP_MS_MIN);
                    let oldest_topic = self.oldest_topic().await;
                    tracing::warn!(
                        share = used_percent,
                        oldest_topic = oldest_topic.as_deref(),
                        keep_s = shortened_keep_ms / 1_000,
                        "disk usage is above the threshold: deleting consumed messages early"
                    );
                    self.expire_consumed(policy, shortened_keep_ms).await;
                }
                _ => shortened_keep_ms = u64::MAX,
            }
        }
    }

    /// Deletes expired messages, and logs a warning if some of them had not been consumed.
    async fn delete_expired_and_warn(&self, rule: RetentionRule, unused: Option<UnusedRule>) {
        let totals = || self.state().lock().totals().clone();
        let before = totals();
        self.delete_expired(rule, unused, None).await;
        // Wait until this node has applied the deletions, so that its totals include them.
        self.catch_up().await;

        let lost = totals().lost.saturating_sub(before.lost);
        if lost > 0 {
            tracing::warn!(
                lost,
                "retention deleted messages that a consumer group had not consumed"
            );
        }

        let unread = totals().unread.saturating_sub(before.unread);
        if unread > 0 {
            tracing::warn!(
                unread,
                "retention deleted messages that no consumer group subscribes to, or only with a \
                 released subscription; set mq.keep_unread to keep them"
            );
        }
    }

    pub(super) fn retention_policy(&self) -> Option<RetentionPolicy> {
        let settings = self.settings();
        RetentionPolicy::from_members(&settings.members.borrow(), &settings.view)
    }

    /// Returns whether a full disk shortens the retention time. With a tier it does not, because
    /// the oldest messages are not on the disk.
    fn expires_early(&self) -> bool {
        !self.0.store.has_tier()
    }

    async fn oldest_topic(&self) -> Option<Name> {
        self.scan_state(|state| state.oldest_topic().cloned())
            .await
            .ok()?
    }

    /// Returns the group whose unconsumed messages need the most space.
    async fn largest_backlog(&self) -> Option<Name> {
        let scan = self.scan_state(|state| {
            let sizes = state.groups().map(|(name, group)| {
                let bytes: u64 = state.backlogs(group).map(|backlog| backlog.bytes()).sum();
                (bytes, name.clone())
            });
            sizes.max().filter(|(bytes, _)| *bytes > 0)
        });
        scan.await.ok()?.map(|(_, name)| name)
    }

    /// Submits the commands that delete expired messages. No other function submits them. After a
    /// failure, the next periodic call deletes the remaining messages.
    async fn delete_expired(
        &self,
        mut rule: RetentionRule,
        unused: Option<UnusedRule>,
        keep_ms_max: Option<u64>,
    ) {
        let host = &self.0.host;
        let horizon_ms = rule.keep_ms;
        // Log versions before 5 ignore `keep_ms_max`.
        rule.keep_ms = rule.keep_ms.min(keep_ms_max.unwrap_or(u64::MAX));

        if !self.state().lock().expires_in_batches() {
            let expire = Command::Expire {
                keep_ms: rule.keep_ms,
                even_unconsumed: rule.even_unconsumed,
                keeps_unread: rule.keeps_unread,
            };
            let _ = host.submit(expire).await;
            return;
        }

        let batch = |from| Command::ExpireBatch {
            rule,
            horizon_ms,
            keep_ms_max,
            unused,
            from,
        };
        let mut from = None;
        while let Ok(CommandResult::Resume(topic, queue)) = host.submit(batch(from)).await {
            from = Some((topic, queue));
        }
    }

    /// Frees disk space by deleting consumed messages older than `keep_ms`, before the configured
    /// retention time has passed.
    async fn expire_consumed(&self, policy: RetentionPolicy, keep_ms: u64) {
        let configured = policy.rule;
        // An offline group may only be pausing, so it keeps its messages for the retention time.
        let unused = policy.unused_rule(false);
        let rule = RetentionRule {
            keep_ms: configured.keep_ms,
            even_unconsumed: false,
            // Messages that no group reads are unconsumed, so they are deleted early only if the
            // operator has set `mq.drop_unconsumed`.
            keeps_unread: configured.keeps_unread || !configured.even_unconsumed,
        };

        self.delete_expired(rule, unused, Some(keep_ms)).await;
        // Disk space is freed only when a snapshot lets the log be truncated. From log version 4
        // on, sealing requests that snapshot.
        if !self.state().lock().seals_segments() {
            self.0.log.shorten();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resuming_sends_needs_more_free_space_than_the_reserve() {
        for (free, was_short, expected) in [
            (100, false, false),
            (99, false, true),
            (100, true, true),
            (125, true, false),
        ] {
            assert_eq!(is_below_reserve(free, 100, was_short), expected, "{free}");
        }
        assert!(!is_below_reserve(0, 0, false));
    }
}

//! Retention and disk space monitoring.
//!
//! Expired messages are deleted periodically. When free space falls below the reserve, sends are
//! rejected, consumers continue, and consumed messages are deleted early.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Messages;
use super::retention_policy::RetentionPolicy;
use crate::state::{Command, CommandResult, Name, Retention};

/// Interval between checks of the free disk space.
const EVERY: Duration = Duration::from_millis(500);
/// Minimum retention time in milliseconds. Newer messages are kept however full the disk is.
const KEEP_MS_MIN: u64 = 60_000;
/// Interval between deletions of consumed messages while free space is below the reserve.
const EXPIRE_EVERY: Duration = Duration::from_secs(5);

/// Returns the free and total bytes of the file system that contains `folder`. As in `df` and in
/// RocketMQ, the total does not include free blocks that the file system reserves.
pub(super) fn room(folder: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some((bytes(disk.f_bavail), bytes(used + disk.f_bavail)))
}

/// Returns whether free space is low enough to reject sends.
///
/// Once sends are rejected, free space must exceed the reserve by a quarter before they are
/// accepted again. This hysteresis keeps the state from flapping, because small commands continue
/// to use the reserve.
fn is_short(free: u64, reserve: u64, was_short: bool) -> bool {
    free < if was_short {
        reserve.saturating_add(reserve / 4)
    } else {
        reserve
    }
}

impl Messages {
    /// Returns whether a majority of the nodes is low on disk space, so that new messages could
    /// soon no longer be stored on a majority.
    pub(super) fn is_full(&self) -> bool {
        let own = self.0.is_short_of_room.load(Relaxed);
        let settings = self.settings();
        let state = self.state().lock();
        if !own && state.short_of_room().is_empty() {
            return false;
        }
        let members = settings.members.borrow();
        // Use this node's own measurement, which is fresher than its replicated status, and ignore
        // the status of nodes that have left the cluster.
        let is_other = |node: &&String| **node != settings.node && members.contains(node);
        let others = state.short_of_room().iter().filter(is_other).count();
        2 * (others + usize::from(own)) > members.len().max(1)
    }

    /// Monitors this node's free disk space, replicates its low-space status, and deletes consumed
    /// messages early while space is low.
    pub(super) async fn watch_room(self) {
        let settings = self.settings();
        let folder = &settings.data;
        let mut expired = None::<Instant>;
        loop {
            sleep(EVERY).await;
            let Some((free, _)) = room(folder) else {
                continue;
            };
            let was = self.0.is_short_of_room.load(Relaxed);
            let is_short = is_short(free, settings.reserve_bytes, was);
            if is_short != was {
                self.0.is_short_of_room.store(is_short, Relaxed);
                let free_mb = free >> 20;
                if is_short {
                    let oldest_topic = self.oldest_topic().await;
                    tracing::warn!(
                        free_mb,
                        oldest_topic = oldest_topic.as_deref(),
                        "free disk space is below mq.reserve_mb: sends are rejected, consumers continue"
                    );
                } else {
                    tracing::info!(
                        free_mb,
                        "free disk space has recovered: sends are accepted again"
                    );
                }
            }
            let is_known = self.state().lock().short_of_room().contains(&settings.node);
            if is_known != is_short {
                let node = settings.node.clone();
                // A failure can be ignored: the next iteration resubmits until the replicated state
                // matches.
                let _ = self.0.host.submit(Command::Room { node, is_short }).await;
            }
            // The deletion applies to all nodes, so one full disk of three must not cause it.
            if is_short
                && self.is_full()
                && self.expires_early()
                && expired.is_none_or(|at| at.elapsed() >= EXPIRE_EVERY)
                && let Some(policy) = self.retention_policy()
            {
                expired = Some(Instant::now());
                self.expire_consumed(policy.rule, KEEP_MS_MIN).await;
            }
        }
    }

    /// Periodically deletes expired messages, and shortens the retention of consumed messages while
    /// disk usage exceeds its threshold.
    pub(super) async fn expire(self) {
        let mut sooner_ms = u64::MAX;
        loop {
            sleep(super::EXPIRE_EVERY).await;
            // A node that lags may not know all members.
            if !self.read().await {
                continue;
            }
            let Some(RetentionPolicy { rule, disk_percent }) = self.retention_policy() else {
                tracing::warn!(
                    "this node deletes no messages until all members have reported their retention; \
                     start, upgrade or remove the member that has not"
                );
                continue;
            };

            let totals = || self.state().lock().totals().clone();
            let before = totals();
            self.delete_expired(rule, None).await;
            // Wait until this node has applied the deletions, so that its totals include them.
            self.read().await;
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
                    "retention deleted messages that no consumer group subscribes to; set \
                     mq.keep_unread to keep them"
                );
            }
            let used = room(&self.settings().data)
                .and_then(|(free, all)| (100 * all.saturating_sub(free)).checked_div(all));
            match used {
                Some(share) if share > disk_percent && self.expires_early() => {
                    // Halve the retention time on each pass, so that the oldest messages are
                    // deleted first and no more are deleted than necessary.
                    let longest_ms = self
                        .frozen()
                        .longest_keep_ms()
                        .unwrap_or(0)
                        .max(rule.keep_ms);
                    sooner_ms = (sooner_ms.min(longest_ms) / 2).max(KEEP_MS_MIN);
                    let oldest_topic = self.oldest_topic().await;
                    tracing::warn!(
                        share,
                        oldest_topic = oldest_topic.as_deref(),
                        keep_s = sooner_ms / 1_000,
                        "disk usage is above the threshold: deleting consumed messages early"
                    );
                    self.expire_consumed(rule, sooner_ms).await;
                }
                _ => sooner_ms = u64::MAX,
            }
        }
    }

    pub(super) fn retention_policy(&self) -> Option<RetentionPolicy> {
        let settings = self.settings();
        RetentionPolicy::of(&settings.members.borrow(), &settings.view)
    }

    /// Returns whether a full disk shortens the retention time. With a tier it does not, because
    /// the oldest messages are not on the disk.
    fn expires_early(&self) -> bool {
        !self.0.store.has_tier()
    }

    async fn oldest_topic(&self) -> Option<Name> {
        self.scan(|state| state.oldest_topic().cloned())
            .await
            .ok()?
    }

    /// Submits the commands that delete expired messages. No other function submits them. After a
    /// failure, the next periodic call deletes the remaining messages.
    async fn delete_expired(&self, mut rule: Retention, keep_ms_max: Option<u64>) {
        let host = &self.0.host;
        let horizon_ms = rule.keep_ms;
        // Log versions before 5 ignore `keep_ms_max`.
        rule.keep_ms = rule.keep_ms.min(keep_ms_max.unwrap_or(u64::MAX));

        if !self.state().lock().has_version_4() {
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
            from,
        };
        let mut from = None;
        while let Ok(CommandResult::Resume(topic, queue)) = host.submit(batch(from)).await {
            from = Some((topic, queue));
        }
    }

    /// Frees disk space by deleting consumed messages older than `keep_ms`, before the configured
    /// retention time has passed.
    async fn expire_consumed(&self, configured: Retention, keep_ms: u64) {
        let rule = Retention {
            keep_ms: configured.keep_ms,
            even_unconsumed: false,
            // Messages that no group reads are unconsumed, so they are deleted early only if the
            // operator has set `mq.drop_unconsumed`.
            keeps_unread: configured.keeps_unread || !configured.even_unconsumed,
        };
        self.delete_expired(rule, Some(keep_ms)).await;
        // Disk space is freed only when a snapshot lets the log be truncated. From log version 4
        // on, sealing requests that snapshot.
        if !self.state().lock().has_version_4() {
            self.0.log.shorten();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_room_is_needed_to_go_on_than_to_stop() {
        for (free, was_short, expected) in [
            (100, false, false),
            (99, false, true),
            (100, true, true),
            (125, true, false),
        ] {
            assert_eq!(is_short(free, 100, was_short), expected, "{free}");
        }
        assert!(!is_short(0, 0, false));
    }
}

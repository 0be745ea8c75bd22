//! Room on the disk: old messages go. With hardly any, no messages are taken, consumers go on, and what they have consumed goes at once.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Messages;
use crate::state::{Command, CommandResult, Name, Retention};

/// How often it is looked how much room there is.
const EVERY: Duration = Duration::from_millis(500);
/// However full the disk is, what came just now stays.
const KEEP_MS_MIN: u64 = 60_000;
/// How often consumed messages go while there is hardly any.
const EXPIRE_EVERY: Duration = Duration::from_secs(5);

/// Free bytes and all bytes of the disk that a folder lies on.
pub(super) fn room(folder: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
}

/// Whether messages are refused. What small commands need is a part of the reserve, so more has to be free before they are taken again.
fn is_short(free: u64, reserve: u64, was_short: bool) -> bool {
    free < if was_short {
        reserve.saturating_add(reserve / 4)
    } else {
        reserve
    }
}

impl Messages {
    /// Whether so many nodes have hardly any room that no message would be on the disks of a majority much longer.
    pub(super) fn is_full(&self) -> bool {
        let own = self.0.is_short_of_room.load(Relaxed);
        let settings = self.settings();
        let state = self.state().lock();
        if !own && state.short_of_room().is_empty() {
            return false;
        }
        let members = settings.members.borrow();
        let is_other = |node: &&String| **node != settings.node && members.contains(node);
        let others = state.short_of_room().iter().filter(is_other).count();
        2 * (others + usize::from(own)) > members.len().max(1)
    }

    /// Looks after the room on this node's disk.
    pub(super) async fn watch_room(self) {
        let settings = self.settings();
        let (folder, _) = &settings.disk;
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
                        "the disk has enough free space again: sends are accepted"
                    );
                }
            }
            let is_known = self.state().lock().short_of_room().contains(&settings.node);
            if is_known != is_short {
                let node = settings.node.clone();
                // The others are told again until they know.
                let _ = self.0.host.submit(Command::Room { node, is_short }).await;
            }
            if is_short && expired.is_none_or(|at| at.elapsed() >= EXPIRE_EVERY) {
                expired = Some(Instant::now());
                self.expire_consumed(KEEP_MS_MIN).await;
            }
        }
    }

    /// Old messages go.
    pub(super) async fn expire(self) {
        let settings = &self.0.settings;
        let (data, share_max) = &settings.disk;
        let usual_ms = settings.keep.as_millis() as u64;
        let mut sooner_ms = usual_ms;
        loop {
            sleep(super::EXPIRE_EVERY).await;
            let totals = || self.state().lock().totals().clone();
            let before = totals();
            let rule = Retention {
                keep_ms: usual_ms,
                even_unconsumed: settings.even_unconsumed,
                keeps_unread: settings.keeps_unread,
            };
            self.delete_expired(rule).await;
            self.read().await;
            let lost = totals().lost.saturating_sub(before.lost);
            if lost > 0 {
                tracing::warn!(
                    lost,
                    "messages have gone although a group had not consumed them"
                );
            }
            let unread = totals().unread.saturating_sub(before.unread);
            if unread > 0 {
                tracing::warn!(
                    unread,
                    "old messages have gone that no group reads: mq.keep_unread keeps them"
                );
            }
            let used = room(data)
                .and_then(|(free, all)| (100 * all.saturating_sub(free)).checked_div(all));
            match used {
                Some(share) if share > *share_max => {
                    sooner_ms = (sooner_ms / 2).max(KEEP_MS_MIN);
                    let oldest_topic = self.oldest_topic().await;
                    tracing::warn!(
                        share,
                        oldest_topic = oldest_topic.as_deref(),
                        keep_s = sooner_ms / 1_000,
                        "the disk fills up: consumed messages go sooner"
                    );
                    self.expire_consumed(sooner_ms).await;
                }
                _ => sooner_ms = usual_ms,
            }
        }
    }

    async fn oldest_topic(&self) -> Option<Name> {
        self.scan(|state| state.oldest_topic().cloned())
            .await
            .ok()?
    }

    /// Submits the commands that delete expired messages. No other function submits them. After a
    /// failure, the next periodic call deletes the remaining messages.
    async fn delete_expired(&self, rule: Retention) {
        let host = &self.0.host;
        if !self.state().lock().has_version_4() {
            let expire = Command::Expire {
                keep_ms: rule.keep_ms,
                even_unconsumed: rule.even_unconsumed,
                keeps_unread: rule.keeps_unread,
            };
            let _ = host.submit(expire).await;
            return;
        }
        let horizon_ms = self.settings().keep.as_millis() as u64;
        let batch = |from| Command::ExpireBatch {
            rule,
            horizon_ms,
            from,
        };
        let mut from = None;
        while let Ok(CommandResult::Resume(topic, queue)) = host.submit(batch(from)).await {
            from = Some((topic, queue));
        }
    }

    /// Makes room before the usual time.
    async fn expire_consumed(&self, keep_ms: u64) {
        let settings = self.settings();
        let rule = Retention {
            keep_ms,
            even_unconsumed: false,
            keeps_unread: settings.keeps_unread || !settings.even_unconsumed,
        };
        self.delete_expired(rule).await;
        // The log is truncated after a snapshot. From version 4 on, compaction requests it.
        if !self.state().lock().has_version_4() {
            (self.0.log.shorten)();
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

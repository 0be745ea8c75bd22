//! Expires the members of groups, and records in the log which subscriptions they use.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::diagnosis::subscribed_filter;
use super::pulls::PullKey;
use super::{IDLE_TIMEOUT, MessageLog, remoting};
use crate::state::{Broker, Command, Name};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between the records of skipped messages. Most consumers commit past them meanwhile.
const SKIPPED_INTERVAL: Duration = Duration::from_secs(60);
/// The age at which the recorded use of a subscription is renewed, in milliseconds.
const RENEWAL_MS: u64 = 600_000;
const COMMANDS_PER_ENTRY_MAX: usize = 256;
/// Maximum number of index records that one round reads to continue a range of skipped messages.
const GAP_RECORDS_MAX: u64 = 10_000;

impl MessageLog {
    pub(super) async fn track_subscriptions(self) {
        let mut skipped_recorded_at = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            self.expire_members();

            let state = self.frozen_state();
            if !state.tracks_subscription_use() {
                continue;
            }

            let mut commands = self.named_commands(&state);
            if skipped_recorded_at.elapsed() >= SKIPPED_INTERVAL {
                skipped_recorded_at = Instant::now();
                commands.extend(self.skipped_commands(&state).await);
            }
            drop(state);

            for commands in commands.chunks(COMMANDS_PER_ENTRY_MAX) {
                // The next round submits them again.
                if self.submit_all(commands.to_vec()).await.is_err() {
                    break;
                }
            }
        }
    }

    /// Removes the members that no heartbeat names any more. Their connection stays open while their
    /// process has another client.
    ///
    /// Source:
    /// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/ConsumerManager.java
    fn expire_members(&self) {
        for group in self.clients().remove_expired(IDLE_TIMEOUT) {
            tracing::warn!(%group, "removed a consumer whose heartbeats no longer name its group");
            remoting::rebalance_group(self, &group);
        }

        let mut members = BTreeSet::new();
        for group in self.clients().consumer_groups() {
            let connections = self.clients().consumer_connections(&group).into_iter();
            members.extend(connections.map(|(_, member)| (group.clone(), member.link.id)));
        }
        self.pulls().retain(&|key, state| {
            let used_at = state.pulled_at.max(state.notified_at);
            used_at.is_some_and(|time| time.elapsed() < IDLE_TIMEOUT)
                || members.contains(&(key.group.clone(), key.link))
        });
    }

    fn named_commands(&self, state: &Broker) -> Vec<Command> {
        let now_ms = state.timeout_ms(self.now_ms());
        let online = self.local_groups();

        let commands = state.groups().filter_map(|(name, group)| {
            let consumers = online.contains(name).then(|| self.local_consumers(name));
            let clustering = consumers.iter().flatten().filter(|it| !it.is_broadcasting);
            let named = BTreeSet::from_iter(clustering.flat_map(|it| it.subscriptions.keys()));
            let topics = Vec::from_iter(named.into_iter().map(|topic| Name::from(&**topic)));

            let is_outdated = |topic: &&Name| match group.unused_ms(topic, now_ms) {
                Some(unused_ms) => unused_ms >= RENEWAL_MS && topics.contains(topic),
                None => true,
            };
            let has_returned = !topics.is_empty() && group.active_ms + RENEWAL_MS <= now_ms;
            let is_due = has_returned || group.subscribed_topics().iter().any(is_outdated);

            is_due.then(|| Command::Named {
                group: name.clone(),
                topics,
            })
        });
        commands.collect()
    }

    async fn skipped_commands(&self, state: &Broker) -> Vec<Command> {
        let mut commands = Vec::new();
        for (key, pull) in self.pulls().select(&|_| true) {
            if let Some(offsets) = self.newly_skipped(state, &key, pull.skipped).await {
                commands.push(Command::Skipped {
                    group: key.group,
                    topic: key.topic,
                    queue: key.queue,
                    offsets,
                });
            }
        }
        commands
    }

    /// Returns the messages from the group's first needed one on that its filter has passed over.
    /// `skipped` are those of one connection.
    async fn newly_skipped(
        &self,
        state: &Broker,
        key: &PullKey,
        skipped: Range<u64>,
    ) -> Option<Range<u64>> {
        let progress = state.group(&key.group)?.progress(&key.topic, key.queue)?;
        let needed = progress.first_needed().filter(|it| *it < skipped.end)?;
        if self.clients().is_broadcasting(&key.group, key.link) {
            return None;
        }
        if skipped.contains(&needed) {
            return Some(skipped);
        }

        // After a reconnection, the last skips of the earlier connection are not recorded.
        if Some(needed) == progress.offset {
            return None;
        }
        let filter = subscribed_filter(&self.local_consumers(&key.group), &key.topic);
        let count = (skipped.start - needed).min(GAP_RECORDS_MAX) as usize;
        let records = self
            .read_records(&key.topic, key.queue, needed, count)
            .await
            .ok()?;
        let passed_over = records
            .iter()
            .take_while(|(_, record)| !filter.may_match(record.tag));
        let (last, _) = passed_over.last()?;

        Some(
            needed..if last + 1 >= skipped.start {
                skipped.end
            } else {
                last + 1
            },
        )
    }
}

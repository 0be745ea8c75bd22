//! The use of each group's subscriptions. The offsets of one that no consumer names any more would
//! otherwise keep its topic's messages forever.
//!
//! All times are on the timeout clock. See [`super::Broker::timeout_ms`].

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::command::{CommandResult, Rejection};
use super::group::Group;
use super::position::Name;

/// The subscriptions whose offsets do not delay retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedRule {
    /// The time for which no consumer has named such a subscription, in milliseconds.
    pub after_ms: u64,
    /// Whether this includes groups that have named no other subscription either.
    pub includes_offline_groups: bool,
}

impl Group {
    /// Returns the topics in which the group has an offset, without its retry topic.
    pub fn subscribed_topics(&self) -> Vec<&Name> {
        let mut topics: Vec<&Name> = self
            .all_progress()
            .filter(|(topic, _, progress)| progress.offset.is_some() && !is_retry_topic(topic))
            .map(|(topic, ..)| topic)
            .collect();
        topics.dedup();
        topics
    }

    /// Returns the time since a consumer has last named `topic`, if one was recorded.
    pub fn unused_ms(&self, topic: &str, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(*self.named_ms.get(topic)?))
    }

    pub(super) fn is_released(&self, topic: &str, rule: UnusedRule, now_ms: u64) -> bool {
        let is_online = || self.active_ms.saturating_add(rule.after_ms) > now_ms;
        self.unused_ms(topic, now_ms) >= Some(rule.after_ms)
            && (rule.includes_offline_groups || is_online())
    }

    /// Records the use of a topic in which the group has progress.
    pub(super) fn record_use(&mut self, topic: &Name, now_ms: u64) {
        if let Some(named_ms) = self.named_ms.get_mut(topic) {
            *named_ms = now_ms;
        } else if !is_retry_topic(topic) {
            self.named_ms.insert(topic.clone(), now_ms);
        }
    }

    pub(super) fn forget_topic(&mut self, name: &Name) {
        self.progress.retain(|(topic, _), _| topic != name);
        self.named_ms.remove(name);
    }
}

fn is_retry_topic(topic: &str) -> bool {
    topic.starts_with("%RETRY%")
}

impl Broker {
    /// Applies [`Command::Named`](super::Command::Named).
    pub(super) fn record_named(
        &mut self,
        name: &Name,
        topics: &[Name],
        now_ms: u64,
    ) -> CommandResult {
        let Some(group) = self.groups.get_mut(name).map(Arc::make_mut) else {
            return CommandResult::Done;
        };
        if !topics.is_empty() {
            group.active_ms = now_ms;
        }

        let subscribed = Vec::from_iter(group.subscribed_topics().into_iter().cloned());
        for topic in subscribed {
            if topics.contains(&topic) || !group.named_ms.contains_key(&topic) {
                group.record_use(&topic, now_ms);
            }
        }
        CommandResult::Done
    }

    /// Applies [`Command::Skipped`](super::Command::Skipped).
    pub(super) fn record_skipped(
        &mut self,
        (name, topic, queue): (&Name, Name, u32),
        offsets: Range<u64>,
    ) -> CommandResult {
        let is_stored = offsets.end <= self.queue_end(&topic, queue);
        let group = self.groups.get_mut(name).map(Arc::make_mut);

        if let Some(progress) = group.and_then(|group| group.progress.get_mut(&(topic, queue)))
            && progress.reset.is_none()
            && is_stored
        {
            let earlier = progress.skipped.take();
            let adjacent = earlier.filter(|it| (it.start..=it.end).contains(&offsets.start));
            progress.skipped = Some(adjacent.map_or(offsets.start, |it| it.start)..offsets.end);
        }
        CommandResult::Done
    }

    pub(super) fn unsubscribe(&mut self, name: Name, topic: &Name) -> CommandResult {
        let Some(group) = self.groups.get_mut(&name) else {
            return CommandResult::Refused(Rejection::NoGroup(name));
        };
        Arc::make_mut(group).forget_topic(topic);
        CommandResult::Done
    }
}

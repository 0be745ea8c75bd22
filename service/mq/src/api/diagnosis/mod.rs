//! The diagnosis of consumer groups: why a group lags, misses messages or keeps them on the disk.
//!
//! The `consumers` of all nodes are compared with each other (`members`) and with the group's
//! offsets (`queues`). Each problem becomes a `finding`.

mod consumers;
mod finding;
mod members;
mod queues;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::admin::format_offset_id;
use super::deliver::DeliveredMessage;
use super::filter::MessageFilter;
use super::{Lag, MessageLog};
use crate::state::{Broker, Name};
pub(super) use consumers::{
    Consumer, ConsumersReport, ConsumersRequest, GroupActivity, subscribed_filter,
};
use finding::{Finding, FindingKind};
pub(super) use members::live;
use queues::{GroupInLog, STALL_MS, Stall};

/// Interval between the diagnoses of all groups, which the metrics report.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time for reading the messages that block queues. They may be in a slow object store.
const READS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of messages that a filter may pass over before the one that blocks a queue.
const FILTERED_MESSAGES_MAX: usize = 10_000;

/// The number of findings of each group and kind.
pub(super) type FindingCounts = BTreeMap<(Name, FindingKind), u64>;

/// The state of one log at the start of a diagnosis.
struct LogView {
    log: MessageLog,
    state: Broker,
    lags: BTreeMap<(Name, Name), Lag>,
    now_ms: u64,
    is_low_on_disk: bool,
}

impl MessageLog {
    /// Diagnoses all groups periodically, on one node of the cluster.
    pub(super) async fn run_diagnoses(self) {
        loop {
            sleep(DIAGNOSIS_INTERVAL).await;

            let mut counts = FindingCounts::new();
            if self.leader().as_ref() == Some(&self.settings().node) {
                let report = self.collect_consumers(None).await;
                for (group, findings) in self.diagnose(None, &report).await {
                    for finding in findings {
                        *counts.entry((group.clone(), finding.kind)).or_default() += 1;
                    }
                }
            }
            *self.0.finding_counts.lock() = counts;
        }
    }

    /// Returns the result of the last periodic diagnosis. It is empty unless this node is the leader.
    pub(crate) fn finding_counts(&self) -> FindingCounts {
        self.0.finding_counts.lock().clone()
    }

    /// Returns the findings of one group or of all.
    pub(super) async fn diagnose(
        &self,
        only_group: Option<&str>,
        report: &ConsumersReport,
    ) -> BTreeMap<Name, Vec<Finding>> {
        let is_wanted = |name: &Name| only_group.is_none_or(|group| *group == **name);
        let mut views = Vec::new();
        for log in self.all_logs() {
            let lags = log.lags_of_groups(is_wanted).await;
            let state = log.frozen_state();
            let is_low_on_disk = !log.state().lock().low_disk_nodes().is_empty();
            views.push(LogView {
                now_ms: state.timeout_ms(log.now_ms()),
                log,
                state,
                lags,
                is_low_on_disk,
            });
        }

        let groups = views.iter().flat_map(|view| view.state.groups());
        let names = BTreeSet::from_iter(groups.map(|(name, _)| name.clone()).filter(is_wanted));
        let deadline = Instant::now() + READS_TIMEOUT;
        let no_activity = GroupActivity::default();

        let mut diagnoses = BTreeMap::new();
        for name in names {
            let activity = report.groups.get(&name).unwrap_or(&no_activity);
            let mut findings = members::check_members(&activity.consumers);
            if !report.is_partial {
                findings.extend(find_stalled_queues(&views, &name, activity, deadline).await);
            }

            let consumers = (!report.is_partial).then_some(&activity.consumers[..]);
            let groups = views.iter().filter_map(|view| view.state.group(&name));
            let topics = BTreeSet::from_iter(groups.flat_map(|group| group.subscribed_topics()));
            for topic in topics {
                findings.extend(self.check_subscription(&views, &name, topic, consumers));
            }

            diagnoses.insert(name, findings);
            tokio::task::coop::consume_budget().await;
        }
        diagnoses
    }

    /// Returns the most important reason why a subscription keeps messages. `consumers` is `None` if
    /// they are not all known.
    fn check_subscription(
        &self,
        views: &[LogView],
        group: &Name,
        topic: &Name,
        consumers: Option<&[Consumer]>,
    ) -> Option<Finding> {
        let names_topic =
            |it: &Consumer| !it.is_broadcasting && it.subscriptions.contains_key(&**topic);
        let is_named = consumers.is_none_or(|consumers| consumers.iter().any(names_topic));
        let unused_ms = views
            .iter()
            .filter_map(|view| view.state.group(group)?.unused_ms(topic, view.now_ms))
            .min();

        let key = (group.clone(), topic.clone());
        let lags = views.iter().filter_map(|view| view.lags.get(&key));
        let age_ms = lags.map(|lag| lag.latency_ms).max().unwrap_or(0);

        let finding = |kind| Finding::new(kind, Some(topic), Vec::new());
        let unsubscribe = ["group", "unsubscribe", group, topic];
        let unused_after_ms = self.settings().unused_subscription_after.as_millis() as u64;

        if !is_named && unused_ms >= Some(unused_after_ms) {
            Some(finding(FindingKind::UnusedSubscription).with_command(&unsubscribe))
        } else if !is_named && age_ms >= STALL_MS && unused_ms.is_none_or(|ms| ms >= STALL_MS) {
            Some(finding(FindingKind::NoConsumer).with_command(&unsubscribe))
        } else if age_ms > self.effective_keep_ms(views, topic)? {
            Some(finding(FindingKind::HeldMessages).with_command(&["reset", group, topic]))
        } else {
            None
        }
    }

    /// Returns the age at which a topic's consumed messages are deleted now.
    fn effective_keep_ms(&self, views: &[LogView], topic: &str) -> Option<u64> {
        if views.iter().any(|view| view.is_low_on_disk) {
            return Some(STALL_MS);
        }

        let rule = self.retention_policy()?.rule;
        let keep_ms = self
            .topic_definition(topic)?
            .keep_ms()
            .unwrap_or(rule.keep_ms);
        (!rule.even_unconsumed).then_some(keep_ms)
    }

    /// Returns the first message from offset `from` on that matches a filter.
    async fn read_first_match(
        &self,
        (topic, queue): (&Name, u32),
        from: u64,
        filter: &MessageFilter,
    ) -> Option<DeliveredMessage> {
        let is_filtered = filter.is_sql() || !filter.tag_list().is_empty();
        let count = if is_filtered {
            FILTERED_MESSAGES_MAX
        } else {
            1
        };

        for (offset, record) in self.read_records(topic, queue, from, count).await.ok()? {
            if filter.may_match(record.tag) {
                let read = self.read_for_delivery(topic, queue, offset, record.place);
                let message = read.await.ok()??;
                if filter.matches(&message.properties) {
                    return Some(message);
                }
            }
        }
        None
    }
}

async fn find_stalled_queues(
    views: &[LogView],
    name: &Name,
    activity: &GroupActivity,
    deadline: Instant,
) -> Vec<Finding> {
    let topics = activity
        .consumers
        .iter()
        .flat_map(|it| it.subscriptions.keys());
    let mut findings = Vec::new();

    for topic in BTreeSet::from_iter(topics.map(|topic| Name::from(&**topic))) {
        let mut unread = Vec::new();
        for view in views {
            let broker = &view.log.settings().broker_name;
            let Some(group) = view.state.group(name) else {
                continue;
            };
            let group = GroupInLog {
                state: &view.state,
                group,
                activity,
                broker,
                now_ms: view.now_ms,
            };

            for (queue, stall) in group.stalled_queues(&topic) {
                if stall == Stall::Unread {
                    let owner = activity.owner(broker, &topic, queue);
                    let suffix = owner.map(|id| format!(" ({id})")).unwrap_or_default();
                    unread.push(format!("{broker}/{queue}{suffix}"));
                } else {
                    let filter = subscribed_filter(&activity.consumers, &topic);
                    let blocked = describe_blocked(
                        &view.log,
                        (name, &topic, queue),
                        &filter,
                        stall,
                        deadline,
                    );
                    findings.extend(blocked.await);
                }
            }
        }

        if !unread.is_empty() {
            findings.push(Finding::new(
                FindingKind::UnreadQueues,
                Some(&topic),
                unread,
            ));
        }
    }
    findings
}

/// Returns the finding for an ordered queue, with the message that blocks it.
async fn describe_blocked(
    log: &MessageLog,
    (group, topic, queue): (&Name, &Name, u32),
    filter: &MessageFilter,
    stall: Stall,
    deadline: Instant,
) -> Option<Finding> {
    let (Stall::Retried(offset) | Stall::Uncommitted(offset)) = stall else {
        return None;
    };
    let read = timeout_at(
        deadline,
        log.read_first_match((topic, queue), offset, filter),
    );
    let message = read.await.ok().flatten();

    let is_old = |message: &DeliveredMessage| message.client_stored_ms() + STALL_MS <= log.now_ms();
    if stall == Stall::Uncommitted(offset) && !message.as_ref().is_some_and(is_old) {
        return None;
    }

    let offset = message.as_ref().map_or(offset, |message| message.offset);
    let broker = &log.settings().broker_name;
    let id = message.map(|message| match message.properties.unique_id() {
        "" => format_offset_id(log, message.position),
        id => id.to_owned(),
    });
    let subjects = [format!("{broker}/{queue}@{offset}")].into_iter().chain(id);

    let queue = queue.to_string();
    let next = (offset + 1).to_string();
    let skip = [
        "reset", group, topic, "--broker", broker, "--queue", &queue, "--offset", &next,
    ];
    Some(
        Finding::new(FindingKind::BlockedQueue, Some(topic), subjects.collect())
            .with_command(&skip),
    )
}

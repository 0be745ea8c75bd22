//! Decides which messages a receiver needs. It performs no I/O and reads no clock.
//!
//! Source of the rules: prometheus/alertmanager:notify/dedup_stage.go

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_service_role::DELIVERY_PERIOD;
use diwan_wire_admin::alerts::ReceiverKind;

use super::receiver::Receiver;
use crate::rules::notification_log::{
    FiringAlerts, NotifiedGroup, SentGroup, addresses_of, group_key, group_name, settings_hash,
};
use crate::rules::silences::Silences;
use crate::rules::state::{
    Alert, Command, Notification, Novelty, RulesLedger, StoredReceiver, StringPairs, fingerprint,
};

/// The interval at which Alertmanager receives the firing alerts again.
const RESEND_MS: u64 = 60_000;
/// The default interval of reminders for the other receivers.
const REPEAT_MS: u64 = 4 * 3_600_000;
/// The name under which the queue is planned like a group. No alert has this name.
const QUEUE_GROUP: &str = "";

/// The step that brings one address of a receiver up to date about one group.
#[derive(Default)]
pub(in crate::rules) struct Update {
    /// The [`group_key`].
    pub(in crate::rules) group: String,
    pub(in crate::rules) address: String,
    /// The content of the message. It is empty if only the record has to change.
    pub(in crate::rules) notifications: Vec<Notification>,
    /// The command to submit once the message has been delivered.
    pub(in crate::rules) record: Option<Command>,
    /// Number of resolutions and alarms that are given up because of their age.
    pub(in crate::rules) expired: u64,
    /// The time for which `group_wait` or `group_interval` holds the message, from when it is first due.
    pub(in crate::rules) hold_ms: u64,
}

/// The state of a group that only the leader has.
#[derive(Clone, Default)]
pub(in crate::rules) struct GroupMemory {
    /// The time of this leader's last delivered message.
    sent_ms: Option<i64>,
    /// The alerts in the messages without a response. The receiver may have either state of them,
    /// so it needs the current one.
    unconfirmed: BTreeSet<u64>,
}

impl GroupMemory {
    pub(in crate::rules) fn record_delivery(&mut self, update: &Update, now_ms: i64) {
        self.unconfirmed.clear();
        if !update.notifications.is_empty() {
            self.sent_ms = Some(now_ms);
        }
    }

    pub(in crate::rules) fn record_missing_response(&mut self, update: &Update) {
        let notifications = update.notifications.iter();
        let alerts = notifications.filter(|sent| !sent.is_alarm());
        self.unconfirmed
            .extend(alerts.map(|sent| fingerprint(&sent.alert.labels)));
    }
}

/// The inputs from which the updates of one receiver follow.
pub(in crate::rules) struct Planner<'a> {
    pub(in crate::rules) ledger: &'a RulesLedger,
    pub(in crate::rules) receiver: &'a Receiver,
    pub(in crate::rules) silences: &'a Silences,
    pub(in crate::rules) external_labels: &'a StringPairs,
    pub(in crate::rules) now_ms: i64,
}

impl Planner<'_> {
    /// Returns the updates that are due. It removes the groups that have ended from `memories`.
    pub(in crate::rules) fn due_updates(
        &self,
        memories: &mut BTreeMap<String, GroupMemory>,
    ) -> Vec<Update> {
        let Some(stored) = self.ledger.receivers.get(&self.receiver.name) else {
            return Vec::new();
        };
        let addresses = addresses_of(&self.receiver.settings);
        let queue_updates = addresses
            .iter()
            .filter_map(|address| self.plan_queue(stored, address));
        let mut updates = Vec::from_iter(queue_updates);
        // In version 1, a reminder would repeat an alert that is still in the queue.
        if !self.ledger.is_upgraded && !updates.is_empty() {
            return updates;
        }

        let firing_groups = self
            .ledger
            .firing_groups(&self.receiver.settings.paging.group_by);
        let no_alerts = FiringAlerts::new();
        for address in addresses {
            let keys = stored.notified.keys().chain(memories.keys());
            let earlier_names = keys.filter_map(|key| group_name(key, address));
            let names = earlier_names.chain(firing_groups.keys().map(|name| &**name));
            let mut names = BTreeSet::from_iter(names.map(str::to_owned));
            names.remove(QUEUE_GROUP);

            for name in names {
                let key = group_key(address, &name);
                let firing = firing_groups.get(&*name).unwrap_or(&no_alerts);
                let memory = memories.get(&key).cloned().unwrap_or_default();
                match self.plan_group(stored, &key, firing, &memory) {
                    Some(update) => updates.push(Update {
                        address: address.to_owned(),
                        ..update
                    }),
                    None if firing.is_empty() && !self.awaits_interval(&memory) => {
                        drop(memories.remove(&key))
                    }
                    None => {}
                }
            }
        }
        updates
    }

    fn is_silenced(&self, alert: &Alert) -> bool {
        self.silences
            .is_silenced([&alert.labels, self.external_labels], self.now_ms)
    }

    fn is_selected(&self, alert: &Alert) -> bool {
        self.receiver.selects([&alert.labels, self.external_labels])
    }

    /// Returns whether `group_interval` still applies to a group that has ended. Without a message
    /// about its end, a flapping alert would otherwise start a new group each time.
    fn awaits_interval(&self, memory: &GroupMemory) -> bool {
        let settings = &self.receiver.settings;
        let interval_ms = settings.paging.group_interval_ms.unwrap_or(0);
        let is_recent = |sent_ms: i64| self.now_ms.abs_diff(sent_ms) < interval_ms;
        settings.skip_resolved && memory.sent_ms.is_some_and(is_recent)
    }

    /// Returns the time for which a message about a group waits for further changes.
    fn hold_ms(&self, last: &NotifiedGroup, memory: &GroupMemory) -> u64 {
        let paging = &self.receiver.settings.paging;
        match memory
            .sent_ms
            .or(last.time_ms)
            .filter(|_| !last.firing.is_empty() || self.awaits_interval(memory))
        {
            Some(sent_ms) => paging
                .group_interval_ms
                .unwrap_or(0)
                .saturating_sub(self.now_ms.abs_diff(sent_ms)),
            None => paging.group_wait_ms.unwrap_or(0),
        }
    }

    /// Removes the notifications about events that are too old to send. Returns their number.
    fn remove_expired(&self, notifications: &mut Vec<Notification>) -> u64 {
        let oldest_ms = self.now_ms - DELIVERY_PERIOD.as_millis() as i64;
        let is_expired = |notification: &mut Notification| {
            notification.resolved_ms.or(notification.alert.fired_ms) < Some(oldest_ms)
        };
        notifications.extract_if(.., is_expired).count() as u64
    }

    fn plan_queue(&self, stored: &StoredReceiver, address: &str) -> Option<Update> {
        let queued = self.ledger.queued_from(stored.position_of(address));
        if queued.len() == 0 {
            return None;
        }

        // After an upgrade, the changes that remain in the queue are covered by their groups.
        let is_wanted = |notification: &&Notification| {
            (notification.is_alarm() || !self.ledger.is_upgraded)
                && self.receiver.accepts(notification, self.external_labels)
                && !self.is_silenced(&notification.alert)
        };
        let mut notifications = Vec::from_iter(queued.filter(is_wanted).cloned());

        let receiver = self.receiver.name.clone();
        let position = self.ledger.queue_end();
        let record = if address.is_empty() {
            Command::Delivered {
                receiver,
                position,
                repeated_ms: None,
            }
        } else {
            Command::DeliveredToAddress {
                receiver,
                address: address.to_owned(),
                position,
            }
        };

        Some(Update {
            group: group_key(address, QUEUE_GROUP),
            address: address.to_owned(),
            expired: self.remove_expired(&mut notifications),
            notifications,
            record: Some(record),
            hold_ms: 0,
        })
    }

    fn is_alertmanager(&self) -> bool {
        self.receiver.settings.kind == ReceiverKind::Alertmanager
    }

    fn is_reminder_due(&self, last_message_ms: Option<i64>) -> bool {
        let interval_ms = match self.receiver.settings.repeat_ms {
            _ if self.is_alertmanager() => RESEND_MS,
            None => REPEAT_MS,
            Some(0) => u64::MAX,
            Some(interval_ms) => interval_ms,
        };
        last_message_ms.is_none_or(|sent_ms| self.now_ms.abs_diff(sent_ms) >= interval_ms)
    }

    /// Returns the last message about a group. In version 1, the queue has delivered every change.
    fn last_message(
        &self,
        stored: &StoredReceiver,
        key: &str,
        firing: &FiringAlerts<'_>,
    ) -> NotifiedGroup {
        if self.ledger.is_upgraded {
            return stored.notified.get(key).cloned().unwrap_or_default();
        }

        let selected = firing
            .iter()
            .filter(|(_, (_, alert))| self.is_selected(alert));
        NotifiedGroup {
            firing: selected.map(|(id, _)| *id).collect(),
            time_ms: stored.repeated_ms,
        }
    }

    /// Compares the firing alerts of a group with the last message about it. Returns `None` if
    /// neither a message nor a change of the record is due.
    fn plan_group(
        &self,
        stored: &StoredReceiver,
        key: &str,
        firing: &FiringAlerts<'_>,
        memory: &GroupMemory,
    ) -> Option<Update> {
        let last = self.last_message(stored, key, firing);
        let sent_ids = &last.firing | &memory.unconfirmed;

        // A silenced alert never causes a message. It stays in the messages of a receiver that
        // already has it, which would otherwise take it for resolved.
        let mut current = BTreeMap::new();
        let mut has_new_alert = false;
        let mut needs_reminders = false;
        let is_reminder_due = self.is_reminder_due(memory.sent_ms.or(last.time_ms));
        for (id, (rule, alert)) in firing
            .iter()
            .filter(|(_, (_, alert))| self.is_selected(alert))
        {
            let is_audible = !self.is_silenced(alert);
            if is_audible || sent_ids.contains(id) {
                let mut notification = Notification::new(Arc::clone(alert), None);
                notification.rule = (*rule).to_owned();
                notification.novelty = match is_audible {
                    true if !last.firing.contains(id) || memory.unconfirmed.contains(id) => {
                        Novelty::New
                    }
                    true if is_reminder_due => Novelty::Reminder,
                    _ => Novelty::Known,
                };
                has_new_alert |= notification.novelty == Novelty::New;
                current.insert(*id, notification);
                // Alertmanager resolves an alert that it does not receive again.
                needs_reminders |= is_audible || self.is_alertmanager();
            }
        }

        // Only the alerts that the receiver may have seen firing are resolved.
        let ended_ids = sent_ids.iter().filter(|id| !firing.contains_key(id));
        let resolutions = ended_ids
            .filter_map(|id| self.ledger.resolved.get(id))
            .filter(|resolution| self.receiver.accepts(resolution, self.external_labels));
        let mut resolutions = Vec::from_iter(resolutions.cloned());
        let expired = self.remove_expired(&mut resolutions);

        let has_message =
            has_new_alert || !resolutions.is_empty() || needs_reminders && is_reminder_due;

        // Without a message, the record only loses the alerts whose end is not sent.
        let mut content = last.clone();
        let mut notifications = Vec::new();
        if has_message {
            content.firing = current.keys().copied().collect();
            content.time_ms = Some(self.now_ms);
            notifications.extend(current.into_values().chain(resolutions));
        } else {
            content.firing.retain(|id| current.contains_key(id));
        }

        (has_message || content != last).then(|| Update {
            group: key.to_owned(),
            notifications,
            record: self.record_command(key, &last, content),
            expired,
            hold_ms: if has_message {
                self.hold_ms(&last, memory)
            } else {
                0
            },
            ..Update::default()
        })
    }

    fn record_command(
        &self,
        group: &str,
        last: &NotifiedGroup,
        content: NotifiedGroup,
    ) -> Option<Command> {
        let receiver = self.receiver.name.clone();
        if self.is_alertmanager() && content.firing == last.firing {
            // Recording the messages of every minute would keep the log busy.
            None
        } else if self.ledger.is_upgraded {
            Some(Command::Notified(SentGroup {
                receiver,
                settings_hash: settings_hash(&self.receiver.settings),
                group: group.to_owned(),
                content,
            }))
        } else {
            Some(Command::Delivered {
                receiver,
                position: 0,
                repeated_ms: content.time_ms,
            })
        }
    }
}

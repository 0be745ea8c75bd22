//! The state machine of the `metrics` log: rule files, receivers, silences and active alerts.
//!
//! It also holds `prometheus.yml`, and records what each receiver has been sent. See
//! `notification_log`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Output, Service, State, json};
use diwan_wire_admin::alerts::{Paging, ReceiverKind, ReceiverSettings, Silence};
use diwan_wire_hash::fnv1a;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::file::RULES_MAX;
use super::notification_log::{NotifiedGroup, SentGroup};

/// The version of the log that adds silences, email, `prometheus.yml`, and notifications from the
/// state of a group.
const GROUP_STATE_VERSION: u32 = 2;
/// The version of the log that adds [`Command::AtRevision`], and the revisions and [`Paging`] of
/// receivers.
pub(super) const CONDITIONS_VERSION: u32 = 3;
const FILES_MAX: usize = 100;
const SILENCES_MAX: usize = 1_000;
/// The time for which an expired silence stays listed, as in Alertmanager.
const SILENCE_RETENTION_MS: i64 = 120 * 3_600_000;
const RECEIVERS_MAX: usize = 32;
/// Maximum number of pending and firing alerts of all rules.
const ALERTS_MAX: usize = 10_000;
/// Maximum number of queued alarms, and of resolved alerts. The oldest is dropped first.
pub(super) const QUEUE_MAX: usize = 10_000;

pub(super) type StringPairs = BTreeMap<String, String>;
/// The alerts of one rule, by the [`fingerprint`] of their labels.
pub(super) type Alerts = BTreeMap<u64, Arc<Alert>>;

/// Returns the hash by which Alertmanager identifies a label set: FNV-1a, with the byte 255 after
/// each name and value.
pub(super) fn fingerprint(labels: &StringPairs) -> u64 {
    let bytes = labels
        .iter()
        .flat_map(|(name, value)| [name, value])
        .flat_map(|text| text.bytes().chain([255]));
    fnv1a(bytes)
}

/// A pending or firing alert. In the log, the value and annotations are those of its last change of
/// state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Alert {
    pub(super) labels: StringPairs,
    pub(super) annotations: StringPairs,
    pub(super) value: String,
    /// The time at which the condition became true.
    pub(super) active_ms: i64,
    /// `None` while the alert is pending.
    pub(super) fired_ms: Option<i64>,
    /// The time since which only `keep_firing_for` keeps the alert firing.
    pub(super) keep_firing_since_ms: Option<i64>,
}

impl Alert {
    pub(super) fn name(&self) -> &str {
        self.labels.get("alertname").map_or("", String::as_str)
    }

    pub(super) fn state(&self) -> &'static str {
        if self.fired_ms.is_some() {
            "firing"
        } else {
            "pending"
        }
    }
}

/// An alert in a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notification {
    pub(super) alert: Arc<Alert>,
    /// `None` if the alert is firing.
    pub(super) resolved_ms: Option<i64>,
    /// The key of the alert's rule. It is empty in the queue.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) rule: String,
    #[serde(skip)]
    pub(super) novelty: Novelty,
    /// The URL of the rule's chart. The leader adds it when it sends the message, like the next two.
    #[serde(skip)]
    pub(super) chart_url: String,
    /// The URL of the timeline of the service that the labels name.
    #[serde(skip)]
    pub(super) timeline_url: String,
    /// A description of that service's latest configuration release.
    #[serde(skip)]
    pub(super) last_release: String,
    /// The zone in which a message shows the alert's times, or `None` for UTC.
    #[serde(skip)]
    pub(super) time_zone: Option<TimeZone>,
}

/// The reason why a message has an alert, in the order in which a message lists them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Novelty {
    /// The receiver does not have this state of the alert yet.
    #[default]
    New,
    Reminder,
    /// The alert only completes the state of its group.
    Known,
}

impl Notification {
    pub(super) fn new(alert: Arc<Alert>, resolved_ms: Option<i64>) -> Self {
        Self {
            alert,
            resolved_ms,
            ..Self::default()
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) text: Arc<str>,
    pub(super) rules: usize,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredPrometheusFile {
    pub(super) text: Arc<str>,
    pub(super) evaluation_interval_ms: Option<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredReceiver {
    pub(super) settings: ReceiverSettings,
    /// The position in the queue of the first notification that the receiver still needs.
    pub(super) position: u64,
    /// In version 1, the time at which all firing alerts were last sent. It is `None` after a
    /// change of the settings.
    pub(super) repeated_ms: Option<i64>,
    /// The last message about each group that has firing alerts, by the key of the group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) notified: BTreeMap<String, NotifiedGroup>,
    /// The positions that email addresses have reached in the queue. `position` is the lowest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) address_positions: BTreeMap<String, u64>,
    /// The revision that last changed the settings, from [`CONDITIONS_VERSION`] on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

impl StoredReceiver {
    /// Returns the version for the admin API. A hash of the settings would expose their secrets.
    pub(super) fn version(&self) -> u64 {
        self.revision.unwrap_or(0) + 1
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Command {
    /// Stores a rule file, or deletes it.
    File {
        name: String,
        file: Option<StoredFile>,
    },
    /// Disables a built-in alert, or enables it again.
    Disable {
        alert: String,
        is_disabled: bool,
    },
    /// Stores a receiver, or deletes it.
    Receiver {
        name: String,
        settings: Option<ReceiverSettings>,
    },
    Alerts(Transition),
    /// Queues a notification that belongs to no rule, such as a job's alarm.
    Notify(Arc<Alert>),
    /// Records that a receiver needs no notification before `position`.
    Delivered {
        receiver: String,
        position: u64,
        repeated_ms: Option<i64>,
    },
    /// Records that one email address of a receiver needs no notification before `position`.
    DeliveredToAddress {
        receiver: String,
        address: String,
        position: u64,
    },
    /// Records that a receiver has the state of a group.
    Notified(SentGroup),
    /// Stores a silence. Its ID is the revision that this command creates.
    AddSilence {
        silence: Silence,
        now_ms: i64,
    },
    DeleteSilence(u64),
    /// Stores `prometheus.yml`, or deletes it.
    PrometheusFile(Option<StoredPrometheusFile>),
    /// Applies a command only if the ledger still has this revision.
    AtRevision(u64, Box<Command>),
    /// Changes nothing by itself, but lets the state notice a new version of the log.
    Tick,
}

impl Command {
    /// Returns whether a node that supports only version 1 could not decode the command.
    pub(super) fn needs_upgrade(&self) -> bool {
        match self {
            Self::DeliveredToAddress { .. }
            | Self::Notified(_)
            | Self::AddSilence { .. }
            | Self::DeleteSilence(_)
            | Self::PrometheusFile(_) => true,
            Self::Receiver { settings, .. } => settings
                .iter()
                .any(|settings| settings.kind == ReceiverKind::Email),
            _ => false,
        }
    }

    /// Returns whether the command needs [`CONDITIONS_VERSION`].
    pub(super) fn needs_conditions(&self) -> bool {
        match self {
            Self::AtRevision(..) => true,
            Self::Receiver { settings, .. } => {
                settings.iter().any(|it| it.paging != Paging::default())
            }
            _ => false,
        }
    }

    /// Returns whether the command increases the revision.
    fn changes_settings(&self) -> bool {
        !matches!(
            self,
            Self::Alerts(_)
                | Self::Notify(_)
                | Self::Delivered { .. }
                | Self::DeliveredToAddress { .. }
                | Self::Notified(_)
                | Self::Tick
        )
    }
}

/// Changes to the alerts of one rule. Applying them twice has no further effect.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Transition {
    /// The epoch of the leader that evaluated the rule.
    pub(super) epoch: u64,
    /// The revision of the rules that it used.
    pub(super) revision: u64,
    pub(super) rule: String,
    pub(super) time_ms: i64,
    pub(super) changed: Alerts,
    pub(super) ended: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(super) enum Rejection {
    #[error("the cluster would have more than {1} {0}")]
    TooMany(String, usize),
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("the leader or the rules have changed during the evaluation")]
    Outdated,
    #[error("the settings were changed in the meantime")]
    Changed,
    #[error("this feature is available once all nodes have been upgraded")]
    NeedsUpgrade,
}

/// The new revision, or the reason why a command changed nothing.
pub(super) type Outcome = Result<u64, Rejection>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RulesLedger {
    /// The number of changes to the files, the disabled alerts, the receivers and the silences.
    pub(super) revision: u64,
    pub(super) files: BTreeMap<String, StoredFile>,
    pub(super) disabled: BTreeSet<String>,
    pub(super) receivers: BTreeMap<String, StoredReceiver>,
    /// The active alerts by the key of their rule.
    pub(super) alerts: BTreeMap<String, Alerts>,
    /// The alarms that at least one receiver still needs. In version 1, it also has each alert that
    /// has fired or was resolved.
    pub(super) queue: VecDeque<Notification>,
    /// The position of the first notification in `queue`.
    pub(super) queue_start: u64,
    /// The recently resolved alerts, by their fingerprints.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) resolved: BTreeMap<u64, Notification>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) silences: BTreeMap<u64, Silence>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prometheus_file: Option<StoredPrometheusFile>,
    /// Whether the log has reached [`GROUP_STATE_VERSION`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_upgraded: bool,
    /// The log's version at the last command. It is 0 until the first command after a restore.
    #[serde(skip)]
    pub(super) log_version: u32,
}

fn check_limit(count: usize, limit: usize, description: &str) -> Result<(), Rejection> {
    if count > limit {
        Err(Rejection::TooMany(description.to_owned(), limit))
    } else {
        Ok(())
    }
}

impl RulesLedger {
    /// Ends, adds and updates the alerts of one rule. Beyond the limit on alerts, it changes
    /// nothing.
    fn apply_transition(
        &mut self,
        Transition {
            rule,
            time_ms,
            changed,
            ended,
            ..
        }: Transition,
    ) -> Result<(), Rejection> {
        let existing = self.alerts.get(&rule);
        let added = changed
            .keys()
            .filter(|id| !existing.is_some_and(|it| it.contains_key(id)))
            .count();
        check_limit(
            self.alerts.values().map(Alerts::len).sum::<usize>() + added,
            ALERTS_MAX,
            "active alerts",
        )?;

        let mut alerts = self.alerts.remove(&rule).unwrap_or_default();
        for id in ended {
            if let Some(alert) = alerts.remove(&id).filter(|alert| alert.fired_ms.is_some()) {
                self.record_resolution(&rule, id, alert, time_ms);
            }
        }

        for (id, alert) in changed {
            let previous = alerts.insert(id, alert.clone());
            let was_firing = previous.is_some_and(|previous| previous.fired_ms.is_some());
            // Only version 1 of the log sends alerts through the queue.
            if alert.fired_ms.is_some() && !was_firing && !self.is_upgraded {
                self.queue.push_back(Notification::new(alert, None));
            }
        }

        if !alerts.is_empty() {
            self.alerts.insert(rule, alerts);
        }
        self.forget_resolved(time_ms);
        Ok(())
    }

    fn put_file(&mut self, name: String, file: StoredFile) -> Result<(), Rejection> {
        let others = || self.files.iter().filter(|(other, _)| **other != name);
        let other_rules: usize = others().map(|(_, file)| file.rules).sum();
        check_limit(others().count() + 1, FILES_MAX, "rule files")?;
        check_limit(other_rules + file.rules, RULES_MAX, "rules")?;

        self.files.insert(name, file);
        Ok(())
    }

    fn put_receiver(&mut self, name: String, settings: ReceiverSettings) -> Result<(), Rejection> {
        let added = usize::from(!self.receivers.contains_key(&name));
        check_limit(self.receivers.len() + added, RECEIVERS_MAX, "receivers")?;

        self.regroup_records(&name, &settings);
        let position = self.queue_end();
        let revision = (self.log_version >= CONDITIONS_VERSION).then_some(self.revision + 1);
        let receiver = self
            .receivers
            .entry(name)
            .or_insert_with(|| StoredReceiver {
                settings: settings.clone(),
                position,
                repeated_ms: None,
                notified: BTreeMap::new(),
                address_positions: BTreeMap::new(),
                revision,
            });

        // The destination may be another one now, so it needs the firing alerts again.
        if receiver.settings != settings {
            receiver.settings = settings;
            receiver.revision = revision;
            receiver.repeated_ms = None;
            for group in receiver.notified.values_mut() {
                group.time_ms = None;
            }

            receiver.forget_former_addresses();
        }
        Ok(())
    }

    fn add_silence(&mut self, mut silence: Silence, now_ms: i64) -> Result<(), Rejection> {
        let unexpired = self
            .silences
            .values()
            .filter(|other| other.ends_ms > now_ms);
        check_limit(unexpired.count() + 1, SILENCES_MAX, "silences")?;

        // At the limit, expired silences are removed early.
        let is_full = self.silences.len() >= SILENCES_MAX;
        let oldest_end_ms = if is_full {
            now_ms
        } else {
            now_ms - SILENCE_RETENTION_MS
        };
        self.silences
            .retain(|_, other| other.ends_ms > oldest_end_ms);

        silence.id = self.revision + 1;
        self.silences.insert(silence.id, silence);
        Ok(())
    }

    /// Applies a command that the leader of `epoch` has written.
    fn apply_command(&mut self, epoch: u64, command: Command) -> Result<(), Rejection> {
        if command.needs_upgrade() && !self.is_upgraded {
            return Err(Rejection::NeedsUpgrade);
        }
        let changes_settings = command.changes_settings();

        match command {
            Command::File {
                name,
                file: Some(file),
            } => self.put_file(name, file)?,
            Command::File { name, file: None } => {
                let not_found = Rejection::NotFound(format!("the rule file {name}"));
                self.files.remove(&name).ok_or(not_found)?;
            }
            Command::Disable {
                alert,
                is_disabled: true,
            } => drop(self.disabled.insert(alert)),
            Command::Disable {
                alert,
                is_disabled: false,
            } => drop(self.disabled.remove(&alert)),
            Command::Receiver {
                name,
                settings: Some(settings),
            } => self.put_receiver(name, settings)?,
            Command::Receiver {
                name,
                settings: None,
            } => {
                let not_found = Rejection::NotFound(format!("the receiver {name}"));
                self.receivers.remove(&name).ok_or(not_found)?;
            }
            Command::AddSilence { silence, now_ms } => self.add_silence(silence, now_ms)?,
            Command::DeleteSilence(id) => {
                let not_found = Rejection::NotFound(format!("the silence {id}"));
                self.silences.remove(&id).ok_or(not_found)?;
            }
            Command::PrometheusFile(file) => self.prometheus_file = file,
            Command::Alerts(transition) => {
                // An earlier leader or an earlier revision of the rules must not change the alerts.
                if (transition.epoch, transition.revision) != (epoch, self.revision) {
                    return Err(Rejection::Outdated);
                }
                self.apply_transition(transition)?;
            }
            Command::Notify(alert) => self.queue.push_back(Notification::new(alert, None)),
            Command::Delivered {
                receiver,
                position,
                repeated_ms,
            } => {
                self.advance_position(&receiver, position, repeated_ms);
            }
            Command::DeliveredToAddress {
                receiver,
                address,
                position,
            } => {
                self.advance_address_position(&receiver, address, position);
            }
            Command::Notified(sent) => self.record_sent_group(sent),
            Command::AtRevision(revision, _) if revision != self.revision => {
                return Err(Rejection::Changed);
            }
            Command::AtRevision(_, command) => return self.apply_command(epoch, *command),
            Command::Tick => {}
        }

        self.revision += u64::from(changes_settings);
        Ok(())
    }
}

impl Service for RulesLedger {
    type Command = Command;
    type Response = Outcome;
    /// The number of notifications that were dropped because the queue was full.
    type Effect = u64;
    /// Signals that the state has changed.
    type Event = ();

    const BATCH_MAX: usize = 1;
    /// The state has no timers.
    const TIMER_INTERVAL: Duration = Duration::from_secs(3_600);

    fn version() -> u32 {
        CONDITIONS_VERSION
    }

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_responses(outcomes: &[Outcome]) -> Bytes {
        json::encode(outcomes)
    }

    fn decode_responses(content: &[u8]) -> Vec<Outcome> {
        json::decode(content)
    }

    fn apply(&mut self, context: Context, command: Command, output: &mut Output<Self>) -> Outcome {
        self.log_version = context.version;
        if context.version >= GROUP_STATE_VERSION && !self.is_upgraded {
            self.upgrade_to_group_state();
        }

        self.apply_command(context.epoch, command)?;
        match self.trim_queue() + self.limit_resolved() {
            0 => {}
            dropped => output.effect(dropped),
        }
        output.event_once(());
        Ok(self.revision)
    }

    fn due(&self) -> Option<LogTime> {
        None
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, _: u64, _: usize) -> Option<Vec<u64>> {
        None
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        json::write_snapshot(state.lock().clone())
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<()>,
    ) -> io::Result<Self> {
        events.push(());
        json::read_snapshot(input)
    }
}

//! The state machine of the `metrics` log: rule files, receivers, active alerts and the queue of
//! notifications.
//!
//! The command that makes an alert fire or resolves it also queues the notification. A change of
//! leader therefore cannot separate the two.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Output, Service, State, json};
use diwan_wire_admin::alerts::ReceiverSettings;
use diwan_wire_hash::fnv1a;
use serde::{Deserialize, Serialize};

use super::file::RULES_MAX;

const FILES_MAX: usize = 100;
const RECEIVERS_MAX: usize = 32;
/// Maximum number of pending and firing alerts of all rules.
const ALERTS_MAX: usize = 10_000;
/// Maximum number of queued notifications. The oldest is dropped first.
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notification {
    pub(super) alert: Arc<Alert>,
    /// `None` if the alert is firing.
    pub(super) resolved_ms: Option<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredFile {
    pub(super) text: Arc<str>,
    pub(super) rules: usize,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StoredReceiver {
    pub(super) settings: ReceiverSettings,
    /// The position in the queue of the first notification that the receiver still needs.
    pub(super) position: u64,
    /// The time at which all firing alerts were last sent. `None` after a change of the settings.
    pub(super) repeated_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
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
    Tick,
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
}

/// The new revision, or the reason why a command changed nothing.
pub(super) type Outcome = Result<u64, Rejection>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RulesLedger {
    /// The number of changes to the files, the disabled alerts and the receivers.
    pub(super) revision: u64,
    pub(super) files: BTreeMap<String, StoredFile>,
    pub(super) disabled: BTreeSet<String>,
    pub(super) receivers: BTreeMap<String, StoredReceiver>,
    /// The active alerts by the key of their rule.
    pub(super) alerts: BTreeMap<String, Alerts>,
    /// The notifications that at least one receiver still needs.
    queue: VecDeque<Notification>,
    /// The position of the first notification in `queue`.
    queue_start: u64,
}

fn check_limit(count: usize, limit: usize, description: &str) -> Result<(), Rejection> {
    if count > limit {
        Err(Rejection::TooMany(description.to_owned(), limit))
    } else {
        Ok(())
    }
}

impl RulesLedger {
    /// Returns the queued notifications from `position` on.
    pub(super) fn queued_from(
        &self,
        position: u64,
    ) -> impl ExactSizeIterator<Item = &Notification> {
        self.queue
            .iter()
            .skip(position.saturating_sub(self.queue_start) as usize)
    }

    fn queue_end(&self) -> u64 {
        self.queue_start + self.queue.len() as u64
    }

    /// Removes the notifications that no receiver needs, and those that exceed the limit. Returns
    /// the number of the latter.
    fn trim_queue(&mut self) -> u64 {
        let end = self.queue_end();
        let first_needed = self
            .receivers
            .values()
            .map(|receiver| receiver.position)
            .min()
            .unwrap_or(end);
        let start = first_needed.max(end.saturating_sub(QUEUE_MAX as u64));

        self.queue.drain(..(start - self.queue_start) as usize);
        self.queue_start = start;
        self.receivers
            .values_mut()
            .for_each(|receiver| receiver.position = receiver.position.max(start));
        start - first_needed
    }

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
        for alert in ended
            .iter()
            .filter_map(|id| alerts.remove(id))
            .filter(|it| it.fired_ms.is_some())
        {
            self.queue.push_back(Notification {
                alert,
                resolved_ms: Some(time_ms),
            });
        }

        for (id, alert) in changed {
            let was_firing = alerts
                .insert(id, alert.clone())
                .is_some_and(|old| old.fired_ms.is_some());
            if alert.fired_ms.is_some() && !was_firing {
                self.queue.push_back(Notification {
                    alert,
                    resolved_ms: None,
                });
            }
        }

        if !alerts.is_empty() {
            self.alerts.insert(rule, alerts);
        }
        Ok(())
    }

    fn apply_command(&mut self, epoch: u64, command: Command) -> Result<(), Rejection> {
        let changes_settings = matches!(
            command,
            Command::File { .. } | Command::Disable { .. } | Command::Receiver { .. }
        );

        match command {
            Command::File {
                name,
                file: Some(file),
            } => {
                let others = || self.files.iter().filter(|(other, _)| **other != name);
                check_limit(others().count() + 1, FILES_MAX, "rule files")?;
                check_limit(
                    others().map(|(_, it)| it.rules).sum::<usize>() + file.rules,
                    RULES_MAX,
                    "rules",
                )?;
                self.files.insert(name, file);
            }
            Command::File { name, file: None } => {
                self.files
                    .remove(&name)
                    .ok_or(Rejection::NotFound(format!("the rule file {name}")))?;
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
            } => {
                let existing = self.receivers.get(&name);
                check_limit(
                    self.receivers.len() + usize::from(existing.is_none()),
                    RECEIVERS_MAX,
                    "receivers",
                )?;

                let position = existing.map_or(self.queue_end(), |it| it.position);
                // Storing the same settings again must not cause a reminder.
                let repeated_ms = existing
                    .filter(|it| it.settings == settings)
                    .and_then(|it| it.repeated_ms);

                self.receivers.insert(
                    name,
                    StoredReceiver {
                        settings,
                        position,
                        repeated_ms,
                    },
                );
            }
            Command::Receiver {
                name,
                settings: None,
            } => {
                self.receivers
                    .remove(&name)
                    .ok_or(Rejection::NotFound(format!("the receiver {name}")))?;
            }
            Command::Alerts(it) if (it.epoch, it.revision) != (epoch, self.revision) => {
                return Err(Rejection::Outdated);
            }
            Command::Alerts(transition) => self.apply_transition(transition)?,
            Command::Notify(alert) => self.queue.push_back(Notification {
                alert,
                resolved_ms: None,
            }),
            Command::Delivered {
                receiver,
                position,
                repeated_ms,
            } => {
                let end = self.queue_end();
                if let Some(receiver) = self.receivers.get_mut(&receiver) {
                    receiver.position = receiver.position.max(position.min(end));
                    receiver.repeated_ms = repeated_ms.or(receiver.repeated_ms);
                }
            }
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

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_answers(outcomes: &[Outcome]) -> Bytes {
        json::encode(outcomes)
    }

    fn decode_answers(content: &[u8]) -> Vec<Outcome> {
        json::decode(content)
    }

    fn apply(&mut self, context: Context, command: Command, output: &mut Output<Self>) -> Outcome {
        self.apply_command(context.epoch, command)?;
        match self.trim_queue() {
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
        let frozen = state.lock().clone();
        Box::new(move |out: &mut dyn io::Write| Ok(serde_json::to_writer(out, &frozen)?))
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<()>,
    ) -> io::Result<Self> {
        events.push(());
        Ok(serde_json::from_reader(io::BufReader::new(input))?)
    }
}

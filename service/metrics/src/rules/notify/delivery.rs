//! The task that sends the messages of one receiver.
//!
//! Each group and each email address has its own backoff, so a message that the receiver rejects
//! delays no other. A message is recorded after it has been sent. It is therefore delivered at least
//! once, and twice if the leader fails between the two steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use diwan_core_timer::Backoff;
use diwan_service_role::{DELIVERY_BACKOFF, DeliveryError};
use diwan_wire_admin::alerts::{Delivery, ReceiverKind, ReceiverSettings};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::plan::{GroupMemory, Planner, Update};
use super::receiver::Receiver;
use super::service::describe_services;
use crate::rules::SUBMIT_TIMEOUT;
use crate::rules::catalog::RuleCatalog;
use crate::rules::leader::{Leader, RETRY_INTERVAL};
use crate::rules::state::{Alert, Notification, fingerprint};
use crate::service::now_ms;

/// The shortest wait for further changes, so that alerts that fire together share a message.
const GROUP_WAIT: Duration = Duration::from_secs(1);
/// Minimum time between two chat messages. DingTalk and WeCom allow 20 in a minute.
const CHAT_PAUSE: Duration = Duration::from_secs(5);
/// Minimum time between two rounds of planning, each of which reads all alerts.
const PLANNING_PAUSE: Duration = Duration::from_millis(100);
/// The interval at which an idle receiver checks for reminders and for silences that have ended.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of messages in flight. Retries get only half, so that a new group always starts.
const IN_FLIGHT_MAX: usize = 16;

/// The state of a receiver's messages, for the APIs.
#[derive(Clone, Default)]
pub(in crate::rules) struct DeliveryStatus {
    pub(in crate::rules) delivery: Delivery,
    /// Number of alerts in the messages that are due.
    pub(in crate::rules) pending: u64,
}

/// The attempts to deliver the update of one group.
struct Attempts {
    /// The time of the next attempt. It is `None` while one is in flight.
    next: Option<Instant>,
    /// The time before which the group joins no message.
    held_until: Instant,
    backoff: Backoff,
    error: Option<DeliveryError>,
}

/// The time from which a chat robot accepts its next message. All receivers with its URL share it.
pub(in crate::rules) type Robot = tokio::sync::Mutex<Instant>;

/// The updates of one message, and the result of sending it.
type FinishedMessage = (Vec<Update>, Result<(), DeliveryError>);

struct Dispatcher {
    leader: Arc<Leader>,
    receiver: Arc<Receiver>,
    robot: Option<Arc<Robot>>,
    memories: BTreeMap<String, GroupMemory>,
    attempts: BTreeMap<String, Attempts>,
    in_flight: JoinSet<FinishedMessage>,
    /// The time before which a chat gets no further message. It is `None` while one is in flight.
    chat_ready: Option<Instant>,
    status: DeliveryStatus,
}

impl Leader {
    /// Sends the messages of one receiver. It runs until the receiver is changed or deleted.
    pub(in crate::rules) async fn run_delivery(
        self: Arc<Self>,
        name: String,
        settings: ReceiverSettings,
    ) {
        let receiver = match Receiver::new(&name, settings, self.metrics.notification_context()) {
            Ok(receiver) => Arc::new(receiver),
            Err(error) => {
                let mut status = DeliveryStatus::default();
                status.delivery.error = Some(error.to_string());
                self.deliveries.lock().insert(name, status);
                return;
            }
        };

        let mut changes = self.metrics.rules.changes.subscribe();
        let mut dispatcher = Dispatcher {
            robot: receiver
                .is_chat()
                .then(|| self.find_robot(&receiver.settings.url)),
            leader: self,
            receiver,
            memories: BTreeMap::new(),
            attempts: BTreeMap::new(),
            in_flight: JoinSet::new(),
            chat_ready: Some(Instant::now()),
            status: DeliveryStatus::default(),
        };

        loop {
            let next_round = dispatcher.run_round().await;
            tokio::select! {
                Some(Ok(message)) = dispatcher.in_flight.join_next() => dispatcher.finish_message(message),
                _ = changes.changed() => {}
                () = sleep_until(next_round) => {}
            }
            sleep(PLANNING_PAUSE).await;
        }
    }

    fn find_robot(&self, url: &str) -> Arc<Robot> {
        let mut robots = self.robots.lock();
        robots.retain(|_, robot| Arc::strong_count(robot) > 1);
        let create = || Arc::new(Robot::new(Instant::now()));
        robots.entry(url.to_owned()).or_insert_with(create).clone()
    }

    /// Gives an alert its latest annotations, the external labels, its chart and the time zone.
    fn complete_notification(
        &self,
        notification: &Notification,
        catalog: &RuleCatalog,
    ) -> Notification {
        let id = fingerprint(&notification.alert.labels);
        let mut alert = match self.rules.lock().get(&notification.rule) {
            Some(evaluation) => evaluation
                .tracked
                .with_latest_values(id, &notification.alert),
            None => Alert::clone(&notification.alert),
        };
        for (name, value) in self.metrics.external_labels().iter() {
            alert
                .labels
                .entry(name.clone())
                .or_insert_with(|| value.clone());
        }

        let expression = catalog.expression_of(&notification.rule);
        let context = self.metrics.notification_context();
        Notification {
            alert: Arc::new(alert),
            chart_url: expression
                .map(|expression| context.chart_url(expression))
                .unwrap_or_default(),
            time_zone: context.cluster_zone(),
            ..notification.clone()
        }
    }

    /// Sends one message with all `updates`, and records them if it was delivered.
    async fn deliver_updates(
        self: Arc<Self>,
        receiver: Arc<Receiver>,
        robot: Option<Arc<Robot>>,
        catalog: Arc<RuleCatalog>,
        updates: Vec<Update>,
    ) -> FinishedMessage {
        let counters = &self.metrics.rules.counters;
        let planned = updates.iter().flat_map(|update| &update.notifications);
        let mut notifications =
            Vec::from_iter(planned.map(|planned| self.complete_notification(planned, &catalog)));

        if !notifications.is_empty() {
            if receiver.settings.kind != ReceiverKind::Alertmanager {
                describe_services(&self.metrics.notification_context(), &mut notifications);
            }

            let sending = async {
                // A leader that was paused may have a successor, which has sent newer messages.
                // The barrier makes it learn of that, and the end of its leadership stops this task.
                while !self.host.read_barrier(SUBMIT_TIMEOUT).await {}

                // Only the updates of a chat share a message, and a chat has one address.
                receiver.send(&updates[0].address, &notifications).await
            };
            let result = match robot {
                Some(robot) => send_in_turn(&robot, sending).await,
                None => sending.await,
            };
            let counter = match result {
                Ok(()) => &counters.delivered_messages,
                Err(DeliveryError::Rejected(_)) => &counters.rejected_messages,
                Err(_) => &counters.retried_messages,
            };
            counter.fetch_add(1, Relaxed);
            if result.is_err() {
                return (updates, result);
            }
        }

        for update in &updates {
            while let Some(record) = update.record.clone()
                && self.metrics.rules.submit(record).await.is_err()
            {
                sleep(RETRY_INTERVAL).await;
            }
            counters
                .dropped_notifications
                .fetch_add(update.expired, Relaxed);
        }
        (updates, Ok(()))
    }
}

async fn send_in_turn<T>(robot: &Robot, sending: impl Future<Output = T>) -> T {
    let mut ready = robot.lock().await;
    sleep_until(*ready).await;
    let result = sending.await;
    *ready = Instant::now() + CHAT_PAUSE;
    result
}

impl Dispatcher {
    /// Starts the messages that are due, and returns the time of the next round.
    async fn run_round(&mut self) -> Instant {
        let leader = self.leader.clone();
        let catalog = leader.metrics.rules.catalog(&leader.host).await;
        while let Some(Ok(message)) = self.in_flight.try_join_next() {
            self.finish_message(message);
        }

        let updates = Planner {
            ledger: &leader.host.state().lock(),
            receiver: &self.receiver,
            silences: &catalog.silences,
            external_labels: &leader.metrics.external_labels(),
            now_ms: now_ms(),
        }
        .due_updates(&mut self.memories);
        self.track_attempts(&updates);
        self.publish_status(&updates);

        for message in self.select_messages(updates) {
            for update in &message {
                self.attempts
                    .entry(update.group.clone())
                    .and_modify(|attempts| attempts.next = None);
            }
            let sending = leader.clone().deliver_updates(
                self.receiver.clone(),
                self.robot.clone(),
                catalog.clone(),
                message,
            );
            self.in_flight.spawn(sending);
        }

        // An attempt that is overdue waits for a message in flight, whose end starts a round.
        let now = Instant::now();
        let next_attempts = self.attempts.values().filter_map(|attempts| attempts.next);
        let deadlines = next_attempts
            .chain(self.chat_ready)
            .filter(|time| *time + PLANNING_PAUSE > now);
        deadlines.fold(now + IDLE_INTERVAL, Instant::min)
    }

    /// Schedules the groups that have become due, and forgets those that no longer are.
    fn track_attempts(&mut self, updates: &[Update]) {
        let mut previous = std::mem::take(&mut self.attempts);
        for update in updates {
            let hold = Duration::from_millis(update.hold_ms);
            let attempts = previous.remove(&update.group).unwrap_or(Attempts {
                next: Some(Instant::now() + hold.max(GROUP_WAIT)),
                held_until: Instant::now() + hold,
                backoff: DELIVERY_BACKOFF,
                error: None,
            });
            self.attempts.insert(update.group.clone(), attempts);
        }

        previous.retain(|_, attempts| attempts.next.is_none());
        self.attempts.append(&mut previous);
    }

    /// Publishes the status, and logs when the receiver starts or stops failing.
    fn publish_status(&mut self, updates: &[Update]) {
        let mut errors = self
            .attempts
            .values()
            .filter_map(|attempts| attempts.error.as_ref());
        let error = errors.next().map(ToString::to_string);

        let receiver = &self.receiver.name;
        match (&self.status.delivery.error, &error) {
            (None, Some(error)) => tracing::warn!(receiver, error, "cannot deliver a notification"),
            (Some(_), None) => tracing::info!(receiver, "no notification is failing any more"),
            _ => {}
        }

        self.status.delivery.error = error;
        self.status.pending = updates
            .iter()
            .filter(|update| self.attempts[&update.group].held_until <= Instant::now())
            .map(|update| update.notifications.len() as u64)
            .sum();
        self.leader
            .deliveries
            .lock()
            .insert(receiver.clone(), self.status.clone());
    }

    /// Returns the messages to start now, each with its updates.
    fn select_messages(&mut self, mut updates: Vec<Update>) -> Vec<Vec<Update>> {
        let now = Instant::now();
        let attempts = &self.attempts;
        let has_failed = |update: &Update| attempts[&update.group].error.is_some();
        let is_ready =
            |update: &Update| attempts[&update.group].next.is_some_and(|next| next <= now);

        // New groups come first, and then those that have waited the longest.
        updates.retain(|update| attempts[&update.group].next.is_some());
        updates.retain(|update| attempts[&update.group].held_until <= now);
        updates.cold_sort_by_key(|update| (has_failed(update), attempts[&update.group].next));

        let is_chat = self.receiver.is_chat();
        let (chat_updates, separate_updates): (Vec<_>, Vec<_>) = updates
            .into_iter()
            .partition(|update| is_chat && !update.notifications.is_empty());

        let mut messages = Vec::new();
        for update in separate_updates.into_iter().filter(is_ready) {
            let limit = if has_failed(&update) {
                IN_FLIGHT_MAX / 2
            } else {
                IN_FLIGHT_MAX
            };
            if self.in_flight.len() + messages.len() < limit {
                messages.push(vec![update]);
            }
        }

        // A chat gets one message with all groups. If it rejects that, each group is tried alone.
        let is_rejected = |update: &Update| {
            matches!(
                attempts[&update.group].error,
                Some(DeliveryError::Rejected(_))
            )
        };
        let (rejected, combined): (Vec<_>, Vec<_>) =
            chat_updates.into_iter().partition(is_rejected);
        let chat_message = if combined.iter().any(is_ready) {
            Some(combined)
        } else {
            rejected
                .into_iter()
                .find(is_ready)
                .map(|update| vec![update])
        };

        if let Some(message) = chat_message
            && self.chat_ready.take_if(|ready| *ready <= now).is_some()
        {
            messages.push(message);
        }
        messages
    }

    fn finish_message(&mut self, (updates, result): FinishedMessage) {
        let was_sent = updates
            .iter()
            .any(|update| !update.notifications.is_empty());
        if was_sent && self.receiver.is_chat() {
            self.chat_ready = Some(Instant::now() + CHAT_PAUSE);
        }
        if was_sent && result.is_ok() {
            self.status.delivery.delivered_ms = Some(now_ms());
        }

        for update in updates {
            let memory = self.memories.entry(update.group.clone()).or_default();
            let Err(error) = &result else {
                memory.record_delivery(&update, now_ms());
                self.attempts.remove(&update.group);
                continue;
            };

            if matches!(error, DeliveryError::NoResponse(_)) {
                memory.record_missing_response(&update);
            }
            if let Some(attempts) = self.attempts.get_mut(&update.group) {
                attempts.next = Some(Instant::now() + attempts.backoff.next_delay());
                attempts.error = Some(error.clone());
            }
        }
    }
}

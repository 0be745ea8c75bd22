//! State machine for a client's registrations and provider lists, which outlive individual
//! connections.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_wire_registry::{ReceivedData, RegisterResponse, Request};

use super::super::event::RegistryEvent;
use super::list::{GuardRule, Instances};
use super::lists::{DeliverableList, ListUpdate, ServiceLists};
use super::registration::{Identity, Progress, Purpose, RegistId, Registration};

/// Limits and timeouts of a registry client.
#[derive(Clone, Debug)]
pub(in super::super) struct Config {
    pub(in super::super) identity: Identity,
    pub(in super::super) guard: GuardRule,
    /// Time after which the snapshot's list is used if the registry has sent none.
    pub(in super::super) snapshot_after: Duration,
    /// Delay before retrying a failed registration.
    pub(in super::super) retry_after: Duration,
    /// Maximum number of registration requests in flight.
    pub(in super::super) in_flight_max: usize,
    /// Maximum number of instances in a provider list.
    pub(in super::super) instances_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            identity: Identity::default(),
            guard: GuardRule::default(),
            snapshot_after: Duration::from_secs(1),
            retry_after: Duration::from_secs(1),
            in_flight_max: 64,
            instances_max: 100_000,
        }
    }
}

/// The current monotonic and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Now {
    pub(in super::super) monotonic: Duration,
    /// Milliseconds since the Unix epoch. Used only for the timestamps in registrations.
    pub(in super::super) unix_ms: i64,
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct Ticket {
    connection: u64,
    id: RegistId,
    version: i64,
}

/// Reason for rejecting a push.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in super::super) enum PushError {
    #[error("the push for {data_id:?} is missing its {what}")]
    Missing { data_id: String, what: &'static str },
    #[error("the push for {data_id:?} matches no subscriber of this client")]
    NoSubscriber { data_id: String },
    #[error("the push for {data_id:?} has {instances} instances; the maximum is {limit}")]
    TooMany {
        data_id: String,
        instances: usize,
        limit: usize,
    },
}

pub(in super::super) struct RegistryStateMachine {
    config: Config,
    registrations: BTreeMap<RegistId, Registration>,
    /// Registrations that are waiting to be sent, ordered by due time.
    due: BTreeSet<(Duration, RegistId)>,
    lists: ServiceLists,
    /// Number of the latest connection, which is open while `connected` is true.
    connection: u64,
    connected: bool,
    in_flight: usize,
    events: Vec<RegistryEvent>,
    ended: Vec<(RegistId, bool)>,
}

impl RegistryStateMachine {
    pub(in super::super) fn new(config: Config, snapshot: BTreeMap<String, Instances>) -> Self {
        let lists = ServiceLists::new(config.guard, config.snapshot_after, snapshot);
        Self {
            config,
            registrations: BTreeMap::new(),
            due: BTreeSet::new(),
            lists,
            connection: 0,
            connected: false,
            in_flight: 0,
            events: Vec::new(),
            ended: Vec::new(),
        }
    }

    /// Adds a publisher or subscriber. `id` must be new.
    pub(in super::super) fn register(
        &mut self,
        id: RegistId,
        service: &str,
        purpose: Purpose,
        now: Now,
    ) {
        if purpose == Purpose::Subscribe {
            self.lists.add(&id, service, now.monotonic);
        }

        let registration = Registration {
            service: service.to_owned(),
            purpose,
            is_ending: false,
            version: 1,
            timestamp_ms: now.unix_ms,
            progress: Progress::Done,
        };
        self.registrations.insert(id.clone(), registration);
        self.schedule(&id, now.monotonic);
    }

    /// Ends a registration. While disconnected, nothing is sent, because the registry expires
    /// registrations that are not renewed.
    pub(in super::super) fn unregister(&mut self, id: &RegistId, now: Now) {
        let Some(registration) = self.registrations.get_mut(id) else {
            return self.ended.push((id.clone(), false));
        };
        if std::mem::replace(&mut registration.is_ending, true) {
            return;
        }

        registration.version += 1;
        registration.timestamp_ms = now.unix_ms;
        if self.connected {
            self.schedule(id, now.monotonic);
        } else {
            self.remove(id, false);
        }
    }

    /// Handles a new connection by scheduling all registrations to be sent again.
    pub(in super::super) fn on_connected(&mut self, now: Now) {
        self.connection += 1;
        self.connected = true;
        self.in_flight = 0;
        self.lists.on_connected();
        let ids: Vec<RegistId> = self.registrations.keys().cloned().collect();
        for id in ids {
            if let Some(registration) = self.registrations.get_mut(&id) {
                registration.timestamp_ms = now.unix_ms;
            }
            self.schedule(&id, now.monotonic);
        }
    }

    /// Handles a lost connection. The provider lists are kept.
    pub(in super::super) fn on_disconnected(&mut self) {
        self.connected = false;
        self.in_flight = 0;
        self.lists.on_disconnected();
        let ends = |(id, registration): (&RegistId, &Registration)| {
            registration.is_ending.then(|| id.clone())
        };
        let ended: Vec<RegistId> = self.registrations.iter().filter_map(ends).collect();
        for id in ended {
            self.remove(&id, false);
        }
    }

    /// Handles the response to a registration, or its failure.
    pub(in super::super) fn on_response(
        &mut self,
        ticket: &Ticket,
        response: Result<RegisterResponse, String>,
        now: Now,
    ) {
        if !self.connected || ticket.connection != self.connection {
            return;
        }

        self.in_flight = self.in_flight.saturating_sub(1);
        let id = &ticket.id;
        let Some(registration) = self.registrations.get_mut(id) else {
            return;
        };
        if registration.version != ticket.version || registration.progress != Progress::Sent {
            // The response is stale: the registration has changed and was scheduled again.
            return;
        }

        let service = registration.service.clone();
        let regist_id = id.0.clone();
        let reason = match response {
            Ok(response) if response.refused => {
                registration.progress = Progress::Refused;
                let reason = response.message.unwrap_or_default();
                self.events.push(RegistryEvent::Refused {
                    service,
                    regist_id,
                    reason,
                });
                if registration.is_ending {
                    self.remove(id, false);
                }
                return;
            }
            Ok(response) if response.success && response.version == ticket.version => {
                registration.progress = Progress::Done;
                if registration.is_ending {
                    self.remove(id, true);
                } else {
                    self.events
                        .push(RegistryEvent::Registered { service, regist_id });
                }
                return;
            }
            Ok(response) if response.success => format!(
                "version {} was acknowledged, {} was sent",
                response.version, ticket.version
            ),
            Ok(response) => response
                .message
                .unwrap_or_else(|| "the registry did not accept the registration".to_owned()),
            Err(reason) => reason,
        };

        self.events.push(RegistryEvent::NotRegistered {
            service,
            regist_id,
            reason,
        });
        self.schedule(id, now.monotonic + self.config.retry_after);
    }

    /// Handles a pushed provider list.
    ///
    /// # Errors
    ///
    /// Fails, without changing any state, if the push is invalid.
    pub(in super::super) fn on_push(
        &mut self,
        push: ReceivedData,
        now: Now,
    ) -> Result<(), PushError> {
        let data_id: String = push.data_id.unwrap_or_default().chars().take(200).collect();
        let missing = |what| PushError::Missing {
            data_id: data_id.clone(),
            what,
        };
        let subscribers = push
            .subscriber_regist_ids
            .ok_or_else(|| missing("subscribers"))?;
        let version = push.version.ok_or_else(|| missing("version"))?;
        let zones = push.data.ok_or_else(|| missing("data"))?;

        let limit = self.config.instances_max;
        let instances: usize = zones.values().map(Vec::len).sum();
        if instances > limit {
            return Err(PushError::TooMany {
                data_id,
                instances,
                limit,
            });
        }

        // SOFARPC consumers in a zone call only that zone's providers. Diwan falls back to all
        // zones if the local one has no instances.
        // sofastack/sofa-rpc:registry/registry-sofa/.../SofaRegistrySubscribeCallback.java
        let local_zone = push
            .local_zone
            .filter(|zone| !zone.is_empty() && !zone.eq_ignore_ascii_case(DEFAULT_ZONE));
        let local = local_zone.and_then(|local| {
            zones
                .iter()
                .find(|(zone, boxes)| zone.eq_ignore_ascii_case(&local) && !boxes.is_empty())
                .map(|(_, boxes)| boxes.clone())
        });
        let boxes = local.unwrap_or_else(|| zones.into_values().flatten().collect());

        let unique: BTreeSet<String> = boxes
            .into_iter()
            .filter_map(|data_box| data_box.data)
            .collect();
        let instances: Instances = unique.into_iter().collect();
        let segment = push.segment.unwrap_or_default();

        let mut has_subscriber = false;
        for id in subscribers {
            let id = RegistId(id);
            let update = ListUpdate {
                segment: segment.clone(),
                version,
                instances: instances.clone(),
            };
            has_subscriber |= self
                .lists
                .on_list(&id, update, now.monotonic, &mut self.events);
        }

        if has_subscriber {
            Ok(())
        } else {
            Err(PushError::NoSubscriber { data_id })
        }
    }

    /// Processes expired deadlines.
    pub(in super::super) fn advance(&mut self, now: Now) {
        self.lists.advance(now.monotonic, &mut self.events);
    }

    /// Returns the requests that are due, and marks them as sent.
    pub(in super::super) fn take_due_requests(&mut self, now: Now) -> Vec<(Ticket, Request)> {
        let mut requests = Vec::new();
        while self.connected && self.in_flight < self.config.in_flight_max {
            match self.due.first() {
                Some((due_at, _)) if *due_at <= now.monotonic => {}
                _ => break,
            }
            let Some((_, id)) = self.due.pop_first() else {
                break;
            };
            let Some(registration) = self.registrations.get_mut(&id) else {
                continue;
            };

            registration.progress = Progress::Sent;
            self.in_flight += 1;
            let request = registration.build_request(&id, &self.config.identity);
            let ticket = Ticket {
                connection: self.connection,
                version: registration.version,
                id,
            };
            requests.push((ticket, request));
        }

        requests
    }

    /// Drains the provider lists that must be delivered to consumers.
    pub(in super::super) fn take_changed_lists(&mut self) -> Vec<DeliverableList> {
        self.lists.take_changed_lists(&mut self.events)
    }

    /// Drains the pending events.
    pub(in super::super) fn take_events(&mut self) -> Vec<RegistryEvent> {
        std::mem::take(&mut self.events)
    }

    /// Drains the ended registrations, each with a flag for whether the registry confirmed the
    /// removal.
    pub(in super::super) fn take_ended(&mut self) -> Vec<(RegistId, bool)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the provider lists of the subscribed services.
    pub(in super::super) fn lists(&mut self) -> &mut ServiceLists {
        &mut self.lists
    }

    /// Returns the number of registered publishers.
    pub(in super::super) fn publisher_count(&self) -> usize {
        let publishes = |registration: &&Registration| registration.purpose != Purpose::Subscribe;
        self.registrations.values().filter(publishes).count()
    }

    /// Returns the next time at which the state machine has work to do.
    pub(in super::super) fn next_deadline(&self) -> Option<Duration> {
        let may_send = self.connected && self.in_flight < self.config.in_flight_max;
        let due = self
            .due
            .first()
            .filter(|_| may_send)
            .map(|(due_at, _)| *due_at)
            .into_iter();
        due.chain(self.lists.next_deadline()).min()
    }

    fn schedule(&mut self, id: &RegistId, due_at: Duration) {
        let Some(registration) = self.registrations.get_mut(id) else {
            return;
        };
        if let Progress::Due(before) = registration.progress {
            self.due.remove(&(before, id.clone()));
        }
        registration.progress = Progress::Due(due_at);
        self.due.insert((due_at, id.clone()));
    }

    fn remove(&mut self, id: &RegistId, is_confirmed: bool) {
        if let Some(registration) = self.registrations.remove(id)
            && let Progress::Due(due_at) = registration.progress
        {
            self.due.remove(&(due_at, id.clone()));
        }
        self.lists.remove(id);
        self.ended.push((id.clone(), is_confirmed));
    }
}

/// Zone name of clients that belong to no zone.
pub(super) const DEFAULT_ZONE: &str = "DEFAULT_ZONE";

//! The first registration with a name server, during which this group's queues are read-only.
//!
//! A broadcasting consumer starts at the end of a queue that is new to it. It must therefore find
//! the queue before any producer does. The log records the name servers that the group has joined,
//! so that a restart or a failover does not repeat the read-only period.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_wire_rocketmq::name_server::Queues;
use tokio::time::{Instant, sleep};

use super::COMMON_TOPIC;
use super::connection::{NameServerConnection, NameServerError};
use crate::api::route::AUTO_TOPIC;
use crate::api::system_topics::is_system;
use crate::api::{ChangeError, MessageLog};
use crate::state::{Command, Rejection, WRITABLE};

/// Attribute of [`COMMON_TOPIC`] that lists the joined name servers, separated by spaces. Every
/// release can apply a change of a topic, so the record needs no new log version.
const JOINED_ATTRIBUTE: &str = "diwan.joined";
/// Interval between checks for recorded name servers that are no longer configured.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of one log's leader in joining one name server.
#[derive(Default)]
pub(super) struct JoinProgress {
    /// For each topic that has been examined, whether it is registered as read-only.
    is_read_only: BTreeMap<String, bool>,
    /// Time since which the name server has listed the queues without interruption.
    listed_since: Option<Instant>,
    is_complete: bool,
}

impl JoinProgress {
    /// Returns whether the read-only period has ended, and the name server does not know it yet.
    pub(super) fn is_read_only_period_over(&self, messages: &MessageLog) -> bool {
        let period = messages.federation().join_read_only;
        !self.is_complete
            && self
                .listed_since
                .is_some_and(|since| since.elapsed() >= period)
    }

    /// Starts the read-only period after a registration as the master, or cancels it after any
    /// other result.
    pub(super) fn set_listed(&mut self, is_listed: bool) {
        self.listed_since = is_listed.then(|| self.listed_since.unwrap_or_else(Instant::now));
    }

    /// Removes the write permission from the topics of a registration while the group is joining.
    pub(super) async fn apply_read_only_period(
        &mut self,
        messages: &MessageLog,
        name_server: &str,
        connection: &mut NameServerConnection,
        topics: &mut BTreeMap<String, Queues>,
    ) -> Result<(), NameServerError> {
        let is_recorded = messages.joined_name_servers().contains(name_server);
        let is_over = self.is_read_only_period_over(messages)
            || messages.federation().join_read_only.is_zero();
        self.is_complete |= is_recorded || is_over;

        if !self.is_complete {
            self.select_read_only_topics(messages, connection, topics)
                .await?;
            self.is_complete = !self.is_read_only.values().any(|is_read_only| *is_read_only);
        }

        if !self.is_complete {
            for (name, queues) in topics {
                if self.is_read_only.get(name) == Some(&true) {
                    queues.perm &= !WRITABLE;
                }
            }
        } else if !is_recorded && let Err(error) = messages.record_joined(Some(name_server)).await {
            tracing::warn!(name_server, %error, "cannot record a joined name server; will retry");
        }
        Ok(())
    }

    /// Decides which topics need the read-only period. A topic does not need it if producers
    /// already use this group's queues, and must not have it if they have no other queues.
    async fn select_read_only_topics(
        &mut self,
        messages: &MessageLog,
        connection: &mut NameServerConnection,
        topics: &BTreeMap<String, Queues>,
    ) -> Result<(), NameServerError> {
        let state = messages.frozen_state();
        let own_name = &messages.settings().broker_name;

        for (name, queues) in topics {
            let is_internal = name.starts_with('%')
                || name == AUTO_TOPIC
                || state.topic(name).is_none_or(|topic| is_system(topic));
            if is_internal || queues.perm & WRITABLE == 0 || self.is_read_only.contains_key(name) {
                continue;
            }

            let route = connection.query_route(name).await?;
            let writable = route.queues.iter();
            let writable =
                writable.filter(|(_, _, write, perm)| *write > 0 && perm & WRITABLE != 0);
            let brokers: Vec<&String> = writable.map(|(broker, ..)| broker).collect();

            let is_read_only = !brokers.contains(&own_name)
                && brokers.iter().any(|broker| messages.is_other_group(broker));
            self.is_read_only.insert(name.clone(), is_read_only);
        }
        Ok(())
    }
}

impl MessageLog {
    fn joined_name_servers(&self) -> BTreeSet<String> {
        let state = self.state().lock();
        let topic = state.topic(COMMON_TOPIC);
        let list = topic.and_then(|topic| topic.config.attributes.get(JOINED_ATTRIBUTE));

        let addresses = list.into_iter().flat_map(|list| list.split_whitespace());
        addresses.map(str::to_owned).collect()
    }

    /// Adds a name server to the record, and removes those that are no longer configured.
    async fn record_joined(&self, added: Option<&str>) -> Result<(), ChangeError> {
        let federation = self.federation();
        let _exclusive = federation.shared.join_record.lock().await;
        self.ensure_system_topic(COMMON_TOPIC).await;
        self.catch_up().await;

        let mut joined = self.joined_name_servers();
        joined.extend(added.map(str::to_owned));
        joined.retain(|address| federation.register_with.contains(address));
        let list = Vec::from_iter(joined).join(" ");

        let config = self
            .state()
            .lock()
            .topic(COMMON_TOPIC)
            .map(|topic| topic.config.clone());
        let mut config = config.ok_or_else(|| Rejection::NoTopic(COMMON_TOPIC.into()))?;
        config.attributes.insert(JOINED_ATTRIBUTE.to_owned(), list);
        self.submit(Command::Topic(config)).await?;
        Ok(())
    }

    /// Removes name servers from the record when they are no longer configured. A group that joins
    /// again, as after a rehearsal, is then read-only again.
    pub(super) async fn prune_joined_name_servers(self) {
        loop {
            sleep(PRUNE_INTERVAL).await;

            let configured = &self.federation().register_with;
            let has_stale_entry = self
                .joined_name_servers()
                .iter()
                .any(|address| !configured.contains(address));
            let is_leader = self.leader().as_ref() == Some(&self.settings().node);
            if has_stale_entry
                && is_leader
                && let Err(error) = self.record_joined(None).await
            {
                tracing::debug!(%error, "cannot update the joined name servers; will retry");
            }
        }
    }
}

//! Changes of topics and consumer groups that do not undo a concurrent change.

use diwan_wire_admin::{ApiError, VersionQuery, content_version};
use serde::Serialize;

use crate::api::{ChangeError, MessageLog};
use crate::state::{Broker, Command, GroupConfig, Rejection, TopicConfig};

/// Maximum number of attempts while other requests change the same object.
const ATTEMPTS_MAX: usize = 20;

/// The configuration of a topic or of a consumer group.
pub(super) trait Config: Clone + Serialize + Send + Sync {
    const KIND: &'static str;

    fn read(broker: &Broker, name: &str) -> Option<Self>;

    /// Returns the command that stores this configuration unconditionally.
    fn store(self) -> Command;

    /// Returns the command that stores this configuration in place of `expected`.
    fn store_if(self, expected: Option<Self>) -> Command;
}

impl Config for TopicConfig {
    const KIND: &'static str = "topic";

    fn read(broker: &Broker, name: &str) -> Option<Self> {
        broker.topic(name).map(|topic| topic.config.clone())
    }

    fn store(self) -> Command {
        Command::Topic(self)
    }

    fn store_if(self, expected: Option<Self>) -> Command {
        Command::TopicIf(expected.map(Box::new), self)
    }
}

impl Config for GroupConfig {
    const KIND: &'static str = "group";

    fn read(broker: &Broker, name: &str) -> Option<Self> {
        broker.group(name).map(|group| group.config.clone())
    }

    fn store(self) -> Command {
        Command::Group(self)
    }

    fn store_if(self, expected: Option<Self>) -> Command {
        Command::GroupIf(expected.map(Box::new), self)
    }
}

/// Applies `change` to an object, and stores the result in each of `logs`. The first log that has the
/// object decides whether it has the expected version, because the admin API shows that log's
/// configuration.
pub(super) async fn update_in_logs<T: Config>(
    mut logs: Vec<MessageLog>,
    name: &str,
    mut expected: VersionQuery,
    change: &(dyn Fn(Option<T>) -> T + Sync),
) -> Result<(), ApiError> {
    for log in &logs {
        log.catch_up().await;
    }
    logs.sort_by_cached_key(|log| T::read(&log.state().lock(), name).is_none());

    let mut stored: Option<T> = None;
    for log in logs {
        let change = |current: Option<T>| change(stored.clone().or(current));
        stored = Some(update_in_log(&log, name, expected, &change).await?);
        expected = VersionQuery::default();
    }
    Ok(())
}

async fn update_in_log<T: Config>(
    log: &MessageLog,
    name: &str,
    expected: VersionQuery,
    change: &(dyn Fn(Option<T>) -> T + Sync),
) -> Result<T, ApiError> {
    if expected.expected_version.is_some()
        && !log.wait_for_version(Broker::has_conditional_changes).await
    {
        return Err(ApiError::not_upgraded());
    }

    for _ in 0..ATTEMPTS_MAX {
        let current = T::read(&log.state().lock(), name);
        expected.check(T::KIND, name, current.as_ref().map(content_version))?;

        let config = change(current.clone());
        let has_conditions = log.state().lock().has_conditional_changes();
        let command = if has_conditions {
            config.clone().store_if(current)
        } else {
            config.clone().store()
        };

        match log.submit(command).await {
            Ok(_) => return Ok(config),
            Err(ChangeError::Refused(Rejection::Changed)) => drop(log.catch_up().await),
            Err(error) => return Err(error.into()),
        }
    }
    Err(ApiError::edit_conflict(T::KIND, name))
}

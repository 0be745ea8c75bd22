//! Gives topics and consumer groups the same definition in all logs.

use diwan_storage_service_host::SubmitError;

use super::route::{AUTO_QUEUES, AUTO_TOPIC};
use super::{ChangeError, MessageLog};
use crate::state::{Command, GroupConfig, Name, Rejection, TopicConfig};

impl MessageLog {
    /// Returns a topic's definition in the first log that has it.
    pub(super) fn topic_definition(&self, name: &str) -> Option<TopicConfig> {
        let logs = self.all_logs();
        logs.iter()
            .find_map(|log| Some(log.state().lock().topic(name)?.config.clone()))
    }

    /// Returns a group's definition in the first log that has it.
    pub(super) fn group_definition(&self, name: &str) -> Option<GroupConfig> {
        self.all_logs().iter().find_map(|log| log.own_group(name))
    }

    fn own_group(&self, name: &str) -> Option<GroupConfig> {
        Some(self.state().lock().group(name)?.config.clone())
    }

    /// Copies a group's definition from an earlier log, which changes reach first. This log lacks it
    /// if it was added later, or if a change was interrupted.
    pub(super) async fn align_group(&self, name: &str) -> Result<(), ChangeError> {
        if self.settings().number == 0 || self.own_group(name) == self.group_definition(name) {
            return Ok(());
        }
        Box::pin(self.copy_group_definition(name)).await
    }

    async fn copy_group_definition(&self, name: &str) -> Result<(), ChangeError> {
        // Read in this order, the earlier logs cannot have an older definition than `current`.
        let current = self.own_group(name);
        for log in self.all_logs().iter().take(self.settings().number.into()) {
            if !log.catch_up().await {
                let reason = format!("the log with the settings of group {name} has no leader");
                return Err(SubmitError::NotDone(reason).into());
            }
        }

        let definition = self.group_definition(name);
        let Some(definition) = definition.filter(|it| Some(it) != current.as_ref()) else {
            return Ok(());
        };
        let has_conditions = self.state().lock().has_conditional_changes();
        let command = if has_conditions {
            Command::GroupIf(current.map(Box::new), definition)
        } else {
            Command::Group(definition)
        };

        match self.submit(command).await {
            Ok(_) | Err(ChangeError::Refused(Rejection::Changed)) => drop(self.catch_up().await),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Ensures that a topic exists, creating it if automatic creation is allowed.
    ///
    /// A producer assumes that the new topic has the `queues` that it has requested. With another
    /// number, its keys would move to other queues at its next route update.
    pub(super) async fn ensure_topic(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        let exists = self.state().lock().topic(name).is_some();
        if exists {
            Ok(())
        } else {
            Box::pin(self.auto_create_topic(name, queues)).await
        }
    }

    async fn auto_create_topic(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        self.ensure_system_topic(name).await;
        // The topic may have just been created on another node, so catch up with the leader.
        self.catch_up().await;
        if self.state().lock().topic(name).is_some() {
            return Ok(());
        }

        let is_group_topic = name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
        if !self.settings().creates_topics && !is_group_topic {
            return Err(Rejection::NoTopic(name.clone()).into());
        }

        let template = self.topic_definition(AUTO_TOPIC);
        let queues_max = template.map_or(AUTO_QUEUES, |template| template.write_queues.max(1));
        let queues = if is_group_topic {
            1
        } else {
            queues.clamp(1, queues_max)
        };
        let existing = self.topic_definition(name);
        let is_new = existing.is_none();

        let config = existing.unwrap_or_else(|| TopicConfig::new(name, queues));
        self.submit(Command::NewTopic(config.clone())).await?;
        self.catch_up().await;

        if is_new && !is_group_topic {
            for log in self.all_logs() {
                if log.state().lock().topic(name).is_none() {
                    // A failure can be ignored, because the first send to that log creates the
                    // topic.
                    let _ = log.submit(Command::NewTopic(config.clone())).await;
                }
            }
        }
        Ok(())
    }
}

//! Creating, updating and deleting topics and consumer groups.

use std::sync::Arc;

use super::broker::Broker;
use super::command::{CommandResult, Rejection};
use super::group::{Group, GroupConfig};
use super::position::{Name, retry_topic};
use super::topic::{QUEUES_MAX, Topic, TopicConfig, WRITABLE};

/// Maximum number of topics, and of consumer groups.
const TOPICS_OR_GROUPS_MAX: usize = 1_000_000;

impl Broker {
    /// Creates a group's retry or dead-letter topic if it does not exist. Before log version 4, a
    /// dead-letter topic is not readable until an operator permits it.
    pub(super) fn ensure_group_topic(&mut self, name: &Name, is_dead: bool) {
        if !self.topics.contains_key(name) {
            let mut config = TopicConfig::new(name, 1);
            if is_dead && !self.has_readable_dead_letters() {
                config.perm = WRITABLE;
            }
            self.topics
                .insert(name.clone(), Arc::new(Topic::new(config)));
        }
    }

    pub(super) fn set_topic(&mut self, config: TopicConfig, replace: bool) -> CommandResult {
        if config.read_queues.max(config.write_queues) > QUEUES_MAX {
            return CommandResult::Refused(Rejection::TooMany("queues".into()));
        }

        let is_full = self.topics.len() >= TOPICS_OR_GROUPS_MAX;
        match self.topics.get_mut(&config.name) {
            Some(topic) if replace => {
                let topic = Arc::make_mut(topic);
                let name = config.name.clone();
                let previous_read_queues = topic.config.read_queues;
                let previous_queue_count = topic.queues.len();

                topic.config = config;
                topic.add_missing_queues();
                if topic.config.read_queues > previous_read_queues
                    || topic.queues.len() > previous_queue_count
                {
                    self.subscribe_to_added_queues(&name, previous_read_queues);
                }
            }
            Some(_) => {}
            None if is_full => {
                return CommandResult::Refused(Rejection::TooMany("topics".into()));
            }
            None => {
                let name = config.name.clone();
                self.topics.insert(name, Arc::new(Topic::new(config)));
            }
        }

        CommandResult::Done
    }

    pub(super) fn set_topic_if(
        &mut self,
        expected: Option<&TopicConfig>,
        config: TopicConfig,
    ) -> CommandResult {
        if self.topics.get(&config.name).map(|topic| &topic.config) == expected {
            self.set_topic(config, true)
        } else {
            CommandResult::Refused(Rejection::Changed)
        }
    }

    /// Gives each group that consumes a topic an offset in the queues from `first_added` on. A
    /// group that is offline would otherwise start at the end of those queues.
    fn subscribe_to_added_queues(&mut self, name: &Name, first_added: u32) {
        let Some(topic) = self
            .topic(name)
            .filter(|_| self.subscribes_groups_to_added_queues())
            .cloned()
        else {
            return;
        };
        for group in self.matching_group_names(|group| group.has_offset_in(name)) {
            let Some(group) = self.group_mut(&group) else {
                continue;
            };
            for (number, queue) in topic.queues().skip(first_added as usize) {
                group
                    .progress_mut(name, number)
                    .offset
                    .get_or_insert(queue.first_offset());
            }
        }
    }

    fn matching_group_names(&self, is_wanted: impl Fn(&Group) -> bool) -> Vec<Name> {
        let groups = self.groups.iter().filter(|(_, group)| is_wanted(group));
        groups.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn set_group(&mut self, config: GroupConfig, replace: bool) -> CommandResult {
        self.ensure_group_topic(&retry_topic(&config.name), false);
        let is_full = self.groups.len() >= TOPICS_OR_GROUPS_MAX;
        match self.groups.get_mut(&config.name) {
            Some(group) if replace => Arc::make_mut(group).config = config,
            Some(_) => {}
            None if is_full => {
                return CommandResult::Refused(Rejection::TooMany("groups".into()));
            }
            None => {
                let name = config.name.clone();
                let mut group = Group::new(config);
                let offsets = self.head.deleted_groups.remove(&name);
                for (topic, queue, offset) in offsets.unwrap_or_default() {
                    group.progress_mut(&topic, queue).offset = Some(offset);
                }
                self.groups.insert(name, Arc::new(group));
            }
        }

        CommandResult::Done
    }

    pub(super) fn set_group_if(
        &mut self,
        expected: Option<&GroupConfig>,
        config: GroupConfig,
    ) -> CommandResult {
        if self.groups.get(&config.name).map(|group| &group.config) == expected {
            self.set_group(config, true)
        } else {
            CommandResult::Refused(Rejection::Changed)
        }
    }

    pub(super) fn delete_group(&mut self, name: Name) -> CommandResult {
        let had_offsets = self.head.deleted_groups.remove(&name).is_some();
        if self.groups.remove(&name).is_some() || had_offsets {
            CommandResult::Done
        } else {
            CommandResult::Refused(Rejection::NoGroup(name))
        }
    }

    pub(super) fn delete_group_keeping_offsets(&mut self, name: Name) -> CommandResult {
        if self.head.deleted_groups.len() >= TOPICS_OR_GROUPS_MAX {
            let limit = "deleted groups with offsets".into();
            return CommandResult::Refused(Rejection::TooMany(limit));
        }
        let Some(group) = self.groups.remove(&name) else {
            return CommandResult::Refused(Rejection::NoGroup(name));
        };

        let offsets: Vec<_> = group
            .all_progress()
            .filter_map(|(topic, queue, progress)| Some((topic.clone(), queue, progress.offset?)))
            .collect();
        if !offsets.is_empty() {
            self.head.deleted_groups.insert(name, offsets);
        }
        CommandResult::Done
    }

    /// Drops the offsets that deleted groups have in a topic. They would make a consumer skip the
    /// messages of a new topic with that name.
    fn drop_offsets_of_deleted_groups(&mut self, topic: &Name) {
        let deleted_groups = self.head.deleted_groups.iter();
        let remaining = deleted_groups.filter_map(|(group, offsets)| {
            let remaining_offsets = offsets
                .iter()
                .filter(|(offset_topic, ..)| offset_topic != topic);
            let remaining_offsets: Vec<_> = remaining_offsets.cloned().collect();
            (!remaining_offsets.is_empty()).then(|| (group.clone(), remaining_offsets))
        });
        self.head.deleted_groups = remaining.collect();
    }

    /// Returns a consumer group, creating it if necessary, because consumers may connect before
    /// their group is created. Returns `None` if the group limit is reached.
    pub(super) fn group_mut(&mut self, name: &Name) -> Option<&mut Group> {
        if !self.groups.contains_key(name) {
            self.set_group(GroupConfig::new(name), false);
        }
        self.groups.get_mut(name).map(Arc::make_mut)
    }

    pub(super) fn drop_topic(&mut self, name: &Name) -> CommandResult {
        let Some(topic) = self.topics.remove(name) else {
            return CommandResult::Refused(Rejection::NoTopic(name.clone()));
        };

        self.head.late.drop_topic(name);
        self.drop_offsets_of_deleted_groups(name);
        let copies = &mut self.copies;
        for (_, queue) in topic.queues() {
            let mut queue = queue.clone();
            queue.trim(u64::MAX, |number| drop(copies.remove(&number)));
        }

        if let Some(ends) = &mut self.head.restored_ends {
            for (number, _) in topic.queues() {
                ends.remove(&(name.clone(), number));
            }
        }

        for group in
            self.matching_group_names(|group| group.all_progress().any(|(topic, ..)| topic == name))
        {
            if let Some(group) = self.group_mut(&group) {
                group.forget_topic(name);
            }
        }

        CommandResult::Done
    }

    /// Drops the offsets of queues that do not exist, so that clients cannot fill the memory with
    /// made-up names.
    pub(super) fn retain_existing_queues(
        &self,
        mut offsets: Vec<(Name, u32, u64)>,
    ) -> Vec<(Name, u32, u64)> {
        offsets.retain(|(topic, queue, _)| self.has_queue(topic, *queue));
        offsets
    }

    pub(super) fn has_queue(&self, topic: &Name, queue: u32) -> bool {
        let topic = self.topics.get(topic);
        topic.is_some_and(|topic| topic.queue(queue).is_some())
    }
}

pub(super) fn too_many_groups() -> CommandResult {
    CommandResult::Refused(Rejection::TooMany("groups".into()))
}

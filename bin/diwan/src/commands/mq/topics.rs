//! `diwan mq topic`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stdin};

use clap::{Args, Subcommand};
use diwan_core_terminal::{ask_confirmation, columns};
use diwan_wire_admin::mq::{PutTopic, TopicDetails, TopicList, TopicSettings};
use serde_json::Value;

use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum Topic {
    /// List topics
    List(Filter),
    /// Show the settings and queues of a topic
    Get {
        /// Topic name
        topic: String,
    },
    /// Create a topic, or change the given settings of an existing one
    #[command(aliases = ["create", "set"])]
    Put(Put),
    /// Delete a topic and all its messages
    #[command(aliases = ["rm", "remove"])]
    Delete {
        /// Topic name
        topic: String,
    },
}

#[derive(Args)]
pub(super) struct Put {
    /// Topic name
    topic: String,
    /// Number of writable queues on each broker; queues beyond a lower number stay readable
    #[arg(long, value_name = "N")]
    queues: Option<u32>,
    /// Also add queues on the brokers that lack the topic, as after raising `mq.logs`
    #[arg(long)]
    all_brokers: bool,
    /// Do not ask for confirmation before changing the number of queues, which affects ordering
    #[arg(long, short)]
    yes: bool,
    /// Type of the messages that the topic accepts; by default, all but priority messages
    #[arg(long, ignore_case = true)]
    #[arg(value_parser = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED"])]
    r#type: Option<String>,
    /// Permission: 6 is read and write, 4 is read only, and 2 is write only
    #[arg(long)]
    perm: Option<u32>,
    /// `quorum` acknowledges a message once a majority has it on disk; `async` acknowledges it
    /// when only the leader has it, so a crash can lose it
    #[arg(long, value_parser = ["quorum", "async"])]
    durability: Option<String>,
    /// Retention time of the topic's messages; 0 selects the default, `mq.keep_hours`
    #[arg(long, value_name = "HOURS")]
    keep_hours: Option<u32>,
}

impl Topic {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => {
                api.get(&["topics"])
                    .query(&filter.query())
                    .print(|list: TopicList| {
                        columns!(for row in list.topics;
                    "NAME" => row.name, "QUEUES" => row.queues, "TYPE" => row.kind,
                    "PERM" => row.perm, "MESSAGES" => row.messages)
                    })
            }
            Self::Get { topic } => api.get(&["topics", &topic]).print(format_topic),
            Self::Put(put) => put.run(api),
            Self::Delete { topic } => api
                .delete(&["topics", &topic])
                .print_confirmation(format!("Deleted topic {topic}.")),
        }
    }
}

impl Put {
    /// Saves the topic. On a terminal, it asks first if that would move keys to other queues.
    fn run(self, api: Api<'_>) -> Result {
        let topic = &self.topic;
        let path = ["topics", topic];
        let old: Option<TopicDetails> = api.get(&path).fetch_if_exists()?;

        let effect = old.as_ref().and_then(|old| self.describe_reordering(old));
        if let Some(effect) = effect
            .as_ref()
            .filter(|_| !self.yes && stdin().is_terminal())
            && !ask_confirmation(&format!("{effect} Continue?"))?
        {
            return Err("cancelled; the topic was not changed".into());
        }

        let request = api.put(&path).json(&PutTopic {
            queues: self.queues,
            all_brokers: self.all_brokers,
            perm: self.perm,
            kind: self.r#type.map(|kind| kind.to_ascii_uppercase()),
            durability: self.durability,
            keep_hours: self.keep_hours,
        });

        request.print(|_: Value| {
            // Read the topic again to show its effective settings. The write has succeeded, so a
            // failed read only shortens the message.
            let new = api.get(&path).fetch::<TopicDetails>().ok();
            let settings = new
                .as_ref()
                .map(|new| format!(": {}", describe_topic(&new.config)));
            let settings = settings.unwrap_or_default();

            let mut text = match old.map(|old| describe_topic(&old.config)) {
                None => format!("Created topic {topic}{settings}.\n"),
                Some(old) => format!("Updated topic {topic}{settings}.\nBefore: {old}.\n"),
            };
            text.extend(effect.map(|effect| effect + "\n"));
            text.extend(new.as_ref().and_then(describe_missing_brokers));
            text
        })
    }

    /// Describes the effect on ordering, if the number of writable queues changes.
    fn describe_reordering(&self, old: &TopicDetails) -> Option<String> {
        let brokers = BTreeSet::from_iter(old.queues.iter().map(|queue| &queue.broker)).len();
        let added_brokers = if self.all_brokers {
            old.missing_brokers.len()
        } else {
            0
        };
        let before = brokers * old.config.write_queues as usize;
        let after =
            (brokers + added_brokers) * self.queues.unwrap_or(old.config.write_queues) as usize;

        (before != after || added_brokers > 0).then(|| {
            format!(
                "The writable queues change from {before} to {after}. Keys move to other queues, so \
                 the new messages of a key can overtake its unconsumed ones."
            )
        })
    }
}

fn format_topic(details: TopicDetails) -> String {
    let mut text = format!("{}: {}\n\n", details.name, describe_topic(&details.config));
    text += &columns!(for row in &details.queues;
        "BROKER" => row.broker, "QUEUE" => row.queue,
        "MIN OFFSET" => row.first, "MAX OFFSET" => row.next);
    text.extend(describe_missing_brokers(&details));
    text
}

fn describe_missing_brokers(topic: &TopicDetails) -> Option<String> {
    let brokers = topic.missing_brokers.join(", ");
    (!brokers.is_empty() && !topic.name.starts_with('%')).then(|| {
        format!("The topic has no queues on {brokers}; `topic put --all-brokers` adds them.\n")
    })
}

fn describe_topic(topic: &TopicSettings) -> String {
    let attribute = |name, default| topic.attributes.get(name).map_or(default, String::as_str);
    let kind = attribute("message.type", "any");
    let durability = attribute("durability", "default");
    let queues = topic.write_queues;
    let perm = topic.perm;
    let retention = topic
        .keep_hours
        .map(|hours| format!(", retention {hours} h"));
    let retention = retention.unwrap_or_default();

    format!("queues {queues}, type {kind}, perm {perm}, durability {durability}{retention}")
}

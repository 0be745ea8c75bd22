//! `diwan mq topic`.

use clap::{Args, Subcommand};
use diwan_core_terminal::columns;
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
    /// Type of the messages that the topic accepts; a new topic accepts all types by default
    #[arg(long, ignore_case = true)]
    #[arg(value_parser = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED"])]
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
            Self::Get { topic } => api.get(&["topics", &topic]).print(|details: TopicDetails| {
                format!("{topic}: {}\n\n", describe_topic(&details.config))
                    + &columns!(for row in details.queues;
                        "BROKER" => row.broker, "QUEUE" => row.queue,
                        "MIN OFFSET" => row.first, "MAX OFFSET" => row.next)
            }),
            Self::Put(Put {
                topic,
                queues,
                r#type,
                perm,
                durability,
                keep_hours,
            }) => {
                let path = ["topics", &topic];
                let kind = r#type.map(|kind| kind.to_ascii_uppercase());
                let old: Option<TopicDetails> = api.get(&path).fetch_if_exists()?;

                let request = api.put(&path).json(&PutTopic {
                    queues,
                    perm,
                    kind,
                    durability,
                    keep_hours,
                });

                request.print(|_: Value| {
                    // Read the topic again to show its effective settings. The write has succeeded,
                    // so a failed read only shortens the message.
                    let new = api.get(&path).fetch::<TopicDetails>();
                    let new = new.map_or(String::new(), |new| {
                        format!(": {}", describe_topic(&new.config))
                    });
                    match old.map(|old| describe_topic(&old.config)) {
                        None => format!("Created topic {topic}{new}.\n"),
                        Some(old) => format!("Updated topic {topic}{new}.\nBefore: {old}.\n"),
                    }
                })
            }
            Self::Delete { topic } => api
                .delete(&["topics", &topic])
                .print_confirmation(format!("Deleted topic {topic}.")),
        }
    }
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

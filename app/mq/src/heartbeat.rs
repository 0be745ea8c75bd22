//! The heartbeat that registers a client with brokers.

use std::collections::BTreeMap;

use diwan_wire_hash::java_string_hash;
use serde_json::{Value, json};

use crate::StartAt;

/// The producer group or consumer group that a client belongs to.
#[derive(Clone, Debug)]
pub(crate) enum Membership {
    Producer(String),
    Consumer {
        group: String,
        /// Tag expression of each subscribed topic.
        subscriptions: BTreeMap<String, String>,
        start_at: StartAt,
    },
}

impl Membership {
    /// Returns the JSON body of a heartbeat.
    pub(crate) fn heartbeat_body(&self, client: &str) -> String {
        let mut producers = Vec::new();
        let mut consumers = Vec::new();
        match self {
            Self::Producer(group) => producers.push(json!({ "groupName": group })),
            Self::Consumer {
                group,
                subscriptions,
                start_at,
            } => {
                let subscriptions = subscriptions.iter().map(|(topic, tags)| {
                    json!({
                        "topic": topic, "subString": tags, "tagsSet": parse_tags(tags), "codeSet": tag_hashes(tags), "subVersion": 0,
                        "expressionType": "TAG", "classFilterMode": false,
                    })
                });

                consumers.push(json!({
                    "groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
                    "consumeFromWhere": match start_at {
                        StartAt::First => "CONSUME_FROM_FIRST_OFFSET",
                        StartAt::Next => "CONSUME_FROM_LAST_OFFSET",
                    },
                    "subscriptionDataSet": subscriptions.collect::<Vec<Value>>(), "unitMode": false,
                }));
            }
        }

        json!({"clientID": client, "producerDataSet": producers, "consumerDataSet": consumers})
            .to_string()
    }
}

/// Returns the tags of an expression such as `a || b`. An empty list matches all tags.
pub(crate) fn parse_tags(expression: &str) -> Vec<&str> {
    let tags = expression.split("||").map(str::trim);
    let tags: Vec<&str> = tags.filter(|tag| !tag.is_empty()).collect();
    if tags.contains(&"*") {
        Vec::new()
    } else {
        tags
    }
}

/// Returns the tag hashes that RocketMQ brokers filter by, computed like Java's `String.hashCode`.
fn tag_hashes(expression: &str) -> Vec<i32> {
    parse_tags(expression)
        .into_iter()
        .map(java_string_hash)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_parsed_and_hashed_like_java() {
        assert_eq!(parse_tags("a || b"), ["a", "b"]);
        assert!(parse_tags("*").is_empty() && parse_tags("").is_empty());
        // "paid".hashCode() in Java.
        assert_eq!(tag_hashes("paid"), [3_433_164]);
    }
}

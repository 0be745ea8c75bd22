//! `diwan mq group`, `diwan mq reset` and `diwan mq dlq`.

use clap::{Args, Subcommand};
use diwan_core_terminal::time::parse_time;
use diwan_core_terminal::{ask_confirmation, columns, format_count, replace_control_chars};
use diwan_wire_admin::ListQuery;
use diwan_wire_admin::mq::{
    ConsumerGroupDetails, ConsumerGroupList, DeadLetterList, DeadLetterSelection,
    DeadLettersRemoved, DelayedList, GroupFinding, NewOffsets, PutGroup, ResetOffsets,
};

use super::messages::format_message;
use crate::Result;
use crate::api::Api;
use crate::options::{Filter, with_help};

#[derive(Args)]
pub(super) struct GroupName {
    /// Consumer group
    group: String,
}

#[derive(Subcommand)]
pub(super) enum Group {
    /// List consumer groups with their total lag
    List(Filter),
    /// Show the offset and lag of a consumer group in each queue, and diagnose its problems
    Get(GroupName),
    /// Create a consumer group, or change some of its settings
    Put {
        /// Consumer group
        group: String,
        /// Whether the group may consume messages
        #[arg(long, value_name = "BOOL")]
        enabled: Option<bool>,
        /// Whether a queue's messages are delivered one after another
        #[arg(long, value_name = "BOOL")]
        ordered: Option<bool>,
        /// Number of retries before a message becomes a dead letter
        #[arg(long, value_name = "N")]
        retries_max: Option<u32>,
    },
    /// Delete a consumer group with its offsets
    Delete(GroupName),
    /// Delete a consumer group's offsets in one topic, so that they no longer keep its messages
    Unsubscribe {
        /// Consumer group
        group: String,
        /// Topic name
        topic: String,
    },
}

impl Group {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => {
                api.get(&["groups"])
                    .query(&filter.query())
                    .print(|list: ConsumerGroupList| {
                        columns!(for row in list.groups;
                    "NAME" => row.name, "MEMBERS" => row.members, "LAG" => row.lag,
                    "UNACKNOWLEDGED" => row.unacknowledged, "ORDERED" => row.ordered,
                    "DEAD LETTERS" => row.dead)
                    })
            }

            Self::Put {
                group,
                enabled,
                ordered,
                retries_max,
            } => {
                let body = PutGroup {
                    enabled,
                    ordered,
                    retries_max,
                };
                let request = api.put(&["groups", &group]).json(&body);
                request.print_confirmation(format!("Saved group {group}."))
            }

            Self::Delete(GroupName { group }) => api
                .delete(&["groups", &group])
                .print_confirmation(format!("Deleted group {group}.")),

            Self::Unsubscribe { group, topic } => api
                .delete(&["groups", &group, "topics", &topic])
                .print_confirmation(format!(
                    "Deleted the offsets of group {group} in topic {topic}."
                )),

            Self::Get(name) => api.get(&["groups", &name.group]).print(format_group),
        }
    }
}

fn format_group(details: ConsumerGroupDetails) -> String {
    let mut text = columns!(for row in details.queues;
        "TOPIC" => row.topic, "BROKER" => row.broker, "QUEUE" => row.queue,
        "OFFSET" => row.offset, "MAX OFFSET" => row.next, "LAG" => row.lag,
        "UNACKNOWLEDGED" => row.unacknowledged, "OWNER" => row.owner);

    if details.lag_bytes > 0 {
        text += &format!(
            "\nThe unconsumed messages need {}.\n",
            format_size(details.lag_bytes)
        );
    }
    text.extend(details.findings.into_iter().map(format_finding));
    text
}

fn format_finding(finding: GroupFinding) -> String {
    let topic = finding.topic.map(|topic| format!("Topic {topic}: "));
    let mut lines = vec![format!(
        "! {}{}",
        topic.unwrap_or_default(),
        finding.problem
    )];

    lines.extend(
        finding
            .subjects
            .iter()
            .map(|subject| format!("    {subject}")),
    );
    lines.extend(
        finding
            .bytes
            .map(|bytes| format!("    {}", format_size(bytes))),
    );
    lines.push(format!("  {}", finding.remedy));
    lines.extend(finding.command.map(|command| format!("    {command}")));

    let lines = lines.iter().map(|line| replace_control_chars(line) + "\n");
    format!("\n{}", String::from_iter(lines))
}

fn format_size(bytes: u64) -> String {
    if bytes < 1 << 20 {
        format!("{} KiB", bytes.div_ceil(1 << 10))
    } else {
        format!("{} MiB", bytes >> 20)
    }
}

#[derive(Args)]
pub(super) struct Reset {
    /// Consumer group
    group: String,
    /// Topic name
    topic: String,
    /// Consume again from this time, such as 2h (ago); by default the group skips to the end
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<u64>,
    /// Reset only this queue
    #[arg(long, value_name = "N")]
    queue: Option<u32>,
    /// Broker of that queue, if the topic has several
    #[arg(long, value_name = "NAME", requires = "queue")]
    broker: Option<String>,
    /// Continue at this offset of that queue
    #[arg(long, value_name = "N", requires = "queue", conflicts_with = "from")]
    offset: Option<u64>,
    /// Print the old and new offsets without changing them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation before skipping messages
    #[arg(long, short)]
    yes: bool,
}

impl Reset {
    /// Resets the group's offsets. On a terminal, it asks first if messages would be skipped.
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self {
            group,
            topic,
            from,
            queue,
            broker,
            offset,
            dry_run,
            yes,
        } = self;
        let path = ["groups", &group, "reset"];
        let reset = ResetOffsets {
            topic,
            from_ms: from,
            broker,
            queue,
            offset,
        };

        let summary = |verb: &str, list: &NewOffsets| {
            let topic = &reset.topic;
            let (skipped, repeated) = list.skipped_and_repeated();
            let skipped = format_count(skipped, "message");
            let repeated = format_count(repeated, "message");
            format!(
                "{verb} group {group} in topic {topic}: {skipped} skipped, {repeated} to consume again."
            )
        };

        let format_offsets = |verb: &str, list: NewOffsets| {
            let table = columns!(for row in &list.offsets;
                "BROKER" => row.broker, "QUEUE" => row.queue,
                "OLD OFFSET" => row.previous, "NEW OFFSET" => row.offset);
            format!("{table}{}\n", summary(verb, &list))
        };

        // A GET of the same route returns the new offsets without applying them.
        let preview = || api.get(&path).query(&reset);
        if queue.is_some() {
            // A node of an earlier release would ignore the queue, and reset all of them.
            let list: NewOffsets = preview().fetch()?;
            if !matches!(&list.offsets[..], [row] if offset.is_none_or(|offset| offset == row.offset))
            {
                return Err("the node cannot reset a single queue; upgrade it first".into());
            }
        }
        if dry_run {
            return preview().print(|list| format_offsets("Would reset", list));
        }

        if !yes && std::io::IsTerminal::is_terminal(&std::io::stdin()) {
            let list: NewOffsets = preview().fetch()?;
            let question = summary("About to reset", &list) + " Continue?";
            if list.skipped_and_repeated().0 > 0 && !ask_confirmation(&question)? {
                return Err("cancelled; no offset was changed".into());
            }
        }

        api.post(&path)
            .json(&reset)
            .print(|list| format_offsets("Reset", list))
    }
}

#[derive(Subcommand)]
pub(super) enum DeadLetters {
    /// List the dead letters, the oldest first
    #[command(mut_arg(
        "filter",
        with_help("List only messages whose body contains this string")
    ))]
    List {
        /// Consumer group
        group: String,
        #[command(flatten)]
        filter: Filter,
    },
    /// Deliver dead letters to the group again
    Resend(Selection),
    /// Delete dead letters
    #[command(alias = "drop")]
    Delete(Selection),
}

#[derive(Args)]
pub(super) struct Selection {
    /// Consumer group
    group: String,
    /// Offset ID of a dead letter; may be repeated; by default all dead letters are selected
    #[arg(long = "id", value_name = "ID")]
    ids: Vec<String>,
}

impl DeadLetters {
    /// Lists, resends or deletes the dead letters of a group. Fails if the group does not exist.
    pub(super) fn run(self, api: Api<'_>) -> Result {
        // Both resending and deleting remove messages from the dead-letter queue.
        let remove = |Selection { group, ids }: &Selection, action, verb| {
            let mut request = api.post(&["groups", group, "dead", action]);
            if !ids.is_empty() {
                // A node of an earlier release would ignore the selection and remove all dead letters. It
                // lacks this route.
                api.get(&["delayed"])
                    .query(&ListQuery::new("", Some(0)))
                    .fetch::<DelayedList>()
                    .map_err(|error| format!("the node cannot select dead letters: {error}"))?;
                request = request.json(&DeadLetterSelection {
                    ids: Some(ids.clone()),
                });
            }

            request.print(|removed: DeadLettersRemoved| {
                format!(
                    "{verb} {} of group {group}.\n",
                    format_count(removed.messages, "dead letter")
                )
            })
        };

        let (Self::List { group, .. }
        | Self::Resend(Selection { group, .. })
        | Self::Delete(Selection { group, .. })) = &self;
        // The routes for dead letters treat a misspelt group like one without dead letters.
        let topic = api.get(&["topics", &format!("%DLQ%{group}")]);
        if topic.fetch_if_exists::<serde_json::Value>()?.is_none() {
            api.get(&["groups", group])
                .fetch::<ConsumerGroupDetails>()?;
        }

        match &self {
            Self::List { filter, .. } => {
                let request = api.get(&["groups", group, "dead"]).query(&filter.query());
                request.print(|list: DeadLetterList| {
                    list.messages.iter().map(format_message).collect()
                })
            }
            Self::Resend(selection) => remove(selection, "resend", "Resent"),
            Self::Delete(selection) => remove(selection, "drop", "Deleted"),
        }
    }
}

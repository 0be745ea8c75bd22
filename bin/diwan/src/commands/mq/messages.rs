//! The `diwan mq` commands that send and print messages.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::{format_time, parse_millis, parse_time};
use diwan_core_terminal::{TableCell as _, columns, read_exact_text};
use diwan_wire_admin::mq::{
    self, HalfMessageList, HalfMessageQuery, Message, SendMessage, SentMessage, TailQuery,
};

use crate::Result;
use crate::api::Api;
use crate::options::{Filter, with_help};

#[derive(Args)]
pub(super) struct Send {
    /// Topic name
    topic: String,
    /// Body of the message
    #[arg(required_unless_present = "file")]
    body: Option<String>,
    /// Read the body from a UTF-8 file; `-` is standard input
    #[arg(long, conflicts_with = "body")]
    file: Option<PathBuf>,
    /// Tag by which consumers can filter
    #[arg(long)]
    tag: Option<String>,
    /// Business key by which the message can be found
    #[arg(long)]
    key: Option<String>,
    /// Deliver the message after this delay
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    delay: Option<u64>,
    /// Queue that receives the message; one queue keeps consecutive messages in order
    #[arg(long, value_name = "N", default_value = "0")]
    queue: u32,
}

impl Send {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let Self {
            topic,
            body,
            file,
            tag,
            key,
            delay,
            queue,
        } = self;
        let body = file
            .as_deref()
            .map(read_exact_text)
            .transpose()?
            .or(body)
            .unwrap_or_default();

        let message = SendMessage {
            body,
            tag,
            key,
            delay_ms: delay,
            queue,
        };

        let request = api.post(&["topics", &topic, "messages"]).json(&message);
        request.print(|sent: SentMessage| sent.id.cell() + "\n")
    }
}

#[derive(Args)]
pub(super) struct Tail {
    /// Topic name
    topic: String,
    /// Print only messages with this tag
    #[arg(long)]
    tag: Option<String>,
    /// Print only messages with this key
    #[arg(long)]
    key: Option<String>,
    /// Start at this time, such as 10m (ago); the default is now, or the oldest message with --once
    #[arg(long, alias = "since", value_name = "TIME", value_parser = parse_time)]
    from: Option<u64>,
    /// Exit after the last stored message
    #[arg(long)]
    once: bool,
}

impl Tail {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let tag = self.tag;
        let key = self.key;
        let from_ms = self.from.or(self.once.then_some(0));
        let mut query = TailQuery {
            tag,
            key,
            from_ms,
            ..TailQuery::default()
        };

        loop {
            let request = api.get(&["topics", &self.topic, "messages"]).query(&query);
            let page = request.print_and_return(|page: &mq::Tail| {
                page.messages.iter().map(format_message).collect()
            })?;
            if page.messages.is_empty() {
                if self.once {
                    return Ok(());
                }
                std::thread::sleep(Duration::from_millis(300));
            }
            (query.from_ms, query.after) = (None, Some(page.after));
        }
    }
}

#[derive(Subcommand)]
pub(super) enum Transaction {
    /// List the half messages
    List(HalfMessages),
}

#[derive(Args)]
#[command(mut_arg(
    "filter",
    with_help("List only messages whose topic contains this string")
))]
pub(super) struct HalfMessages {
    /// List only messages whose producer was checked more than once without a result
    #[arg(long)]
    stuck: bool,
    #[command(flatten)]
    filter: Filter,
}

impl HalfMessages {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let request = api
            .get(&["transactions"])
            .query(&HalfMessageQuery { stuck: self.stuck });
        request
            .query(&self.filter.query())
            .print(|list: HalfMessageList| {
                columns!(for row in list.transactions;
                "ID" => row.id, "TOPIC" => row.topic, "SINCE" => format_time(row.since_ms),
                "CHECKS" => row.asked)
            })
    }
}

pub(super) fn format_message(message: &Message) -> String {
    let id = &message.id;
    let topic = &message.topic;
    let queue = message.queue;
    let body = &message.body;
    let [tag, keys] = ["TAGS", "KEYS"].map(|name| message.properties.get(name).cell());
    let stored_at = format_time(message.stored_ms);
    let offset = message.offset.cell();
    format!("{stored_at} {id} {topic}/{queue}:{offset} tag {tag} keys {keys}: {body}\n")
}

pub(super) fn format_message_details(message: Message) -> String {
    if let Some(reason) = &message.waits_for {
        return format!(
            "{}The message is waiting for {reason}.\n",
            format_message(&message)
        );
    }

    // The API keeps its released names for the states.
    let state = |name: &str| match name {
        "given" => "in flight".to_owned(),
        "again" => "retrying".to_owned(),
        other => other.to_owned(),
    };
    let groups = columns!(for row in message.groups.iter().flatten();
        "GROUP" => row.group, "STATE" => state(&row.state), "ATTEMPTS" => row.attempts,
        "RECONSUMED" => row.reconsumed);
    format_message(&message) + &groups
}

//! `diwan mq`: manages topics, consumer groups and messages.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use diwan_admin::mq::{
    ConsumerGroupDetails, ConsumerGroupList, DeadLetterList, DeadLettersRemoved, HalfMessageList,
    HalfMessageQuery, Message, NewOffsets, PutTopic, ResetOffsets, SendMessage, SentMessage, Tail,
    TailQuery, TopicList,
};
use jiff::Timestamp;

use crate::commands::Operate;
use crate::operator::{Api, Cell as _, Node, columns, time};

const HELP: &str = "\
Examples:
  diwan mq topic create orders --queues 8 --type FIFO
  diwan mq send orders 'order 17' --tag paid --key order-17
  diwan mq tail orders --tag paid --from 2026-12-20T00:00:00Z
  diwan mq show 7F00000100002A9F0000000000000403           what has become of it in each group
  diwan mq lag billing
  diwan mq reset billing orders --from 2026-12-20T00:00:00Z
  diwan mq dlq list billing                                then resend, or drop
  diwan mq transactions --stuck

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct MqArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 10_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: MqCommand,
}

#[derive(Subcommand)]
enum MqCommand {
    /// List topics
    Topics,
    /// Make a topic, change one, or delete it with all that is in it
    Topic {
        #[command(subcommand)]
        command: TopicCommand,
    },
    /// List groups of consumers
    Groups,
    /// Show how far a group has come, queue by queue
    Lag { group: String },
    /// Send a message
    Send {
        topic: String,
        body: String,
        #[arg(long)]
        tag: Option<String>,
        #[arg(long)]
        key: Option<String>,
        /// Deliver it after so long
        #[arg(long, value_name = "MS")]
        delay: Option<u64>,
    },
    /// Print messages as they come
    Tail {
        topic: String,
        #[arg(long)]
        tag: Option<String>,
        #[arg(long)]
        key: Option<String>,
        /// Those since a time, too, such as 2026-12-20T18:00:00Z
        #[arg(long, value_name = "TIME")]
        from: Option<Timestamp>,
        /// End after the last one that is there
        #[arg(long)]
        once: bool,
    },
    /// Show a message and what has become of it, by either of its ids
    Show { id: String },
    /// Messages that a group has given up
    Dlq {
        #[command(subcommand)]
        command: DlqCommand,
    },
    /// Let a group go on from a time, or from the end
    Reset {
        group: String,
        topic: String,
        /// Such as 2026-12-20T18:00:00Z; from the end if left out
        #[arg(long, value_name = "TIME")]
        from: Option<Timestamp>,
    },
    /// List messages whose transaction is not decided
    Transactions {
        /// Only those whose producer was asked in vain
        #[arg(long)]
        stuck: bool,
    },
}

#[derive(Subcommand)]
enum TopicCommand {
    /// Make a topic
    Create(TopicArguments),
    /// Change a topic
    Set(TopicArguments),
    /// Delete a topic with all that is in it
    Delete { topic: String },
}

#[derive(Args)]
struct TopicArguments {
    topic: String,
    #[arg(long)]
    queues: Option<u32>,
    /// What it takes: all if left out
    #[arg(long)]
    r#type: Option<Kind>,
    /// 6: read and write; 4: read; 2: write
    #[arg(long)]
    perm: Option<u32>,
    /// quorum: a message is on the disks of a majority when it is answered; async: only the leader has it, and may lose it
    #[arg(long)]
    durability: Option<Durability>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Durability {
    Quorum,
    Async,
}

#[derive(Clone, Copy, ValueEnum)]
#[value(rename_all = "UPPER")]
enum Kind {
    Normal,
    Fifo,
    Delay,
    Transaction,
    Mixed,
}

#[derive(Subcommand)]
enum DlqCommand {
    /// List them
    List { group: String },
    /// Give them to the group once more
    Resend { group: String },
    /// Forget them
    Drop { group: String },
}

impl Operate for MqArguments {
    const ABOUT: &'static str = "Look after topics, groups of consumers and messages";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let api = self.node.api("/mq/v1", self.timeout_ms);
        let millis = |time: &Option<Timestamp>| {
            time.map(|it| u64::try_from(it.as_millisecond()))
                .transpose()
        };
        match &self.command {
            MqCommand::Topics => api.get(&["topics"]).print(|list: TopicList| {
                columns!(for one in list.topics;
                    "name" => one.name, "queues" => one.queues, "type" => one.kind,
                    "perm" => one.perm, "messages" => one.messages)
            }),
            MqCommand::Topic { command } => match command {
                TopicCommand::Create(topic) | TopicCommand::Set(topic) => {
                    let settings = PutTopic {
                        queues: topic.queues,
                        perm: topic.perm,
                        kind: topic.r#type.and_then(value_name),
                        durability: topic.durability.and_then(value_name),
                    };
                    let request = api.put(&["topics", &topic.topic]).json(&settings);
                    request.confirm("done")
                }
                TopicCommand::Delete { topic } => api.delete(&["topics", topic]).confirm("done"),
            },
            MqCommand::Groups => api.get(&["groups"]).print(|list: ConsumerGroupList| {
                columns!(for one in list.groups;
                    "name" => one.name, "members" => one.members, "lag" => one.lag,
                    "unacknowledged" => one.unacknowledged, "ordered" => one.ordered)
            }),
            MqCommand::Lag { group } => api.get(&["groups", group]).print(lag),
            MqCommand::Send {
                topic,
                body,
                tag,
                key,
                delay,
            } => {
                let message = SendMessage {
                    body: body.clone(),
                    tag: tag.clone(),
                    key: key.clone(),
                    delay_ms: *delay,
                };
                let request = api.post(&["topics", topic, "messages"]).json(&message);
                request.print(|sent: SentMessage| sent.id.cell() + "\n")
            }
            MqCommand::Tail {
                topic,
                tag,
                key,
                from,
                once,
            } => {
                let query = TailQuery {
                    tag: tag.clone(),
                    key: key.clone(),
                    from_ms: millis(from)?,
                    ..TailQuery::default()
                };
                tail(api, topic, query, *once)
            }
            MqCommand::Show { id } => api.get(&["messages", id]).print(show),
            MqCommand::Dlq { command } => {
                let remove = |group, action| {
                    let request = api.post(&["groups", group, "dead", action]);
                    request.print(|it: DeadLettersRemoved| format!("{} messages\n", it.messages))
                };
                match command {
                    DlqCommand::List { group } => api.get(&["groups", group, "dead"]).print(dead),
                    DlqCommand::Resend { group } => remove(group, "resend"),
                    DlqCommand::Drop { group } => remove(group, "drop"),
                }
            }
            MqCommand::Reset { group, topic, from } => {
                let (topic, from_ms) = (topic.clone(), millis(from)?);
                let request = api.post(&["groups", group, "reset"]);
                request
                    .json(&ResetOffsets { topic, from_ms })
                    .print(offsets)
            }
            MqCommand::Transactions { stuck } => {
                let query = HalfMessageQuery { stuck: *stuck };
                api.get(&["transactions"]).query(&query).print(transactions)
            }
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn value_name(value: impl ValueEnum) -> Option<String> {
    Some(value.to_possible_value()?.get_name().to_owned())
}

fn tail(api: Api<'_>, topic: &str, mut query: TailQuery, once: bool) -> Result<(), Box<dyn Error>> {
    loop {
        let request = api.get(&["topics", topic, "messages"]).query(&query);
        let page = request.print_and_return(|it: &Tail| it.messages.iter().map(line).collect())?;
        if page.messages.is_empty() {
            if once {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(300));
        }
        (query.from_ms, query.after) = (None, Some(page.after));
    }
}

fn line(message: &Message) -> String {
    let (id, topic, queue, body) = (&message.id, &message.topic, message.queue, &message.body);
    let [tag, keys] = ["TAGS", "KEYS"].map(|name| message.properties.get(name).cell());
    let (at, offset) = (time(message.stored_ms), message.offset.cell());
    format!("{at} {id} {topic}/{queue}:{offset} tag {tag} keys {keys}: {body}\n")
}

fn show(message: Message) -> String {
    if let Some(reason) = &message.waits_for {
        return format!("{}waits for {reason}\n", line(&message));
    }
    let groups = columns!(for one in message.groups.iter().flatten();
        "group" => one.group, "state" => one.state, "attempts" => one.attempts,
        "reconsumed" => one.reconsumed);
    line(&message) + &groups
}

fn dead(list: DeadLetterList) -> String {
    let lines: String = list.messages.iter().map(line).collect();
    match list.count.saturating_sub(list.messages.len()) {
        0 => lines,
        others => format!("{lines}and {others} more\n"),
    }
}

fn lag(group: ConsumerGroupDetails) -> String {
    columns!(for one in group.queues;
        "topic" => one.topic, "broker" => one.broker, "queue" => one.queue,
        "offset" => one.offset, "next" => one.next, "lag" => one.lag,
        "unacknowledged" => one.unacknowledged, "owner" => one.owner)
}

fn offsets(list: NewOffsets) -> String {
    columns!(for one in list.offsets;
        "broker" => one.broker, "queue" => one.queue, "offset" => one.offset)
}

fn transactions(list: HalfMessageList) -> String {
    columns!(for one in list.transactions;
        "id" => one.id, "topic" => one.topic, "since" => time(one.since_ms), "asked" => one.asked)
}

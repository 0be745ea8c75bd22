//! `diwan mq`: topics, groups and messages, through a node's administration.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hyper::Method;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{self, Node, cell, cells, encoded, list};
use crate::table::table;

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

type Error = Box<dyn std::error::Error>;

impl Operate for MqArguments {
    const ABOUT: &'static str = "Look after topics, groups of consumers and messages";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Error> {
        run(self)
    }
}

fn run(arguments: &MqArguments) -> Result<ExitCode, Error> {
    let timeout = Duration::from_millis(arguments.timeout_ms);
    let ask = |method, path: &str, body: Option<Value>, text: &dyn Fn(&Value) -> String| {
        let path = format!("/mq/v1/{path}");
        let body = body.map_or_else(String::new, |body| body.to_string());
        operator::ask(&arguments.node, timeout, method, &path, body, text)
    };
    let done = |_: &Value| "done\n".to_owned();
    let rows = |rows: &Value, columns: &[&str]| {
        let rows = list(rows).iter().map(|row| cells(row, columns));
        table(columns, &rows.collect::<Vec<_>>())
    };
    match &arguments.command {
        MqCommand::Topics => {
            let columns = ["name", "queues", "type", "perm", "messages"];
            ask(Method::GET, "topics", None, &|answer| {
                rows(&answer["topics"], &columns)
            })?;
        }
        MqCommand::Topic { command } => match command {
            TopicCommand::Create(topic) | TopicCommand::Set(topic) => {
                let kind = topic.r#type.and_then(|kind| kind.to_possible_value());
                let kind = kind.map(|kind| kind.get_name().to_owned());
                let durability = topic.durability.and_then(|one| one.to_possible_value());
                let durability = durability.map(|one| one.get_name().to_owned());
                let body = json!({
                    "queues": topic.queues, "type": kind, "perm": topic.perm, "durability": durability,
                });
                let path = format!("topics/{}", encoded(&topic.topic));
                ask(Method::PUT, &path, Some(body), &done)?;
            }
            TopicCommand::Delete { topic } => {
                ask(
                    Method::DELETE,
                    &format!("topics/{}", encoded(topic)),
                    None,
                    &done,
                )?;
            }
        },
        MqCommand::Groups => {
            let columns = ["name", "members", "lag", "unacknowledged", "ordered"];
            ask(Method::GET, "groups", None, &|answer| {
                rows(&answer["groups"], &columns)
            })?;
        }
        MqCommand::Lag { group } => {
            let columns = [
                "topic",
                "broker",
                "queue",
                "offset",
                "next",
                "lag",
                "unacknowledged",
                "owner",
            ];
            let path = format!("groups/{}", encoded(group));
            ask(Method::GET, &path, None, &|answer| {
                rows(&answer["queues"], &columns)
            })?;
        }
        MqCommand::Send {
            topic,
            body,
            tag,
            key,
            delay,
        } => {
            let message = json!({"body": body, "tag": tag, "key": key, "delay_ms": delay});
            let path = format!("topics/{}/messages", encoded(topic));
            ask(Method::POST, &path, Some(message), &|answer| {
                format!("{}\n", cell(&answer["id"]))
            })?;
        }
        MqCommand::Tail {
            topic,
            tag,
            key,
            from,
            once,
        } => {
            let mut path = format!("topics/{}/messages?", encoded(topic));
            for (name, value) in [("tag", tag), ("key", key)] {
                if let Some(value) = value {
                    path += &format!("{name}={}&", encoded(value));
                }
            }
            let mut since = match from {
                Some(from) => format!("from_ms={}", from.as_millisecond()),
                None => String::new(),
            };
            loop {
                let answer = ask(Method::GET, &format!("{path}{since}"), None, &messages)?;
                let is_empty = list(&answer["messages"]).is_empty();
                if is_empty && *once {
                    break;
                }
                since = format!("after={}", cell(&answer["after"]));
                if is_empty {
                    std::thread::sleep(Duration::from_millis(300));
                }
            }
        }
        MqCommand::Show { id } => {
            ask(
                Method::GET,
                &format!("messages/{}", encoded(id)),
                None,
                &|answer| {
                    if let Some(what) = answer["waits_for"].as_str() {
                        return format!("{}waits for {what}\n", message(answer));
                    }
                    let groups = rows(
                        &answer["groups"],
                        &["group", "state", "attempts", "reconsumed"],
                    );
                    format!("{}{groups}", message(answer))
                },
            )?;
        }
        MqCommand::Dlq { command } => {
            let (method, group, action) = match command {
                DlqCommand::List { group } => (Method::GET, group, ""),
                DlqCommand::Resend { group } => (Method::POST, group, "/resend"),
                DlqCommand::Drop { group } => (Method::POST, group, "/drop"),
            };
            let path = format!("groups/{}/dead{action}", encoded(group));
            ask(method, &path, None, &|answer| match action {
                "" => {
                    let shown = answer["messages"].as_array().map_or(0, Vec::len) as u64;
                    match answer["count"].as_u64().filter(|all| *all > shown) {
                        Some(all) => format!("{}and {} more\n", messages(answer), all - shown),
                        None => messages(answer),
                    }
                }
                _ => format!("{} messages\n", cell(&answer["messages"])),
            })?;
        }
        MqCommand::Reset { group, topic, from } => {
            let from_ms = from.map(|from| from.as_millisecond());
            let body = json!({"topic": topic, "from_ms": from_ms});
            let path = format!("groups/{}/reset", encoded(group));
            ask(Method::POST, &path, Some(body), &|answer| {
                rows(&answer["offsets"], &["broker", "queue", "offset"])
            })?;
        }
        MqCommand::Transactions { stuck } => {
            let path = format!("transactions?stuck={stuck}");
            ask(Method::GET, &path, None, &|answer| {
                let rows = list(&answer["transactions"]).iter().map(|one| {
                    let [id, topic, asked] = ["id", "topic", "asked"].map(|name| cell(&one[name]));
                    vec![id, topic, time(&one["since_ms"]), asked]
                });
                table(
                    &["id", "topic", "since", "asked"],
                    &rows.collect::<Vec<_>>(),
                )
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn time(ms: &Value) -> String {
    let time = ms
        .as_i64()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.to_string())
}

fn messages(answer: &Value) -> String {
    list(&answer["messages"]).iter().map(message).collect()
}

fn message(one: &Value) -> String {
    let properties = &one["properties"];
    let [id, topic, queue, offset] =
        ["id", "topic", "queue", "offset"].map(|name| cell(&one[name]));
    let [tag, keys] = ["TAGS", "KEYS"].map(|name| cell(&properties[name]));
    let (at, body) = (time(&one["stored_ms"]), cell(&one["body"]));
    format!("{at} {id} {topic}/{queue}:{offset} tag {tag} keys {keys}: {body}\n")
}

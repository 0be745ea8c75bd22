//! `diwan mq`: manages topics, consumer groups, messages and access keys.

mod groups;
mod messages;
mod tier;
mod topics;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::columns;
use diwan_wire_admin::users::{NewSecret, PutMessageKey, UserList};

use self::groups::{DeadLetters, Group, GroupName};
use self::messages::Transaction;
use self::topics::Topic;
use super::{Result, RunCommand};
use crate::options::{Filter, Node};

#[derive(Args)]
pub(super) struct Mq {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Manage topics
    #[command(subcommand)]
    Topic(Topic),
    /// Manage consumer groups and show their lag
    #[command(subcommand)]
    Group(Group),
    /// Reset a consumer group's offsets in a topic
    Reset(groups::Reset),
    /// Manage the dead letters of a consumer group
    #[command(subcommand)]
    Dlq(DeadLetters),
    /// Send a message and print its ID
    Send(messages::Send),
    /// Print the messages of a topic as they arrive, without consuming them
    Tail(messages::Tail),
    /// Show a message and its state in each consumer group
    #[command(alias = "show")]
    Get {
        /// Unique ID (msgId) or offset ID (offsetMsgId) of the message
        id: String,
    },
    /// Show transactional messages that are neither committed nor rolled back
    #[command(subcommand)]
    Transaction(Transaction),
    /// Manage the access keys that apply when `mq.login` is on
    #[command(subcommand, alias = "keys")]
    Key(Key),
    /// Manage the objects in `mq.tier`
    #[command(subcommand)]
    Tier(tier::Tier),
    // Released spellings.
    #[command(hide = true)]
    Topics(Filter),
    #[command(hide = true)]
    Groups(Filter),
    #[command(hide = true)]
    Lag(GroupName),
    #[command(hide = true)]
    Transactions(messages::HalfMessages),
}

impl RunCommand for Mq {
    const ABOUT: &'static str = "Manage topics, consumer groups, messages and dead letters";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/mq/v1");
        match self.command {
            Command::Topic(command) => command.run(api),
            Command::Topics(filter) => Topic::List(filter).run(api),
            Command::Group(command) => command.run(api),
            Command::Groups(filter) => Group::List(filter).run(api),
            Command::Lag(name) => Group::Get(name).run(api),
            Command::Reset(reset) => reset.run(api),
            Command::Dlq(command) => command.run(api),
            Command::Send(send) => send.run(api),
            Command::Tail(tail) => tail.run(api),
            Command::Get { id } => api
                .get(&["messages", &id])
                .print(messages::format_message_details),
            Command::Transaction(Transaction::List(list)) | Command::Transactions(list) => {
                list.run(api)
            }
            Command::Tier(command) => command.run(api),
            Command::Key(command) => command.run(&self.node),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Subcommand)]
pub(super) enum Key {
    /// List the access keys and their permissions
    List,
    /// Create or replace an access key, and print its secret
    Put {
        /// Access key, as the client is configured with it
        name: String,
        /// `admin`, `send:TOPIC`, `consume:TOPIC` or `group:GROUP`, where a name may end with `*`; `user:NAME` has that user's rights
        #[arg(required = true)]
        permissions: Vec<String>,
        /// Change only the permissions of an existing key, so that its clients keep working
        #[arg(long)]
        keep_secret: bool,
    },
    /// Delete an access key
    Delete {
        /// Access key
        name: String,
    },
}

impl Key {
    pub(super) fn run(self, node: &Node) -> Result {
        // The keys are stored with the users, in the configuration log.
        let api = node.api("/config/v1");
        match self {
            Self::List => api.get(&["users"]).print(format_message_keys),
            Self::Put {
                name,
                permissions,
                keep_secret,
            } => {
                let key = PutMessageKey {
                    may: permissions,
                    keep_secret,
                };

                let request = api.put(&["message-keys", &name]).json(&key);
                if keep_secret {
                    request.print_confirmation(format!(
                        "Changed the permissions of access key {name}."
                    ))
                } else {
                    request.print(|key: NewSecret| key.secret + "\n")
                }
            }
            Self::Delete { name } => api
                .delete(&["message-keys", &name])
                .print_confirmation(format!("Deleted access key {name}.")),
        }
    }
}

pub(super) fn format_message_keys(list: UserList) -> String {
    columns!(for key in list.message_keys; "ACCESS KEY" => key.name, "PERMISSIONS" => key.may)
}

//! `diwan job group`: the executor groups of applications.

use clap::Subcommand;
use diwan_core_terminal::columns;
use diwan_wire_admin::job::{ExecutorGroup, ExecutorGroupList};

use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the groups with their IDs in XXL-JOB's API
    List(Filter),
    /// Create or replace the group of an application
    Put {
        /// Application name
        app: String,
        /// URL of an executor; with this option, registrations of the application are ignored
        #[arg(long = "address", value_name = "URL", value_delimiter = ',')]
        addresses: Vec<String>,
        /// Display name in XXL-JOB's API
        #[arg(long, value_name = "TEXT")]
        title: Option<String>,
    },
    /// Delete a group; its jobs then run on the registered executors
    Delete {
        /// Application name
        app: String,
    },
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => {
                api.get(&["groups"])
                    .query(&filter.query())
                    .print(|list: ExecutorGroupList| {
                        columns!(for group in list.groups;
                    "APP" => group.app, "ID" => group.id, "TITLE" => group.title,
                    "STATIC ADDRESSES" => group.addresses.join(", "))
                    })
            }
            Self::Put {
                app,
                addresses,
                title,
            } => {
                let group = ExecutorGroup {
                    addresses,
                    title: title.unwrap_or_default(),
                    ..ExecutorGroup::default()
                };
                api.put(&["groups", &app])
                    .json(&group)
                    .print_confirmation(format!("Saved group {app}."))
            }
            Self::Delete { app } => api
                .delete(&["groups", &app])
                .print_confirmation(format!("Deleted group {app}.")),
        }
    }
}

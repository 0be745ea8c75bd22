//! `diwan job token`: the access tokens of applications.

use clap::Subcommand;
use diwan_core_terminal::time::format_time;
use diwan_core_terminal::{columns, read_password};
use diwan_wire_admin::job::{JobTokenList, NewJobToken, OldJobToken, PutJobToken};

use crate::Result;
use crate::api::Api;
use crate::options::Filter;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the applications that have their own token
    List(Filter),
    /// Give an application a new token, and print it once
    Set {
        /// Application name (the `appname` of its executors)
        app: String,
        /// Read the token from standard input instead of generating one
        #[arg(long)]
        stdin: bool,
        /// Keep the application's current token, or else the shared one, valid until `retire`
        #[arg(long)]
        keep_old: bool,
    },
    /// Stop accepting the token that `set --keep-old` has kept
    Retire {
        /// Application name
        app: String,
    },
    /// Delete the token of an application, which then uses the shared one
    Delete {
        /// Application name
        app: String,
    },
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List(filter) => api
                .get(&["tokens"])
                .query(&filter.query())
                .print(format_tokens),
            Self::Set {
                app,
                stdin,
                keep_old,
            } => {
                let token = stdin.then(|| read_password("Token: ")).transpose()?;
                let request = api
                    .put(&["tokens", &app])
                    .json(&PutJobToken { token, keep_old });
                request.print(|created: NewJobToken| match created.token {
                    Some(token) => format!("{token}\n"),
                    None => format!("Saved the token of {app}.\n"),
                })
            }
            Self::Retire { app } => api
                .delete(&["tokens", &app, "old"])
                .print_confirmation(format!("Retired the old token of {app}.")),
            Self::Delete { app } => api
                .delete(&["tokens", &app])
                .print_confirmation(format!("Deleted the token of {app}.")),
        }
    }
}

fn format_tokens(list: JobTokenList) -> String {
    let describe = |old| match old {
        OldJobToken::Shared => "the shared token",
        OldJobToken::Own => "its previous token",
    };
    columns!(for token in list.tokens;
        "APP" => token.app, "CHANGED" => format_time(token.changed),
        "ALSO ACCEPTS" => token.old.map(describe))
}

//! `diwan db tx`: transactions over several databases, by hand.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::Value;

use crate::operator::{cell, encoded, http, list};
use crate::table::table;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct TxArguments {
    #[command(subcommand)]
    action: TxAction,
    /// Administration of the proxy
    #[arg(
        long,
        value_name = "IP:PORT",
        default_value = "127.0.0.1:3380",
        global = true
    )]
    admin: SocketAddr,
}

#[derive(Subcommand)]
enum TxAction {
    /// List transactions that are not over, those of other proxies included that have prepared something
    List,
    /// Show one
    Show { id: String },
    /// Commit what another proxy has prepared and will never end, because its --data is lost
    Commit { id: String },
    /// Roll it back
    Rollback { id: String },
}

pub(super) fn run(arguments: &TxArguments) -> Result<ExitCode, super::Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let ask = |method, path: &str| {
        let asked = http::ask(method, arguments.admin, path, TIMEOUT);
        runtime.block_on(asked)
    };
    let end = |id: &str, verb: &str| -> Result<ExitCode, super::Error> {
        let answer = ask(Method::POST, &format!("/tx/{}/{verb}", encoded(id)))?;
        println!("{id}: {verb} on {} databases", cell(&answer["branches"]));
        Ok(ExitCode::SUCCESS)
    };
    match &arguments.action {
        TxAction::Commit { id } => return end(id, "commit"),
        TxAction::Rollback { id } => return end(id, "rollback"),
        TxAction::List => print!("{}", rows(&ask(Method::GET, "/tx")?, |_| true)),
        TxAction::Show { id } => {
            let all = ask(Method::GET, "/tx")?;
            if !list(&all).iter().any(|one| one["id"] == **id) {
                return Err(
                    format!("{id}: it is over, or there never was such a transaction").into(),
                );
            }
            print!("{}", rows(&all, |one| one["id"] == **id));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(all: &Value, is_wanted: impl Fn(&Value) -> bool) -> String {
    let row = |one: &Value| {
        let databases: Vec<String> = list(&one["databases"]).iter().map(cell).collect();
        vec![cell(&one["id"]), cell(&one["state"]), databases.join(", ")]
    };
    let wanted = list(all).iter().filter(|one| is_wanted(one));
    table(
        &["TRANSACTION", "STATE", "DATABASES"],
        &wanted.map(row).collect::<Vec<_>>(),
    )
}

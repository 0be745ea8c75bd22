//! `diwan db tx`: transactions over several databases, by hand.

use std::net::SocketAddr;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::db::{OpenTransaction, Resolved};

use crate::operator::{Node, columns};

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
    let proxy = Node::at(arguments.admin);
    let api = proxy.api("/tx", 30_000);
    let resolve = |id: &str, verb: &str| {
        api.post(&[id, verb])
            .print(|done: Resolved| format!("{id}: {verb} on {} databases\n", done.branches))
    };
    match &arguments.action {
        TxAction::Commit { id } => resolve(id, "commit")?,
        TxAction::Rollback { id } => resolve(id, "rollback")?,
        TxAction::List => api.get(&[]).print(rows)?,
        TxAction::Show { id } => {
            let mut open: Vec<OpenTransaction> = api.get(&[]).fetch()?;
            open.retain(|transaction| transaction.id == *id);
            if open.is_empty() {
                return Err(format!("{id}: the transaction has finished or never existed").into());
            }
            print!("{}", rows(open));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(open: Vec<OpenTransaction>) -> String {
    columns!(for it in open;
        "TRANSACTION" => it.id, "STATE" => it.state, "DATABASES" => it.databases.join(", "))
}

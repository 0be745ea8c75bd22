//! `diwan db tx`: inspects and resolves cross-database transactions.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::columns;
use diwan_wire_admin::db::{OpenTransaction, Resolved};

use super::inspect::RunningProxy;

#[derive(Args)]
pub(super) struct Tx {
    #[command(subcommand)]
    action: TxAction,
    #[command(flatten)]
    proxy: RunningProxy,
}

#[derive(Args)]
struct Id {
    /// Transaction ID, as `list` prints it
    id: String,
}

#[derive(Subcommand)]
enum TxAction {
    /// List unfinished transactions, including those that other proxies have prepared
    List,
    /// Show an unfinished transaction
    #[command(alias = "show")]
    Get(Id),
    /// Commit a prepared transaction of a proxy whose data directory is lost
    Commit(Id),
    /// Roll back a prepared transaction of a proxy whose data directory is lost
    Rollback(Id),
}

pub(super) fn run_tx_command(arguments: &Tx) -> Result<ExitCode, super::Error> {
    let api = arguments.proxy.node.api("/tx");
    let resolve = |id: &str, verb: &str| {
        api.post(&[id, verb]).print(|resolved: Resolved| {
            format!("{id}: {verb} on {} databases\n", resolved.branches)
        })
    };

    match &arguments.action {
        TxAction::Commit(Id { id }) => resolve(id, "commit")?,
        TxAction::Rollback(Id { id }) => resolve(id, "rollback")?,
        TxAction::List => api.get(&[]).print(format_transactions)?,
        TxAction::Get(Id { id }) => {
            let mut open: Vec<OpenTransaction> = api.get(&[]).fetch()?;
            open.retain(|transaction| transaction.id == *id);
            if open.is_empty() {
                return Err(format!("{id}: the transaction has finished or never existed").into());
            }
            api.node
                .print(&serde_json::json!(open[0]), || format_transactions(open));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn format_transactions(open: Vec<OpenTransaction>) -> String {
    columns!(for transaction in open;
        "TRANSACTION" => transaction.id, "STATE" => transaction.state, "DATABASES" => transaction.databases.join(", "))
}

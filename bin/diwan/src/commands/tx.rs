//! `diwan tx`: lists distributed transactions and applies decisions to them.

use std::error::Error;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::ListQuery;
use diwan_admin::tx::{
    Branches, DecisionQuery, DecisionResult, LockList, Transaction, TransactionList,
    TransactionQuery,
};

use crate::commands::Operate;
use crate::operator::{Cell as _, Node, columns, duration, with_more};

const HELP: &str = "\
Examples:
  diwan tx list                                  transactions that are open, the oldest first
  diwan tx list --stuck                          those that nobody finishes: a resource manager is missing, or says that it cannot
  diwan tx list --ended --status Rollbacked      those that have ended, the newest first, from the archive of this node
  diwan tx show 127.0.0.1:8091:914866632705179   its branches, whose they are, what was last said of them
  diwan tx retry XID                             tell its branches now, not when it is their time
  diwan tx commit XID                            decide; also a transaction that a branch says it cannot finish
  diwan tx rollback XID
  diwan tx stop XID                              leave its branches alone until you decide again
  diwan tx forget XID                            you have looked after its branches: its locks are free, nobody is told
  diwan tx forget XID --branch 914866632705180   you have looked after this branch; the others are told
  diwan tx stop XID --branch 914866632705180     leave this branch alone; retry with the same option goes on with it
  diwan tx unlock XID --resource jdbc:mysql://db/bank --row account:7
  diwan tx locks --contains account              which rows are locked by whom

XID may be its number alone.

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct TxArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 30_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: TxCommand,
}

#[derive(Subcommand)]
enum TxCommand {
    /// List open transactions
    List {
        /// Those that have ended, from the archive of this node
        #[arg(long, conflicts_with = "stuck")]
        ended: bool,
        /// Only those that wait for somebody: a decision, or a resource manager
        #[arg(long)]
        stuck: bool,
        /// Only those in this status, such as Begin or RollbackRetrying
        #[arg(long, default_value = "")]
        status: String,
        /// Only those whose name or xid contains this
        #[arg(long, default_value = "")]
        contains: String,
        /// At most so many
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// A transaction and its branches
    Show { xid: String },
    /// Tell its branches again now
    Retry(Whole),
    /// Commit it
    Commit { xid: String },
    /// Roll it back
    Rollback { xid: String },
    /// Leave its branches alone until somebody decides again
    Stop(Whole),
    /// End it without telling anybody; its locks are free
    Forget(Whole),
    /// Free a row that it has locked: you know that nobody needs it rolled back
    Unlock {
        xid: String,
        /// The database whose row it is, as `locks` lists it
        #[arg(long)]
        resource: String,
        /// The row, `table:key`
        #[arg(long)]
        row: String,
    },
    /// Rows that are locked
    Locks {
        /// Only where database or row contain this
        #[arg(long, default_value = "")]
        contains: String,
        /// At most so many
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
}

/// A transaction, or one of its branches.
#[derive(Args)]
struct Whole {
    xid: String,
    /// This branch alone
    #[arg(long)]
    branch: Option<i64>,
}

impl Operate for TxArguments {
    const ABOUT: &'static str =
        "Look into distributed transactions, and decide what nobody finishes";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let api = self.node.api("/tx/v1", self.timeout_ms);
        let decide = |xid: &str, decision: &str, part: DecisionQuery| {
            let request = api.post(&["transactions", xid, decision]).query(&part);
            request.print(|result: DecisionResult| result.status.cell() + "\n")
        };
        let branch = |branch| DecisionQuery {
            branch,
            ..DecisionQuery::default()
        };
        match &self.command {
            TxCommand::List {
                ended,
                stuck,
                status,
                contains,
                limit,
            } => {
                let (ended, stuck, status) = (*ended, *stuck, status.clone());
                api.get(&["transactions"])
                    .query(&TransactionQuery {
                        ended,
                        stuck,
                        status,
                    })
                    .query(&ListQuery::new(contains, Some(*limit)))
                    .print(transactions)
            }
            TxCommand::Show { xid } => api.get(&["transactions", xid]).print(show),
            TxCommand::Retry(of) => decide(&of.xid, "retry", branch(of.branch)),
            TxCommand::Commit { xid } => decide(xid, "commit", branch(None)),
            TxCommand::Rollback { xid } => decide(xid, "rollback", branch(None)),
            TxCommand::Stop(of) => decide(&of.xid, "stop", branch(of.branch)),
            TxCommand::Forget(of) => decide(&of.xid, "forget", branch(of.branch)),
            TxCommand::Unlock { xid, resource, row } => {
                let mut part = branch(None);
                (part.resource, part.row) = (resource.clone(), row.clone());
                decide(xid, "unlock", part)
            }
            TxCommand::Locks { contains, limit } => {
                let query = ListQuery::new(contains, Some(*limit));
                api.get(&["locks"]).query(&query).print(locks)
            }
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn transactions(list: TransactionList) -> String {
    if list.transactions.is_empty() {
        return "no transactions\n".into();
    }
    let table = columns!(for one in list.transactions;
        "XID" => one.xid, "NAME" => one.name, "APPLICATION" => one.application,
        "STATUS" => one.status, "AGE" => duration(one.age_ms), "BRANCHES" => one.branches.count(),
        "TRIES" => one.tries, "TROUBLE" => one.trouble);
    with_more(table, list.more)
}

fn show(transaction: Transaction) -> String {
    let has_ended = transaction.ended_ms.is_some();
    let age = if has_ended { "lasted" } else { "age" };
    let fields = [
        ("xid", transaction.xid),
        ("name", transaction.name),
        ("application", transaction.application),
        ("group", transaction.group),
        ("status", transaction.status),
        ("tries", transaction.tries.cell()),
        ("trouble", transaction.trouble),
        (age, duration(transaction.age_ms)),
    ];
    let mut text = fields
        .map(|(name, value)| format!("{name:12} {value}\n"))
        .concat();
    if let Branches::List(branches) = transaction.branches
        && !branches.is_empty()
    {
        text += &columns!(for one in branches;
            "BRANCH" => one.id, "TYPE" => one.kind, "STATUS" => one.status,
            "RESOURCE" => one.resource, "CLIENT" => one.client, "ROWS" => one.lock_key,
            "DATA" => one.data);
    }
    text
}

fn locks(list: LockList) -> String {
    if list.locks.is_empty() {
        return "no locks\n".into();
    }
    let table = columns!(for one in list.locks;
        "RESOURCE" => one.resource, "ROW" => one.row, "XID" => one.xid, "BRANCH" => one.branch);
    with_more(table, list.more)
}

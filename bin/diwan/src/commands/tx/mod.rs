//! `diwan tx`: lists distributed transactions and applies decisions to them.

#[cfg(feature = "db")]
mod explain;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::format_age;
use diwan_core_terminal::{TableCell as _, columns, replace_control_chars};
use diwan_wire_admin::tx::{
    Branches, ContendedRowList, DecisionQuery, DecisionResult, LockList, Transaction,
    TransactionList, TransactionQuery,
};

use super::{Result, RunCommand};
use crate::options::{Filter, Node, with_default, with_help};

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("30s")))]
pub(super) struct Tx {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List open global transactions, the oldest first
    #[command(mut_arg("limit", with_default("100")))]
    #[command(mut_arg(
        "filter",
        with_help("List only transactions whose name or XID contains this")
    ))]
    List {
        /// List finished transactions from this node's archive instead, the newest first
        #[arg(long, alias = "ended", conflicts_with = "stuck")]
        finished: bool,
        /// List only transactions that wait for an operator or for a missing resource manager
        #[arg(long)]
        stuck: bool,
        /// List only transactions with this Seata status, such as Begin or RollbackRetrying
        #[arg(long)]
        status: Option<String>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Show a transaction, and its branches with their last responses
    #[command(alias = "show")]
    Get(Xid),
    /// Show why a transaction is stuck, with the SQL and commands for each way out; changes nothing
    #[cfg(feature = "db")]
    Explain(explain::Explain),
    /// Call the unfinished branches again now, also after a failure or `stop`
    Retry(Target),
    /// Commit a transaction; an undecided one with branches, or a rollback, needs --allow-partial
    Commit {
        #[command(flatten)]
        xid: Xid,
        #[command(flatten)]
        partial: Partial,
    },
    /// Roll back a transaction; reversing a commit needs --allow-partial
    Rollback {
        #[command(flatten)]
        xid: Xid,
        #[command(flatten)]
        partial: Partial,
    },
    /// Stop retrying the commit or rollback until `retry` or a new decision
    Stop(Target),
    /// Finish a transaction or branch without calling it, and release its locks; repair the data first
    Forget {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        partial: Partial,
    },
    /// Release the lock on one row; a later rollback can then conflict with other writers
    Unlock {
        #[command(flatten)]
        xid: Xid,
        /// Resource ID of the database, as `lock list` prints it
        #[arg(long)]
        resource: String,
        /// Row, as TABLE:KEY
        #[arg(long)]
        row: String,
    },
    /// Show the global row locks and their conflicts
    #[command(subcommand)]
    Lock(Lock),
    /// Released spelling of `lock list`
    #[command(hide = true)]
    Locks(Locks),
}

#[derive(Subcommand)]
enum Lock {
    /// List the locked rows with the transaction that holds each one
    List(Locks),
    /// List the rows with the most lock conflicts, as counted by the current leader
    Contended(Locks),
}

#[derive(Args)]
#[command(mut_arg("limit", with_default("100")))]
#[command(mut_arg(
    "filter",
    with_help("List only entries whose resource or row contains this string")
))]
struct Locks {
    #[command(flatten)]
    filter: Filter,
}

#[derive(Args)]
struct Xid {
    /// XID of the transaction, or only its numeric part
    xid: String,
}

/// A transaction, or one of its branches.
#[derive(Args)]
struct Target {
    #[command(flatten)]
    xid: Xid,
    /// Apply the command only to the branch with this ID
    #[arg(long, value_name = "ID")]
    branch: Option<i64>,
}

#[derive(Args, Default)]
struct Partial {
    /// Apply the command even if only a part of the transaction takes effect; repair the data by hand
    #[arg(long)]
    allow_partial: bool,
}

impl RunCommand for Tx {
    const ABOUT: &'static str = "Inspect AT, TCC and XA transactions, and resolve stuck ones";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/tx/v1");
        // Posts an operator's decision. `scope` limits it to a branch or a lock of the transaction.
        let decide = |Xid { xid }, decision: &str, scope: DecisionQuery| {
            let request = api.post(&["transactions", &xid, decision]).query(&scope);
            request.print(|result: DecisionResult| {
                let status = result.status.cell();
                format!("The status of transaction {xid} is now {status}\n")
            })
        };
        let scope = |branch, Partial { allow_partial }| DecisionQuery {
            branch,
            allow_partial,
            ..DecisionQuery::default()
        };

        match self.command {
            Command::List {
                finished,
                stuck,
                status,
                filter,
            } => {
                let query = TransactionQuery {
                    application: None,
                    ended: finished,
                    stuck,
                    status: status.unwrap_or_default(),
                };
                api.get(&["transactions"])
                    .query(&query)
                    .query(&filter.query())
                    .print(format_transactions)
            }
            Command::Get(Xid { xid }) => api.get(&["transactions", &xid]).print(format_transaction),
            #[cfg(feature = "db")]
            Command::Explain(explain) => explain.run(api),
            Command::Retry(Target { xid, branch }) => {
                decide(xid, "retry", scope(branch, Partial::default()))
            }
            Command::Commit { xid, partial } => decide(xid, "commit", scope(None, partial)),
            Command::Rollback { xid, partial } => decide(xid, "rollback", scope(None, partial)),
            Command::Stop(Target { xid, branch }) => {
                decide(xid, "stop", scope(branch, Partial::default()))
            }
            Command::Forget { target, partial } => {
                decide(target.xid, "forget", scope(target.branch, partial))
            }
            Command::Unlock { xid, resource, row } => decide(
                xid,
                "unlock",
                DecisionQuery {
                    resource,
                    row,
                    ..DecisionQuery::default()
                },
            ),
            Command::Lock(Lock::List(list)) | Command::Locks(list) => api
                .get(&["locks"])
                .query(&list.filter.query())
                .print(format_locks),
            Command::Lock(Lock::Contended(list)) => api
                .get(&["locks", "contended"])
                .query(&list.filter.query())
                .print(format_contended_rows),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn format_transactions(list: TransactionList) -> String {
    if list.transactions.is_empty() {
        return "no transactions\n".into();
    }
    columns!(for entry in list.transactions;
        "XID" => entry.xid, "NAME" => entry.name, "APPLICATION" => entry.application,
        "STATUS" => entry.status, "AGE" => format_age(entry.age_ms), "BRANCHES" => entry.branches.count(),
        "ATTEMPTS" => entry.tries, "LAST ERROR" => entry.trouble)
}

fn format_transaction(transaction: Transaction) -> String {
    let has_ended = transaction.ended_ms.is_some();
    let age = if has_ended { "duration" } else { "age" };
    let fields = [
        ("xid", transaction.xid),
        ("name", transaction.name),
        ("application", transaction.application),
        ("group", transaction.group),
        ("status", transaction.status),
        ("attempts", transaction.tries.cell()),
        ("last error", transaction.trouble),
        (age, format_age(transaction.age_ms)),
    ];

    let mut text = fields
        .map(|(name, value)| format!("{name:12} {}\n", replace_control_chars(&value)))
        .concat();

    if let Branches::List(branches) = transaction.branches
        && !branches.is_empty()
    {
        text += &columns!(for entry in branches;
            "BRANCH" => entry.id, "TYPE" => entry.kind, "STATUS" => entry.status,
            "RESOURCE" => entry.resource, "CLIENT" => entry.client, "ROWS" => entry.lock_key,
            "DATA" => entry.data, "LAST RESPONSE" => entry.last_response);
    }
    text
}

fn format_locks(list: LockList) -> String {
    if list.locks.is_empty() {
        return "no locks\n".into();
    }
    columns!(for entry in list.locks;
        "RESOURCE" => entry.resource, "ROW" => entry.row, "XID" => entry.xid, "BRANCH" => entry.branch)
}

fn format_contended_rows(list: ContendedRowList) -> String {
    if list.rows.is_empty() {
        return "no lock conflicts\n".into();
    }
    columns!(for entry in list.rows;
        "RESOURCE" => entry.resource, "ROW" => entry.row, "CONFLICTS" => entry.conflicts,
        "REJECTIONS" => entry.rejections, "WAITED MS" => entry.waited_ms,
        "LAST CONFLICT" => format!("{} ago", format_age(entry.idle_ms)))
}

//! The admin API for transactions and row locks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use axum::{Json, Router};
use diwan_core_cold::ColdSort as _;
use diwan_storage_archive::{Archive, ArchiveError, Record};
use diwan_wire_admin::routes::tx as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::tx::{
    self as api, Branches, ContendedRow, ContendedRowList, DecisionQuery, DecisionResult, LockList,
    LockQuery, RowLock, Transaction, TransactionList, TransactionQuery,
};
use diwan_wire_admin::{ApiError, ErrorCode, ListQuery, Page, Period};
use diwan_wire_seata::GlobalStatus;
use prost::Message as _;
use tokio::time::Instant;

use super::Handle;
use super::peers::{PeerOperation, PeerResponse};
use super::queue::ReplyTo;
use crate::state::{Branch, CommandResult, Coordinator, Decision, Global, Kind, Operate};

/// A transaction is listed as stuck after this many failed attempts to finish it.
const STUCK_TRIES: u32 = 3;
const DEFAULT_LIMIT: usize = 100;
/// Timeout for querying the leader's statistics.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn is_stuck(global: &Global) -> bool {
    global.is_stuck() || global.failed_rounds >= STUCK_TRIES
}

/// Parses a transaction's ID or XID.
pub(super) fn parse_transaction_id(text: &str) -> Option<i64> {
    text.rsplit(':').next()?.parse().ok()
}

fn transaction_id_from_path(call: &ApiRequest) -> Result<i64, ApiError> {
    parse_transaction_id(call.path_parameter("id")).ok_or_else(|| ApiError::invalid("invalid XID"))
}

/// Returns the log time. Directly after a snapshot is restored, only the state has it.
fn now_us(handle: &Handle, state: &Coordinator) -> u64 {
    handle.state().clock().now().0.max(state.now_us())
}

/// Describes a transaction as of the log time `now_us`, which is the date `date_ms`.
fn describe_transaction(global: &Global, now_us: u64, date_ms: u64) -> Transaction {
    let next_try_ms = (date_ms + global.due_us / 1_000).saturating_sub(now_us / 1_000);
    Transaction {
        xid: global.xid(),
        id: global.id,
        id_text: global.id.to_string(),
        name: global.origin.name.to_string(),
        application: global.origin.application.to_string(),
        group: global.origin.group.to_string(),
        status: global.status.name().to_owned(),
        begun_ms: global.begun_ms,
        age_ms: now_us.saturating_sub(global.begun_us) / 1_000,
        timeout_ms: global.timeout_ms,
        branches: Branches::Count(global.finished_branches.len() + global.branches.len()),
        tries: global.failed_rounds,
        next_try_ms: (global.due_us > 0).then_some(next_try_ms),
        stuck: is_stuck(global),
        trouble: global.last_error.to_string(),
        ended_ms: None,
    }
}

/// Describes an archived transaction that ended at the log time `log_ms` and the date `date_ms`.
fn describe_ended(global: &Global, log_ms: u64, date_ms: Option<u64>) -> Transaction {
    let ended_ms = date_ms.unwrap_or(log_ms);
    let mut transaction = Transaction {
        ended_ms: Some(ended_ms),
        stuck: false,
        next_try_ms: None,
        ..describe_transaction(global, log_ms * 1_000, ended_ms)
    };

    // The last failure matters only if an operator has abandoned the transaction.
    if global.status != GlobalStatus::Finished {
        transaction.trouble.clear();
    }
    transaction
}

/// Adds the branches, the finished ones first.
fn with_branches(global: &Global, transaction: Transaction) -> Transaction {
    let describe_branch = |branch: &Branch, finished| api::Branch {
        id: branch.id,
        id_text: branch.id.to_string(),
        kind: branch.branch_type.name().to_owned(),
        status: branch.shown_status().name().to_owned(),
        resource: branch.resource.to_string(),
        client: branch.client.to_string(),
        lock_key: branch.lock_key.to_string(),
        data: branch.application_data.to_string(),
        last_response: branch.last_response.to_string(),
        finished,
    };

    let has_ended = transaction.ended_ms.is_some();
    let finished = global.finished_branches.iter();
    let unfinished = global.branches.iter();
    let branches = finished
        .map(|branch| describe_branch(branch, true))
        .chain(unfinished.map(|branch| describe_branch(branch, has_ended)));
    Transaction {
        branches: Branches::List(branches.collect()),
        ..transaction
    }
}

/// Reads the archive on a thread that may block. Returns `None` if the node has no archive.
async fn read_archive<T: Send + 'static>(
    handle: &Handle,
    read: impl FnOnce(&Archive) -> Result<T, ArchiveError> + Send + 'static,
) -> Result<Option<T>, ApiError> {
    let Some(archive) = handle.state().archive().cloned() else {
        return Ok(None);
    };
    let result = tokio::task::spawn_blocking(move || read(&archive)).await;
    result
        .map_err(ApiError::internal)?
        .map(Some)
        .map_err(ApiError::internal)
}

struct TransactionFilter {
    query: ListQuery,
    status: Option<GlobalStatus>,
    application: Option<String>,
    /// The period in which a transaction began.
    period: Period,
}

impl TransactionFilter {
    fn matches(&self, global: &Global) -> bool {
        self.status.is_none_or(|status| global.status == status)
            && self
                .application
                .as_ref()
                .is_none_or(|application| **application == *global.origin.application)
            && self.period.includes(global.begun_ms)
            && (self.query.matches(&global.origin.name) || self.query.matches(&global.xid()))
    }

    /// Returns archived transactions, the newest first.
    fn list_ended(&self, archive: &Archive) -> Result<Page<Transaction>, ArchiveError> {
        let describe_if_matching = |record: Record| {
            let (global, ended_ms) = Global::from_bytes(&record.value)?;
            self.matches(&global)
                .then(|| describe_ended(&global, record.ended_ms, ended_ms))
        };

        let listing = archive.list(None, self.query.end().max(1), describe_if_matching)?;
        let mut page = self
            .query
            .page_of_prefix(listing.entries, listing.more.is_some());

        if self.query.count && page.total.is_none() {
            page.total = Some(archive.count(&|record| describe_if_matching(record).is_some())?);
        }
        Ok(page)
    }

    /// Returns open transactions, the oldest first.
    fn list_open(&self, handle: &Handle, only_stuck: bool) -> Page<Transaction> {
        let (state, now_us) = {
            let state = handle.state().lock();
            (state.freeze(), now_us(handle, &state))
        };

        // The heap holds only the IDs up to the end of the page.
        let mut oldest = BinaryHeap::new();
        let mut total = 0;
        for global in state.globals() {
            if (!only_stuck || is_stuck(global)) && self.matches(global) {
                total += 1;
                oldest.push(global.id);
                if oldest.len() > self.query.end() {
                    oldest.pop();
                }
            }
        }

        let date_ms = handle.state().wall_ms();
        let ids = oldest.into_sorted_vec().into_iter().skip(self.query.offset);
        let globals = ids.filter_map(|id| state.global(id));
        Page {
            items: globals
                .map(|global| describe_transaction(global, now_us, date_ms))
                .collect(),
            more: total > self.query.end(),
            total: Some(total),
        }
    }
}

async fn list_transactions(handle: Handle, call: ApiRequest) -> Reply<TransactionList> {
    let params: TransactionQuery = call.query()?;
    let status = (!params.status.is_empty()).then(|| params.status.parse());
    let filter = TransactionFilter {
        application: params.application,
        period: call.query()?,
        query: call
            .list_query()?
            .with_limit_bounds(DEFAULT_LIMIT, usize::MAX),
        status: status
            .transpose()
            .map_err(|()| ApiError::invalid("unknown transaction status"))?,
    };

    let open = handle.state().lock().len();
    let page = if params.ended {
        let page = read_archive(&handle, move |archive| filter.list_ended(archive)).await?;
        page.unwrap_or_else(|| ListQuery::default().page(Vec::new()))
    } else {
        filter.list_open(&handle, params.stuck)
    };

    Ok(Json(TransactionList {
        transactions: page.items,
        more: page.more,
        total: page.total,
        open,
    }))
}

async fn get_transaction(handle: Handle, call: ApiRequest) -> Reply<Transaction> {
    let id = transaction_id_from_path(&call)?;
    let open = {
        let state = handle.state().lock();
        let now_us = now_us(&handle, &state);
        let date_ms = handle.state().wall_ms();
        let global = state.global(id);
        global.map(|global| with_branches(global, describe_transaction(global, now_us, date_ms)))
    };

    if let Some(transaction) = open {
        return Ok(Json(transaction));
    }

    let record = read_archive(&handle, move |archive| archive.get(&id.to_string())).await?;
    let ended = record.flatten().and_then(|record| {
        let (global, ended_ms) = Global::from_bytes(&record.value)?;
        let transaction = describe_ended(&global, record.ended_ms, ended_ms);
        Some(with_branches(&global, transaction))
    });
    ended.map(Json).ok_or_else(|| {
        ApiError::not_found(format!(
            "transaction {id} does not exist, or has ended and is not in this node's archive"
        ))
        .with_missing_object("transaction", id)
    })
}

async fn apply_decision(handle: Handle, call: ApiRequest) -> Reply<DecisionResult> {
    let target: DecisionQuery = call.query()?;
    let decision = match call.path_parameter("decision") {
        "retry" if target.branch.is_some() => Decision::StartBranch,
        "retry" => Decision::Retry,
        "commit" => Decision::Commit,
        "rollback" => Decision::Rollback,
        "forget" if target.branch.is_some() => Decision::ForgetBranch,
        "forget" => Decision::Forget,
        "stop" if target.branch.is_some() => Decision::StopBranch,
        "stop" => Decision::Stop,
        "unlock" => Decision::FreeRow,
        _ => {
            let message = "unknown decision: use retry, commit, rollback, stop, forget or unlock";
            return Err(ApiError::not_found(message));
        }
    };

    // A branch that was ignored would widen the decision to the whole transaction.
    let parameters: BTreeMap<String, String> = call.query()?;
    let accepts_branch = matches!(
        decision,
        Decision::StartBranch | Decision::ForgetBranch | Decision::StopBranch
    );
    if !accepts_branch && parameters.keys().any(|name| name.starts_with("branch")) {
        let message = "only retry, stop and forget apply to one branch, which `branch=ID` selects";
        return Err(ApiError::invalid(message));
    }

    let operate = Operate {
        transaction: transaction_id_from_path(&call)?,
        decision: decision as u32,
        branch: target.branch.unwrap_or_default(),
        resource: target.resource,
        row: target.row,
        allow_partial: target.allow_partial,
    };

    let status = handle.submit_decision(operate).await?.map(str::to_owned);
    Ok(Json(DecisionResult { status }))
}

/// Lists one page of the row locks that match the filter, each with the transaction that holds it.
async fn list_locks(handle: Handle, call: ApiRequest) -> Reply<LockList> {
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let params: LockQuery = call.query()?;
    let holder = params
        .xid
        .as_deref()
        .map(|xid| {
            parse_transaction_id(xid).ok_or_else(|| ApiError::invalid_field("xid", "invalid XID"))
        })
        .transpose()?;

    // The scan works on a frozen copy, so that it does not block the coordinator.
    let (state, locked, now_us) = {
        let state = handle.state().lock();
        (state.freeze(), state.locked_rows(), now_us(&handle, &state))
    };

    let mut matches = state.locks().filter(|lock| {
        // A row is stored as `table:key`.
        let (table, key) = lock.row.split_once(':').unwrap_or((&lock.row, ""));
        holder.is_none_or(|id| id == lock.transaction)
            && params
                .resource
                .as_ref()
                .is_none_or(|expected| lock.resource.contains(expected))
            && params
                .table
                .as_ref()
                .is_none_or(|expected| expected.eq_ignore_ascii_case(table))
            && params.key.as_ref().is_none_or(|expected| expected == key)
            && (query.matches(&lock.row) || query.matches(&lock.resource))
    });

    let mut page = query.scan(&mut matches);
    page.items
        .cold_sort_by_key(|lock| Reverse((lock.transaction, lock.branch)));

    let locks = page.items.into_iter().map(|lock| {
        let holder = state.global(lock.transaction);
        RowLock {
            resource: lock.resource,
            row: lock.row,
            xid: holder.map(Global::xid),
            branch: lock.branch,
            branch_text: lock.branch.to_string(),
            application: holder.map(|global| global.origin.application.to_string()),
            age_ms: holder.map(|global| now_us.saturating_sub(global.begun_us) / 1_000),
        }
    });

    Ok(Json(LockList {
        locks: locks.collect(),
        more: page.more,
        total: page.total,
        locked,
    }))
}

/// Lists the rows with the most lock conflicts. Only the leader counts them.
async fn list_contended_rows(handle: Handle, call: ApiRequest) -> Reply<ContendedRowList> {
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);

    let leader = handle.leadership.borrow().leader.clone();
    let rows = match (&handle.nodes, leader) {
        (Some(nodes), Some(leader)) if leader != nodes.name => {
            let request = PeerOperation::Contention(true).into();
            let response = nodes.query(&leader, &request, LEADER_TIMEOUT).await;
            let no_response = || {
                format!(
                    "the coordinator's leader {leader} did not respond, or has an earlier release"
                )
            };
            response
                .ok_or_else(|| ApiError::unavailable(no_response()))?
                .contended_rows
        }
        _ => handle.contention.lock().rows(Instant::now()),
    };

    let matches = rows
        .into_iter()
        .filter(|row| query.matches(&row.row) || query.matches(&row.resource))
        .map(|row| ContendedRow {
            resource: row.resource,
            row: row.row,
            conflicts: row.counts.conflicts,
            rejections: row.counts.rejections,
            waited_ms: row.counts.waited_us / 1_000,
            idle_ms: row.idle_ms,
        });
    let page = query.page(matches.collect());
    Ok(Json(ContendedRowList {
        rows: page.items,
        more: page.more,
        total: page.total,
    }))
}

/// Reason why an operation that was submitted on this node has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum OperationError {
    #[error("the coordinator has stopped")]
    Stopped,
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    /// The queue or the leader gave up on the operation, and its response has this reason.
    #[error("{reason}")]
    NoResult { reason: String },
}

impl Handle {
    /// Returns the admin API.
    pub fn admin_router(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_TRANSACTIONS, list_transactions)
            .bind(routes::GET_TRANSACTION, get_transaction)
            .bind(routes::APPLY_DECISION, apply_decision)
            .bind(routes::LIST_LOCKS, list_locks)
            .bind(routes::LIST_CONTENDED_ROWS, list_contended_rows)
            .into_router()
    }

    /// Applies an operator's decision, and returns the name of the resulting status.
    pub(super) async fn submit_decision(
        &self,
        operate: Operate,
    ) -> Result<Option<&'static str>, ApiError> {
        let result = self
            .submit_to_leader(Kind::Operate(operate.clone()))
            .await
            .map_err(ApiError::unavailable)?;
        if let Some(reason) = result.refused {
            return Err(ApiError::new(ErrorCode::Conflict, reason));
        }
        tracing::info!(?operate, "applied an operator's decision to a transaction");
        let status = u8::try_from(result.status).ok();
        Ok(status
            .and_then(GlobalStatus::from_byte)
            .map(GlobalStatus::name))
    }

    /// Submits an operation to the leader and returns its result.
    pub(super) async fn submit_to_leader(
        &self,
        kind: Kind,
    ) -> Result<CommandResult, OperationError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let _ = self.tasks.send(Box::new(move |queue| {
            let reply = Box::new(move |content| drop(sender.send(content)));
            queue.submit(kind.into(), ReplyTo::Here(reply));
        }));
        let content = receiver.await.map_err(|_| OperationError::Stopped)?;
        let response = PeerResponse::decode(&content[..])?;
        response.answer.ok_or_else(|| OperationError::NoResult {
            reason: response.why.unwrap_or_default(),
        })
    }
}

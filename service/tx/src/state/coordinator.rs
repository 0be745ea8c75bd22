//! The coordinator's state and its handling of client requests.
//!
//! Sources: apache/incubator-seata:
//! server/src/main/java/org/apache/seata/server/{coordinator/{DefaultCore,AbstractCore},transaction/{at/ATCore,saga/SagaCore}}.java.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_log::Table;
use diwan_wire_seata::{BranchEndRequest, BranchStatus, BranchType, ExceptionCode, GlobalStatus};
use serde_json::Value;

use super::command::{Begin, CommandResult, GlobalReport, Kind, Operation, Register, Report};
use super::global::{Branch, CALL_NOT_SENT, ConnectionId, Global, Origin};
use super::locks::{LockOwner, Locks};
use super::machine::CONFIRMED_SINCE;
use super::record::Pools;

/// Limits and retry delays of the coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Maximum number of open transactions.
    pub transactions_max: usize,
    /// Maximum number of branches per transaction.
    pub branches_max: usize,
    /// Maximum number of rows that one branch locks, unless its registration has another limit.
    pub rows_max: usize,
    /// Maximum size of a branch's application data, in bytes.
    pub data_bytes_max: usize,
    /// Delay before the first retry of phase two, in microseconds. It doubles with each retry.
    pub first_retry_us: u64,
    /// Maximum delay between retries, in microseconds.
    pub longest_retry_us: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            transactions_max: 1_000_000,
            branches_max: 10_000,
            rows_max: 100_000,
            data_bytes_max: 1 << 20,
            first_retry_us: 1_000_000,
            longest_retry_us: 30_000_000,
        }
    }
}

/// An action or event that the leader must handle.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send a commit or rollback request to a branch. The call is outstanding until [`Kind::Ended`]
    /// reports its result.
    Call {
        /// Transaction ID.
        transaction: i64,
        /// Whether to commit rather than roll back.
        commit: bool,
        /// Request to send to the branch.
        end: Box<BranchEndRequest>,
        /// Client that registered the branch, as `application:ip:port`. Empty for a saga.
        client: String,
        /// Connection on which the branch was registered, if it is known.
        connection: Option<ConnectionId>,
        /// Number of failed rounds before this one.
        round: u32,
    },
    /// The first round of phase two has finished, so the client that requested the decision can get
    /// its response.
    Settled {
        /// Transaction ID.
        transaction: i64,
        /// Status after the first round.
        status: GlobalStatus,
    },
    /// A transaction has ended and was removed from the state.
    Ended {
        /// Final state of the transaction.
        global: Arc<Global>,
        /// Final status.
        status: GlobalStatus,
    },
}

/// A row lock and its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockView {
    /// Resource ID of the database.
    pub resource: String,
    /// Locked row, as `table:key`.
    pub row: String,
    /// ID of the transaction that holds the lock.
    pub transaction: i64,
    /// ID of the branch that holds the lock.
    pub branch: i64,
}

/// A row that a request needs and another transaction has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockConflict<'a> {
    /// Locked row, as `table:key`.
    pub row: &'a str,
    /// ID of the transaction that holds the lock.
    pub transaction: i64,
    /// ID of the branch that holds the lock.
    pub branch: i64,
}

/// The coordinator's state machine: open transactions and their row locks.
#[derive(Debug)]
pub struct Coordinator {
    pub(super) config: Config,
    pub(super) seed: u64,
    pub(super) globals: Table<i64, Arc<Global>>,
    pub(super) pools: Pools,
    pub(super) locks: Locks,
    /// Pending timeouts and retries, as due time and transaction ID.
    pub(super) due: BTreeSet<(u64, i64)>,
    /// Last ID assigned to a transaction or a branch.
    pub(super) last_id: i64,
    /// The log's time, in microseconds.
    pub(super) now_us: u64,
    /// Wall time minus log time for the operation that is being applied.
    pub(super) date_offset_ms: i64,
    /// Whether the log has reached the version [`CONFIRMED_SINCE`].
    pub(super) requires_confirmation: bool,
    /// Number of transactions begun since this state was loaded. `ended` counts those that ended,
    /// by status.
    pub(super) begun: u64,
    pub(super) ended: [u64; GlobalStatus::ALL.len()],
    pub(super) effects: Vec<Effect>,
}

/// Maximum number of transactions that one [`Kind::Tick`] processes.
const TRANSACTIONS_PER_TICK_MAX: usize = 1_000;

/// Time by which a client's timeout may precede the coordinator's. The client starts counting
/// before it sends the begin.
const CLIENT_TIMEOUT_LEAD_MS: u64 = 1_000;

/// Epoch of IDs (2020-01-01). The upper bits of an ID are milliseconds since then, so a coordinator
/// that has lost its data never reuses an ID that is still in undo logs or TCC fences.
const EPOCH_MS: u64 = 1_577_836_800_000;
const SEQUENCE_BITS: u32 = 22;

/// Returns the first ID for a time in milliseconds since the Unix epoch.
fn first_id(ms: u64) -> i64 {
    i64::try_from(ms.saturating_sub(EPOCH_MS) << SEQUENCE_BITS).unwrap_or(i64::MAX / 2)
}

impl Coordinator {
    /// Creates an empty coordinator. `seed` is a per-process secret for hashing.
    pub fn new(config: Config, seed: u64) -> Self {
        Self {
            config,
            seed,
            globals: Table::new(seed),
            pools: Pools::default(),
            locks: Locks::default(),
            due: BTreeSet::new(),
            last_id: 0,
            now_us: 0,
            date_offset_ms: 0,
            requires_confirmation: true,
            begun: 0,
            ended: [0; GlobalStatus::ALL.len()],
            effects: Vec::new(),
        }
    }

    /// Selects the rules of a log version for the following operations. The default is the latest.
    pub fn set_log_version(&mut self, version: u32) {
        self.requires_confirmation = version >= CONFIRMED_SINCE;
    }

    /// Applies an operation at the log time `now_us`, in microseconds.
    pub fn apply(&mut self, operation: Operation, now_us: u64) -> CommandResult {
        self.now_us = self.now_us.max(now_us);

        match operation.kind {
            Some(Kind::Begin(begin)) => self.begin(begin),
            Some(Kind::Register(register)) => self.register(*register),
            Some(Kind::Report(report)) => self.report_branch(report),
            Some(Kind::Commit(id)) => self.commit(id),
            Some(Kind::Rollback(id)) => {
                let global = self.globals.get(&id);
                CommandResult {
                    is_late: global.is_some_and(|global| self.is_late_for_client(global)),
                    ..self.rollback(id)
                }
            }
            Some(Kind::GlobalReport(report)) => self.report_global(&report),
            Some(Kind::Ended(ended)) => {
                self.on_call_ended(&ended);
                CommandResult::default()
            }
            Some(Kind::Tick(_)) => {
                self.tick();
                CommandResult::default()
            }
            Some(Kind::Operate(operate)) => self.apply_operator_decision(&operate),
            Some(Kind::TryNow(id)) => {
                if self.is_waiting_to_retry(id) {
                    self.retry_phase_two(id);
                }
                CommandResult::default()
            }
            Some(Kind::Restored(wall_ms)) => {
                self.last_id = self.last_id.max(first_id(wall_ms));
                CommandResult::default()
            }
            None => CommandResult::rejected(
                ExceptionCode::Unknown,
                "unknown operation, probably from a newer version of Diwan".to_owned(),
            ),
        }
    }

    /// Takes the effects produced since the last call.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns the log time, in microseconds, at which the next [`Kind::Tick`] is due.
    pub fn next_due_us(&self) -> Option<u64> {
        self.due.first().map(|(due_us, _)| *due_us)
    }

    /// Returns the log time of the last operation, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Returns the status of a transaction. An unknown transaction is reported as `Finished`.
    pub fn status(&self, id: i64) -> GlobalStatus {
        self.globals
            .get(&id)
            .map_or(GlobalStatus::Finished, |global| global.status)
    }

    /// Returns the open transaction with this ID.
    pub fn global(&self, id: i64) -> Option<&Global> {
        self.globals.get(&id).map(Arc::as_ref)
    }

    /// Iterates over the open transactions in no particular order.
    pub fn globals(&self) -> impl Iterator<Item = &Global> {
        self.globals.iter().map(|(_, global)| &**global)
    }

    /// Returns the number of open transactions.
    pub fn len(&self) -> usize {
        self.globals.len()
    }

    /// Returns whether there are no open transactions.
    pub fn is_empty(&self) -> bool {
        self.globals.is_empty()
    }

    /// Returns the number of transactions begun since this state was loaded.
    pub fn begun_count(&self) -> u64 {
        self.begun
    }

    /// Returns the number of transactions ended since this state was loaded, by final status.
    pub fn ended_counts(&self) -> impl Iterator<Item = (GlobalStatus, u64)> {
        GlobalStatus::ALL.iter().copied().zip(self.ended)
    }

    /// Returns the number of locked rows.
    pub fn locked_rows(&self) -> usize {
        self.locks.count()
    }

    /// Iterates over the row locks in no particular order.
    pub fn locks(&self) -> impl Iterator<Item = LockView> {
        self.locks.iter().map(|(resource, row, owner)| LockView {
            resource: resource.to_owned(),
            row: row.to_owned(),
            transaction: owner.transaction,
            branch: owner.branch,
        })
    }

    /// Iterates over the rows in `lock_key` that transactions other than `transaction` have locked.
    pub fn lock_conflicts<'a>(
        &'a self,
        resource: &str,
        lock_key: &'a str,
        transaction: i64,
    ) -> impl Iterator<Item = LockConflict<'a>> + use<'a> {
        let conflicts = self.locks.conflicts(resource, lock_key, transaction);
        conflicts.map(|(row, owner)| LockConflict {
            row,
            transaction: owner.transaction,
            branch: owner.branch,
        })
    }

    /// Returns whether a transaction may have timed out by its client's clock.
    fn is_late_for_client(&self, global: &Global) -> bool {
        let age_ms = global.longest_age_ms(self.now_us, self.date_ms());
        age_ms + CLIENT_TIMEOUT_LEAD_MS > u64::from(global.timeout_ms)
    }

    fn date_ms(&self) -> u64 {
        (self.now_us / 1_000).saturating_add_signed(self.date_offset_ms)
    }

    /// Returns whether a transaction is waiting to retry phase two.
    fn is_waiting_to_retry(&self, id: i64) -> bool {
        let global = self.globals.get(&id);
        global.is_some_and(|global| global.due_us > 0 && global.status != GlobalStatus::Begin)
    }

    /// Returns the calls that are in flight. A new leader resends them.
    pub fn outstanding_calls(&self) -> Vec<Effect> {
        self.freeze().outstanding_calls()
    }

    fn next_id(&mut self) -> i64 {
        self.last_id = first_id(self.now_us / 1_000).max(self.last_id + 1);
        self.last_id
    }

    fn begin(&mut self, begin: Begin) -> CommandResult {
        let limit = self.config.transactions_max;
        if self.globals.len() >= limit {
            let reason = format!(
                "cannot begin a transaction: the limit of {limit} open transactions is reached"
            );
            return CommandResult::rejected(ExceptionCode::BeginFailed, reason);
        }

        self.begun += 1;
        let id = self.next_id();
        let origin = self.pools.origins.intern(Origin {
            label: begin.label,
            application: begin.application,
            group: begin.group,
            name: begin.name,
        });
        let global = Global::begin(id, origin, begin.timeout_ms, self.now_us, self.date_ms());
        self.due.insert((global.due_us, id));
        self.globals.insert(id, Arc::new(global));
        CommandResult::with_id(id)
    }

    /// Adds a branch to a transaction and locks its rows, all or none. Returns the branch's ID.
    fn register(&mut self, register: Register) -> CommandResult {
        let id = register.transaction;
        let Some(global) = self.globals.get(&id) else {
            return transaction_not_found(id);
        };

        let branch_type = u8::try_from(register.branch_type).ok();
        let Some(branch_type) = branch_type.and_then(BranchType::from_byte) else {
            return reject_branch("unknown branch type");
        };

        // A saga registers branches even during compensation.
        if branch_type != BranchType::Saga && global.status != GlobalStatus::Begin {
            let reason = format!(
                "transaction {} is no longer active: its status is {}",
                global.xid(),
                global.status
            );
            return CommandResult::rejected(ExceptionCode::GlobalTransactionNotActive, reason);
        }

        let Config {
            branches_max,
            data_bytes_max,
            ..
        } = self.config;
        let rows_max = if self.requires_confirmation && register.rows_max > 0 {
            register.rows_max as usize
        } else {
            self.config.rows_max
        };
        if global.branches.len() >= branches_max {
            return reject_branch(&format!(
                "the transaction already has the maximum of {branches_max} branches"
            ));
        }
        if register.application_data.len() > data_bytes_max {
            return reject_branch(&format!(
                "its application data exceeds {data_bytes_max} bytes"
            ));
        }

        // Only AT branches take global row locks.
        let locks = match branch_type {
            BranchType::At => register.lock_key.as_str(),
            BranchType::Tcc | BranchType::Saga | BranchType::SagaAnnotation | BranchType::Xa => "",
        };
        if Locks::has_more_rows(locks, rows_max) {
            return reject_branch(&format!(
                "it locks more than {rows_max} rows (tx.branch_rows_max)"
            ));
        }
        if let Some(conflict) = self.lock_conflicts(&register.resource, locks, id).next() {
            return self.reject_lock_conflict(conflict, &register.application_data);
        }

        let branch_id = self.next_id();
        let owner = LockOwner {
            transaction: id,
            branch: branch_id,
        };
        self.locks.lock(&register.resource, locks, owner);

        let is_recorded = self.requires_confirmation && register.connection != 0;
        let branch = Branch {
            id: branch_id,
            branch_type,
            lock_key: locks.into(),
            resource: self.pools.names.intern(register.resource),
            client: self.pools.names.intern(register.client),
            connection: is_recorded.then(|| ConnectionId {
                node: self.pools.names.intern(register.node),
                number: register.connection,
            }),
            application_data: register.application_data.into(),
            status: BranchStatus::Registered,
            call: CALL_NOT_SENT,
            failure: None,
            last_response: Box::default(),
        };
        if let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) {
            global.branches.push(branch);
        }

        CommandResult::with_id(branch_id)
    }

    /// Rejects a branch because of a lock conflict. The client normally retries.
    ///
    /// It must fail fast if the owner is rolling back and the client is not in auto-commit mode.
    /// The client then holds the database's row lock, which the rollback is waiting for.
    pub(crate) fn reject_lock_conflict(
        &self,
        owner: LockConflict<'_>,
        application_data: &str,
    ) -> CommandResult {
        let xid = self
            .globals
            .get(&owner.transaction)
            .map(|global| global.xid());
        let reason = format!(
            "a row is locked by transaction {}, branch {}",
            xid.as_deref().unwrap_or("?"),
            owner.branch
        );

        let is_rolling_back = matches!(
            self.status(owner.transaction),
            GlobalStatus::Rollbacking
                | GlobalStatus::RollbackRetrying
                | GlobalStatus::TimeoutRollbacking
                | GlobalStatus::TimeoutRollbackRetrying
        );
        let code = if is_rolling_back && !is_auto_commit(application_data) {
            ExceptionCode::LockKeyConflictFailFast
        } else {
            ExceptionCode::LockKeyConflict
        };
        CommandResult::rejected(code, reason)
    }

    fn report_branch(&mut self, report: Report) -> CommandResult {
        let id = report.transaction;
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return transaction_not_found(id);
        };

        let Some(branch) = global.branch_mut(report.branch) else {
            let reason = format!("transaction {id} has no branch {}", report.branch);
            return CommandResult::rejected(ExceptionCode::BranchTransactionNotExist, reason);
        };

        let status = u8::try_from(report.status).ok();
        let Some(status) = status.and_then(BranchStatus::from_byte) else {
            let reason = format!("invalid branch status {}", report.status);
            return CommandResult::rejected(ExceptionCode::BranchReportFailed, reason);
        };

        if !report.application_data.is_empty() {
            branch.application_data = report.application_data.into();
        }

        // Ignore the reported status once the branch has been called, because the call's result
        // takes precedence. A late failure of an XA branch explains why no database knows it.
        let is_late_xa_failure = self.requires_confirmation
            && branch.branch_type == BranchType::Xa
            && status == BranchStatus::PhaseOneFailed
            && branch.status != BranchStatus::StopRetry;
        if branch.call == CALL_NOT_SENT || is_late_xa_failure {
            branch.status = status;
        }
        CommandResult::default()
    }

    pub(super) fn commit(&mut self, id: i64) -> CommandResult {
        let Some(global) = self.globals.get(&id) else {
            return CommandResult::with_status(GlobalStatus::Finished);
        };

        match global.status {
            GlobalStatus::Begin if global.deadline_us() < self.now_us => {
                self.decide(id, GlobalStatus::TimeoutRollbacking);
                CommandResult::with_status(GlobalStatus::TimeoutRollbacking)
            }
            GlobalStatus::Begin if global.has_only_at_branches() => {
                self.decide(id, GlobalStatus::AsyncCommitting);
                CommandResult::with_status(GlobalStatus::Committed)
            }
            GlobalStatus::Begin => self.decide_and_wait(id, GlobalStatus::Committing),
            GlobalStatus::AsyncCommitting => CommandResult::with_status(GlobalStatus::Committed),
            status => CommandResult::with_status(status),
        }
    }

    pub(super) fn rollback(&mut self, id: i64) -> CommandResult {
        match self.globals.get(&id).map(|global| global.status) {
            None => CommandResult::with_status(GlobalStatus::Finished),
            Some(GlobalStatus::Begin) => self.decide_and_wait(id, GlobalStatus::Rollbacking),
            Some(status) => CommandResult::with_status(status),
        }
    }

    fn decide_and_wait(&mut self, id: i64, status: GlobalStatus) -> CommandResult {
        self.decide(id, status);
        if self.globals.get(&id).is_some() {
            CommandResult::waiting(status)
        } else if status == GlobalStatus::Committing {
            // No branch needed a call, so the transaction has already ended.
            CommandResult::with_status(GlobalStatus::Committed)
        } else {
            CommandResult::with_status(GlobalStatus::Rollbacked)
        }
    }

    fn report_global(&mut self, report: &GlobalReport) -> CommandResult {
        let id = report.transaction;
        let status = u8::try_from(report.status).ok();
        let Some(status) = status.and_then(GlobalStatus::from_byte) else {
            let reason = format!("invalid transaction status {}", report.status);
            return CommandResult::rejected(ExceptionCode::GlobalTransactionStatusInvalid, reason);
        };

        let Some(global) = self.globals.get(&id) else {
            return CommandResult::with_status(status);
        };
        if !global.is_saga() {
            return CommandResult::with_status(global.status);
        }

        match status {
            GlobalStatus::Committed => self.end_transaction(id, GlobalStatus::Committed),
            GlobalStatus::Rollbacked => self.end_transaction(id, GlobalStatus::Rollbacked),
            GlobalStatus::Finished => self.end_transaction(id, GlobalStatus::Finished),
            GlobalStatus::RollbackRetrying
            | GlobalStatus::TimeoutRollbackRetrying
            | GlobalStatus::UnKnown => self.schedule_saga_retry(id, GlobalStatus::RollbackRetrying),
            GlobalStatus::CommitRetrying => {
                self.schedule_saga_retry(id, GlobalStatus::CommitRetrying)
            }
            _ => {
                if let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) {
                    global.status = status;
                }
            }
        }

        CommandResult::with_status(status)
    }

    fn tick(&mut self) {
        let due = self
            .due
            .iter()
            .take_while(|(due_us, _)| *due_us <= self.now_us);
        let due: Vec<i64> = due
            .take(TRANSACTIONS_PER_TICK_MAX)
            .map(|(_, id)| *id)
            .collect();
        for id in due {
            match self.status(id) {
                GlobalStatus::Begin => self.decide(id, GlobalStatus::TimeoutRollbacking),
                _ => self.retry_phase_two(id),
            }
        }
    }

    /// Restores a transaction from a snapshot, with its locks and its timer.
    pub(super) fn restore_transaction(&mut self, global: Global) {
        for branch in &global.branches {
            let owner = LockOwner {
                transaction: global.id,
                branch: branch.id,
            };
            self.locks.lock(&branch.resource, &branch.lock_key, owner);
        }
        if global.due_us > 0 {
            self.due.insert((global.due_us, global.id));
        }
        self.globals.insert(global.id, Arc::new(global));
    }
}

/// Whether the branches of a transaction in this status are to be committed.
pub(super) fn is_committing(status: GlobalStatus) -> bool {
    matches!(
        status,
        GlobalStatus::Committing
            | GlobalStatus::CommitRetrying
            | GlobalStatus::AsyncCommitting
            | GlobalStatus::Committed
            | GlobalStatus::CommitFailed
            | GlobalStatus::StopCommitOrCommitRetry
    )
}

pub(super) fn branch_call(global: &Global, branch: &Branch, commit: bool) -> Effect {
    Effect::Call {
        transaction: global.id,
        commit,
        end: Box::new(BranchEndRequest {
            xid: global.xid(),
            branch_id: branch.id,
            branch_type: branch.branch_type,
            resource_id: branch.resource.to_string(),
            application_data: branch.application_data.to_string(),
        }),
        client: branch.client.to_string(),
        connection: branch.connection.clone(),
        round: global.failed_rounds,
    }
}

/// Builds the phase-two call for a saga. Seata's saga engine does the work, and receives the name
/// of the status as application data.
pub(super) fn saga_call(global: &Global, commit: bool) -> Effect {
    Effect::Call {
        transaction: global.id,
        commit,
        end: Box::new(BranchEndRequest {
            xid: global.xid(),
            branch_id: super::SAGA,
            branch_type: BranchType::Saga,
            resource_id: global.saga_resource(),
            application_data: global.status.name().to_owned(),
        }),
        client: String::new(),
        connection: None,
        round: global.failed_rounds,
    }
}

/// Returns whether an AT branch is in auto-commit mode, according to its application data.
///
/// Source:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/transaction/at/ATCore.java.
fn is_auto_commit(application_data: &str) -> bool {
    if !application_data.contains("autoCommit") {
        return true;
    }
    let data = serde_json::from_str::<Value>(application_data);
    data.ok().and_then(|data| data.get("autoCommit")?.as_bool()) != Some(false)
}

pub(super) fn transaction_not_found(id: i64) -> CommandResult {
    CommandResult::rejected(
        ExceptionCode::GlobalTransactionNotExist,
        format!("transaction {id} does not exist or has finished"),
    )
}

fn reject_branch(reason: &str) -> CommandResult {
    CommandResult::rejected(
        ExceptionCode::FailedToAddBranch,
        format!("cannot register the branch: {reason}"),
    )
}

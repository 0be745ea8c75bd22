//! Queue of requests between clients and the log. Requests that arrive in one turn of the event
//! loop are proposed as one batch.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_service_host::{
    AttemptError, Barrier, Batch, Batcher, CallError, Leader, Proposer, Service as _,
};
use diwan_wire_seata::{BranchType, ExceptionCode, GlobalStatus};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::call::Channel;
use super::connections::OpenChannels;
use super::contention::{Conflict, Contention};
use super::delivery::Confirmations;
use super::lock_queue::{Departure, LeaderView, LockQueue};
use super::peers::{
    self, BranchCall, PeerOperation, PeerRequest, PeerResponse, Ports, ReadQuery, Reply,
};
use super::request::{Rejection, Responder, ResponseKind};
use super::resources::ResourceChannels;
use super::{Leadership, Options, Task, undo_logs};
use crate::state::{
    CommandResult, Coordinator, Effect, Global, Kind, Operation, Register, SharedCoordinator,
    Signal,
};

/// How long to retry while there is no leader. Clients give up after 30 s.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Interval between checks for due timeouts and retries.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of pending requests. Further requests are rejected.
const REQUESTS_MAX: usize = 100_000;

/// Recipient of a response.
pub(super) enum ReplyTo {
    Client(Responder, ResponseKind),
    /// Another node, which forwarded the request to this node as the leader.
    Peer(Reply),
    /// A caller on this node, such as the admin API.
    Here(Reply),
    /// No recipient, because the coordinator itself submitted the operation.
    Own,
}

/// A request that awaits its response.
pub(super) struct PendingRequest {
    reply_to: ReplyTo,
    deadline: Instant,
    /// Whether a branch registration may wait for its row locks.
    may_wait: bool,
    /// End of that wait, from the time at which it has started.
    lock_deadline: Option<Instant>,
}

/// Result of a proposal or of a read barrier.
enum LogReply {
    Batch(u64, Result<Bytes, AttemptError>),
    Read(u64, bool),
}

pub(super) struct RequestQueue {
    pub(super) shared: SharedCoordinator,
    propose: Arc<dyn Proposer>,
    pub(super) barrier: Arc<dyn Barrier>,
    decision_timeout: Duration,
    /// Maximum number of rows that a branch may lock.
    pub(super) branch_rows_max: u32,
    undo_log_days: u16,
    pub(super) nodes: Option<peers::ClusterNodes>,
    tasks: mpsc::UnboundedSender<Task>,
    /// Prefix of the XIDs that this node creates.
    pub(super) label: String,
    pub(super) channels: OpenChannels,
    pub(super) resources: ResourceChannels,
    pub(super) confirmations: Confirmations,
    lock_queue: RefCell<LockQueue<PendingRequest>>,
    pub(super) contention: Arc<Mutex<Contention>>,
    is_leader: Cell<bool>,
    leadership: watch::Sender<Leadership>,
    /// Advertised addresses of this node.
    pub(super) ports: Ports,
    flush_needed: Notify,
    batcher: RefCell<Batcher<Coordinator, PendingRequest>>,
    reads: RefCell<Vec<(ReadQuery, PendingRequest)>>,
    next_batch_id: Cell<u64>,
    proposed: RefCell<HashMap<u64, Batch<Coordinator, PendingRequest>>>,
    reads_at_barrier: RefCell<HashMap<u64, Vec<(ReadQuery, PendingRequest)>>>,
    /// Commit and rollback requests that wait for the first round of phase two, by transaction.
    waiting: RefCell<HashMap<i64, Vec<(Operation, PendingRequest, CommandResult)>>>,
    /// Transactions whose decision is being written to the log, and whether it is a commit.
    deciding: RefCell<HashMap<i64, bool>>,
    /// Transactions in `deciding` that settled before the result of their proposal arrived.
    settled: RefCell<HashMap<i64, GlobalStatus>>,
    /// Number of pending requests.
    pending_count: Cell<usize>,
    is_tick_pending: Cell<bool>,
    malformed: Cell<u64>,
}

impl RequestQueue {
    pub(super) fn new(
        options: Options,
        tasks: mpsc::UnboundedSender<Task>,
        leadership: watch::Sender<Leadership>,
        contention: Arc<Mutex<Contention>>,
    ) -> (Rc<Self>, mpsc::UnboundedReceiver<Signal>) {
        let queue = Rc::new(Self {
            shared: options.shared,
            propose: options.propose,
            barrier: options.barrier,
            decision_timeout: options.decision_timeout,
            branch_rows_max: options.branch_rows_max,
            undo_log_days: options.undo_log_days,
            nodes: options.nodes,
            tasks,
            label: format!("{}:", options.advertise),
            channels: OpenChannels::default(),
            resources: ResourceChannels::default(),
            confirmations: Confirmations::default(),
            lock_queue: RefCell::new(LockQueue::new(options.lock_wait)),
            contention,
            is_leader: Cell::new(false),
            leadership,
            ports: Ports {
                transaction: options.advertise.clone(),
                control: options.control,
            },
            flush_needed: Notify::new(),
            batcher: RefCell::default(),
            reads: RefCell::default(),
            next_batch_id: Cell::new(0),
            proposed: RefCell::default(),
            reads_at_barrier: RefCell::default(),
            waiting: RefCell::default(),
            deciding: RefCell::default(),
            settled: RefCell::default(),
            pending_count: Cell::new(0),
            is_tick_pending: Cell::new(false),
            malformed: Cell::new(0),
        });

        (queue, options.signals)
    }

    pub(super) async fn run(
        self: Rc<Self>,
        mut task_receiver: mpsc::UnboundedReceiver<Task>,
        mut signals: mpsc::UnboundedReceiver<Signal>,
    ) {
        let mut tick = tokio::time::interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let cleanup = undo_logs::delete_periodically(Rc::downgrade(&self), self.undo_log_days);
        tokio::task::spawn_local(cleanup);

        loop {
            let lock_deadline = self.lock_queue.borrow().next_deadline();
            let lock_timeout = async move { tokio::time::sleep_until(lock_deadline?).await.into() };

            tokio::select! {
                biased;
                // Handle the log's signals before the results of proposals.
                signal = signals.recv() => {
                    let Some(signal) = signal else { return };
                    self.on_signal(signal);
                    while let Ok(signal) = signals.try_recv() {
                        self.on_signal(signal);
                    }
                }
                task = task_receiver.recv() => {
                    let Some(task) = task else { return };
                    task(&self);
                    while let Ok(task) = task_receiver.try_recv() {
                        task(&self);
                    }
                }
                () = self.flush_needed.notified() => self.flush(),
                _ = tick.tick() => self.propose_tick_if_due(),
                Some(()) = lock_timeout => self.flush(),
            }
        }
    }

    /// Returns this node's name, which is empty on a standalone node.
    pub(super) fn node_name(&self) -> &str {
        self.nodes.as_ref().map_or("", |nodes| &nodes.name)
    }

    pub(super) fn count_malformed(&self) {
        self.malformed.set(self.malformed.get() + 1);
    }

    /// Submits an operation, forwarding it if this node is not the leader.
    pub(super) fn submit(self: &Rc<Self>, operation: Operation, reply_to: ReplyTo) {
        self.submit_with_lock_wait(operation, reply_to, false);
    }

    /// Submits an operation that, if it registers a branch, may wait for its row locks.
    pub(super) fn submit_with_lock_wait(
        self: &Rc<Self>,
        operation: Operation,
        reply_to: ReplyTo,
        may_wait: bool,
    ) {
        if let Some(request) = self.admit(reply_to) {
            self.dispatch(
                operation,
                PendingRequest {
                    may_wait,
                    ..request
                },
            );
        }
    }

    /// Admits a request, or rejects it if too many are pending.
    fn admit(&self, reply_to: ReplyTo) -> Option<PendingRequest> {
        self.pending_count.set(self.pending_count.get() + 1);
        if self.pending_count.get() > REQUESTS_MAX && !matches!(reply_to, ReplyTo::Own) {
            self.reject(
                reply_to,
                "the coordinator has too many pending requests",
                false,
            );
            return None;
        }

        let timeout = match &reply_to {
            ReplyTo::Client(_, shape) if shape.rejection() == Rejection::Silence => {
                self.decision_timeout
            }
            _ => SUBMIT_TIMEOUT,
        };
        Some(PendingRequest {
            reply_to,
            deadline: Instant::now() + timeout,
            may_wait: false,
            lock_deadline: None,
        })
    }

    fn dispatch(self: &Rc<Self>, operation: Operation, request: PendingRequest) {
        if !self.is_leader.get() {
            return self.forward(PeerOperation::Operation(operation), request);
        }

        self.flush_needed.notify_one();
        match operation.kind {
            Some(Kind::Register(register)) if takes_locks(&register) => {
                return self.queue_for_locks(register, request);
            }
            Some(Kind::Commit(id)) => drop(self.deciding.borrow_mut().insert(id, true)),
            Some(Kind::Rollback(id)) => drop(self.deciding.borrow_mut().insert(id, false)),
            _ => {}
        }
        self.batcher.borrow_mut().push([operation], request);
    }

    fn queue_for_locks(&self, register: Register, mut request: PendingRequest) {
        let mut lock_queue = self.lock_queue.borrow_mut();
        let now = Instant::now();
        let deadline = *request.lock_deadline.get_or_insert_with(|| {
            if request.may_wait {
                lock_queue.deadline_for(register.transaction, now)
            } else {
                now
            }
        });
        lock_queue.push(register, request, deadline);
    }

    /// Adds the registrations whose rows are free to the next batch, and rejects those that cannot
    /// wait any longer.
    fn advance_lock_queue(&self) {
        if self.lock_queue.borrow().is_empty() {
            return;
        }

        let departures = {
            let deciding = self.deciding.borrow();
            let view = LeaderView {
                state: &self.shared.lock(),
                is_committing: &|id| deciding.get(&id) == Some(&true),
                batch: self.next_batch_id.get(),
                now: Instant::now(),
            };
            let mut lock_queue = self.lock_queue.borrow_mut();
            lock_queue.advance(view, &mut self.contention.lock())
        };

        for (request, departure) in departures {
            match departure {
                Departure::Propose(register) => {
                    let operation = Kind::Register(register).into();
                    self.batcher.borrow_mut().push([operation], request);
                }
                Departure::Reject(result) => self.respond(request.reply_to, result),
            }
        }
    }

    /// Submits a read, forwarding it if this node is not the leader.
    pub(super) fn submit_read(self: &Rc<Self>, read: ReadQuery, reply_to: ReplyTo) {
        if let Some(request) = self.admit(reply_to) {
            self.dispatch_read(read, request);
        }
    }

    fn dispatch_read(self: &Rc<Self>, read: ReadQuery, request: PendingRequest) {
        if self.is_leader.get() {
            self.reads.borrow_mut().push((read, request));
            self.flush_needed.notify_one();
        } else {
            self.forward(PeerOperation::Read(read), request);
        }
    }

    /// Forwards a request to the leader. Requests that were already forwarded once, and the
    /// coordinator's own operations, are rejected instead. Only a branch's confirmation is kept,
    /// because the next leader may not get it again.
    fn forward(self: &Rc<Self>, peer_operation: PeerOperation, request: PendingRequest) {
        match request.reply_to {
            ReplyTo::Own if peer_operation.is_confirmation() => {}
            ReplyTo::Own | ReplyTo::Peer(_) => {
                return self.reject(
                    request.reply_to,
                    "this node is not the leader of the coordinator",
                    false,
                );
            }
            ReplyTo::Client(..) | ReplyTo::Here(_) => {}
        }

        let leader = self.leadership.borrow().leader.clone();
        let (Some(nodes), Some(leader)) = (&self.nodes, leader) else {
            return self.retry_later(peer_operation, request, "the coordinator has no leader");
        };

        let message = PeerRequest {
            may_wait: request.may_wait,
            ..peer_operation.clone().into()
        };
        let response_future = nodes
            .caller
            .request(&leader, message.encode_to_vec().into());

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let response = match response_future.await {
                Ok(content) => {
                    PeerResponse::decode(&content[..]).map_err(|error| error.to_string())
                }
                // The leader has not received the request, so even a begin can be retried.
                Err(CallError::NotSent(reason)) => {
                    return queue.retry_later(peer_operation, request, &reason);
                }
                Err(error) => Err(error.to_string()),
            };

            match response {
                Ok(PeerResponse {
                    answer: Some(result),
                    ..
                }) => queue.respond(request.reply_to, result),
                Ok(PeerResponse {
                    why: reason,
                    unknown: may_be_applied,
                    ..
                }) => {
                    let reason = reason.unwrap_or_default();
                    queue.retry_or_reject(peer_operation, request, &reason, may_be_applied);
                }
                // Without a valid response, the leader may have applied the request.
                Err(reason) => queue.retry_or_reject(peer_operation, request, &reason, true),
            }
        });
    }

    /// Handles a request that failed or has an unknown outcome. It is retried unless that could
    /// apply a begin or a branch registration twice.
    fn retry_or_reject(
        self: &Rc<Self>,
        peer_operation: PeerOperation,
        request: PendingRequest,
        reason: &str,
        may_be_applied: bool,
    ) {
        let is_idempotent = match &peer_operation {
            PeerOperation::Operation(operation) => !matches!(
                operation.kind,
                Some(Kind::Begin(_) | Kind::Register(_)) | None
            ),
            _ => true,
        };

        if may_be_applied && !is_idempotent {
            self.reject(request.reply_to, reason, true)
        } else {
            self.retry_later(peer_operation, request, reason)
        }
    }

    fn retry_later(
        self: &Rc<Self>,
        peer_operation: PeerOperation,
        request: PendingRequest,
        reason: &str,
    ) {
        if Instant::now() > request.deadline {
            return self.reject(request.reply_to, reason, false);
        }

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            match peer_operation {
                PeerOperation::Operation(operation) => queue.dispatch(operation, request),
                PeerOperation::Read(read) => queue.dispatch_read(read, request),
                PeerOperation::Call(_) | PeerOperation::Ports(_) | PeerOperation::Contention(_) => {
                }
            }
        });
    }

    fn reject(&self, reply_to: ReplyTo, reason: &str, may_be_applied: bool) {
        self.pending_count.set(self.pending_count.get() - 1);

        match reply_to {
            ReplyTo::Own => {}
            ReplyTo::Peer(reply) | ReplyTo::Here(reply) => peers::send_reply(
                reply,
                &PeerResponse {
                    why: Some(reason.to_owned()),
                    unknown: may_be_applied,
                    ..PeerResponse::default()
                },
            ),
            ReplyTo::Client(responder, shape) => {
                tracing::warn!(reason, may_be_applied, "a coordinator request failed");
                let status = match shape.rejection() {
                    Rejection::Silence => return responder.end_connection(),
                    Rejection::Status(status) => status.byte().into(),
                };

                let result = CommandResult {
                    refused: Some(reason.to_owned()),
                    code: ExceptionCode::FailedStore.byte().into(),
                    status,
                    ..CommandResult::default()
                };
                responder.send_result(shape, &result, &self.label);
            }
        }
    }

    fn respond(&self, reply_to: ReplyTo, result: CommandResult) {
        self.pending_count.set(self.pending_count.get() - 1);
        match reply_to {
            ReplyTo::Own => {}
            ReplyTo::Peer(reply) | ReplyTo::Here(reply) => peers::send_reply(
                reply,
                &PeerResponse {
                    answer: Some(result),
                    ..PeerResponse::default()
                },
            ),
            ReplyTo::Client(responder, shape) => {
                if matches!(shape, ResponseKind::Begin)
                    && let Some(channel) = responder.channel()
                {
                    channel.begun.borrow_mut().add(result.id, &self.shared);
                }
                responder.send_result(shape, &result, &self.label);
            }
        }
    }

    /// Proposes the queued operations and starts a read barrier for the queued reads.
    fn flush(self: &Rc<Self>) {
        self.advance_lock_queue();
        while let Some(batch) = self.batcher.borrow_mut().pop() {
            let batch_id = self.allocate_batch_id();
            let entry = Coordinator::encode(&batch.commands);
            self.proposed.borrow_mut().insert(batch_id, batch);
            let done = self.log_reply_callback(move |result| LogReply::Batch(batch_id, result));
            self.propose.propose_locally(entry, done);
        }

        let reads = std::mem::take(&mut *self.reads.borrow_mut());
        if !reads.is_empty() {
            let batch_id = self.allocate_batch_id();
            self.reads_at_barrier.borrow_mut().insert(batch_id, reads);
            let done =
                self.log_reply_callback(move |is_confirmed| LogReply::Read(batch_id, is_confirmed));
            self.barrier.confirm(done);
        }
    }

    fn allocate_batch_id(&self) -> u64 {
        let batch_id = self.next_batch_id.get();
        self.next_batch_id.set(batch_id + 1);
        batch_id
    }

    /// Returns a callback that passes a result from the log's thread to the coordinator's thread.
    fn log_reply_callback<T: Send + 'static>(
        &self,
        reply: impl FnOnce(T) -> LogReply + Send + 'static,
    ) -> Box<dyn FnOnce(T) + Send> {
        let tasks = self.tasks.clone();
        Box::new(move |result| {
            let reply = reply(result);
            let _ = tasks.send(Box::new(move |queue: &Rc<Self>| queue.on_log_reply(reply)));
        })
    }

    /// Removes a proposed batch and returns its requests, each of which has one operation.
    fn take_proposed(
        &self,
        batch_id: u64,
    ) -> impl Iterator<Item = (Operation, PendingRequest)> + use<> {
        // The batch may have released rows or started a rollback.
        let mut lock_queue = self.lock_queue.borrow_mut();
        lock_queue.on_batch_done(batch_id);
        if !lock_queue.is_empty() {
            self.flush_needed.notify_one();
        }

        let batch = self.proposed.borrow_mut().remove(&batch_id);
        batch.into_iter().flat_map(|batch| {
            let requests = batch.waiters.into_iter().map(|(request, _)| request);
            batch.commands.into_iter().zip(requests)
        })
    }

    /// Completes the requests of a batch when the log has applied it or has failed, and those of a
    /// batch of reads when its barrier has finished.
    fn on_log_reply(self: &Rc<Self>, reply: LogReply) {
        match reply {
            LogReply::Batch(batch_id, Ok(content)) => {
                let mut results = Coordinator::decode_answers(&content).into_iter();
                for (operation, request) in self.take_proposed(batch_id) {
                    match results.next() {
                        Some(result) => self.on_operation_result(operation, request, result),
                        None => self.reject(
                            request.reply_to,
                            "the log returned no result for the operation",
                            false,
                        ),
                    }
                }

                self.is_tick_pending.set(false);
            }
            LogReply::Batch(batch_id, Err(error)) => {
                let may_be_applied = matches!(error, AttemptError::Unknown(_));
                let reason = error.to_string();
                for (operation, request) in self.take_proposed(batch_id) {
                    if let Some(Kind::Commit(id) | Kind::Rollback(id)) = &operation.kind {
                        self.deciding.borrow_mut().remove(id);
                    }
                    self.retry_or_reject(
                        PeerOperation::Operation(operation),
                        request,
                        &reason,
                        may_be_applied,
                    );
                }

                self.is_tick_pending.set(false);
            }
            LogReply::Read(batch_id, is_confirmed) => {
                let reads = self.reads_at_barrier.borrow_mut().remove(&batch_id);
                for (read, request) in reads.unwrap_or_default() {
                    if is_confirmed {
                        let result = self.execute_read(&read);
                        self.respond(request.reply_to, result);
                    } else {
                        self.retry_later(
                            PeerOperation::Read(read),
                            request,
                            "the coordinator has no leader",
                        )
                    }
                }
            }
        }
    }

    fn execute_read(&self, read: &ReadQuery) -> CommandResult {
        let state = self.shared.lock();
        let Some(rows) = &read.rows else {
            return CommandResult::with_status(state.status(read.transaction));
        };

        let mut conflicts = state.lock_conflicts(&rows.resource, &rows.lock_key, read.transaction);
        let Some(first) = conflicts.next() else {
            return CommandResult::with_id(1);
        };
        let conflict = Conflict {
            resource: &rows.resource,
            row: first.row,
            waited: Duration::ZERO,
            is_rejected: true,
        };
        self.contention.lock().record(&conflict, Instant::now());
        CommandResult::with_id(0)
    }

    fn on_operation_result(
        self: &Rc<Self>,
        operation: Operation,
        request: PendingRequest,
        result: CommandResult,
    ) {
        // Another registration has taken a row since the queue last saw it.
        let is_conflict = result.code == u32::from(ExceptionCode::LockKeyConflict.byte());
        if is_conflict && request.lock_deadline > Some(Instant::now()) {
            return self.dispatch(operation, request);
        }

        let Some(Kind::Commit(transaction) | Kind::Rollback(transaction)) = operation.kind else {
            return self.respond(request.reply_to, result);
        };

        self.deciding.borrow_mut().remove(&transaction);
        let settled = self.settled.borrow_mut().remove(&transaction);

        let has_ended = result.status == u32::from(GlobalStatus::Finished.byte());
        if has_ended && matches!(operation.kind, Some(Kind::Commit(_))) {
            return self.respond_from_archive(transaction, request, result);
        }
        if !result.waiting {
            return self.respond(request.reply_to, result);
        }

        match settled {
            Some(status) => self.respond(request.reply_to, result.settled_as(status)),
            None => {
                let mut waiting = self.waiting.borrow_mut();
                waiting
                    .entry(transaction)
                    .or_default()
                    .push((operation, request, result));
            }
        }
    }

    /// Responds to a repeated commit of an ended transaction. If the archive shows that it was
    /// committed, reports `Committed`, because clients treat `Finished` as a rollback.
    fn respond_from_archive(
        self: &Rc<Self>,
        transaction: i64,
        request: PendingRequest,
        mut result: CommandResult,
    ) {
        let Some(archive) = self.shared.archive().cloned() else {
            return self.respond(request.reply_to, result);
        };

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let id = transaction.to_string();
            let record = tokio::task::spawn_blocking(move || archive.get(&id)).await;
            let record = record.ok().and_then(Result::ok).flatten();
            let ended = record.and_then(|record| Some(Global::from_bytes(&record.value)?.0));

            if ended.is_some_and(|ended| ended.status == GlobalStatus::Committed) {
                result = CommandResult::with_status(GlobalStatus::Committed);
            }
            queue.respond(request.reply_to, result);
        });
    }

    /// Handles a change of the leader, or the effects of applied entries.
    fn on_signal(self: &Rc<Self>, signal: Signal) {
        // Sample the clock now, so that it advances from this entry instead of from the next tick.
        self.shared.clock();

        match signal {
            Signal::Leads { epoch } => {
                self.is_leader.set(true);
                let leader = self.nodes.as_ref().map(|nodes| nodes.name.clone());
                self.leadership.send_replace(Leadership { leader, epoch });

                // The previous leader's calls may have been lost, so all outstanding ones are sent
                // again.
                let frozen = self.shared.lock().freeze();
                let outstanding = frozen.outstanding_calls();
                tracing::info!(
                    calls = outstanding.len(),
                    "this node is now the leader of the transaction coordinator"
                );
                self.perform_effects(outstanding);
            }
            Signal::Follows(leader) => {
                self.is_leader.set(false);
                self.leadership.send_modify(|leadership| match leader {
                    Some(Leader { node, epoch }) => {
                        *leadership = Leadership {
                            leader: Some(node),
                            epoch,
                        };
                    }
                    None => leadership.leader = None,
                });

                self.deciding.borrow_mut().clear();
                self.settled.borrow_mut().clear();

                // Retry the waiting requests at the new leader.
                let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
                let decisions = waiting.into_values().flatten();
                let registrations = self.lock_queue.borrow_mut().drain().into_iter();
                let requests = decisions
                    .map(|(operation, request, _)| (operation, request))
                    .chain(registrations.map(|(it, request)| (Kind::Register(it).into(), request)));
                for (operation, request) in requests {
                    self.retry_later(
                        PeerOperation::Operation(operation),
                        request,
                        "the coordinator has no leader",
                    );
                }
            }
            Signal::Effects(effects) => self.perform_effects(effects),
            Signal::Events(_) => {}
        }
    }

    fn perform_effects(self: &Rc<Self>, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Call {
                    transaction,
                    commit,
                    end,
                    client,
                    connection,
                    round,
                } => {
                    let call = BranchCall::new(commit, end, client);
                    self.call_branch(transaction, call, connection, round);
                }
                Effect::Settled {
                    transaction,
                    status,
                } => match self.waiting.borrow_mut().remove(&transaction) {
                    Some(requests) => {
                        for (_, request, result) in requests {
                            self.respond(request.reply_to, result.settled_as(status));
                        }
                    }
                    None if self.deciding.borrow().contains_key(&transaction) => {
                        self.settled.borrow_mut().insert(transaction, status);
                    }
                    None => {}
                },
                Effect::Ended { global, status } => {
                    self.lock_queue.borrow_mut().on_transaction_ended(global.id);
                    tracing::debug!(transaction = global.id, xid = global.xid(), %status, "transaction ended");
                }
            }
        }
    }

    pub(super) fn add_resources(self: &Rc<Self>, channel: &Rc<Channel>, resources: Vec<Rc<str>>) {
        self.resources.register(channel, &resources);
        if self.is_leader.get() {
            let is_new = |resource: &str| resources.iter().any(|added| **added == *resource);
            let frozen = self.shared.lock().freeze();
            for id in frozen.waiting_for_resource(is_new) {
                self.submit(Kind::TryNow(id).into(), ReplyTo::Own);
            }
        }
    }

    pub(super) fn remove_resources(&self, channel: &Rc<Channel>) {
        self.resources.unregister(channel);
    }

    /// Proposes a tick if a timeout or a retry is due.
    fn propose_tick_if_due(self: &Rc<Self>) {
        let clock = self.shared.clock();
        if !self.is_leader.get() || self.is_tick_pending.get() {
            return;
        }
        let due = self.shared.lock().due();
        if due.is_some_and(|due| clock.is_due(due)) {
            self.is_tick_pending.set(true);
            self.submit(Coordinator::tick(), ReplyTo::Own);
        }
    }
}

fn takes_locks(register: &Register) -> bool {
    register.branch_type == u32::from(BranchType::At.byte()) && !register.lock_key.is_empty()
}

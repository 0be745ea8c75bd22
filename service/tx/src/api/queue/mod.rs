//! Queue of requests between clients and the log. Requests that arrive in one turn of the event
//! loop are proposed as one batch.

mod forward;
mod proposals;
mod signals;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_storage_service_host::{Barrier, Batch, Batcher, Proposer, Service as _};
use diwan_wire_seata::{BranchType, ExceptionCode, GlobalStatus};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::call::Channel;
use super::connections::OpenChannels;
use super::contention::Contention;
use super::delivery::Confirmations;
use super::lock_queue::LockQueue;
use super::peers::{self, PeerOperation, PeerResponse, Ports, ReadQuery, Reply};
use super::request::{Rejection, Responder, ResponseKind, xid_label};
use super::resources::ResourceChannels;
use super::{Leadership, Options, Task, undo_logs};
use crate::state::{
    CommandResult, Coordinator, Kind, Operation, Register, SharedCoordinator, Signal,
};

/// How long to retry while there is no leader. Clients give up after 30 s.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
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

/// A commit or rollback that is in the log, with its preliminary result.
type WaitingDecision = (Operation, PendingRequest, CommandResult);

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
    waiting: RefCell<HashMap<i64, Vec<WaitingDecision>>>,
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
            label: xid_label(&options.advertise),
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
            let lock_timeout = async move {
                tokio::time::sleep_until(lock_deadline?).await;
                Some(())
            };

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
                return self.queue_for_locks(*register, request);
            }
            Some(Kind::Commit(id)) => drop(self.deciding.borrow_mut().insert(id, true)),
            Some(Kind::Rollback(id)) => drop(self.deciding.borrow_mut().insert(id, false)),
            _ => {}
        }
        self.batcher.borrow_mut().push([operation], request);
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

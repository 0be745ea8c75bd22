//! Queue of requests between clients and the log. Requests that arrive in one turn of the event
//! loop are proposed as one batch.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_seata::{BranchEnd, BranchType, ExceptionCode, GlobalStatus, Message as Spoken};
use diwan_service_host::{
    AttemptError, Barrier, Batch, Batcher, CallError, Leader, Proposer, Service as _,
};
use prost::Message;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::call::{CallResult, Channel, Resources};
use super::peers::{self, Call, PeerOperation, PeerRequest, PeerResponse, Ports, Read, Reply};
use super::request::{Rejection, Responder, Shape, message};
use super::{Leadership, Options, Task};
use crate::state::{
    CommandResult, Coordinator, Effect, Ended, Global, Kind, Operation, Shared, Signal,
};

/// How long to retry while there is no leader. Clients give up after 30 s.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between retries.
const PAUSE: Duration = Duration::from_millis(50);
/// Interval between checks for due timeouts and retries.
const TICK: Duration = Duration::from_millis(50);
/// Delay before resource managers are first told to delete old undo logs. The request is then
/// repeated daily, for logs older than `UNDO_LOG_DAYS`.
///
/// Source:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/coordinator/DefaultCoordinator.java
/// (`undoLogDelete`).
const FIRST_UNDO_LOG_DELETE: Duration = Duration::from_secs(3 * 60);
const UNDO_LOG_DELETE: Duration = Duration::from_secs(24 * 60 * 60);
const UNDO_LOG_DAYS: i16 = 7;
/// Maximum number of pending requests. Further requests are rejected.
const REQUESTS_MAX: usize = 100_000;

/// Recipient of a response.
pub(super) enum ReplyTo {
    Client(Responder, Shape),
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
}

/// Result of a proposal or of a read barrier.
enum LogReply {
    Batch(u64, Result<Bytes, AttemptError>),
    Read(u64, bool),
}

pub(super) struct RequestQueue {
    shared: Shared,
    propose: Arc<dyn Proposer>,
    barrier: Arc<dyn Barrier>,
    decision_timeout: Duration,
    nodes: Option<peers::Nodes>,
    tasks: mpsc::UnboundedSender<Task>,
    /// Prefix of the XIDs that this node creates.
    pub(super) label: String,
    resources: Resources,
    leads: Cell<bool>,
    leadership: watch::Sender<Leadership>,
    /// Advertised addresses of this node.
    pub(super) ports: Ports,
    waking: Notify,
    batcher: RefCell<Batcher<Coordinator, PendingRequest>>,
    reads: RefCell<Vec<(Read, PendingRequest)>>,
    next: Cell<u64>,
    proposed: RefCell<HashMap<u64, Batch<Coordinator, PendingRequest>>>,
    reading: RefCell<HashMap<u64, Vec<(Read, PendingRequest)>>>,
    /// Commit and rollback requests that wait for the first round of phase two, by transaction.
    waiting: RefCell<HashMap<i64, Vec<(Operation, PendingRequest)>>>,
    /// Transactions whose commit or rollback is being written to the log.
    deciding: RefCell<HashSet<i64>>,
    /// Transactions in `deciding` that settled before the result of their proposal arrived.
    settled: RefCell<HashMap<i64, GlobalStatus>>,
    /// Number of pending requests.
    unanswered: Cell<usize>,
    ticking: Cell<bool>,
    malformed: Cell<u64>,
}

impl RequestQueue {
    pub(super) fn new(
        options: Options,
        tasks: mpsc::UnboundedSender<Task>,
        leadership: watch::Sender<Leadership>,
    ) -> (Rc<Self>, mpsc::UnboundedReceiver<Signal>) {
        let queue = Rc::new(Self {
            shared: options.shared,
            propose: options.propose,
            barrier: options.barrier,
            decision_timeout: options.decision_timeout,
            nodes: options.nodes,
            tasks,
            label: format!("{}:", options.advertise),
            resources: Resources::default(),
            leads: Cell::new(false),
            leadership,
            ports: Ports {
                transaction: options.advertise.clone(),
                control: options.control,
            },
            waking: Notify::new(),
            batcher: RefCell::default(),
            reads: RefCell::default(),
            next: Cell::new(0),
            proposed: RefCell::default(),
            reading: RefCell::default(),
            waiting: RefCell::default(),
            deciding: RefCell::default(),
            settled: RefCell::default(),
            unanswered: Cell::new(0),
            ticking: Cell::new(false),
            malformed: Cell::new(0),
        });
        (queue, options.signals)
    }

    pub(super) async fn run(
        self: Rc<Self>,
        mut todo: mpsc::UnboundedReceiver<Task>,
        mut signals: mpsc::UnboundedReceiver<Signal>,
    ) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut delete =
            tokio::time::interval_at(Instant::now() + FIRST_UNDO_LOG_DELETE, UNDO_LOG_DELETE);
        loop {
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
                task = todo.recv() => {
                    let Some(task) = task else { return };
                    task(&self);
                    while let Ok(task) = todo.try_recv() {
                        task(&self);
                    }
                }
                () = self.waking.notified() => self.flush(),
                _ = tick.tick() => self.tick(),
                _ = delete.tick() => self.delete_undo_logs(),
            }
        }
    }

    /// Tells the resource managers on this node to delete old undo logs. Those that are not
    /// databases ignore the message.
    fn delete_undo_logs(&self) {
        for (resource, channel) in self.resources.each() {
            let message = Spoken::UndoLogDelete {
                branch_type: BranchType::At,
                resource_id: resource.to_string(),
                save_days: UNDO_LOG_DAYS,
            };
            channel.tell(&message);
        }
    }

    pub(super) fn count_malformed(&self) {
        self.malformed.set(self.malformed.get() + 1);
    }

    /// Submits an operation, forwarding it if this node is not the leader.
    pub(super) fn submit(self: &Rc<Self>, operation: Operation, reply_to: ReplyTo) {
        if let Some(request) = self.accept(reply_to) {
            self.dispatch(operation, request);
        }
    }

    /// Admits a request, or rejects it if too many are pending.
    fn accept(&self, reply_to: ReplyTo) -> Option<PendingRequest> {
        self.unanswered.set(self.unanswered.get() + 1);
        if self.unanswered.get() > REQUESTS_MAX && !matches!(reply_to, ReplyTo::Own) {
            self.refuse(
                reply_to,
                "the coordinator has too many pending requests",
                false,
            );
            return None;
        }
        let timeout = match &reply_to {
            ReplyTo::Client(_, shape) if shape.refusal() == Rejection::Silence => {
                self.decision_timeout
            }
            _ => SUBMIT_TIMEOUT,
        };
        let deadline = Instant::now() + timeout;
        Some(PendingRequest { reply_to, deadline })
    }

    fn dispatch(self: &Rc<Self>, operation: Operation, request: PendingRequest) {
        if self.leads.get() {
            if let Some(Kind::Commit(id) | Kind::Rollback(id)) = &operation.kind {
                self.deciding.borrow_mut().insert(*id);
            }
            self.batcher.borrow_mut().push([operation], request);
            self.waking.notify_one();
        } else {
            self.forward(PeerOperation::Operation(operation), request);
        }
    }

    /// Submits a read, forwarding it if this node is not the leader.
    pub(super) fn read(self: &Rc<Self>, read: Read, reply_to: ReplyTo) {
        if let Some(request) = self.accept(reply_to) {
            self.dispatch_read(read, request);
        }
    }

    fn dispatch_read(self: &Rc<Self>, read: Read, request: PendingRequest) {
        if self.leads.get() {
            self.reads.borrow_mut().push((read, request));
            self.waking.notify_one();
        } else {
            self.forward(PeerOperation::Read(read), request);
        }
    }

    /// Forwards a request to the leader. Requests that were already forwarded once, and the
    /// coordinator's own operations, are rejected instead.
    fn forward(self: &Rc<Self>, question: PeerOperation, request: PendingRequest) {
        match request.reply_to {
            ReplyTo::Own | ReplyTo::Peer(_) => {
                return self.refuse(
                    request.reply_to,
                    "this node is not the leader of the coordinator",
                    false,
                );
            }
            ReplyTo::Client(..) | ReplyTo::Here(_) => {}
        }
        let leader = self.leadership.borrow().leader.clone();
        let (Some(nodes), Some(leader)) = (&self.nodes, leader) else {
            return self.later(question, request, "the coordinator has no leader");
        };
        let message = PeerRequest {
            kind: Some(question.clone()),
        };
        let called = nodes
            .caller
            .request(&leader, message.encode_to_vec().into());
        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let answered = match called.await {
                Ok(content) => {
                    PeerResponse::decode(&content[..]).map_err(|error| error.to_string())
                }
                // The leader has not received the request, so even a begin can be retried.
                Err(CallError::NotSent(why)) => return queue.later(question, request, &why),
                Err(error) => Err(error.to_string()),
            };
            match answered {
                Ok(PeerResponse {
                    answer: Some(answer),
                    ..
                }) => queue.finish(request.reply_to, answer),
                Ok(PeerResponse { why, unknown, .. }) => {
                    let why = why.unwrap_or_default();
                    queue.not_done(question, request, &why, unknown);
                }
                Err(why) => queue.not_done(question, request, &why, true),
            }
        });
    }

    /// Handles a request that failed or has an unknown outcome. It is retried unless that could
    /// apply a begin or a branch registration twice.
    fn not_done(
        self: &Rc<Self>,
        question: PeerOperation,
        request: PendingRequest,
        why: &str,
        unknown: bool,
    ) {
        let harmless = match &question {
            PeerOperation::Operation(operation) => !matches!(
                operation.kind,
                Some(Kind::Begin(_) | Kind::Register(_)) | None
            ),
            PeerOperation::Read(_) | PeerOperation::Call(_) | PeerOperation::Ports(_) => true,
        };
        if unknown && !harmless {
            self.refuse(request.reply_to, why, true)
        } else {
            self.later(question, request, why)
        }
    }

    fn later(self: &Rc<Self>, question: PeerOperation, request: PendingRequest, why: &str) {
        if Instant::now() > request.deadline {
            return self.refuse(request.reply_to, why, false);
        }
        let queue = self.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(PAUSE).await;
            match question {
                PeerOperation::Operation(operation) => queue.dispatch(operation, request),
                PeerOperation::Read(read) => queue.dispatch_read(read, request),
                PeerOperation::Call(_) | PeerOperation::Ports(_) => {}
            }
        });
    }

    fn refuse(&self, reply_to: ReplyTo, why: &str, unknown: bool) {
        self.unanswered.set(self.unanswered.get() - 1);
        match reply_to {
            ReplyTo::Own => {}
            ReplyTo::Peer(to) | ReplyTo::Here(to) => peers::reply(
                to,
                &PeerResponse {
                    why: Some(why.to_owned()),
                    unknown,
                    ..PeerResponse::default()
                },
            ),
            ReplyTo::Client(responder, shape) => {
                tracing::warn!(why, unknown, "a coordinator request failed");
                let status = match shape.refusal() {
                    Rejection::Silence => return responder.end_connection(),
                    Rejection::Status(status) => status.byte().into(),
                };
                let answer = CommandResult {
                    refused: Some(why.to_owned()),
                    code: ExceptionCode::FailedStore.byte().into(),
                    status,
                    ..CommandResult::default()
                };
                responder.send(message(&shape, &answer, &self.label));
            }
        }
    }

    fn finish(&self, reply_to: ReplyTo, answer: CommandResult) {
        self.unanswered.set(self.unanswered.get() - 1);
        match reply_to {
            ReplyTo::Own => {}
            ReplyTo::Peer(to) | ReplyTo::Here(to) => peers::reply(
                to,
                &PeerResponse {
                    answer: Some(answer),
                    ..PeerResponse::default()
                },
            ),
            ReplyTo::Client(responder, shape) => {
                responder.send(message(&shape, &answer, &self.label));
            }
        }
    }

    /// Proposes the queued operations and starts a read barrier for the queued reads.
    fn flush(self: &Rc<Self>) {
        while let Some(batch) = self.batcher.borrow_mut().pop() {
            let (number, entry) = (self.number(), Coordinator::encode(&batch.commands));
            self.proposed.borrow_mut().insert(number, batch);
            let done = self.on_reply(move |result| LogReply::Batch(number, result));
            self.propose.propose_locally(entry, done);
        }
        let reads = std::mem::take(&mut *self.reads.borrow_mut());
        if !reads.is_empty() {
            let number = self.number();
            self.reading.borrow_mut().insert(number, reads);
            let done = self.on_reply(move |sure| LogReply::Read(number, sure));
            self.barrier.confirm(done);
        }
    }

    fn number(&self) -> u64 {
        let number = self.next.get();
        self.next.set(number + 1);
        number
    }

    /// Returns a callback that passes a result from the log's thread to the coordinator's thread.
    fn on_reply<T: Send + 'static>(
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
        number: u64,
    ) -> impl Iterator<Item = (Operation, PendingRequest)> + use<> {
        let batch = self.proposed.borrow_mut().remove(&number);
        batch.into_iter().flat_map(|batch| {
            let requests = batch.waiters.into_iter().map(|(request, _)| request);
            batch.commands.into_iter().zip(requests)
        })
    }

    fn on_log_reply(self: &Rc<Self>, reply: LogReply) {
        match reply {
            LogReply::Batch(number, Ok(content)) => {
                let mut answers = Coordinator::decode_answers(&content).into_iter();
                for (operation, request) in self.take_proposed(number) {
                    match answers.next() {
                        Some(answer) => self.answered(operation, request, answer),
                        None => self.refuse(
                            request.reply_to,
                            "the log returned no result for the operation",
                            false,
                        ),
                    }
                }
                self.ticking.set(false);
            }
            LogReply::Batch(number, Err(error)) => {
                let unknown = matches!(error, AttemptError::Unknown(_));
                let why = error.to_string();
                for (operation, request) in self.take_proposed(number) {
                    self.not_done(PeerOperation::Operation(operation), request, &why, unknown);
                }
                self.ticking.set(false);
            }
            LogReply::Read(number, sure) => {
                let reads = self.reading.borrow_mut().remove(&number);
                for (read, request) in reads.unwrap_or_default() {
                    if sure {
                        let answer = self.answer_read(&read);
                        self.finish(request.reply_to, answer);
                    } else {
                        self.later(
                            PeerOperation::Read(read),
                            request,
                            "the coordinator has no leader",
                        )
                    }
                }
            }
        }
    }

    fn answer_read(&self, read: &Read) -> CommandResult {
        let state = self.shared.lock();
        match &read.rows {
            None => CommandResult {
                status: state.status(read.transaction).byte().into(),
                ..CommandResult::default()
            },
            Some(rows) => CommandResult {
                id: state
                    .is_lockable(&rows.resource, &rows.lock_key, read.transaction)
                    .into(),
                ..CommandResult::default()
            },
        }
    }

    fn answered(
        self: &Rc<Self>,
        operation: Operation,
        request: PendingRequest,
        answer: CommandResult,
    ) {
        let Some(Kind::Commit(transaction) | Kind::Rollback(transaction)) = operation.kind else {
            return self.finish(request.reply_to, answer);
        };
        self.deciding.borrow_mut().remove(&transaction);
        let settled = self.settled.borrow_mut().remove(&transaction);
        let is_over = answer.status == u32::from(GlobalStatus::Finished.byte());
        if is_over && matches!(operation.kind, Some(Kind::Commit(_))) {
            return self.answer_from_archive(transaction, request, answer);
        }
        if !answer.waiting {
            return self.finish(request.reply_to, answer);
        }
        match settled {
            Some(status) => self.finish(request.reply_to, decided(status)),
            None => {
                let mut waiting = self.waiting.borrow_mut();
                waiting
                    .entry(transaction)
                    .or_default()
                    .push((operation, request));
            }
        }
    }

    /// Responds to a repeated commit of an ended transaction. If the archive shows that it was
    /// committed, reports `Committed`, because clients treat `Finished` as a rollback.
    fn answer_from_archive(
        self: &Rc<Self>,
        transaction: i64,
        request: PendingRequest,
        mut answer: CommandResult,
    ) {
        let Some(archive) = self.shared.archive().cloned() else {
            return self.finish(request.reply_to, answer);
        };
        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let id = transaction.to_string();
            let kept = tokio::task::spawn_blocking(move || archive.get(&id)).await;
            let kept = kept.ok().and_then(Result::ok).flatten();
            let ended = kept.and_then(|kept| Some(Global::from_bytes(&kept.value)?.0));
            if ended.is_some_and(|ended| ended.status == GlobalStatus::Committed) {
                answer = decided(GlobalStatus::Committed);
            }
            queue.finish(request.reply_to, answer);
        });
    }

    fn on_signal(self: &Rc<Self>, signal: Signal) {
        // Sample the clock now, so that it advances from this entry instead of from the next tick.
        self.shared.clock();
        match signal {
            Signal::Leads { epoch } => {
                self.leads.set(true);
                let leader = self.nodes.as_ref().map(|nodes| nodes.name.clone());
                self.leadership.send_replace(Leadership { leader, epoch });
                let frozen = self.shared.lock().frozen();
                let outstanding = frozen.outstanding();
                tracing::info!(
                    calls = outstanding.len(),
                    "this node is now the leader of the transaction coordinator"
                );
                self.perform(outstanding);
            }
            Signal::Follows(leader) => {
                self.leads.set(false);
                self.leadership.send_modify(|known| match leader {
                    Some(Leader { node, epoch }) => {
                        *known = Leadership {
                            leader: Some(node),
                            epoch,
                        };
                    }
                    None => known.leader = None,
                });
                self.deciding.borrow_mut().clear();
                self.settled.borrow_mut().clear();
                // Retry the waiting requests at the new leader.
                let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
                for (operation, request) in waiting.into_values().flatten() {
                    self.later(
                        PeerOperation::Operation(operation),
                        request,
                        "the coordinator has no leader",
                    );
                }
            }
            Signal::Effects(effects) => self.perform(effects),
            Signal::Events(_) => {}
        }
    }

    fn perform(self: &Rc<Self>, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Call {
                    transaction,
                    commit,
                    end,
                    client,
                } => self.call(transaction, commit, end, client),
                Effect::Settled {
                    transaction,
                    status,
                } => match self.waiting.borrow_mut().remove(&transaction) {
                    Some(requests) => {
                        for (_, request) in requests {
                            self.finish(request.reply_to, decided(status));
                        }
                    }
                    None if self.deciding.borrow().contains(&transaction) => {
                        self.settled.borrow_mut().insert(transaction, status);
                    }
                    None => {}
                },
                Effect::Ended { global, status } => {
                    tracing::debug!(xid = global.xid(), %status, "transaction ended");
                }
            }
        }
    }

    pub(super) fn channel_of(&self, end: &BranchEnd, client: &str) -> Option<Rc<Channel>> {
        self.resources.of(end, client)
    }

    fn call(self: &Rc<Self>, transaction: i64, commit: bool, end: BranchEnd, client: String) {
        let branch = end.branch_id;
        let queue = self.clone();
        let ended = move |result: CallResult| {
            queue.call_ended(transaction, branch, commit, result);
        };
        let own = self.channel_of(&end, &client);
        if let Some(channel) = own.as_ref().filter(|channel| !channel.is_silent()) {
            return channel.call(commit, end, Box::new(ended));
        }
        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let mut result = None;
            if let Some(nodes) = &queue.nodes {
                let others = nodes.all.borrow().clone();
                for other in others.iter().filter(|other| **other != nodes.name) {
                    let message = PeerRequest {
                        kind: Some(PeerOperation::Call(Call::new(commit, &end, &client))),
                    };
                    let called = nodes
                        .caller
                        .request(other, message.encode_to_vec().into())
                        .await;
                    let answered = called
                        .ok()
                        .and_then(|content| PeerResponse::decode(&content[..]).ok());
                    result = answered.and_then(PeerResponse::into_call);
                    if result.is_some() {
                        break;
                    }
                }
            }
            if let (None, Some(own)) = (&result, own) {
                return own.call(commit, end, Box::new(ended));
            }
            let nobody = || {
                Err(format!(
                    "no resource manager for {} is connected",
                    end.resource_id
                ))
            };
            ended(result.unwrap_or_else(nobody));
        });
    }

    fn call_ended(
        self: &Rc<Self>,
        transaction: i64,
        branch: i64,
        commit: bool,
        result: CallResult,
    ) {
        let (status, why) = match result {
            Ok(status) => (Some(status.byte().into()), String::new()),
            Err(why) => {
                tracing::warn!(
                    transaction,
                    branch,
                    commit,
                    why,
                    "a phase-two call to a branch failed"
                );
                (None, why)
            }
        };
        let ended = Kind::Ended(Ended {
            transaction,
            branch,
            commit,
            status,
            why,
        });
        self.submit(ended.into(), ReplyTo::Own);
    }

    pub(super) fn add_resources(self: &Rc<Self>, channel: &Rc<Channel>, new: Vec<Rc<str>>) {
        self.resources.register(channel, &new);
        if self.leads.get() {
            let is_new = |resource: &str| new.iter().any(|one| **one == *resource);
            let frozen = self.shared.lock().frozen();
            for id in frozen.waiting_for(is_new) {
                self.submit(Kind::TryNow(id).into(), ReplyTo::Own);
            }
        }
    }

    pub(super) fn remove_resources(&self, channel: &Rc<Channel>) {
        self.resources.went(channel);
    }

    /// Proposes a tick if a timeout or a retry is due.
    fn tick(self: &Rc<Self>) {
        let clock = self.shared.clock();
        if !self.leads.get() || self.ticking.get() {
            return;
        }
        let due = self.shared.lock().due();
        if due.is_some_and(|due| clock.is_due(due)) {
            self.ticking.set(true);
            self.submit(Coordinator::tick(), ReplyTo::Own);
        }
    }
}

fn decided(status: GlobalStatus) -> CommandResult {
    CommandResult {
        status: status.byte().into(),
        ..CommandResult::default()
    }
}

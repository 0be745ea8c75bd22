//! Writes the leader's requests to the log in batches, and completes them with the results.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_service_host::{AttemptError, Service as _};
use diwan_wire_seata::{ExceptionCode, GlobalStatus};
use tokio::time::Instant;

use super::{PendingRequest, RequestQueue};
use crate::api::contention::Conflict;
use crate::api::lock_queue::{Departure, LeaderView};
use crate::api::peers::{PeerOperation, ReadQuery};
use crate::state::{CommandResult, Coordinator, Global, Kind, Operation, Register};

/// Result of a proposal or of a read barrier.
enum LogReply {
    Batch(u64, Result<Bytes, AttemptError>),
    Read(u64, bool),
}

impl RequestQueue {
    pub(super) fn queue_for_locks(&self, register: Register, mut request: PendingRequest) {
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
                    let operation = Kind::Register(Box::new(register)).into();
                    self.batcher.borrow_mut().push([operation], request);
                }
                Departure::Reject(result) => self.respond(request.reply_to, result),
            }
        }
    }

    /// Proposes the queued operations and starts a read barrier for the queued reads.
    pub(super) fn flush(self: &Rc<Self>) {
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
                let mut results = Coordinator::decode_responses(&content).into_iter();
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
            let record = tokio::task::spawn_blocking(move || archive.get(&id))
                .await
                .ok()
                .and_then(Result::ok)
                .flatten();
            let ended = record.and_then(|record| Some(Global::from_bytes(&record.value)?.0));

            if ended.is_some_and(|ended| ended.status == GlobalStatus::Committed) {
                result = CommandResult::with_status(GlobalStatus::Committed);
            }
            queue.respond(request.reply_to, result);
        });
    }
}

//! Combines the messages that a worker thread receives in one turn of its event loop.
//!
//! The responses then wake the worker once per batch, and each client gets them in one write.

use std::cell::RefCell;
use std::rc::Rc;

use diwan_storage_service_host::{Batch, Batcher, Host, SubmitError};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use super::produce::MessageSubmitter;
use super::{ChangeError, MessageLog, SUBMIT_TIMEOUT, fail_on_rejection};
use crate::state::{Broker, Command, CommandResult, EncodedMessages};

/// A request that waits for the results of its messages.
struct Waiter {
    results: oneshot::Sender<Result<Vec<CommandResult>, SubmitError>>,
    message_count: usize,
}

/// The pending commands of all connections of one worker thread.
pub(super) struct CommandBatcher {
    host: Host<Broker>,
    batcher: RefCell<Batcher<Broker, Waiter>>,
}

impl MessageSubmitter for Rc<CommandBatcher> {
    async fn submit_messages(
        &self,
        messages: EncodedMessages,
    ) -> Result<Vec<CommandResult>, ChangeError> {
        let (results, responses) = oneshot::channel();
        let waiter = Waiter {
            results,
            message_count: messages.count(),
        };

        if self.batcher.borrow().is_empty() {
            // This task runs after those that are ready now, which may add more commands.
            spawn_local(self.clone().flush());
        }
        self.batcher
            .borrow_mut()
            .push([Command::Store(messages)], waiter);

        let stopped = || SubmitError::Unknown("the worker thread has stopped".into());
        fail_on_rejection(responses.await.unwrap_or_else(|_| Err(stopped())))
    }
}

impl CommandBatcher {
    pub(super) fn new(messages: &MessageLog) -> Self {
        Self {
            host: messages.0.host.without_batching(),
            batcher: RefCell::default(),
        }
    }

    async fn flush(self: Rc<Self>) {
        while let Some(batch) = self.batcher.borrow_mut().pop() {
            spawn_local(self.clone().submit_batch(batch));
        }
    }

    async fn submit_batch(self: Rc<Self>, batch: Batch<Broker, Waiter>) {
        let mut responses = self
            .host
            .submit_all_once(batch.commands, SUBMIT_TIMEOUT)
            .await
            .map(Vec::into_iter);
        for (waiter, _) in batch.waiters {
            // The client may have disconnected.
            let _ = waiter.results.send(match &mut responses {
                Ok(responses) => Ok(responses.by_ref().take(waiter.message_count).collect()),
                Err(error) => Err(error.clone()),
            });
        }
    }
}

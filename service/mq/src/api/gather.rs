//! Messages that come at the same moment go into the log together, also from several connections of a thread: their answers wake it once, and
//! each client is written to once.

use std::cell::RefCell;
use std::rc::Rc;

use diwan_service_host::{SubmitError, entry_takes};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

use super::produce::Submit;
use super::{ChangeError, Messages, SUBMIT_TIMEOUT, changed};
use crate::state::{Broker, Command, CommandResult};

struct Waiting {
    commands: Vec<Command>,
    reply: oneshot::Sender<Result<Vec<CommandResult>, SubmitError>>,
}

impl Submit for Rc<Gatherer> {
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        let (reply, answers) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.borrow_mut();
            waiting.push(Waiting { commands, reply });
            waiting.len() == 1
        };
        if is_first {
            // It runs after the tasks that are ready now, which may want something, too.
            spawn_local(self.clone().submit());
        }
        let stopped = || SubmitError::Unknown("the thread has stopped".into());
        changed(answers.await.unwrap_or_else(|_| Err(stopped())))
    }
}

/// What the connections of a thread want to change.
pub(super) struct Gatherer {
    messages: Messages,
    waiting: RefCell<Vec<Waiting>>,
}

impl Gatherer {
    pub(super) fn new(messages: Messages) -> Self {
        Self {
            messages,
            waiting: RefCell::default(),
        }
    }

    async fn submit(self: Rc<Self>) {
        let mut waiting = self.waiting.take();
        while !waiting.is_empty() {
            let fits = entry_takes::<Broker>(waiting.iter().map(|one| &one.commands[..]));
            let (mut commands, mut replies) = (Vec::new(), Vec::new());
            for next in waiting.drain(..fits) {
                replies.push((next.commands.len(), next.reply));
                commands.extend(next.commands);
            }
            let messages = self.messages.clone();
            spawn_local(async move {
                let answers = messages
                    .0
                    .host
                    .submit_all_once(commands, SUBMIT_TIMEOUT)
                    .await;
                let mut answers = answers.map(Vec::into_iter);
                for (count, reply) in replies {
                    let its = answers.as_mut().map(|answers| answers.by_ref().take(count));
                    // Whoever has gone needs no answer.
                    let _ = reply.send(its.map(Iterator::collect).map_err(|why| why.clone()));
                }
            });
        }
    }
}

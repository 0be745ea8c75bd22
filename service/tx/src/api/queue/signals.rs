//! Handles the log's signals: changes of the leader, and the effects of applied entries.

use std::rc::Rc;

use diwan_storage_service_host::Leader;

use super::RequestQueue;
use crate::api::Leadership;
use crate::api::peers::{BranchCall, PeerOperation};
use crate::state::{Effect, Kind, Signal};

impl RequestQueue {
    /// Handles a change of the leader, or the effects of applied entries.
    pub(super) fn on_signal(self: &Rc<Self>, signal: Signal) {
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
                    .chain(
                        registrations
                            .map(|(it, request)| (Kind::Register(Box::new(it)).into(), request)),
                    );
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
                    let call = BranchCall::new(commit, *end, client);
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
}

//! Requests to the log store and its replies, which may be lost, delayed or duplicated.

use diwan_storage_external_protocol::{Failure, Reply, Request};

use super::{Event, NODES, Simulation, TIMEOUT_MICROS};
use crate::engine::SeededBug;

impl Simulation {
    /// Sends a request to the store over a network that may lose, delay or duplicate it.
    pub(super) fn send_request(
        &mut self,
        node: usize,
        incarnation: u64,
        id: u64,
        request: Request,
    ) {
        let timeout_error = Err(Failure::Unknown("request timed out".into()));

        // The timeout is scheduled for every request, whether or not its response arrives.
        self.schedule_after(
            TIMEOUT_MICROS,
            Event::Reply {
                node,
                incarnation,
                id,
                reply: timeout_error,
            },
        );

        let fault_permille = self.message_fault_permille();
        if self.nodes[node].cut_until > self.now || self.roll_fault(fault_permille) {
            self.counts.add("requests lost");
            return;
        }

        let mut delay = self.random.between(100, 3_000);
        if self.roll_fault(fault_permille) {
            self.counts.add("requests delayed");
            delay = self.random.between(100_000, 8_000_000);
        }

        let is_duplicated = self.roll_fault(fault_permille);
        let arrival_event = |request| Event::RequestArrival {
            node,
            incarnation,
            id,
            request,
            is_duplicated,
        };
        if is_duplicated {
            self.counts.add("requests duplicated");
            let duplicate_delay = self.random.between(100, 4_000_000);
            self.schedule_after(duplicate_delay, arrival_event(request.clone()));
        }
        self.schedule_after(delay, arrival_event(request));
    }

    /// Returns the probability of each message fault, in permille.
    fn message_fault_permille(&self) -> u64 {
        if self.disturbed_until > self.now {
            150
        } else {
            10
        }
    }

    fn roll_fault(&mut self, permille: u64) -> bool {
        !self.is_fault_free_phase() && self.random.permille(permille)
    }

    /// Executes a request in the store, and sends the reply back over the faulty network.
    pub(super) fn on_request_arrival(
        &mut self,
        node: usize,
        incarnation: u64,
        id: u64,
        request: Request,
        is_duplicated: bool,
    ) {
        if self.unavailable_until > self.now {
            self.counts.add("requests to an unavailable store");
            return;
        }

        // The seeded bug `OldLooks` reads from this copy, which is up to 400 ms old.
        if self.now >= self.stale_model_at + 400_000 {
            self.stale_model = self.model.clone();
            self.stale_model_at = self.now;
        }
        self.model.is_full = self.full_until > self.now;

        let is_look = request == Request::Look;
        let is_append = matches!(request, Request::Append { .. });
        let notifies_nodes =
            is_append || matches!(request, Request::Take { .. } | Request::Resign { .. });
        let is_seal = matches!(request, Request::Seal { .. });
        let mut reply = if is_look && self.options.seeded_bug == Some(SeededBug::OldLooks) {
            self.stale_model.execute(request)
        } else {
            self.model.execute(request)
        };

        match &reply {
            Ok(Reply::Refused) if is_append => self.counts.add("appends rejected"),
            Ok(Reply::Refused) if is_seal => self.counts.add("seals rejected"),
            Ok(Reply::Done) if is_seal => self.counts.add("snapshots sealed"),
            Ok(Reply::Taken { .. }) => self.counts.add("logs taken"),
            _ => {}
        }

        // The store's change notifications are unreliable: one in five is lost.
        if notifies_nodes && reply == Ok(Reply::Done) {
            for node in 0..NODES {
                if self.random.permille(800) {
                    let delay = self.random.between(100, 2_000);
                    self.schedule_after(delay, Event::ChangeHint { node });
                }
            }
        }

        // This seeded bug hides the blocks that the owner has not applied yet.
        if self.options.seeded_bug == Some(SeededBug::ReadsWithoutBarrier)
            && let Ok(Reply::Head(head)) = &mut reply
            && let Some(process) = &self.nodes[node].process
            && process.log.status().leads
        {
            head.seen.next = head.seen.next.min(process.log.status().position.next);
        }

        if is_duplicated && reply.is_err() {
            // An error would describe only one of the two copies of the request, so send none.
            return;
        }

        self.send_reply(node, incarnation, id, reply, is_append);
    }

    /// Delivers the store's reply after a delay, unless the network loses it.
    fn send_reply(
        &mut self,
        node: usize,
        incarnation: u64,
        id: u64,
        reply: Result<Reply, Failure>,
        is_append: bool,
    ) {
        let fault_permille = self.message_fault_permille();
        if self.roll_fault(fault_permille) || self.nodes[node].cut_until > self.now {
            self.counts.add("replies lost");
            if is_append && self.options.seeded_bug == Some(SeededBug::UnknownIsNo) {
                let reply = Err(Failure::ReadOnly(
                    "lost response reported as a rejection".into(),
                ));
                self.schedule_after(
                    1_000,
                    Event::Reply {
                        node,
                        incarnation,
                        id,
                        reply,
                    },
                );
            }
            return;
        }

        let delay = self.random.between(100, 3_000);
        self.schedule_after(
            delay,
            Event::Reply {
                node,
                incarnation,
                id,
                reply,
            },
        );
    }
}

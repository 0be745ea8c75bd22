//! The senders of signals: an approver, and the bank when it has completed a payment.

use std::sync::Arc;

use diwan_service_saga::engine::{Effect, Request, SagaName, Sagas};
use serde_json::{Value, json};

use super::{Bank, Random};

/// The state of a payment at the bank.
#[derive(Clone, Copy)]
pub enum Payment {
    Pending { amount: i64 },
    Paid,
    Failed,
}

impl Payment {
    /// Returns the value of a callback or a query.
    pub fn report(self) -> Value {
        let state = match self {
            Self::Pending { .. } => "PENDING",
            Self::Paid => "PAID",
            Self::Failed => "FAILED",
        };
        json!({"state": state})
    }
}

impl Bank {
    pub(super) fn maybe_complete_payments(&mut self, random: &mut Random) {
        if random.below(3) == 0 {
            self.complete_payments(random);
        }
    }

    pub(super) fn complete_payments(&mut self, random: &mut Random) {
        for payment in self.payments.values_mut() {
            let Payment::Pending { amount } = *payment else {
                continue;
            };

            if random.below(3) == 0 {
                *payment = Payment::Failed;
            } else {
                *payment = Payment::Paid;
                self.credited += amount;
            }
        }
        self.is_short |= self.credited > self.debited;
    }
}

/// Sometimes sends an approver's decision, and the current state of each payment.
pub(super) fn maybe_send(
    bank: &Bank,
    sagas: &mut Sagas,
    now_ms: u64,
    random: &mut Random,
    effects: &mut Vec<Effect>,
) {
    let decision = ("approve", json!(random.below(3) > 0));
    let payments = bank.payments.values();
    let callbacks = payments.map(|payment| ("result", payment.report()));

    for (name, value) in callbacks.chain([decision]) {
        if random.below(4) != 0 {
            continue;
        }

        let signal = Request::Signal {
            saga: SagaName::Id("s".into()),
            name: name.into(),
            value: Arc::new(value),
        };
        // The signal may be late, and most definitions do not know it.
        let _ = sagas.execute(now_ms, signal, effects);
    }
}

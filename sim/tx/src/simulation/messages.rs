//! Delivery of orders to banks and of their responses, with loss, delay and duplication.

use diwan_service_saga::engine::Command;
use diwan_service_saga::host;
use diwan_service_tx::state::{Ended, Kind};

use super::{ACCOUNTS_PER_BANK, CALL_TIMEOUT_US, Event, SECOND_US, ServiceKind, Simulation};
use crate::bank::{BankOrder, BankReply, Banks};
use crate::requests::{CallFailure, Waiter, branch_status, saga_outcome};

impl Simulation {
    /// Sends an order to its bank.
    pub(crate) fn send_order(&mut self, order: BankOrder, waiter: Waiter) {
        self.event_sequence += 1;
        let token = self.event_sequence;
        if self.is_down(order.account) && self.random.chance(1, 2) {
            self.counts.add("calls that failed to connect");
            return self.on_reply(waiter, Err(CallFailure::Connect));
        }

        self.waiting.insert(token, waiter);
        self.schedule_after(CALL_TIMEOUT_US, Event::Timeout(token));

        let is_fault_phase = self.is_fault_phase();
        if is_fault_phase && self.random.permille(60) {
            return self.counts.add("orders lost");
        }
        if is_fault_phase && self.random.permille(60) {
            self.counts.add("orders duplicated");
            let duplicate_delay_us = self.random.below(20 * SECOND_US);
            self.schedule_after(duplicate_delay_us, Event::Request(token, order.clone()));
        }

        let delay_us = if is_fault_phase && self.random.permille(60) {
            self.counts.add("orders delayed");
            self.random.below(30 * SECOND_US)
        } else {
            self.random.between(500, 50_000)
        };
        self.schedule_after(delay_us, Event::Request(token, order));
    }

    fn is_down(&self, account: usize) -> bool {
        self.down_until_us[account / ACCOUNTS_PER_BANK] > self.now_us
    }

    pub(super) fn crash_bank(&mut self, account: usize) {
        let downtime_us = self.random.between(SECOND_US / 10, 10 * SECOND_US);
        self.down_until_us[account / ACCOUNTS_PER_BANK] = self.now_us + downtime_us;
    }

    /// Executes an order at its bank. The bank may crash before or after the write, and its
    /// response may be lost.
    pub(super) fn on_order_arrival(&mut self, token: u64, order: &BankOrder) {
        if self.is_down(order.account) {
            return self.counts.add("orders to a bank that is down");
        }
        if self.is_fault_phase() && self.random.permille(30) {
            self.counts.add("banks crashed before a write");
            return self.crash_bank(order.account);
        }

        let seeded_bug = self.options.seeded_bug;
        let response = self.banks.execute(order, seeded_bug);
        self.counts.add(match response {
            BankReply::Done(diwan_app_tx::fence::Entered::Do) => "orders executed",
            BankReply::Done(_) => "orders with nothing to do",
            BankReply::Refused => "orders rejected",
            BankReply::Fenced(_) => "orders rejected by the fence",
        });
        self.mix_into_digest(format!("{order:?} {response:?}").as_bytes());

        // The payee may spend a credit at once, so that it can never be taken back.
        if Banks::has_credited(order, response) && self.random.chance(1, 2) {
            self.counts.add("credits spent immediately");
            self.banks.accounts[order.account].balance -= order.cents;
            self.spent += order.cents;
        }

        self.check_credits_are_covered();
        if let Some(account) = self.banks.overdrawn_account() {
            self.violation = Some(format!(
                "account {account} is overdrawn: {:?} after {order:?}",
                self.banks.accounts[account]
            ));
        }

        if self.is_fault_phase() && self.random.permille(30) {
            self.counts.add("banks crashed after a write");
            return self.crash_bank(order.account);
        }
        if self.is_fault_phase() && self.random.permille(60) {
            return self.counts.add("responses lost");
        }

        let delay_us = self.random.between(500, 50_000);
        self.schedule_after(delay_us, Event::Response(token, response));
    }

    pub(super) fn on_reply(&mut self, waiter: Waiter, response: Result<BankReply, CallFailure>) {
        match waiter {
            Waiter::Try { transfer, side } => self.on_try_response(transfer, side, response),

            Waiter::Call { epoch, call } => {
                if epoch != self.sagas.epoch() {
                    self.counts.add("outcomes for a former leader");
                }
                // Any node may propose the outcome, even if the leader has changed.
                let outcome = saga_outcome(response);
                self.propose_call_outcome(Command::Returned { call, outcome });
            }

            Waiter::Branch {
                epoch,
                transaction,
                branch,
                commit,
            } => {
                if epoch != self.coordinator.epoch() {
                    return self.counts.add("outcomes for a former leader");
                }
                let status = branch_status(response, commit);
                self.propose_to_coordinator(Kind::Ended(Ended {
                    transaction,
                    branch,
                    commit,
                    status: status.map(|status| status.byte().into()),
                    why: match status {
                        Some(_) => String::new(),
                        None => "no response".into(),
                    },
                    is_owner_unresponsive: false,
                }));
            }
        }
    }

    pub(super) fn propose_call_outcome(&mut self, command: Command) {
        let data = host::batch(std::slice::from_ref(&command));
        if self.propose(ServiceKind::Sagas, data).is_none() && self.random.chance(1, 2) {
            self.schedule_after(100_000, Event::RetryOutcome(command));
        }
    }
}

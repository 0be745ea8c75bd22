//! Delivery of orders to banks and of their responses, with loss, delay and duplication.

use diwan_saga::engine::Command;
use diwan_saga::host;
use diwan_tx::state::{Ended, Kind};

use super::{ACCOUNTS_OF_A_BANK, CALL_US, Event, SECOND_US, Simulation, Which};
use crate::bank::{Banks, Order, Reply};
use crate::requests::{Silence, Waiter, branch_status, outcome};

impl Simulation {
    /// Sends an order to its bank.
    pub(crate) fn send(&mut self, order: Order, waiter: Waiter) {
        self.number += 1;
        let token = self.number;
        if self.is_down(order.account) && self.random.chance(1, 2) {
            self.counts.add("calls that failed to connect");
            return self.on_reply(waiter, Err(Silence::Connect));
        }
        self.waiting.insert(token, waiter);
        self.after(CALL_US, Event::Timeout(token));
        let faulty = self.is_faulty();
        if faulty && self.random.permille(60) {
            return self.counts.add("orders lost");
        }
        if faulty && self.random.permille(60) {
            self.counts.add("orders duplicated");
            let later_us = self.random.below(20 * SECOND_US);
            self.after(later_us, Event::Request(token, order.clone()));
        }
        let delay_us = if faulty && self.random.permille(60) {
            self.counts.add("orders delayed");
            self.random.below(30 * SECOND_US)
        } else {
            self.random.between(500, 50_000)
        };
        self.after(delay_us, Event::Request(token, order));
    }

    fn is_down(&self, account: usize) -> bool {
        self.down_us[account / ACCOUNTS_OF_A_BANK] > self.now_us
    }

    pub(super) fn bank_dies(&mut self, account: usize) {
        let down_us = self.random.between(SECOND_US / 10, 10 * SECOND_US);
        self.down_us[account / ACCOUNTS_OF_A_BANK] = self.now_us + down_us;
    }

    pub(super) fn arrive(&mut self, token: u64, order: &Order) {
        if self.is_down(order.account) {
            return self.counts.add("orders to a bank that is down");
        }
        if self.is_faulty() && self.random.permille(30) {
            self.counts.add("banks crashed before a write");
            return self.bank_dies(order.account);
        }
        let flaw = self.options.flaw;
        let said = self.banks.carry_out(order, flaw);
        self.counts.add(match said {
            Reply::Done(diwan_tx_client::fence::Entered::Do) => "orders executed",
            Reply::Done(_) => "orders with nothing to do",
            Reply::Refused => "orders rejected",
            Reply::Fenced(_) => "orders rejected by the fence",
        });
        self.mark(format!("{order:?} {said:?}").as_bytes());
        if Banks::has_paid(order, said) && self.random.chance(1, 2) {
            self.counts.add("credits spent immediately");
            self.banks.accounts[order.account].balance -= order.cents;
            self.spent += order.cents;
        }
        if let Some(account) = self.banks.short() {
            self.broken = Some(format!(
                "account {account} is overdrawn: {:?} after {order:?}",
                self.banks.accounts[account]
            ));
        }
        if self.is_faulty() && self.random.permille(30) {
            self.counts.add("banks crashed after a write");
            return self.bank_dies(order.account);
        }
        if self.is_faulty() && self.random.permille(60) {
            return self.counts.add("responses lost");
        }
        let delay_us = self.random.between(500, 50_000);
        self.after(delay_us, Event::Answer(token, said));
    }

    pub(super) fn on_reply(&mut self, waiter: Waiter, said: Result<Reply, Silence>) {
        match waiter {
            Waiter::Try { transfer, side } => self.tried(transfer, side, said),
            Waiter::Call { epoch, call } => {
                if epoch != self.sagas.epoch() {
                    self.counts.add("outcomes for a former leader");
                }
                // Any node may propose the outcome, even if the leader has changed.
                let outcome = outcome(said);
                self.returned(Command::Returned { call, outcome });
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
                let status = branch_status(said, commit);
                self.ask_coordinator(Kind::Ended(Ended {
                    transaction,
                    branch,
                    commit,
                    status: status.map(|status| status.byte().into()),
                    why: match status {
                        Some(_) => String::new(),
                        None => "no response".into(),
                    },
                }));
            }
        }
    }

    pub(super) fn returned(&mut self, command: Command) {
        let data = host::batch(std::slice::from_ref(&command));
        if self.propose(Which::Sagas, data).is_none() && self.random.chance(1, 2) {
            self.after(100_000, Event::Returned(command));
        }
    }
}

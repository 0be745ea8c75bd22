//! Saga definitions for transfers. All of them pass `diwan saga check --strict`.

use diwan_service_saga::build::{Machine, Recover, State, Status, Task};
use serde_json::Value;

pub(crate) const REJECTION_EXCEPTION: &str = "com.diwan.bank.Refused";
/// Name of the saga that transfers from one account to another.
pub(crate) const TRANSFER: &str = "transfer";
/// Name of the saga that debits half of the amount from each of two accounts in sequence.
pub(crate) const SPLIT: &str = "split";
/// Name of the saga that debits half of the amount from each of two accounts concurrently.
pub(crate) const FORK: &str = "fork";

/// Returns all saga definitions in Seata's state language.
#[must_use]
pub fn saga_definitions() -> [Value; 3] {
    [transfer_saga(), split_saga(), fork_saga()]
}

fn bank_task(method: &str, account: &str, cents: &str) -> Task {
    let task = Task::call("bank", method).input("$.[id]");
    task.input(account).input(cents)
}

/// Declares that a rejected call has had no effect.
fn with_definite_rejection(task: Task) -> Task {
    let rejection = format!("$Exception{{{REJECTION_EXCEPTION}}}");
    task.status("#root == true", Status::Succeeded)
        .status(&rejection, Status::Failed)
        .status("$Exception{java.lang.Throwable}", Status::Unknown)
}

fn debit_task(account: &str, cents: &str, refund: &State, on_rejection: &State) -> Task {
    bank_task("debit", account, cents)
        .undone_by(refund)
        .debits(account, cents)
        .catch(&[REJECTION_EXCEPTION], on_rejection)
        .retry(&[], 2, 0.5, 2.0)
}

/// Adds the credit step. It is compensated only on an operator's decision. The compensation asks
/// the bank never to make the credit, and the bank rejects that if it already has.
fn add_credit_step(machine: &mut Machine) -> State {
    let done = machine.succeed("Done");
    let forbid = with_definite_rejection(bank_task("forbid", "$.[to]", "$.[cents]"));
    let forbid = machine.task("Forbid", forbid);
    let credit = bank_task("credit", "$.[to]", "$.[cents]")
        .undone_by(&forbid)
        .credits("$.[to]", "$.[cents]");
    machine.task("Credit", credit.retry(&[], 2, 0.5, 2.0).next(&done))
}

fn add_compensation(machine: &mut Machine) -> State {
    let failed = machine.fail("Failed", "REFUSED", "a bank rejected the transfer");
    machine.compensate("Undo", &failed)
}

fn transfer_saga() -> Value {
    let mut machine = Machine::new(TRANSFER, "1").recover(Recover::Pivot);
    let credit = add_credit_step(&mut machine);
    let on_rejection = add_compensation(&mut machine);
    let refund = machine.task("Refund", bank_task("refund", "$.[from]", "$.[cents]"));
    // A rejection is a definite failure, so the debit needs no compensation.
    let debit =
        with_definite_rejection(debit_task("$.[from]", "$.[cents]", &refund, &on_rejection));
    let debit = machine.task("Debit", debit.next(&credit));
    machine.start(&debit)
}

/// Adds a step that debits half of the amount from one account.
fn add_half_debit_step(
    machine: &mut Machine,
    [name, undo]: [&str; 2],
    account: &str,
    on_rejection: &State,
    next: &State,
) -> State {
    let refund = machine.task(undo, bank_task("refund", account, "$.[half]"));
    let debit = debit_task(account, "$.[half]", &refund, on_rejection);
    machine.task(name, debit.next(next))
}

fn split_saga() -> Value {
    let mut machine = Machine::new(SPLIT, "1").recover(Recover::Pivot);
    let credit = add_credit_step(&mut machine);
    let on_rejection = add_compensation(&mut machine);
    let second = ["DebitOther", "RefundOther"];
    let second = add_half_debit_step(&mut machine, second, "$.[other]", &on_rejection, &credit);
    let first = ["Debit", "Refund"];
    let first = add_half_debit_step(&mut machine, first, "$.[from]", &on_rejection, &second);
    machine.start(&first)
}

fn fork_saga() -> Value {
    let mut machine = Machine::new(FORK, "1").recover(Recover::Pivot);
    let credit = add_credit_step(&mut machine);
    let join = machine.join("Join", &credit);
    let on_rejection = add_compensation(&mut machine);
    let second = ["DebitOther", "RefundOther"];
    let second = add_half_debit_step(&mut machine, second, "$.[other]", &on_rejection, &join);
    let first = ["Debit", "Refund"];
    let first = add_half_debit_step(&mut machine, first, "$.[from]", &on_rejection, &join);
    let fork = machine.fork("Both", &[&first, &second], 2);
    machine.start(&fork)
}

#[cfg(test)]
mod tests {
    use diwan_service_saga::check::{Source, check};

    use super::*;

    #[test]
    fn saga_definitions_pass_the_strict_check() {
        for machine in saga_definitions() {
            let text = machine.to_string();
            let source = Source {
                file: "machine",
                text: &text,
            };
            let findings = check(&[source], true);
            let messages: Vec<String> = findings.iter().map(ToString::to_string).collect();
            assert!(messages.is_empty(), "{}", messages.join("\n"));
        }
    }
}

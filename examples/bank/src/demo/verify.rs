use std::collections::BTreeMap;

use super::drive::{LineOutcome, Outcome};
use super::processes::BankProcesses;
use crate::account::{AccountView, EntryView};

/// The balances and ledger entries of all account services, read over RPC.
#[derive(Clone, Debug, Default)]
pub(super) struct Books {
    pub(super) accounts: BTreeMap<String, AccountView>,
    pub(super) entries: Vec<EntryView>,
}

const PAGE_ENTRIES: i32 = 5000;

pub(super) async fn read_books(bank: &BankProcesses) -> Result<Books, Box<dyn std::error::Error>> {
    let mut books = Books::default();
    for client in bank.account_clients()? {
        let accounts = client.all().await?;
        books.accounts.extend(
            accounts
                .into_iter()
                .map(|account| (account.account.clone(), account)),
        );

        let mut after = None;
        loop {
            let page = client.entries(after.clone(), PAGE_ENTRIES).await?;
            if page.is_empty() {
                break;
            }
            after = page.last().cloned();
            books.entries.extend(page);
        }
    }
    Ok(books)
}

impl Books {
    pub(super) fn total_cents(&self) -> i64 {
        self.accounts
            .values()
            .map(|account| account.balance_cents)
            .sum()
    }
}

/// Compares the books with the transfer outcomes, and returns a description of each difference.
pub(super) fn find_differences(
    outcomes: &[LineOutcome],
    before: &Books,
    after: &Books,
) -> Vec<String> {
    let mut problems = Vec::new();
    let mut expected_balances: BTreeMap<&str, i64> = before
        .accounts
        .iter()
        .map(|(name, account)| (name.as_str(), account.balance_cents))
        .collect();

    // Transfers of an earlier run on the same stores are in both books.
    let mut expected_entries: BTreeMap<(&str, bool), (&str, i64)> = BTreeMap::new();
    for entry in &before.entries {
        expected_entries.insert(
            (&entry.transfer, entry.debit),
            (&entry.account, entry.cents),
        );
    }

    // Replay the completed transfers. Each has a debit entry (`true`) and a credit entry (`false`).
    // A transfer whose ID is repeated moves money only once.
    for LineOutcome {
        transfer,
        outcome,
        number,
        ..
    } in outcomes
    {
        match (transfer, outcome) {
            (Some(transfer), Outcome::Done) => {
                let cents = transfer.amount.0;
                let is_new = expected_entries
                    .insert((&transfer.id, true), (&transfer.from, cents))
                    .is_none();
                expected_entries.insert((&transfer.id, false), (&transfer.to, cents));
                if is_new {
                    *expected_balances.entry(&transfer.from).or_default() -= cents;
                    *expected_balances.entry(&transfer.to).or_default() += cents;
                }
            }
            (_, Outcome::Unknown(reason)) => {
                problems.push(format!("line {number}: outcome unknown: {reason}"))
            }
            _ => {}
        }
    }

    compare_balances(&expected_balances, after, &mut problems);
    compare_entries(expected_entries, after, &mut problems);
    problems
}

/// Reports each account whose balance is not the expected one, or that still has money on hold.
fn compare_balances(
    expected_balances: &BTreeMap<&str, i64>,
    after: &Books,
    problems: &mut Vec<String>,
) {
    for (name, account) in &after.accounts {
        let expected_cents = expected_balances
            .get(name.as_str())
            .copied()
            .unwrap_or_default();
        if account.balance_cents != expected_cents {
            problems.push(format!(
                "account {name} has {} cents, should have {expected_cents}",
                account.balance_cents
            ));
        }
        if account.held_cents != 0 {
            problems.push(format!(
                "account {name} still has {} cents held",
                account.held_cents
            ));
        }
    }

    if after.accounts.len() != expected_balances.len() {
        problems.push(format!(
            "{} accounts, should be {}",
            after.accounts.len(),
            expected_balances.len()
        ));
    }
}

/// Reports each entry that is wrong, unexpected or missing. `expected_entries` has the account and
/// the amount for each transfer ID and side.
fn compare_entries<'a>(
    mut expected_entries: BTreeMap<(&'a str, bool), (&'a str, i64)>,
    after: &'a Books,
    problems: &mut Vec<String>,
) {
    for entry in &after.entries {
        match expected_entries.remove(&(entry.transfer.as_str(), entry.debit)) {
            Some(side) if side == (entry.account.as_str(), entry.cents) => {}
            Some(_) => problems.push(format!(
                "transfer {} was booked with a different account or amount",
                entry.transfer
            )),
            None => problems.push(format!(
                "transfer {} was booked twice or without being reported as done",
                entry.transfer
            )),
        }
    }

    for (transfer, debit) in expected_entries.keys() {
        let side = if *debit { "debit" } else { "credit" };
        problems.push(format!(
            "transfer {transfer} is done but its {side} is missing"
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::money::Cents;
    use crate::transfers_file::Transfer;

    fn books_with(amounts: [i64; 2], entries: &[(&str, &str, bool, i64)]) -> Books {
        let account = |(index, cents): (usize, &i64)| {
            let account = format!("A000{index}");
            (
                account.clone(),
                AccountView {
                    account,
                    balance_cents: *cents,
                    held_cents: 0,
                },
            )
        };
        let entry = |(transfer, account, debit, cents): &(&str, &str, bool, i64)| EntryView {
            transfer: (*transfer).into(),
            account: (*account).into(),
            debit: *debit,
            cents: *cents,
        };
        Books {
            accounts: amounts.iter().enumerate().map(account).collect(),
            entries: entries.iter().map(entry).collect(),
        }
    }

    fn line_with(outcome: Outcome) -> LineOutcome {
        let transfer = Transfer {
            id: "T1".into(),
            from: "A0000".into(),
            to: "A0001".into(),
            amount: Cents(5),
        };
        LineOutcome {
            number: 2,
            transfer: Some(transfer),
            outcome,
            duration: Duration::ZERO,
        }
    }

    const DEBIT: (&str, &str, bool, i64) = ("T1", "A0000", true, 5);
    const CREDIT: (&str, &str, bool, i64) = ("T1", "A0001", false, 5);

    /// The verdict depends on detecting every way of losing or creating money.
    #[test]
    fn every_way_of_losing_or_creating_money_is_detected() {
        let before = books_with([100, 100], &[]);
        let done = [line_with(Outcome::Done)];
        let rejected = [line_with(Outcome::Rejected("no".into()))];

        assert_eq!(
            find_differences(&done, &before, &books_with([95, 105], &[DEBIT, CREDIT])),
            [""; 0]
        );
        assert_eq!(find_differences(&rejected, &before, &before), [""; 0]);

        // Each case has the outcomes, the final books and the number of problems. In order: a
        // missing credit, a lost transfer, a duplicate, a booked rejection, a wrong amount, and an
        // unknown outcome.
        let cases: [(&[LineOutcome], Books, usize); 6] = [
            (&done, books_with([95, 100], &[DEBIT]), 2),
            (&done, books_with([100, 100], &[]), 4),
            (
                &done,
                books_with([90, 110], &[DEBIT, CREDIT, DEBIT, CREDIT]),
                4,
            ),
            (&rejected, books_with([95, 105], &[DEBIT, CREDIT]), 4),
            (
                &done,
                books_with([95, 105], &[DEBIT, ("T1", "A0001", false, 6)]),
                1,
            ),
            (
                &[line_with(Outcome::Unknown("?".into()))],
                before.clone(),
                1,
            ),
        ];
        for (index, (outcomes, after, count)) in cases.iter().enumerate() {
            let problems = find_differences(outcomes, &before, after);
            assert_eq!(problems.len(), *count, "case {index}: {problems:#?}");
        }

        // Money that is still on hold is also a problem.
        let mut held = before.clone();
        if let Some(account) = held.accounts.get_mut("A0000") {
            account.held_cents = 1;
        }
        assert_eq!(find_differences(&[], &before, &held).len(), 1);
    }
}

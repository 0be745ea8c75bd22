//! Invariants about debits and credits, checked during and at the end of each path.

use std::collections::BTreeSet;

use super::Rule;
use super::explore::{Explorer, Sets};
use super::outcome::Done;
use super::program::Node;
use super::world::Scenario;
use crate::engine::Status;
use crate::lang::Money;

impl Explorer<'_, '_> {
    /// Checks the order of debits and credits before a state moves money.
    pub fn calls_money(&mut self, world: &Scenario, node: Node) {
        let name = self.program.name(node);
        let mark = world.marks[node];
        match self.program.money(node) {
            Some(Money::Credit) if matches!(mark.record, None | Some(Status::Failed)) => {
                let debits = world.moved(self.program, Money::Debit);
                let partly = debits
                    .iter()
                    .find(|debit| world.marks[**debit].done == Done::Partly);
                if let Some(partly) = partly {
                    let partly = self.program.name(*partly);
                    let message = format!(
                        "`{name}` credits money although `{partly}` has debited only a part of it"
                    );
                    self.note(Rule::CreditFirst, node, message);
                } else if debits.is_empty() {
                    let message = format!("`{name}` credits money before any debit has run");
                    self.note(Rule::CreditFirst, node, message);
                }
                let at = self.at;
                self.before
                    .entry(node)
                    .or_default()
                    .entry(debits)
                    .or_insert(at);
            }
            Some(Money::Debit) if mark.done == Done::No => {
                let is_paid = |credit: &Node| {
                    self.program.money(*credit) == Some(Money::Credit)
                        && (world.marks[*credit].done != Done::No
                            || matches!(
                                world.marks[*credit].record,
                                Some(Status::Succeeded | Status::Unknown)
                            ))
                };
                if let Some(credit) = (0..self.program.len()).find(is_paid) {
                    let credit = self.program.name(credit);
                    let message = format!("the credit `{credit}` runs before the debit `{name}`");
                    self.note(Rule::CreditFirst, node, message);
                }
            }
            _ => {}
        }
    }

    pub fn over(&mut self, world: &Scenario) {
        self.resting.push(self.at);
        self.at_rest(world, "", "the saga has finished");
        self.comes_to(world, "");
    }

    /// Records the debits and credits with which a path ends.
    pub fn comes_to(&mut self, world: &Scenario, by: &str) {
        let credits = world.moved(self.program, Money::Credit);
        if !credits.is_empty() {
            let debits = world.moved(self.program, Money::Debit);
            let at = self.at;
            let ends = self.ends.entry(debits).or_default();
            ends.entry(credits).or_insert((at, by.into()));
        }
    }

    /// Checks that debits and credits balance when the saga makes no more progress.
    pub fn at_rest(&mut self, world: &Scenario, by: &str, when: &str) {
        if world.runs[0].status == Some(Status::Unknown)
            && world.is_past_pivot(self.program, 0)
            && when.starts_with("the saga reaches")
        {
            // Forward recovery will continue from here.
            return;
        }
        let mut path = self.path(self.at);
        if !by.is_empty() {
            path.push(by.into());
        }
        let debits = world.moved(self.program, Money::Debit);
        let credits = world.moved(self.program, Money::Credit);
        let partly = credits
            .iter()
            .find(|credit| world.marks[**credit].done == Done::Partly);
        if let (Some(debit), true) = (debits.first(), credits.is_empty()) {
            let name = self.program.name(*debit);
            let message = format!(
                "{when}, and `{name}` may have debited money that is neither credited nor refunded"
            );
            self.note_at(Rule::DebitLost, *debit, message, path);
        } else if let (Some(credit), true) = (credits.first(), debits.is_empty()) {
            let name = self.program.name(*credit);
            let message = format!("{when}, and `{name}` has credited money that was never debited");
            self.note_at(Rule::Unbalanced, *credit, message, path);
        } else if let Some(partly) = partly {
            let name = self.program.name(*partly);
            let message = format!("{when}, and `{name}` has credited only a part of the money");
            self.note_at(Rule::Unbalanced, *partly, message, path);
        }
    }

    /// Reports a scenario from which the saga can neither finish nor stop for an operator's
    /// decision.
    pub fn endless(&mut self) {
        if !self.program.moves_money() || !self.wrong.is_empty() {
            return;
        }
        let mut ends = vec![false; self.worlds.len()];
        let mut open = std::mem::take(&mut self.resting);
        while let Some(at) = open.pop() {
            if !std::mem::replace(&mut ends[at], true) {
                open.extend(&self.before_it[at]);
            }
        }
        if let Some(at) = ends.iter().position(|ends| !ends) {
            let path = self.path(at);
            let message =
                "after this path the saga never finishes, whatever the participants return".into();
            self.note_at(Rule::Stuck, self.program.start(0), message, path);
        }
    }

    /// Reports pairs of paths whose debits and credits cannot both balance.
    pub fn compare(&mut self) {
        for (credit, sets) in std::mem::take(&mut self.before) {
            if let Some((less, more, at)) = nested(&sets) {
                let name = self.program.name(credit);
                let (less, more) = (self.names(&less), self.names(&more));
                let message = format!(
                    "`{name}` credits money after {less} on this path, but after {more} on another path"
                );
                let path = self.path(at);
                self.note_at(Rule::CreditFirst, credit, message, path);
            }
        }
        for (debits, sets) in std::mem::take(&mut self.ends) {
            if let Some((less, more, (at, by))) = nested(&sets) {
                let node = less[0];
                let (less, more) = (self.names(&less), self.names(&more));
                let debits = self.names(&debits);
                let message = format!(
                    "the money debited by {debits} is credited by {less} on this path, but by \
                     {more} on another path"
                );
                let mut path = self.path(at);
                path.extend(Some(by).filter(|by| !by.is_empty()));
                self.note_at(Rule::Unbalanced, node, message, path);
            }
        }
    }
}

/// Returns a non-empty set that is a proper subset of another, that superset, and the subset's
/// value.
fn nested<T: Clone>(sets: &Sets<T>) -> Option<(Vec<Node>, Vec<Node>, T)> {
    let set = |nodes: &[Node]| nodes.iter().copied().collect::<BTreeSet<Node>>();
    for (less, at) in sets.iter().filter(|(less, _)| !less.is_empty()) {
        for more in sets.keys() {
            if less != more && set(less).is_subset(&set(more)) {
                return Some((less.clone(), more.clone(), at.clone()));
            }
        }
    }
    None
}

//! Invariants about debits and credits, checked during and at the end of each path.

use std::collections::BTreeSet;

use super::Rule;
use super::explore::{ByStateSet, Explorer};
use super::outcome::ActualEffect;
use super::program::Node;
use super::scenario::Scenario;
use crate::engine::Status;
use crate::lang::Money;

impl Explorer<'_, '_> {
    /// Checks the order of debits and credits before a state moves money.
    pub fn check_transfer_order(&mut self, scenario: &Scenario, node: Node) {
        let name = self.program.qualified_name(node);
        let mark = scenario.marks[node];
        match self.program.money_direction(node) {
            // A credit that has not taken effect yet needs a complete debit before it.
            Some(Money::Credit) if matches!(mark.record, None | Some(Status::Failed)) => {
                let debits = scenario.effective_transfers(self.program, Money::Debit);
                let partial = debits
                    .iter()
                    .find(|debit| scenario.marks[**debit].done == ActualEffect::Partly);
                if let Some(partial) = partial {
                    let partial = self.program.qualified_name(*partial);
                    let message = format!(
                        "`{name}` credits money although `{partial}` has debited only a part of it"
                    );
                    self.report_violation(Rule::CreditFirst, node, message);
                } else if debits.is_empty() {
                    let message = format!("`{name}` credits money before any debit has run");
                    self.report_violation(Rule::CreditFirst, node, message);
                }

                // Remember these debits, to compare them with those of other paths to this credit.
                let index = self.current_scenario;
                self.debits_before_credit
                    .entry(node)
                    .or_default()
                    .entry(debits)
                    .or_insert(index);
            }
            // A debit that has not taken effect yet must not follow a credit that may have.
            Some(Money::Debit) if mark.done == ActualEffect::No => {
                let is_paid = |credit: &Node| {
                    self.program.money_direction(*credit) == Some(Money::Credit)
                        && (scenario.marks[*credit].done != ActualEffect::No
                            || matches!(
                                scenario.marks[*credit].record,
                                Some(Status::Succeeded | Status::Unknown)
                            ))
                };
                if let Some(credit) = (0..self.program.len()).find(is_paid) {
                    let credit = self.program.qualified_name(credit);
                    let message = format!("the credit `{credit}` runs before the debit `{name}`");
                    self.report_violation(Rule::CreditFirst, node, message);
                }
            }
            _ => {}
        }
    }

    pub fn on_saga_finished(&mut self, scenario: &Scenario) {
        self.resting.push(self.current_scenario);
        self.check_balance_at_rest(scenario, "", "the saga has finished");
        self.record_final_transfers(scenario, "");
    }

    /// Records the debits and credits with which a path ends.
    pub fn record_final_transfers(&mut self, scenario: &Scenario, step: &str) {
        let credits = scenario.effective_transfers(self.program, Money::Credit);
        if !credits.is_empty() {
            let debits = scenario.effective_transfers(self.program, Money::Debit);
            let index = self.current_scenario;
            let ends = self.credits_by_debits.entry(debits).or_default();
            ends.entry(credits).or_insert((index, step.into()));
        }
    }

    /// Checks that debits and credits balance when the saga makes no more progress.
    pub fn check_balance_at_rest(&mut self, scenario: &Scenario, step: &str, situation: &str) {
        if scenario.runs[0].status == Some(Status::Unknown)
            && scenario.is_past_pivot(self.program, 0)
            && situation.starts_with("the saga reaches")
        {
            // Forward recovery will continue from here.
            return;
        }

        let mut path = self.path_to(self.current_scenario);
        if !step.is_empty() {
            path.push(step.into());
        }

        let debits = scenario.effective_transfers(self.program, Money::Debit);
        let credits = scenario.effective_transfers(self.program, Money::Credit);
        let partial = credits
            .iter()
            .find(|credit| scenario.marks[**credit].done == ActualEffect::Partly);

        if let (Some(debit), true) = (debits.first(), credits.is_empty()) {
            let name = self.program.qualified_name(*debit);
            let message = format!(
                "{situation}, and `{name}` may have debited money that is neither credited nor refunded"
            );
            self.report_violation_with_path(Rule::DebitLost, *debit, message, path);
        } else if let (Some(credit), true) = (credits.first(), debits.is_empty()) {
            let name = self.program.qualified_name(*credit);
            let message =
                format!("{situation}, and `{name}` has credited money that was never debited");
            self.report_violation_with_path(Rule::Unbalanced, *credit, message, path);
        } else if let Some(partial) = partial {
            let name = self.program.qualified_name(*partial);
            let message =
                format!("{situation}, and `{name}` has credited only a part of the money");
            self.report_violation_with_path(Rule::Unbalanced, *partial, message, path);
        }
    }

    /// Reports a scenario from which the saga can neither finish nor stop for an operator's
    /// decision.
    pub fn report_livelock(&mut self) {
        if !self.program.moves_money() || !self.violations.is_empty() {
            return;
        }

        let mut ends = vec![false; self.scenarios.len()];
        let mut pending = std::mem::take(&mut self.resting);
        while let Some(index) = pending.pop() {
            if !std::mem::replace(&mut ends[index], true) {
                pending.extend(&self.predecessors[index]);
            }
        }

        if let Some(index) = ends.iter().position(|ends| !ends) {
            let path = self.path_to(index);
            let message =
                "after this path the saga never finishes, whatever the participants return".into();
            self.report_violation_with_path(Rule::Stuck, self.program.start_node(0), message, path);
        }
    }

    /// Reports pairs of paths whose debits and credits cannot both balance.
    pub fn report_conflicting_paths(&mut self) {
        for (credit, sets) in self.debits_before_credit.clone() {
            if let Some((subset, superset, index)) = find_proper_subset(&sets) {
                let name = self.program.qualified_name(credit);
                let subset = self.format_state_names(&subset);
                let superset = self.format_state_names(&superset);
                let message = format!(
                    "`{name}` credits money after {subset} on this path, but after {superset} on another path"
                );
                let path = self.path_to(index);
                self.report_violation_with_path(Rule::CreditFirst, credit, message, path);
            }
        }

        for (debits, sets) in self.credits_by_debits.clone() {
            if let Some((subset, superset, (index, step))) = find_proper_subset(&sets) {
                let node = subset[0];
                let subset = self.format_state_names(&subset);
                let superset = self.format_state_names(&superset);
                let debits = self.format_state_names(&debits);
                let message = format!(
                    "the money debited by {debits} is credited by {subset} on this path, but by \
                     {superset} on another path"
                );
                let mut path = self.path_to(index);
                path.extend(Some(step).filter(|step| !step.is_empty()));
                self.report_violation_with_path(Rule::Unbalanced, node, message, path);
            }
        }
    }
}

/// Returns a non-empty set that is a proper subset of another, that superset, and the subset's
/// value.
fn find_proper_subset<T: Clone>(sets: &ByStateSet<T>) -> Option<(Vec<Node>, Vec<Node>, T)> {
    let set = |nodes: &[Node]| nodes.iter().copied().collect::<BTreeSet<Node>>();
    for (subset, index) in sets.iter().filter(|(subset, _)| !subset.is_empty()) {
        for superset in sets.keys() {
            if subset != superset && set(subset).is_subset(&set(superset)) {
                return Some((subset.clone(), superset.clone(), index.clone()));
            }
        }
    }
    None
}

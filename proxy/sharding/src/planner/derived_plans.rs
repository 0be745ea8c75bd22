//! Planning of an edited statement in place of the client's.

use super::PlanRequest;
use super::federation::rebase_arguments;
use crate::rewrite::{Edit, Rewriter, RewrittenStatement};
use crate::{Action, Plan, Rejection};

impl PlanRequest<'_> {
    /// Returns the statement with these edits, and with its logical names and routing hints.
    pub(super) fn derived_statement(&self, edits: Vec<Edit>) -> RewrittenStatement {
        let mut written = self.start_with_hints();
        let rewriter = Rewriter::new(self.lexed, Vec::new(), edits);
        rewriter.write_range(0..self.lexed.end, &|_| None, &mut written);
        written
    }

    /// Plans a statement that was derived from this one, with references to the client's
    /// parameters.
    pub(super) fn plan_derived(&self, written: &RewrittenStatement) -> Result<Plan, Rejection> {
        let values = written.values(self.parameters);
        let mut plan = self.planner.plan(&written.sql, &values, self.context)?;

        if let Action::Run { parts, .. } = &mut plan.action {
            let guards = plan.guard.iter_mut().flat_map(|guard| &mut guard.parts);
            for part in parts.iter_mut().chain(guards) {
                rebase_arguments(&mut part.parameters, &written.parameters);
            }
        }
        Ok(plan)
    }
}

//! The servers on which named locks and stored functions may run.

use super::PlanRequest;
use super::effects::SessionEffects;
use crate::lexer::Lexed;
use crate::privileges::is_reserved_lock_name;
use crate::schema::FunctionEffect;
use crate::{Access, Action, Command, Merge, Plan, Rejection, Target};

impl PlanRequest<'_> {
    /// Returns the access of a query that has no locking clause.
    pub(super) fn read_access(&self) -> Access {
        let effects = self.effects;
        if effects.function_effect >= FunctionEffect::Writes {
            Access::Write
        } else if effects.needs_primary() || self.hint.to_primary || self.context.locks_reads {
            Access::Lock
        } else {
            Access::Read
        }
    }

    /// Returns the name of a stored function of the statement that a data source lacks.
    pub(super) fn missing_function(&self, source: &str) -> Option<String> {
        let mut calls = self.effects.functions.iter();
        let (name, _) = calls.find(|(_, function)| {
            !function
                .sources
                .iter()
                .any(|function_source| **function_source == *source)
        })?;
        Some(self.lexed.unquoted_name(*name))
    }

    /// Returns the data source for the named locks and stored functions of the statement, if it has
    /// any. Every proxy selects the same one.
    pub(super) fn function_source(&self) -> Option<usize> {
        if self.effects.uses_named_lock {
            return Some(self.rules.default_source);
        }

        self.effects.functions.first()?;
        self.rules
            .sources
            .iter()
            .position(|source| self.missing_function(source).is_none())
    }

    /// Returns a plan if its data sources can run the functions of the statement.
    pub(super) fn check_functions(&self, plan: Plan) -> Result<Plan, Rejection> {
        let Action::Run { parts, merge } = &plan.action else {
            return Ok(plan);
        };
        if !self.effects.needs_primary() || plan.access == Access::Define {
            return Ok(plan);
        }

        if self.effects.takes_lock && self.has_reserved_name() {
            return Err(Rejection::unsupported(
                "lock names that start with 'diwan.' are reserved",
                "Use another name",
            ));
        }

        let lock_source = &self.rules.sources[self.rules.default_source];
        if self.effects.uses_named_lock && (parts.len() > 1 || parts[0].source != *lock_source) {
            return Err(Rejection::unsupported(
                format!(
                    "named locks are held on {lock_source}, but the statement needs other shards"
                ),
                "Call the lock function in a statement without tables",
            ));
        }

        if matches!(merge, Merge::Rows(_)) {
            self.reject_side_effects()?;
        }

        for part in parts {
            self.require_functions(&part.source)?;
        }

        Ok(plan)
    }

    /// Returns whether a string of the statement names a lock with which proxies coordinate.
    fn has_reserved_name(&self) -> bool {
        let mut strings = (0..self.lexed.tokens.len())
            .filter(|token| self.lexed.kind(*token) == Some(crate::lexer::TokenKind::Text));

        strings.any(|token| is_reserved_lock_name(&self.lexed.string_value(token, self.context)))
            || self.parameters.iter().any(
                |value| matches!(value, crate::Value::Text(text) if is_reserved_lock_name(text)),
            )
    }

    /// Verifies that a data source has all stored functions of the statement.
    pub(super) fn require_functions(&self, source: &str) -> Result<(), Rejection> {
        let Some(name) = self.missing_function(source) else {
            return Ok(());
        };
        Err(Rejection::unsupported(
            format!("the function {name} does not exist in {source}"),
            "Call it in a separate statement, or create it there with the DATA_SOURCE_NAME hint",
        ))
    }

    /// Rejects side effects in a query across shards. A merge would also apply them for rows that it
    /// discards, and a federation would apply them outside the transaction.
    pub(super) fn reject_side_effects(&self) -> Result<(), Rejection> {
        if self.effects.function_effect < FunctionEffect::Writes {
            return Ok(());
        }
        Err(Rejection::unsupported(
            "a query across shards cannot call a function that may have side effects",
            "Call the function in a separate statement",
        ))
    }

    /// Marks the assignments of a SET that call a lock function or a stored function, so that the
    /// session routes them like queries.
    pub(super) fn route_assignments(&self, command: &mut Command) -> Result<(), Rejection> {
        let Command::Set(assignments) = command else {
            return Ok(());
        };

        for assignment in assignments {
            if self.effects.needs_primary() && matches!(assignment.target, Target::User(_)) {
                let lexed = Lexed::read(&assignment.sql, self.context)?;
                assignment.has_query |= SessionEffects::scan(&lexed, self.schema).needs_primary();
            }
        }
        Ok(())
    }
}

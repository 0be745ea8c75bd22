//! The state of one statement's analysis, and the check that it has covered the whole statement.

use std::collections::HashSet;
use std::sync::Arc;

use super::rules::{ColumnRule, TableRule};
use super::scope::{Fields, Scope, is_confusable};
use super::{Protected, ResultRules};
use crate::constant::Constants;
use crate::lexer::Lexed;
use crate::rewrite::{Bit, Edit, Rewriter};
use crate::syntax::{At, Span, Statement};
use crate::{Planner, Rejection, Schema};

pub(super) struct Analysis<'a> {
    pub planner: &'a Planner,
    pub schema: &'a Schema,
    pub lexed: &'a Lexed<'a>,
    pub constants: Constants<'a>,
    /// The enclosing query blocks, with the innermost last. Never empty.
    pub scopes: Vec<Scope>,
    /// The common table expressions in scope, with their names.
    pub common_tables: Vec<(String, Fields)>,
    pub edits: Vec<Edit>,
    /// Lower-case names and aliases of protected columns.
    pub protected_names: HashSet<String>,
    /// The column references that match no known column.
    pub unresolved: Vec<At>,
    /// Number of SELECT blocks that have been analysed.
    pub select_count: usize,
    /// Whether the meaning of each token has been determined.
    visited: Vec<bool>,
    /// One of the masked columns that the statement uses.
    used_mask: Option<Arc<ColumnRule>>,
}

impl<'a> Analysis<'a> {
    pub(super) fn new(
        planner: &'a Planner,
        schema: &'a Schema,
        constants: Constants<'a>,
        tables: &[&Arc<TableRule>],
    ) -> Self {
        let columns = tables.iter().flat_map(|table| &table.columns);
        Self {
            planner,
            schema,
            lexed: constants.lexed,
            constants,
            scopes: vec![Scope::default()],
            common_tables: Vec::new(),
            edits: Vec::new(),
            protected_names: columns
                .flat_map(|column| column.names())
                .map(|name| name.to_lowercase())
                .collect(),
            unresolved: Vec::new(),
            select_count: 0,
            visited: vec![false; constants.lexed.tokens.len()],
            used_mask: None,
        }
    }

    pub(super) fn run(mut self, statement: &Statement) -> Result<Protected, Rejection> {
        let fields = self.statement(statement)?;
        self.check_coverage()?;

        let mut protected = Protected::default();
        if fields.first_rule().is_some() {
            protected.result = Some(ResultRules::query(fields.known, self.constants.context));
        }
        if !self.edits.is_empty() {
            // Text after a semicolon is kept, so that the planner rejects it.
            let rewriter = Rewriter::new(self.lexed, Vec::new(), self.edits);
            protected.statement = Some(rewriter.write(0..self.lexed.sql.len(), &|_| None));
        }
        Ok(protected)
    }

    fn statement(&mut self, statement: &Statement) -> Result<Fields, Rejection> {
        match statement {
            Statement::Query(query) => return self.query(query),
            Statement::Insert(insert) => self.insert(insert)?,
            Statement::Update(update) => self.update(update)?,
            Statement::Delete(delete) => self.delete(delete)?,
            Statement::Explain(inner) => {
                self.statement(inner)?;
                if let Some(rule) = &self.used_mask {
                    return Err(rule.reject(
                        "used in EXPLAIN, because a plan can quote its values",
                        "Explain the statement without that column",
                    ));
                }
            }
            Statement::Define(_) | Statement::Inspect(_) => return Err(self.unanalysed(0)),
        }
        Ok(Fields::default())
    }

    /// Rejects protected names and subqueries in the clauses that the parser skips.
    fn check_coverage(&self) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let mut select_count = 0;
        let mut is_index_hint = false;

        for at in 0..lexed.tokens.len() {
            is_index_hint |= lexed.is_any(at, &["INDEX", "KEY"])
                && lexed.follows(at, &["USE", "FORCE", "IGNORE"])
                && !self.visited[at - 1];
            is_index_hint &= !lexed.is(at, ")");
            if self.visited[at] || is_index_hint || !lexed.is_identifier(at) {
                continue;
            }

            select_count += usize::from(lexed.is(at, "SELECT"));
            let name = lexed.name(at).to_lowercase();
            if select_count > self.select_count
                || lexed.is(at, "TABLE")
                || self.protected_names.contains(&name)
                || is_confusable(&name)
            {
                return Err(self.unanalysed(at));
            }
        }

        let has_confusable_name = self.protected_names.iter().any(|name| is_confusable(name));
        let may_be_protected = |at: &&At| {
            let name = lexed.name(**at).to_lowercase();
            has_confusable_name || is_confusable(&name) || self.protected_names.contains(&name)
        };
        match self.unresolved.iter().find(may_be_protected) {
            Some(&at) => Err(self.unanalysed(at)),
            None => Ok(()),
        }
    }

    pub(super) fn unanalysed(&self, at: At) -> Rejection {
        Rejection::unsupported(
            format!(
                "cannot determine whether '{}' uses an encrypted or masked column",
                self.lexed.name(at)
            ),
            "Simplify the statement, or use a different name",
        )
    }

    /// Returns the innermost query block.
    pub(super) fn scope(&mut self) -> &mut Scope {
        let innermost = self.scopes.len() - 1;
        &mut self.scopes[innermost]
    }

    pub(super) fn visit(&mut self, tokens: impl IntoIterator<Item = At>) {
        for at in tokens {
            self.visited[at] = true;
        }
    }

    pub(super) fn note_use(&mut self, rule: &Arc<ColumnRule>) {
        if rule.mask.is_some() {
            self.used_mask = Some(rule.clone());
        }
    }

    pub(super) fn copy_token(&self, at: At) -> Bit {
        Bit::Copy(self.lexed.bytes(at, at + 1))
    }

    pub(super) fn replace(&mut self, span: Span, with: Vec<Bit>) {
        let range = self.lexed.bytes(span.from, span.to);
        self.edits.push(Edit { range, with });
    }

    pub(super) fn replace_token(&mut self, at: At, with: Vec<Bit>) {
        self.replace(
            Span {
                from: at,
                to: at + 1,
            },
            with,
        );
    }

    pub(super) fn append_to_token(&mut self, at: At, text: String) {
        let end = self.lexed.bytes(at, at + 1).end;
        self.edits.push(Edit::replace(end..end, text));
    }
}

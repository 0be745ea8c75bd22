//! The state of one statement's analysis, and the check that it has covered the whole statement.

use std::collections::HashSet;
use std::sync::Arc;

use super::rules::{ColumnRule, Protection, TableRule};
use super::scope::{Fields, Scope, is_confusable};
use super::{Protected, ResultRules};
use crate::constant::Constants;
use crate::lexer::Lexed;
use crate::rewrite::{Edit, EditPart, Rewriter};
use crate::syntax::{Span, Statement, TokenIndex};
use crate::{Planner, Rejection, Schema};

pub(super) struct ProtectionAnalysis<'a> {
    pub planner: &'a Planner,
    /// The rules that apply to the statement's user.
    pub protection: &'a Protection,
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
    pub unresolved: Vec<TokenIndex>,
    /// Number of SELECT blocks that have been analysed.
    pub select_count: usize,
    /// Whether the meaning of each token has been determined.
    visited: Vec<bool>,
    /// One of the masked columns that the statement uses.
    used_mask: Option<Arc<ColumnRule>>,
}

impl<'a> ProtectionAnalysis<'a> {
    pub(super) fn new(
        planner: &'a Planner,
        protection: &'a Protection,
        schema: &'a Schema,
        constants: Constants<'a>,
        tables: &[&Arc<TableRule>],
    ) -> Self {
        let columns = tables.iter().flat_map(|table| &table.columns);

        Self {
            planner,
            protection,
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
        let fields = self.analyze_statement(statement)?;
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

    fn analyze_statement(&mut self, statement: &Statement) -> Result<Fields, Rejection> {
        match statement {
            Statement::Query(query) => return self.analyze_query(query),
            Statement::Insert(insert) => self.analyze_insert(insert)?,
            Statement::Update(update) => self.analyze_update(update)?,
            Statement::Delete(delete) => self.analyze_delete(delete)?,
            Statement::Explain(inner) => {
                self.analyze_statement(inner)?;
                if let Some(rule) = &self.used_mask {
                    return Err(rule.reject(
                        "used in EXPLAIN, because a plan can quote its values",
                        "Explain the statement without that column",
                    ));
                }
            }
            Statement::Define(_) | Statement::Inspect(_) => return Err(self.unanalysed_error(0)),
        }
        Ok(Fields::default())
    }

    /// Rejects protected names and subqueries in the clauses that the parser skips.
    fn check_coverage(&self) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let mut select_count = 0;
        let mut is_index_hint = false;

        for index in 0..lexed.tokens.len() {
            is_index_hint |= lexed.token_is_any(index, &["INDEX", "KEY"])
                && lexed.follows(index, &["USE", "FORCE", "IGNORE"])
                && !self.visited[index - 1];
            is_index_hint &= !lexed.token_is(index, ")");
            if self.visited[index] || is_index_hint || !lexed.is_identifier(index) {
                continue;
            }

            select_count += usize::from(lexed.token_is(index, "SELECT"));
            let name = lexed.unquoted_name(index).to_lowercase();
            if select_count > self.select_count
                || lexed.token_is(index, "TABLE")
                || self.protected_names.contains(&name)
                || is_confusable(&name)
            {
                return Err(self.unanalysed_error(index));
            }
        }

        let has_confusable_name = self.protected_names.iter().any(|name| is_confusable(name));
        let may_be_protected = |index: &&TokenIndex| {
            let name = lexed.unquoted_name(**index).to_lowercase();
            has_confusable_name || is_confusable(&name) || self.protected_names.contains(&name)
        };
        match self.unresolved.iter().find(may_be_protected) {
            Some(&index) => Err(self.unanalysed_error(index)),
            None => Ok(()),
        }
    }

    pub(super) fn unanalysed_error(&self, index: TokenIndex) -> Rejection {
        Rejection::unsupported(
            format!(
                "cannot determine whether '{}' uses an encrypted or masked column",
                self.lexed.unquoted_name(index)
            ),
            "Simplify the statement, or use a different name",
        )
    }

    /// Returns the innermost query block.
    pub(super) fn innermost_scope(&mut self) -> &mut Scope {
        let innermost = self.scopes.len() - 1;
        &mut self.scopes[innermost]
    }

    pub(super) fn mark_visited(&mut self, tokens: impl IntoIterator<Item = TokenIndex>) {
        for index in tokens {
            self.visited[index] = true;
        }
    }

    pub(super) fn record_use(&mut self, rule: &Arc<ColumnRule>) {
        if rule.mask.is_some() {
            self.used_mask = Some(rule.clone());
        }
    }

    pub(super) fn copy_token(&self, index: TokenIndex) -> EditPart {
        EditPart::Copy(self.lexed.byte_range(index, index + 1))
    }

    pub(super) fn replace_span(&mut self, span: Span, replacement: Vec<EditPart>) {
        let range = self.lexed.byte_range(span.from, span.to);
        self.edits.push(Edit { range, replacement });
    }

    pub(super) fn replace_token(&mut self, index: TokenIndex, replacement: Vec<EditPart>) {
        self.replace_span(
            Span {
                from: index,
                to: index + 1,
            },
            replacement,
        );
    }

    pub(super) fn append_to_token(&mut self, index: TokenIndex, text: String) {
        let end = self.lexed.byte_range(index, index + 1).end;
        self.edits.push(Edit::replace(end..end, text));
    }
}

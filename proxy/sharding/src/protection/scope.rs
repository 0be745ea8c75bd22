//! Resolution of column references to their rules.
//!
//! Routing may leave a reference unresolved and query more shards. Here, a reference that could
//! denote a protected column must be resolved or rejected.

use std::sync::Arc;

use super::analysis::ProtectionAnalysis;
use super::rules::{ColumnRule, TableRule, is_same_name};
use crate::Rejection;
use crate::syntax::{Column, TokenIndex};

/// Maximum length of a column name, in characters.
const NAME_CHARS_MAX: usize = 64;

/// A column of a table or of a query's result.
#[derive(Clone, Debug, Default)]
pub(super) struct Field {
    /// The logical name. Empty for an expression without an alias.
    pub name: String,
    pub rule: Option<Arc<ColumnRule>>,
}

/// The columns that `*` selects from a table or query.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    pub known: Vec<Field>,
    /// Whether the number or order of the columns is unknown.
    pub is_partial: bool,
}

/// A table or derived table in a FROM clause.
#[derive(Clone, Default)]
pub(super) struct Relation {
    /// The token of the name or alias that qualifies the columns.
    pub qualifier: Option<TokenIndex>,
    pub fields: Fields,
    /// The rule of a stored table.
    pub table: Option<Arc<TableRule>>,
}

/// The part of a query block that is being analysed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Clause {
    /// A `WHERE` or `ON` condition. It can use an assisted column.
    #[default]
    Filter,
    /// The select list or the assignments.
    Values,
    /// GROUP BY, HAVING or ORDER BY, which can refer to the select list.
    AfterSelect,
}

/// The names of one query block.
#[derive(Default)]
pub(super) struct Scope {
    pub relations: Vec<Relation>,
    pub selected: Vec<Field>,
    pub clause: Clause,
    /// Whether USING or NATURAL merges columns, which changes the meaning of `*`.
    pub merges_columns: bool,
}

/// A resolved reference to a protected column.
pub(super) struct ProtectedReference {
    pub column: Column,
    pub rule: Arc<ColumnRule>,
    /// The qualifier of the stored table, or `None` for a result column of a query.
    pub stored_in: Option<TokenIndex>,
}

/// A column that a name may denote.
struct Candidate {
    rule: Option<Arc<ColumnRule>>,
    stored_in: Option<TokenIndex>,
}

/// Returns whether a server may treat another spelling as the same name. Servers ignore some
/// accents, and they trim, unescape and truncate aliases.
pub(super) fn is_confusable(name: &str) -> bool {
    let is_exact =
        |letter: char| letter.is_ascii_graphic() && letter != '\\' || is_ideograph(letter);
    name.is_empty() || name.chars().count() > NAME_CHARS_MAX || !name.chars().all(is_exact)
}

/// Returns whether two names can differ only in case and accents.
pub(super) fn is_similar_name(left: &str, right: &str) -> bool {
    let may_have_accent = |letter: char| !letter.is_ascii() && !is_ideograph(letter);
    let may_match = |(left, right): (char, char)| {
        left.eq_ignore_ascii_case(&right) || may_have_accent(left) || may_have_accent(right)
    };
    left.chars().count() == right.chars().count() && left.chars().zip(right.chars()).all(may_match)
}

fn is_ideograph(letter: char) -> bool {
    ('\u{2e80}'..='\u{d7ff}').contains(&letter)
}

impl Fields {
    pub(super) fn unknown() -> Self {
        Self {
            known: Vec::new(),
            is_partial: true,
        }
    }

    pub(super) fn first_rule(&self) -> Option<&Arc<ColumnRule>> {
        self.known.iter().find_map(|field| field.rule.as_ref())
    }

    /// Rejects a use of these columns if one of them is protected.
    pub(super) fn require_unprotected(&self, usage: &str) -> Result<(), Rejection> {
        match self.first_rule() {
            Some(rule) => Err(rule.reject(
                usage,
                "Select the column, and process its value in the application",
            )),
            None => Ok(()),
        }
    }
}

impl Relation {
    pub(super) fn first_rule(&self) -> Option<&Arc<ColumnRule>> {
        self.table
            .as_ref()
            .and_then(|table| table.columns.first())
            .or(self.fields.first_rule())
    }

    /// Returns a protected column that a server might find under a different spelling.
    fn similar_column(&self, name: &str) -> Option<&Arc<ColumnRule>> {
        match &self.table {
            Some(table) => table.similar_column(name),
            None => similar_column(&self.fields.known, name),
        }
    }

    fn candidate(&self, name: &str) -> Option<Candidate> {
        if let Some(rule) = self
            .table
            .as_ref()
            .and_then(|table| table.owning_rule(name))
        {
            return Some(Candidate {
                rule: Some(rule.clone()),
                stored_in: self.qualifier,
            });
        }
        field_candidates(&self.fields.known, name).next()
    }
}

fn similar_column<'a>(fields: &'a [Field], name: &str) -> Option<&'a Arc<ColumnRule>> {
    let similar = |field: &&Field| is_confusable(&field.name) || is_similar_name(&field.name, name);
    fields
        .iter()
        .filter(similar)
        .find_map(|field| field.rule.as_ref())
}

fn field_candidates(fields: &[Field], name: &str) -> impl Iterator<Item = Candidate> {
    let named = fields
        .iter()
        .filter(move |field| is_same_name(&field.name, name));
    named.map(|field| Candidate {
        rule: field.rule.clone(),
        stored_in: None,
    })
}

impl Candidate {
    /// Returns the identity of the rule, if it changes values.
    fn conversion(&self) -> Option<*const ColumnRule> {
        self.rule
            .as_ref()
            .filter(|rule| rule.changes_values())
            .map(Arc::as_ptr)
    }
}

fn ambiguous_column_error(rule: &ColumnRule) -> Rejection {
    rule.reject(
        "distinguished from another column or alias",
        "Qualify each use of the name with a unique table alias",
    )
}

impl ProtectionAnalysis<'_> {
    /// Returns whether a relation has this qualifier. Every relation matches `None`.
    pub(super) fn has_qualifier(&self, relation: &Relation, qualifier: Option<TokenIndex>) -> bool {
        qualifier.is_none_or(|expected| {
            relation.qualifier.is_some_and(|actual| {
                is_same_name(
                    &self.lexed.unquoted_name(actual),
                    &self.lexed.unquoted_name(expected),
                )
            })
        })
    }

    /// Resolves a column reference. Returns `None` if the column is not protected.
    pub(super) fn resolve_reference(
        &mut self,
        column: Column,
    ) -> Result<Option<ProtectedReference>, Rejection> {
        self.mark_visited(
            [column.database, column.table, Some(column.name)]
                .into_iter()
                .flatten(),
        );
        let name = self.lexed.unquoted_name(column.name);

        let Some(candidate) = self.innermost_candidate(&name, column.table)? else {
            self.unresolved.push(column.name);
            return Ok(None);
        };
        let Some(rule) = candidate.rule else {
            return Ok(None);
        };
        if candidate.stored_in.is_some() && !is_same_name(&rule.name, &name) {
            return Err(rule.reject(
                &format!("accessed through its stored column {name}"),
                "Use the logical name",
            ));
        }

        self.record_use(&rule);
        Ok(Some(ProtectedReference {
            column,
            rule,
            stored_in: candidate.stored_in,
        }))
    }

    /// Returns the column that a name denotes, searching from the innermost scope outwards.
    ///
    /// Fails if a server might resolve the name differently and a protected column is involved,
    /// because the wrong rule could then reveal or corrupt a value.
    fn innermost_candidate(
        &self,
        name: &str,
        qualifier: Option<TokenIndex>,
    ) -> Result<Option<Candidate>, Rejection> {
        let mut innermost: Option<Candidate> = None;
        // Whether an inner scope has a table with unknown columns, one of which may have this name.
        let mut may_be_hidden = false;

        for (distance, scope) in self.scopes.iter().rev().enumerate() {
            let relations = || {
                scope
                    .relations
                    .iter()
                    .filter(|relation| self.has_qualifier(relation, qualifier))
            };

            let mut candidates: Vec<Candidate> = relations()
                .filter_map(|relation| relation.candidate(name))
                .collect();
            let column_count = candidates.len();
            let mut similar_rule = relations()
                .find_map(|relation| relation.similar_column(name))
                .filter(|_| candidates.is_empty());

            // A subquery in the select list can also refer to the aliases of that list.
            if qualifier.is_none() && (distance > 0 || scope.clause == Clause::AfterSelect) {
                candidates.extend(field_candidates(&scope.selected, name));
                similar_rule = similar_rule
                    .or(similar_column(&scope.selected, name).filter(|_| candidates.is_empty()));
            }

            if let Some(inner) = &innermost {
                // If the inner table has lost the column, the server reads the outer one.
                let differing_candidates = candidates
                    .iter()
                    .filter(|outer| outer.conversion() != inner.conversion());
                match differing_candidates
                    .filter_map(|outer| outer.rule.as_ref())
                    .find(|rule| rule.mask.is_some())
                {
                    Some(rule) => return Err(ambiguous_column_error(rule)),
                    None => continue,
                }
            }

            // A server might match a protected column whose name differs only in its accents.
            if let Some(rule) = similar_rule {
                return Err(ambiguous_column_error(rule));
            }
            // A protected column must be the only possible meaning of the name.
            if let Some(rule) = candidates
                .iter()
                .find_map(|candidate| candidate.rule.as_ref())
            {
                let differs = candidates
                    .iter()
                    .any(|candidate| candidate.conversion() != candidates[0].conversion());
                if may_be_hidden || differs || column_count > 1 {
                    return Err(ambiguous_column_error(rule));
                }
            }

            innermost = candidates.into_iter().next();
            may_be_hidden |= relations().any(|relation| relation.fields.is_partial);
        }

        Ok(innermost)
    }
}

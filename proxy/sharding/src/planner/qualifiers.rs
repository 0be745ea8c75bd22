//! The databases that a statement names, for routing between logical databases.

use super::Planner;
use crate::Context;
use crate::lexer::Lexed;
use crate::names::{MemberKind, Names, Role};
use crate::syntax::{self, Inspected, Rows, Statement, TableName};

/// The database of a table or other object in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Qualifier {
    /// The session's default database.
    Default,
    /// The database with this name.
    Named(String),
    /// A name that may be a database, but also a table or an alias.
    Possible(String),
}

/// Returns the tables that a statement uses, except for those that only DDL's tokens reveal.
pub(crate) fn statement_tables<'s>(
    statement: &'s Statement,
    mut names: Names<'s, '_>,
) -> Vec<TableName> {
    let block = names.block(None, Role::Top);
    match statement {
        Statement::Query(query) => _ = names.query(query, None, Role::Top),
        Statement::Explain(inner) => return statement_tables(inner, names),
        Statement::Inspect(inspection) => {
            return Vec::from_iter(inspection.table.filter(|_| inspection.database.is_none()));
        }
        Statement::Define(definition) => {
            return [
                &definition.tables[..],
                &definition.references,
                definition.template.as_slice(),
            ]
            .concat();
        }
        Statement::Insert(insert) => {
            names.source(&insert.target, block, false);
            names.assignments(&insert.update, block);
            let mut values = Vec::from_iter(insert.returning.iter().flatten());
            match &insert.rows {
                Rows::Values(rows) => values.extend(rows.iter().flat_map(|(_, row)| row)),
                Rows::Set(set) => values.extend(set.iter().map(|(_, value)| value)),
                Rows::Query(query) => _ = names.query(query, None, Role::Top),
            }
            values
                .into_iter()
                .for_each(|value| names.expression(value, block));
        }
        Statement::Update(update) => {
            names.source(&update.source, block, false);
            names.assignments(&update.set, block);
            names.selection(&update.filter, block);
        }
        Statement::Delete(delete) => {
            names.source(&delete.source, block, false);
            names.selection(&delete.filter, block);
            for value in delete.returning.iter().flatten() {
                names.expression(value, block);
            }
        }
    }
    let name = |member: &crate::names::Member<'_>| match member.kind {
        MemberKind::Table { name, .. } => Some(name),
        MemberKind::Derived { .. } => None,
    };
    names.members.iter().filter_map(name).collect()
}

impl Planner {
    /// Returns the databases that a statement names. The result does not depend on the rules.
    pub fn qualifiers(&self, sql: &[u8], context: &Context) -> Vec<Qualifier> {
        let Ok(lexed) = Lexed::read(sql, context) else {
            return Vec::new();
        };
        let identifiers = || (1..lexed.tokens.len()).filter(|&at| lexed.is_identifier(at));
        let before_dots = identifiers().filter(|&at| lexed.is(at + 1, "."));
        let is_command = !matches!(syntax::command(&lexed, context), Ok(None));
        let Ok(statement) = self.cache.parse(&lexed) else {
            let after_keywords = identifiers().filter(|&at| {
                !is_command && lexed.is_any(at - 1, &["DATABASE", "SCHEMA", "EXISTS"])
            });
            let found = before_dots.chain(after_keywords);
            let mut found: Vec<_> = found
                .map(|at| Qualifier::Possible(lexed.name(at)))
                .collect();
            if found.is_empty()
                && (lexed.is_any(0, &["CALL", "LOCK"]) || crate::compound::is_program(&lexed))
            {
                found.push(Qualifier::Default);
            }
            return found;
        };
        let named = |at: Option<usize>| {
            at.map_or(Qualifier::Default, |at| Qualifier::Named(lexed.name(at)))
        };
        let schema = self.schema();
        let names = Names::new(&lexed, &self.rules, &schema, &self.database);
        let mut found: Vec<_> = statement_tables(&statement, names)
            .iter()
            .map(|table| named(table.database))
            .collect();
        match &*statement {
            Statement::Inspect(inspection) => match (inspection.database, inspection.kind) {
                (Some(clause), _) => found.push(named(Some(clause.to - 1))),
                (
                    None,
                    Inspected::Tables
                    | Inspected::TableStatus
                    | Inspected::Triggers
                    | Inspected::Events,
                ) => found.push(Qualifier::Default),
                _ => {}
            },
            Statement::Define(_) => {
                found.extend(before_dots.map(|at| Qualifier::Possible(lexed.name(at))))
            }
            // A stored function can have a qualifier, like a table.
            _ => found.extend(
                before_dots
                    .filter(|&at| lexed.is(at + 3, "("))
                    .map(|at| named(Some(at))),
            ),
        }
        found
    }
}

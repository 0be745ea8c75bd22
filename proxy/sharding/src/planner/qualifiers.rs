//! The databases that a statement names, for routing between logical databases.

use super::Planner;
use crate::Context;
use crate::lexer::Lexed;
use crate::names::{BlockRole, MemberKind, NameResolver};
use crate::syntax::{self, InsertRows, InspectionKind, Statement, TableName};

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
    mut names: NameResolver<'s, '_>,
) -> Vec<TableName> {
    // Analysing a statement adds each table that it mentions as a member of `names`.
    let block = names.add_block(None, BlockRole::Top);
    match statement {
        Statement::Query(query) => _ = names.analyze_query(query, None, BlockRole::Top),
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
            names.analyze_source(&insert.target, block, false);
            names.analyze_assignments(&insert.update, block);
            let mut values = Vec::from_iter(insert.returning.iter().flatten());
            match &insert.rows {
                InsertRows::Values(rows) => values.extend(rows.iter().flat_map(|(_, row)| row)),
                InsertRows::Set(set) => values.extend(set.iter().map(|(_, value)| value)),
                InsertRows::Query(query) => _ = names.analyze_query(query, None, BlockRole::Top),
            }
            values
                .into_iter()
                .for_each(|value| names.analyze_expression(value, block));
        }

        Statement::Update(update) => {
            names.analyze_source(&update.source, block, false);
            names.analyze_assignments(&update.set, block);
            names.analyze_selection(&update.filter, block);
        }

        Statement::Delete(delete) => {
            names.analyze_source(&delete.source, block, false);
            names.analyze_selection(&delete.filter, block);
            for value in delete.returning.iter().flatten() {
                names.analyze_expression(value, block);
            }
        }
    }

    let name = |member: &crate::names::FromMember<'_>| match member.kind {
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

        let identifiers = || (1..lexed.tokens.len()).filter(|&index| lexed.is_identifier(index));
        let names_before_dots = identifiers().filter(|&index| lexed.token_is(index + 1, "."));
        let is_command = !matches!(syntax::parse_session_command(&lexed, context), Ok(None));

        let Ok(statement) = self.cache.parse(&lexed) else {
            // Without a syntax tree, any name in a position where a database can appear may be one.
            let names_after_keywords = identifiers().filter(|&index| {
                !is_command && lexed.token_is_any(index - 1, &["DATABASE", "SCHEMA", "EXISTS"])
            });
            let qualifiers = names_before_dots.chain(names_after_keywords);
            let mut qualifiers: Vec<_> = qualifiers
                .map(|index| Qualifier::Possible(lexed.unquoted_name(index)))
                .collect();
            if qualifiers.is_empty()
                && (lexed.token_is_any(0, &["CALL", "LOCK"])
                    || crate::compound::is_stored_program(&lexed))
            {
                qualifiers.push(Qualifier::Default);
            }
            return qualifiers;
        };

        let qualifier_of = |index: Option<usize>| {
            index.map_or(Qualifier::Default, |index| {
                Qualifier::Named(lexed.unquoted_name(index))
            })
        };
        let schema = self.schema();
        let names = NameResolver::new(&lexed, &self.rules, &schema, &self.database);
        let mut qualifiers: Vec<_> = statement_tables(&statement, names)
            .iter()
            .map(|table| qualifier_of(table.database))
            .collect();

        // Add the databases that are not the qualifier of a table.
        match &*statement {
            Statement::Inspect(inspection) => match (inspection.database, inspection.kind) {
                // The database is the last token of the FROM or IN clause.
                (Some(clause), _) => qualifiers.push(qualifier_of(Some(clause.to - 1))),
                (
                    None,
                    InspectionKind::Tables
                    | InspectionKind::TableStatus
                    | InspectionKind::Triggers
                    | InspectionKind::Events,
                ) => qualifiers.push(Qualifier::Default),
                _ => {}
            },
            Statement::Define(_) => qualifiers.extend(
                names_before_dots.map(|index| Qualifier::Possible(lexed.unquoted_name(index))),
            ),
            // A stored function can have a qualifier, like a table.
            _ => qualifiers.extend(
                names_before_dots
                    .filter(|&index| lexed.token_is(index + 3, "("))
                    .map(|index| qualifier_of(Some(index))),
            ),
        }

        qualifiers
    }
}

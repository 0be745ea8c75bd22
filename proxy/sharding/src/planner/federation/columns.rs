//! The columns of a table's fragment, and the expressions that read their values without loss.

use super::QueryAnalysis;
use crate::names::{BlockRole, MemberKind, TableLocation};
use crate::rewrite::{Edit, EditPart, RewrittenStatement, quote_identifier};
use crate::schema::{Column, Table, TypeClass};
use crate::syntax::Expression;

/// Returns the expression that reads a column for an INSERT in the time zone UTC.
pub(super) fn copy_expression(column: &Column) -> String {
    let name = quote_identifier(&column.name);
    if column.is_timestamp() {
        // A local time is ambiguous when daylight saving time ends.
        format!(
            "IF(UNIX_TIMESTAMP({name}) > 0, CONCAT(TIMESTAMP '1970-01-01 00:00:00' + INTERVAL UNIX_TIMESTAMP({name}) SECOND), CONCAT({name}))"
        )
    } else {
        name
    }
}

/// Returns whether `information_schema` may have replaced characters in the labels of a column.
pub(super) fn has_lossy_type(column: &Column) -> bool {
    column.class == TypeClass::Listed && column.sql_type.contains('?')
}

pub(super) fn search_column_name(search: &Expression) -> String {
    format!("diwan_match_{}", search.span.from)
}

impl<'s> QueryAnalysis<'_, 's> {
    /// Returns the calls of MATCH on a member. A temporary table has no full-text index, so the
    /// shards evaluate them into additional columns.
    pub(super) fn member_searches(&self, member: usize) -> impl Iterator<Item = &'s Expression> {
        let member_searches = self.names.searches.iter().filter(move |(block, search)| {
            self.names.searched_member(*block, search) == Some(member)
        });
        member_searches.map(|(_, search)| *search)
    }

    /// Appends the select item that evaluates a search on the shards.
    pub(super) fn push_search(&self, search: &Expression, query: &mut RewrittenStatement) {
        query.push_sql(", ");
        self.request.copy_tokens(search.span, Vec::new(), query);
        if !self.names.uses_relevance(search) {
            query.push_sql(" <> 0");
        }
        query.push_sql(format!(" AS {}", search_column_name(search)));
    }

    /// Returns the edit that replaces a search with its column. An unmatched row of an outer join
    /// has the relevance 0.
    pub(super) fn search_edit(&self, member: usize, search: &Expression) -> Option<Edit> {
        Some(Edit {
            range: self
                .request
                .lexed
                .byte_range(search.span.from, search.span.to),
            replacement: vec![
                EditPart::Text(" IFNULL(".to_owned()),
                EditPart::Copy(self.alias_range(member)?),
                EditPart::Text(format!(".{}, 0)", search_column_name(search))),
            ],
        })
    }

    /// Returns whether the query computes with a quotient of a view. A copy would round that value,
    /// so the query must read the view itself.
    pub(super) fn uses_quotient(&self, member: usize) -> bool {
        let names = &self.names;
        let MemberKind::Table {
            columns:
                Some(
                    view @ Table {
                        has_quotients: true,
                        ..
                    },
                ),
            location: TableLocation::Single(_),
            ..
        } = names.members[member].kind
        else {
            return false;
        };

        let block = &names.blocks[names.members[member].block];
        let items = block.select.iter().flat_map(|select| &select.items);

        let is_computed = self.trace.columns.iter().any(|&(block, column)| {
            let definition = names
                .resolve_column(block, column)
                .filter(|(owner, _)| *owner == member)
                .and_then(|(_, name)| view.column(&name));
            definition.is_some_and(|column| matches!(column.class, TypeClass::Decimal(_)))
                && !items.clone().any(|item| item.column() == Some(column))
        });
        is_computed || block.role != BlockRole::Top
    }
}

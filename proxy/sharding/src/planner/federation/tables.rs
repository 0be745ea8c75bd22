//! The fragments that copy rows of a single table, and the order in which they are filled.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

use super::columns::{copy_expression, has_lossy_type, search_column_name};
use super::filters::Filters;
use super::pages::Page;
use super::{Fragment, FragmentRows, JoinKeys, QueryAnalysis, fragment_name};
use crate::constant::Literal;
use crate::names::{Constraint, MemberKind, TableLocation};
use crate::rewrite::{Edit, EditPart, RewrittenStatement, quote_identifier};
use crate::schema::{Column, Table, TypeClass};
use crate::syntax::{Comparison, Expression, ExpressionKind, ItemValue, Query, TableName};
use crate::{CatalogRead, Rejection};

/// Maximum number of indexes of a temporary table.
const INDEXES_MAX: usize = 8;

/// Number of leading characters of a string that an index covers.
const INDEX_PREFIX_CHARS: usize = 64;

/// The estimated share of its table's rows that a fragment has, the smallest last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Selectivity {
    All,
    /// A table that is not sharded, which is usually small.
    Unsharded,
    Range,
    Equality,
    Page,
}

fn column_definition(column: &Column) -> String {
    let mut text = format!("{} {}", quote_identifier(&column.name), column.sql_type);
    if matches!(column.class, TypeClass::Text { .. } | TypeClass::Listed)
        && !column.collation.is_empty()
    {
        text += &format!(" COLLATE {}", quote_identifier(&column.collation));
    }

    // A server may give a TIMESTAMP NOT NULL column automatic values, and an invisible column
    // without a default must be nullable.
    let is_nullable = column.is_nullable || column.is_invisible || column.is_timestamp();
    text += if is_nullable { " NULL" } else { " NOT NULL" };
    if column.is_invisible {
        text += " INVISIBLE";
    }
    text
}

fn index_definition(column: &Column) -> Option<String> {
    let length = column
        .sql_type
        .split(['(', ')'])
        .nth(1)
        .and_then(|length| length.parse().ok());

    let prefix = match column.class {
        _ if column.sql_type == "json"
            || length == Some(0) && !matches!(column.class, TypeClass::Time { .. }) =>
        {
            return None;
        }
        TypeClass::Text { .. } | TypeClass::Binary if column.sql_type.starts_with("tiny") => {
            "(32)".to_owned()
        }
        TypeClass::Text { .. } | TypeClass::Binary
            if length.is_none_or(|length: usize| length > INDEX_PREFIX_CHARS) =>
        {
            format!("({INDEX_PREFIX_CHARS})")
        }
        TypeClass::Other => return None,
        _ => String::new(),
    };

    Some(format!("KEY ({}{prefix})", quote_identifier(&column.name)))
}

/// Returns the fragment that copies a view of `information_schema` into `table`.
fn catalog_fragment(table: String, read: CatalogRead) -> Fragment {
    let mut create = RewrittenStatement::default();
    create.push_sql(format!(
        "CREATE TEMPORARY TABLE {table} SELECT * FROM information_schema.{} LIMIT 0",
        read.view.name
    ));
    Fragment {
        table,
        origin: read.view.name.to_owned(),
        create,
        rows: FragmentRows::Catalog(read),
    }
}

impl<'s> QueryAnalysis<'_, 's> {
    /// Adds the fragments of all tables outside the `replaced` subqueries, and the edits that make
    /// the query read them.
    pub(super) fn table_fragments(
        &self,
        source: usize,
        replaced: &[(&Query, String)],
        fragments: &mut Vec<Fragment>,
        edits: &mut Vec<Edit>,
    ) -> Result<(), Rejection> {
        let names = &self.names;
        let lexed = self.request.lexed;
        let filters = self.collect_filters();

        // The temporary table and the selectivity of each member that can supply join keys.
        let mut loaded_tables: HashMap<usize, (String, Selectivity)> = HashMap::new();
        let mut pending_tables: Vec<(usize, &Table)> = Vec::new();

        // Sort the members into those that need no copy and those that wait for one.
        for (member, from_member) in names.members.iter().enumerate() {
            match &from_member.kind {
                MemberKind::Derived { blocks, .. } => {
                    if let Some(table) = self.replacement_table(blocks, replaced) {
                        loaded_tables.insert(member, (table.to_owned(), Selectivity::Range));
                    }
                }

                // The table is read by a subquery that is a fragment itself.
                MemberKind::Table { name, .. }
                    if replaced
                        .iter()
                        .any(|(query, _)| query.span.contains(name.name)) => {}

                // The query reads this view itself instead of a copy.
                MemberKind::Table { .. } if self.uses_quotient(member) => {
                    let mentions = names
                        .mentions
                        .iter()
                        .filter(|mention| mention.member == member);
                    edits.extend(
                        mentions.filter_map(|mention| self.request.name_edit(mention.name, None)),
                    );
                }

                MemberKind::Table {
                    name,
                    location,
                    columns,
                    ..
                } => {
                    if let Some(read) = self.catalog_read(member, *name) {
                        let table = fragment_name(fragments.len());
                        edits.extend(self.table_edit(member, &table));
                        fragments.push(catalog_fragment(table, read));
                    } else if let Some(table) = self.table_to_copy(*name, *location, *columns)? {
                        pending_tables.push((member, table));
                    }
                }
            }
        }

        let mut pages: HashMap<usize, Page> = pending_tables
            .iter()
            .filter_map(|&(member, table)| {
                Some((member, self.page_for_member(member, table, &filters)?))
            })
            .collect();

        // Copy the tables in an order in which the keys of earlier ones reduce the later ones.
        while let Some((index, selectivity, keys)) =
            self.next_table(&pending_tables, &filters, &pages, &loaded_tables)
        {
            let (member, columns) = pending_tables.remove(index);
            let table = fragment_name(fragments.len());
            edits.extend(self.table_edit(member, &table));
            edits.extend(
                self.member_searches(member)
                    .filter_map(|search| self.search_edit(member, search)),
            );
            let page = pages.remove(&member).map(|page| {
                edits.extend(page.offset_edit);
                page.clauses
            });

            let needed = self.needed_columns(member, columns);
            fragments.push(Fragment {
                table: table.clone(),
                origin: self
                    .table_name(member)
                    .map(|name| lexed.unquoted_name(name.name))
                    .unwrap_or_default(),
                create: self.create_statement(member, &needed, &filters, source, &table),
                rows: self.table_rows(member, &needed, &filters, keys, page),
            });
            loaded_tables.insert(member, (table, selectivity));
        }

        edits.extend(self.qualifier_edits(&loaded_tables));
        Ok(())
    }

    /// Returns the temporary table that has replaced the derived table with these `blocks`, if it
    /// has the same column names.
    fn replacement_table<'r>(
        &self,
        blocks: &[usize],
        replaced: &'r [(&Query, String)],
    ) -> Option<&'r str> {
        let lexed = self.request.lexed;
        let &[block] = blocks else {
            return None;
        };
        let span = self.names.blocks[block].query?.span;
        let (_, table) = replaced.iter().find(|(query, _)| query.span == span)?;

        // A column list after the alias renames the columns. A common table, which follows `AS (`,
        // may have such a list as well.
        let has_own_names = span.from >= 2
            && !lexed.token_is(span.from - 2, "AS")
            && !(2..4).any(|ahead| lexed.token_is(span.to + ahead, "("));
        has_own_names.then_some(table.as_str())
    }

    /// Returns the definition of a table that must be copied, which may be one of the session's
    /// temporary tables. Returns `None` for a table of another database, which the query reads in
    /// place.
    fn table_to_copy<'t>(
        &'t self,
        name: TableName,
        location: TableLocation,
        definition: Option<&'t Table>,
    ) -> Result<Option<&'t Table>, Rejection> {
        let lexed = self.request.lexed;
        let is_in_other_database = self.names.is_in_other_database(name);
        let temporary = self
            .request
            .context
            .temporary
            .as_ref()
            .filter(|_| !is_in_other_database);
        let definition =
            definition.or_else(|| temporary?.table("", &lexed.unquoted_name(name.name)));

        if definition.is_none() && (location != TableLocation::Unknown || !is_in_other_database) {
            let text = format!(
                "Table '{}.{}' doesn't exist",
                self.request.database,
                lexed.unquoted_name(name.name)
            );
            return Err(Rejection::new(1146, b"42S02", text, ""));
        }
        Ok(definition)
    }

    /// Returns the edits that remove the database from references such as `db.t.column`. The
    /// temporary tables have aliases, which cannot be qualified with a database.
    fn qualifier_edits(&self, loaded_tables: &HashMap<usize, (String, Selectivity)>) -> Vec<Edit> {
        let names = &self.names;
        let lexed = self.request.lexed;
        let mut edits = Vec::new();
        for mention in &names.mentions {
            let is_copied = loaded_tables.contains_key(&mention.member)
                || self.request.catalog_view(mention.name).is_some();
            let is_reference = matches!(names.members[mention.member].kind, MemberKind::Table { name, .. } if name.name != mention.name.name);
            if let Some(database) = mention.name.database.filter(|_| is_copied && is_reference) {
                edits.push(Edit::replace(
                    lexed.byte_range(database, mention.name.name),
                    "",
                ));
            }
        }
        edits
    }

    /// Selects the waiting table that probably has the fewest needed rows. Returns its index in
    /// `pending`, its selectivity, and the join keys of a loaded table that reduce its rows.
    fn next_table(
        &self,
        pending: &[(usize, &Table)],
        filters: &Filters<'_>,
        pages: &HashMap<usize, Page>,
        loaded: &HashMap<usize, (String, Selectivity)>,
    ) -> Option<(usize, Selectivity, Option<JoinKeys>)> {
        let candidate = |(index, &(member, _)): (usize, &(usize, &Table))| {
            let own_selectivity =
                self.own_selectivity(member, filters, pages.contains_key(&member));

            // Of the loaded tables that this one is joined to, the most selective supplies the
            // keys.
            let edges = filters.edges.iter().filter(|edge| edge.reduces);
            let joined = edges
                .clone()
                .filter(|edge| edge.own.0 == member)
                .filter_map(|edge| Some((edge, loaded.get(&edge.other.0)?)));
            let joined = joined.max_by_key(|(_, (_, selectivity))| *selectivity);

            let keys = joined.map(|(edge, (table, _))| {
                let column = quote_identifier(&edge.other.1);
                JoinKeys {
                    column: quote_identifier(&edge.own.1),
                    query: format!(
                        "SELECT DISTINCT {column} FROM {table} WHERE {column} IS NOT NULL"
                    ),
                }
            });

            // The nullable side of an outer join waits for the other side, whose keys reduce it.
            let is_waiting = |member: usize| pending.iter().any(|(other, _)| *other == member);
            let reduces = |own: usize, other: usize| {
                edges
                    .clone()
                    .any(|edge| (edge.own.0, edge.other.0) == (own, other))
            };
            let is_dependent = edges.clone().any(|edge| {
                edge.own.0 == member && is_waiting(edge.other.0) && !reduces(edge.other.0, member)
            });

            (
                index,
                joined.map_or(own_selectivity, |(_, (_, other))| {
                    own_selectivity.max(*other)
                }),
                keys,
                is_dependent,
            )
        };

        // Prefer an independent table, then a selective one, then one with keys, and then the
        // first.
        let candidates = pending.iter().enumerate().map(candidate);
        let best = candidates.max_by_key(|(index, selectivity, keys, is_dependent)| {
            (!is_dependent, *selectivity, keys.is_some(), Reverse(*index))
        });
        best.map(|(index, selectivity, keys, _)| (index, selectivity, keys))
    }

    /// Estimates the selectivity of a member from its own conditions and its page, without joins.
    fn own_selectivity(&self, member: usize, filters: &Filters<'_>, has_page: bool) -> Selectivity {
        let conditions = filters
            .conditions
            .iter()
            .filter(|(owner, _)| *owner == member);
        let selectivities = conditions.map(|(_, condition)| match condition.kind {
            ExpressionKind::Compare(Comparison::Equal, _) | ExpressionKind::In(_) => {
                Selectivity::Equality
            }
            _ => Selectivity::Range,
        });

        let is_sharded = matches!(
            self.names.members[member].kind,
            MemberKind::Table { location, .. } if location.is_sharded()
        );
        let page = has_page.then_some(Selectivity::Page);
        selectivities.chain(page).max().unwrap_or(if is_sharded {
            Selectivity::All
        } else {
            Selectivity::Unsharded
        })
    }

    /// Returns the columns of a member that the query may read.
    /// This overestimates: a column counts if its name appears anywhere in the statement.
    fn needed_columns<'t>(&self, member: usize, table: &'t Table) -> Vec<&'t Column> {
        let lexed = self.request.lexed;
        let from_member = &self.names.members[member];
        let identifiers = (0..lexed.tokens.len()).filter(|&index| lexed.is_identifier(index));
        let words: HashSet<String> = identifiers
            .map(|index| lexed.unquoted_name(index).to_lowercase())
            .collect();

        // A `*` needs all columns, except directly inside EXISTS, which ignores the select list.
        let block = &self.names.blocks[from_member.block];
        // The two tokens before the query are `EXISTS (`.
        let is_in_exists = block.query.is_some_and(|query| {
            query.span.from >= 2
                && lexed.token_is(query.span.from - 2, "EXISTS")
                && query.limit.is_none()
        });
        let has_star = block
            .select
            .iter()
            .flat_map(|select| &select.items)
            .any(|item| match item.value {
                ItemValue::All(table) => {
                    !is_in_exists
                        && table.is_none_or(|table| {
                            lexed.unquoted_name(table.name).to_lowercase() == from_member.name
                        })
                }
                ItemValue::Expression(_) => false,
            });

        // A NATURAL join compares columns without naming them.
        let needs_all_columns = has_star || words.contains("natural");
        let is_named = |column: &Column| words.contains(&column.name.to_lowercase());
        let mut needed: Vec<_> = table
            .columns
            .iter()
            .filter(|column| is_named(column) || needs_all_columns && !column.is_invisible)
            .collect();

        // A table needs at least one visible column.
        if needed.iter().all(|column| column.is_invisible) {
            needed.extend(table.columns.iter().find(|column| !column.is_invisible));
        }
        needed
    }

    /// Returns the statement that creates the temporary table `table` for a member on the data
    /// source `source`. It has the `needed` columns, a column for the score of each full-text
    /// search, and indexes on the join columns.
    fn create_statement(
        &self,
        member: usize,
        needed: &[&Column],
        filters: &Filters<'_>,
        source: usize,
        table: &str,
    ) -> RewrittenStatement {
        // Where the schema lacks the exact type of a column, a real table supplies it.
        let template = self
            .table_name(member)
            .filter(|_| needed.iter().any(|column| has_lossy_type(column)))
            .and_then(|name| {
                self.request
                    .stored_tables(name)
                    .find(|(table_source, _)| *table_source == source)
            });
        let explicit_columns = needed
            .iter()
            .filter(|column| template.is_none() || !has_lossy_type(column));

        let is_joined = |column: &&&Column| {
            filters
                .compared
                .contains(&(member, column.name.to_lowercase()))
                || self.is_in_using(&column.name)
        };
        let indexes = needed
            .iter()
            .filter(is_joined)
            .filter_map(|column| index_definition(column))
            .take(INDEXES_MAX);

        let searches = self
            .member_searches(member)
            .map(|search| format!("{} DOUBLE NULL INVISIBLE", search_column_name(search)));
        let definitions: Vec<String> = explicit_columns
            .map(|column| column_definition(column))
            .chain(searches)
            .chain(indexes)
            .collect();

        let mut create = RewrittenStatement::default();
        create.push_sql(format!("CREATE TEMPORARY TABLE {table}"));
        if !definitions.is_empty() {
            create.push_sql(format!(" ({})", definitions.join(", ")));
        }
        if let Some((_, template)) = template {
            let names: Vec<String> = needed
                .iter()
                .map(|column| quote_identifier(&column.name))
                .collect();
            create.push_sql(format!(
                " SELECT {} FROM {} LIMIT 0",
                names.join(", "),
                quote_identifier(&template)
            ));
        }

        create
    }

    /// Returns the source of a member's rows: a query for its `needed` columns and its search
    /// scores, with the conditions that concern only this member.
    fn table_rows(
        &self,
        member: usize,
        needed: &[&Column],
        filters: &Filters<'_>,
        keys: Option<JoinKeys>,
        page: Option<Vec<u8>>,
    ) -> FragmentRows {
        let lexed = self.request.lexed;
        let values: Vec<String> = needed
            .iter()
            .map(|column| copy_expression(column))
            .collect();
        let mut columns: Vec<String> = needed
            .iter()
            .map(|column| quote_identifier(&column.name))
            .collect();

        let mut query = self.request.start_with_hints();
        query.push_sql(format!("SELECT {}", values.join(", ")));
        for search in self.member_searches(member) {
            self.push_search(search, &mut query);
            columns.push(search_column_name(search));
        }

        if let MemberKind::Table {
            name, has_alias, ..
        } = self.names.members[member].kind
        {
            let end = self.alias_end(name, has_alias);
            query.push_sql(" FROM ");
            query.push_sql(&lexed.sql[lexed.byte_range(name.database.unwrap_or(name.name), end)]);
        }

        // `TRUE` lets each further condition be appended with AND, also those for the join keys.
        query.push_sql(" WHERE TRUE");
        for (_, condition) in filters
            .conditions
            .iter()
            .filter(|(owner, _)| *owner == member)
        {
            query.push_sql(" AND (");
            self.request
                .copy_tokens(condition.span, Vec::new(), &mut query);
            query.push_sql(")");
        }

        FragmentRows::Table {
            query,
            keys,
            page,
            columns: columns.join(", "),
            has_timestamps: needed.iter().any(|column| column.is_timestamp()),
        }
    }

    fn table_name(&self, member: usize) -> Option<TableName> {
        match self.names.members[member].kind {
            MemberKind::Table { name, .. } => Some(name),
            MemberKind::Derived { .. } => None,
        }
    }

    /// Returns the bytes of the name or alias that qualifies the columns of a table.
    pub(super) fn alias_range(&self, member: usize) -> Option<Range<usize>> {
        let MemberKind::Table {
            name, has_alias, ..
        } = self.names.members[member].kind
        else {
            return None;
        };
        let end = self.alias_end(name, has_alias);
        Some(self.request.lexed.byte_range(end - 1, end))
    }

    /// Returns the index of the token after a table's name and alias.
    fn alias_end(&self, name: TableName, has_alias: bool) -> usize {
        let has_as = self.request.lexed.token_is(name.name + 1, "AS");
        name.name + 1 + usize::from(has_alias) + usize::from(has_as)
    }

    /// Returns the edit that puts a temporary table in the place of a member, without index hints.
    fn table_edit(&self, member: usize, table: &str) -> Option<Edit> {
        let lexed = self.request.lexed;
        let MemberKind::Table {
            name, has_alias, ..
        } = self.names.members[member].kind
        else {
            return None;
        };

        let alias = self.alias_end(name, has_alias) - 1;
        let mut end = alias + 1;
        while lexed.token_is_any(end, &["USE", "FORCE", "IGNORE"]) {
            end = (end..lexed.tokens.len()).find(|&index| lexed.token_is(index, ")"))? + 1;
        }

        let replacement = vec![
            EditPart::Text(format!(" {table} AS ")),
            EditPart::Copy(lexed.byte_range(alias, alias + 1)),
        ];
        Some(Edit {
            range: lexed.byte_range(name.database.unwrap_or(name.name), end),
            replacement,
        })
    }

    /// Returns the rows to read if a member is a view of `information_schema` with logical names.
    fn catalog_read(&self, member: usize, name: TableName) -> Option<CatalogRead> {
        let request = self.request;
        let view = request.catalog_view(name)?;

        let text = |value: &Expression| match (&value.kind, request.constants().value(value)) {
            (_, Some(Literal::Text(text))) => String::from_utf8(text).ok(),
            (ExpressionKind::Call(call), _)
                if request
                    .lexed
                    .token_is_any(call.name, &["DATABASE", "SCHEMA"]) =>
            {
                Some(request.default_database().to_owned())
            }
            _ => None,
        };

        let values = |column: &str| {
            let limits = self.names.constraints_on(member, &column.to_lowercase());
            limits.into_iter().find_map(|limit| match limit {
                Constraint::Values(values) => values.iter().map(text).collect(),
                _ => None,
            })
        };

        Some(CatalogRead {
            view,
            databases: values(view.schema_column),
            tables: values(view.table_column),
        })
    }
}

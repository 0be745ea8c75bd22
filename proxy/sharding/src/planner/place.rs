//! Selection of a statement's shards, with checks that the result equals that of a single database.
//!
//! That holds if related rows are colocated. Either all required rows are in one data source, or
//! the tables are bound and joined on their shard keys, so that each shard produces a disjoint part
//! of the result.

use std::sync::Arc;

use super::Request;
use crate::Rejection;
use crate::catalog::{View, find_view};
use crate::constant::Constants;
use crate::names::{Member, MemberKind, Names, Role, TableLocation};
use crate::route::Route;
use crate::rules::ShardedTable;
use crate::schema::{Class, Column};
use crate::syntax::TableName;

/// The shards on which a statement runs.
#[derive(Debug)]
pub(super) struct Placement {
    pub parts: Vec<Shard>,
    /// The member whose rows are partitioned across the shards, if there are several.
    pub root: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Shard {
    pub source: usize,
    /// Pairs of a member index and its data node in this shard.
    nodes: Vec<(usize, usize)>,
}

impl Shard {
    /// Returns a member's physical table name in this shard.
    pub(super) fn table(
        &self,
        request: &Request<'_>,
        names: &Names<'_, '_>,
        member: usize,
    ) -> Option<Arc<str>> {
        let (_, node) = self.nodes.iter().find(|(at, _)| *at == member)?;
        let MemberKind::Table {
            place: TableLocation::Sharded(table),
            ..
        } = names.members[member].kind
        else {
            return None;
        };
        Some(request.rules.tables[table].nodes[*node].table.clone())
    }
}

/// A sharded member and the data nodes that may hold its matching rows.
struct Spread<'a> {
    member: usize,
    table: &'a ShardedTable,
    nodes: Vec<usize>,
}

impl Spread<'_> {
    fn source(&self, node: usize) -> usize {
        self.table.nodes[node].source
    }
}

impl<'a> Request<'a> {
    pub(super) fn constants(&self) -> Constants<'a> {
        Constants {
            lexed: self.lexed,
            parameters: self.parameters,
            context: self.context,
        }
    }

    /// Returns the view of `information_schema` with this name, if the proxy must translate it.
    pub(super) fn catalog_view(&self, name: TableName) -> Option<&'static View> {
        let database = self.lexed.name(name.database?);
        let view = find_view(&self.lexed.name(name.name))
            .filter(|_| database.eq_ignore_ascii_case("information_schema"))?;
        (!self.planner.is_transparent || view.name == "SCHEMATA").then_some(view)
    }

    fn source_name(&self, source: usize) -> &str {
        self.rules.sources.get(source).map_or("", |name| name)
    }

    /// Returns the data source for a statement that all could serve. A plain read avoids `preferred`
    /// while that is down. Locks and writes never move, because all sessions must agree on them.
    pub(super) fn available_source(&self, preferred: usize) -> usize {
        let is_available = |source: &usize| self.schema.is_available(self.source_name(*source));
        let is_plain_read = || {
            let has_lock = (0..self.lexed.tokens.len())
                .any(|token| self.lexed.is_any(token, &["UPDATE", "SHARE"]));
            self.lexed.is_any(0, &["SELECT", "SHOW", "DO", "WITH", "("])
                && !has_lock
                && !self.effects.needs_primary()
                && !self.context.locks_reads
        };
        if is_available(&preferred) || !is_plain_read() {
            return preferred;
        }
        (0..self.rules.sources.len())
            .find(is_available)
            .unwrap_or(preferred)
    }

    /// Returns the data source for a table that does not exist yet, or for a server's system table.
    /// The table may also exist in a data source whose schema is missing, which then has priority.
    pub(super) fn unknown_table_source(&self) -> usize {
        let unread = self
            .schema
            .unread
            .as_ref()
            .and_then(|name| self.rules.source(name));
        unread.unwrap_or(self.rules.default_source)
    }

    /// Returns the data source that holds all single tables, or `None` if the statement has none.
    fn home(&self, names: &Names<'_, '_>) -> Result<Option<usize>, Rejection> {
        let mut home: Option<(usize, &str)> = None;
        for member in &names.members {
            let MemberKind::Table { place, .. } = &member.kind else {
                continue;
            };
            let source = match place {
                TableLocation::Single(source) => *source,
                TableLocation::Unknown => self.unknown_table_source(),
                TableLocation::Several => {
                    return Err(Rejection::unsupported(
                        format!("{} is in several data sources", member.name),
                        "Select one in !SINGLE, as ds_0.table, or list the table under !BROADCAST",
                    ));
                }
                TableLocation::Sharded(_) | TableLocation::Broadcast => continue,
            };
            match home {
                Some((other, name)) if other != source => {
                    return Err(Rejection::unsupported(
                        format!(
                            "{name} is in {} and {} is in {}",
                            self.source_name(other),
                            member.name,
                            self.source_name(source)
                        ),
                        "Query them separately, or list the smaller table under !BROADCAST",
                    ));
                }
                _ => home = Some((source, &member.name)),
            }
        }
        Ok(home.map(|(source, _)| source))
    }

    fn spreads(&self, names: &Names<'a, '_>) -> Result<Vec<Spread<'a>>, Rejection> {
        let mut spreads = Vec::new();
        for (member, table) in names.sharded() {
            let table = &self.rules.tables[table];
            let column = |name: &str| -> Option<&'a Column> { names.definition(member, name) };
            let route = Route {
                table,
                hint: self.hint,
                constants: self.constants(),
                column: &column,
            };
            let found = route.nodes(&|column| names.limits(member, column));
            let nodes: Vec<usize> = (0..found.len()).filter(|&at| found[at]).collect();
            if table.needs_key
                && nodes.len() == found.len()
                && nodes.len() > 1
                && !self.hint.allows_all
            {
                return Err(Rejection::unsupported(
                    format!(
                        "{} requires a condition on the shard key (auditStrategy)",
                        table.name
                    ),
                    "Add such a condition, or use the DISABLE_AUDIT_NAMES hint",
                ));
            }
            spreads.push(Spread {
                member,
                table,
                nodes,
            });
        }
        Ok(spreads)
    }

    /// Determines the shards on which a statement runs.
    pub(super) fn place(&self, names: &Names<'a, '_>) -> Result<Placement, Rejection> {
        let is_catalog = |member: &Member<'_>| matches!(member.kind, MemberKind::Table { name, .. } if self.catalog_view(name).is_some());
        if names.members.iter().any(is_catalog) {
            return Err(Rejection::unsupported(
                "information_schema combines all data sources, so only a SELECT without locking can read it",
                "Read it in a separate statement",
            ));
        }
        let home = self.home(names)?;
        let spreads = self.spreads(names)?;
        if spreads.is_empty() {
            let is_broadcast = names.members.iter().any(|member| {
                matches!(
                    member.kind,
                    MemberKind::Table {
                        place: TableLocation::Broadcast,
                        ..
                    }
                )
            });
            let preferred = if is_broadcast {
                0
            } else {
                self.rules.default_source
            };
            let source = home
                .or(self.function_source())
                .unwrap_or_else(|| self.available_source(preferred));
            return Ok(Placement {
                parts: vec![Shard {
                    source,
                    nodes: Vec::new(),
                }],
                root: None,
            });
        }
        if spreads.iter().all(|spread| spread.nodes.len() <= 1) {
            self.together(home, &spreads)
        } else {
            self.divided(names, home, &spreads)
        }
    }

    /// Places a statement whose tables each have at most one data node. All nodes must be in one
    /// data source.
    fn together(
        &self,
        home: Option<usize>,
        spreads: &[Spread<'_>],
    ) -> Result<Placement, Rejection> {
        let known = spreads
            .iter()
            .find_map(|spread| Some((spread, *spread.nodes.first()?)));
        let source = home.or_else(|| known.map(|(spread, node)| spread.source(node)));
        let source = source.unwrap_or_else(|| spreads[0].source(0));
        let mut nodes = Vec::with_capacity(spreads.len());
        for spread in spreads {
            // If no row can match, any node in the data source will do.
            let any = || (0..spread.table.nodes.len()).find(|&node| spread.source(node) == source);
            let node = spread.nodes.first().copied().or_else(any).unwrap_or(0);
            if spread.source(node) != source {
                return Err(Rejection::unsupported(
                    format!(
                        "the rows of {} are in {}, but other rows that the statement needs are in {}",
                        spread.table.name,
                        self.source_name(spread.source(node)),
                        self.source_name(source)
                    ),
                    "Query them separately, or list the smaller table under !BROADCAST",
                ));
            }
            nodes.push((spread.member, node));
        }
        Ok(Placement {
            parts: vec![Shard { source, nodes }],
            root: None,
        })
    }

    /// Places a statement in which one table spans several shards. The rows of all other tables
    /// must be colocated with it.
    fn divided(
        &self,
        names: &Names<'a, '_>,
        mut home: Option<usize>,
        spreads: &[Spread<'_>],
    ) -> Result<Placement, Rejection> {
        if let Some(name) = &names.repeated {
            return Err(Rejection::unsupported(
                format!(
                    "the common table expression {name} is read more than once and spans several shards"
                ),
                "Add a condition on the shard key inside it",
            ));
        }
        let is_root =
            |spread: &&Spread<'_>| spread.nodes.len() > 1 && gives_rows(names, spread.member);
        // The target of an INSERT belongs to no SELECT block.
        let is_target = |spread: &Spread<'_>| {
            let member = &names.members[spread.member];
            member.nullable && names.blocks[member.block].select.is_none() && spread.nodes.len() > 1
        };
        let Some(root) = spreads.iter().find(is_root) else {
            if let Some(target) = spreads.iter().find(|spread| is_target(spread)) {
                return Err(Rejection::unsupported(
                    format!(
                        "cannot determine the shard of {} for the selected rows",
                        target.table.name
                    ),
                    "Select its shard key from a column of a bound table, or insert the rows with VALUES",
                ));
            }
            return Err(Rejection::unsupported(
                "a table that spans several shards appears only in a subquery or on the \
                 nullable side of an outer join",
                "Add a condition on its shard key, or read it in a separate statement",
            ));
        };
        let mut nodes = root.nodes.clone();
        let mut fixed = Vec::new();
        let mut beside = Vec::new();
        for spread in spreads {
            if spread.member == root.member {
                continue;
            }
            if is_beside(names, root, spread) {
                beside.push(spread.member);
                if gives_rows(names, spread.member) {
                    nodes.retain(|node| spread.nodes.contains(node));
                }
                continue;
            }
            let source = spread.nodes.first().map(|&node| spread.source(node));
            match (&spread.nodes[..], home) {
                ([node], None) => {
                    home = source;
                    fixed.push((spread.member, *node));
                }
                ([node], home) if home == source => fixed.push((spread.member, *node)),
                _ => return Err(self.apart(names, root, spread)),
            }
        }
        if nodes.is_empty() {
            nodes.push(root.nodes[0]);
        }
        if let Some(home) = home
            && let Some(away) = nodes.iter().find(|&&node| root.source(node) != home)
        {
            return Err(Rejection::unsupported(
                format!(
                    "{} has rows in {}, but another table of the statement is only in {}",
                    root.table.name,
                    self.source_name(root.source(*away)),
                    self.source_name(home)
                ),
                "List that table under !BROADCAST, or add a condition on the shard key",
            ));
        }
        let shard = |&node: &usize| {
            let same = [root.member].into_iter().chain(beside.iter().copied());
            Shard {
                source: root.source(node),
                nodes: same
                    .map(|member| (member, node))
                    .chain(fixed.iter().copied())
                    .collect(),
            }
        };
        let parts: Vec<Shard> = nodes.iter().map(shard).collect();
        Ok(Placement {
            root: (parts.len() > 1).then_some(root.member),
            parts,
        })
    }

    /// Returns any shard that has all tables of the statement, for querying column metadata.
    pub(super) fn any_shard(&self, names: &Names<'a, '_>, source: Option<usize>) -> Option<Shard> {
        let home = self.home(names).ok()?;
        if home
            .zip(source)
            .is_some_and(|(home, source)| home != source)
        {
            return None;
        }
        let home = home.or(source);
        let mut sources =
            Vec::from_iter(home.map_or(0..self.rules.sources.len(), |home| home..home + 1));
        sources.sort_by_key(|source| !self.schema.is_available(self.source_name(*source)));

        let node = |member: usize, table: usize, source: usize| {
            let nodes = &self.rules.tables[table].nodes;
            Some((member, nodes.iter().position(|node| node.source == source)?))
        };
        let has_functions =
            |source: &usize| self.missing_function(self.source_name(*source)).is_none();
        sources
            .into_iter()
            .filter(has_functions)
            .find_map(|source| {
                let nodes: Option<Vec<_>> = names
                    .sharded()
                    .map(|(member, table)| node(member, table, source))
                    .collect();
                Some(Shard {
                    source,
                    nodes: nodes?,
                })
            })
    }

    fn apart(&self, names: &Names<'_, '_>, root: &Spread<'_>, other: &Spread<'_>) -> Rejection {
        let has_inexact_key = |spread: &Spread<'_>| {
            let keys = spread.table.key_columns().into_iter();
            keys.filter_map(|key| names.definition(spread.member, key))
                .any(|column| {
                    matches!(
                        column.class,
                        Class::Text {
                            is_exact: false,
                            ..
                        }
                    )
                })
        };
        let is_inexact = has_inexact_key(root) || has_inexact_key(other);

        let (one, other) = (root.table, other.table);
        let equal: Vec<String> = one
            .key_columns()
            .iter()
            .zip(other.key_columns())
            .map(|(left, right)| format!("{}.{left} = {}.{right}", one.name, other.name))
            .collect();
        let remedy = match (one.binding == other.binding, equal.is_empty()) {
            (_, true) => "Add conditions on their shard keys".to_owned(),
            (true, _) if is_inexact => format!(
                "Their shard keys are case-insensitive, so a join on {} also needs exactShardingKey on both tables",
                equal.join(" AND ")
            ),
            (true, _) => format!("Join them on {}", equal.join(" AND ")),
            (false, _) => format!(
                "List them under bindingTables and join them on {}",
                equal.join(" AND ")
            ),
        };
        Rejection::unsupported(
            format!(
                "matching rows of {} and {} may be in different shards",
                one.name, other.name
            ),
            remedy,
        )
    }
}

/// Returns whether every result row contains a row of this member, which makes the shards' results
/// disjoint.
fn gives_rows(names: &Names<'_, '_>, member: usize) -> bool {
    let member = &names.members[member];
    if member.nullable {
        return false;
    }
    match names.blocks[member.block].role {
        Role::Top => true,
        Role::Expression => false,
        Role::Derived => (0..names.members.len()).any(|at| match &names.members[at].kind {
            MemberKind::Derived { blocks, .. } => {
                blocks.contains(&member.block) && blocks.len() == 1 && gives_rows(names, at)
            }
            MemberKind::Table { .. } => false,
        }),
    }
}

/// Returns whether a member's rows are colocated with the root rows that they join.
fn is_beside(names: &Names<'_, '_>, root: &Spread<'_>, other: &Spread<'_>) -> bool {
    let (keys, others) = (root.table.key_columns(), other.table.key_columns());
    root.table.binding == other.table.binding
        && !keys.is_empty()
        && keys.len() == others.len()
        && keys.iter().zip(&others).all(|(key, other_key)| {
            let columns = (
                names.definition(root.member, key),
                names.definition(other.member, other_key),
            );
            matches!(columns, (Some(one), Some(two)) if has_same_keys(root.table, one, two))
                && names.is_linked((root.member, key), (other.member, other_key))
        })
}

/// Returns whether equal values in two columns map to the same shard. For example, -1 has different
/// Java hash codes as an int and as a long.
fn has_same_keys(table: &ShardedTable, one: &Column, other: &Column) -> bool {
    let is_whole = |class: &Class| matches!(class, Class::Integer { .. } | Class::Decimal(0));
    match (&one.class, &other.class) {
        (one, other) if !one.is_exact() || !other.is_exact() => false,
        (
            Class::Text {
                is_unpadded: one, ..
            },
            Class::Text {
                is_unpadded: other, ..
            },
        ) => one == other,
        (one, other) => one == other || is_whole(one) && is_whole(other) && !table.is_hashed(),
    }
}

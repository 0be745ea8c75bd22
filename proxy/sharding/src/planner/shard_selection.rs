//! Selection of a statement's shards, with checks that the result equals that of a single database.
//!
//! That holds if related rows are colocated. Either all required rows are in one data source, or
//! the tables are bound and joined on their shard keys, so that each shard produces a disjoint part
//! of the result.

use std::sync::Arc;

use super::PlanRequest;
use crate::Rejection;
use crate::catalog::{View, find_view};
use crate::constant::Constants;
use crate::names::{BlockRole, FromMember, MemberKind, NameResolver, TableLocation};
use crate::route::TableRouter;
use crate::rules::ShardedTable;
use crate::schema::{Column, TypeClass};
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
    pub(super) fn physical_table(
        &self,
        request: &PlanRequest<'_>,
        names: &NameResolver<'_, '_>,
        member: usize,
    ) -> Option<Arc<str>> {
        let (_, node) = self.nodes.iter().find(|(owner, _)| *owner == member)?;
        let MemberKind::Table {
            location: TableLocation::Sharded(table),
            ..
        } = names.members[member].kind
        else {
            return None;
        };

        Some(request.rules.tables[table].nodes[*node].table.clone())
    }
}

/// A sharded member and the data nodes that may hold its matching rows.
struct MemberNodes<'a> {
    member: usize,
    table: &'a ShardedTable,
    nodes: Vec<usize>,
}

impl MemberNodes<'_> {
    fn source(&self, node: usize) -> usize {
        self.table.nodes[node].source
    }
}

impl<'a> PlanRequest<'a> {
    pub(super) fn constants(&self) -> Constants<'a> {
        Constants {
            lexed: self.lexed,
            parameters: self.parameters,
            context: self.context,
        }
    }

    /// Returns the view of `information_schema` with this name, if the proxy must translate it.
    pub(super) fn catalog_view(&self, name: TableName) -> Option<&'static View> {
        let database = self.lexed.unquoted_name(name.database?);
        let view = find_view(&self.lexed.unquoted_name(name.name))
            .filter(|_| database.eq_ignore_ascii_case("information_schema"))?;
        (!self.planner.is_transparent || view.name == "SCHEMATA").then_some(view)
    }

    fn source_name(&self, source: usize) -> &str {
        self.rules.sources.get(source).map_or("", |name| name)
    }

    /// Returns the data source for a statement that all could serve. A plain read avoids
    /// `preferred` while that is down. Locks and writes never move, because all sessions must agree
    /// on them.
    pub(super) fn available_source(&self, preferred: usize) -> usize {
        let is_available = |source: &usize| self.schema.is_available(self.source_name(*source));
        let is_plain_read = || {
            let has_lock = (0..self.lexed.tokens.len())
                .any(|token| self.lexed.token_is_any(token, &["UPDATE", "SHARE"]));
            self.lexed
                .token_is_any(0, &["SELECT", "SHOW", "DO", "WITH", "("])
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
            .and_then(|name| self.rules.source_index(name));
        unread.unwrap_or(self.rules.default_source)
    }

    /// Returns the data source that holds all single tables, or `None` if the statement has none.
    fn single_tables_source(
        &self,
        names: &NameResolver<'_, '_>,
    ) -> Result<Option<usize>, Rejection> {
        let mut fixed_source: Option<(usize, &str)> = None;
        for member in &names.members {
            let MemberKind::Table { location, .. } = &member.kind else {
                continue;
            };

            let source = match location {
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

            match fixed_source {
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
                _ => fixed_source = Some((source, &member.name)),
            }
        }

        Ok(fixed_source.map(|(source, _)| source))
    }

    /// Returns the data nodes that can have matching rows, for each sharded table of a statement.
    fn route_members(
        &self,
        names: &NameResolver<'a, '_>,
    ) -> Result<Vec<MemberNodes<'a>>, Rejection> {
        let mut routed = Vec::new();
        for (member, table) in names.sharded_members() {
            let table = &self.rules.tables[table];
            let column =
                |name: &str| -> Option<&'a Column> { names.member_column_definition(member, name) };
            let router = TableRouter {
                table,
                hint: self.hint,
                constants: self.constants(),
                column: &column,
            };

            let selected = router.matching_nodes(&|column| names.constraints_on(member, column));
            let nodes: Vec<usize> = (0..selected.len())
                .filter(|&index| selected[index])
                .collect();

            // The auditor forbids a statement that reads all shards.
            if table.needs_key
                && nodes.len() == selected.len()
                && nodes.len() > 1
                && !self.hint.skips_auditors
            {
                return Err(Rejection::unsupported(
                    format!(
                        "{} requires a condition on the shard key (auditStrategy)",
                        table.name
                    ),
                    "Add such a condition, or use the DISABLE_AUDIT_NAMES hint",
                ));
            }

            routed.push(MemberNodes {
                member,
                table,
                nodes,
            });
        }

        Ok(routed)
    }

    /// Determines the shards on which a statement runs.
    pub(super) fn select_shards(
        &self,
        names: &NameResolver<'a, '_>,
    ) -> Result<Placement, Rejection> {
        let is_catalog = |member: &FromMember<'_>| matches!(member.kind, MemberKind::Table { name, .. } if self.catalog_view(name).is_some());
        if names.members.iter().any(is_catalog) {
            return Err(Rejection::unsupported(
                "information_schema combines all data sources, so only a SELECT without locking can read it",
                "Read it in a separate statement",
            ));
        }

        let fixed_source = self.single_tables_source(names)?;
        let routed = self.route_members(names)?;

        // Without sharded tables, one data source serves the statement. Broadcast tables are
        // preferably read from the first.
        if routed.is_empty() {
            let is_broadcast = names.members.iter().any(|member| {
                matches!(
                    member.kind,
                    MemberKind::Table {
                        location: TableLocation::Broadcast,
                        ..
                    }
                )
            });
            let preferred = if is_broadcast {
                0
            } else {
                self.rules.default_source
            };
            let source = fixed_source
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

        if routed
            .iter()
            .all(|member_nodes| member_nodes.nodes.len() <= 1)
        {
            self.place_in_one_source(fixed_source, &routed)
        } else {
            self.place_across_shards(names, fixed_source, &routed)
        }
    }

    /// Places a statement whose tables each have at most one data node. All nodes must be in one
    /// data source.
    fn place_in_one_source(
        &self,
        fixed_source: Option<usize>,
        routed: &[MemberNodes<'_>],
    ) -> Result<Placement, Rejection> {
        let first_node = routed
            .iter()
            .find_map(|member_nodes| Some((member_nodes, *member_nodes.nodes.first()?)));
        let source = fixed_source
            .or_else(|| first_node.map(|(member_nodes, node)| member_nodes.source(node)));
        let source = source.unwrap_or_else(|| routed[0].source(0));

        let mut nodes = Vec::with_capacity(routed.len());
        for member_nodes in routed {
            // If no row can match, any node in the data source will do.
            let any_node = || {
                (0..member_nodes.table.nodes.len())
                    .find(|&node| member_nodes.source(node) == source)
            };
            let node = member_nodes
                .nodes
                .first()
                .copied()
                .or_else(any_node)
                .unwrap_or(0);
            if member_nodes.source(node) != source {
                return Err(Rejection::unsupported(
                    format!(
                        "the rows of {} are in {}, but other rows that the statement needs are in {}",
                        member_nodes.table.name,
                        self.source_name(member_nodes.source(node)),
                        self.source_name(source)
                    ),
                    "Query them separately, or list the smaller table under !BROADCAST",
                ));
            }
            nodes.push((member_nodes.member, node));
        }

        Ok(Placement {
            parts: vec![Shard { source, nodes }],
            root: None,
        })
    }

    /// Places a statement in which one table spans several shards. The rows of all other tables
    /// must be colocated with it.
    fn place_across_shards(
        &self,
        names: &NameResolver<'a, '_>,
        mut fixed_source: Option<usize>,
        routed: &[MemberNodes<'_>],
    ) -> Result<Placement, Rejection> {
        if let Some(name) = &names.repeated_common_table {
            return Err(Rejection::unsupported(
                format!(
                    "the common table expression {name} is read more than once and spans several shards"
                ),
                "Add a condition on the shard key inside it",
            ));
        }

        // The root is the table that divides the statement: each result row has one of its rows.
        let is_root = |member_nodes: &&MemberNodes<'_>| {
            member_nodes.nodes.len() > 1 && is_in_every_result_row(names, member_nodes.member)
        };

        let Some(root) = routed.iter().find(is_root) else {
            return Err(missing_root_error(names, routed));
        };

        // Every other table either follows the root from shard to shard, or has a single node. All
        // such fixed nodes must be in one data source.
        let mut root_nodes = root.nodes.clone();
        let mut fixed_nodes = Vec::new();
        let mut colocated_members = Vec::new();
        for member_nodes in routed {
            if member_nodes.member == root.member {
                continue;
            }
            if is_colocated(names, root, member_nodes) {
                colocated_members.push(member_nodes.member);
                // If every result row needs a row of this table too, only the shards of both can
                // match.
                if is_in_every_result_row(names, member_nodes.member) {
                    root_nodes.retain(|node| member_nodes.nodes.contains(node));
                }
                continue;
            }

            let source = member_nodes
                .nodes
                .first()
                .map(|&node| member_nodes.source(node));
            match (&member_nodes.nodes[..], fixed_source) {
                ([node], None) => {
                    fixed_source = source;
                    fixed_nodes.push((member_nodes.member, *node));
                }
                ([node], fixed_source) if fixed_source == source => {
                    fixed_nodes.push((member_nodes.member, *node))
                }
                _ => return Err(self.not_colocated_error(names, root, member_nodes)),
            }
        }

        // If no row can match, one shard must still produce the empty result.
        if root_nodes.is_empty() {
            root_nodes.push(root.nodes[0]);
        }

        if let Some(fixed_source) = fixed_source
            && let Some(other_node) = root_nodes
                .iter()
                .find(|&&node| root.source(node) != fixed_source)
        {
            return Err(Rejection::unsupported(
                format!(
                    "{} has rows in {}, but another table of the statement is only in {}",
                    root.table.name,
                    self.source_name(root.source(*other_node)),
                    self.source_name(fixed_source)
                ),
                "List that table under !BROADCAST, or add a condition on the shard key",
            ));
        }

        let shard = |&node: &usize| {
            let members = [root.member]
                .into_iter()
                .chain(colocated_members.iter().copied());
            Shard {
                source: root.source(node),
                nodes: members
                    .map(|member| (member, node))
                    .chain(fixed_nodes.iter().copied())
                    .collect(),
            }
        };
        let parts: Vec<Shard> = root_nodes.iter().map(shard).collect();
        Ok(Placement {
            root: (parts.len() > 1).then_some(root.member),
            parts,
        })
    }

    /// Returns any shard that has all tables of the statement, for querying column metadata.
    /// If `source` is given, the shard must be in that data source.
    pub(super) fn any_shard(
        &self,
        names: &NameResolver<'a, '_>,
        source: Option<usize>,
    ) -> Option<Shard> {
        let fixed_source = self.single_tables_source(names).ok()?;
        if fixed_source
            .zip(source)
            .is_some_and(|(fixed_source, source)| fixed_source != source)
        {
            return None;
        }

        // Try the permitted data sources, the available ones first.
        let fixed_source = fixed_source.or(source);
        let mut sources = Vec::from_iter(
            fixed_source.map_or(0..self.rules.sources.len(), |fixed_source| {
                fixed_source..fixed_source + 1
            }),
        );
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
                    .sharded_members()
                    .map(|(member, table)| node(member, table, source))
                    .collect();
                Some(Shard {
                    source,
                    nodes: nodes?,
                })
            })
    }

    /// Returns the rejection for a join of two tables whose matching rows may be in different
    /// shards. Its remedy names the join condition or the setting that is missing.
    fn not_colocated_error(
        &self,
        names: &NameResolver<'_, '_>,
        root: &MemberNodes<'_>,
        other: &MemberNodes<'_>,
    ) -> Rejection {
        let has_inexact_key = |member_nodes: &MemberNodes<'_>| {
            let keys = member_nodes.table.key_columns().into_iter();
            keys.filter_map(|key| names.member_column_definition(member_nodes.member, key))
                .any(|column| {
                    matches!(
                        column.class,
                        TypeClass::Text {
                            is_exact: false,
                            ..
                        }
                    )
                })
        };
        let is_inexact = has_inexact_key(root) || has_inexact_key(other);

        let first = root.table;
        let other = other.table;
        let equalities: Vec<String> = first
            .key_columns()
            .iter()
            .zip(other.key_columns())
            .map(|(left, right)| format!("{}.{left} = {}.{right}", first.name, other.name))
            .collect();

        let remedy = match (first.binding == other.binding, equalities.is_empty()) {
            (_, true) => "Add conditions on their shard keys".to_owned(),
            (true, _) if is_inexact => format!(
                "Their shard keys are case-insensitive, so a join on {} also needs exactShardingKey on both tables",
                equalities.join(" AND ")
            ),
            (true, _) => format!("Join them on {}", equalities.join(" AND ")),
            (false, _) => format!(
                "List them under bindingTables and join them on {}",
                equalities.join(" AND ")
            ),
        };

        Rejection::unsupported(
            format!(
                "matching rows of {} and {} may be in different shards",
                first.name, other.name
            ),
            remedy,
        )
    }
}

/// Explains why no table of a statement across shards can be its root.
fn missing_root_error(names: &NameResolver<'_, '_>, routed: &[MemberNodes<'_>]) -> Rejection {
    // The target of an INSERT belongs to no SELECT block.
    let is_target = |member_nodes: &MemberNodes<'_>| {
        let member = &names.members[member_nodes.member];
        member.nullable
            && names.blocks[member.block].select.is_none()
            && member_nodes.nodes.len() > 1
    };

    match routed.iter().find(|member_nodes| is_target(member_nodes)) {
        Some(target) => Rejection::unsupported(
            format!(
                "cannot determine the shard of {} for the selected rows",
                target.table.name
            ),
            "Select its shard key from a column of a bound table, or insert the rows with VALUES",
        ),
        None => Rejection::unsupported(
            "a table that spans several shards appears only in a subquery or on the \
             nullable side of an outer join",
            "Add a condition on its shard key, or read it in a separate statement",
        ),
    }
}

/// Returns whether every result row contains a row of this member, which makes the shards' results
/// disjoint.
fn is_in_every_result_row(names: &NameResolver<'_, '_>, member: usize) -> bool {
    let member = &names.members[member];
    if member.nullable {
        return false;
    }

    match names.blocks[member.block].role {
        BlockRole::Top => true,
        BlockRole::Expression => false,
        BlockRole::Derived => {
            (0..names.members.len()).any(|index| match &names.members[index].kind {
                MemberKind::Derived { blocks, .. } => {
                    blocks.contains(&member.block)
                        && blocks.len() == 1
                        && is_in_every_result_row(names, index)
                }
                MemberKind::Table { .. } => false,
            })
        }
    }
}

/// Returns whether a member's rows are colocated with the root rows that they join.
fn is_colocated(
    names: &NameResolver<'_, '_>,
    root: &MemberNodes<'_>,
    other: &MemberNodes<'_>,
) -> bool {
    let are_alike = |key: &str, other_key: &str| {
        let columns = (
            names.member_column_definition(root.member, key),
            names.member_column_definition(other.member, other_key),
        );
        matches!(columns, (Some(first), Some(second)) if routes_equal_values_alike(root.table, first, second))
    };
    let are_joined = |key: &str, other_key: &str| {
        are_alike(key, other_key) && names.is_linked((root.member, key), (other.member, other_key))
    };

    let keys = root.table.key_columns();
    let others = other.table.key_columns();
    if root.table.binding != other.table.binding || keys.is_empty() || keys.len() != others.len() {
        return false;
    }
    if keys
        .iter()
        .zip(&others)
        .all(|(key, other_key)| are_joined(key, other_key))
    {
        return true;
    }

    // Equivalent alternative keys yield the same value for the only shard key of both tables.
    root.table.alternative_keys.iter().any(|key| {
        other.table.alternative_keys.iter().any(|other_key| {
            key.is_equivalent(other_key)
                && are_joined(&key.column, &other_key.column)
                && are_alike(keys[0], others[0])
        })
    })
}

/// Returns whether equal values in two columns map to the same shard. For example, -1 has different
/// Java hash codes as an int and as a long.
fn routes_equal_values_alike(table: &ShardedTable, first: &Column, other: &Column) -> bool {
    let is_integer =
        |class: &TypeClass| matches!(class, TypeClass::Integer { .. } | TypeClass::Decimal(0));
    match (&first.class, &other.class) {
        (first, other) if !first.is_exact() || !other.is_exact() => false,
        (
            TypeClass::Text {
                is_unpadded: first, ..
            },
            TypeClass::Text {
                is_unpadded: other, ..
            },
        ) => first == other,
        (first, other) => {
            first == other || is_integer(first) && is_integer(other) && !table.is_hashed()
        }
    }
}

//! Single pass over a statement that resolves table names and collects the conditions on columns.

use super::conditions::ConditionScope;
use super::{
    BlockRole, CommonTable, CommonTableRead, EqualityLink, FromMember, MemberKind, NameResolver,
    QueryBlock, SharedColumn, TableLocation, TableMention,
};
use crate::syntax::{
    Expression, ExpressionKind, ItemValue, Join, JoinKind, OrderItem, Query, QueryBody, Select,
    SelectItem, Span, TableName, TableSource,
};

impl<'s> NameResolver<'s, '_> {
    /// Analyses a query and returns the blocks of its SELECTs.
    pub(crate) fn analyze_query(
        &mut self,
        query: &'s Query,
        parent: Option<usize>,
        role: BlockRole,
    ) -> Vec<usize> {
        if let Some(trace) = &mut self.trace {
            trace.queries.push((query, role));
        }

        // The tables of a WITH clause are in scope until the end of this query.
        let outer_common_count = self.common_tables.len();
        for common_table in &query.with {
            let name = self.lexed.unquoted_name(common_table.name).to_lowercase();
            let span = Span {
                from: common_table.name,
                to: common_table.query.span.to + 1,
            };

            // A recursive table must be in scope while its own query is analysed.
            if common_table.recursive {
                self.common_tables.push(CommonTable {
                    name: name.clone(),
                    span,
                    is_recursive: true,
                    blocks: Vec::new(),
                    columns: vec![None],
                    is_read: false,
                });
            }

            let blocks = self.analyze_query(&common_table.query, parent, BlockRole::Derived);
            let columns = if common_table.columns.is_empty() {
                self.output_columns(&blocks)
            } else {
                common_table
                    .columns
                    .iter()
                    .map(|&index| Some(self.lexed.unquoted_name(index).to_lowercase()))
                    .collect()
            };
            self.common_tables.push(CommonTable {
                name,
                span,
                is_recursive: common_table.recursive,
                blocks,
                columns,
                is_read: false,
            });
        }

        // Each operand of a set operation, such as UNION, has blocks of its own.
        let bodies = std::iter::once(&query.first)
            .chain(query.further_operands.iter().map(|(_, body)| body));
        let mut blocks = Vec::new();
        for body in bodies {
            match body {
                QueryBody::Select(select) => {
                    blocks.push(self.analyze_select(select, query, parent, role))
                }
                QueryBody::Query(query) => blocks.extend(self.analyze_query(query, parent, role)),
            }
        }

        if let Some(&first) = blocks.first() {
            self.subqueries.insert(query.span.from, first);
            self.analyze_order(&query.order, first);
            for table in &query.locked {
                self.record_qualifier(table.database, table.name, first);
            }
        }

        self.common_tables.truncate(outer_common_count);
        blocks
    }

    fn analyze_order(&mut self, order: &'s [OrderItem], block: usize) {
        for item in order {
            self.analyze_expression(&item.value, block);
        }
    }

    fn analyze_select(
        &mut self,
        select: &'s Select,
        query: &'s Query,
        parent: Option<usize>,
        role: BlockRole,
    ) -> usize {
        let block = self.add_block(parent, role);
        self.blocks[block].select = Some(select);
        self.blocks[block].query = Some(query);

        if let Some(source) = &select.from {
            self.analyze_source(source, block, false);
        }
        for item in &select.items {
            match &item.value {
                ItemValue::All(Some(name)) => {
                    self.record_qualifier(name.database, name.name, block)
                }
                ItemValue::All(None) => {}
                ItemValue::Expression(value) => self.analyze_expression(value, block),
            }
        }

        self.analyze_where(select.condition.as_ref(), block);
        self.analyze_order(&select.group, block);
        for value in select.having.iter().chain(&select.window_values) {
            self.analyze_expression(value, block);
        }

        block
    }

    pub(crate) fn add_block(&mut self, parent: Option<usize>, role: BlockRole) -> usize {
        self.blocks.push(QueryBlock {
            parent,
            role,
            select: None,
            query: None,
        });
        self.blocks.len() - 1
    }

    /// Analyses a WHERE clause.
    pub(crate) fn analyze_where(&mut self, condition: Option<&'s Expression>, block: usize) {
        if let Some(condition) = condition {
            self.analyze_filter(condition, block, ConditionScope::All);
        }
    }

    fn analyze_filter(&mut self, condition: &'s Expression, block: usize, scope: ConditionScope) {
        self.analyze_expression(condition, block);
        self.record_boolean_use(condition);
        self.record_constraints(condition, block, scope);
        if let Some(trace) = &mut self.trace {
            trace.conditions.push((block, condition, scope));
        }
    }

    /// Returns the column names of a derived table.
    fn output_columns(&self, blocks: &[usize]) -> Vec<Option<String>> {
        let Some(select) = blocks.first().and_then(|&block| self.blocks[block].select) else {
            return vec![None];
        };
        let name = |item: &SelectItem| {
            let index = item
                .alias
                .or_else(|| item.column().map(|column| column.name));
            index.map(|index| self.lexed.unquoted_name(index).to_lowercase())
        };
        select.items.iter().map(name).collect()
    }

    /// Analyses the tables of a FROM clause, and adds them as members of `block`. `nullable` is
    /// true on the side of an outer join that can be NULL.
    pub(crate) fn analyze_source(&mut self, source: &'s TableSource, block: usize, nullable: bool) {
        match source {
            TableSource::Nothing => {}
            TableSource::Table { name, alias } => {
                self.add_table_member(*name, *alias, block, nullable)
            }

            TableSource::JsonTable { document, alias } => {
                self.analyze_expression(document, block);
                let name = alias.map(|index| self.lexed.unquoted_name(index).to_lowercase());
                self.add_derived_member(
                    name.unwrap_or_default(),
                    Vec::new(),
                    vec![None],
                    block,
                    nullable,
                    false,
                );
            }

            TableSource::Derived {
                query,
                alias,
                columns,
                is_lateral,
            } => {
                // Only a LATERAL table can refer to other tables of the same FROM clause. It is
                // evaluated for each of their rows, like a subquery in an expression.
                let blocks = if *is_lateral {
                    self.analyze_query(query, Some(block), BlockRole::Expression)
                } else {
                    self.analyze_query(query, self.blocks[block].parent, BlockRole::Derived)
                };
                let names = if columns.is_empty() {
                    self.output_columns(&blocks)
                } else {
                    columns
                        .iter()
                        .map(|&index| Some(self.lexed.unquoted_name(index).to_lowercase()))
                        .collect()
                };
                let name = alias.map(|index| self.lexed.unquoted_name(index).to_lowercase());
                self.add_derived_member(
                    name.unwrap_or_default(),
                    blocks,
                    names,
                    block,
                    nullable,
                    !is_lateral,
                );
            }

            TableSource::Join(join) => self.analyze_join(join, block, nullable),
        }
    }

    /// Analyses both sides of a join and its conditions.
    fn analyze_join(&mut self, join: &'s Join, block: usize, nullable: bool) {
        let (is_left_nullable, is_right_nullable) = match join.kind {
            JoinKind::Inner => (nullable, nullable),
            JoinKind::Left => (nullable, true),
            JoinKind::Right => (true, nullable),
        };

        // The left side adds the members `first..middle`, and the right side `middle..last`.
        let first = self.members.len();
        self.analyze_source(&join.left, block, is_left_nullable);
        let middle = self.members.len();
        self.analyze_source(&join.right, block, is_right_nullable);
        let last = self.members.len();

        // The conditions of an outer join restrict only the rows of its nullable side.
        let scope = match join.kind {
            JoinKind::Inner if nullable => ConditionScope::Matched(first, last),
            JoinKind::Inner => ConditionScope::All,
            JoinKind::Left => ConditionScope::Matched(middle, last),
            JoinKind::Right => ConditionScope::Matched(first, middle),
        };
        if let Some(on) = &join.on {
            self.analyze_filter(on, block, scope);
        }

        let shared_columns = if join.natural {
            self.natural_join_columns(first, middle, last)
        } else {
            join.using
                .iter()
                .map(|&index| self.lexed.unquoted_name(index).to_lowercase())
                .collect()
        };
        for name in shared_columns {
            self.link_shared_column(name, [first, middle, last], block, scope);
        }
    }

    /// Records the equality that USING or NATURAL implies for the column `name` of the members
    /// `first..middle` and `middle..last`.
    fn link_shared_column(
        &mut self,
        name: String,
        [first, middle, last]: [usize; 3],
        block: usize,
        scope: ConditionScope,
    ) {
        let find_in = |names: &Self, from: usize, to: usize| {
            (from..to).find(|&member| {
                names.members[member].block == block
                    && names.has_column(member, &name) != Some(false)
            })
        };
        let Some((left, right)) = find_in(self, first, middle).zip(find_in(self, middle, last))
        else {
            return;
        };
        self.link_columns((left, &name), (right, &name), scope);

        // After an earlier RIGHT JOIN, the name may denote another member's column.
        let is_certain = |member: usize, end: usize| {
            !self.members[member].nullable || find_in(self, member + 1, end).is_none()
        };
        if is_certain(left, middle)
            && is_certain(right, last)
            && let Some(trace) = &mut self.trace
        {
            trace.shared_columns.push(SharedColumn {
                name,
                members: [left, right],
                scope,
            });
        }
    }

    /// Returns the columns common to both sides of a NATURAL JOIN.
    fn natural_join_columns(&self, first: usize, middle: usize, last: usize) -> Vec<String> {
        let columns = |member: usize| match &self.members[member].kind {
            MemberKind::Table {
                columns: Some(table),
                ..
            } => table
                .columns
                .iter()
                .map(|column| column.name.to_lowercase())
                .collect(),
            _ => Vec::new(),
        };

        let left: Vec<String> = (first..middle).flat_map(columns).collect();
        let mut shared: Vec<String> = (middle..last).flat_map(columns).collect();
        shared.retain(|name| left.contains(name));
        shared
    }

    /// Adds a named table to a block: the innermost common table of that name, or else a real
    /// table.
    fn add_table_member(
        &mut self,
        name: TableName,
        alias: Option<usize>,
        block: usize,
        nullable: bool,
    ) {
        let table_name = self.lexed.unquoted_name(name.name).to_lowercase();
        let alias_name = alias.map(|index| self.lexed.unquoted_name(index).to_lowercase());

        let mut common_tables = self.common_tables.iter_mut().rev();
        if let Some(common) =
            common_tables.find(|common| name.database.is_none() && common.name == table_name)
        {
            if std::mem::replace(&mut common.is_read, true) {
                self.repeated_common_table = Some(table_name.clone());
            }
            if let Some(trace) = &mut self.trace {
                trace.common_reads.push(CommonTableRead {
                    at: name.name,
                    has_alias: alias.is_some(),
                    definition: common.span,
                    is_recursive: common.is_recursive,
                });
            }

            let CommonTable {
                blocks, columns, ..
            } = common.clone();
            let name = alias_name.unwrap_or(table_name);
            return self.add_derived_member(name, blocks, columns, block, nullable, false);
        }

        let (location, columns) = self.table_location(name);
        self.mentions.push(TableMention {
            name,
            member: self.members.len(),
        });
        self.members.push(FromMember {
            block,
            name: alias_name.unwrap_or(table_name),
            kind: MemberKind::Table {
                location,
                columns,
                has_alias: alias.is_some(),
                name,
            },
            nullable,
        });
    }

    /// Adds a derived table to `block`, and links its columns to those of the tables that it
    /// selects from, so that a constraint on one side can route the other.
    ///
    /// `blocks` are the SELECTs of its query. `is_only_reader` is true if no other part of the
    /// statement reads its rows.
    fn add_derived_member(
        &mut self,
        name: String,
        blocks: Vec<usize>,
        columns: Vec<Option<String>>,
        block: usize,
        nullable: bool,
        is_only_reader: bool,
    ) {
        let member = self.members.len();
        self.members.push(FromMember {
            block,
            name,
            kind: MemberKind::Derived {
                blocks: blocks.clone(),
                columns: columns.clone(),
            },
            nullable,
        });

        // The columns of a UNION have several origins, and are not linked.
        let [inner_block] = blocks[..] else {
            return;
        };
        let Some((select, query)) = self.blocks[inner_block]
            .select
            .zip(self.blocks[inner_block].query)
        else {
            return;
        };

        // An outer condition can be pushed down only if the rows have no other reader, it removes
        // whole groups, and no LIMIT or window depends on row positions.
        let may_push_down = is_only_reader
            && query.limit.is_none()
            && !select.has_windows(query)
            && !select.aggregates_to_one_row(self.lexed);

        for (item, name) in select.items.iter().zip(&columns) {
            let resolved = item
                .column()
                .and_then(|column| self.resolve_column(inner_block, column));
            let (Some((source, column)), Some(name)) = (resolved, name) else {
                continue;
            };
            let is_grouped = select.group.is_empty()
                || select.group.iter().any(|group| match &group.value.kind {
                    ExpressionKind::Column(group) => {
                        self.resolve_column(inner_block, group) == Some((source, column.clone()))
                    }
                    _ => false,
                });

            // An inner constraint always holds outside. The opposite direction is the push-down.
            let outer = self.intern_variable(member, name);
            let inner = self.intern_variable(source, &column);
            self.links[inner].push(EqualityLink {
                to: outer,
                weakens: nullable,
                needs_strong: false,
            });
            if may_push_down && is_grouped {
                self.links[outer].push(EqualityLink {
                    to: inner,
                    weakens: true,
                    needs_strong: false,
                });
            }
        }
    }

    /// Analyses the names and subqueries in an expression.
    pub(crate) fn analyze_expression(&mut self, expression: &'s Expression, block: usize) {
        self.record_search(expression, block);
        match &expression.kind {
            ExpressionKind::Column(column) => {
                if let Some(trace) = &mut self.trace {
                    trace.columns.push((block, column));
                }
                if let Some(table) = column.table {
                    self.record_qualifier(column.database, table, block);
                }
            }
            ExpressionKind::Query(query)
            | ExpressionKind::Exists(query)
            | ExpressionKind::InQuery(_, query) => {
                self.analyze_query(query, Some(block), BlockRole::Expression);
            }
            _ => {}
        }

        for child in expression.children() {
            self.analyze_expression(child, block);
        }
    }

    /// Records the qualifier of `table.column` for rewriting to the physical name, unless it is an
    /// alias.
    pub(crate) fn record_qualifier(
        &mut self,
        database: Option<usize>,
        table: usize,
        mut block: usize,
    ) {
        let name = self.lexed.unquoted_name(table).to_lowercase();
        loop {
            let position = self
                .members
                .iter()
                .position(|member| member.block == block && member.name == name);

            if let Some(member) = position {
                if let MemberKind::Table {
                    has_alias: false, ..
                } = self.members[member].kind
                {
                    let name = TableName {
                        database,
                        name: table,
                    };
                    self.mentions.push(TableMention { name, member });
                }
                return;
            }

            match self.blocks[block].parent {
                Some(parent) => block = parent,
                None => return,
            }
        }
    }
}

impl TableLocation {
    pub(crate) fn is_sharded(self) -> bool {
        matches!(self, Self::Sharded(_))
    }
}

impl Expression {
    pub(crate) fn is_constant(&self) -> bool {
        matches!(
            self.kind,
            ExpressionKind::Constant(_) | ExpressionKind::Negative(_)
        )
    }
}

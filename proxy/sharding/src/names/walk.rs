//! Single pass over a statement that resolves table names and collects the conditions on columns.

use super::conditions::Scope;
use super::{
    Block, Common, CommonRead, Link, Member, MemberKind, Mention, Names, Role, SharedColumn,
    TableLocation,
};
use crate::syntax::{
    Body, Expression, ExpressionKind, Item, ItemValue, JoinKind, Order, Query, Select, Source,
    Span, TableName,
};

impl<'s> Names<'s, '_> {
    /// Analyses a query and returns the blocks of its SELECTs.
    pub(crate) fn query(
        &mut self,
        query: &'s Query,
        parent: Option<usize>,
        role: Role,
    ) -> Vec<usize> {
        if let Some(trace) = &mut self.trace {
            trace.queries.push((query, role));
        }
        let known = self.common.len();
        for common in &query.with {
            let name = self.lexed.name(common.name).to_lowercase();
            let span = Span {
                from: common.name,
                to: common.query.span.to + 1,
            };
            if common.recursive {
                self.common.push(Common {
                    name: name.clone(),
                    span,
                    is_recursive: true,
                    blocks: Vec::new(),
                    columns: vec![None],
                    is_read: false,
                });
            }
            let blocks = self.query(&common.query, parent, Role::Derived);
            let columns = if common.columns.is_empty() {
                self.outputs(&blocks)
            } else {
                common
                    .columns
                    .iter()
                    .map(|&at| Some(self.lexed.name(at).to_lowercase()))
                    .collect()
            };
            self.common.push(Common {
                name,
                span,
                is_recursive: common.recursive,
                blocks,
                columns,
                is_read: false,
            });
        }
        let bodies = std::iter::once(&query.first).chain(query.others.iter().map(|(_, body)| body));
        let mut blocks = Vec::new();
        for body in bodies {
            match body {
                Body::Select(select) => blocks.push(self.select(select, query, parent, role)),
                Body::Query(query) => blocks.extend(self.query(query, parent, role)),
            }
        }
        if let Some(&first) = blocks.first() {
            self.subqueries.insert(query.span.from, first);
            self.order(&query.order, first);
            for table in &query.locked {
                self.qualifier(table.database, table.name, first);
            }
        }
        self.common.truncate(known);
        blocks
    }

    fn order(&mut self, order: &'s [Order], block: usize) {
        for item in order {
            self.expression(&item.value, block);
        }
    }

    fn select(
        &mut self,
        select: &'s Select,
        query: &'s Query,
        parent: Option<usize>,
        role: Role,
    ) -> usize {
        let block = self.block(parent, role);
        self.blocks[block].select = Some(select);
        self.blocks[block].query = Some(query);
        if let Some(source) = &select.from {
            self.source(source, block, false);
        }
        for item in &select.items {
            match &item.value {
                ItemValue::All(Some(name)) => self.qualifier(name.database, name.name, block),
                ItemValue::All(None) => {}
                ItemValue::Expression(value) => self.expression(value, block),
            }
        }
        self.condition(select.condition.as_ref(), block);
        self.order(&select.group, block);
        for value in select.having.iter().chain(&select.window_values) {
            self.expression(value, block);
        }
        block
    }

    pub(crate) fn block(&mut self, parent: Option<usize>, role: Role) -> usize {
        self.blocks.push(Block {
            parent,
            role,
            select: None,
            query: None,
        });
        self.blocks.len() - 1
    }

    /// Analyses a WHERE clause.
    pub(crate) fn condition(&mut self, condition: Option<&'s Expression>, block: usize) {
        if let Some(condition) = condition {
            self.filter(condition, block, Scope::All);
        }
    }

    fn filter(&mut self, condition: &'s Expression, block: usize, scope: Scope) {
        self.expression(condition, block);
        self.record_test(condition);
        self.restrict(condition, block, scope);
        if let Some(trace) = &mut self.trace {
            trace.conditions.push((block, condition, scope));
        }
    }

    /// Returns the column names of a derived table.
    fn outputs(&self, blocks: &[usize]) -> Vec<Option<String>> {
        let Some(select) = blocks.first().and_then(|&block| self.blocks[block].select) else {
            return vec![None];
        };
        let name = |item: &Item| {
            let at = item
                .alias
                .or_else(|| item.column().map(|column| column.name));
            at.map(|at| self.lexed.name(at).to_lowercase())
        };
        select.items.iter().map(name).collect()
    }

    /// Analyses the tables of a FROM clause.
    pub(crate) fn source(&mut self, source: &'s Source, block: usize, nullable: bool) {
        match source {
            Source::Nothing => {}
            Source::Table { name, alias } => self.table(*name, *alias, block, nullable),
            Source::JsonTable { document, alias } => {
                self.expression(document, block);
                let name = alias.map(|at| self.lexed.name(at).to_lowercase());
                self.derived(
                    name.unwrap_or_default(),
                    Vec::new(),
                    vec![None],
                    block,
                    nullable,
                    false,
                );
            }
            Source::Derived {
                query,
                alias,
                columns,
                is_lateral,
            } => {
                // Only a LATERAL table can refer to other tables of the same FROM clause. It is evaluated for
                // each of their rows, like a subquery in an expression.
                let blocks = if *is_lateral {
                    self.query(query, Some(block), Role::Expression)
                } else {
                    self.query(query, self.blocks[block].parent, Role::Derived)
                };
                let names = if columns.is_empty() {
                    self.outputs(&blocks)
                } else {
                    columns
                        .iter()
                        .map(|&at| Some(self.lexed.name(at).to_lowercase()))
                        .collect()
                };
                let name = alias.map(|at| self.lexed.name(at).to_lowercase());
                self.derived(
                    name.unwrap_or_default(),
                    blocks,
                    names,
                    block,
                    nullable,
                    !is_lateral,
                );
            }
            Source::Join(join) => {
                let (left, right) = match join.kind {
                    JoinKind::Inner => (nullable, nullable),
                    JoinKind::Left => (nullable, true),
                    JoinKind::Right => (true, nullable),
                };
                let first = self.members.len();
                self.source(&join.left, block, left);
                let middle = self.members.len();
                self.source(&join.right, block, right);
                let last = self.members.len();
                let scope = match join.kind {
                    JoinKind::Inner if nullable => Scope::Matched(first, last),
                    JoinKind::Inner => Scope::All,
                    JoinKind::Left => Scope::Matched(middle, last),
                    JoinKind::Right => Scope::Matched(first, middle),
                };
                if let Some(on) = &join.on {
                    self.filter(on, block, scope);
                }
                let mut shared: Vec<String> = join
                    .using
                    .iter()
                    .map(|&at| self.lexed.name(at).to_lowercase())
                    .collect();
                if join.natural {
                    shared = self.shared_columns(first, middle, last);
                }
                for name in shared {
                    let find_in = |names: &Self, from: usize, to: usize| {
                        (from..to).find(|&member| {
                            names.members[member].block == block
                                && names.has_column(member, &name) != Some(false)
                        })
                    };
                    if let (Some(left), Some(right)) =
                        (find_in(self, first, middle), find_in(self, middle, last))
                    {
                        self.link((left, &name), (right, &name), scope);

                        // After an earlier RIGHT JOIN, the name may denote another member's column.
                        let is_certain = |member: usize, end: usize| {
                            !self.members[member].nullable
                                || find_in(self, member + 1, end).is_none()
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
                }
            }
        }
    }

    /// Returns the columns common to both sides of a NATURAL JOIN.
    fn shared_columns(&self, first: usize, middle: usize, last: usize) -> Vec<String> {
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

    fn table(&mut self, name: TableName, alias: Option<usize>, block: usize, nullable: bool) {
        let own = self.lexed.name(name.name).to_lowercase();
        let visible = alias.map(|at| self.lexed.name(at).to_lowercase());
        let mut common = self.common.iter_mut().rev();
        if let Some(common) = common.find(|common| name.database.is_none() && common.name == own) {
            if std::mem::replace(&mut common.is_read, true) {
                self.repeated = Some(own.clone());
            }
            if let Some(trace) = &mut self.trace {
                trace.common_reads.push(CommonRead {
                    at: name.name,
                    has_alias: alias.is_some(),
                    definition: common.span,
                    is_recursive: common.is_recursive,
                });
            }
            let Common {
                blocks, columns, ..
            } = common.clone();
            let name = visible.unwrap_or(own);
            return self.derived(name, blocks, columns, block, nullable, false);
        }
        let (place, columns) = self.place(name);
        self.mentions.push(Mention {
            name,
            member: self.members.len(),
        });
        self.members.push(Member {
            block,
            name: visible.unwrap_or(own),
            kind: MemberKind::Table {
                place,
                columns,
                has_alias: alias.is_some(),
                name,
            },
            nullable,
        });
    }

    fn derived(
        &mut self,
        name: String,
        blocks: Vec<usize>,
        columns: Vec<Option<String>>,
        block: usize,
        nullable: bool,
        is_own: bool,
    ) {
        let member = self.members.len();
        self.members.push(Member {
            block,
            name,
            kind: MemberKind::Derived {
                blocks: blocks.clone(),
                columns: columns.clone(),
            },
            nullable,
        });
        let [inner] = blocks[..] else {
            return;
        };
        let (Some(select), Some(query)) = (self.blocks[inner].select, self.blocks[inner].query)
        else {
            return;
        };
        // An outer condition can be pushed down only if the rows have no other reader, it removes
        // whole groups, and no LIMIT or window depends on row positions.
        let may_enter = is_own
            && query.limit.is_none()
            && !select.has_windows(query)
            && !select.is_one_row(self.lexed);
        for (item, name) in select.items.iter().zip(&columns) {
            let found = item.column().and_then(|column| self.column(inner, column));
            let (Some((source, column)), Some(name)) = (found, name) else {
                continue;
            };
            let is_grouped = select.group.is_empty()
                || select.group.iter().any(|group| match &group.value.kind {
                    ExpressionKind::Column(group) => {
                        self.column(inner, group) == Some((source, column.clone()))
                    }
                    _ => false,
                });
            let (outer, inner) = (self.variable(member, name), self.variable(source, &column));
            self.links[inner].push(Link {
                to: outer,
                weakens: nullable,
                needs_strong: false,
            });
            if may_enter && is_grouped {
                self.links[outer].push(Link {
                    to: inner,
                    weakens: true,
                    needs_strong: false,
                });
            }
        }
    }

    /// Analyses the names and subqueries in an expression.
    pub(crate) fn expression(&mut self, expression: &'s Expression, block: usize) {
        self.record_search(expression, block);
        match &expression.kind {
            ExpressionKind::Column(column) => {
                if let Some(trace) = &mut self.trace {
                    trace.columns.push((block, column));
                }
                if let Some(table) = column.table {
                    self.qualifier(column.database, table, block);
                }
            }
            ExpressionKind::Query(query)
            | ExpressionKind::Exists(query)
            | ExpressionKind::InQuery(_, query) => {
                self.query(query, Some(block), Role::Expression);
            }
            _ => {}
        }
        for child in expression.children() {
            self.expression(child, block);
        }
    }

    /// Records the qualifier of `table.column` for rewriting to the physical name, unless it is an
    /// alias.
    pub(crate) fn qualifier(&mut self, database: Option<usize>, table: usize, mut block: usize) {
        let name = self.lexed.name(table).to_lowercase();
        loop {
            let found = self
                .members
                .iter()
                .position(|it| it.block == block && it.name == name);
            if let Some(member) = found {
                if let MemberKind::Table {
                    has_alias: false, ..
                } = self.members[member].kind
                {
                    let name = TableName {
                        database,
                        name: table,
                    };
                    self.mentions.push(Mention { name, member });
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

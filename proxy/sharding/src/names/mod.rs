//! Name resolution: the tables that a statement uses, and the constraints that its conditions put
//! on their shard keys.
//!
//! Columns that must be equal are linked, and constraints propagate along the links, with two
//! exceptions. A constraint on the right side of a LEFT JOIN does not apply to unmatched rows, and
//! a subquery does not restrict the outer query's rows.

mod conditions;
mod searches;
mod walk;

use std::collections::HashMap;

pub(crate) use conditions::ConditionScope;

use crate::lexer::Lexed;
use crate::rules::Rules;
use crate::schema::{self, Schema};
use crate::syntax::{
    Column, Expression, ExpressionKind, Query, Select, Span, TableName, TokenIndex,
};

/// Placement of a table across the data sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableLocation {
    /// A sharded table, with its index in the rules.
    Sharded(usize),
    /// A broadcast table, copied to every data source.
    Broadcast,
    /// A table in the single data source with this index.
    Single(usize),
    /// A table that exists in several data sources without any rule.
    Several,
    /// A table that does not exist yet, or belongs to another database such as information_schema.
    Unknown,
}

/// A table or derived table in a FROM clause.
#[derive(Clone, Debug)]
pub(crate) struct FromMember<'s> {
    pub block: usize,
    /// Lower-case name or alias that qualifies its columns.
    pub name: String,
    pub kind: MemberKind<'s>,
    /// Whether the member is on the nullable side of an outer join.
    pub nullable: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum MemberKind<'s> {
    Table {
        location: TableLocation,
        columns: Option<&'s schema::Table>,
        has_alias: bool,
        /// The table's name in the FROM clause.
        name: TableName,
    },
    /// A subquery or common table expression, with its SELECT blocks and the column names that are
    /// known.
    Derived {
        blocks: Vec<usize>,
        columns: Vec<Option<String>>,
    },
}

/// A query block: a SELECT, or the tables of an UPDATE or DELETE.
#[derive(Clone, Debug)]
pub(crate) struct QueryBlock<'s> {
    pub parent: Option<usize>,
    pub role: BlockRole,
    pub select: Option<&'s Select>,
    pub query: Option<&'s Query>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockRole {
    /// A block that produces the statement's result rows.
    Top,
    /// A block in a FROM or WITH clause.
    Derived,
    /// A subquery in an expression.
    Expression,
}

/// An occurrence of a table name in a statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableMention {
    pub name: TableName,
    pub member: usize,
}

/// A member index and the lower-case name of one of its columns.
type Variable = (usize, String);

#[derive(Clone, Copy, Debug)]
struct EqualityLink {
    to: usize,
    /// Whether a constraint that crosses this link holds only for matched rows afterwards.
    weakens: bool,
    /// Whether only constraints that hold for all rows may cross this link.
    needs_strong: bool,
}

/// A constraint on the values of a column.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Constraint<'s> {
    /// The column equals one of these values.
    Values(&'s [Expression]),
    /// The column equals the element at this index of one of these row constructors.
    Rows(&'s [Expression], usize),
    /// A lower bound, and whether it is inclusive.
    Low(&'s Expression, bool),
    /// An upper bound, and whether it is inclusive.
    High(&'s Expression, bool),
    /// The column satisfies one of these OR branches.
    Any(&'s [Expression]),
}

/// A common table expression, with its SELECT blocks and column names.
#[derive(Clone, Debug)]
struct CommonTable {
    name: String,
    /// The tokens from the name to the closing parenthesis of the query.
    span: Span,
    is_recursive: bool,
    blocks: Vec<usize>,
    columns: Vec<Option<String>>,
    is_read: bool,
}

/// The parts of a statement, in the order of their analysis.
#[derive(Default)]
pub(crate) struct AnalysisTrace<'s> {
    /// All queries, including the branches of a UNION. A query precedes those inside it.
    pub queries: Vec<(&'s Query, BlockRole)>,
    /// The WHERE and ON conditions, each with its block.
    pub conditions: Vec<(usize, &'s Expression, ConditionScope)>,
    /// The column references, each with its block.
    pub columns: Vec<(usize, &'s Column)>,
    pub common_reads: Vec<CommonTableRead>,
    pub shared_columns: Vec<SharedColumn>,
}

/// A column that USING or NATURAL JOIN compares.
pub(crate) struct SharedColumn {
    pub name: String,
    /// The members on the left and on the right side.
    pub members: [usize; 2],
    pub scope: ConditionScope,
}

/// A reference to a common table expression.
#[derive(Clone, Copy)]
pub(crate) struct CommonTableRead {
    pub at: TokenIndex,
    pub has_alias: bool,
    pub definition: Span,
    pub is_recursive: bool,
}

pub(crate) struct NameResolver<'s, 'l> {
    pub lexed: &'l Lexed<'l>,
    rules: &'s Rules,
    schema: &'s Schema,
    database: &'s str,
    pub members: Vec<FromMember<'s>>,
    pub blocks: Vec<QueryBlock<'s>>,
    pub mentions: Vec<TableMention>,
    /// The calls of MATCH, each with its block.
    pub searches: Vec<(usize, &'s Expression)>,
    /// The calls of MATCH that are used as booleans.
    tested_searches: Vec<Span>,
    /// Details for a federation. They are recorded only if this is set before the analysis.
    pub trace: Option<AnalysisTrace<'s>>,
    variables: Vec<Variable>,
    links: Vec<Vec<EqualityLink>>,
    constraints: Vec<(usize, Constraint<'s>, bool)>,
    /// Block index of each subquery, keyed by its first token.
    subqueries: HashMap<TokenIndex, usize>,
    /// The common table expressions in scope.
    common_tables: Vec<CommonTable>,
    /// A common table expression that is referenced more than once, so its rows may be combined
    /// with those of other shards.
    pub repeated_common_table: Option<String>,
}

impl<'s, 'l> NameResolver<'s, 'l> {
    pub(crate) fn new(
        lexed: &'l Lexed<'l>,
        rules: &'s Rules,
        schema: &'s Schema,
        database: &'s str,
    ) -> Self {
        Self {
            lexed,
            rules,
            schema,
            database,
            members: Vec::new(),
            blocks: Vec::new(),
            mentions: Vec::new(),
            searches: Vec::new(),
            tested_searches: Vec::new(),
            trace: None,
            variables: Vec::new(),
            links: Vec::new(),
            constraints: Vec::new(),
            subqueries: HashMap::new(),
            common_tables: Vec::new(),
            repeated_common_table: None,
        }
    }

    /// Returns a table's location and columns.
    pub(crate) fn table_location(
        &self,
        name: TableName,
    ) -> (TableLocation, Option<&'s schema::Table>) {
        if self.is_in_other_database(name) {
            return (TableLocation::Unknown, None);
        }
        locate_table(
            self.rules,
            self.schema,
            &self.lexed.unquoted_name(name.name),
        )
    }

    /// Returns whether a table name is qualified with another database.
    pub(crate) fn is_in_other_database(&self, name: TableName) -> bool {
        let database = name.database.map(|index| self.lexed.unquoted_name(index));
        database.is_some_and(|database| !database.eq_ignore_ascii_case(self.database))
    }

    /// Resolves a column reference in a block to its member and name, or returns `None` if that is
    /// not possible.
    pub(crate) fn resolve_column(
        &self,
        mut block: usize,
        column: &Column,
    ) -> Option<(usize, String)> {
        let name = self.lexed.unquoted_name(column.name).to_lowercase();
        let qualifier = column
            .table
            .map(|index| self.lexed.unquoted_name(index).to_lowercase());

        // Search the block's tables, and then those of each enclosing block.
        loop {
            let members = || {
                let members = self.members.iter().enumerate();
                members.filter(move |(_, member)| member.block == block)
            };

            let matching_member = match &qualifier {
                Some(qualifier) => members().find(|(_, member)| member.name == *qualifier),
                None => match members().count() {
                    // With a single member, the column must belong to it unless the schema shows
                    // otherwise.
                    1 => members()
                        .next()
                        .filter(|(index, _)| self.has_column(*index, &name) != Some(false)),
                    _ => members().find(|(index, _)| self.has_column(*index, &name) == Some(true)),
                },
            };

            // A member with unknown columns may hide the column of an outer block.
            let may_hide = || members().any(|(index, _)| self.has_column(index, &name).is_none());
            if matching_member.is_none() && qualifier.is_none() && may_hide() {
                return None;
            }

            match (matching_member, self.blocks.get(block)?.parent) {
                (Some((member, _)), _) => return Some((member, name)),
                (None, Some(parent)) => block = parent,
                (None, None) => return None,
            }
        }
    }

    /// Returns whether a member has a column, or `None` if its columns are unknown.
    pub(crate) fn has_column(&self, member: usize, name: &str) -> Option<bool> {
        match &self.members[member].kind {
            MemberKind::Table { columns, .. } => {
                let columns = &(*columns)?.columns;
                Some(
                    columns
                        .iter()
                        .any(|column| column.name.eq_ignore_ascii_case(name)),
                )
            }
            MemberKind::Derived { columns, .. } => {
                let is_same_name = |column: &Option<String>| column.as_deref() == Some(name);
                if columns.iter().any(is_same_name) {
                    Some(true)
                } else if columns.iter().any(Option::is_none) {
                    None
                } else {
                    Some(false)
                }
            }
        }
    }

    /// Returns the schema definition of a member's column, following derived tables to the base
    /// table.
    pub(crate) fn member_column_definition(
        &self,
        member: usize,
        name: &str,
    ) -> Option<&'s schema::Column> {
        match &self.members[member].kind {
            MemberKind::Table { columns, .. } => {
                let mut columns = (*columns)?.columns.iter();
                columns.find(|column| column.name.eq_ignore_ascii_case(name))
            }
            MemberKind::Derived { blocks, columns } => {
                let index = columns
                    .iter()
                    .position(|column| column.as_deref() == Some(name))?;
                let block = *blocks.first()?;
                let item = self.blocks[block].select?.items.get(index)?;
                let column = item.column()?;
                let (member, name) = self.resolve_column(block, column)?;
                self.member_column_definition(member, &name)
            }
        }
    }

    /// Returns the schema definition of a column reference in a block.
    pub(crate) fn column_definition(
        &self,
        block: usize,
        column: &Column,
    ) -> Option<&'s schema::Column> {
        let (member, name) = self.resolve_column(block, column)?;
        self.member_column_definition(member, &name)
    }

    /// Returns the members of a block's FROM clause, from left to right.
    pub(crate) fn members_of(&self, block: usize) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(move |&member| self.members[member].block == block)
    }

    pub(crate) fn only_member(&self, block: usize) -> Option<usize> {
        let mut members = self.members_of(block);
        members.next().filter(|_| members.next().is_none())
    }

    /// Returns the block of a derived table that consists of one SELECT.
    pub(crate) fn derived_block(&self, member: usize) -> Option<usize> {
        match &self.members[member].kind {
            MemberKind::Derived { blocks, .. } if blocks.len() == 1 => Some(blocks[0]),
            _ => None,
        }
    }

    fn intern_variable(&mut self, member: usize, name: &str) -> usize {
        let is_same_column = |variable: &Variable| variable.0 == member && variable.1 == name;
        self.variables
            .iter()
            .position(is_same_column)
            .unwrap_or_else(|| {
                self.variables.push((member, name.to_owned()));
                self.links.push(Vec::new());
                self.variables.len() - 1
            })
    }

    /// Returns two flags per variable: whether it equals `start` in matched rows, and whether it
    /// does in all rows.
    fn equal_variables(&self, start: usize, is_strong: bool) -> Vec<[bool; 2]> {
        let mut seen = vec![[false; 2]; self.variables.len()];
        let mut pending = vec![(start, is_strong)];

        while let Some((variable, is_strong)) = pending.pop() {
            if std::mem::replace(&mut seen[variable][usize::from(is_strong)], true) {
                continue;
            }
            for link in &self.links[variable] {
                if is_strong || !link.needs_strong {
                    pending.push((link.to, is_strong && !link.weakens));
                }
            }
        }

        seen
    }

    /// Returns all constraints on a member's column, including those of linked columns.
    pub(crate) fn constraints_on(&self, member: usize, column: &str) -> Vec<Constraint<'s>> {
        let is_same_column = |variable: &Variable| variable.0 == member && variable.1 == column;
        let Some(target) = self.variables.iter().position(is_same_column) else {
            return Vec::new();
        };
        let mut constraints = Vec::new();
        for (variable, constraint, is_strong) in &self.constraints {
            if *variable == target
                || self.equal_variables(*variable, *is_strong)[target] != [false; 2]
            {
                constraints.push(*constraint);
            }
        }
        constraints
    }

    /// Returns whether two columns are equal in all matched rows.
    pub(crate) fn is_linked(&self, member: (usize, &str), other: (usize, &str)) -> bool {
        self.equality_flags(member, other) != [false; 2]
    }

    /// Returns whether two columns are equal in every row, including the NULL-extended rows of
    /// outer joins.
    pub(crate) fn is_equal(&self, member: (usize, &str), other: (usize, &str)) -> bool {
        self.equality_flags(member, other)[1]
    }

    fn equality_flags(&self, member: (usize, &str), other: (usize, &str)) -> [bool; 2] {
        let find = |(member, name): (usize, &str)| {
            let is_same_column = |variable: &Variable| variable.0 == member && variable.1 == name;
            self.variables.iter().position(is_same_column)
        };
        match (find(member), find(other)) {
            _ if member == other => [true; 2],
            (Some(member), Some(other)) => self.equal_variables(member, true)[other],
            _ => [false; 2],
        }
    }

    /// Returns the shard key columns of a member.
    pub(crate) fn key_columns(&self, member: usize) -> Vec<&'s str> {
        match self.members[member].kind {
            MemberKind::Table {
                location: TableLocation::Sharded(table),
                ..
            } => self.rules.tables[table].key_columns(),
            _ => Vec::new(),
        }
    }

    /// Returns the shard keys and the alternative keys of a member.
    pub(crate) fn routing_columns(&self, member: usize) -> Vec<&'s str> {
        match self.members[member].kind {
            MemberKind::Table {
                location: TableLocation::Sharded(table),
                ..
            } => self.rules.tables[table].routing_columns(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn sharded_members(&self) -> impl Iterator<Item = (usize, usize)> {
        let members = self.members.iter().enumerate();
        members.filter_map(|(index, member)| match member.kind {
            MemberKind::Table {
                location: TableLocation::Sharded(table),
                ..
            } => Some((index, table)),
            _ => None,
        })
    }
}

/// Returns a table's location and columns.
pub(crate) fn locate_table<'s>(
    rules: &Rules,
    schema: &'s Schema,
    name: &str,
) -> (TableLocation, Option<&'s schema::Table>) {
    let table_in_source =
        |source: usize, table: &str| schema.table(rules.sources.get(source)?, table);

    if let Some(table) = rules.table_index(name) {
        // The schema of a data source is missing if it has been down since the start.
        let mut nodes = rules.tables[table].nodes.iter();
        return (
            TableLocation::Sharded(table),
            nodes.find_map(|node| table_in_source(node.source, &node.table)),
        );
    }

    let lowercase_name = name.to_lowercase();
    if rules.broadcast.contains(&lowercase_name) {
        return (
            TableLocation::Broadcast,
            (0..rules.sources.len()).find_map(|source| table_in_source(source, name)),
        );
    }

    let single_table_rule = rules
        .single
        .iter()
        .find(|pattern| pattern.table.as_ref() == Some(&lowercase_name));
    if let Some(source) = single_table_rule.and_then(|pattern| pattern.source) {
        return (TableLocation::Single(source), table_in_source(source, name));
    }

    // No rule places the table, so it is wherever the schemas contain it.
    let mut candidates = (0..rules.sources.len())
        .filter_map(|source| Some((source, table_in_source(source, name)?)));
    match (candidates.next(), candidates.next()) {
        (None, _) => (TableLocation::Unknown, None),
        (Some((_, table)), Some(_)) => (TableLocation::Several, Some(table)),
        (Some((source, table)), None) => (TableLocation::Single(source), Some(table)),
    }
}

impl crate::syntax::SelectItem {
    /// Returns the column if the select item is a plain column reference.
    pub(crate) fn column(&self) -> Option<&Column> {
        match &self.value {
            crate::syntax::ItemValue::Expression(Expression {
                kind: ExpressionKind::Column(column),
                ..
            }) => Some(column),
            _ => None,
        }
    }
}

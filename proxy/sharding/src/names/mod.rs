//! What the names in a statement mean: which tables it reads, and what its conditions say about their shard keys.
//!
//! Columns that must be equal are linked. What is known of one column flows along the links, but not everywhere: what the
//! right side of a LEFT JOIN must be says nothing about rows that have no right side, and a subquery restricts no row around it.

mod conditions;
mod walk;

use std::collections::HashMap;

use crate::lexer::Lexed;
use crate::rules::Rules;
use crate::schema::{self, Schema};
use crate::syntax::{At, Column, Expression, ExpressionKind, Query, Select, TableName};

/// Where a table lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableLocation {
    /// In parts: its number in the rules.
    Sharded(usize),
    /// In every source.
    Broadcast,
    /// In one source.
    Single(usize),
    /// In several sources, though no rule says so.
    Several,
    /// Nowhere yet, or in a database of the server such as information_schema.
    Unknown,
}

/// Something in a FROM.
#[derive(Clone, Debug)]
pub(crate) struct Member<'s> {
    pub block: usize,
    /// What its columns are qualified with, in lower case.
    pub name: String,
    pub kind: MemberKind<'s>,
    /// An outer join may put NULLs in its place.
    pub nullable: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum MemberKind<'s> {
    Table {
        place: TableLocation,
        columns: Option<&'s schema::Table>,
        has_alias: bool,
    },
    /// A subquery, or a name of WITH: its SELECTs, and the names of its columns if they are known.
    Derived {
        blocks: Vec<usize>,
        columns: Vec<Option<String>>,
    },
}

/// A SELECT, or the tables of an UPDATE or DELETE.
#[derive(Clone, Debug)]
pub(crate) struct Block<'s> {
    pub parent: Option<usize>,
    pub role: Role,
    pub select: Option<&'s Select>,
    pub query: Option<&'s Query>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Its rows are the statement's.
    Top,
    /// In a FROM, or in a WITH.
    Derived,
    /// In an expression.
    Expression,
}

/// A table's name in a statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mention {
    pub name: TableName,
    pub member: usize,
}

/// A column of a member, in lower case.
type Variable = (usize, String);

#[derive(Clone, Copy, Debug)]
struct Link {
    to: usize,
    /// What goes along it holds for matching rows only.
    weakens: bool,
    /// Only what holds for all rows goes along it.
    needs_strong: bool,
}

/// What is known of a column.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit<'s> {
    /// It is one of these.
    Values(&'s [Expression]),
    /// It is one of the n-th of these rows.
    Rows(&'s [Expression], usize),
    /// At least, or above.
    Low(&'s Expression, bool),
    /// At most, or below.
    High(&'s Expression, bool),
    /// It is a value of any of these.
    Any(&'s [Expression]),
}

/// A name of WITH: its SELECTs and columns.
#[derive(Clone, Debug)]
struct Common {
    name: String,
    blocks: Vec<usize>,
    columns: Vec<Option<String>>,
    is_read: bool,
}

pub(crate) struct Names<'s, 'l> {
    pub lexed: &'l Lexed<'l>,
    rules: &'s Rules,
    schema: &'s Schema,
    database: &'s str,
    pub members: Vec<Member<'s>>,
    pub blocks: Vec<Block<'s>>,
    pub mentions: Vec<Mention>,
    /// Calls whose answer only the session knows, by the token of their name.
    pub calls: Vec<Expression>,
    variables: Vec<Variable>,
    links: Vec<Vec<Link>>,
    limits: Vec<(usize, Limit<'s>, bool)>,
    /// The SELECTs of subqueries, by their first token.
    subqueries: HashMap<At, usize>,
    /// The names of WITH that are known.
    common: Vec<Common>,
    /// A name of WITH that is read more than once: its rows meet those of other shards.
    pub repeated: Option<String>,
}

impl<'s, 'l> Names<'s, 'l> {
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
            calls: Vec::new(),
            variables: Vec::new(),
            links: Vec::new(),
            limits: Vec::new(),
            subqueries: HashMap::new(),
            common: Vec::new(),
            repeated: None,
        }
    }

    /// Where a table lies, and its columns.
    pub(crate) fn place(&self, name: TableName) -> (TableLocation, Option<&'s schema::Table>) {
        if self.is_foreign(name) {
            return (TableLocation::Unknown, None);
        }
        place(self.rules, self.schema, &self.lexed.name(name.name))
    }

    /// Whether it is a table of another database.
    pub(crate) fn is_foreign(&self, name: TableName) -> bool {
        let database = name.database.map(|at| self.lexed.name(at));
        database.is_some_and(|database| !database.eq_ignore_ascii_case(self.database))
    }

    /// The member and the name of a column, as seen in a block. None: it cannot be told.
    pub(crate) fn column(&self, mut block: usize, column: &Column) -> Option<(usize, String)> {
        let name = self.lexed.name(column.name).to_lowercase();
        let qualifier = column.table.map(|at| self.lexed.name(at).to_lowercase());
        loop {
            let members = || {
                let members = self.members.iter().enumerate();
                members.filter(move |(_, member)| member.block == block)
            };
            let found = match &qualifier {
                Some(qualifier) => members().find(|(_, member)| member.name == *qualifier),
                None => match members().count() {
                    // Without a schema it can only be the single table's.
                    1 => members()
                        .next()
                        .filter(|(at, _)| self.has_column(*at, &name) != Some(false)),
                    _ => members().find(|(at, _)| self.has_column(*at, &name) == Some(true)),
                },
            };
            match (found, self.blocks.get(block)?.parent) {
                (Some((member, _)), _) => return Some((member, name)),
                (None, Some(parent)) => block = parent,
                (None, None) => return None,
            }
        }
    }

    /// None: that is not known.
    fn has_column(&self, member: usize, name: &str) -> Option<bool> {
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
                let is_it = |column: &Option<String>| column.as_deref() == Some(name);
                if columns.iter().any(is_it) {
                    Some(true)
                } else if columns.iter().any(Option::is_none) {
                    None
                } else {
                    Some(false)
                }
            }
        }
    }

    /// The column behind a member's, where a derived table passes it on.
    pub(crate) fn definition(&self, member: usize, name: &str) -> Option<&'s schema::Column> {
        match &self.members[member].kind {
            MemberKind::Table { columns, .. } => {
                let mut columns = (*columns)?.columns.iter();
                columns.find(|column| column.name.eq_ignore_ascii_case(name))
            }
            MemberKind::Derived { blocks, columns } => {
                let at = columns
                    .iter()
                    .position(|column| column.as_deref() == Some(name))?;
                let block = *blocks.first()?;
                let item = self.blocks[block].select?.items.get(at)?;
                let column = item.column()?;
                let (member, name) = self.column(block, column)?;
                self.definition(member, &name)
            }
        }
    }

    fn variable(&mut self, member: usize, name: &str) -> usize {
        let is_it = |variable: &Variable| variable.0 == member && variable.1 == name;
        self.variables.iter().position(is_it).unwrap_or_else(|| {
            self.variables.push((member, name.to_owned()));
            self.links.push(Vec::new());
            self.variables.len() - 1
        })
    }

    /// For each variable, whether it equals one where there is a match, and whether it does in every row.
    fn equals(&self, start: usize, is_strong: bool) -> Vec<[bool; 2]> {
        let mut seen = vec![[false; 2]; self.variables.len()];
        let mut next = vec![(start, is_strong)];
        while let Some((variable, is_strong)) = next.pop() {
            if std::mem::replace(&mut seen[variable][usize::from(is_strong)], true) {
                continue;
            }
            for link in &self.links[variable] {
                if is_strong || !link.needs_strong {
                    next.push((link.to, is_strong && !link.weakens));
                }
            }
        }
        seen
    }

    /// Everything that is known of a member's column.
    pub(crate) fn limits(&self, member: usize, column: &str) -> Vec<Limit<'s>> {
        let is_it = |variable: &Variable| variable.0 == member && variable.1 == column;
        let Some(wanted) = self.variables.iter().position(is_it) else {
            return Vec::new();
        };
        let mut found = Vec::new();
        for (variable, limit, is_strong) in &self.limits {
            if *variable == wanted || self.equals(*variable, *is_strong)[wanted] != [false; 2] {
                found.push(*limit);
            }
        }
        found
    }

    /// Whether `other`'s column equals `member`'s wherever they meet.
    pub(crate) fn is_linked(&self, member: (usize, &str), other: (usize, &str)) -> bool {
        self.equality_of(member, other) != [false; 2]
    }

    /// Whether it does in every row: NULL in place of a missing row is something else.
    pub(crate) fn is_equal(&self, member: (usize, &str), other: (usize, &str)) -> bool {
        self.equality_of(member, other)[1]
    }

    fn equality_of(&self, member: (usize, &str), other: (usize, &str)) -> [bool; 2] {
        let find = |(member, name): (usize, &str)| {
            let is_it = |it: &Variable| it.0 == member && it.1 == name;
            self.variables.iter().position(is_it)
        };
        match (find(member), find(other)) {
            _ if member == other => [true; 2],
            (Some(member), Some(other)) => self.equals(member, true)[other],
            _ => [false; 2],
        }
    }

    /// The columns that decide where a member's rows lie.
    pub(crate) fn key_columns(&self, member: usize) -> Vec<&'s str> {
        match self.members[member].kind {
            MemberKind::Table {
                place: TableLocation::Sharded(table),
                ..
            } => self.rules.tables[table].key_columns(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn sharded(&self) -> impl Iterator<Item = (usize, usize)> {
        let members = self.members.iter().enumerate();
        members.filter_map(|(at, member)| match member.kind {
            MemberKind::Table {
                place: TableLocation::Sharded(table),
                ..
            } => Some((at, table)),
            _ => None,
        })
    }
}

/// Where a table lies, and its columns.
pub(crate) fn place<'s>(
    rules: &Rules,
    schema: &'s Schema,
    name: &str,
) -> (TableLocation, Option<&'s schema::Table>) {
    let at = |source: usize, table: &str| schema.table(rules.sources.get(source)?, table);
    if let Some(table) = rules.table(name) {
        let node = &rules.tables[table].nodes[0];
        return (TableLocation::Sharded(table), at(node.source, &node.table));
    }
    let lower = name.to_lowercase();
    if rules.broadcast.contains(&lower) {
        return (TableLocation::Broadcast, at(0, name));
    }
    let named = rules
        .single
        .iter()
        .find(|pattern| pattern.table.as_ref() == Some(&lower));
    if let Some(source) = named.and_then(|pattern| pattern.source) {
        return (TableLocation::Single(source), at(source, name));
    }
    let mut found = (0..rules.sources.len()).filter_map(|source| Some((source, at(source, name)?)));
    match (found.next(), found.next()) {
        (None, _) => (TableLocation::Unknown, None),
        (Some((_, table)), Some(_)) => (TableLocation::Several, Some(table)),
        (Some((source, table)), None) => (TableLocation::Single(source), Some(table)),
    }
}

impl crate::syntax::Item {
    /// The column, if the item is nothing else.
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

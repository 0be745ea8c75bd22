//! Syntax tree types.

/// Index of a token.
pub(crate) type TokenIndex = usize;

/// A half-open range of token indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub from: TokenIndex,
    pub to: TokenIndex,
}

#[derive(Clone, Debug)]
pub(crate) enum Statement {
    Query(Query),
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    Define(DdlStatement),
    /// A SHOW or DESCRIBE statement.
    Inspect(Inspection),
    /// EXPLAIN, with the statement to explain.
    Explain(Box<Statement>),
}

#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub span: Span,
    /// Common table expressions of the WITH clause.
    pub with: Vec<CommonTableExpression>,
    pub first: QueryBody,
    pub further_operands: Vec<(SetOperator, QueryBody)>,
    pub order: Vec<OrderItem>,
    pub limit: Option<LimitClause>,
    /// Whether the query has a locking clause such as FOR UPDATE or LOCK IN SHARE MODE.
    pub locks: bool,
    /// Index of the token before which a LIMIT clause belongs.
    pub limit_position: TokenIndex,
    /// Table names of a `FOR UPDATE OF` clause.
    pub locked: Vec<TableName>,
    /// First token after INTO, if the query has that clause.
    pub into: Option<TokenIndex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetOperator {
    UnionAll,
    Union,
    Other,
}

#[derive(Clone, Debug)]
pub(crate) enum QueryBody {
    Select(Box<Select>),
    /// A query in parentheses.
    Query(Box<Query>),
}

#[derive(Clone, Debug)]
pub(crate) struct CommonTableExpression {
    pub recursive: bool,
    pub name: TokenIndex,
    pub columns: Vec<TokenIndex>,
    pub query: Query,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Select {
    pub distinct: Option<TokenIndex>,
    /// Whether SQL_CALC_FOUND_ROWS is specified.
    pub calc_found_rows: bool,
    pub items: Vec<SelectItem>,
    /// First token after an INTO that precedes FROM.
    pub into: Option<TokenIndex>,
    pub from: Option<TableSource>,
    /// Index of the token before which a WHERE clause belongs.
    pub condition_position: TokenIndex,
    pub condition: Option<Expression>,
    pub group: Vec<OrderItem>,
    /// Tokens of the GROUP BY clause.
    pub group_span: Span,
    pub rollup: bool,
    pub having: Option<Expression>,
    pub having_span: Span,
    pub windows: bool,
    /// The expressions of the WINDOW clause.
    pub window_values: Vec<Expression>,
    /// Index of the token after the last clause of this SELECT, before any ORDER BY or LIMIT.
    pub end: TokenIndex,
}

#[derive(Clone, Debug)]
pub(crate) struct SelectItem {
    pub span: Span,
    pub alias: Option<TokenIndex>,
    pub value: ItemValue,
}

#[derive(Clone, Debug)]
pub(crate) enum ItemValue {
    /// A wildcard: `*` or `t.*`.
    All(Option<TableName>),
    Expression(Expression),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TableName {
    pub database: Option<TokenIndex>,
    pub name: TokenIndex,
}

#[derive(Clone, Debug)]
pub(crate) enum TableSource {
    Table {
        name: TableName,
        alias: Option<TokenIndex>,
    },
    Derived {
        query: Box<Query>,
        alias: Option<TokenIndex>,
        columns: Vec<TokenIndex>,
        /// Whether the query is LATERAL, so that it can refer to the preceding tables.
        is_lateral: bool,
    },
    /// A call of JSON_TABLE, with the expression that yields its document.
    JsonTable {
        document: Box<Expression>,
        alias: Option<TokenIndex>,
    },
    Join(Box<Join>),
    /// The dummy table DUAL.
    Nothing,
}

#[derive(Clone, Debug)]
pub(crate) struct Join {
    pub left: TableSource,
    pub right: TableSource,
    pub kind: JoinKind,
    pub on: Option<Expression>,
    pub using: Vec<TokenIndex>,
    pub natural: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    Left,
    Right,
}

#[derive(Clone, Debug)]
pub(crate) struct OrderItem {
    pub value: Expression,
    pub descending: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LimitClause {
    pub offset: Option<TokenIndex>,
    pub count: TokenIndex,
}

#[derive(Clone, Debug)]
pub(crate) struct Expression {
    pub span: Span,
    pub kind: ExpressionKind,
}

#[derive(Clone, Debug)]
pub(crate) enum ExpressionKind {
    /// A single token: a number, string, NULL, TRUE, FALSE or placeholder.
    Constant(TokenIndex),
    /// A constant token preceded by a minus sign.
    Negative(TokenIndex),
    Column(Column),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    Compare(Comparison, Box<[Expression; 2]>),
    /// An IN predicate: the tested value followed by the list items.
    In(Vec<Expression>),
    InQuery(Box<Expression>, Box<Query>),
    /// A BETWEEN predicate: the value, the lower bound and the upper bound.
    Between(Box<[Expression; 3]>),
    Row(Vec<Expression>),
    Call(Call),
    /// A scalar subquery.
    Query(Box<Query>),
    Exists(Box<Query>),
    /// Any other expression, with its operands.
    Other(Vec<Expression>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub database: Option<TokenIndex>,
    pub table: Option<TokenIndex>,
    pub name: TokenIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// The operator `<>` or `!=`.
    Different,
    /// The NULL-safe equality operator `<=>`.
    Same,
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub name: TokenIndex,
    pub distinct: bool,
    /// Whether the argument is `*`, as in COUNT(*).
    pub star: bool,
    pub arguments: Vec<Expression>,
    /// Whether the arguments are only comma-separated expressions, without keywords such as ORDER
    /// BY.
    pub is_plain: bool,
    /// Whether the call has an OVER clause. The expressions of that clause are further arguments.
    pub window: bool,
    /// Indexes of the arguments that form the window's PARTITION BY.
    pub partition: std::ops::Range<usize>,
}

#[derive(Clone, Debug)]
pub(crate) struct Insert {
    pub target: TableSource,
    /// The column list, or `None` for all columns in table order.
    pub columns: Option<Vec<TokenIndex>>,
    pub rows: InsertRows,
    /// Assignments of ON DUPLICATE KEY UPDATE.
    pub update: Vec<(Column, Expression)>,
    /// The expressions of the RETURNING clause, if there is one.
    pub returning: Option<Vec<Expression>>,
}

#[derive(Clone, Debug)]
pub(crate) enum InsertRows {
    /// VALUES rows, each with its span including the parentheses.
    Values(Vec<(Span, Vec<Expression>)>),
    /// Assignments of the `INSERT .. SET a = 1` form.
    Set(Vec<(Column, Expression)>),
    Query(Box<Query>),
}

#[derive(Clone, Debug)]
pub(crate) struct Update {
    pub source: TableSource,
    pub source_span: Span,
    pub set: Vec<(Column, Expression)>,
    pub filter: RowFilter,
}

/// The clauses that select the rows of an UPDATE or DELETE.
#[derive(Clone, Debug)]
pub(crate) struct RowFilter {
    pub condition: Option<Expression>,
    pub order: Vec<OrderItem>,
    pub limit: Option<LimitClause>,
    /// Tokens of all three clauses.
    pub span: Span,
}

#[derive(Clone, Debug)]
pub(crate) struct Delete {
    /// Target tables of a multi-table `DELETE a, b FROM ..`.
    pub targets: Vec<TableName>,
    pub source: TableSource,
    pub source_span: Span,
    pub filter: RowFilter,
    pub returning: Option<Vec<Expression>>,
}

#[derive(Clone, Debug)]
pub(crate) struct DdlStatement {
    pub verb: DdlVerb,
    /// Tables that are created, altered or dropped.
    pub tables: Vec<TableName>,
    /// Tables that foreign keys reference.
    pub references: Vec<TableName>,
    /// Names of indexes and constraints that may differ on the servers.
    pub names: Vec<(TokenIndex, NameUse)>,
    pub is_view: bool,
    pub is_temporary: bool,
    /// First keyword that copies rows from another table, or renames a table.
    pub copy_or_rename_token: Option<TokenIndex>,
    /// The table whose definition CREATE TABLE .. LIKE copies.
    pub template: Option<TableName>,
}

/// The role of an index or constraint name in DDL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameUse {
    /// A new foreign key or CHECK constraint, whose name must be unique within a database.
    NewConstraint,
    Constraint,
    Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DdlVerb {
    Create,
    Alter,
    Drop,
    Truncate,
    /// ANALYZE, OPTIMIZE, CHECK, REPAIR or CHECKSUM TABLE.
    Maintain,
}

#[derive(Clone, Debug)]
pub(crate) struct Inspection {
    pub kind: InspectionKind,
    pub table: Option<TableName>,
    /// The `FROM database` clause, which rewriting removes.
    pub database: Option<Span>,
    /// The LIKE or WHERE clause.
    pub filter: Option<Span>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InspectionKind {
    /// The SHOW TABLES statement.
    Tables,
    /// SHOW COLUMNS or DESCRIBE.
    Columns,
    Indexes,
    TableStatus,
    Triggers,
    Events,
    Procedures,
    Functions,
    /// SHOW DATABASES with a filter.
    Databases,
    /// The SHOW CREATE TABLE statement.
    Create,
    /// A statement that any server can serve, such as SHOW VARIABLES.
    Server,
}

impl Span {
    pub(crate) fn contains(self, index: TokenIndex) -> bool {
        (self.from..self.to).contains(&index)
    }
}

impl Comparison {
    /// Returns the equivalent comparison for swapped operands.
    pub(crate) fn swapped(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
            other => other,
        }
    }
}

impl Expression {
    /// Returns whether the expression contains a column reference or a subquery.
    pub(crate) fn has_column(&self) -> bool {
        match &self.kind {
            ExpressionKind::Column(_) | ExpressionKind::Query(_) | ExpressionKind::Exists(_) => {
                true
            }
            _ => self.children().any(Self::has_column),
        }
    }

    /// Returns the direct subexpressions, excluding those inside subqueries.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        use ExpressionKind::*;
        let items: &[Self] = match &self.kind {
            And(items) | Or(items) | In(items) | Row(items) | Other(items) => items,
            Compare(_, items) => &**items,
            Between(items) => &**items,
            InQuery(value, _) => std::slice::from_ref(&**value),
            Call(call) => &call.arguments,
            Constant(_) | Negative(_) | Column(_) | Query(_) | Exists(_) => &[],
        };
        items.iter()
    }
}

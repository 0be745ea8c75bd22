//! Parsing of SELECT, UNION, WITH and FROM clauses.

use super::{
    CommonTableExpression, ItemValue, Join, JoinKind, LimitClause, OrderItem, Parser, Query,
    QueryBody, Select, SelectItem, SetOperator, Span, TableName, TableSource,
};
use crate::Rejection;
use crate::lexer::TokenKind;

const SELECT_OPTIONS: [&str; 8] = [
    "ALL",
    "HIGH_PRIORITY",
    "STRAIGHT_JOIN",
    "SQL_SMALL_RESULT",
    "SQL_BIG_RESULT",
    "SQL_BUFFER_RESULT",
    "SQL_NO_CACHE",
    "SQL_CACHE",
];

/// Maximum number of tables in a FROM clause, as in MySQL.
const TABLES_MAX: usize = 61;

impl Parser<'_> {
    pub(super) fn parse_query(&mut self) -> Result<Query, Rejection> {
        self.parse_nested(Self::parse_query_clauses)
    }

    /// Returns whether a query starts at the current token, which follows an opening parenthesis.
    /// In `((SELECT ..) d JOIN t)` or `((SELECT ..) + 1)`, the inner query is only an operand.
    pub(super) fn is_query(&self) -> bool {
        let first = (self.position..)
            .find(|&index| !self.lexed.token_is(index, "("))
            .unwrap_or(self.position);
        if !self.lexed.token_is_any(first, &["SELECT", "WITH"]) {
            return false;
        }

        let mut depth = 0_usize;
        let end = (self.position..self.lexed.tokens.len()).find(|&index| {
            depth += usize::from(self.lexed.token_is(index, "("));
            depth = depth.saturating_sub(usize::from(self.lexed.token_is(index, ")")));
            depth == 0
        });

        let continuations = [")", "UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT"];
        first == self.position
            || end.is_some_and(|end| self.lexed.token_is_any(end + 1, &continuations))
    }

    /// Parses a query: its WITH clause, its SELECTs with the set operators between them, and the
    /// clauses that apply to the whole result.
    fn parse_query_clauses(&mut self) -> Result<Query, Rejection> {
        let from = self.position;
        let mut with = Vec::new();
        if self.accept("WITH") {
            let recursive = self.accept("RECURSIVE");
            loop {
                with.push(self.parse_common_table(recursive)?);
                if !self.accept(",") {
                    break;
                }
            }
        }

        let mut first = self.parse_query_body()?;
        let mut further_operands = Vec::new();
        loop {
            let operator = if self.accept("UNION") {
                if self.accept("ALL") {
                    SetOperator::UnionAll
                } else {
                    SetOperator::Union
                }
            } else if self.accept_any(&["INTERSECT", "EXCEPT", "MINUS"]) {
                self.accept("ALL");
                SetOperator::Other
            } else {
                break;
            };
            // DISTINCT is the default, so the keyword changes nothing.
            self.accept("DISTINCT");
            let from = self.position;
            let body = self.parse_query_body()?;
            further_operands.push((operator, wrap_in_query(from, body)));
        }

        if !further_operands.is_empty() {
            first = wrap_in_query(from, first);
        }

        let order = if self.accept("ORDER") {
            self.expect("BY")?;
            self.parse_order_list()?
        } else {
            Vec::new()
        };
        let limit_position = self.position;
        let limit = self.parse_limit()?;
        // INTO may come before or after the locking clauses, or inside the first SELECT.
        let mut into = self.parse_into()?;
        let mut locked = Vec::new();
        let locks = self.parse_locking_clauses(&mut locked)?;
        into = into.or(self.parse_into()?);
        if let QueryBody::Select(select) = &first {
            into = into.or(select.into);
        }

        Ok(Query {
            span: self.span_from(from),
            with,
            first,
            further_operands,
            order,
            limit,
            locks,
            limit_position,
            locked,
            into,
        })
    }

    fn parse_common_table(&mut self, recursive: bool) -> Result<CommonTableExpression, Rejection> {
        let name = self.parse_name()?;
        let columns = if self.next_is("(") {
            self.parse_name_list()?
        } else {
            Vec::new()
        };

        self.expect("AS")?;
        self.expect("(")?;
        let query = self.parse_query()?;
        self.expect(")")?;
        Ok(CommonTableExpression {
            recursive,
            name,
            columns,
            query,
        })
    }

    fn parse_query_body(&mut self) -> Result<QueryBody, Rejection> {
        if self.accept("(") {
            let query = self.parse_query()?;
            self.expect(")")?;
            return Ok(QueryBody::Query(Box::new(query)));
        }
        self.expect("SELECT")?;
        Ok(QueryBody::Select(Box::new(self.parse_select()?)))
    }

    /// Parses a SELECT after its keyword, up to its WINDOW clause. ORDER BY and LIMIT belong to the
    /// enclosing query.
    fn parse_select(&mut self) -> Result<Select, Rejection> {
        let mut select = Select::default();
        loop {
            if self.next_is("DISTINCT") || self.next_is("DISTINCTROW") {
                select.distinct = Some(self.position);
                self.position += 1;
            } else if self.accept("SQL_CALC_FOUND_ROWS") {
                select.calc_found_rows = true;
            } else if !self.accept_any(&SELECT_OPTIONS) {
                break;
            }
        }

        loop {
            select.items.push(self.parse_select_item()?);
            if !self.accept(",") {
                break;
            }
        }

        select.into = self.parse_into()?;
        if self.accept("FROM") {
            select.from = Some(self.parse_from_list()?);
        }
        // The position is recorded even without a WHERE clause, so that one can be inserted.
        select.condition_position = self.position;
        if self.accept("WHERE") {
            select.condition = Some(self.parse_expression()?);
        }

        let group_start = self.position;
        if self.accept("GROUP") {
            self.expect("BY")?;
            select.group = self.parse_order_list()?;
            select.group_span = self.span_from(group_start);
            if self.accept("WITH") {
                self.expect("ROLLUP")?;
                select.rollup = true;
            }
        }

        let having_start = self.position;
        if self.accept("HAVING") {
            select.having = Some(self.parse_expression()?);
            select.having_span = self.span_from(having_start);
        }

        // A comma continues the list of windows only after `WINDOW` has started it.
        while self.accept("WINDOW") || select.windows && self.accept(",") {
            select.windows = true;
            self.parse_name()?;
            self.expect("AS")?;
            self.expect("(")?;
            self.parse_window(&mut select.window_values)?;
        }

        select.end = self.position;
        Ok(select)
    }

    fn parse_select_item(&mut self) -> Result<SelectItem, Rejection> {
        let from = self.position;
        let item = |parser: &Self, value| SelectItem {
            span: parser.span_from(from),
            alias: None,
            value,
        };

        if self.accept("*") {
            return Ok(item(self, ItemValue::All(None)));
        }
        for ahead in [2, 4] {
            let is_name = matches!(self.next_kind(), Some(TokenKind::Word | TokenKind::Name));
            let is_all = is_name
                && self.lookahead_is(1, ".")
                && self.lookahead_is(ahead, "*")
                && (ahead == 2 || self.lookahead_is(3, "."));
            if is_all {
                let name = match ahead {
                    2 => TableName {
                        database: None,
                        name: from,
                    },
                    _ => TableName {
                        database: Some(from),
                        name: from + 2,
                    },
                };
                self.position += ahead + 1;
                return Ok(item(self, ItemValue::All(Some(name))));
            }
        }

        let value = self.parse_expression()?;
        let mut item = item(self, ItemValue::Expression(value));
        item.alias = self.parse_alias(true)?;
        item.span = self.span_from(from);
        Ok(item)
    }

    pub(super) fn parse_from_list(&mut self) -> Result<TableSource, Rejection> {
        let mut source = self.parse_joins()?;
        let mut count = 0;
        while self.accept(",") {
            count += 1;
            if count > TABLES_MAX {
                return Err(self.unexpected_token());
            }
            let right = self.parse_joins()?;
            source = TableSource::Join(Box::new(Join {
                left: source,
                right,
                kind: JoinKind::Inner,
                on: None,
                using: Vec::new(),
                natural: false,
            }));
        }
        Ok(source)
    }

    /// Parses a table and the joins that follow it, as a left-deep tree. Fails if there are more
    /// than [`TABLES_MAX`].
    fn parse_joins(&mut self) -> Result<TableSource, Rejection> {
        let mut source = self.parse_table_factor()?;

        for _ in 0..TABLES_MAX {
            let natural = self.accept("NATURAL");
            let mut kind = JoinKind::Inner;
            if self.next_is("LEFT") || self.next_is("RIGHT") {
                kind = if self.next_is("LEFT") {
                    JoinKind::Left
                } else {
                    JoinKind::Right
                };
                self.position += 1;
                self.accept("OUTER");
                self.expect("JOIN")?;
            } else if self.accept("INNER") || self.accept("CROSS") {
                self.expect("JOIN")?;
            } else if !self.accept("JOIN") && !self.accept("STRAIGHT_JOIN") {
                // No join follows, which is an error only after NATURAL.
                return if natural {
                    Err(self.unexpected_token())
                } else {
                    Ok(source)
                };
            }

            let right = self.parse_table_factor()?;
            let mut join = Join {
                left: source,
                right,
                kind,
                on: None,
                using: Vec::new(),
                natural,
            };
            if self.accept("ON") {
                join.on = Some(self.parse_expression()?);
            } else if self.accept("USING") {
                join.using = self.parse_name_list()?;
            }
            source = TableSource::Join(Box::new(join));
        }
        Err(self.unexpected_token())
    }

    /// Parses one operand of a join: a table, a derived table, JSON_TABLE, or a list of tables in
    /// parentheses.
    fn parse_table_factor(&mut self) -> Result<TableSource, Rejection> {
        if self.next_is("JSON_TABLE") && self.lookahead_is(1, "(") {
            self.position += 2;
            let document = Box::new(self.parse_expression()?);
            self.skip_parentheses()?;
            let alias = self.parse_alias(false)?;
            return Ok(TableSource::JsonTable { document, alias });
        }

        let is_lateral = self.lookahead_is(1, "(") && self.accept("LATERAL");
        if self.accept("(") {
            if self.is_query() {
                let query = Box::new(self.parse_query()?);
                self.expect(")")?;
                let alias = self.parse_alias(false)?;
                let columns = if self.next_is("(") {
                    self.parse_name_list()?
                } else {
                    Vec::new()
                };
                return Ok(TableSource::Derived {
                    query,
                    alias,
                    columns,
                    is_lateral,
                });
            }
            let source = self.parse_nested(Self::parse_from_list)?;
            self.expect(")")?;
            return Ok(source);
        }

        if self.accept("DUAL") {
            return Ok(TableSource::Nothing);
        }
        let name = self.parse_table_name()?;
        // Reject other table functions, and PARTITION (p0), which refers to one physical table.
        if self.next_is("(") || self.next_is("PARTITION") {
            return Err(self.unexpected_token());
        }

        let alias = self.parse_alias(false)?;
        // Skip index hints, such as `USE INDEX FOR JOIN (a, b)`.
        while self.accept_any(&["USE", "FORCE", "IGNORE"]) {
            if !self.accept_any(&["INDEX", "KEY"]) {
                return Err(self.unexpected_token());
            }
            while !self.accept("(") {
                if !self.accept_any(&["FOR", "JOIN", "ORDER", "GROUP", "BY"]) {
                    return Err(self.unexpected_token());
                }
            }
            self.skip_parentheses()?;
        }

        Ok(TableSource::Table { name, alias })
    }

    pub(super) fn parse_order_list(&mut self) -> Result<Vec<OrderItem>, Rejection> {
        let mut items = Vec::new();
        loop {
            let value = self.parse_expression()?;
            let descending = self.accept("DESC");
            if !descending {
                self.accept("ASC");
            }
            items.push(OrderItem { value, descending });
            if !self.accept(",") {
                return Ok(items);
            }
        }
    }

    pub(super) fn parse_limit(&mut self) -> Result<Option<LimitClause>, Rejection> {
        if !self.accept("LIMIT") {
            return Ok(None);
        }

        let first = self.parse_row_count()?;
        if self.accept(",") {
            return Ok(Some(LimitClause {
                offset: Some(first),
                count: self.parse_row_count()?,
            }));
        }

        let offset = if self.accept("OFFSET") {
            Some(self.parse_row_count()?)
        } else {
            None
        };
        Ok(Some(LimitClause {
            offset,
            count: first,
        }))
    }

    fn parse_row_count(&mut self) -> Result<usize, Rejection> {
        match self.next_kind() {
            Some(TokenKind::Integer | TokenKind::Parameter) => {
                self.position += 1;
                Ok(self.position - 1)
            }
            _ => Err(self.unexpected_token()),
        }
    }

    fn parse_into(&mut self) -> Result<Option<usize>, Rejection> {
        if !self.accept("INTO") {
            return Ok(None);
        }
        let from = self.position;
        if self.accept("OUTFILE") || self.accept("DUMPFILE") {
            return Err(Rejection::unsupported(
                "INTO OUTFILE is not supported, because it would write a file on one of several servers",
                "Read the rows and write the file in the application",
            ));
        }
        while self.next_kind() == Some(TokenKind::UserVariable) || self.next_is(",") {
            self.position += 1;
        }
        Ok(Some(from))
    }

    fn parse_locking_clauses(&mut self, locked: &mut Vec<TableName>) -> Result<bool, Rejection> {
        let mut locks = false;
        loop {
            if self.accept("FOR") {
                if !self.accept("UPDATE") && !self.accept("SHARE") {
                    return Err(self.unexpected_token());
                }
                if self.accept("OF") {
                    locked.push(self.parse_table_name()?);
                    while self.accept(",") {
                        locked.push(self.parse_table_name()?);
                    }
                }
                if self.accept("SKIP") {
                    self.expect("LOCKED")?;
                } else if self.accept("WAIT") {
                    self.parse_row_count()?;
                } else {
                    self.accept("NOWAIT");
                }
            } else if self.accept("LOCK") {
                for word in ["IN", "SHARE", "MODE"] {
                    self.expect(word)?;
                }
            } else {
                return Ok(locks);
            }
            locks = true;
        }
    }
}

/// Wraps a SELECT of a UNION in a query of its own.
fn wrap_in_query(from: usize, body: QueryBody) -> QueryBody {
    let to = match &body {
        QueryBody::Select(select) => select.end,
        QueryBody::Query(_) => return body,
    };
    QueryBody::Query(Box::new(Query {
        span: Span { from, to },
        with: Vec::new(),
        first: body,
        further_operands: Vec::new(),
        order: Vec::new(),
        limit: None,
        locks: false,
        limit_position: to,
        locked: Vec::new(),
        into: None,
    }))
}

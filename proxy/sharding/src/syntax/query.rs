//! Parsing of SELECT, UNION, WITH and FROM clauses.

use super::{
    Body, Common, Item, ItemValue, Join, JoinKind, Limit, Order, Parser, Query, Select, Set,
    Source, Span, TableName,
};
use crate::Rejection;
use crate::lexer::Kind;

const OPTIONS: [&str; 8] = [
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
    pub(super) fn query(&mut self) -> Result<Query, Rejection> {
        self.deeper(Self::whole_query)
    }

    /// Returns whether a query starts at the current token, which follows an opening parenthesis.
    /// In `((SELECT ..) d JOIN t)` or `((SELECT ..) + 1)`, the inner query is only an operand.
    pub(super) fn is_query(&self) -> bool {
        let first = (self.at..).find(|&at| !self.lexed.is(at, "("));
        let first = first.unwrap_or(self.at);
        if !self.lexed.is_any(first, &["SELECT", "WITH"]) {
            return false;
        }
        let mut depth = 0_usize;
        let end = (self.at..self.lexed.tokens.len()).find(|&at| {
            depth += usize::from(self.lexed.is(at, "("));
            depth = depth.saturating_sub(usize::from(self.lexed.is(at, ")")));
            depth == 0
        });
        let continuations = [")", "UNION", "INTERSECT", "EXCEPT", "ORDER", "LIMIT"];
        first == self.at || end.is_some_and(|end| self.lexed.is_any(end + 1, &continuations))
    }

    fn whole_query(&mut self) -> Result<Query, Rejection> {
        let from = self.at;
        let mut with = Vec::new();
        if self.takes("WITH") {
            let recursive = self.takes("RECURSIVE");
            loop {
                with.push(self.common(recursive)?);
                if !self.takes(",") {
                    break;
                }
            }
        }
        let mut first = self.body()?;
        let mut others = Vec::new();
        loop {
            let set = if self.takes("UNION") {
                if self.takes("ALL") {
                    Set::UnionAll
                } else {
                    Set::Union
                }
            } else if self.takes_any(&["INTERSECT", "EXCEPT", "MINUS"]) {
                self.takes("ALL");
                Set::Other
            } else {
                break;
            };
            self.takes("DISTINCT");
            let from = self.at;
            let body = self.body()?;
            others.push((set, alone(from, body)));
        }
        if !others.is_empty() {
            first = alone(from, first);
        }
        let order = if self.takes("ORDER") {
            self.needs("BY")?;
            self.order()?
        } else {
            Vec::new()
        };
        let limit_at = self.at;
        let limit = self.limit()?;
        let mut into = self.into()?;
        let mut locked = Vec::new();
        let locks = self.locks(&mut locked)?;
        into = into.or(self.into()?);
        if let Body::Select(select) = &first {
            into = into.or(select.into);
        }
        Ok(Query {
            span: self.span(from),
            with,
            first,
            others,
            order,
            limit,
            locks,
            limit_at,
            locked,
            into,
        })
    }

    fn common(&mut self, recursive: bool) -> Result<Common, Rejection> {
        let name = self.name()?;
        let columns = if self.is("(") {
            self.names()?
        } else {
            Vec::new()
        };
        self.needs("AS")?;
        self.needs("(")?;
        let query = self.query()?;
        self.needs(")")?;
        Ok(Common {
            recursive,
            name,
            columns,
            query,
        })
    }

    fn body(&mut self) -> Result<Body, Rejection> {
        if self.takes("(") {
            let query = self.query()?;
            self.needs(")")?;
            return Ok(Body::Query(Box::new(query)));
        }
        self.needs("SELECT")?;
        Ok(Body::Select(Box::new(self.select()?)))
    }

    fn select(&mut self) -> Result<Select, Rejection> {
        let mut select = Select::default();
        loop {
            if self.is("DISTINCT") || self.is("DISTINCTROW") {
                select.distinct = Some(self.at);
                self.at += 1;
            } else if self.takes("SQL_CALC_FOUND_ROWS") {
                select.counts = true;
            } else if !self.takes_any(&OPTIONS) {
                break;
            }
        }
        loop {
            select.items.push(self.item()?);
            if !self.takes(",") {
                break;
            }
        }
        select.into = self.into()?;
        if self.takes("FROM") {
            select.from = Some(self.sources()?);
        }
        select.condition_at = self.at;
        if self.takes("WHERE") {
            select.condition = Some(self.expression()?);
        }
        let group = self.at;
        if self.takes("GROUP") {
            self.needs("BY")?;
            select.group = self.order()?;
            select.group_span = self.span(group);
            if self.takes("WITH") {
                self.needs("ROLLUP")?;
                select.rollup = true;
            }
        }
        let having = self.at;
        if self.takes("HAVING") {
            select.having = Some(self.expression()?);
            select.having_span = self.span(having);
        }
        while self.takes("WINDOW") || select.windows && self.takes(",") {
            select.windows = true;
            self.name()?;
            self.needs("AS")?;
            self.needs("(")?;
            self.window(&mut select.window_values)?;
        }
        select.end = self.at;
        Ok(select)
    }

    fn item(&mut self) -> Result<Item, Rejection> {
        let from = self.at;
        let item = |it: &Self, value| Item {
            span: it.span(from),
            alias: None,
            value,
        };
        if self.takes("*") {
            return Ok(item(self, ItemValue::All(None)));
        }
        for ahead in [2, 4] {
            let is_name = matches!(self.kind(), Some(Kind::Word | Kind::Name));
            let is_all = is_name
                && self.is_after(1, ".")
                && self.is_after(ahead, "*")
                && (ahead == 2 || self.is_after(3, "."));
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
                self.at += ahead + 1;
                return Ok(item(self, ItemValue::All(Some(name))));
            }
        }
        let value = self.expression()?;
        let mut item = item(self, ItemValue::Expression(value));
        item.alias = self.alias(true)?;
        item.span = self.span(from);
        Ok(item)
    }

    pub(super) fn sources(&mut self) -> Result<Source, Rejection> {
        let mut source = self.joined_sources()?;
        let mut count = 0;
        while self.takes(",") {
            count += 1;
            if count > TABLES_MAX {
                return Err(self.unexpected());
            }
            let right = self.joined_sources()?;
            source = Source::Join(Box::new(Join {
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

    fn joined_sources(&mut self) -> Result<Source, Rejection> {
        let mut source = self.source()?;
        for _ in 0..TABLES_MAX {
            let natural = self.takes("NATURAL");
            let mut kind = JoinKind::Inner;
            if self.is("LEFT") || self.is("RIGHT") {
                kind = if self.is("LEFT") {
                    JoinKind::Left
                } else {
                    JoinKind::Right
                };
                self.at += 1;
                self.takes("OUTER");
                self.needs("JOIN")?;
            } else if self.takes("INNER") || self.takes("CROSS") {
                self.needs("JOIN")?;
            } else if !self.takes("JOIN") && !self.takes("STRAIGHT_JOIN") {
                return if natural {
                    Err(self.unexpected())
                } else {
                    Ok(source)
                };
            }
            let right = self.source()?;
            let mut join = Join {
                left: source,
                right,
                kind,
                on: None,
                using: Vec::new(),
                natural,
            };
            if self.takes("ON") {
                join.on = Some(self.expression()?);
            } else if self.takes("USING") {
                join.using = self.names()?;
            }
            source = Source::Join(Box::new(join));
        }
        Err(self.unexpected())
    }

    fn source(&mut self) -> Result<Source, Rejection> {
        if self.is("JSON_TABLE") && self.is_after(1, "(") {
            self.at += 2;
            let document = Box::new(self.expression()?);
            self.skip_parentheses()?;
            let alias = self.alias(false)?;
            return Ok(Source::JsonTable { document, alias });
        }
        let is_lateral = self.is_after(1, "(") && self.takes("LATERAL");
        if self.takes("(") {
            if self.is_query() {
                let query = Box::new(self.query()?);
                self.needs(")")?;
                let alias = self.alias(false)?;
                let columns = if self.is("(") {
                    self.names()?
                } else {
                    Vec::new()
                };
                return Ok(Source::Derived {
                    query,
                    alias,
                    columns,
                    is_lateral,
                });
            }
            let source = self.deeper(Self::sources)?;
            self.needs(")")?;
            return Ok(source);
        }
        if self.takes("DUAL") {
            return Ok(Source::Nothing);
        }
        let name = self.table_name()?;
        // Reject other table functions, and PARTITION (p0), which refers to one physical table.
        if self.is("(") || self.is("PARTITION") {
            return Err(self.unexpected());
        }
        let alias = self.alias(false)?;
        while self.takes_any(&["USE", "FORCE", "IGNORE"]) {
            if !self.takes_any(&["INDEX", "KEY"]) {
                return Err(self.unexpected());
            }
            while !self.takes("(") {
                if !self.takes_any(&["FOR", "JOIN", "ORDER", "GROUP", "BY"]) {
                    return Err(self.unexpected());
                }
            }
            self.skip_parentheses()?;
        }
        Ok(Source::Table { name, alias })
    }

    pub(super) fn order(&mut self) -> Result<Vec<Order>, Rejection> {
        let mut items = Vec::new();
        loop {
            let value = self.expression()?;
            let descending = self.takes("DESC");
            if !descending {
                self.takes("ASC");
            }
            items.push(Order { value, descending });
            if !self.takes(",") {
                return Ok(items);
            }
        }
    }

    pub(super) fn limit(&mut self) -> Result<Option<Limit>, Rejection> {
        if !self.takes("LIMIT") {
            return Ok(None);
        }
        let first = self.count()?;
        if self.takes(",") {
            return Ok(Some(Limit {
                offset: Some(first),
                count: self.count()?,
            }));
        }
        let offset = if self.takes("OFFSET") {
            Some(self.count()?)
        } else {
            None
        };
        Ok(Some(Limit {
            offset,
            count: first,
        }))
    }

    fn count(&mut self) -> Result<usize, Rejection> {
        match self.kind() {
            Some(Kind::Integer | Kind::Parameter) => {
                self.at += 1;
                Ok(self.at - 1)
            }
            _ => Err(self.unexpected()),
        }
    }

    fn into(&mut self) -> Result<Option<usize>, Rejection> {
        if !self.takes("INTO") {
            return Ok(None);
        }
        let from = self.at;
        if self.takes("OUTFILE") || self.takes("DUMPFILE") {
            return Err(Rejection::unsupported(
                "INTO OUTFILE is not supported, because it would write a file on one of several servers",
                "Read the rows and write the file in the application",
            ));
        }
        while self.kind() == Some(Kind::UserVariable) || self.is(",") {
            self.at += 1;
        }
        Ok(Some(from))
    }

    fn locks(&mut self, locked: &mut Vec<TableName>) -> Result<bool, Rejection> {
        let mut locks = false;
        loop {
            if self.takes("FOR") {
                if !self.takes("UPDATE") && !self.takes("SHARE") {
                    return Err(self.unexpected());
                }
                if self.takes("OF") {
                    locked.push(self.table_name()?);
                    while self.takes(",") {
                        locked.push(self.table_name()?);
                    }
                }
                if self.takes("SKIP") {
                    self.needs("LOCKED")?;
                } else if self.takes("WAIT") {
                    self.count()?;
                } else {
                    self.takes("NOWAIT");
                }
            } else if self.takes("LOCK") {
                for word in ["IN", "SHARE", "MODE"] {
                    self.needs(word)?;
                }
            } else {
                return Ok(locks);
            }
            locks = true;
        }
    }
}

/// Wraps a SELECT of a UNION in a query of its own.
fn alone(from: usize, body: Body) -> Body {
    let to = match &body {
        Body::Select(select) => select.end,
        Body::Query(_) => return body,
    };
    Body::Query(Box::new(Query {
        span: Span { from, to },
        with: Vec::new(),
        first: body,
        others: Vec::new(),
        order: Vec::new(),
        limit: None,
        locks: false,
        limit_at: to,
        locked: Vec::new(),
        into: None,
    }))
}

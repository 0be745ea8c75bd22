//! Parsing of INSERT, REPLACE, UPDATE and DELETE.

use super::{
    Column, Delete, Expression, Insert, InsertRows, Parser, RowFilter, Span, TableSource, Update,
};
use crate::Rejection;

const WRITE_OPTIONS: [&str; 5] = [
    "LOW_PRIORITY",
    "DELAYED",
    "HIGH_PRIORITY",
    "QUICK",
    "IGNORE",
];

impl Parser<'_> {
    /// Parses an INSERT or a REPLACE, starting at its first keyword.
    pub(super) fn parse_insert(&mut self) -> Result<Insert, Rejection> {
        self.position += 1;
        while self.accept_any(&WRITE_OPTIONS) {}
        self.accept("INTO");
        let target = TableSource::Table {
            name: self.parse_table_name()?,
            alias: None,
        };

        // A parenthesis starts either the column list or a query.
        let has_columns =
            self.next_is("(") && !self.lookahead_is(1, "SELECT") && !self.lookahead_is(1, "WITH");
        let columns = if has_columns {
            Some(self.parse_name_list()?)
        } else {
            None
        };

        let rows = if self.accept("VALUES") || self.accept("VALUE") {
            InsertRows::Values(self.parse_value_rows()?)
        } else if self.accept("SET") {
            InsertRows::Set(self.parse_assignments()?)
        } else {
            InsertRows::Query(Box::new(self.parse_query()?))
        };

        // MySQL 8 allows an alias for the inserted row.
        if self.accept("AS") {
            self.parse_name()?;
            if self.next_is("(") {
                self.parse_name_list()?;
            }
        }

        let mut update = Vec::new();
        if self.accept("ON") {
            for word in ["DUPLICATE", "KEY", "UPDATE"] {
                self.expect(word)?;
            }
            update = self.parse_assignments()?;
        }

        let returning = self.parse_returning()?;
        Ok(Insert {
            target,
            columns,
            rows,
            update,
            returning,
        })
    }

    /// Parses the rows after VALUES, and returns each with its span.
    fn parse_value_rows(&mut self) -> Result<Vec<(Span, Vec<Expression>)>, Rejection> {
        let mut rows = Vec::new();
        loop {
            let from = self.position;
            self.expect("(")?;
            let mut values = Vec::new();
            while !self.accept(")") {
                if !values.is_empty() {
                    self.expect(",")?;
                }
                values.push(self.parse_expression()?);
            }
            rows.push((self.span_from(from), values));
            if !self.accept(",") {
                return Ok(rows);
            }
        }
    }

    fn parse_returning(&mut self) -> Result<Option<Vec<Expression>>, Rejection> {
        if !self.accept("RETURNING") {
            return Ok(None);
        }

        let mut values = Vec::new();
        loop {
            if !self.accept("*") {
                values.push(self.parse_expression()?);
                self.parse_alias(true)?;
            }
            if !self.accept(",") {
                return Ok(Some(values));
            }
        }
    }

    fn parse_assignments(&mut self) -> Result<Vec<(Column, Expression)>, Rejection> {
        let mut assignments = Vec::new();
        loop {
            let name = self.parse_table_name()?;
            let mut column = Column {
                database: None,
                table: name.database,
                name: name.name,
            };
            if self.accept(".") {
                column = Column {
                    database: name.database,
                    table: Some(name.name),
                    name: self.parse_name()?,
                };
            }

            if !self.accept("=") {
                self.expect(":=")?;
            }
            assignments.push((column, self.parse_expression()?));
            if !self.accept(",") {
                return Ok(assignments);
            }
        }
    }

    pub(super) fn parse_update(&mut self) -> Result<Update, Rejection> {
        self.position += 1;
        while self.accept_any(&WRITE_OPTIONS) {}

        let from = self.position;
        let source = self.parse_from_list()?;
        let source_span = self.span_from(from);

        self.expect("SET")?;
        let set = self.parse_assignments()?;
        Ok(Update {
            source,
            source_span,
            set,
            filter: self.parse_filter()?,
        })
    }

    fn parse_filter(&mut self) -> Result<RowFilter, Rejection> {
        let from = self.position;
        let condition = if self.accept("WHERE") {
            Some(self.parse_expression()?)
        } else {
            None
        };

        let mut order = Vec::new();
        if self.accept("ORDER") {
            self.expect("BY")?;
            order = self.parse_order_list()?;
        }

        Ok(RowFilter {
            condition,
            order,
            limit: self.parse_limit()?,
            span: self.span_from(from),
        })
    }

    pub(super) fn parse_delete(&mut self) -> Result<Delete, Rejection> {
        self.position += 1;
        while self.accept_any(&WRITE_OPTIONS) {}

        let mut targets = Vec::new();
        if !self.accept("FROM") {
            loop {
                targets.push(self.parse_table_name()?);
                if self.accept(".") {
                    self.expect("*")?;
                }
                if !self.accept(",") {
                    break;
                }
            }
            self.expect("FROM")?;
        }

        let from = self.position;
        let source = self.parse_from_list()?;
        let source_span = self.span_from(from);
        // The form `DELETE FROM a USING a JOIN b` is not supported.
        if self.next_is("USING") {
            return Err(self.unexpected_token());
        }

        let filter = self.parse_filter()?;
        let returning = self.parse_returning()?;
        Ok(Delete {
            targets,
            source,
            source_span,
            filter,
            returning,
        })
    }
}

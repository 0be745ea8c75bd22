//! Parsing of INSERT, REPLACE, UPDATE and DELETE.

use super::{Column, Delete, Expression, Filter, Insert, Parser, Rows, Source, Update};
use crate::Rejection;

const OPTIONS: [&str; 5] = [
    "LOW_PRIORITY",
    "DELAYED",
    "HIGH_PRIORITY",
    "QUICK",
    "IGNORE",
];

impl Parser<'_> {
    pub(super) fn insert(&mut self) -> Result<Insert, Rejection> {
        self.at += 1;
        while self.takes_any(&OPTIONS) {}
        self.takes("INTO");
        let target = Source::Table {
            name: self.table_name()?,
            alias: None,
        };
        let has_columns = self.is("(") && !self.is_after(1, "SELECT") && !self.is_after(1, "WITH");
        let columns = if has_columns {
            Some(self.names()?)
        } else {
            None
        };
        let rows = if self.takes("VALUES") || self.takes("VALUE") {
            let mut rows = Vec::new();
            loop {
                let from = self.at;
                self.needs("(")?;
                let mut values = Vec::new();
                while !self.takes(")") {
                    if !values.is_empty() {
                        self.needs(",")?;
                    }
                    values.push(self.expression()?);
                }
                rows.push((self.span(from), values));
                if !self.takes(",") {
                    break;
                }
            }
            Rows::Values(rows)
        } else if self.takes("SET") {
            Rows::Set(self.assignments()?)
        } else {
            Rows::Query(Box::new(self.query()?))
        };
        // MySQL 8 allows an alias for the inserted row.
        if self.takes("AS") {
            self.name()?;
            if self.is("(") {
                self.names()?;
            }
        }
        let mut update = Vec::new();
        if self.takes("ON") {
            for word in ["DUPLICATE", "KEY", "UPDATE"] {
                self.needs(word)?;
            }
            update = self.assignments()?;
        }
        let returning = self.returning()?;
        Ok(Insert {
            target,
            columns,
            rows,
            update,
            returning,
        })
    }

    fn returning(&mut self) -> Result<Option<Vec<Expression>>, Rejection> {
        if !self.takes("RETURNING") {
            return Ok(None);
        }
        let mut values = Vec::new();
        loop {
            if !self.takes("*") {
                values.push(self.expression()?);
                self.alias(true)?;
            }
            if !self.takes(",") {
                return Ok(Some(values));
            }
        }
    }

    fn assignments(&mut self) -> Result<Vec<(Column, Expression)>, Rejection> {
        let mut assignments = Vec::new();
        loop {
            let name = self.table_name()?;
            let mut column = Column {
                database: None,
                table: name.database,
                name: name.name,
            };
            if self.takes(".") {
                column = Column {
                    database: name.database,
                    table: Some(name.name),
                    name: self.name()?,
                };
            }
            if !self.takes("=") {
                self.needs(":=")?;
            }
            assignments.push((column, self.expression()?));
            if !self.takes(",") {
                return Ok(assignments);
            }
        }
    }

    pub(super) fn update(&mut self) -> Result<Update, Rejection> {
        self.at += 1;
        while self.takes_any(&OPTIONS) {}
        let from = self.at;
        let source = self.sources()?;
        let source_span = self.span(from);
        self.needs("SET")?;
        let set = self.assignments()?;
        Ok(Update {
            source,
            source_span,
            set,
            filter: self.filter()?,
        })
    }

    fn filter(&mut self) -> Result<Filter, Rejection> {
        let from = self.at;
        let condition = if self.takes("WHERE") {
            Some(self.expression()?)
        } else {
            None
        };
        let mut order = Vec::new();
        if self.takes("ORDER") {
            self.needs("BY")?;
            order = self.order()?;
        }
        Ok(Filter {
            condition,
            order,
            limit: self.limit()?,
            span: self.span(from),
        })
    }

    pub(super) fn delete(&mut self) -> Result<Delete, Rejection> {
        self.at += 1;
        while self.takes_any(&OPTIONS) {}
        let mut targets = Vec::new();
        if !self.takes("FROM") {
            loop {
                targets.push(self.table_name()?);
                if self.takes(".") {
                    self.needs("*")?;
                }
                if !self.takes(",") {
                    break;
                }
            }
            self.needs("FROM")?;
        }
        let from = self.at;
        let source = self.sources()?;
        let source_span = self.span(from);
        // The form `DELETE FROM a USING a JOIN b` is not supported.
        if self.is("USING") {
            return Err(self.unexpected());
        }
        let filter = self.filter()?;
        let returning = self.returning()?;
        Ok(Delete {
            targets,
            source,
            source_span,
            filter,
            returning,
        })
    }
}

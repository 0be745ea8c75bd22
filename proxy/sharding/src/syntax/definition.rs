//! Parsing of SHOW and of the table references in DDL.

use super::{Definition, Inspected, Inspection, Parser, Span, Statement, TableName, Verb};
use crate::Rejection;
use crate::lexer::Kind;

impl Parser<'_> {
    pub(super) fn definition(&mut self) -> Result<Definition, Rejection> {
        let verbs = [
            ("CREATE", Verb::Create),
            ("ALTER", Verb::Alter),
            ("DROP", Verb::Drop),
            ("TRUNCATE", Verb::Truncate),
            ("ANALYZE", Verb::Maintain),
            ("OPTIMIZE", Verb::Maintain),
            ("CHECK", Verb::Maintain),
            ("REPAIR", Verb::Maintain),
            ("CHECKSUM", Verb::Maintain),
        ];
        let verb = verbs.iter().find(|(word, _)| self.is(word));
        let Some(&(_, verb)) = verb else {
            return Err(self.unexpected());
        };
        self.at += 1;
        if verb == Verb::Create && self.takes("OR") {
            self.needs("REPLACE")?;
        }
        let mut definition = Definition {
            verb,
            tables: Vec::new(),
            references: Vec::new(),
            constraints: Vec::new(),
            is_view: false,
            is_temporary: self.takes("TEMPORARY"),
            other: None,
        };
        while self.takes_any(&[
            "UNIQUE",
            "FULLTEXT",
            "SPATIAL",
            "ONLINE",
            "OFFLINE",
            "IGNORE",
            "NO_WRITE_TO_BINLOG",
            "LOCAL",
        ]) {}
        if self.takes("INDEX") {
            // `CREATE INDEX i ON t` and `DROP INDEX i ON t`. Index names are scoped to their table
            // and need no rewriting.
            if self.takes("IF") {
                self.takes("NOT");
                self.needs("EXISTS")?;
            }
            self.name()?;
            if self.takes("USING") {
                self.name()?;
            }
            self.needs("ON")?;
            definition.tables.push(self.table_name()?);
            self.details(&mut definition)?;
            return Ok(definition);
        }
        definition.is_view = self.takes("VIEW");
        if !definition.is_view
            && !self.takes("TABLE")
            && !self.takes("TABLES")
            && verb != Verb::Truncate
        {
            return Err(self.unexpected());
        }
        if self.takes("IF") {
            self.takes("NOT");
            self.needs("EXISTS")?;
        }
        definition.tables.push(self.table_name()?);
        let is_list = matches!(verb, Verb::Drop | Verb::Maintain);
        while is_list && self.takes(",") {
            definition.tables.push(self.table_name()?);
        }
        self.details(&mut definition)?;
        Ok(definition)
    }

    /// Scans the rest of a DDL statement for the names of constraints and other tables.
    fn details(&mut self, definition: &mut Definition) -> Result<(), Rejection> {
        let changes = matches!(definition.verb, Verb::Create | Verb::Alter);
        while self.kind().is_some() {
            if !changes {
                self.at += 1;
                continue;
            }
            let is_name = |ahead: usize| {
                matches!(
                    self.lexed.kind(self.at + ahead),
                    Some(Kind::Word | Kind::Name)
                )
            };
            if self.is("DROP") && self.is_after(1, "FOREIGN") && self.is_after(2, "KEY") {
                self.at += 3;
                definition.constraints.push(self.name()?);
            } else if self.is("CONSTRAINT") && is_name(1) {
                let is_unnamed = ["CHECK", "FOREIGN", "PRIMARY", "UNIQUE"]
                    .iter()
                    .any(|word| self.is_after(1, word));
                self.at += 1;
                if self.takes("IF") {
                    self.takes("NOT");
                    self.needs("EXISTS")?;
                }
                if !is_unnamed {
                    definition.constraints.push(self.name()?);
                }
            } else if self.takes("REFERENCES") {
                definition.references.push(self.table_name()?);
            } else if self.is("SELECT")
                || self.is("LIKE")
                || self.is("RENAME")
                    && !self.is_after(1, "COLUMN")
                    && !self.is_after(1, "INDEX")
                    && !self.is_after(1, "KEY")
                || self.is("EXCHANGE")
            {
                definition.other = definition.other.or(Some(self.at));
                self.at += 1;
            } else {
                self.at += 1;
            }
        }
        Ok(())
    }

    pub(super) fn show(&mut self) -> Result<Inspection, Rejection> {
        self.at += 1;
        let mut inspection = Inspection {
            kind: Inspected::Server,
            table: None,
            database: None,
            filter: None,
        };
        let from = self.at;
        self.takes_any(&["FULL", "EXTENDED"]);
        if self.takes("TABLES") {
            inspection.kind = Inspected::Tables;
            self.database(&mut inspection)?;
            inspection.filter = self.lexed.kind(self.at).map(|_| self.span_to_end());
        } else if self.takes_any(&["COLUMNS", "FIELDS", "INDEX", "INDEXES", "KEYS"]) {
            inspection.kind = Inspected::Columns;
            if !self.takes("FROM") {
                self.needs("IN")?;
            }
            inspection.table = Some(self.table_name()?);
            self.database(&mut inspection)?;
        } else if self.takes("CREATE") {
            if !self.takes("TABLE") && !self.takes("VIEW") {
                return Err(self.unexpected());
            }
            inspection.kind = Inspected::Create;
            inspection.table = Some(self.table_name()?);
        } else if self.is("TABLE") {
            // SHOW TABLE STATUS is not supported, because it returns one row per physical table.
            return Err(self.unexpected());
        } else {
            self.at = from;
        }
        // Skip any LIKE or WHERE clause.
        self.at = self.lexed.tokens.len();
        Ok(inspection)
    }

    fn span_to_end(&self) -> Span {
        Span {
            from: self.at,
            to: self.lexed.tokens.len(),
        }
    }

    /// Parses `FROM database`, whose logical name may differ from the name on the servers.
    fn database(&mut self, inspection: &mut Inspection) -> Result<(), Rejection> {
        let from = self.at;
        if self.takes("FROM") || self.takes("IN") {
            self.name()?;
            inspection.database = Some(self.span(from));
        }
        Ok(())
    }

    /// Parses `EXPLAIN SELECT ..` or `DESCRIBE t`.
    pub(super) fn explain(&mut self) -> Result<Statement, Rejection> {
        self.at += 1;
        if self.takes("FORMAT") {
            self.needs("=")?;
            self.name()?;
        }
        self.takes_any(&["EXTENDED", "PARTITIONS"]);
        if [
            "SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "(",
        ]
        .iter()
        .any(|word| self.is(word))
        {
            return Ok(Statement::Explain(Box::new(self.statement()?)));
        }
        let table: TableName = self.table_name()?;
        self.at = self.lexed.tokens.len();
        Ok(Statement::Inspect(Inspection {
            kind: Inspected::Columns,
            table: Some(table),
            database: None,
            filter: None,
        }))
    }
}

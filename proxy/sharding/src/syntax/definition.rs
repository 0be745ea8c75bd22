//! Parsing of SHOW and of the table references in DDL.

use super::{Definition, Inspected, Inspection, NameUse, Parser, Span, Statement, TableName, Verb};
use crate::Rejection;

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
            names: Vec::new(),
            is_view: false,
            is_temporary: self.takes("TEMPORARY"),
            other: None,
            template: None,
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
            self.condition_on_existence()?;
            let name = self.name()?;
            if verb == Verb::Drop {
                definition.names.push((name, NameUse::Index));
            }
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
        self.condition_on_existence()?;
        definition.tables.push(self.table_name()?);
        let is_list = matches!(verb, Verb::Drop | Verb::Maintain);
        while is_list && self.takes(",") {
            definition.tables.push(self.table_name()?);
        }
        self.details(&mut definition)?;
        Ok(definition)
    }

    /// Skips `IF EXISTS` or `IF NOT EXISTS`.
    pub(super) fn condition_on_existence(&mut self) -> Result<(), Rejection> {
        if self.takes("IF") {
            self.takes("NOT");
            self.needs("EXISTS")?;
        }
        Ok(())
    }

    /// Scans the rest of a DDL statement for the names of indexes, constraints and other tables.
    fn details(&mut self, definition: &mut Definition) -> Result<(), Rejection> {
        let lexed = self.lexed;
        if !matches!(definition.verb, Verb::Create | Verb::Alter) {
            self.at = lexed.tokens.len();
        }
        while self.kind().is_some() {
            let at = self.at;
            let is_change = lexed.is_any(at, &["DROP", "ALTER", "RENAME"]);
            self.at += 1;
            if is_change && self.takes_any(&["INDEX", "KEY"]) {
                self.condition_on_existence()?;
                definition.names.push((self.name()?, NameUse::Index));
            } else if is_change && self.takes_any(&["FOREIGN", "CONSTRAINT", "CHECK"]) {
                self.takes("KEY");
                self.condition_on_existence()?;
                definition.names.push((self.name()?, NameUse::Constraint));
            } else if lexed.is(at, "CONSTRAINT") {
                self.condition_on_existence()?;
                // The name of a UNIQUE constraint belongs to its table, like that of any index.
                if lexed.is_any(self.at + 1, &["FOREIGN", "CHECK"]) {
                    definition
                        .names
                        .push((self.name()?, NameUse::NewConstraint));
                    self.at += 1;
                }
            } else if lexed.is(at, "FOREIGN") && self.takes("KEY") {
                self.condition_on_existence()?;
                if lexed.is_identifier(self.at) {
                    definition
                        .names
                        .push((self.name()?, NameUse::NewConstraint));
                }
            } else if lexed.is(at, "REFERENCES") {
                definition.references.push(self.table_name()?);
            } else if lexed.is(at, "LIKE") && at <= definition.tables[0].name + 2 {
                // Elsewhere, LIKE is the operator in a CHECK constraint.
                definition.template = Some(self.table_name()?);
            } else if lexed.is_any(at, &["SELECT", "EXCHANGE"])
                || lexed.is(at, "RENAME") && !self.is("COLUMN")
            {
                definition.other = definition.other.or(Some(at));
            }
        }
        Ok(())
    }

    pub(super) fn show(&mut self) -> Result<Inspection, Rejection> {
        self.at += 1;
        while self.takes_any(&["FULL", "EXTENDED"]) {}
        let kinds: [(&[&str], &str, Inspected); 10] = [
            (&["TABLES"], "", Inspected::Tables),
            (&["COLUMNS", "FIELDS"], "", Inspected::Columns),
            (&["INDEX", "INDEXES", "KEYS"], "", Inspected::Indexes),
            (&["TRIGGERS"], "", Inspected::Triggers),
            (&["EVENTS"], "", Inspected::Events),
            (&["DATABASES", "SCHEMAS"], "", Inspected::Databases),
            (&["TABLE"], "STATUS", Inspected::TableStatus),
            (&["PROCEDURE"], "STATUS", Inspected::Procedures),
            (&["FUNCTION"], "STATUS", Inspected::Functions),
            (&["CREATE"], "", Inspected::Create),
        ];
        let found = kinds.iter().find(|(first, second, _)| {
            self.lexed.is_any(self.at, first) && (second.is_empty() || self.is_after(1, second))
        });
        let mut inspection = Inspection {
            kind: Inspected::Server,
            table: None,
            database: None,
            filter: None,
        };
        if let Some((_, second, kind)) = found {
            self.at += 1 + usize::from(!second.is_empty());
            inspection.kind = *kind;
            let before_table: &[&str] = match kind {
                Inspected::Columns | Inspected::Indexes => &["FROM", "IN"],
                Inspected::Create => &["TABLE", "VIEW"],
                _ => &[],
            };
            if self.takes_any(before_table) {
                inspection.table = Some(self.table_name()?);
            } else if !before_table.is_empty() {
                return Err(self.unexpected());
            }
            self.database(&mut inspection)?;
            inspection.filter = self.kind().map(|_| self.span_to_end());
        }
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

//! Parsing of SHOW and of the table references in DDL.

use super::{
    DdlStatement, DdlVerb, Inspection, InspectionKind, NameUse, Parser, Span, Statement, TableName,
};
use crate::Rejection;

impl Parser<'_> {
    /// Parses DDL on a table, a view or an index, or a maintenance statement. Only the names are
    /// extracted; the rest is left to the servers.
    pub(super) fn parse_definition(&mut self) -> Result<DdlStatement, Rejection> {
        let verbs = [
            ("CREATE", DdlVerb::Create),
            ("ALTER", DdlVerb::Alter),
            ("DROP", DdlVerb::Drop),
            ("TRUNCATE", DdlVerb::Truncate),
            ("ANALYZE", DdlVerb::Maintain),
            ("OPTIMIZE", DdlVerb::Maintain),
            ("CHECK", DdlVerb::Maintain),
            ("REPAIR", DdlVerb::Maintain),
            ("CHECKSUM", DdlVerb::Maintain),
        ];

        let verb = verbs.iter().find(|(word, _)| self.next_is(word));
        let Some(&(_, verb)) = verb else {
            return Err(self.unexpected_token());
        };
        self.position += 1;
        if verb == DdlVerb::Create && self.accept("OR") {
            self.expect("REPLACE")?;
        }

        let mut definition = DdlStatement {
            verb,
            tables: Vec::new(),
            references: Vec::new(),
            names: Vec::new(),
            is_view: false,
            is_temporary: self.accept("TEMPORARY"),
            copy_or_rename_token: None,
            template: None,
        };
        // Skip the modifiers, which do not affect routing.
        while self.accept_any(&[
            "UNIQUE",
            "FULLTEXT",
            "SPATIAL",
            "ONLINE",
            "OFFLINE",
            "IGNORE",
            "NO_WRITE_TO_BINLOG",
            "LOCAL",
        ]) {}

        // `CREATE INDEX name ON table` and `DROP INDEX name ON table`.
        if self.accept("INDEX") {
            self.skip_existence_condition()?;
            let name = self.parse_name()?;
            if verb == DdlVerb::Drop {
                definition.names.push((name, NameUse::Index));
            }
            if self.accept("USING") {
                self.parse_name()?;
            }
            self.expect("ON")?;
            definition.tables.push(self.parse_table_name()?);
            self.scan_definition_names(&mut definition)?;
            return Ok(definition);
        }

        // The keyword TABLE is optional only in TRUNCATE.
        definition.is_view = self.accept("VIEW");
        if !definition.is_view
            && !self.accept("TABLE")
            && !self.accept("TABLES")
            && verb != DdlVerb::Truncate
        {
            return Err(self.unexpected_token());
        }

        self.skip_existence_condition()?;
        definition.tables.push(self.parse_table_name()?);
        let is_list = matches!(verb, DdlVerb::Drop | DdlVerb::Maintain);
        while is_list && self.accept(",") {
            definition.tables.push(self.parse_table_name()?);
        }

        self.scan_definition_names(&mut definition)?;
        Ok(definition)
    }

    /// Skips `IF EXISTS` or `IF NOT EXISTS`.
    pub(super) fn skip_existence_condition(&mut self) -> Result<(), Rejection> {
        if self.accept("IF") {
            self.accept("NOT");
            self.expect("EXISTS")?;
        }
        Ok(())
    }

    /// Scans the rest of a DDL statement for the names of indexes, constraints and other tables.
    fn scan_definition_names(&mut self, definition: &mut DdlStatement) -> Result<(), Rejection> {
        let lexed = self.lexed;
        // Other statements contain no further names.
        if !matches!(definition.verb, DdlVerb::Create | DdlVerb::Alter) {
            self.position = lexed.tokens.len();
        }

        while self.next_kind().is_some() {
            let index = self.position;
            let is_change = lexed.token_is_any(index, &["DROP", "ALTER", "RENAME"]);
            self.position += 1;
            if is_change && self.accept_any(&["INDEX", "KEY"]) {
                self.skip_existence_condition()?;
                definition.names.push((self.parse_name()?, NameUse::Index));
            } else if is_change && self.accept_any(&["FOREIGN", "CONSTRAINT", "CHECK"]) {
                // `KEY` follows only `FOREIGN`.
                self.accept("KEY");
                self.skip_existence_condition()?;
                definition
                    .names
                    .push((self.parse_name()?, NameUse::Constraint));
            } else if lexed.token_is(index, "CONSTRAINT") {
                self.skip_existence_condition()?;
                // The name of a UNIQUE constraint belongs to its table, like that of any index.
                if lexed.token_is_any(self.position + 1, &["FOREIGN", "CHECK"]) {
                    definition
                        .names
                        .push((self.parse_name()?, NameUse::NewConstraint));
                    self.position += 1;
                }
            } else if lexed.token_is(index, "FOREIGN") && self.accept("KEY") {
                self.skip_existence_condition()?;
                if lexed.is_identifier(self.position) {
                    definition
                        .names
                        .push((self.parse_name()?, NameUse::NewConstraint));
                }
            } else if lexed.token_is(index, "REFERENCES") {
                definition.references.push(self.parse_table_name()?);
            } else if lexed.token_is(index, "LIKE") && index <= definition.tables[0].name + 2 {
                // Elsewhere, LIKE is the operator in a CHECK constraint.
                definition.template = Some(self.parse_table_name()?);
            // These keywords copy or move rows between tables. The first one is recorded.
            } else if lexed.token_is_any(index, &["SELECT", "EXCHANGE"])
                || lexed.token_is(index, "RENAME") && !self.next_is("COLUMN")
            {
                definition.copy_or_rename_token = definition.copy_or_rename_token.or(Some(index));
            }
        }

        Ok(())
    }

    /// Parses a SHOW statement. One that lists no database objects has the kind `Server`.
    pub(super) fn parse_show(&mut self) -> Result<Inspection, Rejection> {
        self.position += 1;
        while self.accept_any(&["FULL", "EXTENDED"]) {}

        // Each kind has the alternatives for its first keyword, and possibly a second keyword.
        let kinds: [(&[&str], &str, InspectionKind); 10] = [
            (&["TABLES"], "", InspectionKind::Tables),
            (&["COLUMNS", "FIELDS"], "", InspectionKind::Columns),
            (&["INDEX", "INDEXES", "KEYS"], "", InspectionKind::Indexes),
            (&["TRIGGERS"], "", InspectionKind::Triggers),
            (&["EVENTS"], "", InspectionKind::Events),
            (&["DATABASES", "SCHEMAS"], "", InspectionKind::Databases),
            (&["TABLE"], "STATUS", InspectionKind::TableStatus),
            (&["PROCEDURE"], "STATUS", InspectionKind::Procedures),
            (&["FUNCTION"], "STATUS", InspectionKind::Functions),
            (&["CREATE"], "", InspectionKind::Create),
        ];

        let matched = kinds.iter().find(|(first, second, _)| {
            self.lexed.token_is_any(self.position, first)
                && (second.is_empty() || self.lookahead_is(1, second))
        });
        let mut inspection = Inspection {
            kind: InspectionKind::Server,
            table: None,
            database: None,
            filter: None,
        };

        if let Some((_, second, kind)) = matched {
            self.position += 1 + usize::from(!second.is_empty());
            inspection.kind = *kind;
            let table_keywords: &[&str] = match kind {
                InspectionKind::Columns | InspectionKind::Indexes => &["FROM", "IN"],
                InspectionKind::Create => &["TABLE", "VIEW"],
                _ => &[],
            };
            if self.accept_any(table_keywords) {
                inspection.table = Some(self.parse_table_name()?);
            } else if !table_keywords.is_empty() {
                return Err(self.unexpected_token());
            }
            self.parse_database_clause(&mut inspection)?;
            inspection.filter = self.next_kind().map(|_| self.span_to_end());
        }

        // The rest of the statement is left to the server.
        self.position = self.lexed.tokens.len();
        Ok(inspection)
    }

    fn span_to_end(&self) -> Span {
        Span {
            from: self.position,
            to: self.lexed.tokens.len(),
        }
    }

    /// Parses `FROM database`, whose logical name may differ from the name on the servers.
    fn parse_database_clause(&mut self, inspection: &mut Inspection) -> Result<(), Rejection> {
        let from = self.position;
        if self.accept("FROM") || self.accept("IN") {
            self.parse_name()?;
            inspection.database = Some(self.span_from(from));
        }
        Ok(())
    }

    /// Parses `EXPLAIN SELECT ..` or `DESCRIBE t`.
    pub(super) fn parse_explain(&mut self) -> Result<Statement, Rejection> {
        self.position += 1;
        if self.accept("FORMAT") {
            self.expect("=")?;
            self.parse_name()?;
        }
        self.accept_any(&["EXTENDED", "PARTITIONS"]);

        if [
            "SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "(",
        ]
        .iter()
        .any(|word| self.next_is(word))
        {
            return Ok(Statement::Explain(Box::new(self.parse_any_statement()?)));
        }

        let table: TableName = self.parse_table_name()?;
        self.position = self.lexed.tokens.len();
        Ok(Statement::Inspect(Inspection {
            kind: InspectionKind::Columns,
            table: Some(table),
            database: None,
            filter: None,
        }))
    }
}

//! Reads an SQL dump, as mysqldump, Navicat or phpMyAdmin writes it.

use std::collections::BTreeMap;
use std::io::BufRead;

use sqlparser::ast::{Expr, ObjectName, Query, SetExpr, Statement, UnaryOperator, Value};
use sqlparser::dialect::MySqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};

use crate::statements::{Piece, Pieces};
use crate::{Database, ImportError, Row, Table};

/// The values of a dump are literals and calls such as `now()`, which need few levels.
const NESTING_MAX: usize = 10;
/// The words that can come between a statement's verb and its table.
const MODIFIERS: [&str; 10] = [
    "into",
    "ignore",
    "delayed",
    "low_priority",
    "high_priority",
    "table",
    "if",
    "not",
    "exists",
    "from",
];
const CURRENT_TIME: [&str; 4] = ["now", "current_timestamp", "sysdate", "localtimestamp"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Create,
    Insert,
    Change,
}

/// Returns the verb and the table of a statement that concerns one of XXL-JOB's tables.
fn classify(statement: &[u8]) -> Option<(Verb, Table)> {
    let head = String::from_utf8_lossy(&statement[..statement.len().min(256)]).to_lowercase();
    let head = head
        .split('(')
        .next()?
        .replace(['`', '"'], " ")
        .replace(" . ", ".");
    let mut words = head.split_whitespace();
    let verb = match words.next()? {
        "create" => Verb::Create,
        "insert" | "replace" => Verb::Insert,
        "update" | "delete" => Verb::Change,
        _ => return None,
    };
    let mut words = words.skip_while(|word| MODIFIERS.contains(word)).peekable();
    let mut name = words.next()?;
    // The name may be qualified with a schema, and only one of the two may be quoted.
    if name.ends_with('.') || words.peek().is_some_and(|next| next.starts_with('.')) {
        name = words.next()?;
    }
    let name = name.rsplit('.').next()?;
    let table = Table::ALL.into_iter().find(|table| table.name() == name)?;
    Some((verb, table))
}

#[derive(Default)]
struct Reader {
    database: Database,
    /// The columns of each table, from its `CREATE TABLE`.
    defined: BTreeMap<Table, Vec<String>>,
    /// The columns of the current `INSERT`.
    columns: Vec<String>,
}

impl Database {
    /// Reads the tables of XXL-JOB from a dump, and ignores all other tables.
    ///
    /// # Errors
    /// The file is truncated, is not UTF-8, or has an invalid statement for one of those tables.
    pub fn from_dump(input: impl BufRead) -> Result<Self, ImportError> {
        let (mut pieces, mut reader, mut current) = (Pieces::new(input)?, Reader::default(), None);
        let is_wanted = |start: &[u8]| classify(start).is_some_and(|(_, table)| table.is_read());
        while let Some(piece) = pieces.next(is_wanted)? {
            if !piece.is_row {
                current = classify(&piece.bytes);
            }
            match current {
                Some((verb, table)) if table.is_read() => reader.read(verb, table, &piece)?,
                Some((Verb::Insert, table)) => _ = reader.database.unread.insert(table),
                _ => {}
            }
        }
        Ok(reader.database)
    }
}

impl Reader {
    fn read(&mut self, verb: Verb, table: Table, piece: &Piece) -> Result<(), ImportError> {
        let text = str::from_utf8(&piece.bytes).map_err(|error| {
            let before = &piece.bytes[..error.valid_up_to()];
            let line = piece.line + before.split(|byte| *byte == b'\n').count() - 1;
            let why = "the file is not UTF-8; convert it, or dump the database again with \
                       --default-character-set=utf8mb4";
            ImportError::Dump(line, why.to_owned())
        })?;
        let result = match verb {
            Verb::Create => self.create(table, text),
            Verb::Insert => self.insert(table, text, piece.is_row),
            Verb::Change => Err(ParserError::ParserError(
                "UPDATE and DELETE are not supported; load the file into a database and import that"
                    .to_owned(),
            )),
        };
        result.map_err(|error| {
            let why = match error {
                ParserError::ParserError(why) | ParserError::TokenizerError(why) => why,
                ParserError::RecursionLimitExceeded => "an expression is nested too deeply".into(),
            };
            // The parser counts lines from the start of the piece.
            let (why, place) = why.rsplit_once(" at Line: ").unwrap_or((&why, "1"));
            let line = place
                .split(',')
                .next()
                .and_then(|line| line.parse::<usize>().ok());
            let line = piece.line + line.unwrap_or(1).saturating_sub(1);
            ImportError::Dump(line, format!("{}: {why:.300}", table.name()))
        })
    }

    fn create(&mut self, table: Table, text: &str) -> Result<(), ParserError> {
        // In MySQL's ANSI mode, double quotes enclose names.
        let is_ansi = text.split('(').next().unwrap_or_default().contains('"');
        let text = text.replace('"', if is_ansi { "`" } else { "\"" });
        // The table options after the columns are not parsed, because each server has its own.
        let mut parser = parser(&text)?;
        parser.expect_keywords(&[Keyword::CREATE, Keyword::TABLE])?;
        let _ = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
        parser.parse_object_name(false)?;
        let (columns, _) = parser.parse_columns()?;
        let names = columns
            .iter()
            .map(|column| column.name.value.to_lowercase());
        self.defined.insert(table, names.collect());
        Ok(())
    }

    fn insert(&mut self, table: Table, text: &str, is_row: bool) -> Result<(), ParserError> {
        let statement = if is_row {
            statement(&format!("VALUES {text}"))?
        } else {
            statement(text)?
        };
        let source = match statement {
            Statement::Query(query) => Some(query),
            Statement::Insert(insert) => {
                self.columns = insert.columns.iter().map(last_name).collect();
                if self.columns.is_empty() {
                    self.columns = self.defined.get(&table).cloned().ok_or_else(|| {
                        invalid(
                            "the columns are unknown; dump the table's definition too, or use \
                             --complete-insert",
                        )
                    })?;
                }
                insert.source
            }
            _ => None,
        };
        let row = self.row(source.as_deref())?;
        self.database.rows.entry(table).or_default().push(row);
        Ok(())
    }

    fn row(&self, source: Option<&Query>) -> Result<Row, ParserError> {
        let values = match source.map(|query| &*query.body) {
            Some(SetExpr::Values(values)) => values.rows.first(),
            _ => None,
        };
        let values = &values
            .ok_or_else(|| invalid("only INSERT ... VALUES is supported"))?
            .content;
        if values.len() != self.columns.len() {
            let (values, columns) = (values.len(), self.columns.len());
            return Err(invalid(&format!(
                "the row has {values} values for {columns} columns"
            )));
        }
        let mut row = Row::new();
        for (column, value) in self.columns.iter().zip(values) {
            let unsupported = || invalid(&format!("the value of {column} is not a UTF-8 literal"));
            let value = literal(value).ok_or_else(unsupported)?;
            row.extend(value.map(|value| (column.clone(), value)));
        }
        Ok(row)
    }
}

fn invalid(why: &str) -> ParserError {
    ParserError::ParserError(why.to_owned())
}

fn parser(text: &str) -> Result<Parser<'static>, ParserError> {
    let parser = Parser::new(&MySqlDialect {}).with_recursion_limit(NESTING_MAX);
    parser.try_with_sql(text)
}

fn statement(text: &str) -> Result<Statement, ParserError> {
    let mut statements = parser(text)?.parse_statements()?;
    statements
        .pop()
        .ok_or_else(|| invalid("the statement is empty"))
}

fn last_name(name: &ObjectName) -> String {
    let last = name.0.last().and_then(|part| part.as_ident());
    last.map(|name| name.value.to_lowercase())
        .unwrap_or_default()
}

/// Returns a value as text, or `Some(None)` for `NULL`, `DEFAULT` and the current time.
fn literal(value: &Expr) -> Option<Option<String>> {
    match value {
        Expr::Value(value) => match &value.value {
            Value::Null => Some(None),
            Value::Number(number, _) => Some(Some(number.clone())),
            Value::Boolean(value) => Some(Some(u8::from(*value).to_string())),
            Value::HexStringLiteral(digits) => {
                let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
                let bytes: Option<Vec<u8>> = digits.as_bytes().chunks(2).map(byte).collect();
                String::from_utf8(bytes?).ok().map(Some)
            }
            text => text.clone().into_string().map(Some),
        },
        // A character set, as in `_binary 'text'`.
        Expr::Prefixed { value, .. } => literal(value),
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => Some(literal(expr)?.map(|number| format!("-{number}"))),
        Expr::Identifier(word) if word.value.eq_ignore_ascii_case("default") => Some(None),
        Expr::Function(call) if CURRENT_TIME.contains(&&*last_name(&call.name)) => Some(None),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(dump: &str) -> Vec<Row> {
        let mut database = Database::from_dump(dump.as_bytes()).unwrap();
        database.rows.remove(&Table::Jobs).unwrap_or_default()
    }

    #[test]
    fn the_forms_of_all_dump_tools_give_the_same_rows() {
        let create = "CREATE TABLE IF NOT EXISTS `xxl_job_info` (\n`id` int(11) NOT NULL AUTO_INCREMENT, \
            `job_desc` varchar(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci NULL COMMENT 'a, b;', \
            add_time datetime(0), PRIMARY KEY (`id`) USING BTREE) ENGINE = InnoDB ROW_FORMAT = Dynamic;\n";
        let row = |id: &str, text: &str| {
            Row::from([("id".into(), id.into()), ("job_desc".into(), text.into())])
        };
        for insert in [
            r"INSERT INTO `xxl_job_info` VALUES (1,'it\'s; -- a\nb',NULL),(-2,'对账',now());",
            "insert into xxl_job.XXL_JOB_INFO (job_desc, `ID`) values ('it''s; -- a\nb', 1); # (\n\
             REPLACE INTO `xxl_job`.`xxl_job_info`(`id`, job_desc) VALUES (-2, _utf8mb4'对账') /* ' */;",
            r#"INSERT INTO "xxl_job_info" ("id", "job_desc") VALUES (1,'it\'s; -- a\nb'),(-2,'对账');"#,
            "/*!40000 ALTER TABLE `xxl_job_info` DISABLE KEYS */;\r\nINSERT INTO `xxl_job`.xxl_job_info VALUES\r\n\
             (1, \"it's; -- a\\nb\", DEFAULT), -- first\r\n(-2, 0xE5AFB9E8B4A6, CURRENT_TIMESTAMP);\r\n",
        ] {
            let expected = [row("1", "it's; -- a\nb"), row("-2", "对账")];
            assert_eq!(
                jobs(&format!("\u{feff}{create}{insert}")),
                expected,
                "{insert}"
            );
        }
    }

    #[test]
    fn a_dump_in_ansi_mode_has_double_quotes() {
        let dump = r#"CREATE TABLE "xxl_job_info" ("id" int, PRIMARY KEY ("id"));
            INSERT INTO "xxl_job_info" VALUES (1);"#;
        assert_eq!(jobs(dump), [Row::from([("id".into(), "1".into())])]);
    }

    #[test]
    fn other_tables_are_skipped_without_parsing() {
        let mut dump = b"INSERT INTO xxl_job_log VALUES (1,'\xff;'),(no sql (at all));\n".to_vec();
        dump.extend(
            format!(
                "INSERT INTO xxl_job_info_copy VALUES ({});",
                "1,".repeat(100_000)
            )
            .bytes(),
        );
        let database = Database::from_dump(&dump[..]).unwrap();
        assert!(database.rows.is_empty());
        assert_eq!(Vec::from_iter(database.unread), [Table::Runs]);
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        let insert = |rest: &[u8]| {
            [
                b"\nINSERT INTO xxl_job_info (id, job_desc) VALUES (1, 'a'),\n",
                rest,
            ]
            .concat()
        };
        for (dump, expected) in [
            (
                insert(b"(2, 'b"),
                "line 3: the file ends inside this quoted string",
            ),
            (
                insert(b"(2, 'b')"),
                "line 3: the file ends inside a statement",
            ),
            (
                insert(b"(2);"),
                "line 3: xxl_job_info: the row has 1 values for 2 columns",
            ),
            (insert(b"(2,\n'b' 7);"), "line 4: xxl_job_info: Expected"),
            (
                insert(b"(2, uuid());"),
                "line 3: xxl_job_info: the value of job_desc is not",
            ),
            (
                insert(b"(2,\n'\xb6\xd4\xd5\xcb');"),
                "line 4: the file is not UTF-8",
            ),
            (
                insert(format!("(2, {}1);", "1+".repeat(50_000)).as_bytes()),
                "line 3: this statement or row is too long",
            ),
            (
                insert(format!("(2, {}1);", "1+".repeat(1_900)).as_bytes()),
                "line 3: xxl_job_info: the value of",
            ),
            (
                insert(format!("(2, {}", "(".repeat(99) + &")".repeat(100) + ";").as_bytes()),
                "line 3: xxl_job_info: ",
            ),
            (
                b"INSERT INTO xxl_job_info VALUES (1);".into(),
                "line 1: xxl_job_info: the columns are unknown",
            ),
            (
                b"\n\nDELETE FROM xxl_job_info;".into(),
                "line 3: xxl_job_info: UPDATE and DELETE",
            ),
            (
                b"-- MySQL dump 10.13  Distrib 8.0.36\n".into(),
                "line 2: the file is truncated",
            ),
            (b"\xff\xfeI\0N\0".into(), "the file is UTF-16"),
            (b"\x1f\x8b\x08".into(), "the file is compressed"),
        ] {
            let error = Database::from_dump(&dump[..]).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

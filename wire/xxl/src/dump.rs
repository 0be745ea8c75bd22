//! Reads an SQL dump, as mysqldump, Navicat or phpMyAdmin writes it.

use std::collections::BTreeMap;
use std::io::BufRead;

use diwan_wire_sql_dump::{
    Chunk, ChunkReader, DumpError, StatementError, Tokens, parse_insert_columns, parse_row,
    parse_table_columns,
};

use crate::{Database, ImportError, Table};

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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Create,
    Insert,
    Change,
}

/// Returns the verb and the table of a statement that concerns one of XXL-JOB's tables.
fn classify_statement(statement: &[u8]) -> Option<(Verb, Table)> {
    let lowercase = String::from_utf8_lossy(&statement[..statement.len().min(256)]).to_lowercase();
    let head = lowercase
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
struct DumpReader {
    database: Database,
    /// The columns of each table, from its `CREATE TABLE`.
    defined_columns: BTreeMap<Table, Vec<String>>,
    /// The columns of the current `INSERT`.
    columns: Vec<String>,
}

impl Database {
    /// Reads the tables of XXL-JOB from a dump, and ignores all other tables.
    ///
    /// # Errors
    /// The file is truncated, is not UTF-8, or has an invalid statement for one of those tables.
    pub fn from_dump(input: impl BufRead) -> Result<Self, ImportError> {
        let mut chunks = ChunkReader::new(input)?;
        let mut reader = DumpReader::default();
        let mut current = None;
        let is_wanted =
            |start: &[u8]| classify_statement(start).is_some_and(|(_, table)| table.is_imported());

        while let Some(chunk) = chunks.next_chunk(is_wanted)? {
            if !chunk.is_row {
                current = classify_statement(&chunk.bytes);
            }
            match current {
                Some((verb, table)) if table.is_imported() => {
                    reader.read_chunk(verb, table, &chunk)?
                }
                Some((Verb::Insert, table)) => _ = reader.database.skipped_tables.insert(table),
                _ => {}
            }
        }
        Ok(reader.database)
    }
}

impl DumpReader {
    fn read_chunk(&mut self, verb: Verb, table: Table, chunk: &Chunk) -> Result<(), ImportError> {
        let mut tokens = Tokens::new(chunk.text()?);
        let result = match verb {
            Verb::Create => self.read_create_table(table, &mut tokens),
            Verb::Insert => self.read_insert(table, &mut tokens, chunk.is_row),
            Verb::Change => Err(StatementError::Change),
        };

        result.map_err(|error| {
            let line = chunk.line + tokens.lines_read();
            DumpError::Invalid(line, format!("{}: {error}", table.name())).into()
        })
    }

    fn read_create_table(
        &mut self,
        table: Table,
        tokens: &mut Tokens,
    ) -> Result<(), StatementError> {
        self.defined_columns
            .insert(table, parse_table_columns(tokens)?);
        Ok(())
    }

    fn read_insert(
        &mut self,
        table: Table,
        tokens: &mut Tokens,
        is_row: bool,
    ) -> Result<(), StatementError> {
        if !is_row {
            self.columns = parse_insert_columns(tokens)?;
        }
        if self.columns.is_empty() {
            let defined_columns = self.defined_columns.get(&table).cloned();
            self.columns = defined_columns.ok_or(StatementError::UnknownColumns)?;
        }

        let row = parse_row(tokens, &self.columns)?;
        self.database.rows.entry(table).or_default().push(row);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Row;

    fn parse_job_rows(dump: &str) -> Vec<Row> {
        let mut database = Database::from_dump(dump.as_bytes()).unwrap();
        database.rows.remove(&Table::Jobs).unwrap_or_default()
    }

    #[test]
    fn all_dump_tool_formats_produce_the_same_rows() {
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
                parse_job_rows(&format!("\u{feff}{create}{insert}")),
                expected,
                "{insert}"
            );
        }
    }

    #[test]
    fn ansi_mode_dump_with_double_quoted_names_is_read() {
        let dump = r#"CREATE TABLE "xxl_job_info" ("id" int, PRIMARY KEY ("id"));
            INSERT INTO "xxl_job_info" VALUES (1);"#;
        assert_eq!(
            parse_job_rows(dump),
            [Row::from([("id".into(), "1".into())])]
        );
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
        assert_eq!(Vec::from_iter(database.skipped_tables), [Table::Runs]);
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        // Builds a dump whose second row, on line 3, is `rest`.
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
            (insert(b"(2,\n'b' 7);"), "line 4: xxl_job_info: expected"),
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

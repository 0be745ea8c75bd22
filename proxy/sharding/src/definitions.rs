//! Statements that a move reads from servers: logged ones, and the definitions of tables.

use crate::layout::MOVE_TABLE_PREFIX;
use crate::lexer::Lexed;
use crate::logical_names::{GENERATED_NAME_INFIXES, LogicalNames, new_constraint_name};
use crate::rewrite::quote_identifier;
use crate::{Context, Rejection, Rules};

/// Number of words within which DDL names the kind of its object.
const HEAD_WORDS: usize = 12;

/// The way in which a statement can change a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableChange {
    Definition,
    Rows,
}

/// Returns how a statement can change the tables that it names, if it can.
fn possible_change(lexed: &Lexed<'_>) -> Option<TableChange> {
    const OBJECTS: [&str; 12] = [
        "TABLE",
        "TABLES",
        "INDEX",
        "TRIGGER",
        "DATABASE",
        "SCHEMA",
        "TEMPORARY",
        "VIEW",
        "PROCEDURE",
        "FUNCTION",
        "EVENT",
        "USER",
    ];
    let writes = ["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD", "WITH"];
    // MariaDB logs the prefix `SET STATEMENT .. FOR`.
    let verb = if lexed.token_is(0, "SET") && lexed.token_is(1, "STATEMENT") {
        (2..lexed.tokens.len()).find(|index| lexed.token_is(*index, "FOR"))? + 1
    } else {
        0
    };

    if lexed.token_is_any(verb, &writes) {
        return Some(TableChange::Rows);
    }
    if lexed.token_is(verb, "TRUNCATE") {
        return Some(TableChange::Definition);
    }

    let object =
        (verb + 1..verb + HEAD_WORDS).find(|index| lexed.token_is_any(*index, &OBJECTS))?;
    let is_definition = if lexed.token_is(verb, "CREATE") {
        lexed.token_is_any(object, &["INDEX", "TRIGGER"])
            || lexed.token_is(object, "TABLE") && lexed.token_is(verb + 2, "REPLACE")
    } else {
        lexed.token_is_any(verb, &["ALTER", "DROP", "RENAME"])
            && lexed.token_is_any(object, &["TABLE", "TABLES", "INDEX"])
    };
    is_definition.then_some(TableChange::Definition)
}

/// Returns the first of `tables` that a statement may change, and how. The tables are in
/// `database`, and `is_default` tells whether that was the statement's default database.
///
/// Any name in the statement counts, even that of a column. A move's own renames do not count.
pub fn find_changed_table<'t>(
    sql: &[u8],
    (database, is_default): (&str, bool),
    tables: &[&'t str],
) -> Option<(&'t str, TableChange)> {
    let contexts = [false, true].map(|no_backslash_escapes| Context {
        no_backslash_escapes,
        ..Context::default()
    });
    let mut attempts = contexts.iter().map(|context| Lexed::read(sql, context));
    let Some(lexed) = attempts.find_map(Result::ok) else {
        let text = String::from_utf8_lossy(sql).to_lowercase();
        let is_named = |table: &&&str| text.contains(&table.to_lowercase());
        return Some((tables.iter().find(is_named)?, TableChange::Rows));
    };

    let change = possible_change(&lexed)?;
    let name = |index: usize| lexed.unquoted_name(index);
    let identifiers = (1..lexed.tokens.len()).filter(|index| lexed.is_identifier(*index));
    if lexed.token_is(0, "RENAME")
        && identifiers
            .clone()
            .any(|index| name(index).starts_with(MOVE_TABLE_PREFIX))
    {
        return None;
    }

    let is_in_database = |index: usize| match lexed.text(index - 1) {
        b"." if index > 1 => name(index - 2).eq_ignore_ascii_case(database),
        _ => is_default,
    };
    identifiers
        .filter(|index| is_in_database(*index))
        .find_map(|index| {
            let name = name(index);
            tables
                .iter()
                .find(|table| table.eq_ignore_ascii_case(&name))
        })
        .map(|table| (*table, change))
}

/// A physical table that is created with the definition of another one.
pub struct TableCopy<'a> {
    /// The rules under which the original exists.
    pub rules: &'a Rules,
    pub logical: &'a str,
    pub original: &'a str,
    /// The name that the copy's own rules use, and the index of its data node.
    pub node: (&'a str, usize),
    /// The name under which the copy is created.
    pub name: &'a str,
    /// Function that returns the name of the table that replaces the parent of a foreign key.
    pub parent: &'a dyn Fn(&str) -> String,
}

impl TableCopy<'_> {
    /// Returns the statement that creates the copy, from the original's `SHOW CREATE TABLE`.
    ///
    /// # Errors
    ///
    /// Fails if the definition cannot be tokenised.
    pub fn create_statement(&self, definition: &[u8]) -> Result<Vec<u8>, Rejection> {
        let lexed = Lexed::read(definition, &Context::default())?;
        let mut statement = Vec::new();
        let mut copied_bytes = 0;

        for index in 2..lexed.tokens.len() {
            let name = if index == 2 {
                self.name.to_owned()
            } else if !lexed.text(index).starts_with(b"`") {
                continue;
            } else if lexed.token_is(index - 1, "CONSTRAINT") {
                self.constraint_name(&lexed.unquoted_name(index))
            } else if lexed.token_is(index - 1, "REFERENCES") {
                (self.parent)(&lexed.unquoted_name(index))
            } else {
                continue;
            };

            let range = lexed.tokens[index].range();
            statement.extend_from_slice(&definition[copied_bytes..range.start]);
            statement.extend_from_slice(quote_identifier(&name).as_bytes());
            copied_bytes = range.end;
        }

        statement.extend_from_slice(&definition[copied_bytes..]);
        Ok(statement)
    }

    /// Returns the name that the proxy would have given a constraint in the copy.
    fn constraint_name(&self, stored: &str) -> String {
        // A server renames the names that it has generated together with their table.
        if let Some(rest) = stored.strip_prefix(self.original)
            && GENERATED_NAME_INFIXES
                .iter()
                .any(|infix| rest.starts_with(infix))
        {
            return format!("{}{rest}", self.name);
        }

        let logical = LogicalNames::new(self.rules, "", &[])
            .logical_constraint(stored.as_bytes(), self.original.as_bytes())
            .map_or(stored.into(), |name| {
                String::from_utf8_lossy(&name).into_owned()
            });
        match self.node {
            (physical, _) if physical == self.logical => logical,
            (physical, node) => new_constraint_name(&logical, physical, node, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TableChange::{Definition, Rows};

    #[test]
    fn only_statements_that_change_a_table_of_the_database_are_found() {
        for (sql, is_default, expected) in [
            ("ALTER TABLE `User` ADD x INT", true, Some(Definition)),
            (
                "/* gh */ alter online table user add x int",
                true,
                Some(Definition),
            ),
            ("ALTER TABLE user ADD x INT", false, None),
            ("ALTER TABLE shop.user ADD x INT", false, Some(Definition)),
            ("ALTER TABLE other.user ADD x INT", true, None),
            ("TRUNCATE user", true, Some(Definition)),
            (
                "DROP TABLE `user` /* generated by server */",
                true,
                Some(Definition),
            ),
            (
                "RENAME TABLE user TO _user_del, _user_gho TO user",
                true,
                Some(Definition),
            ),
            ("RENAME TABLE `user` TO `diwan_move_old_user`", true, None),
            ("CREATE UNIQUE INDEX i ON user (x)", true, Some(Definition)),
            (
                "CREATE DEFINER=`a`@`%` TRIGGER t BEFORE INSERT ON user FOR EACH ROW DO 1",
                true,
                Some(Definition),
            ),
            (
                "CREATE OR REPLACE TABLE user (x INT)",
                true,
                Some(Definition),
            ),
            (
                "CREATE TABLE IF NOT EXISTS user (x INT, INDEX (x))",
                true,
                None,
            ),
            ("CREATE VIEW v AS SELECT * FROM user", true, None),
            ("ALTER USER app IDENTIFIED BY 'x'", true, None),
            ("DROP TEMPORARY TABLE IF EXISTS user", true, None),
            ("ANALYZE TABLE user", true, None),
            ("UPDATE user SET x = 1", true, Some(Rows)),
            (
                "SET STATEMENT binlog_format='STATEMENT' FOR DELETE FROM user",
                true,
                Some(Rows),
            ),
            ("INSERT INTO log VALUES ('user')", true, None),
            ("XA START X'00',X'01',1", true, None),
        ] {
            let found = find_changed_table(sql.as_bytes(), ("shop", is_default), &["user"]);
            assert_eq!(found.map(|(_, change)| change), expected, "{sql}");
        }
    }

    #[test]
    fn a_copy_gets_its_own_names_for_the_table_its_constraints_and_its_parents() {
        let copy = TableCopy {
            rules: &Rules::default(),
            logical: "item",
            original: "item",
            node: ("item_1", 1),
            name: "parked",
            parent: &|name| format!("parked_{name}"),
        };
        let definition = "CREATE TABLE `item` (`a` int COMMENT 'CONSTRAINT `x`', \
            CONSTRAINT `item_ibfk_1` FOREIGN KEY (`a`) REFERENCES `order` (`id`), \
            CONSTRAINT `positive` CHECK (`a` > 0)) /*!50100 PARTITION BY KEY (a) */";
        let expected = "CREATE TABLE `parked` (`a` int COMMENT 'CONSTRAINT `x`', \
            CONSTRAINT `parked_ibfk_1` FOREIGN KEY (`a`) REFERENCES `parked_order` (`id`), \
            CONSTRAINT `positive_item_1` CHECK (`a` > 0)) /*!50100 PARTITION BY KEY (a) */";

        let statement = copy.create_statement(definition.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(statement).unwrap(), expected);
    }
}

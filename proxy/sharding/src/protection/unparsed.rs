//! Checks of DDL and of other statements that have no complete syntax tree. They are not rewritten,
//! so they must not read, write or rename a protected column.

use super::rules::{TableRule, is_same_name};

use crate::Rejection;
use crate::compound::is_program;
use crate::lexer::{Kind, Lexed};
use crate::syntax::At;

/// Rejects the statements that run SQL from a string or read a server's own diagnostics.
pub(super) fn check_indirect(lexed: &Lexed<'_>) -> Result<(), Rejection> {
    let is_simple = lexed.is_any(
        0,
        &["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"],
    ) || lexed.is_any(0, &["CREATE", "ALTER"]) && !is_program(lexed);
    let is_indirect = |at: At| {
        lexed.is(at, "PREPARE") && lexed.is(at + 2, "FROM")
            || lexed.is(at, "EXECUTE") && lexed.is(at + 1, "IMMEDIATE")
    };

    if lexed.is(0, "GET") || !is_simple && (0..lexed.tokens.len()).any(is_indirect) {
        return Err(Rejection::unsupported(
            "PREPARE, EXECUTE IMMEDIATE and GET DIAGNOSTICS could bypass the rules for encrypted and masked columns",
            "Use the driver's prepared statements, and SHOW WARNINGS",
        ));
    }
    Ok(())
}

/// Returns whether a DDL or SHOW statement neither has a query nor moves rows to another name.
pub(super) fn is_self_contained(lexed: &Lexed<'_>) -> bool {
    let has_query = (0..lexed.tokens.len()).any(|at| lexed.is_any(at, &["SELECT", "UNION"]));
    // `DESCRIBE ANALYZE UPDATE ..` runs a statement, although it looks like `DESCRIBE table`.
    !has_query
        && !lexed.is(1, "ANALYZE")
        && !(0..lexed.tokens.len()).any(|at| exposes_all_columns(lexed, at))
}

/// Returns whether a keyword reads all columns of a table, or gives its rows another table name.
fn exposes_all_columns(lexed: &Lexed<'_>, at: At) -> bool {
    let table_verbs = [
        "CREATE",
        "REPLACE",
        "TEMPORARY",
        "ALTER",
        "ONLINE",
        "IGNORE",
        "DROP",
        "TRUNCATE",
        "LOCK",
        "FLUSH",
        "SHOW",
        "OPTIMIZE",
        "CHECK",
        "CHECKSUM",
        "REPAIR",
        "ANALYZE",
        "LOCAL",
        "NO_WRITE_TO_BINLOG",
    ];
    let is_statement_head = || {
        at > 0 && (0..at).all(|before| lexed.is(before, "OR") || lexed.is_any(before, &table_verbs))
    };
    let is_load_target = lexed.is(0, "LOAD") && lexed.follows(at, &["INTO"]);

    lexed.is(at, "TABLE") && !is_statement_head() && !is_load_target
        || lexed.is(at, "RENAME") && !lexed.is_any(at + 1, &["COLUMN", "INDEX", "KEY"])
        || lexed.is(at, "HANDLER") && at == 0
        || lexed.is(at, "NATURAL")
        // A MERGE table lists its parts as `UNION = (a, b)`.
        || lexed.is(at, "UNION") && !(0..at).any(|before| lexed.is(before, "SELECT"))
}

/// Checks a statement that names a protected table and cannot be analysed.
pub(super) fn check_unanalysed(lexed: &Lexed<'_>, table: &TableRule) -> Result<(), Rejection> {
    // These statements use words such as USER that can also be table names.
    if lexed.is_any(0, &["GRANT", "REVOKE", "USE"])
        || lexed.is_any(0, &["CREATE", "ALTER", "DROP", "RENAME"]) && lexed.is(1, "USER")
    {
        return Ok(());
    }

    for at in 0..lexed.tokens.len() {
        let name = lexed.is_identifier(at).then(|| lexed.name(at));
        let may_name_column = name.is_some_and(|name| table.similar_column(&name).is_some());
        let is_wildcard = lexed.is(at, "*")
            && !lexed.follows(at, &["("])
            && !matches!(lexed.kind(at + 1), Some(Kind::Integer | Kind::Decimal));
        let inserts_rows = lexed.is_any(at, &["INSERT", "REPLACE", "LOAD"])
            && !lexed.is_any(at + 1, &["ON", "("])
            && !lexed.follows(at, &["OR"]);

        if may_name_column
            || is_wildcard
            || exposes_all_columns(lexed, at)
            || inserts_rows && table.has_encryption()
        {
            return Err(Rejection::unsupported(
                format!(
                    "'{}' in this statement could bypass the rules for the encrypted or masked columns of {}",
                    lexed.name(at),
                    table.name
                ),
                "Use these columns only in a plain SELECT, INSERT, UPDATE or DELETE",
            ));
        }
    }
    Ok(())
}

/// Checks DDL on a protected table. It may define, index and drop the stored columns.
pub(super) fn check_definition(lexed: &Lexed<'_>, table: &TableRule) -> Result<(), Rejection> {
    let first_parenthesis = (0..lexed.tokens.len()).find(|&at| lexed.is(at, "("));
    // For each open parenthesis, whether it lists columns or their definitions.
    let mut levels = Vec::new();

    for at in 0..lexed.tokens.len() {
        if lexed.is(at, "(") {
            levels.push(
                lexed.is(0, "CREATE") && Some(at) == first_parenthesis
                    || starts_column_list(lexed, at),
            );
        } else if lexed.is(at, ")") {
            levels.pop();
        }
        if !lexed.is_identifier(at)
            || lexed.follows(at, &["KEY", "INDEX", "UNIQUE", "CONSTRAINT", "TABLE"])
        {
            continue;
        }

        let name = lexed.name(at);
        let is_listed = lexed.follows(at, &["(", ","]) && levels.last() == Some(&true);
        let is_declaration = is_listed || is_altered_in_place(lexed, at);
        let Some(rule) = table
            .owner(&name)
            .or_else(|| table.similar_column(&name).filter(|_| !is_declaration))
        else {
            continue;
        };

        if !is_declaration {
            return Err(rule.reject(
                "renamed or used in an expression of a table definition",
                "Remove its rule first",
            ));
        }
        // A former plain column can have the logical name.
        let is_dropped = lexed.follows(at, &["DROP"])
            || lexed.follows(at, &["COLUMN"]) && lexed.follows(at - 1, &["DROP"]);
        let stored: Vec<&str> = rule.stored_columns().map(|column| &*column.name).collect();
        // A dump has that column until it is dropped, next to the cipher column.
        let is_cipher = |token: At| {
            stored
                .first()
                .is_some_and(|cipher| is_same_name(cipher, &lexed.name(token)))
        };
        let is_restored =
            lexed.is(0, "CREATE") && lexed.is(1, "TABLE") && (0..lexed.tokens.len()).any(is_cipher);
        if !is_dropped
            && !is_restored
            && !stored.is_empty()
            && !stored.iter().any(|stored| is_same_name(stored, &name))
        {
            return Err(rule.reject(
                "defined under its logical name",
                &format!("Use its stored columns in DDL: {}", stored.join(", ")),
            ));
        }
    }
    Ok(())
}

/// Returns whether the parenthesis at `open` starts the columns of a key or of `ADD (..)`.
fn starts_column_list(lexed: &Lexed<'_>, open: At) -> bool {
    let keywords = ["KEY", "INDEX", "UNIQUE", "FULLTEXT", "REFERENCES", "USING"];
    let has_name = open > 0
        && lexed.is_identifier(open - 1)
        && !lexed.follows(open, &["AS", "CHECK", "DEFAULT"]);

    lexed.follows(open, &["ADD", "COLUMN"])
        || lexed.follows(open, &keywords)
        || has_name && lexed.follows(open - 1, &keywords)
}

/// Returns whether a clause of ALTER TABLE names the column at `at` without renaming it.
fn is_altered_in_place(lexed: &Lexed<'_>, at: At) -> bool {
    let verb_before = |at: At| {
        (0..at)
            .rev()
            .find(|&before| !lexed.is_any(before, &["COLUMN", "IF", "NOT", "EXISTS"]))
    };
    let keeps_name = |old: At| {
        verb_before(old).is_some_and(|verb| lexed.is(verb, "CHANGE"))
            && is_same_name(&lexed.name(old), &lexed.name(old + 1))
    };

    verb_before(at)
        .is_some_and(|verb| lexed.is_any(verb, &["ADD", "MODIFY", "DROP", "ALTER", "AFTER"]))
        || keeps_name(at)
        || keeps_name(at.saturating_sub(1))
}

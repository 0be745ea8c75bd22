//! Checks of DDL and of other statements that have no complete syntax tree. They are not rewritten,
//! so they must not read, write or rename a protected column.

use super::rules::{TableRule, is_same_name};

use crate::Rejection;
use crate::compound::{is_stored_program, runs_dynamic_sql};
use crate::lexer::{Lexed, TokenKind};
use crate::syntax::TokenIndex;

/// Rejects the statements that run SQL from a string or read a server's own diagnostics.
pub(super) fn reject_indirect_sql(lexed: &Lexed<'_>) -> Result<(), Rejection> {
    let is_simple = lexed.token_is_any(
        0,
        &["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"],
    ) || lexed.token_is_any(0, &["CREATE", "ALTER"]) && !is_stored_program(lexed);

    if lexed.token_is(0, "GET") || !is_simple && runs_dynamic_sql(lexed) {
        return Err(Rejection::unsupported(
            "PREPARE, EXECUTE IMMEDIATE and GET DIAGNOSTICS could bypass the rules for encrypted and masked columns",
            "Use the driver's prepared statements, and SHOW WARNINGS",
        ));
    }
    Ok(())
}

/// Returns whether a DDL or SHOW statement neither has a query nor moves rows to another name.
pub(super) fn cannot_expose_rows(lexed: &Lexed<'_>) -> bool {
    let has_query =
        (0..lexed.tokens.len()).any(|index| lexed.token_is_any(index, &["SELECT", "UNION"]));
    // `DESCRIBE ANALYZE UPDATE ..` runs a statement, although it looks like `DESCRIBE table`.
    !has_query
        && !lexed.token_is(1, "ANALYZE")
        && !(0..lexed.tokens.len()).any(|index| exposes_all_columns(lexed, index))
}

/// Returns whether a keyword reads all columns of a table, or gives its rows another table name.
fn exposes_all_columns(lexed: &Lexed<'_>, index: TokenIndex) -> bool {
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
        index > 0
            && (0..index).all(|earlier| {
                lexed.token_is(earlier, "OR") || lexed.token_is_any(earlier, &table_verbs)
            })
    };
    let is_load_target = lexed.token_is(0, "LOAD") && lexed.follows(index, &["INTO"]);

    lexed.token_is(index, "TABLE") && !is_statement_head() && !is_load_target
        || lexed.token_is(index, "RENAME") && !lexed.token_is_any(index + 1, &["COLUMN", "INDEX", "KEY"])
        || lexed.token_is(index, "HANDLER") && index == 0
        || lexed.token_is(index, "NATURAL")
        // A MERGE table lists its parts as `UNION = (a, b)`.
        || lexed.token_is(index, "UNION") && !(0..index).any(|earlier| lexed.token_is(earlier, "SELECT"))
}

/// Checks a statement that names a protected table and cannot be analysed.
pub(super) fn check_unanalysed(lexed: &Lexed<'_>, table: &TableRule) -> Result<(), Rejection> {
    // These statements use words such as USER that can also be table names.
    if lexed.token_is_any(0, &["GRANT", "REVOKE", "USE"])
        || lexed.token_is_any(0, &["CREATE", "ALTER", "DROP", "RENAME"])
            && lexed.token_is(1, "USER")
    {
        return Ok(());
    }

    // Reject any token that could read or write a protected column.
    for index in 0..lexed.tokens.len() {
        let name = lexed
            .is_identifier(index)
            .then(|| lexed.unquoted_name(index));
        let may_name_column = name.is_some_and(|name| table.similar_column(&name).is_some());
        // `COUNT(*)` and a multiplication by a number are not wildcards.
        let is_wildcard = lexed.token_is(index, "*")
            && !lexed.follows(index, &["("])
            && !matches!(
                lexed.kind(index + 1),
                Some(TokenKind::Integer | TokenKind::Decimal)
            );
        // These words also appear in triggers (`INSERT ON`), as functions and in `OR REPLACE`.
        let inserts_rows = lexed.token_is_any(index, &["INSERT", "REPLACE", "LOAD"])
            && !lexed.token_is_any(index + 1, &["ON", "("])
            && !lexed.follows(index, &["OR"]);

        if may_name_column
            || is_wildcard
            || exposes_all_columns(lexed, index)
            || inserts_rows && table.has_encryption()
        {
            return Err(Rejection::unsupported(
                format!(
                    "'{}' in this statement could bypass the rules for the encrypted or masked columns of {}",
                    lexed.unquoted_name(index),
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
    let first_parenthesis = (0..lexed.tokens.len()).find(|&index| lexed.token_is(index, "("));
    // For each open parenthesis, whether it lists columns or their definitions.
    let mut is_column_list = Vec::new();

    for index in 0..lexed.tokens.len() {
        if lexed.token_is(index, "(") {
            is_column_list.push(
                lexed.token_is(0, "CREATE") && Some(index) == first_parenthesis
                    || starts_column_list(lexed, index),
            );
        } else if lexed.token_is(index, ")") {
            is_column_list.pop();
        }
        // After these keywords, a name is that of an index, a constraint or a table.
        if !lexed.is_identifier(index)
            || lexed.follows(index, &["KEY", "INDEX", "UNIQUE", "CONSTRAINT", "TABLE"])
        {
            continue;
        }

        // A column with a rule may only be declared: in a column list, or by ALTER in place.
        let name = lexed.unquoted_name(index);
        let is_listed = lexed.follows(index, &["(", ","]) && is_column_list.last() == Some(&true);
        let is_declaration = is_listed || is_altered_in_place(lexed, index);
        let Some(rule) = table
            .owning_rule(&name)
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
        let is_dropped = lexed.follows(index, &["DROP"])
            || lexed.follows(index, &["COLUMN"]) && lexed.follows(index - 1, &["DROP"]);
        let stored_names: Vec<&str> = rule.stored_columns().map(|column| &*column.name).collect();
        // A dump has that column until it is dropped, next to the cipher column.
        let is_cipher = |token: TokenIndex| {
            stored_names
                .first()
                .is_some_and(|cipher| is_same_name(cipher, &lexed.unquoted_name(token)))
        };
        let is_restored = lexed.token_is(0, "CREATE")
            && lexed.token_is(1, "TABLE")
            && (0..lexed.tokens.len()).any(is_cipher);
        if !is_dropped
            && !is_restored
            && !stored_names.is_empty()
            && !stored_names
                .iter()
                .any(|stored_names| is_same_name(stored_names, &name))
        {
            return Err(rule.reject(
                "defined under its logical name",
                &format!("Use its stored columns in DDL: {}", stored_names.join(", ")),
            ));
        }
    }

    Ok(())
}

/// Returns whether the parenthesis at `open` starts the columns of a key or of `ADD (..)`.
fn starts_column_list(lexed: &Lexed<'_>, open: TokenIndex) -> bool {
    let keywords = ["KEY", "INDEX", "UNIQUE", "FULLTEXT", "REFERENCES", "USING"];
    let has_name = open > 0
        && lexed.is_identifier(open - 1)
        && !lexed.follows(open, &["AS", "CHECK", "DEFAULT"]);

    lexed.follows(open, &["ADD", "COLUMN"])
        || lexed.follows(open, &keywords)
        || has_name && lexed.follows(open - 1, &keywords)
}

/// Returns whether a clause of ALTER TABLE names the column at `index` without renaming it.
fn is_altered_in_place(lexed: &Lexed<'_>, index: TokenIndex) -> bool {
    let verb_before = |index: TokenIndex| {
        (0..index)
            .rev()
            .find(|&earlier| !lexed.token_is_any(earlier, &["COLUMN", "IF", "NOT", "EXISTS"]))
    };
    let keeps_name = |old: TokenIndex| {
        verb_before(old).is_some_and(|verb| lexed.token_is(verb, "CHANGE"))
            && is_same_name(&lexed.unquoted_name(old), &lexed.unquoted_name(old + 1))
    };

    verb_before(index)
        .is_some_and(|verb| lexed.token_is_any(verb, &["ADD", "MODIFY", "DROP", "ALTER", "AFTER"]))
        || keeps_name(index)
        || keeps_name(index.saturating_sub(1))
}

//! The part of MySQL's syntax that dumps use: column lists and rows of literals.
//!
//! A general SQL parser would take longer to compile than most of Diwan's services.

use std::collections::BTreeMap;

use crate::tokens::{Token, Tokens};

/// The values of a row by lower-case column name. A `NULL` has no entry.
pub type Row = BTreeMap<String, String>;

const CURRENT_TIME_FUNCTIONS: [&str; 4] = ["now", "current_timestamp", "sysdate", "localtimestamp"];
const VALUES_KEYWORDS: [&str; 2] = ["values", "value"];
/// The words that start an item of `CREATE TABLE` that is not a column.
const CONSTRAINT_KEYWORDS: [&str; 9] = [
    "check",
    "constraint",
    "foreign",
    "fulltext",
    "index",
    "key",
    "primary",
    "spatial",
    "unique",
];

#[derive(Debug, thiserror::Error)]
pub enum StatementError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("UPDATE and DELETE are not supported; load the file into a database and import that")]
    Change,
    #[error("only INSERT ... VALUES is supported")]
    NoValues,
    #[error("the columns are unknown; dump the table's definition too, or use --complete-insert")]
    UnknownColumns,
    #[error("the row has {values} values for {columns} columns")]
    ValueCount { values: usize, columns: usize },
    #[error("the value of {0:.100} is not a UTF-8 literal")]
    NotLiteral(String),
}

/// Returns the column names of a `CREATE TABLE`. Types and options differ between servers, and are
/// not parsed.
pub fn parse_table_columns(tokens: &mut Tokens) -> Result<Vec<String>, StatementError> {
    let mut columns = Vec::new();
    if !tokens.any(|token| token == Token::Symbol('(')) {
        return Ok(columns);
    }

    loop {
        if !tokens.accept_word(&CONSTRAINT_KEYWORDS) {
            columns.push(parse_column_name(tokens)?);
        }
        if skip_list_item(tokens)? == ')' {
            return Ok(columns);
        }
    }
}

/// Reads an `INSERT` up to its first row, and returns the columns that it names.
pub fn parse_insert_columns(tokens: &mut Tokens) -> Result<Vec<String>, StatementError> {
    let mut columns = Vec::new();
    while !tokens.accept_symbol('(') {
        if tokens.accept_word(&VALUES_KEYWORDS) {
            return Ok(columns);
        }
        if tokens.accept_word(&["partition"]) {
            tokens.find(|token| *token == Token::Symbol(')'));
        } else if tokens.accept_word(&["set", "select"]) || tokens.next().is_none() {
            return Err(StatementError::NoValues);
        }
    }

    while !tokens.accept_symbol(')') {
        if !columns.is_empty() && !tokens.accept_symbol(',') {
            return Err(StatementError::Expected("a comma after a column name"));
        }
        columns.push(parse_column_name(tokens)?);
    }

    if !tokens.accept_word(&VALUES_KEYWORDS) {
        return Err(StatementError::NoValues);
    }
    Ok(columns)
}

/// Reads the row at the end of a statement.
pub fn parse_row(tokens: &mut Tokens, columns: &[String]) -> Result<Row, StatementError> {
    tokens.accept_word(&["row"]);
    if !tokens.accept_symbol('(') {
        return Err(StatementError::Expected("a row in parentheses"));
    }

    let mut row = Row::new();
    let mut values = 0;
    let mut delimiter = ',';
    while delimiter == ',' {
        delimiter = match columns.get(values) {
            Some(column) => parse_field(tokens, column, &mut row)?,
            None => skip_list_item(tokens)?,
        };
        values += 1;
    }

    let columns = columns.len();
    if values != columns {
        return Err(StatementError::ValueCount { values, columns });
    }

    skip_final_clause(tokens)?;
    Ok(row)
}

/// Skips `ON DUPLICATE KEY UPDATE` with its alias, and `RETURNING`. They do not affect the rows,
/// because a dump has each key once.
fn skip_final_clause(tokens: &mut Tokens) -> Result<(), StatementError> {
    let has_clause = tokens.accept_word(&["on", "as", "returning"]);

    // After a missing semicolon, the next statement must not be skipped as part of the clause.
    while !tokens.accept_word(&["create", "delete", "insert", "replace", "set"]) {
        match tokens.next() {
            None => return Ok(()),
            Some(_) if has_clause => {}
            Some(_) => break,
        }
    }
    Err(StatementError::Expected(
        "a comma or a semicolon after the row",
    ))
}

/// Adds the next value to `row`, and returns the comma or parenthesis after it.
fn parse_field(tokens: &mut Tokens, column: &str, row: &mut Row) -> Result<char, StatementError> {
    if let Some(value) = parse_value(tokens, column)? {
        row.insert(column.to_owned(), value);
    }

    match tokens.next() {
        Some(Token::Symbol(delimiter @ (',' | ')'))) => Ok(delimiter),
        Some(Token::Symbol(_)) => Err(StatementError::NotLiteral(column.to_owned())),
        _ => Err(StatementError::Expected(
            "a comma or a parenthesis after a value",
        )),
    }
}

/// Reads a value for `column`. Returns `None` for `NULL`, `DEFAULT` and the current time.
pub fn parse_value(tokens: &mut Tokens, column: &str) -> Result<Option<String>, StatementError> {
    let not_literal = || StatementError::NotLiteral(column.to_owned());

    if tokens.accept_word(&CURRENT_TIME_FUNCTIONS) {
        if tokens.accept_symbol('(') && skip_list_item(tokens)? != ')' {
            return Err(not_literal());
        }
        Ok(None)
    } else if tokens.accept_word(&["null", "default"]) {
        Ok(None)
    } else {
        parse_literal(tokens).map(Some).ok_or_else(not_literal)
    }
}

fn parse_literal(tokens: &mut Tokens) -> Option<String> {
    let mut token = tokens.next()?;
    // Skip a character set, as in `_binary 'text'` and `N'text'`.
    if matches!(&token, Token::Word(word) if word.starts_with('_') || word == "n") {
        token = tokens.next()?;
    }

    match token {
        Token::String(mut value) => {
            // MySQL joins adjacent strings.
            value.extend(std::iter::from_fn(|| tokens.accept_string()));
            Some(value)
        }
        Token::Symbol('-') => match tokens.next()? {
            Token::Word(word) if is_number(&word) => Some(format!("-{word}")),
            _ => None,
        },
        Token::Word(word) => match word.as_str() {
            "true" => Some("1".to_owned()),
            "false" => Some("0".to_owned()),
            "x" => decode_hex(&tokens.accept_string()?),
            // The value of longer bit strings depends on the type of the column.
            "b" => tokens
                .accept_string()
                .filter(|bits| bits == "0" || bits == "1"),
            _ if is_number(&word) => Some(word),
            _ => decode_hex(word.strip_prefix("0x")?),
        },
        Token::Name(_) | Token::Symbol(_) => None,
    }
}

fn is_number(word: &str) -> bool {
    word.parse().is_ok_and(f64::is_finite)
}

fn decode_hex(digits: &str) -> Option<String> {
    String::from_utf8(hex::decode(digits).ok()?).ok()
}

/// Returns the last part of a name such as `table.column`, in lower case.
pub fn parse_column_name(tokens: &mut Tokens) -> Result<String, StatementError> {
    loop {
        let Some(Token::Word(name) | Token::Name(name) | Token::String(name)) = tokens.next()
        else {
            return Err(StatementError::Expected("a column name"));
        };
        if !tokens.accept_symbol('.') {
            return Ok(name.to_lowercase());
        }
    }
}

/// Skips the rest of an item of a list, and returns the comma or parenthesis after it.
fn skip_list_item(tokens: &mut Tokens) -> Result<char, StatementError> {
    let mut depth = 0_usize;
    for token in tokens {
        match token {
            Token::Symbol(delimiter @ (',' | ')')) if depth == 0 => return Ok(delimiter),
            Token::Symbol('(') => depth += 1,
            Token::Symbol(')') => depth -= 1,
            _ => {}
        }
    }
    Err(StatementError::Expected("a closing parenthesis"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_single_value(literal: &str) -> Result<Option<String>, StatementError> {
        let row = parse_row(&mut Tokens::new(&format!("({literal})")), &["c".to_owned()]);
        row.map(|mut row| row.remove("c"))
    }

    #[test]
    fn literals_have_the_values_that_mysql_stores() {
        for (literal, expected) in [
            (
                r"'\0\b\n\r\t\Z\\\a\f\%\_'",
                Some("\0\x08\n\r\t\x1a\\af\\%\\_"),
            ),
            (r#"'a''b""' "c""d" ''"#, Some(r#"a'b""c"d"#)),
            ("N'对'", Some("对")),
            ("_binary X'4a'", Some("J")),
            ("_utf8mb4 0x4A", Some("J")),
            ("b'1'", Some("1")),
            ("- 1.5e-3", Some("-1.5e-3")),
            (".5", Some(".5")),
            ("TRUE", Some("1")),
            ("'NULL'", Some("NULL")),
            ("NOW(3)", None),
        ] {
            assert_eq!(
                parse_single_value(literal).unwrap().as_deref(),
                expected,
                "{literal}"
            );
        }
    }

    #[test]
    fn anything_but_one_literal_is_rejected() {
        for text in [
            "",
            "1,2",
            "1-1",
            "nan",
            "`a`",
            "0xff",
            "now() + 1",
            "'a",
            "1) (2",
        ] {
            assert!(parse_single_value(text).is_err(), "{text}");
        }
    }

    #[test]
    fn optional_clauses_are_skipped_but_a_following_statement_is_not() {
        for (clause, is_valid) in [
            ("RETURNING id", true),
            ("AS new ON DUPLICATE KEY UPDATE id = VALUES(id)", true),
            (
                "ON DUPLICATE KEY UPDATE id = id INSERT INTO t VALUES (2)",
                false,
            ),
            ("RETURNING id UPDATE t SET id = 2", false),
        ] {
            let statement = format!("INSERT INTO t PARTITION (p0, p1) (id) VALUES (1) {clause}");
            let mut tokens = Tokens::new(&statement);
            let columns = parse_insert_columns(&mut tokens).unwrap();

            assert_eq!(columns, ["id"]);
            assert_eq!(
                parse_row(&mut tokens, &columns).is_ok(),
                is_valid,
                "{clause}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn an_escaped_string_is_read_unchanged(text in r#"[a0nZ%_'"`\\(),; \n对]{0,30}"#) {
            let literal = format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"));
            assert_eq!(parse_single_value(&literal).unwrap(), Some(text));
        }
    }
}

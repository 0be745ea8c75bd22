//! Quoting of values and names.
//!
//! A literal has no backslash, control character or invisible character. It therefore
//! has the same meaning in every `sql_mode`, and on a terminal it is what it appears to be.

/// Returns whether a character is visible and has no special meaning in any `sql_mode`.
fn is_plain(char: char) -> bool {
    const HANGUL_FILLERS: [char; 4] = ['\u{115f}', '\u{1160}', '\u{3164}', '\u{ffa0}'];
    match char {
        '\\' => false,
        ' '..='~' => true,
        _ => char.is_alphanumeric() && !HANGUL_FILLERS.contains(&char),
    }
}

pub(crate) fn quote_text(text: &str) -> String {
    // MariaDB's mode `EMPTY_STRING_IS_NULL` changes the meaning of `''`.
    if !text.is_empty() && text.chars().all(is_plain) {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        format!("_utf8mb4 {}", quote_bytes(text.as_bytes()))
    }
}

pub(crate) fn quote_bytes(bytes: &[u8]) -> String {
    format!("X'{}'", hex::encode(bytes))
}

pub(crate) fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns whether a statement can be copied from a terminal into a database client. Only a name
/// can prevent that, because SQL has no escape sequences for names.
pub(crate) fn is_printable(statement: &str) -> bool {
    let is_visible = |char: char| is_plain(char) || char.escape_debug().len() == 1;
    statement.chars().all(is_visible)
}

/// Quotes a table's name as it appears in a statement, such as `` shop.`order` ``.
pub(crate) fn qualified_table_name(written: &str, default_database: &str) -> String {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut open_quote = None;
    let mut chars = written.chars().peekable();
    while let Some(char) = chars.next() {
        match (open_quote, char) {
            (None, '`' | '"') => open_quote = Some(char),
            (None, '.') => parts.push(quote_identifier(&std::mem::take(&mut part))),
            (Some(quote), _) if char == quote && chars.next_if_eq(&quote).is_none() => {
                open_quote = None;
            }
            _ => part.push(char),
        }
    }

    if parts.is_empty() {
        parts.push(quote_identifier(default_database));
    }
    parts.push(quote_identifier(&part));
    parts.join(".")
}

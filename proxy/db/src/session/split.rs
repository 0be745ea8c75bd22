//! Splitting of a multi-statement query into statements.

use diwan_sharding::Context;

/// Keywords of compound statements, whose bodies contain semicolons.
const COMPOUND: [&str; 6] = [
    "PROCEDURE",
    "FUNCTION",
    "TRIGGER",
    "EVENT",
    "PACKAGE",
    "ATOMIC",
];
/// Number of leading bytes of a statement that are searched for a compound statement keyword.
const HEAD_BYTES: usize = 200;

/// Splits a query into its non-empty statements.
pub(crate) fn split<'a>(sql: &'a [u8], context: &Context) -> Vec<&'a [u8]> {
    let mut statements = Vec::new();
    let (mut begin, mut at) = (0, 0);
    while at < sql.len() {
        let rest = &sql[at..];
        at += match rest[0] {
            b';' => {
                statements.push(&sql[begin..at]);
                begin = at + 1;
                1
            }
            quote @ (b'\'' | b'"' | b'`') => text_bytes(rest, quote, context),
            b'#' => line_bytes(rest),
            b'-' if rest.starts_with(b"--") && rest.get(2).is_none_or(u8::is_ascii_whitespace) => {
                line_bytes(rest)
            }
            b'/' if rest.starts_with(b"/*") => {
                let end = rest.windows(2).skip(2).position(|pair| pair == b"*/");
                end.map_or(rest.len(), |end| end + 4)
            }
            _ => 1,
        };
    }
    statements.push(&sql[begin..]);
    statements.retain(|statement| !statement.trim_ascii().is_empty());
    if statements.len() > 1 && is_compound(statements[0]) {
        return vec![sql];
    }
    statements
}

/// Returns the length of the string literal or quoted identifier at the start of `rest`.
pub(super) fn text_bytes(rest: &[u8], quote: u8, context: &Context) -> usize {
    let has_escapes =
        quote != b'`' && !context.no_backslash_escapes && !(quote == b'"' && context.ansi_quotes);
    let mut at = 1;
    while at < rest.len() {
        match rest[at] {
            b'\\' if has_escapes => at += 1,
            // A doubled quote needs no special case: the second quote starts a new literal that
            // continues the first.
            byte if byte == quote => return at + 1,
            _ => {}
        }
        at += 1;
    }
    rest.len()
}

/// Returns the number of bytes up to the end of the line.
pub(super) fn line_bytes(rest: &[u8]) -> usize {
    let end = rest.iter().position(|byte| *byte == b'\n');
    end.unwrap_or(rest.len()).max(1)
}

fn is_compound(statement: &[u8]) -> bool {
    let head = statement.trim_ascii_start();
    let head = String::from_utf8_lossy(&head[..head.len().min(HEAD_BYTES)]).to_ascii_uppercase();
    let mut words = head.split(|letter: char| !letter.is_ascii_alphanumeric());
    matches!(words.next(), Some("CREATE" | "ALTER" | "BEGIN"))
        && words.any(|word| COMPOUND.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_end_where_no_text_and_no_comment_is() {
        let check = |sql: &str, wanted: &[&str]| {
            let seen = split(sql.as_bytes(), &Context::default());
            let seen: Vec<_> = seen
                .iter()
                .map(|it| std::str::from_utf8(it).unwrap())
                .collect();
            assert_eq!(seen, wanted);
        };
        check("SELECT 1", &["SELECT 1"]);
        check("SELECT 1; ;\n", &["SELECT 1"]);
        check(
            "a 'x;''y\\';' ;b \";\" /* ; */ -- ;\n; c #;",
            &["a 'x;''y\\';' ", "b \";\" /* ; */ -- ;\n", " c #;"],
        );
        check("a--1;b", &["a--1", "b"]);
        check("a 'x;", &["a 'x;"]);
        check("a /* ;", &["a /* ;"]);
        let procedure = "CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END";
        check(procedure, &[procedure]);
        check("", &[]);
    }
}

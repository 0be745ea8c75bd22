//! Resolution of executable comments such as `/*!40101 SET NAMES utf8 */`, according to the product
//! and version of the servers. Source: MariaDB/server:sql/sql_lex.cc,
//! Lex_input_stream::lex_one_token, MY_LEX_LONG_COMMENT

use std::borrow::Cow;

use diwan_proxy_sharding::Context;

/// Server product and version, which determine the executable comments that apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    pub(crate) is_mariadb: bool,
    /// Server version as a number, such as 101119 for 10.11.19.
    version: u32,
}

impl Dialect {
    /// Parses the version string of a handshake, such as `5.5.5-10.11.19-MariaDB-..` or `8.0.36`.
    pub(crate) fn from_version(version: &[u8]) -> Self {
        let text = String::from_utf8_lossy(version).into_owned();
        let is_mariadb = text.contains("MariaDB");
        let text = text.strip_prefix("5.5.5-").unwrap_or(&text);
        let numbers = text.split(|letter: char| !letter.is_ascii_digit());
        let version = numbers.take(3).fold(0, |sum, part| {
            sum * 100 + part.parse::<u32>().unwrap_or(0).min(99)
        });
        Self {
            is_mariadb,
            version,
        }
    }

    /// Returns whether the server executes the text after `/*!` or `/*M!`, and the length of its
    /// version prefix.
    fn executes_comment(self, code: &[u8], is_mariadb: bool) -> (bool, usize) {
        let digits = code.iter().take(6).take_while(|byte| byte.is_ascii_digit());
        let digits = match digits.count() {
            count @ 5..=6 => count,
            _ => 0,
        };

        let text = String::from_utf8_lossy(&code[..digits]);
        let version = text.parse::<u32>().unwrap_or(0);
        // MariaDB ignores comments that are versioned for MySQL 5.7 or later.
        let is_mysql_only = (50_700..100_000).contains(&version) && !is_mariadb;
        let is_for_this_product = if self.is_mariadb {
            !is_mysql_only
        } else {
            !is_mariadb
        };
        (is_for_this_product && version <= self.version, digits)
    }
}

/// Returns the statement with applicable executable comments unwrapped and the others replaced by
/// spaces.
pub(crate) fn resolve_executable_comments<'a>(
    sql: &'a [u8],
    dialect: Dialect,
    context: &Context,
) -> Cow<'a, [u8]> {
    // Fast path: most statements have no executable comment.
    if !sql.contains(&b'!') || !sql.windows(3).any(|part| part == b"/*!" || part == b"/*M") {
        return Cow::Borrowed(sql);
    }

    // Spaces overwrite the removed text, so that all offsets stay the same.
    let mut resolved = sql.to_vec();
    let mut offset = 0;
    let mut is_in_executable_comment = false;
    while offset < sql.len() {
        let rest = &sql[offset..];
        let marker = [&b"/*!"[..], b"/*M!"]
            .into_iter()
            .find(|marker| rest.starts_with(marker));
        offset += match rest[0] {
            b'/' if !is_in_executable_comment && marker.is_some() => {
                let marker_bytes = marker.map_or(0, <[u8]>::len);
                let is_mariadb_marker = marker_bytes == b"/*M!".len();
                let (is_code, version_digits) =
                    dialect.executes_comment(&rest[marker_bytes..], is_mariadb_marker);
                is_in_executable_comment = is_code;
                let blanked_bytes = if is_code {
                    marker_bytes + version_digits
                } else {
                    comment_length(rest)
                };
                resolved[offset..offset + blanked_bytes].fill(b' ');
                blanked_bytes
            }
            b'*' if is_in_executable_comment && rest.starts_with(b"*/") => {
                is_in_executable_comment = false;
                resolved[offset..offset + 2].fill(b' ');
                2
            }
            // Skip ordinary comments and quoted text, in which markers have no meaning.
            b'/' if rest.starts_with(b"/*") => comment_length(rest),
            quote @ (b'\'' | b'"' | b'`') => quoted_length(rest, quote, context),
            b'#' => line_length(rest),
            b'-' if rest.starts_with(b"--") && rest.get(2).is_none_or(u8::is_ascii_whitespace) => {
                line_length(rest)
            }
            _ => 1,
        };
    }

    Cow::Owned(resolved)
}

/// Returns the length of the string literal or quoted identifier at the start of `rest`.
fn quoted_length(rest: &[u8], quote: u8, context: &Context) -> usize {
    let has_escapes =
        quote != b'`' && !context.no_backslash_escapes && !(quote == b'"' && context.ansi_quotes);
    let mut offset = 1;
    while offset < rest.len() {
        match rest[offset] {
            b'\\' if has_escapes => offset += 1,
            // A doubled quote needs no special case: the second quote starts a new literal that
            // continues the first.
            byte if byte == quote => return offset + 1,
            _ => {}
        }
        offset += 1;
    }
    rest.len()
}

/// Returns the number of bytes up to the end of the line.
fn line_length(rest: &[u8]) -> usize {
    let end = rest.iter().position(|byte| *byte == b'\n');
    end.unwrap_or(rest.len()).max(1)
}

/// Returns the length of the comment at the start of `rest`, including nested comments.
fn comment_length(rest: &[u8]) -> usize {
    let mut depth = 0_u32;
    let mut offset = 0;
    while offset < rest.len() {
        if rest[offset..].starts_with(b"/*") {
            depth += 1;
            offset += 2;
        } else if rest[offset..].starts_with(b"*/") {
            depth -= 1;
            offset += 2;
            if depth == 0 {
                return offset;
            }
        } else {
            offset += 1;
        }
    }
    rest.len()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;

    /// The expected values match the behaviour of MariaDB 10.11.19.
    #[test]
    fn executable_comments_apply_by_product_and_version() {
        let mariadb = Dialect::from_version(b"5.5.5-10.11.19-MariaDB-0+deb12u1");
        let mysql = Dialect::from_version(b"8.0.36");
        assert_eq!((mariadb.version, mysql.version), (101_119, 80_036));

        let check = |dialect, sql: &str, expected: &str| {
            let actual = resolve_executable_comments(sql.as_bytes(), dialect, &Context::default());
            let actual = String::from_utf8(actual.into_owned()).unwrap();
            let words: Vec<&str> = actual.split_whitespace().collect();
            assert_eq!(words.join(" "), expected, "{sql}");
        };

        // A comment runs if the server has at least its version. Only MariaDB runs `/*M!`.
        check(mariadb, "/*!40101 SET @a = 1 */", "SET @a = 1");
        check(
            mariadb,
            "SELECT /*!40101 1,*/ /*!99999 2, */ 3 /*M! ,4 */",
            "SELECT 1, 3 ,4",
        );
        check(
            mysql,
            "SELECT /*!40101 1,*/ /*!99999 2, */ 3 /*M! ,4 */",
            "SELECT 1, 3",
        );
        // MariaDB skips comments for MySQL 5.7, although its own version is higher.
        check(mariadb, "/*!50701 SELECT 2 */", "");
        check(mysql, "/*!50701 SELECT 2 */", "SELECT 2");
        check(
            mariadb,
            "/*M!999999\\- sandbox */ /*!100100 SELECT 3 */",
            "SELECT 3",
        );
        // Nested comments, markers in strings and in comments, and unterminated comments.
        check(
            mariadb,
            "SELECT 1 /*!40101 + /* x */ 2 */",
            "SELECT 1 + /* x */ 2",
        );
        check(mariadb, "SELECT 1 /*!99999 + /* x */ 2 */", "SELECT 1");
        check(mariadb, "SELECT '/*!40101 x*/'", "SELECT '/*!40101 x*/'");
        check(mariadb, "SELECT /*! 8 */ /* /*! */", "SELECT 8 /* /*! */");
        check(mariadb, "/*!", "");
        check(mariadb, "/*!40101 'x*/", "'x*/");
    }
    proptest! {
        /// Checks arbitrary combinations of SQL fragments.
        #[test]
        fn any_text_keeps_its_length(pieces in vec(select(&PIECES[..]), 0..30), cut: Index) {
            let sql = pieces.concat();
            let sql = &sql.as_bytes()[..cut.index(sql.len() + 1)];
            for context in [Context::default(), Context { ansi_quotes: true, no_backslash_escapes: true, ..Context::default() }] {
                let meant = resolve_executable_comments(sql, Dialect::from_version(b"10.11.19-MariaDB"), &context);
                prop_assert_eq!(meant.len(), sql.len());
                let (first, rest) = diwan_proxy_sharding::first_statement(sql, &context);
                prop_assert!(first.len() + rest.len() <= sql.len());
            }
        }
    }

    const PIECES: [&str; 16] = [
        "/*!40101 ",
        "/*M!",
        "/*!99999",
        "/*",
        "*/",
        "'",
        "\"",
        "`",
        "\\",
        "--",
        " ",
        "\n",
        "#",
        ";",
        "a",
        "é",
    ];
}

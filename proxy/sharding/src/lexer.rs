//! MySQL lexer. Tokens refer to byte ranges of the statement in the client's encoding, so that
//! rewriting preserves all other text. Source: MariaDB/server:sql/sql_lex.cc

use std::ops::Range;

use crate::compound::BlockNesting;
use crate::{Context, Rejection};

/// Maximum number of tokens in a statement. Each token takes 12 bytes.
const TOKENS_MAX: usize = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TokenKind {
    /// A keyword or an unquoted identifier.
    Word,
    /// A quoted identifier.
    Name,
    /// A string literal.
    Text,
    /// An integer literal, such as `12`.
    Integer,
    /// A decimal literal, such as `1.2`.
    Decimal,
    /// A literal with an exponent, such as `1e2`.
    Float,
    /// A hexadecimal or bit literal, such as `0x1F`, `x'1F'` or `b'1'`.
    Bits,
    /// A `?` placeholder.
    Parameter,
    /// A user variable: `@name`.
    UserVariable,
    /// A system variable: `@@name`.
    SystemVariable,
    /// An operator or punctuation.
    Sign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub kind: TokenKind,
    start: u32,
    end: u32,
}

/// A statement and its tokens.
#[derive(Clone, Debug)]
pub(crate) struct Lexed<'a> {
    pub sql: &'a [u8],
    pub tokens: Vec<Token>,
    /// Indexes of the `?` tokens.
    pub parameters: Vec<usize>,
    /// Byte ranges of the `/* SHARDINGSPHERE_HINT: .. */` comments.
    pub hints: Vec<Range<usize>>,
    /// Whether the statement has an executable comment, such as `/*!80000 ..*/`, that MySQL and
    /// MariaDB treat differently.
    pub is_ambiguous: bool,
    /// Byte offset of the statement's end, before any `;`.
    pub end: usize,
}

impl Token {
    pub(crate) fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Collations in which a character's second byte can look like a backslash: big5, sjis, gbk, cp932
/// and gb18030.
pub(crate) const DOUBLE_BYTE_COLLATIONS: [u16; 19] = [
    1, 84, 1025, 1108, 13, 88, 1037, 1112, 28, 87, 1052, 1111, 95, 96, 1119, 1120, 248, 249, 250,
];

struct Lexer<'a> {
    sql: &'a [u8],
    position: usize,
    has_backslashes: bool,
    has_ansi_quotes: bool,
    is_double_byte: bool,
    /// Whether the lexer is inside `/*! .. */`, whose terminator produces no token.
    in_executable_comment: bool,
    blocks: BlockNesting,
    lexed: Lexed<'a>,
}

impl<'a> Lexed<'a> {
    /// Tokenises the first statement and ignores everything after its `;`.
    pub(crate) fn read(sql: &'a [u8], context: &Context) -> Result<Self, Rejection> {
        let mut lexer = Lexer {
            sql,
            position: 0,
            has_backslashes: !context.no_backslash_escapes,
            has_ansi_quotes: context.ansi_quotes,
            is_double_byte: DOUBLE_BYTE_COLLATIONS.contains(&context.collation),
            in_executable_comment: false,
            blocks: BlockNesting::default(),
            lexed: Self {
                sql,
                tokens: Vec::with_capacity(sql.len() / 5 + 4),
                parameters: Vec::new(),
                hints: Vec::new(),
                is_ambiguous: false,
                end: sql.len(),
            },
        };

        if u32::try_from(sql.len()).is_err() {
            return Err(Rejection::syntax("the statement is longer than 4 GiB"));
        }

        lexer.run()?;
        Ok(lexer.lexed)
    }

    pub(crate) fn text(&self, index: usize) -> &'a [u8] {
        self.tokens
            .get(index)
            .map_or(b"", |token| &self.sql[token.range()])
    }

    pub(crate) fn kind(&self, index: usize) -> Option<TokenKind> {
        self.tokens.get(index).map(|token| token.kind)
    }

    /// Returns whether the token at `index` is this keyword or symbol, ignoring case.
    pub(crate) fn token_is(&self, index: usize, word: &str) -> bool {
        matches!(self.kind(index), Some(TokenKind::Word | TokenKind::Sign))
            && self.text(index).eq_ignore_ascii_case(word.as_bytes())
    }

    /// Returns whether the token at `index` is one of these keywords or symbols.
    pub(crate) fn token_is_any(&self, index: usize, words: &[&str]) -> bool {
        words.iter().any(|word| self.token_is(index, word))
    }

    /// Returns whether the token before `index` is one of these keywords or symbols.
    pub(crate) fn follows(&self, index: usize, words: &[&str]) -> bool {
        index > 0 && self.token_is_any(index - 1, words)
    }

    /// Returns whether the token at `index` is a keyword or an identifier.
    pub(crate) fn is_identifier(&self, index: usize) -> bool {
        matches!(self.kind(index), Some(TokenKind::Word | TokenKind::Name))
    }

    /// Returns the byte range of the tokens `from..to`.
    pub(crate) fn byte_range(&self, from: usize, to: usize) -> Range<usize> {
        let start = self
            .tokens
            .get(from)
            .map_or(self.end, |token| token.range().start);
        let end = match to.checked_sub(1).and_then(|last| self.tokens.get(last)) {
            Some(last) if to > from => last.range().end,
            _ => start,
        };
        start..end
    }

    /// Returns an identifier without its quotes.
    pub(crate) fn unquoted_name(&self, index: usize) -> String {
        let text = self.text(index);
        match self.kind(index) {
            Some(TokenKind::Name | TokenKind::Text) if text.len() >= 2 => {
                let quote = text[0];
                let inner = &text[1..text.len() - 1];
                let mut name = Vec::with_capacity(inner.len());
                let mut bytes = inner.iter().copied();
                while let Some(byte) = bytes.next() {
                    name.push(byte);
                    if byte == quote {
                        bytes.next();
                    }
                }
                String::from_utf8_lossy(&name).into_owned()
            }
            _ => String::from_utf8_lossy(text).into_owned(),
        }
    }

    /// Returns the value of a string literal, with quotes and escapes resolved.
    pub(crate) fn string_value(&self, index: usize, context: &Context) -> Vec<u8> {
        let text = self.text(index);
        let Some((&quote, rest)) = text.split_first() else {
            return Vec::new();
        };

        let inner = &rest[..rest.len().saturating_sub(1)];
        let mut value = Vec::with_capacity(inner.len());
        let mut bytes = inner.iter().copied();
        while let Some(byte) = bytes.next() {
            match byte {
                b'\\' if !context.no_backslash_escapes => match bytes.next() {
                    Some(b'0') => value.push(0),
                    Some(b'n') => value.push(b'\n'),
                    Some(b't') => value.push(b'\t'),
                    Some(b'r') => value.push(b'\r'),
                    Some(b'b') => value.push(8),
                    Some(b'Z') => value.push(26),
                    // These two keep their backslash, so that LIKE can match them literally.
                    Some(wildcard @ (b'%' | b'_')) => value.extend([b'\\', wildcard]),
                    Some(other) => value.push(other),
                    None => {}
                },
                byte => {
                    value.push(byte);
                    if byte == quote {
                        bytes.next();
                    }
                }
            }
        }

        value
    }

    /// Returns the parameter index of a `?` token.
    pub(crate) fn parameter_index(&self, index: usize) -> Option<usize> {
        self.parameters.binary_search(&index).ok()
    }

    /// Returns a syntax error that quotes the statement from token `index`.
    pub(crate) fn syntax_error(&self, index: usize) -> Rejection {
        let start = self.byte_range(index, index).start;
        let near = String::from_utf8_lossy(&self.sql[start..self.end.max(start)]);
        let near: String = near.chars().take(80).collect();
        let line = self.sql[..start]
            .iter()
            .filter(|&&byte| byte == b'\n')
            .count()
            + 1;
        let text = "You have an error in your SQL syntax, or the proxy does not support it";
        Rejection::syntax(format!("{text}, near '{near}' at line {line}"))
    }
}

fn is_identifier_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || byte >= 0x80
}

impl Lexer<'_> {
    fn peek(&self, ahead: usize) -> u8 {
        self.sql
            .get(self.position + ahead)
            .copied()
            .unwrap_or_default()
    }

    fn unterminated_error(&self, construct: &str, start: usize) -> Rejection {
        Rejection::syntax(format!("unterminated {construct} starting at byte {start}"))
    }

    fn push_token(&mut self, kind: TokenKind, start: usize) -> Result<(), Rejection> {
        let tokens = &mut self.lexed.tokens;
        if kind == TokenKind::Parameter {
            self.lexed.parameters.push(tokens.len());
        }

        if tokens.len() >= TOKENS_MAX {
            return Err(Rejection::unsupported(
                format!("the statement has more than {TOKENS_MAX} tokens"),
                "Split it into smaller statements",
            ));
        }

        tokens.push(Token {
            kind,
            start: start as u32,
            end: self.position as u32,
        });
        Ok(())
    }

    /// Tokenizes the first statement, up to its terminating semicolon or the end of the input.
    fn run(&mut self) -> Result<(), Rejection> {
        while self.position < self.sql.len() {
            let start = self.position;
            let byte = self.peek(0);
            // 0x0b is the vertical tab, which MySQL also treats as whitespace.
            if byte.is_ascii_whitespace() || byte == 0x0b {
                self.position += 1;
                continue;
            }

            if self.skip_comment()? {
                continue;
            }
            if self.in_executable_comment && self.sql[start..].starts_with(b"*/") {
                self.position += 2;
                self.in_executable_comment = false;
                continue;
            }

            let kind = match byte {
                // A semicolon inside a compound statement, such as `BEGIN ... END`, does not end
                // it.
                b';' if !self.blocks.is_open(&self.lexed) => {
                    self.lexed.end = start;
                    return Ok(());
                }
                b'\'' => self.lex_quoted(b'\'', true, TokenKind::Text)?,
                b'"' if self.has_ansi_quotes => self.lex_quoted(b'"', false, TokenKind::Name)?,
                b'"' => self.lex_quoted(b'"', true, TokenKind::Text)?,
                b'`' => self.lex_quoted(b'`', false, TokenKind::Name)?,
                b'?' => {
                    self.position += 1;
                    TokenKind::Parameter
                }
                b'@' => self.lex_variable()?,
                b'0'..=b'9' => self.lex_number()?,
                b'.' if self.peek(1).is_ascii_digit() && !self.is_after_name() => {
                    self.lex_number()?
                }
                byte if is_identifier_byte(byte) => self.lex_word()?,
                _ => {
                    // Longer operators come first, so that `<=>` is not read as `<=`.
                    let signs: [&[u8]; 13] = [
                        b"<=>", b"->>", b"<=", b">=", b"<>", b"!=", b":=", b"||", b"&&", b"<<",
                        b">>", b"->", b".*",
                    ];
                    let rest = &self.sql[start..];
                    let sign = signs.iter().find(|sign| rest.starts_with(sign));
                    // `.*` forms two tokens, like a dot followed by a name.
                    self.position += sign
                        .filter(|sign| **sign != b".*")
                        .map_or(1, |sign| sign.len());
                    TokenKind::Sign
                }
            };

            self.push_token(kind, start)?;
        }

        if self.in_executable_comment {
            Err(self.unterminated_error("comment", 0))
        } else {
            Ok(())
        }
    }

    /// Returns whether a dot at the current position directly follows an identifier, as in
    /// `table.column`.
    fn is_after_name(&self) -> bool {
        self.lexed.tokens.last().is_some_and(|last| {
            last.range().end == self.position
                && matches!(last.kind, TokenKind::Word | TokenKind::Name)
        })
    }

    /// Skips a comment at the current position, and returns whether there was one. Records the
    /// comments that are routing hints.
    ///
    /// Of an executable comment (`/*!` or `/*M!`), only the opening marker and the version are
    /// skipped, because its content is code.
    fn skip_comment(&mut self) -> Result<bool, Rejection> {
        let rest = &self.sql[self.position..];
        // MySQL treats `--` as a comment only before whitespace or a control character.
        let is_dash_comment = rest.starts_with(b"--")
            && rest
                .get(2)
                .is_none_or(|byte| byte.is_ascii_whitespace() || byte.is_ascii_control());
        if is_dash_comment || rest.starts_with(b"#") {
            let end = rest
                .iter()
                .position(|&byte| byte == b'\n')
                .unwrap_or(rest.len());
            self.position += end;
            return Ok(true);
        }

        if !rest.starts_with(b"/*") {
            return Ok(false);
        }

        let code = rest
            .strip_prefix(b"/*!")
            .or_else(|| rest.strip_prefix(b"/*M!"));
        if let Some(code) = code {
            if self.in_executable_comment {
                return Err(self.unterminated_error("nested executable comment", self.position));
            }
            // A version has up to six digits: 50700 is MySQL 5.7.0, and 100000 is MariaDB 10.0.0.
            let version_digits = code
                .iter()
                .take(6)
                .take_while(|byte| byte.is_ascii_digit())
                .count();
            let version = String::from_utf8_lossy(&code[..version_digits])
                .parse::<u32>()
                .unwrap_or(0);

            // MariaDB skips comments for MySQL 5.7 and later, while MySQL skips those for MariaDB.
            self.lexed.is_ambiguous |= rest[2] == b'!' && (50_700..100_000).contains(&version)
                || rest[2] == b'M'
                || version >= 100_000;
            self.position += rest.len() - code.len() + version_digits;
            self.in_executable_comment = true;
            return Ok(true);
        }

        // The search starts after `/*`, and the length includes both markers.
        let end = rest
            .windows(2)
            .skip(2)
            .position(|pair| pair == b"*/")
            .ok_or_else(|| self.unterminated_error("comment", self.position))?
            + 4;
        let text = rest[2..end].trim_ascii_start();
        let has_prefix = |prefix: &[u8]| {
            text.get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        if has_prefix(b"SHARDINGSPHERE_HINT:") || has_prefix(b"ShardingSphere hint:") {
            self.lexed.hints.push(self.position..self.position + end);
        }

        self.position += end;
        Ok(true)
    }

    fn lex_quoted(
        &mut self,
        quote: u8,
        may_escape: bool,
        kind: TokenKind,
    ) -> Result<TokenKind, Rejection> {
        let start = self.position;
        self.position += 1;

        while self.position < self.sql.len() {
            let byte = self.peek(0);
            if byte == b'\\' && may_escape && self.has_backslashes {
                self.position += 2;
            } else if byte == quote {
                self.position += 1;
                if self.peek(0) != quote || self.position >= self.sql.len() {
                    return Ok(kind);
                }
                self.position += 1;
            } else {
                self.skip_character();
            }
        }

        Err(self.unterminated_error("quoted string", start))
    }

    /// Advances by one character, which may have two bytes.
    fn skip_character(&mut self) {
        let is_lead = self.is_double_byte && self.peek(0) >= 0x81 && self.peek(1) >= 0x40;
        self.position += if is_lead { 2 } else { 1 };
    }

    fn lex_word(&mut self) -> Result<TokenKind, Rejection> {
        let start = self.position;
        while is_identifier_byte(self.peek(0)) {
            self.skip_character();
        }
        self.position = self.position.min(self.sql.len());
        let word = &self.sql[start..self.position];
        let is_bits = word.eq_ignore_ascii_case(b"x") || word.eq_ignore_ascii_case(b"b");
        if self.peek(0) == b'\'' && is_bits {
            return self.lex_quoted(b'\'', false, TokenKind::Bits);
        }
        Ok(TokenKind::Word)
    }

    fn skip_digits(&mut self) {
        while self.peek(0).is_ascii_digit() {
            self.position += 1;
        }
    }

    /// Lexes a number, or an identifier that starts with digits.
    fn lex_number(&mut self) -> Result<TokenKind, Rejection> {
        let start = self.position;
        // Directly after a dot, digits start a name, as in `t.1a`.
        let after_point = self
            .lexed
            .tokens
            .last()
            .is_some_and(|last| last.range().end == start && self.sql[last.range()] == *b".");
        if after_point {
            return self.lex_word();
        }

        // A hexadecimal or binary literal. If it is malformed, the text is lexed again from its
        // start.
        let prefix = self.sql.get(start..start + 2).unwrap_or_default();
        if prefix == b"0x" || prefix == b"0b" {
            let is_digit = |byte: u8| match prefix[1] {
                b'x' => byte.is_ascii_hexdigit(),
                _ => matches!(byte, b'0' | b'1'),
            };
            self.position += 2;
            while is_digit(self.peek(0)) {
                self.position += 1;
            }
            if self.position > start + 2 && !is_identifier_byte(self.peek(0)) {
                return Ok(TokenKind::Bits);
            }
            self.position = start;
        }

        self.skip_digits();
        let mut kind = TokenKind::Integer;
        if self.peek(0) == b'.' {
            self.position += 1;
            self.skip_digits();
            kind = TokenKind::Decimal;
        }

        if matches!(self.peek(0), b'e' | b'E') {
            let sign_bytes = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign_bytes).is_ascii_digit() {
                self.position += 1 + sign_bytes;
                self.skip_digits();
                kind = TokenKind::Float;
            }
        }

        // An integer that continues with a letter is a name, such as `1st`.
        match kind {
            TokenKind::Integer if is_identifier_byte(self.peek(0)) => self.lex_word(),
            kind => Ok(kind),
        }
    }

    fn lex_variable(&mut self) -> Result<TokenKind, Rejection> {
        self.position += 1;
        let kind = match self.peek(0) {
            b'@' => {
                self.position += 1;
                TokenKind::SystemVariable
            }
            _ => TokenKind::UserVariable,
        };

        match self.peek(0) {
            quote @ (b'`' | b'\'' | b'"') => self.lex_quoted(quote, quote != b'`', kind),
            _ => {
                while is_identifier_byte(self.peek(0)) || self.peek(0) == b'.' {
                    self.position += 1;
                }
                Ok(kind)
            }
        }
    }
}

/// Splits a multi-statement query (CLIENT_MULTI_STATEMENTS) into its first statement and the text
/// after the `;`. That text is empty if it contains no further statement. A malformed statement
/// extends to the end of the query.
pub fn first_statement<'a>(sql: &'a [u8], context: &Context) -> (&'a [u8], &'a [u8]) {
    let end = Lexed::read(sql, context).map_or(sql.len(), |lexed| lexed.end);
    let mut rest = sql.get(end + 1..).unwrap_or_default();
    while let Some(after) = rest.trim_ascii_start().strip_prefix(b";") {
        rest = after;
    }
    (&sql[..end], rest.trim_ascii_start())
}

/// Returns the byte offset of each `?` placeholder of a statement.
///
/// # Errors
///
/// Fails if a literal or a comment is not closed.
pub fn placeholders(sql: &[u8], context: &Context) -> Result<Vec<usize>, Rejection> {
    let lexed = Lexed::read(sql, context)?;
    Ok(lexed
        .parameters
        .iter()
        .map(|token| lexed.tokens[*token].range().start)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokenize(sql: &str, context: &Context) -> Vec<(TokenKind, String)> {
        let lexed = Lexed::read(sql.as_bytes(), context).unwrap();
        let tokens = 0..lexed.tokens.len();
        let text = |index| String::from_utf8_lossy(lexed.text(index)).into_owned();
        tokens
            .map(|index| (lexed.tokens[index].kind, text(index)))
            .collect()
    }

    #[test]
    fn statements_are_tokenized_like_in_mysql() {
        use TokenKind::*;
        let cases: [(&str, &[(TokenKind, &str)]); 14] = [
            ("a.b", &[(Word, "a"), (Sign, "."), (Word, "b")]),
            ("t.1a", &[(Word, "t"), (Sign, "."), (Word, "1a")]),
            (
                "1a 1e5 1e 1.5 .5 0x1F x'1F'",
                &[
                    (Word, "1a"),
                    (Float, "1e5"),
                    (Word, "1e"),
                    (Decimal, "1.5"),
                    (Decimal, ".5"),
                    (Bits, "0x1F"),
                    (Bits, "x'1F'"),
                ],
            ),
            ("'a''b\\'c'", &[(Text, "'a''b\\'c'")]),
            ("`a``b`", &[(Name, "`a``b`")]),
            (
                "a--1",
                &[(Word, "a"), (Sign, "-"), (Sign, "-"), (Integer, "1")],
            ),
            (
                "a-- 1\nb # c\n/* d */ e",
                &[(Word, "a"), (Word, "b"), (Word, "e")],
            ),
            (
                "a /*!40101 b */ c",
                &[(Word, "a"), (Word, "b"), (Word, "c")],
            ),
            (
                "a<=>b->>'$.c'",
                &[
                    (Word, "a"),
                    (Sign, "<=>"),
                    (Word, "b"),
                    (Sign, "->>"),
                    (Text, "'$.c'"),
                ],
            ),
            (
                "@a:=@@b.c+?",
                &[
                    (UserVariable, "@a"),
                    (Sign, ":="),
                    (SystemVariable, "@@b.c"),
                    (Sign, "+"),
                    (Parameter, "?"),
                ],
            ),
            ("t.*", &[(Word, "t"), (Sign, "."), (Sign, "*")]),
            ("a; b", &[(Word, "a")]),
            ("zoë", &[(Word, "zoë")]),
            ("", &[]),
        ];

        for (sql, tokens) in cases {
            let tokens: Vec<_> = tokens
                .iter()
                .map(|(kind, text)| (*kind, text.to_string()))
                .collect();
            assert_eq!(tokenize(sql, &Context::default()), tokens, "{sql}");
        }
    }

    #[test]
    fn sql_mode_and_encoding_determine_where_a_quote_ends() {
        let ansi = Context {
            ansi_quotes: true,
            no_backslash_escapes: true,
            ..Context::default()
        };
        assert_eq!(
            tokenize("\"a\" 'b\\'", &ansi),
            [
                (TokenKind::Name, "\"a\"".into()),
                (TokenKind::Text, "'b\\'".into())
            ]
        );

        // 0x95 0x5C is one character of gbk.
        let sql = b"'\x95\x5c' a";
        let gbk = Context {
            collation: 28,
            ..Context::default()
        };
        assert_eq!(Lexed::read(sql, &gbk).unwrap().tokens.len(), 2);
        assert!(Lexed::read(sql, &Context::default()).is_err());

        for unterminated in ["'a", "`a", "/* a", "\"a", "'a\\'", "/*!50000 a"] {
            assert!(
                Lexed::read(unterminated.as_bytes(), &Context::default()).is_err(),
                "{unterminated}"
            );
        }
    }

    #[test]
    fn semicolons_in_literals_comments_and_blocks_do_not_end_a_statement() {
        for (first, rest) in [
            ("a 'x;''y\\';' ", "b; c"),
            ("a /* ; */ -- ;\n", "b"),
            (
                "CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END",
                "CALL p()",
            ),
            (
                "CREATE FUNCTION f() RETURNS INT RETURN CASE WHEN 1 THEN 2 END",
                "SELECT f()",
            ),
            (
                "CREATE DEFINER = a@b PROCEDURE p() l: BEGIN IF 1 THEN DO 1; END IF; \
                 CASE 1 WHEN 1 THEN DO 2; END CASE; SELECT a, end FROM t; END l",
                "DO 3",
            ),
            ("CREATE TABLE event (begin INT)", "DO 1"),
            ("BEGIN", "COMMIT"),
        ] {
            let sql = format!("{first}; ;{rest}");
            let actual = first_statement(sql.as_bytes(), &Context::default());
            assert_eq!(actual, (first.as_bytes(), rest.as_bytes()), "{sql}");
        }

        for unsplit in [
            "a 'x;",
            "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW IF 1 THEN DO 1; END IF",
        ] {
            let actual = first_statement(unsplit.as_bytes(), &Context::default());
            assert_eq!(actual, (unsplit.as_bytes(), &b""[..]));
        }
    }
}

//! Splits a statement of a MySQL dump into tokens. The statement contains no comments.

#[derive(Debug, PartialEq, Eq)]
pub enum Token {
    /// A keyword, an unquoted name or a number, in lower case.
    Word(String),
    /// A name in backticks.
    Name(String),
    /// The value of a string. In MySQL's ANSI mode, a string in double quotes is a name.
    String(String),
    Symbol(char),
}

/// An iterator over the tokens of a statement.
#[derive(Clone)]
pub struct Tokens<'a> {
    statement: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub fn new(statement: &'a str) -> Self {
        Self {
            statement,
            rest: statement,
        }
    }

    /// Returns the number of line breaks up to the end of the last token.
    pub fn lines_read(&self) -> usize {
        let consumed = self.statement.len() - self.rest.len();
        self.statement[..consumed].matches('\n').count()
    }

    /// Consumes the next token if it is `symbol`.
    pub fn accept_symbol(&mut self, symbol: char) -> bool {
        let rest = self.rest.trim_start().strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes the next token if it is one of `words`.
    pub fn accept_word(&mut self, words: &[&str]) -> bool {
        // The next token may be a long string, which need not be decoded for this.
        if !self.rest.trim_start().starts_with(char::is_alphabetic) {
            return false;
        }

        let mut lookahead = self.clone();
        let is_match =
            matches!(lookahead.next(), Some(Token::Word(word)) if words.contains(&&*word));
        if is_match {
            *self = lookahead;
        }
        is_match
    }

    /// Consumes the next token if it is a string, and returns its value.
    pub fn accept_string(&mut self) -> Option<String> {
        let quote = ['\'', '"']
            .into_iter()
            .find(|quote| self.accept_symbol(*quote))?;
        self.read_quoted(quote)
    }

    fn read_character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Reads up to the closing `quote`. Returns `None` if the statement ends before it.
    fn read_quoted(&mut self, quote: char) -> Option<String> {
        let mut value = String::new();
        loop {
            match self.read_character()? {
                '\\' if quote != '`' => push_escaped(&mut value, self.read_character()?),
                character if character != quote => value.push(character),
                _ if self.rest.starts_with(quote) => value.extend(self.read_character()),
                _ => return Some(value),
            }
        }
    }

    /// Reads the rest of a word, or of a number such as `1.5e-3`.
    fn read_word(&mut self, first: char) -> String {
        let is_number = first.is_ascii_digit() || first == '.';
        let mut word = String::from(first);

        while self.rest.starts_with(|next| match next {
            '.' => is_number,
            '+' | '-' => is_number && word.ends_with(['e', 'E']),
            _ => is_word_character(next),
        }) {
            word.extend(self.read_character());
        }
        word.to_lowercase()
    }
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        self.rest = self.rest.trim_start();
        let first = self.read_character()?;
        let is_fraction = first == '.' && self.rest.starts_with(|next: char| next.is_ascii_digit());

        Some(match first {
            '`' => Token::Name(self.read_quoted(first)?),
            '\'' | '"' => Token::String(self.read_quoted(first)?),
            _ if is_fraction || is_word_character(first) => Token::Word(self.read_word(first)),
            _ => Token::Symbol(first),
        })
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$')
}

/// Appends the meaning of a backslash that is followed by `escaped`.
fn push_escaped(value: &mut String, escaped: char) {
    match escaped {
        '0' => value.push('\0'),
        'b' => value.push('\x08'),
        'n' => value.push('\n'),
        'r' => value.push('\r'),
        't' => value.push('\t'),
        'Z' => value.push('\x1a'),
        // MySQL keeps the backslash before the wildcards of LIKE.
        '%' | '_' => value.extend(['\\', escaped]),
        _ => value.push(escaped),
    }
}

//! Translates Go's regular expressions, which Prometheus uses, to those of the `regex` crate.
//!
//! The two differ in small ways. In Go, `\w`, `\d`, `\s` and `\b` cover only ASCII, `\Q..\E` quotes
//! text, and `{`, `[`, `<` and `&&` are ordinary characters in more positions. Translating a result
//! again does not change its meaning, so a node may receive either form from another node.
//!
//! Source: google/re2:doc/syntax.txt

use std::fmt::Write as _;

use regex::Regex;

/// The reason why a pattern is not a regular expression of Go.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RegexError {
    #[error("invalid escape sequence: `\\{0}`")]
    Escape(char),
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    #[error("missing closing {0}")]
    Unclosed(char),
    #[error("unexpected )")]
    UnopenedGroup,
    #[error(transparent)]
    Compile(#[from] regex::Error),
}

/// The meaning of an escape sequence, or of a character in a class.
enum Element {
    Literal(char),
    /// A set of characters, in the form that it has between brackets.
    Class(String),
}

struct Translator<'a> {
    rest: &'a str,
    output: String,
}

/// Returns the pattern of the `regex` crate that matches what `pattern` matches in Go.
///
/// # Errors
///
/// An escape sequence is invalid, or a bracket is not balanced.
pub fn translate_go_regex(pattern: &str) -> Result<String, RegexError> {
    let mut translator = Translator {
        rest: pattern,
        output: String::new(),
    };
    translator.translate()?;
    Ok(translator.output)
}

/// Compiles a regular expression of Go that must match a whole value, including its line breaks.
///
/// # Errors
///
/// The expression is invalid or too large.
pub fn compile_anchored_regex(pattern: &str) -> Result<Regex, RegexError> {
    let pattern = translate_go_regex(pattern)?;
    Ok(Regex::new(&format!("^(?s:{pattern})$"))?)
}

/// Returns the length of the `2}`, `2,}` or `2,5}` that makes an opening brace a repetition.
fn repetition_length(text: &str) -> Option<usize> {
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let (bounds, _) = text.split_once('}')?;
    let (minimum, maximum) = bounds.split_once(',').unwrap_or((bounds, ""));
    (!minimum.is_empty() && is_number(minimum) && is_number(maximum)).then_some(bounds.len() + 1)
}

/// Returns the length of the `[:alpha:]` or `[:^alpha:]` that `text` starts with.
fn named_class_length(text: &str) -> Option<usize> {
    let (name, _) = text.strip_prefix("[:")?.split_once(":]")?;
    let mut letters = name.trim_start_matches('^').bytes();
    letters
        .all(|byte| byte.is_ascii_lowercase())
        .then_some(name.len() + "[::]".len())
}

impl<'a> Translator<'a> {
    fn next_character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip_prefix(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        rest.map(|rest| self.rest = rest).is_some()
    }

    fn take_bytes(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn push_literal(&mut self, character: char) {
        if r"\.+*?()|[]{}^$#&-~".contains(character) {
            self.output.push('\\');
        }
        self.output.push(character);
    }

    fn translate(&mut self) -> Result<(), RegexError> {
        let mut open_groups = 0_usize;
        while let Some(character) = self.next_character() {
            match character {
                '\\' => self.translate_escape()?,
                '[' => self.translate_class()?,
                '{' => match repetition_length(self.rest) {
                    Some(length) => {
                        let bounds = self.take_bytes(length);
                        self.output.extend(["{", bounds]);
                    }
                    None => self.push_literal('{'),
                },
                '}' | ']' => self.push_literal(character),
                '(' => {
                    open_groups += 1;
                    self.output.push('(');
                }
                // Without this check, `a)|(b` could escape from the anchors around it.
                ')' => {
                    open_groups = open_groups
                        .checked_sub(1)
                        .ok_or(RegexError::UnopenedGroup)?;
                    self.output.push(')');
                }
                _ => self.output.push(character),
            }
        }

        if open_groups > 0 {
            return Err(RegexError::Unclosed(')'));
        }
        Ok(())
    }

    /// Translates what follows a backslash outside a class.
    fn translate_escape(&mut self) -> Result<(), RegexError> {
        if self.skip_prefix("Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            quoted
                .chars()
                .for_each(|literal| self.push_literal(literal));
            self.rest = rest;
        } else if self.rest.starts_with(['A', 'z']) {
            let anchor = self.take_bytes(1);
            self.output.extend([r"\", anchor]);
        } else if self.rest.starts_with(['b', 'B']) {
            let boundary = self.take_bytes(1);
            self.output.extend([r"(?-u:\", boundary, ")"]);
        } else {
            match self.read_escape()? {
                Element::Literal(literal) => self.push_literal(literal),
                Element::Class(class) => drop(write!(self.output, "[{class}]")),
            }
        }
        Ok(())
    }

    /// Reads an escape sequence that has the same meaning inside and outside a class.
    fn read_escape(&mut self) -> Result<Element, RegexError> {
        let letter = self.next_character().ok_or(RegexError::TrailingBackslash)?;
        let invalid = RegexError::Escape(letter);
        let class = |text: &str| Ok(Element::Class(text.to_owned()));

        let literal = match letter {
            'd' => return class("[:digit:]"),
            'D' => return class("[:^digit:]"),
            'w' => return class("[:word:]"),
            'W' => return class("[:^word:]"),
            // Unlike `[:space:]`, Go's `\s` excludes the vertical tab.
            's' => return class(r"\t\n\f\r "),
            'S' => return class(r"[:^space:]\v"),
            'p' | 'P' => return self.read_unicode_class(letter == 'P').ok_or(invalid),
            'x' => self.read_hexadecimal().ok_or(invalid)?,
            '0'..='7' => self.read_octal(letter).ok_or(invalid)?,
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            _ if letter.is_ascii() && !letter.is_ascii_alphanumeric() => letter,
            _ => return Err(invalid),
        };
        Ok(Element::Literal(literal))
    }

    /// Reads `{TEXT}`, or `length` bytes if there is no brace.
    fn read_argument(&mut self, length: usize) -> Option<&'a str> {
        let (argument, rest) = match self.rest.strip_prefix('{') {
            Some(braced) => braced.split_once('}')?,
            None => self.rest.split_at_checked(length)?,
        };
        self.rest = rest;
        Some(argument)
    }

    fn read_unicode_class(&mut self, is_negated: bool) -> Option<Element> {
        let name = self.read_argument(1)?;
        let is_negated = is_negated != name.starts_with('^');
        let letter = if is_negated { 'P' } else { 'p' };
        let name = name.trim_start_matches('^');
        Some(Element::Class(format!(r"\{letter}{{{name}}}")))
    }

    fn read_hexadecimal(&mut self) -> Option<char> {
        char::from_u32(u32::from_str_radix(self.read_argument(2)?, 16).ok()?)
    }

    /// Reads up to two more digits. A single digit other than zero would be a back reference.
    fn read_octal(&mut self, first_digit: char) -> Option<char> {
        let is_digit = |byte: &u8| (b'0'..=b'7').contains(byte);
        let length = self.rest.bytes().take(2).take_while(is_digit).count();
        if length == 0 && first_digit != '0' {
            return None;
        }

        let digits = format!("{first_digit}{}", self.take_bytes(length));
        char::from_u32(u32::from_str_radix(&digits, 8).ok()?)
    }

    fn read_class_element(&mut self) -> Result<Element, RegexError> {
        if let Some(length) = named_class_length(self.rest) {
            return Ok(Element::Class(self.take_bytes(length).to_owned()));
        }
        match self.next_character().ok_or(RegexError::Unclosed(']'))? {
            '\\' => self.read_escape(),
            literal => Ok(Element::Literal(literal)),
        }
    }

    /// Translates what follows an opening bracket.
    fn translate_class(&mut self) -> Result<(), RegexError> {
        self.output.push('[');
        if self.skip_prefix("^") {
            self.output.push('^');
        }

        // A closing bracket in the first position is a literal, so a class is never empty.
        loop {
            match self.read_class_element()? {
                Element::Class(class) => self.output.push_str(&class),
                Element::Literal(first) => {
                    self.push_literal(first);
                    self.translate_range_end()?;
                }
            }

            if self.skip_prefix("]") {
                self.output.push(']');
                return Ok(());
            }
        }
    }

    /// Translates the `-z` of `a-z`, if it follows. A hyphen at the end of a class is a literal.
    fn translate_range_end(&mut self) -> Result<(), RegexError> {
        if self.rest.starts_with("-]") || !self.skip_prefix("-") {
            return Ok(());
        }

        let Element::Literal(last) = self.read_class_element()? else {
            return Err(RegexError::Escape('-'));
        };
        self.output.push('-');
        self.push_literal(last);
        Ok(())
    }
}

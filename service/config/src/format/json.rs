//! A syntax check for JSON as Java applications read it.
//!
//! fastjson accepts comments, single quotes, unquoted keys, missing and surplus commas, and many
//! kinds of literals. Jackson ignores the text after the first value. No Rust library implements
//! this dialect, so the check is limited to the errors on which these parsers agree.

use diwan_wire_lenient_json::{Dialect, TokenKind, Tokenizer};

/// The byte offset and the description of an error.
type SyntaxError = (usize, &'static str);

/// Bare words that are values. A word that starts with one of them or like a number is also one.
const LITERALS: [&str; 7] = [
    "true",
    "false",
    "null",
    "NULL",
    "undefined",
    "NaN",
    "Infinity",
];

const DIALECT: Dialect = Dialect {
    is_space: |character| {
        character.is_whitespace() || character.is_control() || character == '\u{feff}'
    },
    ends_word: |character| character <= ' ',
    has_comments: true,
    has_single_quotes: true,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Key,
    Colon,
    Value,
    Element,
}

/// Consumes an unquoted key and its colon as fastjson2 reads them. Returns false if the next token
/// is not such a key.
fn skip_unquoted_key(tokens: &mut Tokenizer<'_>) -> bool {
    let mut key = tokens.rest().trim_ascii_start().chars();
    if key.as_str().starts_with("//") || key.as_str().starts_with("/*") {
        return false;
    }

    if matches!(key.next(), None | Some('"' | '\'' | ',' | '{' | '}' | '[')) {
        return false;
    }

    let rest = key.as_str().trim_start_matches(|character: char| {
        !character.is_ascii_whitespace() && !":{}[],".contains(character)
    });
    tokens.skip_to(rest.trim_start().strip_prefix(':').unwrap_or(rest));
    true
}

/// Consumes the rest of a value that starts with `word`. Returns false if it is not a value.
fn finish_word(tokens: &mut Tokenizer<'_>, word: &str) -> bool {
    if word == "new" {
        // `new Date(0)`
        let rest = tokens.rest().split_once(')');
        return rest.map(|(_, rest)| tokens.skip_to(rest)).is_some();
    }

    let is_number =
        word.starts_with(|character: char| character.is_ascii_digit() || "+-.".contains(character));
    is_number || LITERALS.iter().any(|literal| word.starts_with(literal))
}

pub(super) fn check_json(content: &str) -> Result<(), SyntaxError> {
    check_json_dialect(content, false)
        .or_else(|error| check_json_dialect(content, true).map_err(|_| error))
}

/// Checks the syntax. With `is_fastjson2`, an unquoted key may contain quotes and need not be
/// followed by a colon.
fn check_json_dialect(content: &str, is_fastjson2: bool) -> Result<(), SyntaxError> {
    use TokenKind::{End, Punctuation, Quoted, UnterminatedString, Word};

    let mut tokens = Tokenizer::new(content, DIALECT);
    // The state to which each open bracket returns when it closes.
    let mut open_brackets: Vec<Expected> = Vec::new();
    let mut expected = Expected::Value;

    loop {
        if is_fastjson2 && expected == Expected::Key && skip_unquoted_key(&mut tokens) {
            expected = Expected::Value;
        }

        let token = tokens.next_significant_token();
        let offset = token.offset;
        // The state that follows if this token is a complete value or key.
        let after_value = match expected {
            Expected::Value => Expected::Key,
            Expected::Key => Expected::Colon,
            unchanged => unchanged,
        };

        expected = match (expected, token.kind) {
            (_, UnterminatedString) => return Err((offset, "unclosed string")),
            (_, End) if open_brackets.is_empty() => return Ok(()),
            (_, End) => return Err((offset, "unclosed bracket")),
            (Expected::Colon, Punctuation(':')) => Expected::Value,
            (Expected::Colon, _) => return Err((offset, "expected `:`")),
            // Commas are optional, and may be repeated.
            (Expected::Key | Expected::Element, Punctuation(',')) => expected,
            (Expected::Key, Punctuation('}')) | (Expected::Element, Punctuation(']')) => {
                open_brackets.pop().unwrap_or(expected)
            }
            // fastjson also accepts an object or an array as a key.
            (_, Punctuation(bracket @ ('{' | '['))) => {
                open_brackets.push(after_value);
                if bracket == '{' {
                    Expected::Key
                } else {
                    Expected::Element
                }
            }
            (Expected::Key, Quoted | Word) => Expected::Colon,
            (Expected::Key, _) => return Err((offset, "expected a key or `}`")),
            // These words are followed by an array or a string, which is the actual value.
            (_, Word) if matches!(token.text, "Set" | "TreeSet" | "x") => continue,
            (_, Word) if finish_word(&mut tokens, token.text) => after_value,
            (_, Quoted) => after_value,
            _ => return Err((offset, "expected a value")),
        };

        // The top-level value is complete. Any text after it is not checked.
        if open_brackets.is_empty() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    #[test]
    fn only_errors_that_every_parser_reports_are_rejected() {
        for content in [
            "[ // payments\n{\"resource\": \"pay\", /* limit */ \"count\": 5}]",
            "{resource: 'pay', 1: 5L, \"a\": [1,,2,],}",
            "[{\"a\": 1} {\"a\": 2}]",
            "{\"a\": \"two\nlines \\\" \\'\", \"b\": new Date(1), \"c\": Set[1]}",
            "{} trailing text",
            "{a\": 1, @\"b\": [null1]}",
            "",
        ] {
            assert_eq!(check_json(content), Ok(()), "{content}");
        }

        for (content, offset) in [
            ("{\"a\": }", 6),
            ("{\"a\" 1}", 5),
            ("{\"a\": text}", 6),
            ("{\"a\": \"text}", 6),
            ("{\"a\": [1}", 8),
            ("[{\"a\": 1}", 9),
            ("a: 1", 0),
        ] {
            assert_eq!(
                check_json(content).map_err(|error| error.0),
                Err(offset),
                "{content}"
            );
        }
    }

    fn json_values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<f64>().prop_map(Value::from),
            any::<Option<bool>>().prop_map(Value::from),
            ".{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::vec((".{0,4}", inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn standard_json_is_accepted_and_its_truncations_are_not(value in json_values()) {
            let text = format!("[{value:#}]");
            prop_assert_eq!(check_json(&text), Ok(()));
            for (at, _) in text.char_indices().skip(1) {
                prop_assert!(check_json(&text[..at]).is_err(), "{}", &text[..at]);
            }
        }
    }
}

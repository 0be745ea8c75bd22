//! The numbers of a JSON text that MySQL would not parse back into the same value.
//!
//! Its parser turns a DECIMAL into a DOUBLE, and can miss a long DOUBLE by a few bits. SQL literals
//! are exact, so such numbers are set again with `JSON_REPLACE`.

/// Number of digits up to which the parser is exact.
const EXACT_DIGITS: usize = 15;
/// The magnitudes for which MySQL prints a DOUBLE without an exponent.
const PLAIN_DOUBLES: std::ops::Range<f64> = 1e-15..1e15;

enum Step<'a> {
    /// The key of an object's member with its quotes, or `None` before it has been read.
    Member(Option<&'a [u8]>),
    Element(usize),
}

/// Returns the SQL literal of a number, unless the JSON parser gives it the same text.
fn exact_literal(token: &str) -> Option<String> {
    let value: f64 = token.parse().ok()?;
    if token.contains(['e', 'E']) {
        return Some(token.to_owned());
    }
    if token.parse::<i64>().is_ok() || token.parse::<u64>().is_ok() {
        return None;
    }

    let shortest = value.to_string();
    let is_double = (token == shortest || token.strip_suffix(".0") == Some(&shortest))
        && token.contains('.')
        && (value == 0.0 || PLAIN_DOUBLES.contains(&value.abs()));
    if !is_double {
        return Some(token.to_owned());
    }
    let digits = token.bytes().filter(u8::is_ascii_digit).count();
    (digits > EXACT_DIGITS).then(|| format!("{token}e0"))
}

fn format_path(steps: &[Step<'_>]) -> Vec<u8> {
    let mut path = b"$".to_vec();
    for step in steps {
        match step {
            Step::Member(key) => path.extend([b".", key.unwrap_or_default()].concat()),
            Step::Element(index) => path.extend(format!("[{index}]").bytes()),
        }
    }
    path
}

/// Returns the length of the string at the start of `text`, with its quotes.
fn string_length(text: &[u8]) -> usize {
    let mut length = 1;
    while let Some(byte) = text.get(length) {
        length += if *byte == b'\\' { 2 } else { 1 };
        if *byte == b'"' {
            break;
        }
    }
    length.min(text.len())
}

/// Returns the path and the SQL literal of each such number in JSON that MySQL has printed.
pub(super) fn inexact_numbers(json: &[u8]) -> Vec<(Vec<u8>, String)> {
    let mut numbers = Vec::new();
    let mut steps = Vec::new();
    let mut rest = json;

    while let Some(byte) = rest.first() {
        let mut length = 1;
        match (byte, steps.last_mut()) {
            (b'{', _) => steps.push(Step::Member(None)),
            (b'[', _) => steps.push(Step::Element(0)),
            (b'}' | b']', _) => drop(steps.pop()),
            (b',', Some(Step::Member(key))) => *key = None,
            (b',', Some(Step::Element(index))) => *index += 1,
            (b'"', step) => {
                length = string_length(rest);
                if let Some(Step::Member(key @ None)) = step {
                    *key = Some(&rest[..length]);
                }
            }
            (b'-' | b'0'..=b'9', _) => {
                let is_numeric = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                length = rest.iter().take_while(is_numeric).count();
                let literal = str::from_utf8(&rest[..length]).ok().and_then(exact_literal);
                numbers.extend(literal.map(|literal| (format_path(&steps), literal)));
            }
            _ => {}
        }
        rest = &rest[length..];
    }
    numbers
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_decimals_and_long_doubles_are_set_again() {
        let json = r#"{"a": [1, 1.5, 2.0, 1.50, {"b\"1.10": 1e-20}], "c": "1.50,", "": [true, 0.12345678901234568, 99999999999999999999]}"#;
        let found: Vec<String> = inexact_numbers(json.as_bytes())
            .into_iter()
            .map(|(path, literal)| format!("{} {literal}", String::from_utf8_lossy(&path)))
            .collect();

        let expected = [
            r#"$."a"[3] 1.50"#,
            r#"$."a"[4]."b\"1.10" 1e-20"#,
            r#"$.""[1] 0.12345678901234568e0"#,
            r#"$.""[2] 99999999999999999999"#,
        ];
        assert_eq!(found, expected);
    }

    proptest! {
        #[test]
        fn any_text_yields_only_numeric_literals(text in r#"[-0-9.e"\\,:{}\[\]a' ]{0,40}"#) {
            for (_, literal) in inexact_numbers(text.as_bytes()) {
                prop_assert!(literal.parse::<f64>().is_ok(), "{literal}");
            }
        }
    }
}

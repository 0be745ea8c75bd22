//! Copying of MySQL's JSON values that contain decimals. Parsing their text would turn each decimal
//! into a double, so that `1.50` would become `1.5`.

use crate::rewrite::string_literal;

/// The magnitudes of the doubles that MySQL prints without an exponent.
const PLAIN_DOUBLES: std::ops::Range<f64> = 1e-15..1e15;

/// Splits JSON text into strings, other scalars and punctuation.
fn json_tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let length = if *text.first()? == b'"' {
            let mut end = 1;
            while *text.get(end)? != b'"' {
                end += 1 + usize::from(text[end] == b'\\');
            }
            end + 1
        } else {
            text.iter()
                .take_while(|byte| !b"{}[],: ".contains(byte))
                .count()
                .max(1)
        };

        text.split_off(..length)
    })
}

/// Returns a token if it is a number whose text would change as a double.
fn lossy_decimal(token: &[u8]) -> Option<&str> {
    if !token
        .iter()
        .all(|byte| byte.is_ascii_digit() || b"-.".contains(byte))
    {
        return None;
    }

    let text = std::str::from_utf8(token).ok()?;
    let double: f64 = text.parse().ok()?;

    let is_integer = text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
    let is_double = (double == 0.0 || PLAIN_DOUBLES.contains(&double.abs()))
        && double.to_string() == text.strip_suffix(".0").unwrap_or(text);
    (!is_integer && !is_double).then_some(text)
}

/// Returns an SQL expression that builds the JSON value which MySQL has printed as `text`. Returns
/// `None` if the text itself yields that value.
pub fn json_expression(text: &[u8]) -> Option<String> {
    json_tokens(text).find_map(lossy_decimal)?;

    let translate = |token: &[u8]| match token {
        b"{" => "JSON_OBJECT(".to_owned(),
        b"[" => "JSON_ARRAY(".to_owned(),
        b"}" | b"]" => ")".to_owned(),
        b"," | b":" => ",".to_owned(),
        [b'"', ..] => format!("JSON_UNQUOTE({})", string_literal(token)),
        _ => format!(
            "CAST({} AS JSON)",
            lossy_decimal(token).map_or_else(|| string_literal(token), str::to_owned)
        ),
    };
    Some(json_tokens(text).map(translate).collect())
}

//! Alternative arguments for a server that cannot decode a `BigDecimal` into a `double` field.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::markers::find_marker;

/// Maximum number of fields that are tried separately. Further fields follow the last one.
const FIELDS_MAX: usize = 5;

/// Returns the arguments with doubles in place of decimals such as 19.90, because a field whose type
/// is unknown may be a `double`. Fewer doubles come first, so that a `BigDecimal` next to them keeps
/// its scale.
pub fn alternatives_with_doubles(arguments: Vec<Json>) -> impl Iterator<Item = Vec<Json>> {
    let mut fields = BTreeSet::new();
    replace_decimals(&arguments, &mut |name| fields.insert(name.to_owned()));

    // Each selection is a bit mask of the fields that become doubles.
    let mut selections: Vec<u32> = (1..1 << fields.len().min(FIELDS_MAX)).collect();
    selections.sort_by_key(|selection| selection.count_ones());

    selections.into_iter().map(move |selection| {
        replace_decimals(&arguments, &mut |name| {
            let index = fields.iter().position(|field| field == name);
            index.is_some_and(|index| selection >> index.min(FIELDS_MAX - 1) & 1 == 1)
        })
    })
}

/// An argument that is itself a decimal stays one, because the signature gives its type.
fn replace_decimals(arguments: &[Json], is_double: &mut dyn FnMut(&str) -> bool) -> Vec<Json> {
    let replace = |argument: &Json| match argument.get("$decimal") {
        Some(_) => argument.clone(),
        None => replace_decimals_in_field("", argument, is_double),
    };
    arguments.iter().map(replace).collect()
}

/// Replaces each `$decimal` by a double if that changes only its notation, as from 19.90 to 19.9.
/// `is_double` selects the numbers by the name of their field.
fn replace_decimals_in_field(
    name: &str,
    json: &Json,
    is_double: &mut dyn FnMut(&str) -> bool,
) -> Json {
    match json {
        Json::Array(items) => items
            .iter()
            .map(|item| replace_decimals_in_field(name, item, is_double))
            .collect(),
        Json::Object(fields) => match find_marker(fields) {
            Some(("$decimal", Json::String(text))) => {
                let double = parse_lossless_double(text).filter(|_| is_double(name));
                double.map_or_else(|| json.clone(), Json::from)
            }
            _ => {
                let fields = fields.iter().map(|(key, value)| {
                    (
                        key.clone(),
                        replace_decimals_in_field(key, value, is_double),
                    )
                });
                Json::Object(fields.collect())
            }
        },
        other => other.clone(),
    }
}

fn parse_lossless_double(text: &str) -> Option<f64> {
    let significant_digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        let digits = mantissa.replace(['+', '-', '.'], "");
        digits.trim_matches('0').to_owned()
    };

    let double: f64 = text.parse().ok()?;
    (significant_digits(&format!("{double:e}")) == significant_digits(text)).then_some(double)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn single_fields_are_tried_first_and_no_digit_is_lost() {
        let price = json!({"$decimal": "19.90"});
        let weight = json!({"$decimal": "1E3"});
        let total = json!({"$decimal": "1234567890.12345678"});
        let arguments = |field_price: &Json, weight: &Json| {
            let order = json!({"price": field_price, "total": total, "weights": [weight]});
            vec![order, price.clone()]
        };

        let alternatives: Vec<_> = alternatives_with_doubles(arguments(&price, &weight)).collect();

        let expected = [
            arguments(&json!(19.9), &weight),
            arguments(&price, &json!(1000.0)),
            arguments(&json!(19.9), &json!(1000.0)),
        ];
        assert_eq!(alternatives, expected);
    }
}

//! The parameters of a prepared session command, such as `SET @x = ?`, as SQL literals.

use diwan_proxy_sharding::{Context, Rejection, Value, placeholders};
use diwan_wire_mysql::Parameter;

use super::parameters::parameter_to_value;

const DECIMAL_KINDS: [u8; 2] = [0, 246];
const BLOB_KINDS: [u8; 4] = [249, 250, 251, 252];

fn parameter_literal(parameter: &Parameter) -> String {
    let bytes = match parameter_to_value(parameter) {
        Value::Null => return "NULL".to_owned(),
        Value::Integer(number) => return number.to_string(),
        Value::Double(number) => return format!("{number:e}"),
        Value::Text(bytes) => bytes,
    };

    let text = String::from_utf8_lossy(&bytes);
    let is_number =
        text.parse::<f64>().is_ok() && text.ends_with(|digit: char| digit.is_ascii_digit());
    if DECIMAL_KINDS.contains(&parameter.kind) && is_number {
        text.into_owned()
    } else if BLOB_KINDS.contains(&parameter.kind) {
        format!("_binary x'{}'", hex::encode(&bytes))
    } else if bytes
        .iter()
        .all(|byte| (b' '..=b'~').contains(byte) && !b"'\\".contains(byte))
    {
        format!("'{text}'")
    } else {
        // Hexadecimal digits are safe in every character set and SQL mode.
        format!("CAST(x'{}' AS CHAR)", hex::encode(&bytes))
    }
}

/// Replaces the placeholders of a statement with the values of its parameters.
pub(super) fn with_literals(
    sql: &[u8],
    parameters: &[Parameter],
    context: &Context,
) -> Result<Vec<u8>, Rejection> {
    let mut bound = Vec::new();
    let mut start = 0;
    for (offset, parameter) in placeholders(sql, context)?.into_iter().zip(parameters) {
        bound.extend_from_slice(&sql[start..offset]);
        bound.extend_from_slice(format!(" {} ", parameter_literal(parameter)).as_bytes());
        start = offset + 1;
    }

    bound.extend_from_slice(&sql[start..]);
    Ok(bound)
}

//! Comparison of two results.
//!
//! The exact type of a computed column depends on whether the server's plan uses a temporary table,
//! so such columns only need the same family of types and the same values.

use diwan_proxy_sharding::{Column, Format};
use diwan_wire_mysql::{read_binary_row, read_text_row};

use crate::support::{QueryResult, is_mysql};

const DECIMAL: u8 = 246;
const UNSIGNED: u16 = 32;

/// Returns whether a type is TINY, SHORT, LONG, LONGLONG, INT24 or YEAR.
fn is_integer(kind: u8) -> bool {
    matches!(kind, 1 | 2 | 3 | 8 | 9 | 13)
}

/// Returns the name, type and scale of a column.
fn column_signature(column: &Column, is_computed: bool) -> (String, u8, u8) {
    let kind = match column.kind {
        kind if is_computed && is_integer(kind) => 8,
        254 if is_computed => 253,
        kind => kind,
    };
    let has_scale = column.collation == 63 && (!is_computed || kind == DECIMAL);
    let name = String::from_utf8_lossy(&column.name).into_owned();
    (name, kind, if has_scale { column.decimals } else { 0 })
}

/// Converts a binary row to text that does not depend on the width of its integers.
fn binary_row_to_text(columns: &[Column], payload: &[u8]) -> Vec<String> {
    let kind = |column: &Column| (column.kind, column.flags & UNSIGNED != 0);
    let types: Vec<_> = columns.iter().map(kind).collect();
    let values = read_binary_row(payload, &types).unwrap().into_iter();

    let texts = values.map(|value| match value.value {
        None => "NULL".to_owned(),
        Some(bytes) if is_integer(value.kind) => {
            let is_negative = !value.is_unsigned && bytes[bytes.len() - 1] >= 0x80;
            let mut wide = [if is_negative { 0xff } else { 0 }; 16];
            wide[..bytes.len()].copy_from_slice(&bytes);
            i128::from_le_bytes(wide).to_string()
        }
        Some(bytes) if value.kind == DECIMAL => bytes[1..].escape_ascii().to_string(),
        Some(bytes) => bytes.escape_ascii().to_string(),
    });
    texts.collect()
}

fn decoded_rows(result: &QueryResult, format: Format) -> Vec<Vec<String>> {
    let text = |value: Option<&[u8]>| value.unwrap_or(b"NULL").escape_ascii().to_string();
    let decoded = |payload: &Vec<u8>| match format {
        Format::Text => read_text_row(payload)
            .unwrap()
            .into_iter()
            .map(text)
            .collect(),
        Format::Binary => binary_row_to_text(&result.columns, payload),
    };
    let mut rows: Vec<Vec<String>> = result.payloads.iter().map(decoded).collect();

    // MySQL pads the result of CASE to its declared scale only in a temporary table.
    for (index, column) in result.columns.iter().enumerate() {
        if is_mysql() && column.kind == DECIMAL && column.name.starts_with(b"CASE") {
            for row in rows.iter_mut().filter(|row| row[index].contains('.')) {
                row[index] = row[index]
                    .trim_end_matches('0')
                    .trim_end_matches('.')
                    .into();
            }
        }
    }
    rows
}

/// Describes the difference between two results, if there is one.
pub fn describe_difference(
    plain: &QueryResult,
    proxied: &QueryResult,
    is_ordered: bool,
    format: Format,
) -> Option<String> {
    let is_computed = |index: usize| {
        let column = plain.columns.get(index);
        column.is_none_or(|column| column.schema.is_empty() || column.original_table.is_empty())
    };

    let [wanted, found] = [plain, proxied].map(|result| {
        let columns = result.columns.iter().enumerate();
        let described = columns.map(|(index, column)| column_signature(column, is_computed(index)));
        described.collect::<Vec<_>>()
    });
    if wanted != found {
        return Some(format!("columns {found:?}, not {wanted:?}"));
    }

    let [mut wanted, mut found] = [plain, proxied].map(|result| decoded_rows(result, format));
    if !is_ordered {
        wanted.sort();
        found.sort();
    }

    let index =
        (0..wanted.len().max(found.len())).find(|&index| wanted.get(index) != found.get(index))?;
    Some(format!(
        "{} rows, not {}; row {index} is {:?}, not {:?}",
        found.len(),
        wanted.len(),
        found.get(index),
        wanted.get(index)
    ))
}

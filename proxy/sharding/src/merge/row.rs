//! Decoding and encoding of rows in the text and binary protocols.

use std::ops::Range;

use super::column::{read_length_encoded, write_length_encoded};
use super::value::kind;
use super::{Column, Format};

/// A row's payload and the byte range of each value, excluding length prefixes.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub payload: Vec<u8>,
    values: Vec<Option<Range<usize>>>,
}

const NULL_MARKER: u8 = 0xfb;

impl Row {
    /// Parses a row, or returns `None` if it does not match the columns.
    pub(crate) fn read(payload: Vec<u8>, columns: &[Column], format: Format) -> Option<Self> {
        let mut rest = &payload[..];
        let mut values = Vec::with_capacity(columns.len());
        // Returns the position in `payload` of a value that ends where `rest` starts.
        let range_of_value = |value: &[u8], rest: &[u8]| {
            let end = payload.len() - rest.len();
            end - value.len()..end
        };

        match format {
            Format::Text => {
                for _ in columns {
                    if rest.first() == Some(&NULL_MARKER) {
                        rest = &rest[1..];
                        values.push(None);
                        continue;
                    }
                    let value = read_length_encoded(&mut rest)?;
                    values.push(Some(range_of_value(value, rest)));
                }
            }

            Format::Binary => {
                // The first two bits of the NULL bitmap are reserved, so each column's bit is
                // offset by two.
                let nulls = payload.get(1..1 + (columns.len() + 9) / 8)?;
                // The values follow the header byte and the bitmap.
                rest = &payload[1 + nulls.len()..];
                for (index, column) in columns.iter().enumerate() {
                    if nulls[(index + 2) / 8] & 1 << ((index + 2) % 8) != 0 {
                        values.push(None);
                        continue;
                    }
                    let value = match column.fixed_binary_size() {
                        Some(bytes) => {
                            let value = rest.get(..bytes)?;
                            rest = &rest[bytes..];
                            value
                        }
                        None => read_length_encoded(&mut rest)?,
                    };
                    values.push(Some(range_of_value(value, rest)));
                }
            }
        }

        rest.is_empty().then_some(Self { payload, values })
    }

    pub(crate) fn value(&self, index: usize) -> Option<&[u8]> {
        self.values
            .get(index)?
            .clone()
            .map(|range| &self.payload[range])
    }

    pub(crate) fn values(&self) -> Vec<Option<Vec<u8>>> {
        (0..self.values.len())
            .map(|index| self.value(index).map(<[u8]>::to_vec))
            .collect()
    }

    /// Returns the payload without the trailing helper columns.
    pub(crate) fn into_visible_payload(self, columns: &[Column], format: Format) -> Vec<u8> {
        if columns.len() == self.values.len() {
            return self.payload;
        }
        let values: Vec<Option<&[u8]>> =
            (0..columns.len()).map(|index| self.value(index)).collect();
        encode_row(&values, columns, format)
    }
}

/// Converts a binary row to columns with wider numeric types. Returns `None` if it does not match
/// `from`.
pub(crate) fn convert_binary_row(payload: Vec<u8>, from: &[Column], to: &[Column]) -> Option<Row> {
    let row = Row::read(payload, from, Format::Binary)?;
    let mut values = row.values();
    for ((value, from), to) in values.iter_mut().zip(from).zip(to) {
        if from.kind != to.kind {
            let number = from.decode_value(value.as_deref(), Format::Binary)?;
            *value = to.encode_value(&number, Format::Binary);
        }
    }
    let values: Vec<_> = values.iter().map(Option::as_deref).collect();
    Row::read(encode_row(&values, to, Format::Binary), to, Format::Binary)
}

/// Encodes a row whose values are given as text.
pub fn write_row(values: &[Option<Vec<u8>>], columns: &[Column], format: Format) -> Vec<u8> {
    let encoded = |(value, column): (&Option<Vec<u8>>, &Column)| {
        column.encode_value(
            &column.decode_value(value.as_deref(), Format::Text)?,
            format,
        )
    };
    let values: Vec<_> = values.iter().zip(columns).map(encoded).collect();
    encode_row(
        &values.iter().map(Option::as_deref).collect::<Vec<_>>(),
        columns,
        format,
    )
}

pub(crate) fn encode_row(values: &[Option<&[u8]>], columns: &[Column], format: Format) -> Vec<u8> {
    let mut out = Vec::with_capacity(values.iter().flatten().map(|value| value.len() + 3).sum());
    match format {
        Format::Text => {
            for value in values {
                match value {
                    Some(value) => write_length_encoded(&mut out, value),
                    None => out.push(NULL_MARKER),
                }
            }
        }
        Format::Binary => {
            out.resize(1 + (values.len() + 9) / 8, 0);
            for (index, value) in values.iter().enumerate() {
                match value {
                    None => out[1 + (index + 2) / 8] |= 1 << ((index + 2) % 8),
                    Some(value) if columns[index].fixed_binary_size().is_some() => {
                        out.extend(*value)
                    }
                    Some(value) => write_length_encoded(&mut out, value),
                }
            }
        }
    }

    out
}

/// Returns the definition of a column that the proxy computes.
pub(crate) fn computed_column(template: &Column, kind: u8, decimals: u8) -> Column {
    Column {
        name: template.name.clone(),
        collation: super::value::BINARY_COLLATION,
        length: if kind == kind::LONGLONG { 21 } else { 65 },
        kind,
        // All computed columns are BINARY, and a count is also NOT_NULL.
        flags: if kind == kind::LONGLONG { 129 } else { 128 },
        decimals,
        extended: template.extended.clone(),
        ..Column::default()
    }
}

//! Decryption and masking of a result set before it is sent to the client.

use diwan_proxy_sharding::{Column, Format, ResultRules, Value, ValueError, ValueRule};
use diwan_wire_mysql::{
    ColumnType, MalformedPacket, Parameter, ServerError, read_binary_row, read_text_row,
    write_length_encoded_bytes,
};

use super::parameters::{UNSIGNED, parameter_to_value};

/// The encoding of NULL in a row of the text protocol.
const NULL: u8 = 0xfb;
/// The column flag of a number that is padded with zeros.
const ZEROFILL: u16 = 64;
/// Maximum scale of a floating-point column. A greater number means that its scale varies.
const FIXED_DECIMALS_MAX: usize = 30;

#[derive(Debug, thiserror::Error)]
enum FilterError {
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Malformed(#[from] MalformedPacket),
}

/// The conversion of one result set. After a failure it discards all rows, so that the servers'
/// responses are still read to their end.
pub(crate) struct ResultFilter {
    rules: ResultRules,
    format: Format,
    /// The columns as the server has sent them.
    columns: Vec<Column>,
    value_rules: Vec<Option<ValueRule>>,
    failure: Option<FilterError>,
}

impl ResultFilter {
    pub(super) fn new(rules: ResultRules, format: Format) -> Self {
        Self {
            rules,
            format,
            columns: Vec::new(),
            value_rules: Vec::new(),
            failure: None,
        }
    }

    /// Returns the error that must replace the rest of the response, if there is one.
    pub(super) fn check_failure(&self) -> Result<(), ServerError> {
        match &self.failure {
            Some(failure) => Err(ServerError::new(1105, b"HY000", failure.to_string())),
            None => Ok(()),
        }
    }

    /// Returns the column definitions for the client.
    pub(super) fn filter_columns(
        &mut self,
        definitions: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        let columns = definitions
            .iter()
            .map(|definition| Column::read(definition.as_ref()));
        self.columns = columns.collect::<Option<_>>().unwrap_or_default();

        let mut columns = self.columns.clone();
        match self.rules.bind(&mut columns) {
            Ok(value_rules) => self.value_rules = value_rules,
            Err(error) => self.failure = Some(error.into()),
        }
        self.check_failure()
            .map(|()| columns.iter().map(Column::write).collect())
    }

    /// Returns the row for the client, or `None` if the row must not be sent.
    pub(super) fn filter_row(&mut self, row: &[u8]) -> Option<Vec<u8>> {
        if self.failure.is_some() {
            return None;
        }

        let converted = match self.format {
            Format::Text => self.filter_text_row(row),
            Format::Binary => self.filter_binary_row(row),
        };
        converted.unwrap_or_else(|failure| {
            self.failure = Some(failure);
            None
        })
    }

    fn filter_text_row(&self, row: &[u8]) -> Result<Option<Vec<u8>>, FilterError> {
        let mut out = Vec::with_capacity(row.len());

        for (value, rule) in read_text_row(row)?.into_iter().zip(&self.value_rules) {
            match (value, rule) {
                (None, _) => out.push(NULL),
                (Some(value), None) => write_length_encoded_bytes(&mut out, value),
                (Some(value), Some(rule)) => match rule.apply(value)? {
                    Some(value) => write_length_encoded_bytes(&mut out, &value),
                    None => return Ok(None),
                },
            }
        }
        Ok(Some(out))
    }

    fn filter_binary_row(&self, row: &[u8]) -> Result<Option<Vec<u8>>, FilterError> {
        let types: Vec<_> = self
            .columns
            .iter()
            .map(|column| (column.kind, column.flags & UNSIGNED != 0))
            .collect();
        let values = read_binary_row(row, &types)?;
        // The header and the NULL bitmap stay the same.
        let mut out = row[..1 + (types.len() + 2).div_ceil(8)].to_vec();

        for ((value, column), rule) in values.iter().zip(&self.columns).zip(&self.value_rules) {
            match (&value.value, rule) {
                (None, _) => {}
                (Some(encoded), None) => out.extend_from_slice(encoded),
                (Some(_), Some(rule)) => match rule.apply(&binary_value_to_text(value, column))? {
                    Some(text) => write_length_encoded_bytes(&mut out, &text),
                    None => return Ok(None),
                },
            }
        }
        Ok(Some(out))
    }
}

/// Formats a binary value as the text protocol does, so that a mask hides the same characters.
fn binary_value_to_text(value: &Parameter, column: &Column) -> Vec<u8> {
    let width = if column.flags & ZEROFILL == 0 {
        0
    } else {
        column.length.min(255) as usize
    };
    let digits = usize::from(column.decimals);
    let has_clock = matches!(
        column.kind,
        ColumnType::DATETIME | ColumnType::TIMESTAMP | ColumnType::TIME
    );

    let text = match parameter_to_value(value) {
        Value::Null => String::new(),
        Value::Integer(number) => format!("{number:0width$}"),
        Value::Double(number) if digits <= FIXED_DECIMALS_MAX => {
            format!("{number:0width$.digits$}")
        }
        Value::Double(number) if column.kind == ColumnType::FLOAT => (number as f32).to_string(),
        Value::Double(number) => number.to_string(),
        Value::Text(text) if has_clock && digits > 0 => {
            let text = String::from_utf8_lossy(&text);
            let (seconds, fraction) = text.split_once('.').unwrap_or((&text, "000000"));
            format!("{seconds}.{fraction:.digits$}")
        }
        Value::Text(text) => return text,
    };
    text.into_bytes()
}

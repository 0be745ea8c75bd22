//! Decryption and masking of result columns.

use std::sync::Arc;

use super::rules::{ColumnRule, TableRule};
use super::scope::{Field, is_confusable};
use crate::constant::is_utf8;
use crate::{Column, Context};

const VAR_STRING: u8 = 253;
/// Type codes of VARCHAR, CHAR and the TEXT types.
const STRING_TYPES: std::ops::RangeInclusive<u8> = 249..=254;
const BINARY_COLLATION: u16 = 63;
const UTF8MB4_COLLATION: u16 = 45;
/// The column flags for NOT NULL and for keys, which do not depend on the type.
const KEPT_FLAGS: u16 = 0b1111;
/// Length of an MD5 digest in utf8mb4, in bytes.
const DIGEST_BYTES: u32 = 32 * 4;

/// The changes that turn a server's result set into the client's.
#[derive(Clone, Debug)]
pub struct ResultRules(ResultShape);

#[derive(Clone, Debug)]
enum ResultShape {
    /// The expected columns of a query, and whether the client uses UTF-8.
    Query(Vec<Field>, bool),
    /// The result of SHOW COLUMNS, whose first column holds stored column names.
    ColumnListing(Arc<TableRule>),
}

/// The conversion of the values of one result column.
#[derive(Clone, Debug)]
pub struct ValueRule(Conversion);

#[derive(Clone, Debug)]
enum Conversion {
    Value {
        rule: Arc<ColumnRule>,
        reads_utf8: bool,
        writes_utf8: bool,
    },
    ColumnName(Arc<TableRule>),
}

/// The reason why a result cannot be sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The result does not have the columns that the proxy's schema implies.
    #[error(
        "cannot decrypt or mask the result, because its columns have changed. Run REFRESH TABLE METADATA, or list the columns instead of *"
    )]
    UnexpectedColumns,
    /// A stored value of this column is not a ciphertext of the configured key.
    #[error(
        "cannot decrypt a value of {0}: it is corrupt, is not encrypted, or was encrypted with another key"
    )]
    Undecryptable(String),
    /// A value of this column is not ASCII, and the connection or the value is not UTF-8.
    #[error("cannot decrypt or mask a value of {0} in this character set. Use SET NAMES utf8mb4")]
    CharacterSet(String),
}

impl ResultRules {
    pub(super) fn query(fields: Vec<Field>, context: &Context) -> Self {
        Self(ResultShape::Query(fields, is_utf8(context.collation)))
    }

    pub(super) fn column_listing(table: Arc<TableRule>) -> Self {
        Self(ResultShape::ColumnListing(table))
    }

    /// Changes a server's column definitions into the client's, and returns each column's rule.
    ///
    /// # Errors
    ///
    /// Fails if a rule could be applied to the wrong column.
    pub fn bind(&self, columns: &mut [Column]) -> Result<Vec<Option<ValueRule>>, ValueError> {
        match &self.0 {
            ResultShape::ColumnListing(table) => {
                let rule =
                    |index| (index == 0).then(|| ValueRule(Conversion::ColumnName(table.clone())));
                Ok((0..columns.len()).map(rule).collect())
            }
            ResultShape::Query(fields, is_utf8_client) if fields.len() == columns.len() => fields
                .iter()
                .zip(columns)
                .map(|(field, column)| bind_column(field, column, *is_utf8_client))
                .collect(),
            ResultShape::Query(..) => Err(ValueError::UnexpectedColumns),
        }
    }
}

fn bind_column(
    field: &Field,
    column: &mut Column,
    is_utf8_client: bool,
) -> Result<Option<ValueRule>, ValueError> {
    let Some(rule) = &field.rule else {
        return Ok(None);
    };

    let has_exact_name = field.name.is_ascii() && !is_confusable(&field.name);
    if has_exact_name && !column.name.eq_ignore_ascii_case(field.name.as_bytes()) {
        return Err(ValueError::UnexpectedColumns);
    }

    let reads_utf8 = is_utf8(column.collation) || column.collation == BINARY_COLLATION;
    if !is_utf8(column.collation) {
        column.collation = UTF8MB4_COLLATION;
        column.length = column.length.saturating_mul(4);
    }
    if !STRING_TYPES.contains(&column.kind) {
        column.kind = VAR_STRING;
    }
    if rule.encryption.is_some() {
        column.original_name = rule.name.clone().into_bytes();
    }

    column.length = column.length.max(DIGEST_BYTES);
    column.flags &= KEPT_FLAGS;
    column.decimals = 0;
    column.extended.clear();

    Ok(Some(ValueRule(Conversion::Value {
        rule: rule.clone(),
        reads_utf8,
        writes_utf8: is_utf8_client,
    })))
}

impl ValueRule {
    /// Converts the text of a value that is not NULL. Returns `None` if its row must be omitted.
    ///
    /// # Errors
    ///
    /// Fails if the value cannot be decrypted, or cannot be represented in the character set.
    pub fn apply(&self, stored: &[u8]) -> Result<Option<Vec<u8>>, ValueError> {
        let (rule, reads_utf8, writes_utf8) = match &self.0 {
            Conversion::Value {
                rule,
                reads_utf8,
                writes_utf8,
            } => (rule, *reads_utf8, *writes_utf8),
            Conversion::ColumnName(table) => {
                return Ok(match std::str::from_utf8(stored) {
                    Ok(name) => table.logical_column(name).map(Vec::from),
                    Err(_) => Some(stored.to_vec()),
                });
            }
        };

        let name = || format!("{}.{}", rule.table, rule.name);

        // Zero bytes indicate UTF-16 or UTF-32.
        let is_readable = reads_utf8 || stored.is_ascii() && !stored.contains(&0);
        let mut text = match (rule.read_encryptor(), std::str::from_utf8(stored)) {
            (Some(encryptor), _) => encryptor
                .decrypt(stored)
                .ok_or_else(|| ValueError::Undecryptable(name()))?,
            (None, Ok(text)) if is_readable => text.to_owned(),
            (None, _) => return Err(ValueError::CharacterSet(name())),
        };
        if let Some(mask) = &rule.mask {
            text = mask.apply(&text);
        }

        if !writes_utf8 && !text.is_ascii() {
            return Err(ValueError::CharacterSet(name()));
        }
        Ok(Some(text.into_bytes()))
    }
}

//! The encryption and masking rules of tables and columns.

use std::collections::HashMap;
use std::sync::Arc;

use super::encryptor::Encryptor;
use super::exemptions::Exemption;
use super::mask::Mask;
use super::scope::is_similar_name;
use crate::Rejection;

/// The `!ENCRYPT` and `!MASK` rules of one logical database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Protection {
    /// Rules by lower-case logical table name.
    pub(super) tables: HashMap<String, Arc<TableRule>>,
    pub(super) exemption: Option<Box<Exemption>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct TableRule {
    pub name: String,
    pub columns: Vec<Arc<ColumnRule>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ColumnRule {
    pub table: String,
    /// Logical name that clients use.
    pub name: String,
    pub encryption: Option<Encryption>,
    pub mask: Option<Mask>,
}

/// The columns in which an encrypted column is stored.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Encryption {
    pub cipher: StoredColumn,
    /// A column for equality searches.
    pub assisted: Option<StoredColumn>,
    /// A column that keeps the clear value while existing rows are being encrypted.
    pub plain: Option<StoredColumn>,
    /// Whether queries use `plain`, as with `queryWithCipherColumn: false`.
    pub reads_plain: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct StoredColumn {
    pub name: String,
    /// The encryptor of the values, or `None` for clear values.
    pub encryptor: Option<Arc<Encryptor>>,
}

/// Returns whether two names are equal, ignoring case.
pub(super) fn is_same_name(left: &str, right: &str) -> bool {
    left.chars()
        .flat_map(char::to_lowercase)
        .eq(right.chars().flat_map(char::to_lowercase))
}

impl Protection {
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    pub(super) fn table(&self, name: &[u8]) -> Option<&Arc<TableRule>> {
        self.tables
            .get(&String::from_utf8_lossy(name).to_lowercase())
    }

    /// Returns the name under which clients see a stored column, or `None` if it is hidden.
    pub(crate) fn logical_column(&self, table: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        match (self.table(table), std::str::from_utf8(stored)) {
            (Some(table), Ok(stored)) => table.logical_column(stored).map(Vec::from),
            _ => Some(stored.to_vec()),
        }
    }
}

impl TableRule {
    pub(super) fn has_masks(&self) -> bool {
        self.columns.iter().any(|column| column.mask.is_some())
    }

    pub(super) fn has_encryption(&self) -> bool {
        self.columns
            .iter()
            .any(|column| column.encryption.is_some())
    }

    /// Returns the rule of a logical column.
    pub(super) fn column(&self, name: &str) -> Option<&Arc<ColumnRule>> {
        self.columns
            .iter()
            .find(|column| is_same_name(&column.name, name))
    }

    /// Returns a rule that has a logical or stored column of this name, apart from accents.
    pub(super) fn similar_column(&self, name: &str) -> Option<&Arc<ColumnRule>> {
        self.columns.iter().find(|column| {
            column
                .names()
                .any(|column_name| is_similar_name(column_name, name))
        })
    }

    /// Returns the rule that has this logical or stored column.
    pub(super) fn owning_rule(&self, name: &str) -> Option<&Arc<ColumnRule>> {
        self.columns.iter().find(|column| {
            column
                .names()
                .any(|column_name| is_same_name(column_name, name))
        })
    }

    /// Returns the name under which clients see a stored column, or `None` if it is hidden. An
    /// encrypted column has the position of its cipher column.
    pub(super) fn logical_column<'a>(&'a self, stored: &'a str) -> Option<&'a str> {
        match self
            .owning_rule(stored)
            .map(|rule| (&rule.name, &rule.encryption))
        {
            Some((name, Some(encryption))) => {
                is_same_name(&encryption.cipher.name, stored).then_some(name)
            }
            _ => Some(stored),
        }
    }
}

impl ColumnRule {
    /// Returns the columns to which an encrypted value is written.
    pub(super) fn stored_columns(&self) -> impl Iterator<Item = &StoredColumn> {
        self.encryption.iter().flat_map(|encryption| {
            [&encryption.cipher]
                .into_iter()
                .chain(&encryption.assisted)
                .chain(&encryption.plain)
        })
    }

    /// Returns the logical name and all stored names.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.stored_columns()
            .map(|column| &column.name)
            .chain([&self.name])
    }

    /// Returns the column from which an encrypted value is read.
    pub(super) fn column_for_reads(&self) -> Option<&StoredColumn> {
        let encryption = self.encryption.as_ref()?;
        let plain = encryption.plain.as_ref().filter(|_| encryption.reads_plain);
        plain.or(Some(&encryption.cipher))
    }

    /// Returns the column in which an encrypted value is searched.
    pub(super) fn column_for_searches(&self) -> Option<&StoredColumn> {
        let encryption = self.encryption.as_ref()?;
        let assisted = encryption
            .assisted
            .as_ref()
            .filter(|_| !encryption.reads_plain);
        assisted.or(self.column_for_reads())
    }

    /// Returns the encryptor of the values that a query reads.
    pub(super) fn read_encryptor(&self) -> Option<&Encryptor> {
        self.column_for_reads()?.encryptor.as_deref()
    }

    /// Returns whether a server's values differ from those that a client receives.
    pub(super) fn changes_values(&self) -> bool {
        self.mask.is_some() || self.read_encryptor().is_some()
    }

    /// Returns the rejection of a use, which `usage` describes after the words "cannot be".
    pub(super) fn reject(&self, usage: &str, remedy: &str) -> Rejection {
        let kind = if self.encryption.is_some() {
            "encrypted"
        } else {
            "masked"
        };

        Rejection::unsupported(
            format!(
                "the {kind} column {}.{} cannot be {usage}",
                self.table, self.name
            ),
            remedy,
        )
    }
}

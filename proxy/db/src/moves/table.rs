//! A moved table: its columns, the keys of its rows, and their places on both sides.
//!
//! A row is a packet of the text protocol. Its first values are its key: the primary key, followed
//! by the other shard keys of both sides. A key therefore selects one physical table on each side,
//! even if two shards have the same primary key.

use diwan_proxy_sharding::{Rejection, RowRouter};
use diwan_wire_mysql::{read_text_row, write_text_row};
use serde::{Deserialize, Serialize};

use super::{BySide, Node, Side};

/// The way in which the values of a column are read and written, so that none of them changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Integer {
        bits: u32,
        is_unsigned: bool,
    },
    Decimal,
    Year,
    /// An ENUM, which is copied by its index.
    Enum,
    /// A SET or BIT, which is copied as a number.
    Bits,
    Float,
    Double,
    Date,
    /// A DATETIME with this number of fractional digits.
    DateTime(usize),
    /// A TIMESTAMP with this number of fractional digits. It is copied in UTC.
    Timestamp(usize),
    /// A string, which is copied in the column's own character set.
    Text {
        charset: String,
    },
    /// Bytes, which a BINARY column pads to `length`.
    Binary {
        length: usize,
    },
    /// MySQL's binary JSON. That of MariaDB is a string.
    Json,
    /// A value that the server parses from its text, such as a TIME or a UUID.
    Parsed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: ValueKind,
    /// Index of the column in the table's definition.
    pub(crate) position: usize,
}

/// The identity of a row on the active side.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Key {
    /// Index of the table in the move.
    pub(crate) table: usize,
    /// Index of the physical table in which the row is or was stored.
    pub(crate) node: usize,
    pub(crate) values: Vec<u8>,
}

pub(crate) struct Table {
    pub(crate) name: String,
    /// The stored columns, starting with those of the key.
    pub(crate) columns: Vec<Column>,
    /// The columns whose text follows the stored values in a row. Their definitions do not prove
    /// that equal numbers mean equal members.
    pub(crate) compared_columns: Vec<String>,
    pub(crate) primary_key_columns: usize,
    pub(crate) key_columns: usize,
    /// Whether the table has an AUTO_INCREMENT column.
    pub(crate) has_key_counter: bool,
    pub(crate) nodes: BySide<Vec<Node>>,
    /// The router of each side that splits the table. On another side, each node has all rows.
    pub(crate) routers: BySide<Option<RowRouter>>,
    /// The servers' estimate of the number of rows.
    pub(crate) rows: u64,
}

impl Table {
    /// Returns the key at the start of a row.
    pub(crate) fn key_of(&self, row: &[u8]) -> Vec<u8> {
        let values = read_text_row(row).unwrap_or_default();
        write_text_row(&values[..self.key_columns.min(values.len())])
    }

    /// Returns the number of nodes that are read while a side is active. One copy of a broadcast
    /// table is enough.
    pub(crate) fn source_count(&self, side: Side) -> usize {
        let has_target = self.nodes[side.other()].iter().any(|node| !node.is_shared);
        match self.routers[side] {
            _ if !has_target => 0,
            Some(_) => self.nodes[side].len(),
            None => 1,
        }
    }

    /// Returns the node that a side's rules select for a row or a key, or the reason why there is
    /// none. A table that is not split has all rows in its first node.
    pub(crate) fn route(&self, side: Side, row: &[u8]) -> Result<usize, Rejection> {
        let Some(router) = &self.routers[side] else {
            return Ok(0);
        };

        let values = read_text_row(row).unwrap_or_default();
        let value = |name: &str| {
            let mut columns = self.columns.iter();
            let index = columns.position(|column| column.name.eq_ignore_ascii_case(name))?;
            *values.get(index)?
        };
        // The rules hash the characters of a string, which they expect in UTF-8.
        let is_foreign_text = |(column, value): (&Column, &Option<&[u8]>)| {
            matches!(&column.kind, ValueKind::Text { charset } if !charset.starts_with("utf8"))
                && value.is_some_and(|text| !text.is_ascii())
                && router
                    .routing_columns()
                    .contains(&&*column.name.to_lowercase())
        };
        if self.columns.iter().zip(&values).any(is_foreign_text) {
            return Err(Rejection::unsupported(
                "its shard key is neither ASCII nor UTF-8",
                "",
            ));
        }
        router.route(&value)
    }

    /// Returns the nodes of the inactive side `side` that must have a copy of a row.
    pub(crate) fn targets(&self, side: Side, row: &[u8]) -> Result<Vec<usize>, Rejection> {
        if self.routers[side].is_some() {
            return Ok(vec![self.route(side, row)?]);
        }
        let nodes = &self.nodes[side];
        Ok((0..nodes.len())
            .filter(|node| !nodes[*node].is_shared)
            .collect())
    }

    /// Returns a key in a form such as `account (id=7, region=east)`.
    pub(crate) fn describe(&self, key: &[u8]) -> String {
        let values = read_text_row(key).unwrap_or_default();
        let describe = |(column, value): (&Column, Option<&[u8]>)| {
            let text = match value.map(|bytes| (str::from_utf8(bytes), bytes)) {
                None => "NULL".to_owned(),
                Some((Ok(text), _)) if !text.contains(char::is_control) => text.to_owned(),
                Some((_, bytes)) => format!("0x{}", hex::encode(bytes)),
            };
            format!("{}={text}", column.name)
        };

        let columns = self.columns[..self.key_columns].iter();
        let pairs: Vec<String> = columns.zip(values).map(describe).collect();
        format!("{} ({})", self.name, pairs.join(", "))
    }
}

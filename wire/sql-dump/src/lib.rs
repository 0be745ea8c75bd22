//! The statements and rows of a MySQL dump, as mysqldump, Navicat, phpMyAdmin or DBeaver writes it.
//!
//! [`ChunkReader`] cuts a file into statements and rows without holding it in memory. [`Tokens`]
//! splits one of them, and the `parse` functions read its columns and values. The readers of
//! XXL-JOB's and Nacos' databases decide which tables they need, and have the fuzz targets.

mod hidden;
mod statements;
mod syntax;
mod tokens;

pub use statements::{Chunk, ChunkReader, DumpError};
pub use syntax::{
    Row, StatementError, parse_column_name, parse_insert_columns, parse_row, parse_table_columns,
    parse_value,
};
pub use tokens::{Token, Tokens};

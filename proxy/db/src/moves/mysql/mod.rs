//! A move's access to MySQL and MariaDB servers.

mod binlog;
mod catalog;
mod json;
mod primary;
mod replicas;
mod shard;
mod sql;
mod tables;
mod values;

pub(super) use catalog::{Catalog, Index, StoredColumn, TableInfo};
pub(super) use primary::Primary;
pub(crate) use primary::SideConfig;
pub(crate) use shard::{MysqlShard, STATE_TABLE};
pub(super) use sql::locking_clause;
pub(crate) use sql::{key_counter, quote_name};
pub(crate) use tables::prepare_tables;
pub(super) use tables::{describe_table, parent_node};
pub(super) use {binlog::LogReader, catalog::text_rows};

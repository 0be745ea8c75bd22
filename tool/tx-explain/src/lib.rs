//! `diwan tx explain`: finds why a transaction is stuck, and writes the SQL and the commands for
//! each way out. It only reads, through the trait [`Connection`].
//!
//! Start at [`explain`]. For an AT branch, `undo_log` decodes what Seata's client has stored,
//! `rows` compares it with the tables as the client does, and `repair` writes the SQL.

mod advice;
mod database;
mod error;
mod explain;
pub mod fuzz;
mod java_value;
mod repair;
mod report;
mod rows;
mod sql;
mod table;
#[cfg(test)]
mod tests;
mod undo_log;
mod value;
mod zone;

pub use database::{Connection, Database, QueryError, ResultRow};
pub use error::ExplainError;
pub use explain::{Options, explain};
pub use report::Report;
pub use zone::Zones;

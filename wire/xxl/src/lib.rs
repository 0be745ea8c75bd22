//! Formats of XXL-JOB that are not JSON.
//!
//! [`Database::from_dump`] reads the tables of an SQL dump, and [`Database::import`] converts them
//! to Diwan's jobs. [`rpc`] is the Hessian protocol of XXL-JOB 2.1.

mod convert;
mod database;
mod dump;
pub mod fuzz;
pub mod rpc;
mod zone;

pub use convert::{RETRY_DELAY_MS, cron_fields, job_name, split_list};
pub use database::{Database, ImportError, Table};
pub use diwan_wire_sql_dump::Row;
pub use zone::{UnknownZone, find_zone};

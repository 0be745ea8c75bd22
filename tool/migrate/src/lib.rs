//! `diwan migrate`: moves the data of another server to Diwan.
//!
//! [`Migrate`] has the arguments and runs the command. A migration first reads both sides and makes
//! a plan, so a source that fails halfway causes no change. It reaches both sides through the
//! protocol of Nacos or RocketMQ, which also lets it copy in the opposite direction. The jobs
//! of XXL-JOB are read from its database instead.
//!
//! [`ImportArguments`] runs `diwan config import`, which reads the files that Nacos leaves behind.

mod apollo;
mod command;
mod compare;
mod configs;
mod error;
pub mod fuzz;
mod import;
mod nacos;
mod nacos_dump;
mod open_api;
mod report;
mod rocketmq;
mod xxl_job;

pub use command::Migrate;
pub use error::{DatabaseError, Error};
pub use import::{ImportArguments, ImportSummary};
pub use xxl_job::{DatabaseLogin, import_jobs, read_xxl_dump};

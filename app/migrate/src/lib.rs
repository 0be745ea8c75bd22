//! `diwan migrate`: moves the data of another server to Diwan.
//!
//! [`Migrate`] has the arguments and runs the command. A migration first reads both sides and makes
//! a plan, so a source that fails halfway causes no change. It reaches both sides through the
//! protocol of Nacos or RocketMQ, which also lets it copy in the opposite direction.

mod apollo;
mod command;
mod compare;
mod configs;
mod error;
pub mod fuzz;
mod nacos;
mod open_api;
mod report;
mod rocketmq;

pub use command::Migrate;
pub use error::Error;

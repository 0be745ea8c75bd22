//! A client for Diwan's configuration service and for Nacos 2 and later, over gRPC.
//!
//! [`NacosClient::watch`] returns typed configuration that updates live. The client also registers
//! and follows service instances, which Dubbo's discovery uses.
//!
//! The handles only record what the application wants. One task (`driver.rs`) makes the server
//! agree with that, and does so again after each reconnect. It runs on a shared network worker, so
//! the client works with any runtime or none.

#![warn(missing_docs)]

mod client;
mod connection;
mod driver;
mod error;
mod format;
mod live;
mod options;

pub use client::{ConfigContent, Key, NacosClient, Registration};
pub use diwan_wire_nacos::Instance;
pub use error::NacosError;
pub use live::Live;
pub use options::NacosOptions;

//! ZooKeeper as a service registry, which is SOFARPC's default. The state machine in `state.rs`
//! uses no clock and no socket. Provider lists follow the same rules as with other registries.

mod connection;
mod driver;
mod layout;
mod state;
#[cfg(test)]
mod tests;

pub(super) use driver::Driver;
pub use layout::ZooKeeper;
pub(super) use layout::provider_url;
#[cfg(feature = "dubbo")]
pub(super) use {
    connection::Connection,
    layout::{ancestor_paths, node_name},
};

//! Service registration and discovery with Diwan's registry, SOFARegistry or ZooKeeper.
//!
//! Start with [`RegistryClient`]. Consumers use it as a [`Discovery`](crate::client::Discovery),
//! and a server publishes through it with
//! [`ServerBuilder::register`](crate::ServerBuilder::register).
//!
//! `DubboRegistry` is the counterpart for Dubbo's discovery, and needs the feature `dubbo`.
//!
//! The state machine in `state/` decides which requests to send and which provider lists consumers
//! see. It uses no clock and no socket.

mod announcement;
mod client;
mod dial;
mod driver;
mod driver_base;
#[cfg(feature = "dubbo")]
mod dubbo;
mod event;
mod exchange;
mod input;
mod provider_lists;
mod servers;
mod snapshot;
mod state;
mod zookeeper;

pub use announcement::{Announcement, Warmup};
pub use client::{Publication, RegistryClient, RegistryOptions, Servers};
#[cfg(feature = "dubbo")]
pub use dubbo::{DubboOptions, DubboRegistry, DubboSettings, Levels};
pub use event::{RegistryEvent, RegistryEvents, RegistryStats};
pub use state::GuardRule;
pub use zookeeper::ZooKeeper;

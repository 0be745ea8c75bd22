//! The Diwan SDK: the single crate that an application depends on.
//!
//! Define a service as a trait of async functions and annotate it with [`macro@service`]. Publish
//! its implementation with an [`rpc::Server`], and call it with the client that the macro
//! generates. Argument and result types derive [`Hessian`].
//!
//! ```
//! use diwan::rpc::{ConsumerOptions, Server, ServiceClient, client::block_on};
//!
//! #[diwan::service(interface = "com.x.Hello")]
//! pub trait Hello {
//!     /// Greets.
//!     async fn say(&self, name: String) -> String;
//! }
//!
//! struct Polite;
//!
//! impl Hello for Polite {
//!     async fn say(&self, name: String) -> String {
//!         format!("Hello, {name}!")
//!     }
//! }
//!
//! let server = Server::builder("127.0.0.1:0").publish(HelloServer::new(Polite)).start()?;
//! let url = format!("bolt://{}", server.local_addr());
//! let hello = HelloClient::direct(&url, ConsumerOptions::default())?;
//! assert_eq!(block_on(hello.say("Ann".into()))?, "Hello, Ann!");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(missing_docs)]

/// Compiles the examples in the documentation as doc tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/tx.md")]
struct Transactions;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/job-handlers.md")]
struct Jobs;

/// Rate limiting and circuit breaking with Sentinel rules.
pub mod guard {
    pub use diwan_app_guard::*;
    pub use diwan_app_rpc::guard::{
        GuardLayer, GuardedService, run, run_blocking, run_traced, run_traced_blocking,
    };
}

/// Embedded Raft, compatible with SOFAJRaft. Requires the feature `raft`.
///
/// Implement [`log::StateMachine`](raft::log::StateMachine), describe its group with
/// [`GroupOptions`](raft::GroupOptions) and call [`start`](raft::start). `examples/kv` is a
/// complete program.
#[cfg(feature = "raft")]
pub mod raft {
    /// Logs stored in etcd or PostgreSQL instead of a Raft group.
    pub use diwan_storage_external_runtime as external;
    /// The state machine interface.
    pub use diwan_storage_log as log;
    /// Peers, configurations and the pure Raft state machine.
    pub use diwan_storage_raft as protocol;
    pub use diwan_storage_runtime::*;
    /// Bolt frames, for serving an application's own requests on the node's port.
    pub use diwan_wire_bolt as bolt;
}

#[cfg(feature = "boot")]
pub use diwan_app_boot as boot;
#[cfg(feature = "job")]
pub use diwan_app_job as job;
#[cfg(feature = "job")]
pub use diwan_app_macros::job;
#[cfg(feature = "boot")]
pub use diwan_app_macros::main;
pub use diwan_app_macros::{guarded, service, traced, transactional};
pub use diwan_app_mq as mq;
#[cfg(feature = "nacos")]
pub use diwan_app_nacos as config;
pub use diwan_app_rpc as rpc;
pub use diwan_app_trace as trace;
pub use diwan_app_tx as tx;
pub use diwan_core_metrics as meter;
pub use diwan_core_net as net;
pub use diwan_wire_hessian as hessian;
pub use diwan_wire_hessian_derive::FacadeHessian as Hessian;

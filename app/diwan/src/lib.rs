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
//!
//! `diwan new NAME` creates a project with such a service.
//!
//! # Features
//!
//! | Feature | Default | Adds |
//! |---|---|---|
//! | `boot` | yes | The module `boot` and `#[diwan::main]`: settings, health checks and shutdown |
//! | `job` | yes | The module `job` and `#[diwan::job]`: an executor of scheduled jobs |
//! | `dubbo` | no | The Dubbo2 binding of [`rpc`], and Dubbo's discovery on ZooKeeper |
//! | `triple` | no | The Triple (gRPC) binding, with streams |
//! | `rest` | no | The REST binding |
//! | `nacos` | no | The module `config`, and Dubbo's discovery on Nacos and Diwan |
//! | `mysql` | no | XA branches and the TCC fence of [`tx`], on an sqlx pool of MySQL or MariaDB |
//! | `raft` | no | The module `raft`, which replicates a state machine of your own |
//! | `bigdecimal` | no | Conversions between Java's decimals and those of that crate |
//! | `rust_decimal` | no | The same conversions for `rust_decimal` |
//! | `chrono` | no | Conversions between Java's times and those of `chrono` |

#![warn(missing_docs)]

/// Compiles the examples in the documentation as doc tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/tx-rust.md")]
struct Transactions;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/job-handlers.md")]
struct Jobs;

// Each module names its items, so that a new `pub` item of an inner crate is not released by
// accident. The hidden items are internals that an earlier release made reachable. They must stay.
#[cfg(feature = "boot")]
pub mod boot;
#[cfg(feature = "nacos")]
pub mod config;
pub mod guard;
pub mod hessian;
#[cfg(feature = "job")]
pub mod job;
pub mod meter;
pub mod mq;
pub mod net;
#[cfg(feature = "raft")]
pub mod raft;
pub mod rpc;
pub mod saga;
pub mod trace;
pub mod tx;

#[cfg(feature = "job")]
pub use diwan_app_macros::job;
#[cfg(feature = "boot")]
pub use diwan_app_macros::main;
pub use diwan_app_macros::{guarded, service, traced, transactional};
pub use diwan_wire_hessian_derive::FacadeHessian as Hessian;

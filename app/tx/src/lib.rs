//! Distributed transactions for applications. This crate implements Seata's transaction manager
//! (TM) and resource manager (RM), and works with Diwan and Seata coordinators.
//!
//! Start with [`TxClient`], which maintains the connections, and [`Transactional`], which runs work
//! in a new or existing transaction. [`current_xid`] returns the current transaction, and
//! [`XidFilter`] and [`http`] propagate it to other services.
//!
//! A [`TccAction`] is a branch that is tried and then committed or rolled back. A [`fence`]
//! protects it against duplicate and out-of-order operations. With the feature `mysql`,
//! `XaPool` makes ordinary SQL a branch.
//!
//! The protocol state machine is in `state/`. It uses no clock and no socket.

#![warn(missing_docs)]

mod application_data;
mod client;
mod connection;
mod context;
mod counters;
mod driver;
mod error;
pub mod fence;
pub mod http;
mod options;
mod rpc;
mod state;
mod tcc;
mod transactional;
mod unwind_safety;
#[cfg(feature = "mysql")]
mod xa;

pub use client::TxClient;
pub use context::{current_xid, in_transaction, outside};
pub use counters::Counters;
pub use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};
pub use error::{TransactionError, TxError, TxSetupError};
pub use options::TxOptions;
pub use rpc::XidFilter;
pub use tcc::{Branch, PrepareError, Tcc, TccAction};
pub use transactional::{Propagation, Transactional};
#[cfg(feature = "mysql")]
pub use xa::{XaError, XaPool, XaTransaction};

/// Keeps the items only if this crate has the feature `mysql`. The facade cannot test its own
/// feature instead, because a program may enable this one through `diwan-tx-client`.
#[doc(hidden)]
#[macro_export]
#[cfg(feature = "mysql")]
macro_rules! if_mysql {
    ($($item:item)*) => { $($item)* };
}

#[doc(hidden)]
#[macro_export]
#[cfg(not(feature = "mysql"))]
macro_rules! if_mysql {
    ($($item:item)*) => {};
}

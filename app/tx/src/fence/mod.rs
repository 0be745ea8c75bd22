//! The TCC fence, which protects a branch against duplicate and out-of-order operations.
//!
//! A rollback can arrive before its try or without one, a commit or rollback can arrive twice, and
//! a try can arrive after its rollback. The fence detects these cases with one row per branch,
//! written in the same local transaction as the business update.
//!
//! Call [`enter`] to find out whether the business update must run. [`decide`] contains the
//! complete decision table.

#[cfg(feature = "mysql")]
pub mod mysql;
mod rule;
mod store;

pub use rule::{Decision, FenceStatus, Operation, Rejection, decide};
pub use store::{Entered, FenceError, FenceKey, FenceStore, KeyTooLong, enter};

/// The released name of [`Rejection`].
#[deprecated = "renamed to `Rejection`"]
pub use Rejection as Refusal;

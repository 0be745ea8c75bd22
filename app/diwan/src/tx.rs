//! Distributed transactions: Seata's transaction manager (TM) and resource manager (RM). They work
//! with Diwan and Seata coordinators.
//!
//! A [`TxClient`] maintains the connections, and a [`TccAction`] is a branch that is tried and then
//! committed or rolled back. [`XidFilter`] and [`http`] propagate the transaction to other
//! services. [`#[diwan::transactional]`](macro@crate::transactional) commits if its function
//! returns `Ok`:
//!
//! ```
//! use diwan::rpc::client::block_on;
//! use diwan::tx::{TransactionError, current_xid};
//!
//! #[diwan::transactional(name = "pay", timeout_ms = 10_000)]
//! async fn pay() -> Result<(), TransactionError> {
//!     println!("calls from here take part in {:?}", current_xid());
//!     Ok(())
//! }
//!
//! // The function does not run before the application has installed a `TxClient`.
//! assert!(matches!(block_on(pay()), Err(TransactionError::NoClient)));
//! ```

pub use diwan_app_tx::{
    Branch, BranchStatus, BranchType, Counters, ExceptionCode, GlobalStatus, PrepareError,
    Propagation, Tcc, TccAction, TransactionError, Transactional, TxClient, TxError, TxOptions,
    TxSetupError, XidFilter, current_xid, in_transaction, outside,
};
diwan_app_tx::if_mysql! {
    pub use diwan_app_tx::{XaError, XaPool, XaTransaction};
}

/// The TCC fence, which protects a branch against duplicate and out-of-order operations.
pub mod fence {
    pub use diwan_app_tx::fence::{
        Decision, Entered, FenceError, FenceKey, FenceStatus, FenceStore, KeyTooLong, Operation,
        Rejection, decide, enter,
    };

    #[doc(hidden)]
    #[allow(deprecated)]
    pub use diwan_app_tx::fence::Refusal;

    diwan_app_tx::if_mysql! {
        /// A fence stored in Seata's `tcc_fence_log` table in MySQL or MariaDB, so that Java and
        /// Rust participants can share it.
        pub mod mysql {
            pub use diwan_app_tx::fence::mysql::{CREATE_TABLE, Rows, clean_up};
        }
    }
}

/// Propagation of the xid in HTTP headers, independent of any HTTP library.
pub mod http {
    pub use diwan_app_tx::http::{XID_HEADER, header, xid_of};
}

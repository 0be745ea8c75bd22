//! The token-granting algorithm: leader permits and sliding-window accounting. Times are
//! milliseconds on this node's monotonic clock.

mod ledger;
mod permit;
mod window;

pub use ledger::{Figures, Grant, Ledger, Moment, TokenDemand, Tokens};
pub use permit::{Permit, USE_MS, Witness};

//! Who may grant tokens, and how many. Times are milliseconds of this node's own clock, which never goes back.

mod ledger;
mod permit;
mod window;

pub use ledger::{Figures, Grant, Ledger, Moment, TokenDemand, Tokens};
pub use permit::{Permit, USE_MS, Witness};

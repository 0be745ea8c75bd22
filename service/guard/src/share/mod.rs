//! The token-granting algorithm: leader permits and sliding-window accounting. Times are
//! milliseconds on this node's monotonic clock.

mod ledger;
mod permit;
mod window;

pub use ledger::{DecisionContext, Grant, Ledger, RuleRates, TokenDemand, TokenKind};
pub use permit::{LeaderPermit, LeaderWitness, TOKEN_LIFETIME_MS};

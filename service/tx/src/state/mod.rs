//! The coordinator's deterministic state machine. It takes operations and returns results and
//! calls. Its only time source is the log.

mod command;
mod coordinator;
mod frozen;
mod global;
mod locks;
mod machine;
mod operator;
mod phase_two;
mod pool;
mod record;
mod snapshot;

pub use command::*;
pub use coordinator::{Config, Coordinator, Effect, LockConflict, LockView};
pub use frozen::FrozenTransactions;
pub use global::{Branch, ConnectionId, Global, Origin};
pub(crate) use global::{has_failed, is_stopped, success_status};
pub(crate) use locks::{normalize_lock_key, parse_rows};
pub use machine::{SharedCoordinator, Signal};

/// Branch ID that represents a saga as a whole.
pub const SAGA: i64 = -1;

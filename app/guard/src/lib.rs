//! Rate limiting and circuit breaking, compatible with Sentinel.
//!
//! Start with [`Rules`], which parses Sentinel's JSON, and [`Guard`], which holds an application's
//! [resources](Resource) and decides whether each call passes or is blocked.
//!
//! # Design
//!
//! - The decision logic of a resource is a plain struct with no clock or lock, so recordings of
//!   Sentinel can be replayed against it.
//! - Each resource has one lock, held for about 20 ns. Atomic counters per window would cost more
//!   and would let concurrent calls exceed a limit.
//! - A resource without rules only counts its calls.

#![warn(missing_docs)]

mod breaker;
pub mod connect;
mod enter;
mod file;
#[doc(hidden)]
pub mod fuzz;
mod guard;
mod hot;
mod index;
mod lru_map;
mod machine;
mod read;
mod record;
mod replay;
mod rule;
mod shape;
mod state;
mod system;
mod timeline;
mod tokens;
mod unwind_safety;
mod value;
mod window;

pub use breaker::BreakerState;
pub use diwan_core_call::now_ns;
pub use diwan_wire_sentinel::rules::{RuleError, RuleKind};
pub use enter::{Blocked, Running};
pub use file::RuleFile;
pub use guard::{Decision, Entry, Guard, Report, Resource};
pub use record::Recorded;
pub use replay::{Recording, ReplayError};
pub use rule::Rules;
pub use state::{Call, Kind, Rejection};
pub use system::SystemLimit;
pub use timeline::{Step, Timeline, TimelineError};
pub use value::Value;
pub use window::Figures;

/// The released name of [`Rejection`].
#[deprecated = "renamed to `Rejection`"]
pub type Refusal = Rejection;

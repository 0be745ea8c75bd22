//! Rate limits and circuit breakers. [`Rules`] are Sentinel's, in its own JSON; a [`Guard`] keeps a program's [resources](Resource), and tells
//! a call whether it may begin.
//!
//! # Why it is so
//! - What decides is a plain struct for each resource, without clock or lock, so that recordings of Sentinel can be played through it.
//! - A resource has one lock, which is held for some twenty nanoseconds: atomic numbers for each window cost more, and let
//!   simultaneous calls exceed a limit.
//! - A resource without rules only counts its calls.

#![warn(missing_docs)]

mod breaker;
pub mod connect;
mod enter;
pub mod fuzz;
mod guard;
mod hot;
mod index;
mod machine;
mod read;
mod recent;
mod record;
mod rule;
mod shape;
mod state;
mod system;
mod timeline;
mod tokens;
mod value;
mod window;

pub use breaker::BreakerState;
pub use diwan_call::now_ns;
pub use enter::{Refused, Running};
pub use guard::{Decision, Entry, Guard, Report, Resource};
pub use read::RuleError;
pub use record::Recorded;
pub use rule::Rules;
pub use state::{Call, Kind, Rejection};
pub use system::SystemLimit;
pub use timeline::{Step, Timeline, TimelineError};
pub use value::Value;
pub use window::Figures;

/// The released name of [`Rejection`].
#[deprecated = "renamed to `Rejection`"]
pub type Refusal = Rejection;

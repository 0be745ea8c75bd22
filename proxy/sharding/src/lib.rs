//! SQL routing, rewriting and result merging according to ShardingSphere's rules.
//!
//! [`Rules`] are parsed from a configuration. A [`Planner`] turns each statement into a [`Plan`],
//! and a [`Merger`] combines the rows of the plan's parts into one result set. A statement is
//! rejected with a [`Rejection`] unless its result is guaranteed to equal that of a single
//! database.
//!
//! The crate performs no I/O; the caller handles sockets, transactions and sessions. Start reading
//! at `plan.rs`, then `planner/mod.rs`.

mod algorithm;
#[cfg(test)]
mod conformance;
mod constant;
pub mod fuzz;
mod groovy;
mod hint;
mod key;
mod lexer;
mod merge;
mod names;
mod plan;
mod planner;
mod rewrite;
mod route;
mod rules;
mod schema;
mod syntax;

pub use lexer::statements;
pub use merge::{Column, Format, Merger, RowMerge, Step};
pub use plan::{
    Access, Action, Argument, Assignment, Command, Context, Merge, Part, Plan, Prepared, Rejection,
    Target, Value,
};
pub use planner::{Keys, Planner, Worker};
pub use rules::{Diagnostic, Options, Rules};
pub use schema::{SCHEMA_QUERY, Schema};

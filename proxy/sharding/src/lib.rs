//! ShardingSphere's rules: where a statement goes, how it reads there, and how the answers become one.
//!
//! Pure code: [`Rules`] are read from a configuration, a [`Planner`] turns each statement into a [`Plan`], and a [`Merger`] turns the
//! rows of its parts into the rows of one answer. Sockets, transactions and sessions are the caller's. What is not proven to equal the
//! answer of one database is a [`Rejection`].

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

//! SQL routing, rewriting and result merging according to ShardingSphere's rules.
//!
//! [`Rules`] are parsed from a configuration. A [`Planner`] turns each statement into a [`Plan`],
//! and a [`Merger`] combines the rows of the plan's parts into one result set. A statement is
//! rejected with a [`Rejection`] unless its result is guaranteed to equal that of a single
//! database. A rejected query can usually run as a [`Federation`], which copies the rows that it
//! needs to one server.
//!
//! The crate performs no I/O; the caller handles sockets, transactions and sessions. Start reading
//! at `plan.rs`, then `planner/mod.rs`.

mod algorithm;
mod ambiguity;
mod catalog;
mod compound;
#[cfg(test)]
mod conformance;
mod constant;
mod definitions;
mod distsql;
pub mod fuzz;
mod groovy;
mod hint;
mod key;
mod layout;
mod lexer;
mod logical_names;
mod merge;
mod names;
mod placement;
mod plan;
mod planner;
mod privileges;
mod protection;
mod rewrite;
mod route;
mod route_template;
mod rules;
mod schema;
mod shape;
mod syntax;

pub use catalog::{CatalogRead, CatalogRows, DDL_RECORD_PREFIX, SEQUENCE_TABLE, is_internal_table};
pub use definitions::{TableChange, TableCopy, find_changed_table};
pub use distsql::{DistSql, RuleChange, TABLE_RULE_COLUMNS, describe_table_rules, write_yaml};
pub use layout::{MOVE_TABLE_PREFIX, RowRouter, TableLayout};
pub use lexer::{first_statement, placeholders};
pub use logical_names::LogicalNames;
pub use merge::{Column, Format, Merger, RowMerge, Step, write_row};
pub use placement::{PlacementCheck, Requirement};
pub use plan::*;
pub use planner::{
    Claim, ConnectionState, Federation, Forecast, Fragment, FragmentRows, JoinKeys, Keys,
    LimitedWrite, Planner, Qualifier, SEQUENCE_EXHAUSTED, SEQUENCE_EXHAUSTED_STATE, SequenceDemand,
    Subquery, Worker, WriteStep, is_invalid_date, json_expression,
};
pub use privileges::Denial;
pub use protection::{Backfill, ExemptUser, Protected, ResultRules, ValueError, ValueRule};
pub use rewrite::RewrittenStatement;
pub use route_template::{RouteTemplate, TextSettings};
pub use rules::{
    Diagnostic, NewTable, Options, PeriodOutlook, PeriodPlan, Rules, TableState, TableStates,
};
pub use schema::{NAMES_QUERY, SCHEMA_QUERY, Schema};
pub use shape::statement_shape;

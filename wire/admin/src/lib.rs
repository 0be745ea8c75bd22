//! Requests, responses and errors of the admin API, shared by the servers and the command line.
//!
//! There is one module per area of the API. Responses deserialise with defaults, so a client can
//! read the responses of older servers. [`ApiError`] is the error of every route, and
//! [`ListQuery`] filters and pages every list. [`routes`] declares every route with its permission.
//!
//! The tests in `openapi` generate `docs/openapi.json`, `console/src/lib/api.ts` and the admin
//! API's rows in `docs/reference/permissions.md`. After a change, run
//! `UPDATE=1 cargo test -p diwan-wire-admin`.

pub mod ai;
pub mod alerts;
pub mod catalog;
pub mod cluster;
pub mod config;
pub mod db;
mod error;
pub mod instances;
pub mod job;
mod lane_problems;
pub mod lanes;
pub mod logs;
pub mod metrics;
pub mod mq;
pub mod namespaces;
pub mod node;
pub mod observe;
#[cfg(test)]
mod openapi;
pub mod overview;
mod paging;
pub mod proposals;
pub mod proxies;
pub mod quota;
pub mod registry;
pub mod routes;
pub mod saga;
pub mod secrets;
pub mod security;
#[cfg(feature = "server")]
pub mod server;
mod sorting;
pub mod tx;
pub mod users;
mod version;

use serde::{Deserialize, Serialize};

pub use error::{ApiError, ErrorCode, Reason};
pub use paging::{ListQuery, Page, Period, Rows, TOTAL_HEADER};
pub use sorting::{SortField, SortKey, SortOrder, SortQuery};
pub use version::{VersionQuery, content_version};

/// The response header that explains why the data may be out of date or incomplete.
pub const STALE_HEADER: &str = "diwan-stale";

/// The response to a change that has no result.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Empty {}

/// The response to a change that creates a new revision.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Revision {
    pub revision: u64,
}

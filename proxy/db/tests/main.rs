//! Integration tests of this crate, built as one binary so that they link once. Tests that need
//! a database server are ignored by default; `./test interop db` runs them on MariaDB and MySQL.
#![allow(clippy::unwrap_used, reason = "tests")]

mod backends;
mod bad_input;
mod claims;
mod differential;
mod failover;
mod joins;
mod kills;
mod logins;
mod money;
mod periods;
mod pools;
mod prepared;
mod privileges;
mod protection;
mod replicas;
mod rule_changes;
mod server_settings;
mod sessions;
mod shard_keys;
mod snapshots;
mod statistics;
mod support;
mod tls;

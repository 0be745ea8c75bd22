//! Integration tests of this crate, built as one binary so that they link once. Tests that need
//! MariaDB are ignored by default; `./test interop db` runs them.
#![allow(clippy::unwrap_used, reason = "tests")]

mod backends;
mod bad_input;
mod kills;
mod logins;
mod money;
mod prepared;
mod replicas;
mod sessions;
mod support;
mod tls;

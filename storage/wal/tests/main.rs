//! Integration tests of this crate, combined into one binary so that they link once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod basics;
mod crashes;
mod damage;
mod space;
mod support;

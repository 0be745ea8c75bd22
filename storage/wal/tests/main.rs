//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod basics;
mod crashes;
mod damage;
mod space;
mod support;

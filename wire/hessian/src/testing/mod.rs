//! Helpers for tests, fuzzers and examples. Not part of the public API.

mod fuzz;
mod generate;
mod mutate;

pub use fuzz::{fuzz_draft, fuzz_final};
pub use generate::{Random, generate, generate_readable};
pub use mutate::mutate;

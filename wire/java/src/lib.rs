//! Converts between JSON and Hessian-encoded Java values.
//!
//! JSON does not distinguish an `int` from a `long`. [`Types`] describes an application's classes,
//! and [`to_value`] uses it to choose the Java types.

mod json;
mod types;

pub use json::{ConversionError, Guess, from_value, from_value_as_before, guess, to_value};
pub use types::{JarError, Types};

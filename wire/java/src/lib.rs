//! Converts between JSON and the Java values that Hessian carries.
//!
//! JSON does not say whether `1` is an `int` or a `long`. [`Types`] holds what is known about an
//! application's classes, and [`to_value`] uses it to choose.

mod json;
mod types;

pub use json::{ConversionError, Guess, from_value, from_value_as_before, guess, to_value};
pub use types::{JarError, Types};

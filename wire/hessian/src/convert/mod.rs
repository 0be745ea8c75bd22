//! Conversions of Java's decimals and times to strings, to serde and to the types of other crates.

#[cfg(feature = "chrono")]
mod chrono;
#[cfg(any(feature = "bigdecimal", feature = "rust_decimal"))]
mod decimals;
mod text;

/// A value cannot be represented exactly in another type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{value} is not a valid {target}")]
pub struct ConvertError {
    value: String,
    target: &'static str,
}

impl ConvertError {
    fn new<T>(value: &impl std::fmt::Debug) -> Self {
        Self {
            value: format!("{value:?}"),
            target: std::any::type_name::<T>(),
        }
    }
}

//! Converts between JSON and Hessian-encoded Java values.
//!
//! JSON does not distinguish an `int` from a `long`. [`Types`] describes an application's classes,
//! and [`to_value`] uses it to choose the Java types. [`Generator`] writes Rust source code for the
//! classes of a jar. [`fastjson2`] converts Dubbo's other serialization to and from Hessian.

pub mod fastjson2;
mod generate;
mod generic;
mod json;
mod types;

pub use generate::{GenerateError, GeneratedCode, Generator};
pub use generic::{TooComplex, generalize, realize};
pub use json::{
    ConversionError, InferredType, alternatives_with_doubles, convert_text, escape_markers,
    from_plain_json, from_value, from_value_legacy, infer_type, parse_exact_json, parse_plain_json,
    to_plain_json, to_value,
};
pub use types::{JarError, Types};

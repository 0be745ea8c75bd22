//! Rejects input that is small on the wire and huge in memory.
//!
//! An empty object takes two bytes in JSON or protobuf and hundreds after decoding, so a limit on
//! the size of a request does not limit its memory. The functions of this crate scan the input
//! without allocating, estimate the memory of its elements, and reject it if the estimate exceeds
//! twice its size plus [`ALLOWANCE_BYTES`]. They do not validate the syntax.

mod json;
mod protobuf;

pub use json::{check_json, check_typed_json, json_tree_bytes};
pub use protobuf::{check_protobuf, protobuf_fields};

/// Memory that the decoded elements of a request may use regardless of the request's size.
pub const ALLOWANCE_BYTES: usize = 48 << 20;

/// The decoded form of a request would take too much memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many elements: decoding them would exceed the limit of {limit} bytes of memory. \
     Send smaller requests"
)]
pub struct TooManyElements {
    /// The memory limit for this request in bytes.
    pub limit: usize,
}

/// Checks `estimated_bytes` of decoded elements against the limit for `input`.
/// # Errors
/// The estimate exceeds the limit.
pub fn check_estimate(input: &[u8], estimated_bytes: usize) -> Result<(), TooManyElements> {
    let limit = ALLOWANCE_BYTES + 2 * input.len();
    if estimated_bytes > limit {
        return Err(TooManyElements { limit });
    }
    Ok(())
}

/// Runs `estimate` unless `input` is too short to reach the limit at `byte_cost_max` per byte.
fn check_with_lazy_estimate(
    input: &[u8],
    byte_cost_max: usize,
    estimate: impl FnOnce() -> usize,
) -> Result<(), TooManyElements> {
    check_estimate(input, input.len().saturating_mul(byte_cost_max))
        .or_else(|_| check_estimate(input, estimate()))
}

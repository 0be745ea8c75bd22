//! Memory estimates for JSON.

use crate::{TooManyElements, check_with_lazy_estimate};

/// Estimated bytes of memory for each structural character.
struct MemoryCosts {
    object: usize,
    array: usize,
    comma: usize,
    colon: usize,
}

/// Costs of a `serde_json::Value`, which takes 72 bytes. Containers start with a capacity of four
/// and then double.
const TREE_COSTS: MemoryCosts = MemoryCosts {
    object: 400,
    array: 288,
    comma: 144,
    colon: 64,
};

/// Costs of decoding into structs. Serde also reads a struct from an array, so both kinds of
/// container cost the same.
const TYPED_COSTS: MemoryCosts = MemoryCosts {
    object: 256,
    array: 256,
    comma: 8,
    colon: 32,
};

fn estimate_json_bytes(text: &[u8], costs: &MemoryCosts) -> usize {
    let mut total = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in text {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            continue;
        }

        in_string = byte == b'"';
        total = total.saturating_add(match byte {
            b'{' => costs.object,
            b'[' => costs.array,
            b',' => costs.comma,
            b':' => costs.colon,
            _ => 0,
        });
    }

    total
}

/// Estimates the memory of `text` as a `serde_json::Value`, without the contents of its strings.
pub fn json_tree_bytes(text: &[u8]) -> usize {
    estimate_json_bytes(text, &TREE_COSTS)
}

/// Checks JSON that will be decoded into a `serde_json::Value`.
///
/// # Errors
///
/// Returns an error if the input has too many elements for its size.
pub fn check_json(text: &[u8]) -> Result<(), TooManyElements> {
    check_with_lazy_estimate(text, TREE_COSTS.object, || json_tree_bytes(text))
}

/// Checks JSON that will be decoded into structs that contain no `serde_json::Value`.
///
/// # Errors
///
/// Returns an error if the input has too many elements for its size.
pub fn check_typed_json(text: &[u8]) -> Result<(), TooManyElements> {
    check_with_lazy_estimate(text, TYPED_COSTS.object, || {
        estimate_json_bytes(text, &TYPED_COSTS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dense_input_is_rejected() {
        for element in ["{}", "[]", r#"{"a":1}"#] {
            let list = |count| format!("[{}]", vec![element; count].join(","));
            assert_eq!(check_json(list(50_000).as_bytes()), Ok(()), "{element}");
            assert!(check_json(list(300_000).as_bytes()).is_err(), "{element}");
            assert!(check_typed_json(list(300_000).as_bytes()).is_err());
        }
    }

    #[test]
    fn string_contents_do_not_count_towards_the_estimate() {
        let text = format!(r#"["\\\"{}"]"#, "{,".repeat(500_000));
        assert_eq!(json_tree_bytes(text.as_bytes()), TREE_COSTS.array);
    }
}

//! Memory estimates for JSON.

use crate::{TooManyElements, check};

/// Estimated bytes of memory for each structural character.
struct Costs {
    object: usize,
    array: usize,
    comma: usize,
    colon: usize,
}

/// Costs of a `serde_json::Value`, which takes 72 bytes. Containers start with a capacity of four
/// and then double.
const TREE: Costs = Costs {
    object: 400,
    array: 288,
    comma: 144,
    colon: 64,
};

/// Costs of decoding into structs. Serde also reads a struct from an array, so both kinds of
/// container cost the same.
const TYPED: Costs = Costs {
    object: 256,
    array: 256,
    comma: 8,
    colon: 32,
};

fn estimate(text: &[u8], costs: &Costs) -> usize {
    let (mut total, mut in_string, mut is_escaped) = (0_usize, false, false);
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
    estimate(text, &TREE)
}

/// Checks JSON that will be decoded into a `serde_json::Value`.
///
/// # Errors
///
/// Returns an error if the input has too many elements for its size.
pub fn check_json(text: &[u8]) -> Result<(), TooManyElements> {
    check(text, TREE.object, || json_tree_bytes(text))
}

/// Checks JSON that will be decoded into structs that contain no `serde_json::Value`.
///
/// # Errors
///
/// Returns an error if the input has too many elements for its size.
pub fn check_typed_json(text: &[u8]) -> Result<(), TooManyElements> {
    check(text, TYPED.object, || estimate(text, &TYPED))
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
    fn the_contents_of_strings_are_free() {
        let text = format!(r#"["\\\"{}"]"#, "{,".repeat(500_000));
        assert_eq!(json_tree_bytes(text.as_bytes()), TREE.array);
    }
}

//! Bloom filter over the attributes of a block, so that a search can skip the block without reading
//! it. The filter uses one byte per key-value pair.

use diwan_wire_hash::fnv1a;
use diwan_wire_otlp::{KeyValue, Value};

use super::query::{Comparison, Condition};

/// Number of filter bits set for each key-value pair.
const BITS_PER_PAIR: u32 = 3;

/// Returns the hash of an attribute. Equal numbers hash equally, whatever their type or notation.
fn hash_attribute(key: &str, value: &Value) -> u64 {
    match value {
        Value::Int(int) => hash_number(key, *int as f64),
        Value::Double(double) => hash_number(key, *double),
        Value::String(text) => hash_text(key, text),
        other => hash_text(key, &crate::trace::value_to_text(other)),
    }
}

fn hash_number(key: &str, number: f64) -> u64 {
    // Adding 0.0 normalizes negative zero.
    mixed_fnv_hash(key, 0, &(number + 0.0).to_bits().to_le_bytes())
}

fn hash_text(key: &str, text: &str) -> u64 {
    // The first character rules out most non-numeric strings. Numbers start like `7`, `-1`, `.5`,
    // `inf` or `NaN`.
    let may_be_number = text.starts_with(|first: char| {
        first.is_ascii_digit() || matches!(first, '+' | '-' | '.' | 'i' | 'I' | 'n' | 'N')
    });
    match may_be_number.then(|| text.parse::<f64>().ok()).flatten() {
        Some(number) => hash_number(key, number),
        None => mixed_fnv_hash(key, 1, text.as_bytes()),
    }
}

/// Returns an FNV-1a hash with a final mixing step, because the low bits of FNV-1a are poorly
/// distributed.
fn mixed_fnv_hash(key: &str, kind: u8, value: &[u8]) -> u64 {
    let hash = fnv1a(key.bytes().chain([kind]).chain(value.iter().copied()));
    let hash = (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ hash >> 29
}

/// Returns the byte indexes and bit masks of a hash in a filter of `bytes` bytes.
fn bit_positions(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let first = hash as u32;
    let step = (hash >> 32) as u32 | 1;
    (0..BITS_PER_PAIR).map(move |bit| {
        let bit_index = first.wrapping_add(bit.wrapping_mul(step)) as usize % (bytes * 8);
        (bit_index / 8, 1 << (bit_index % 8))
    })
}

/// Builds a Bloom filter for the given attributes.
pub(super) fn build_bloom_filter<'a>(
    attributes: impl Iterator<Item = (&'a str, &'a Value)>,
) -> Vec<u8> {
    let hashes: Vec<u64> = attributes
        .map(|(key, value)| hash_attribute(key, value))
        .collect();
    let mut filter = vec![0; hashes.len()];
    for hash in &hashes {
        for (byte, bit) in bit_positions(*hash, hashes.len()) {
            filter[byte] |= bit;
        }
    }
    filter
}

/// Returns false if the filter rules out `condition`. Only equality conditions can be ruled out.
pub(super) fn may_contain(filter: &[u8], condition: &Condition) -> bool {
    // Blocks written by older versions have no filter.
    if condition.comparison != Comparison::Equal || filter.is_empty() {
        return true;
    }
    let mut positions = bit_positions(hash_text(&condition.key, &condition.value), filter.len());
    positions.all(|(byte, bit)| filter[byte] & bit != 0)
}

/// Returns the key and value of an OTLP attribute, if it has a value.
pub(super) fn key_and_value(attribute: &KeyValue) -> Option<(&str, &Value)> {
    Some((&attribute.key, attribute.value()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bloom_filter_has_no_false_negatives_and_few_false_positives() {
        let attributes = [
            KeyValue::new("amount", Value::Int(1_200)),
            KeyValue::new("share", Value::Double(-0.0)),
            KeyValue::text("code", "007"),
            KeyValue::text("name", "nobody's"),
            KeyValue::new("ok", Value::Bool(true)),
        ];
        let filter = build_bloom_filter(attributes.iter().filter_map(key_and_value));

        for expression in [
            "amount = 1200",
            "amount = 1.2e3",
            "share = 0",
            "code = 007",
            "name = nobody's",
            "ok = true",
            "other > 5",
        ] {
            let condition: Condition = expression.parse().unwrap();
            assert!(may_contain(&filter, &condition), "{expression}");

            let holds = |value| condition.comparison.evaluate(value, &condition.value);
            let mut same_key = attributes
                .iter()
                .filter(|attribute| attribute.key == condition.key);
            let accepts = same_key.any(|attribute| attribute.value().is_some_and(holds));
            assert!(accepts || expression == "other > 5", "{expression}");
        }

        let ruled_out = (0..1_000).filter(|number| {
            let condition: Condition = format!("amount = {}", 5_000 + number).parse().unwrap();
            !may_contain(&filter, &condition)
        });
        assert!(ruled_out.count() > 900);
    }
}

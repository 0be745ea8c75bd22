//! Bloom filter over the attributes of a block, so that a search can skip the block without reading
//! it. The filter uses one byte per key-value pair.

use diwan_otlp::{KeyValue, Value};

use super::query::{Comparison, Condition};

/// Number of filter bits set for each key-value pair.
const BITS: u32 = 3;

/// Returns the hash of an attribute. Equal numbers hash equally, whatever their type or notation.
fn print(key: &str, value: &Value) -> u64 {
    match value {
        Value::Int(int) => of_number(key, *int as f64),
        Value::Double(double) => of_number(key, *double),
        Value::String(text) => of_text(key, text),
        other => of_text(key, &crate::trace::text(other)),
    }
}

fn of_number(key: &str, number: f64) -> u64 {
    // Adding 0.0 normalizes negative zero.
    mixed(key, 0, &(number + 0.0).to_bits().to_le_bytes())
}

fn of_text(key: &str, text: &str) -> u64 {
    // The first character rules out most non-numeric strings. Numbers start like `7`, `-1`, `.5`,
    // `inf` or `NaN`.
    let may_be_number = text.starts_with(|first: char| {
        first.is_ascii_digit() || matches!(first, '+' | '-' | '.' | 'i' | 'I' | 'n' | 'N')
    });
    match may_be_number.then(|| text.parse::<f64>().ok()).flatten() {
        Some(number) => of_number(key, number),
        None => mixed(key, 1, text.as_bytes()),
    }
}

/// Returns an FNV-1a hash with a final mixing step, because the low bits of FNV-1a are poorly
/// distributed.
fn mixed(key: &str, kind: u8, value: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = key.as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    let hash = value.iter().fold(step(hash, &kind), step);
    let hash = (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ hash >> 29
}

/// Returns the byte indexes and bit masks of a hash in a filter of `bytes` bytes.
fn places(print: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    let (first, step) = (print as u32, (print >> 32) as u32 | 1);
    (0..BITS).map(move |bit| {
        let place = first.wrapping_add(bit.wrapping_mul(step)) as usize % (bytes * 8);
        (place / 8, 1 << (place % 8))
    })
}

/// Builds a Bloom filter for the given attributes.
pub(super) fn filter<'a>(attributes: impl Iterator<Item = (&'a str, &'a Value)>) -> Vec<u8> {
    let prints: Vec<u64> = attributes.map(|(key, value)| print(key, value)).collect();
    let mut filter = vec![0; prints.len()];
    for print in &prints {
        for (byte, bit) in places(*print, prints.len()) {
            filter[byte] |= bit;
        }
    }
    filter
}

/// Returns false if the filter rules out `condition`. Only equality conditions can be ruled out.
pub(super) fn may_have(filter: &[u8], condition: &Condition) -> bool {
    // Blocks written by older versions have no filter.
    if condition.comparison != Comparison::Equal || filter.is_empty() {
        return true;
    }
    let mut places = places(of_text(&condition.key, &condition.value), filter.len());
    places.all(|(byte, bit)| filter[byte] & bit != 0)
}

/// Returns the key and value of an OTLP attribute, if it has a value.
pub(super) fn pair(one: &KeyValue) -> Option<(&str, &Value)> {
    Some((&one.key, one.value()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_there_is_never_denied() {
        let attributes = [
            KeyValue::new("amount", Value::Int(1_200)),
            KeyValue::new("share", Value::Double(-0.0)),
            KeyValue::text("code", "007"),
            KeyValue::text("name", "nobody's"),
            KeyValue::new("ok", Value::Bool(true)),
        ];
        let filter = filter(attributes.iter().filter_map(pair));
        for there in [
            "amount = 1200",
            "amount = 1.2e3",
            "share = 0",
            "code = 007",
            "name = nobody's",
            "ok = true",
            "other > 5",
        ] {
            let condition: Condition = there.parse().unwrap();
            assert!(may_have(&filter, &condition), "{there}");
            let is_so = |value| condition.comparison.holds(value, &condition.value);
            let mut own = attributes.iter().filter(|one| one.key == condition.key);
            let accepts = own.any(|one| one.value().is_some_and(is_so));
            assert!(accepts || there == "other > 5", "{there}");
        }
        let denied = (0..1_000).filter(|number| {
            let condition: Condition = format!("amount = {}", 5_000 + number).parse().unwrap();
            !may_have(&filter, &condition)
        });
        assert!(denied.count() > 900);
    }
}

//! Hashes of IDs, inputs and signals. They are stored, so their values must never change.

use std::hash::Hasher as _;

use serde_json::Value;
use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::expr::Vars;

/// The variable that holds the trace context of a start request. Each repetition has another one.
pub(crate) const TRACE_VARIABLE: &str = "_trace_";

/// A 96-bit hash. Among ten million remembered ones, a new one collides with a chance of 1e-22.
pub(super) type Fingerprint = [u8; 12];

pub(super) fn of_id(id: &str) -> Fingerprint {
    Hasher::default().text(id).fingerprint()
}

pub(super) fn of_business_key(tenant: &str, key: &str) -> Fingerprint {
    Hasher::default().text(tenant).text(key).fingerprint()
}

/// Hashes everything that a start request has apart from its ID. The result is never 0.
pub(super) fn of_input(machine: &str, tenant: &str, key: Option<&str>, params: &Vars) -> u64 {
    let params = params.iter().filter(|(name, _)| *name != TRACE_VARIABLE);
    let mut hasher = Hasher::default();
    hasher.text(machine).text(tenant);
    hasher.text(key.unwrap_or_default()).entries(params);
    hasher.0.finish() | 1
}

/// Hashes the name and the value of a signal. The result is odd.
pub(super) fn of_signal(name: &str, value: &Value) -> u64 {
    Hasher::default().text(name).value(value).0.finish() | 1
}

#[derive(Default)]
struct Hasher(SipHasher13);

impl Hasher {
    fn number(&mut self, kind: u8, number: u64) -> &mut Self {
        self.0.write(&[kind]);
        self.0.write(&number.to_le_bytes());
        self
    }

    fn text(&mut self, text: &str) -> &mut Self {
        self.number(b's', text.len() as u64);
        self.0.write(text.as_bytes());
        self
    }

    /// Adds the entries of an object, so that their order does not matter.
    fn entries<'a>(&mut self, entries: impl Iterator<Item = (&'a str, &'a Value)>) -> &mut Self {
        let hashes = entries.map(|(key, value)| Self::default().text(key).value(value).0.finish());
        self.number(b'o', hashes.fold(0, u64::wrapping_add))
    }

    fn value(&mut self, value: &Value) -> &mut Self {
        match value {
            Value::Null => self.number(b'n', 0),
            Value::Bool(flag) => self.number(b'b', u64::from(*flag)),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(whole), _) => self.number(b'u', whole),
                (_, Some(negative)) => self.number(b'i', negative.cast_unsigned()),
                _ => self.number(b'f', number.as_f64().map_or(0, f64::to_bits)),
            },
            Value::String(text) => self.text(text),
            Value::Array(items) => {
                self.number(b'a', items.len() as u64);
                items.iter().fold(self, |hasher, item| hasher.value(item))
            }
            Value::Object(map) => self.entries(map.iter().map(|(key, value)| (&**key, value))),
        }
    }

    fn fingerprint(&self) -> Fingerprint {
        let hash = self.0.finish128().as_u128().to_le_bytes();
        std::array::from_fn(|index| hash[index])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_hashes_do_not_change() {
        let value = json!({"a": [1, -1, 1.5, null, true], "b": "text"});
        let params = Vars::from(value.as_object().unwrap().clone());
        let hashes = format!(
            "{} {} {:x} {:x}",
            hex::encode(of_id("T1")),
            hex::encode(of_business_key("blue", "order-1")),
            of_input("transfer", "blue", Some("order-1"), &params),
            of_signal("paid", &value),
        );
        let stored =
            "13d36f41fb188202f4686d8c 77147cc206f12e0d0de3e1e1 a043d2ffca25f14f b1859e2a7ede924f";
        assert_eq!(hashes, stored);
    }
}

//! Carries the case of attachments' keys, which HTTP/2 drops, in a header of its own
//! (`apache/dubbo:dubbo-rpc/dubbo-rpc-triple/.../stream/StreamUtils.java`).

use std::collections::BTreeMap;

use diwan_wire_triple::names;
use http::HeaderMap;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::headers;

/// Adds the header for those of `keys` that have an upper-case letter.
pub(super) fn record_key_case<'k>(fields: &mut HeaderMap, keys: impl Iterator<Item = &'k str>) {
    let keys = keys.filter(|key| key.bytes().any(|byte| byte.is_ascii_uppercase()));
    let spellings: BTreeMap<String, &str> =
        keys.map(|key| (key.to_ascii_lowercase(), key)).collect();
    if spellings.is_empty() {
        return;
    }

    let json = serde_json::json!(spellings).to_string();
    let encoded = utf8_percent_encode(&json, NON_ALPHANUMERIC).to_string();
    headers::insert_headers(fields, [(names::HEADER_CONVERT, encoded)]);
}

/// Returns the headers as entries whose keys have their original case.
pub(super) fn restore_key_case(fields: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    let spellings = headers::header_text(fields, names::HEADER_CONVERT).and_then(|encoded| {
        let json = percent_decode_str(encoded).decode_utf8().ok()?;
        serde_json::from_str::<BTreeMap<String, String>>(&json).ok()
    });
    let mut spellings = spellings.unwrap_or_default();

    headers::header_entries(fields).map(move |(name, value)| {
        let original = spellings
            .remove(&name)
            .filter(|key| key.eq_ignore_ascii_case(&name));
        (original.unwrap_or(name), value)
    })
}

//! The format of a line of the audit log. It performs no I/O.
//!
//! A line is one JSON object: its position in its chain, the fields of an `AuditEntry`, and the
//! SHA-256 of the text before `,"hash"`. The order of the fields is fixed, so that a line can be
//! verified and copied without parsing its entry.

use ring::digest::{SHA256, digest};

const START: &str = r#"{"sequence":"#;
const HASH_START: &str = r#","hash":""#;
const CHAIN_CHARS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line<'a> {
    /// Increases along a chain. It is the time in microseconds, unless the clock was set back.
    pub(super) sequence: u64,
    /// Identifies the lines of one kind from one data directory. It is a valid file name.
    pub(super) chain: &'a str,
    /// The hash of the line before, which is empty at the start of a chain.
    pub(super) previous: &'a str,
    pub(super) node: &'a str,
    /// The JSON of the entry, without its braces.
    pub(super) fields: &'a str,
}

fn hash_of(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}

impl<'a> Line<'a> {
    /// Returns the text without a line break.
    pub(super) fn encode(&self) -> String {
        let Self {
            sequence,
            chain,
            previous,
            node,
            fields,
        } = self;
        let content = format!(
            r#"{START}{sequence},"chain":"{chain}","previous":"{previous}","node":"{node}",{fields}"#
        );
        format!(r#"{content}{HASH_START}{}"}}"#, hash_of(&content))
    }

    /// Returns a line and its hash, or `None` if the text is not an intact line.
    pub(super) fn decode(text: &'a str) -> Option<(Self, &'a str)> {
        let (content, hash) = text
            .trim_end()
            .strip_suffix(r#""}"#)?
            .rsplit_once(HASH_START)?;
        let (sequence, rest) = content.strip_prefix(START)?.split_once(r#","chain":""#)?;
        let (chain, rest) = rest.split_once(r#"","previous":""#)?;
        let (previous, rest) = rest.split_once(r#"","node":""#)?;
        let (node, fields) = rest.split_once(r#"","#)?;

        let line = Self {
            sequence: sequence.parse().ok()?,
            chain,
            previous,
            node,
            fields,
        };
        (is_chain_name(chain) && hash == hash_of(content)).then_some((line, hash))
    }
}

pub(super) fn is_chain_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=CHAIN_CHARS_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns the content of a JSON object on one line.
pub(super) fn strip_braces(json: &str) -> Option<&str> {
    json.trim_end().strip_prefix('{')?.strip_suffix('}')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_line_is_json_and_any_change_is_detected(
            sequence: u64,
            what in r#"(","hash":"|","node":"|[a"\\é}]){0,8}"#,
            position: prop::sample::Index,
        ) {
            let json = serde_json::json!({ "what": what }).to_string();
            let line = Line {
                sequence,
                chain: "changes-1",
                previous: "",
                node: "[::1]:8701",
                fields: strip_braces(&json).unwrap(),
            };
            let text = line.encode();
            let value: serde_json::Value = serde_json::from_str(&text).unwrap();
            prop_assert_eq!(&value["what"], &what);
            prop_assert_eq!(Line::decode(&text), Some((line, value["hash"].as_str().unwrap())));

            let mut changed = text.into_bytes();
            *position.get_mut(&mut changed) ^= 1;
            let changed = String::from_utf8_lossy(&changed);
            prop_assert_eq!(Line::decode(&changed), None);
        }
    }

    #[test]
    fn a_chain_cannot_name_another_directory() {
        let line = Line {
            sequence: 1,
            chain: "../node",
            previous: "",
            node: "a:1",
            fields: r#""what":"""#,
        };
        assert_eq!(Line::decode(&line.encode()), None);
    }
}

//! Access keys of the message queue, with which RocketMQ's clients sign their requests.

use std::fmt;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;

/// Starts a right that stands for all rights of a user. [`crate::Users::queue_keys`] replaces it.
pub const USER_RIGHT_PREFIX: &str = "user:";

/// An operation on a topic or a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Send to a topic.
    Send,
    /// Consume a topic.
    Consume,
    /// Be a member of a consumer group.
    Group,
    /// Create, change, delete and inspect all topics and groups. It includes the other rights.
    Admin,
}

/// The definition of a key has no right, or an unknown one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid right {0:?}: use admin, send:TOPIC, consume:TOPIC or group:GROUP; a name may end with a star"
)]
pub struct InvalidRight(pub String);

/// A secret with its rights.
pub struct QueueKey {
    mac: Hmac<Sha1>,
    /// Each right with the name that it applies to. A name that ends with `*` is a prefix.
    rights: Vec<(Right, String)>,
}

impl fmt::Debug for QueueKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(&self.rights).finish()
    }
}

impl QueueKey {
    /// Parses a secret followed by rights, such as `SECRET send:orders-* group:billing`.
    ///
    /// # Errors
    /// There is no right, or one is unknown.
    pub fn parse(definition: &str) -> Result<Self, InvalidRight> {
        let mut words = definition.split_whitespace();
        let secret = words.next().unwrap_or_default();
        let rights = words.map(|word| match word.split_once(':') {
            None if word == "admin" => Ok((Right::Admin, "*".to_owned())),
            Some(("send", name)) => Ok((Right::Send, name.to_owned())),
            Some(("consume", name)) => Ok((Right::Consume, name.to_owned())),
            Some(("group", name)) => Ok((Right::Group, name.to_owned())),
            _ => Err(InvalidRight(word.to_owned())),
        });
        let rights: Vec<_> = rights.collect::<Result<_, _>>()?;

        if rights.is_empty() {
            return Err(InvalidRight(String::new()));
        }

        let mac = Hmac::new_from_slice(secret.as_bytes()).expect("HMAC accepts keys of any length");
        Ok(Self { mac, rights })
    }

    /// Returns true if the key has `right` for the named topic or group.
    pub fn has_right(&self, right: Right, name: &str) -> bool {
        self.rights.iter().any(|(granted, pattern)| {
            let matches = match pattern.strip_suffix('*') {
                Some(prefix) => name.starts_with(prefix),
                None => name == pattern,
            };
            matches && (*granted == right || *granted == Right::Admin)
        })
    }

    /// Checks in constant time that `signature` is the HMAC-SHA1 of the concatenated `parts`.
    pub fn verify_signature<'a>(
        &self,
        parts: impl IntoIterator<Item = &'a [u8]>,
        signature: &[u8],
    ) -> bool {
        let mut mac = self.mac.clone();
        parts.into_iter().for_each(|part| mac.update(part));
        mac.verify_slice(signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_apply_to_names_and_prefixes() {
        let ann = QueueKey::parse("secret send:orders-* group:billing").unwrap();
        let root = QueueKey::parse("other admin").unwrap();

        for (right, name, ann_may) in [
            (Right::Send, "orders-1", true),
            (Right::Send, "stock", false),
            (Right::Consume, "orders-1", false),
            (Right::Group, "billing", true),
            (Right::Group, "billing2", false),
            (Right::Admin, "", false),
        ] {
            assert_eq!(ann.has_right(right, name), ann_may, "{right:?} {name}");
            assert!(root.has_right(right, name));
        }

        for invalid in ["secret", "secret rule:x", "secret send"] {
            QueueKey::parse(invalid).unwrap_err();
        }
    }

    #[test]
    fn only_the_whole_signature_is_accepted() {
        // RFC 2202, test case 2
        let signature =
            b"\xef\xfc\xdf\x6a\xe5\xeb\x2f\xa2\xd2\x74\x16\xd5\xf1\x84\xdf\x9c\x25\x9a\x7c\x79";
        let parts = [&b"what do ya want "[..], b"for nothing?"];
        let key = QueueKey::parse("Jefe admin").unwrap();
        assert!(key.verify_signature(parts, signature));
        assert!(
            !key.verify_signature(parts, &signature[..19]) && !key.verify_signature(parts, b"")
        );
        assert!(!key.verify_signature([parts[0]], signature));
    }
}

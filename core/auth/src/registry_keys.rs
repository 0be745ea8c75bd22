//! Access keys with which SOFARegistry's clients sign their registrations.

use std::collections::BTreeMap;
use std::fmt;

use ring::hmac;

/// Secrets by access key.
#[derive(Clone, Default)]
pub struct RegistryKeys(BTreeMap<String, hmac::Key>);

impl fmt::Debug for RegistryKeys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.names()).finish()
    }
}

/// The reason why a file of access keys is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// A line does not have two words.
    #[error("line {0}: it must be an access key and its secret, with a space between them")]
    Line(usize),
    /// A secret is too short.
    #[error("line {0}: the secret is shorter than {min} bytes", min = RegistryKeys::SECRET_BYTES_MIN)]
    Short(usize),
    /// An access key appears twice.
    #[error("line {0}: duplicate access key")]
    Duplicate(usize),
    /// The file has no key.
    #[error("the file has no access key")]
    Empty,
}

impl RegistryKeys {
    /// Minimum length of a secret.
    pub const SECRET_BYTES_MIN: usize = 16;

    /// Parses lines with a key and its secret. Empty lines and lines that start with `#` are skipped.
    ///
    /// # Errors
    /// A line is invalid, or there is no key.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        let mut secrets = BTreeMap::new();
        for (line, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let (key, secret) = match text.split_whitespace().collect::<Vec<_>>()[..] {
                [] => continue,
                [first, ..] if first.starts_with('#') => continue,
                [key, secret] => (key.to_owned(), secret.to_owned()),
                _ => return Err(KeyFileError::Line(line)),
            };
            if secret.len() < Self::SECRET_BYTES_MIN {
                return Err(KeyFileError::Short(line));
            }
            if secrets.insert(key, secret).is_some() {
                return Err(KeyFileError::Duplicate(line));
            }
        }

        if secrets.is_empty() {
            return Err(KeyFileError::Empty);
        }
        Ok(Self::new(secrets))
    }

    /// Returns the keys with these secrets.
    pub fn new(secrets: BTreeMap<String, String>) -> Self {
        let key = |secret: String| hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        Self(
            secrets
                .into_iter()
                .map(|(name, secret)| (name, key(secret)))
                .collect(),
        )
    }

    /// Returns the names of the keys.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns true if there is a key with this name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns true if there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks in constant time that `signature` is the named key's HMAC-SHA256 of `content`.
    pub fn verify_signature(&self, name: &str, content: &[u8], signature: &[u8]) -> bool {
        let key = self.0.get(name);
        key.is_some_and(|key| hmac::verify(key, content, signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_checked_line_by_line_and_its_secrets_are_not_printed() {
        for (text, error) in [
            ("", KeyFileError::Empty),
            ("# none\n", KeyFileError::Empty),
            ("\nak", KeyFileError::Line(2)),
            ("ak 0123456789abcdef x", KeyFileError::Line(1)),
            ("ak 0123456789abcde", KeyFileError::Short(1)),
            (
                "ak 0123456789abcdef\nak 0123456789abcdef",
                KeyFileError::Duplicate(2),
            ),
        ] {
            assert_eq!(RegistryKeys::parse(text).err(), Some(error), "{text:?}");
        }

        let keys =
            RegistryKeys::parse("\u{feff}one 0123456789abcdef\r\n\r\ntwo fedcba9876543210\r\n");
        assert_eq!(format!("{:?}", keys.unwrap()), r#"{"one", "two"}"#);
    }
}

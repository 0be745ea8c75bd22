//! The keys that encrypt secrets, and the file that holds them.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_auth::random_bytes;
use diwan_service_role::secrets::read_secret_text;
use diwan_service_role::settings::ConfigError;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

use crate::state::Ciphertext;

const SETTING: &str = "config.secret_key_file";
const KEY_ID_BYTES: usize = 8;

/// The keys with their IDs. The first one encrypts, and all decrypt.
#[derive(Default)]
pub(crate) struct Keyring(Vec<(String, LessSafeKey)>);

/// Binds a ciphertext to its secret, so that it cannot be copied to another.
fn associated_data(namespace: &str, name: &str) -> Aad<String> {
    Aad::from(format!("{namespace}/{name}"))
}

fn parse_key(line: &str) -> Option<(String, LessSafeKey)> {
    let bytes = hex::decode(line)
        .ok()
        .or_else(|| STANDARD.decode(line).ok())?;
    let key = UnboundKey::new(&AES_256_GCM, &bytes).ok()?;
    let id = hex::encode(&digest(&SHA256, &bytes).as_ref()[..KEY_ID_BYTES]);
    Some((id, LessSafeKey::new(key)))
}

impl Keyring {
    /// Reads a file with one key on each line. It may have empty lines and comments.
    pub(crate) fn read(path: &Path) -> Result<Self, ConfigError> {
        let invalid = |problem: String| {
            ConfigError(format!(
                "{SETTING} = {path:?}: {problem}; create one with `openssl rand -hex 32`"
            ))
        };

        let mut keys = Vec::new();
        let text = read_secret_text(SETTING, path)?;
        for (line, number) in text
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .zip(1..)
        {
            if !line.is_empty() && !line.starts_with('#') {
                let not_key = || invalid(format!("line {number} is not a key of 32 bytes"));
                keys.push(parse_key(line).ok_or_else(not_key)?);
            }
        }

        if keys.is_empty() {
            return Err(invalid("the file has no key".to_owned()));
        }
        Ok(Self(keys))
    }

    /// Returns the IDs, starting with that of the key that encrypts.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(id, _)| id.as_str())
    }

    pub(crate) fn has(&self, key_id: &str) -> bool {
        self.ids().any(|id| id == key_id)
    }

    /// Returns `None` without a key.
    pub(super) fn encrypt(&self, namespace: &str, name: &str, value: &str) -> Option<Ciphertext> {
        let (key_id, key) = self.0.first()?;
        let nonce = random_bytes::<NONCE_LEN>();
        let mut data = value.as_bytes().to_vec();
        let context = associated_data(namespace, name);
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), context, &mut data)
            .ok()?;

        Some(Ciphertext {
            key_id: key_id.clone(),
            data: STANDARD.encode([&nonce[..], &data].concat()),
        })
    }

    /// Returns `None` without the key, or if the ciphertext has been altered.
    pub(super) fn decrypt(
        &self,
        namespace: &str,
        name: &str,
        value: &Ciphertext,
    ) -> Option<String> {
        let (_, key) = self.0.iter().find(|(id, _)| *id == value.key_id)?;
        let mut bytes = STANDARD.decode(&value.data).ok()?;
        let (nonce, data) = bytes.split_first_chunk_mut()?;
        let context = associated_data(namespace, name);
        let text = key
            .open_in_place(Nonce::assume_unique_for_key(*nonce), context, data)
            .ok()?;
        String::from_utf8(text.to_vec()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ciphertext_opens_only_unchanged_under_its_own_name() {
        let keyring = Keyring(vec![parse_key(&"ab".repeat(32)).unwrap()]);
        let value = keyring.encrypt("prod", "db", "pässword").unwrap();
        assert_eq!(keyring.decrypt("prod", "db", &value).unwrap(), "pässword");
        assert_ne!(keyring.encrypt("prod", "db", "pässword").unwrap(), value);

        let mut bytes = STANDARD.decode(&value.data).unwrap();
        bytes[NONCE_LEN] ^= 1;
        let altered = Ciphertext {
            data: STANDARD.encode(bytes),
            ..value.clone()
        };
        assert_eq!(keyring.decrypt("prod", "db", &altered), None);
        assert_eq!(keyring.decrypt("prod", "other", &value), None);
        assert_eq!(keyring.decrypt("dev", "db", &value), None);
    }

    #[test]
    fn a_key_has_the_same_id_in_both_encodings() {
        let id_of = |line: &str| parse_key(line).map(|(id, _)| id);
        assert!(id_of(&"AB".repeat(32)).is_some());
        assert_eq!(id_of(&"AB".repeat(32)), id_of(&STANDARD.encode([0xab; 32])));
        assert_eq!(id_of(&"ab".repeat(16)), None);
    }
}

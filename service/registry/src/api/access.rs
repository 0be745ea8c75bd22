//! Authentication of registrations by access key and signature.
//!
//! SOFARegistry reserves the attribute names
//! (sofastack/sofa-registry:core/.../core/constants/AttributeKeyConstants.java) and lets a client's
//! `AuthManager` fill them in, but it does not define the signature.
//!
//! In Diwan, `!Signature` is the hexadecimal HMAC-SHA256 of `dataInfoId`, `registId` and
//! `!Timestamp`, joined by line feeds. The HMAC key is the secret of `!AccessKey`.

use std::collections::BTreeMap;

use diwan_core_auth::RegistryKeys;
use diwan_wire_registry::BaseRegister;

use crate::state::{ServiceName, Setting};

const ALGORITHM: &str = "HmacSHA256";
/// Maximum difference between a signature's timestamp and this node's clock, in milliseconds.
const SKEW_MS_MAX: u64 = 300_000;
const SECRET_BYTES_MIN: usize = RegistryKeys::SECRET_BYTES_MIN;

/// Maximum number of access keys in the replicated log.
const KEYS_MAX: usize = 10_000;

/// Returns the name of the setting that stores the cluster-wide access keys. Its value is never
/// pushed to clients.
pub(super) fn access_keys_setting() -> ServiceName {
    ServiceName::new("registry.access.keys", Some("9600"), Some("CONFIG"))
}

/// Secrets by access key, as stored in the access key setting.
pub(super) type Secrets = BTreeMap<String, String>;

/// Adds an access key or replaces its secret.
pub(super) fn add_access_key(
    secrets: &mut Secrets,
    key: &str,
    secret: &str,
) -> Result<(), AccessKeysError> {
    let is_word = |text: &str| !text.is_empty() && !text.contains(char::is_whitespace);
    if !is_word(key) || !is_word(secret) {
        return Err(AccessKeysError::Word);
    }
    if secret.len() < SECRET_BYTES_MIN {
        return Err(AccessKeysError::TooShort);
    }

    secrets.insert(key.to_owned(), secret.to_owned());
    if secrets.len() > KEYS_MAX {
        Err(AccessKeysError::Many)
    } else {
        Ok(())
    }
}

/// The reason why a key cannot be added to the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AccessKeysError {
    /// The key or the secret is empty or contains whitespace.
    #[error("the access key and its secret must not be empty or contain whitespace")]
    Word,
    #[error("the secret must have at least {SECRET_BYTES_MIN} bytes")]
    TooShort,
    /// The maximum number of access keys is reached.
    #[error("too many access keys: the limit is {KEYS_MAX}")]
    Many,
}

/// Reason why a registration failed authentication. The client does not retry it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AuthenticationError {
    #[error("this registry requires signed registrations: attribute {0} is missing")]
    Missing(&'static str),
    #[error("unsupported signature algorithm {0:?}: use {ALGORITHM}")]
    Algorithm(String),
    #[error(
        "invalid !Timestamp {0:?}: it must be in milliseconds since the Unix epoch and within 300 \
         s of the server's clock"
    )]
    Timestamp(String),
    /// The key is unknown or the signature is wrong. The message does not distinguish the two
    /// cases.
    #[error("the access key does not exist or the signature is invalid")]
    Signature,
}

/// The access keys that this node accepts for registrations.
pub(super) struct AccessControl {
    /// Keys from this node's `registry.access_keys_file`.
    file: RegistryKeys,
    /// Cluster-wide keys from the replicated log.
    shared: RegistryKeys,
}

impl AccessControl {
    pub(super) fn new(file: Option<RegistryKeys>) -> Self {
        Self {
            file: file.unwrap_or_default(),
            shared: RegistryKeys::default(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.file.is_empty() && self.shared.is_empty()
    }

    /// Replaces the cluster-wide keys. Returns whether existing registrations must be repeated,
    /// because a key was removed or authentication was turned on or off.
    pub(super) fn update_shared_keys(
        &mut self,
        setting: &Setting,
    ) -> Result<bool, serde_json::Error> {
        let was_open = self.is_open();
        let new_keys = RegistryKeys::new(setting.json()?);
        let old_keys = std::mem::replace(&mut self.shared, new_keys);
        let is_kept = |key: &str| self.shared.contains(key);
        Ok(was_open != self.is_open() || !old_keys.names().all(is_kept))
    }

    /// Verifies a registration's signature. Every registration is accepted if there are no keys.
    pub(super) fn verify_registration(
        &self,
        base: &BaseRegister,
        service: &ServiceName,
        unix_ms: u64,
    ) -> Result<(), AuthenticationError> {
        if self.is_open() {
            return Ok(());
        }

        let attribute = |name: &'static str| {
            let attributes = base.attributes.as_ref();
            let value = attributes.and_then(|attributes| attributes.get(name));
            value
                .map(String::as_str)
                .ok_or(AuthenticationError::Missing(name))
        };
        let key = attribute("!AccessKey")?;
        let algorithm = attribute("!Algorithm")?;
        let timestamp = attribute("!Timestamp")?;
        let signature = attribute("!Signature")?;

        // An error quotes only the start of a value that the client has sent.
        if algorithm != ALGORITHM {
            return Err(AuthenticationError::Algorithm(
                algorithm.chars().take(40).collect(),
            ));
        }
        let signed_at = timestamp.parse::<u64>().ok();
        if signed_at.is_none_or(|signed_ms| signed_ms.abs_diff(unix_ms) > SKEW_MS_MAX) {
            return Err(AuthenticationError::Timestamp(
                timestamp.chars().take(40).collect(),
            ));
        }

        let regist_id = base.regist_id.as_deref().unwrap_or_default();
        let signed = format!("{service}\n{regist_id}\n{timestamp}");
        let signature = decode_signature(signature).ok_or(AuthenticationError::Signature)?;

        // A key in the log takes precedence over one of the same name in the file.
        let keys = if self.shared.contains(key) {
            &self.shared
        } else {
            &self.file
        };
        let is_valid = keys.verify_signature(key, signed.as_bytes(), &signature);
        is_valid.then_some(()).ok_or(AuthenticationError::Signature)
    }
}

/// Decodes a signature of at most 32 bytes.
fn decode_signature(text: &str) -> Option<Vec<u8>> {
    (text.len() <= 64).then(|| hex::decode(text).ok())?
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use proptest::prelude::*;

    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    fn service_name() -> ServiceName {
        ServiceName::new("com.x.S:1.0@DEFAULT", None, Some("SOFA"))
    }

    fn file_keys() -> RegistryKeys {
        RegistryKeys::parse("# two\nak-one 0123456789abcdef\n\nak-two fedcba9876543210\n").unwrap()
    }

    fn access_with_file_keys() -> AccessControl {
        AccessControl::new(Some(file_keys()))
    }

    /// Returns a signed registration. The signature was computed in Python:
    /// `hmac.new(b'0123456789abcdef',
    /// b'com.x.S:1.0@DEFAULT#@#DEFAULT_INSTANCE_ID#@#SOFA\nid-7\n1800000000000',
    /// 'sha256').hexdigest()`
    fn signed_registration(changes: &[(&str, Option<&str>)]) -> BaseRegister {
        let mut attributes: BTreeMap<String, String> = [
            ("!AccessKey", "ak-one"),
            ("!Algorithm", "HmacSHA256"),
            ("!Timestamp", "1800000000000"),
            ("!Signature", SIGNATURE),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();

        for (key, value) in changes {
            match value {
                Some(value) => drop(attributes.insert((*key).to_owned(), (*value).to_owned())),
                None => drop(attributes.remove(*key)),
            }
        }

        BaseRegister {
            regist_id: Some("id-7".into()),
            attributes: Some(attributes),
            ..BaseRegister::default()
        }
    }

    const SIGNATURE: &str = "7a2551b1cb4617ee4d30591464be696cf976cab49adb9dd18edf4eaa79b8c40f";

    #[test]
    fn only_recent_and_correctly_signed_registrations_are_accepted() {
        let check = |changes: &[(&str, Option<&str>)], now| {
            access_with_file_keys().verify_registration(
                &signed_registration(changes),
                &service_name(),
                now,
            )
        };
        assert_eq!(check(&[], NOW), Ok(()));
        assert_eq!(check(&[], NOW + SKEW_MS_MAX), Ok(()));
        assert_eq!(check(&[], NOW - SKEW_MS_MAX), Ok(()));

        // One more millisecond of skew is too much. The case of the hexadecimal digits does not
        // matter.
        let expired = Err(AuthenticationError::Timestamp("1800000000000".into()));
        assert_eq!(check(&[], NOW + SKEW_MS_MAX + 1), expired);
        let upper = SIGNATURE.to_uppercase();
        assert_eq!(check(&[("!Signature", Some(&upper))], NOW), Ok(()));

        for name in ["!AccessKey", "!Algorithm", "!Timestamp", "!Signature"] {
            assert_eq!(
                check(&[(name, None)], NOW),
                Err(AuthenticationError::Missing(name))
            );
        }

        // Another key, an unknown key, a malformed signature or another timestamp fails the
        // signature.
        for (name, value) in [
            ("!AccessKey", "ak-two"),
            ("!AccessKey", "ak-three"),
            ("!Signature", ""),
            ("!Signature", "xyz"),
            ("!Signature", &SIGNATURE[2..]),
            ("!Timestamp", "1800000000001"),
        ] {
            let result = check(&[(name, Some(value))], NOW);
            assert_eq!(
                result,
                Err(AuthenticationError::Signature),
                "{name} {value}"
            );
        }

        let algorithm = check(&[("!Algorithm", Some("MD5"))], NOW);
        assert_eq!(algorithm, Err(AuthenticationError::Algorithm("MD5".into())));
        let timestamp = check(&[("!Timestamp", Some("soon"))], NOW);
        assert_eq!(
            timestamp,
            Err(AuthenticationError::Timestamp("soon".into()))
        );

        // The signature also covers the service.
        let other_service = ServiceName::new("com.x.T:1.0@DEFAULT", None, Some("SOFA"));
        let result = access_with_file_keys().verify_registration(
            &signed_registration(&[]),
            &other_service,
            NOW,
        );
        assert_eq!(result, Err(AuthenticationError::Signature));
    }

    #[test]
    fn log_keys_add_to_file_keys_and_removal_forces_reregistration() {
        let setting = |text: &str| Setting {
            version: diwan_wire_registry::Version(1),
            value: Some(text.into()),
        };

        // Without keys, an unsigned registration is accepted.
        let mut access = AccessControl::new(None);
        let verify = |access: &AccessControl| {
            access.verify_registration(&signed_registration(&[]), &service_name(), NOW)
        };
        assert_eq!(
            access.verify_registration(&BaseRegister::default(), &service_name(), NOW),
            Ok(())
        );

        let first_key = r#"{"ak-one":"0123456789abcdef"}"#;
        let both_keys = r#"{"ak-one":"0123456789abcdef","ak-two":"0123456789abcdef"}"#;
        let second_key = r#"{"ak-two":"0123456789abcdef"}"#;
        // Clients must register again when the first key is added or a key is removed.
        for (text, must_reregister, expected) in [
            (first_key, true, Ok(())),
            (both_keys, false, Ok(())),
            (second_key, true, Err(AuthenticationError::Signature)),
            ("", true, Ok(())),
        ] {
            assert_eq!(
                access.update_shared_keys(&setting(text)).ok(),
                Some(must_reregister),
                "{text}"
            );
            assert_eq!(verify(&access), expected, "{text}");
        }

        // The file's keys stay valid, also after an invalid setting.
        let mut access = AccessControl::new(Some(file_keys()));
        assert_eq!(
            access.update_shared_keys(&setting(second_key)).ok(),
            Some(false)
        );
        assert!(access.update_shared_keys(&setting("{")).is_err());
        assert_eq!(verify(&access), Ok(()));
    }

    #[test]
    fn access_key_needs_no_whitespace_and_a_long_enough_secret() {
        let mut secrets = Secrets::new();
        for (key, secret, error) in [
            ("", "0123456789abcdef", Some(AccessKeysError::Word)),
            ("a b", "0123456789abcdef", Some(AccessKeysError::Word)),
            ("a", "0123456789abcde ", Some(AccessKeysError::Word)),
            ("a", "0123456789abcde", Some(AccessKeysError::TooShort)),
            ("a", "0123456789abcdef", None),
        ] {
            assert_eq!(
                add_access_key(&mut secrets, key, secret).err(),
                error,
                "{key:?} {secret:?}"
            );
        }
        assert_eq!(secrets.len(), 1);
    }

    proptest! {
        #[test]
        fn any_signature_is_read(text in ".{0,80}") {
            let denied = access_with_file_keys().verify_registration(&signed_registration(&[("!Signature", Some(&text))]), &service_name(), NOW);
            prop_assert_eq!(denied, Err(AuthenticationError::Signature));
        }
    }
}

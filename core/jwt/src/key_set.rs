use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The reason why a token was rejected.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("none of the provider's keys verifies the signature")]
    UnknownKey,
    #[error(transparent)]
    Invalid(#[from] Error),
}

/// The signature keys of a JWKS document (RFC 7517). Keys of an unknown type are skipped.
#[derive(Debug, Deserialize)]
#[serde(from = "JwksDocument")]
pub struct KeySet {
    /// Each key with its ID.
    keys: Vec<(Option<String>, DecodingKey)>,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Value>,
}

impl From<JwksDocument> for KeySet {
    fn from(document: JwksDocument) -> Self {
        let keys = document
            .keys
            .iter()
            .filter_map(|key| Jwk::deserialize(key).ok());
        let keys = keys
            .filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption))
            .filter_map(|key| Some((key.common.key_id.clone(), DecodingKey::from_jwk(&key).ok()?)));
        Self {
            keys: keys.collect(),
        }
    }
}

impl KeySet {
    /// Removes the HMAC keys. A secret in a published document proves nothing.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        self.keys
            .retain(|(_, key)| key.family() != AlgorithmFamily::Hmac);
        self
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Verifies a token's signature and returns its claims. `rules` adjusts the checks of the claims.
    ///
    /// # Errors
    ///
    /// Fails if the token is malformed, no key verifies it, or a claim breaks the rules.
    pub fn verify<C: DeserializeOwned>(
        &self,
        token: &str,
        rules: impl FnOnce(&mut Validation),
    ) -> Result<C, VerifyError> {
        // The call fails only if the provider is already installed.
        let _ = crate::crypto::RING.install_default();

        let header = jsonwebtoken::decode_header(token)?;
        let mut validation = Validation::new(header.alg);
        rules(&mut validation);

        let keys = self
            .keys
            .iter()
            .filter(|(id, _)| id.is_none() || header.kid.is_none() || *id == header.kid);
        for (_, key) in keys {
            match jsonwebtoken::decode(token, key, &validation) {
                Ok(token) => return Ok(token.claims),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm
                    ) => {}
                Err(error) => return Err(error.into()),
            }
        }

        Err(VerifyError::UnknownKey)
    }
}

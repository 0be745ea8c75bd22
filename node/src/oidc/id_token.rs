//! Validation of ID tokens (OpenID Connect Core 1.0, section 3.1.3.7).
//!
//! `jsonwebtoken` decodes the token and checks its claims. Its own cryptography backends take long
//! to build, so it is given `ring`, which the node already uses.

use diwan_auth::constant_time_eq;
use jsonwebtoken::crypto::{CryptoProvider, JwkUtils, JwtVerifier};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation};
use ring::signature as algorithms;
use serde::Deserialize;
use serde_json::Value;

use super::claims::Claims;

/// The tolerated difference between the clocks of the provider and the node.
const LEEWAY_SECONDS: u64 = 60;

/// The values that a token must contain.
pub(crate) struct Expected<'a> {
    pub(crate) issuer: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) nonce: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("none of the provider's keys verifies the signature")]
    UnknownKey,
    #[error("the {0} claim does not match")]
    Claim(&'static str),
    #[error(transparent)]
    Invalid(#[from] Error),
}

/// A provider's JWKS. Keys are decoded one at a time, so that one of an unknown type is skipped.
#[derive(Debug, Deserialize)]
pub(crate) struct KeySet {
    keys: Vec<Value>,
}

impl KeySet {
    pub(crate) fn verify(&self, token: &str, expected: &Expected) -> Result<Claims, TokenError> {
        // The call fails only if the provider is already installed.
        let _ = RING.install_default();
        let header = jsonwebtoken::decode_header(token)?;
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
        validation.set_issuer(&[expected.issuer]);
        validation.set_audience(&[expected.client_id]);
        (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);

        let keys = self
            .keys
            .iter()
            .filter_map(|key| Jwk::deserialize(key).ok());
        let keys = keys
            .filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption))
            .filter(|key| header.kid.is_none() || key.common.key_id == header.kid)
            .filter_map(|key| DecodingKey::from_jwk(&key).ok());
        for key in keys {
            match jsonwebtoken::decode::<Claims>(token, &key, &validation) {
                Ok(token) => return check_binding(token.claims, expected),
                Err(error) if is_other_key(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(TokenError::UnknownKey)
    }
}

fn is_other_key(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm
    )
}

/// Checks that the token was issued for this login and to this client.
fn check_binding(claims: Claims, expected: &Expected) -> Result<Claims, TokenError> {
    if !constant_time_eq(claims.text("nonce").unwrap_or_default(), expected.nonce) {
        return Err(TokenError::Claim("nonce"));
    }
    if claims
        .text("azp")
        .is_some_and(|to| to != expected.client_id)
    {
        return Err(TokenError::Claim("azp"));
    }
    Ok(claims)
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifier(*algorithm, key.clone()))),
    jwk_utils: JwkUtils::new_unimplemented(),
};

/// Verifies public-key signatures. HMAC is rejected, because the keys in a JWKS are public.
struct Verifier(Algorithm, DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let Self(algorithm, key) = self;
        let rsa = |parameters| match key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some providers encode the modulus with a sign byte.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                let key = algorithms::RsaPublicKeyComponents { n, e: &e[..] };
                key.verify(parameters, message, signature).is_ok()
            }
            DecodingKeyKind::SecretOrDer(_) => false,
        };
        let curve = |family, parameters: &'static dyn algorithms::VerificationAlgorithm| {
            let is_valid = |point| {
                let key = algorithms::UnparsedPublicKey::new(parameters, point);
                key.verify(message, signature).is_ok()
            };
            key.family() == family && is_valid(key.as_bytes())
        };
        let is_valid = match algorithm {
            Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(AlgorithmFamily::Ec, &algorithms::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(AlgorithmFamily::Ec, &algorithms::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(AlgorithmFamily::Ed, &algorithms::ED25519),
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => false,
        };
        is_valid.then_some(()).ok_or_else(signature::Error::new)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use ring::hmac;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    const EXPECTED: Expected = Expected {
        issuer: "https://id.test",
        client_id: "diwan",
        nonce: "n",
    };

    fn key(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn keys() -> KeySet {
        let x = BASE64.encode(key(1).public_key());
        let keys = vec![
            json!({ "kty": "unknown" }),
            json!({ "kty": "oct", "kid": "shared", "k": BASE64.encode("secret") }),
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x }),
        ];
        KeySet { keys }
    }

    fn claims() -> Value {
        let expires = jiff::Timestamp::now().as_second() + 600;
        json!({ "iss": "https://id.test", "aud": "diwan", "sub": "ann", "nonce": "n", "exp": expires })
    }

    fn is_accepted(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        let message = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let token = format!("{message}.{}", BASE64.encode(sign(message.as_bytes())));
        keys().verify(&token, &EXPECTED).is_ok()
    }

    fn signer(seed: u8) -> impl Fn(&[u8]) -> Vec<u8> {
        move |message| key(seed).sign(message).as_ref().to_vec()
    }

    #[test]
    fn every_claim_is_checked() {
        let header = json!({ "alg": "EdDSA", "kid": "one" });
        let now = jiff::Timestamp::now().as_second();
        for (name, value, accepted) in [
            ("aud", json!(["other", "diwan"]), true),
            ("azp", json!("diwan"), true),
            ("azp", json!("other"), false),
            ("aud", json!("other"), false),
            ("iss", json!("https://other.test"), false),
            ("nonce", json!("other"), false),
            ("exp", json!(now - 120), false),
            ("exp", json!("never"), false),
            ("nbf", json!(now + 120), false),
        ] {
            let mut claims = claims();
            claims[name] = value;
            assert_eq!(
                is_accepted(&header, &claims, signer(1)),
                accepted,
                "{claims}"
            );
        }
        for name in ["iss", "aud", "sub", "nonce", "exp"] {
            let mut claims = claims();
            claims.as_object_mut().unwrap().remove(name);
            assert!(!is_accepted(&header, &claims, signer(1)), "{name}");
        }
    }

    #[test]
    fn only_a_public_key_of_the_provider_signs() {
        let claims = claims();
        for (header, seed, accepted) in [
            (json!({ "alg": "EdDSA" }), 1, true),
            (json!({ "alg": "EdDSA", "kid": "one" }), 2, false),
            (json!({ "alg": "EdDSA", "kid": "two" }), 1, false),
            (json!({ "alg": "ES256", "kid": "one" }), 1, false),
            (json!({ "alg": "RS256", "kid": "one" }), 1, false),
        ] {
            assert_eq!(
                is_accepted(&header, &claims, signer(seed)),
                accepted,
                "{header}"
            );
        }
        assert!(!is_accepted(&json!({ "alg": "none" }), &claims, |_| {
            Vec::new()
        }));
        for secret in [b"secret", key(1).public_key().as_ref()] {
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
            let sign = |message: &[u8]| hmac::sign(&key, message).as_ref().to_vec();
            assert!(!is_accepted(&json!({ "alg": "HS256" }), &claims, sign));
        }
    }
}

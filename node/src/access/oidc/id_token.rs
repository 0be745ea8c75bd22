//! Validation of ID tokens (OpenID Connect Core 1.0, section 3.1.3.7).

use diwan_core_auth::constant_time_eq;
use diwan_core_jwt::VerifyError;
use serde::Deserialize;

use super::claims::Claims;

/// The tolerated difference between the clocks of the provider and the node.
const LEEWAY_SECONDS: u64 = 60;

/// The values that a token must contain.
pub(crate) struct ExpectedClaims<'a> {
    pub(crate) issuer: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) nonce: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("the {0} claim does not match")]
    Claim(&'static str),
    #[error(transparent)]
    Invalid(#[from] VerifyError),
}

/// The public keys of a provider.
#[derive(Debug, Deserialize)]
#[serde(from = "diwan_core_jwt::KeySet")]
pub(crate) struct KeySet(diwan_core_jwt::KeySet);

impl From<diwan_core_jwt::KeySet> for KeySet {
    fn from(keys: diwan_core_jwt::KeySet) -> Self {
        Self(keys.without_secrets())
    }
}

impl KeySet {
    pub(crate) fn verify(
        &self,
        token: &str,
        expected: &ExpectedClaims,
    ) -> Result<Claims, TokenError> {
        let claims = self.0.verify(token, |validation| {
            validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
            validation.set_issuer(&[expected.issuer]);
            validation.set_audience(&[expected.client_id]);
            (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);
        })?;
        check_binding(claims, expected)
    }
}

/// Checks that the token was issued for this login and to this client.
fn check_binding(claims: Claims, expected: &ExpectedClaims) -> Result<Claims, TokenError> {
    if !constant_time_eq(claims.get_str("nonce").unwrap_or_default(), expected.nonce) {
        return Err(TokenError::Claim("nonce"));
    }
    if claims
        .get_str("azp")
        .is_some_and(|to| to != expected.client_id)
    {
        return Err(TokenError::Claim("azp"));
    }
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use ring::hmac;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::{Value, json};

    use super::*;

    const EXPECTED: ExpectedClaims = ExpectedClaims {
        issuer: "https://id.test",
        client_id: "diwan",
        nonce: "n",
    };

    fn signing_key(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn provider_keys() -> KeySet {
        let x = BASE64.encode(signing_key(1).public_key());
        let keys = vec![
            json!({ "kty": "unknown" }),
            json!({ "kty": "oct", "kid": "shared", "k": BASE64.encode("secret") }),
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x }),
        ];
        serde_json::from_value(json!({ "keys": keys })).unwrap()
    }

    fn valid_claims() -> Value {
        let expires = jiff::Timestamp::now().as_second() + 600;
        json!({ "iss": "https://id.test", "aud": "diwan", "sub": "ann", "nonce": "n", "exp": expires })
    }

    fn is_accepted(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        let message = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let token = format!("{message}.{}", BASE64.encode(sign(message.as_bytes())));
        provider_keys().verify(&token, &EXPECTED).is_ok()
    }

    fn signer(seed: u8) -> impl Fn(&[u8]) -> Vec<u8> {
        move |message| signing_key(seed).sign(message).as_ref().to_vec()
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
            let mut claims = valid_claims();
            claims[name] = value;
            assert_eq!(
                is_accepted(&header, &claims, signer(1)),
                accepted,
                "{claims}"
            );
        }

        for name in ["iss", "aud", "sub", "nonce", "exp"] {
            let mut claims = valid_claims();
            claims.as_object_mut().unwrap().remove(name);
            assert!(!is_accepted(&header, &claims, signer(1)), "{name}");
        }
    }

    #[test]
    fn only_signatures_by_the_providers_public_keys_are_accepted() {
        let claims = valid_claims();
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

        for secret in [b"secret", signing_key(1).public_key().as_ref()] {
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
            let sign = |message: &[u8]| hmac::sign(&key, message).as_ref().to_vec();
            assert!(!is_accepted(&json!({ "alg": "HS256" }), &claims, sign));
        }
    }
}

//! A cryptography backend for `jsonwebtoken`. Its own backends take long to build, so this one uses
//! `ring`, which TLS needs anyway.

use jsonwebtoken::crypto::{CryptoProvider, JwkUtils, JwtVerifier};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use ring::{hmac, signature as algorithms};

pub(crate) static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifier(*algorithm, key.clone()))),
    jwk_utils: JwkUtils::new_unimplemented(),
};

struct Verifier(Algorithm, DecodingKey);

impl JwtVerifier for Verifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for Verifier {
    /// Verifies the signature of `message`. Fails if the key does not belong to the algorithm's
    /// family.
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let Self(algorithm, key) = self;
        let verify_rsa = |parameters| match key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some providers encode the modulus with a sign byte.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                let key = algorithms::RsaPublicKeyComponents { n, e: &e[..] };
                key.verify(parameters, message, signature).is_ok()
            }
            DecodingKeyKind::SecretOrDer(_) => false,
        };

        let verify_curve = |family, parameters: &'static dyn algorithms::VerificationAlgorithm| {
            let is_valid = |point| {
                let key = algorithms::UnparsedPublicKey::new(parameters, point);
                key.verify(message, signature).is_ok()
            };
            key.family() == family && is_valid(key.as_bytes())
        };

        // The family check keeps a public key from being used as a shared secret.
        let verify_mac = |algorithm| {
            let is_valid = |secret| {
                hmac::verify(&hmac::Key::new(algorithm, secret), message, signature).is_ok()
            };
            key.family() == AlgorithmFamily::Hmac && is_valid(key.as_bytes())
        };

        let is_valid = match algorithm {
            Algorithm::RS256 => verify_rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => verify_rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => verify_rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => verify_rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => verify_rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => verify_rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => {
                verify_curve(AlgorithmFamily::Ec, &algorithms::ECDSA_P256_SHA256_FIXED)
            }
            Algorithm::ES384 => {
                verify_curve(AlgorithmFamily::Ec, &algorithms::ECDSA_P384_SHA384_FIXED)
            }
            Algorithm::EdDSA => verify_curve(AlgorithmFamily::Ed, &algorithms::ED25519),
            Algorithm::HS256 => verify_mac(hmac::HMAC_SHA256),
            Algorithm::HS384 => verify_mac(hmac::HMAC_SHA384),
            Algorithm::HS512 => verify_mac(hmac::HMAC_SHA512),
        };
        is_valid.then_some(()).ok_or_else(signature::Error::new)
    }
}

//! Generation and comparison of secrets.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, header};
use ring::rand::{SecureRandom as _, SystemRandom};
use subtle::ConstantTimeEq as _;

/// Compares two secrets in a time that depends only on their lengths.
pub fn constant_time_eq(left: impl AsRef<[u8]>, right: impl AsRef<[u8]>) -> bool {
    left.as_ref().ct_eq(right.as_ref()).into()
}

/// Returns bytes from the operating system's random source.
///
/// # Panics
/// Panics if the operating system has no random source, because no secret can be made without one.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the operating system provides random bytes");
    bytes
}

/// Returns 256 random bits as URL-safe Base64.
pub fn random_token() -> String {
    URL_SAFE_NO_PAD.encode(random_bytes::<32>())
}

/// Returns the token of the header `Authorization: Bearer TOKEN`.
pub fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    credentials_for_scheme(headers, "Bearer")
}

/// Returns the credentials in the `Authorization` header if it uses `scheme`, in any letter case.
pub(crate) fn credentials_for_scheme<'h>(headers: &'h HeaderMap, scheme: &str) -> Option<&'h str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (used_scheme, credentials) = value.split_once(' ')?;
    used_scheme
        .eq_ignore_ascii_case(scheme)
        .then(|| credentials.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_secrets_match() {
        assert!(constant_time_eq("secret", "secret"));
        for other in ["", "secre", "secret ", "Secret"] {
            assert!(!constant_time_eq("secret", other), "{other}");
        }
    }

    #[test]
    fn random_tokens_are_unique() {
        assert_eq!(random_token().len(), 43);
        assert_ne!(random_token(), random_token());
    }
}

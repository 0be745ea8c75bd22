//! The secret of one login, from which its `state`, `nonce` and PKCE verifier are derived.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use diwan_core_auth::{constant_time_eq, random_token};
use ring::digest::{SHA256, digest};

/// Name of the login flow's cookie. The `__Host-` prefix prevents other hosts of the domain from
/// setting it.
pub(crate) const COOKIE: &str = "__Host-diwan-oidc";
const LIFETIME_SECONDS: u64 = 600;

pub(crate) struct LoginFlow {
    secret: String,
}

fn sha256_base64(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Formats the flow's cookie. It needs `SameSite=Lax`, because the provider's redirect is a
/// cross-site navigation.
pub(crate) fn format_flow_cookie(value: &str, seconds: u64) -> String {
    format!("{COOKIE}={value}; Path=/; Max-Age={seconds}; HttpOnly; Secure; SameSite=Lax")
}

impl LoginFlow {
    pub(crate) fn new() -> Self {
        Self {
            secret: random_token(),
        }
    }

    /// Returns the flow of a browser's cookie, if `state` belongs to it.
    pub(crate) fn resume(secret: Option<&str>, state: &str) -> Option<Self> {
        let secret = secret.filter(|secret| !secret.is_empty())?.to_owned();
        Some(Self { secret }).filter(|flow| constant_time_eq(flow.state(), state))
    }

    pub(crate) fn cookie(&self) -> String {
        format_flow_cookie(&self.secret, LIFETIME_SECONDS)
    }

    pub(crate) fn state(&self) -> String {
        sha256_base64(&format!("state:{}", self.secret))
    }

    pub(crate) fn nonce(&self) -> String {
        sha256_base64(&format!("nonce:{}", self.secret))
    }

    pub(crate) fn code_verifier(&self) -> String {
        sha256_base64(&format!("verifier:{}", self.secret))
    }

    /// Returns the PKCE code challenge, using the `S256` method of RFC 7636.
    pub(crate) fn code_challenge(&self) -> String {
        sha256_base64(&self.code_verifier())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_resumes_only_with_its_own_state() {
        let flow = LoginFlow::new();
        let other = LoginFlow::new();
        let resumed = LoginFlow::resume(Some(&flow.secret), &flow.state()).unwrap();
        assert_eq!(resumed.code_verifier(), flow.code_verifier());
        assert!(LoginFlow::resume(Some(&flow.secret), &other.state()).is_none());
        assert!(LoginFlow::resume(None, &flow.state()).is_none());
        assert!(LoginFlow::resume(Some(""), &sha256_base64("state:")).is_none());
    }
}

//! The provider's endpoints: discovery, signing keys, tokens and UserInfo.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::LoginError;
use super::claims::Claims;
use super::client::ProviderClient;
use super::flow::LoginFlow;
use super::id_token::{ExpectedClaims, KeySet, TokenError};
use crate::settings::oidc::OidcSettings;
use crate::settings::oidc::parse_https_url;

/// Time for which the provider's metadata and keys are cached. A withdrawn key is accepted for at
/// most this long.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Debug)]
pub(crate) struct Provider {
    client: ProviderClient,
    cache: Mutex<Option<Arc<DiscoveryResult>>>,
}

#[derive(Debug)]
struct DiscoveryResult {
    metadata: Metadata,
    keys: KeySet,
    fetched_at: Instant,
}

/// Provider metadata (OpenID Connect Discovery 1.0, section 3).
#[derive(Debug, Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

#[derive(Deserialize)]
struct TokenResponse {
    id_token: String,
    access_token: Option<String>,
}

fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn encode_form(fields: &[(&str, &str)]) -> String {
    let fields = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", percent_encode(value)));
    fields.collect::<Vec<_>>().join("&")
}

impl Provider {
    pub(crate) fn new(settings: &OidcSettings) -> Self {
        Self {
            client: ProviderClient(settings.trust.clone()),
            cache: Mutex::default(),
        }
    }

    async fn cached_discovery(&self, issuer: &str) -> Result<Arc<DiscoveryResult>, LoginError> {
        let cached = self.cache.lock().clone();
        match cached.filter(|cached| cached.fetched_at.elapsed() < CACHE_LIFETIME) {
            Some(cached) => Ok(cached),
            None => self.discover(issuer).await,
        }
    }

    async fn discover(&self, issuer: &str) -> Result<Arc<DiscoveryResult>, LoginError> {
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let metadata: Metadata = self.client.fetch_json(&url, None, None).await?;

        if metadata.issuer != issuer {
            let reason = format!("{url} reports a different issuer: {:?}", metadata.issuer);
            return Err(LoginError::Provider(reason));
        }
        if parse_https_url(&metadata.authorization_endpoint).is_none() {
            let reason = format!("{url}: authorization_endpoint is not an https:// URL");
            return Err(LoginError::Provider(reason));
        }

        let discovered = Arc::new(DiscoveryResult {
            keys: self
                .client
                .fetch_json(&metadata.jwks_uri, None, None)
                .await?,
            metadata,
            fetched_at: Instant::now(),
        });
        *self.cache.lock() = Some(discovered.clone());
        Ok(discovered)
    }

    pub(crate) async fn authorization_url(
        &self,
        settings: &OidcSettings,
        flow: &LoginFlow,
    ) -> Result<String, LoginError> {
        let discovered = self.cached_discovery(&settings.issuer).await?;
        let endpoint = &discovered.metadata.authorization_endpoint;
        let query = encode_form(&[
            ("response_type", "code"),
            ("client_id", &settings.client_id),
            ("redirect_uri", &settings.redirect_url()),
            ("scope", &settings.scope),
            ("state", &flow.state()),
            ("nonce", &flow.nonce()),
            ("code_challenge", &flow.code_challenge()),
            ("code_challenge_method", "S256"),
        ]);

        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{endpoint}{separator}{query}"))
    }

    /// Exchanges an authorization code for the verified claims of its user.
    pub(crate) async fn redeem_code(
        &self,
        settings: &OidcSettings,
        flow: &LoginFlow,
        code: &str,
    ) -> Result<Claims, LoginError> {
        let discovered = self.cached_discovery(&settings.issuer).await?;
        let metadata = &discovered.metadata;
        let tokens = self.request_tokens(settings, metadata, flow, code).await?;

        let expected = ExpectedClaims {
            issuer: &settings.issuer,
            client_id: &settings.client_id,
            nonce: &flow.nonce(),
        };
        let verified = match discovered.keys.verify(&tokens.id_token, &expected) {
            // The provider may have rotated its keys. The token came from the provider itself, so
            // an anonymous client cannot cause this refresh.
            Err(TokenError::Invalid(diwan_core_jwt::VerifyError::UnknownKey)) => {
                let refreshed = self.discover(&settings.issuer).await?;
                refreshed.keys.verify(&tokens.id_token, &expected)
            }
            verified => verified,
        };
        let mut claims = verified.map_err(|error| LoginError::Token(error.to_string()))?;

        // In the code flow, many providers return the claims of a scope only from UserInfo.
        if claims.groups(&settings.groups_claim).is_none()
            && let (Some(url), Some(token)) = (&metadata.userinfo_endpoint, tokens.access_token)
        {
            let info = self
                .client
                .fetch_json(url, Some(format!("Bearer {token}")), None);
            if !claims.add_user_info(info.await?) {
                return Err(LoginError::Provider(format!(
                    "{url} returned a different subject than the ID token"
                )));
            }
        }

        Ok(claims)
    }

    /// Redeems an authorization code at the provider's token endpoint.
    async fn request_tokens(
        &self,
        settings: &OidcSettings,
        metadata: &Metadata,
        flow: &LoginFlow,
        code: &str,
    ) -> Result<TokenResponse, LoginError> {
        let redirect_url = settings.redirect_url();
        let verifier = flow.code_verifier();
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_url),
            ("code_verifier", &verifier),
        ];

        // Send the client's secret as Basic credentials, which is the default of a provider that
        // lists no methods. Otherwise send the client's ID and any secret in the form.
        let methods = &metadata.token_endpoint_auth_methods_supported;
        let has_basic =
            methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let mut authorization = None;
        match settings.client_secret() {
            Some(secret) if has_basic => {
                let credentials = format!(
                    "{}:{}",
                    percent_encode(&settings.client_id),
                    percent_encode(secret)
                );
                authorization = Some(format!("Basic {}", STANDARD.encode(credentials)));
            }
            secret => {
                fields.push(("client_id", &settings.client_id));
                fields.extend(secret.map(|secret| ("client_secret", secret)));
            }
        }

        let url = &metadata.token_endpoint;
        self.client
            .fetch_json(url, authorization, Some(encode_form(&fields)))
            .await
    }
}

//! HTTPS requests to the provider, with limits on time and size.

use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{self, Limits, Origin, UrlError};
use diwan_core_http::{Request, Response, StatusCode, header};
use diwan_core_net::ClientTls;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::LoginError;
use crate::settings::oidc::parse_https_url;

const LIMITS: Limits = Limits::new(Duration::from_secs(5), 256 << 10);

#[derive(Debug)]
pub(crate) struct ProviderClient(pub(crate) ClientTls);

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("not an https:// URL")]
    NotHttps,
    #[error("no host")]
    NoHost,
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Http(#[from] client::Error),
}

/// The body of an OAuth error response (RFC 6749, 5.2).
#[derive(Default, Deserialize)]
struct ErrorBody {
    error: String,
}

impl ProviderClient {
    /// Sends a GET request, or a POST request if there is a form. Redirects are not followed.
    pub(crate) async fn fetch_json<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<T, LoginError> {
        let failed = |reason: String| LoginError::Provider(format!("{url}: {reason}"));
        let response = self
            .send(url, authorization, form)
            .await
            .map_err(|error| failed(error.to_string()))?;
        let status = response.status();
        let body = response.into_body();
        if status == StatusCode::OK {
            return serde_json::from_slice(&body).map_err(|error| failed(error.to_string()));
        }

        let ErrorBody { error } = serde_json::from_slice(&body).unwrap_or_default();
        // The authorization code was already used or has expired. Any other error needs the
        // operator's attention.
        if error == "invalid_grant" {
            return Err(LoginError::denied(&error));
        }
        Err(failed(format!("status {status} {error:.64}")))
    }

    async fn send(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<Response<Bytes>, SendError> {
        let uri = parse_https_url(url).ok_or(SendError::NotHttps)?;
        let authority = uri.authority().ok_or(SendError::NoHost)?;
        let (origin, path) = Origin::parse(url)?;

        let mut request = Request::get(path)
            .header(header::HOST, authority.as_str())
            .header(header::USER_AGENT, "diwan")
            .header(header::ACCEPT, "application/json");
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if form.is_some() {
            request = request
                .method("POST")
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }

        let client = client::Client::default().with_trust(self.0.clone());
        let response = client.send(&origin, request, form.unwrap_or_default().into(), LIMITS);
        Ok(response.await?)
    }
}

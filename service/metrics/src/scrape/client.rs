//! Sends the requests to targets and discovery servers, with their credentials.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::http::header::{AUTHORIZATION, InvalidHeaderValue, LOCATION};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use bytes::Bytes;
use diwan_core_http::client::{self, Client, Limits};
use diwan_core_net::admission::TelemetryMemory;
use diwan_core_net::{ClientTls, Pem, TlsError, find_system_roots};
use diwan_storage_spool::{Endpoint, basic_authorization};
use tokio::sync::Mutex;

use super::files::{FileAccessError, PermittedFiles};
use crate::download::{DownloadError, download_response};
use crate::prometheus_file::{Authorization, HttpSettings, Secret};

const REDIRECTS_MAX: usize = 10;
/// The time after which passwords and certificates are read from their files again.
const CREDENTIALS_LIFETIME: Duration = Duration::from_secs(10);

/// Jobs without certificates of their own share the system's authorities, which are loaded once.
static DEFAULT_CLIENT: LazyLock<Client> = LazyLock::new(Client::default);

/// The reason why a request has no successful response.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error("server returned HTTP status {0}")]
    Status(StatusCode),
    #[error("stopped after {REDIRECTS_MAX} redirects")]
    Redirects,
    #[error(transparent)]
    File(#[from] FileAccessError),
    #[error("tls_config: {0}")]
    Tls(#[from] TlsError),
    #[error("a token or header contains a line break or another control character")]
    Header(#[from] InvalidHeaderValue),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The result of reading the files that [`HttpSettings`] name.
struct Credentials {
    client: Client,
    headers: HeaderMap,
    read_at: Instant,
}

/// The client of one job or discovery server.
#[derive(Default)]
pub(crate) struct TargetClient {
    settings: HttpSettings,
    files: PermittedFiles,
    /// The limit of a response, unless its job has another.
    pub(super) response_bytes_max: usize,
    credentials: Mutex<Option<Arc<Credentials>>>,
}

/// Returns the endpoint to which the `Location` of a response from `current` refers.
fn resolve_redirect(current: &Endpoint, location: &str) -> Option<Endpoint> {
    let location = location.split('#').next()?;
    let url = current.url();
    let base = url.strip_suffix(&current.path)?;
    let path = current.path.split('?').next()?;

    let url = match location.split_once("//") {
        Some(("", _)) => format!("{}{location}", base.split_once("//")?.0),
        Some((scheme, _)) if scheme.ends_with(':') && !scheme.contains(['/', '?']) => {
            location.to_owned()
        }
        _ if location.starts_with('/') => format!("{base}{location}"),
        _ if location.starts_with('?') => format!("{base}{path}{location}"),
        _ => format!(
            "{base}{}/{location}",
            path.rsplit_once('/').unwrap_or_default().0
        ),
    };
    Endpoint::parse(&url, "").ok()
}

impl TargetClient {
    pub(super) fn new(
        settings: HttpSettings,
        files: PermittedFiles,
        response_bytes_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            files,
            response_bytes_max,
            credentials: Mutex::default(),
        })
    }

    fn read_secret(&self, secret: &Secret) -> Result<String, FileAccessError> {
        match secret {
            Secret::Text(text) => Ok(text.clone()),
            Secret::File(path) => Ok(self.files.read_text(path)?.trim().to_owned()),
        }
    }

    fn read_headers(&self) -> Result<HeaderMap, FetchError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.settings.headers {
            headers.append(name, HeaderValue::try_from(self.read_secret(value)?)?);
        }

        let authorization = match &self.settings.authorization {
            None => return Ok(headers),
            Some(Authorization::Token { scheme, token }) => {
                format!("{scheme} {}", self.read_secret(token)?)
            }
            Some(Authorization::Basic { user, password }) => basic_authorization(
                self.read_secret(user)?.as_bytes(),
                self.read_secret(password)?.as_bytes(),
            ),
        };
        headers.insert(AUTHORIZATION, HeaderValue::try_from(authorization)?);
        Ok(headers)
    }

    fn build_client(&self) -> Result<Client, FetchError> {
        let settings = &self.settings;
        let client = DEFAULT_CLIENT
            .clone()
            .with_proxy(settings.proxy.clone())
            .with_server_name(settings.server_name.as_deref());
        if settings.authorities.is_none()
            && settings.certificate.is_none()
            && !settings.skips_verification
        {
            return Ok(client);
        }

        let read_pem = |secret: &Option<Secret>| {
            secret
                .as_ref()
                .map(|secret| self.read_secret(secret).map(String::into_bytes))
                .transpose()
        };
        let mut pem = Pem {
            ca: read_pem(&settings.authorities)?,
            chain: read_pem(&settings.certificate)?,
            key: read_pem(&settings.private_key)?,
            alpn: Vec::new(),
        };
        if pem.ca.is_none() && !settings.skips_verification {
            pem.ca = Some(std::fs::read(find_system_roots()?)?);
        }

        // The client replaces the name with that of each server.
        Ok(client.with_trust(ClientTls::from_pem(
            &pem,
            "localhost",
            !settings.skips_verification,
        )?))
    }

    async fn current_credentials(self: &Arc<Self>) -> Result<Arc<Credentials>, FetchError> {
        let mut cached = self.credentials.lock().await;
        if let Some(credentials) = &*cached
            && credentials.read_at.elapsed() < CREDENTIALS_LIFETIME
        {
            return Ok(credentials.clone());
        }

        let reader = self.clone();
        let read = move || -> Result<_, FetchError> {
            Ok(Credentials {
                client: reader.build_client()?,
                headers: reader.read_headers()?,
                read_at: Instant::now(),
            })
        };
        let credentials = tokio::task::spawn_blocking(read)
            .await
            .map_err(io::Error::from)??;
        Ok(cached.insert(Arc::new(credentials)).clone())
    }

    /// Sends a GET request and follows its redirects. Only the first server gets the credentials.
    async fn follow_redirects(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        headers: &[(HeaderName, &str)],
        limits: Limits,
        memory: &mut TelemetryMemory,
    ) -> Result<Response<Bytes>, FetchError> {
        let credentials = self.current_credentials().await?;
        let mut current = endpoint.clone();
        for _ in 0..=REDIRECTS_MAX {
            let is_first_server = current.origin == endpoint.origin;
            let base = if is_first_server { endpoint } else { &current };
            let mut request = base.request(Method::GET).uri(&current.path);
            for (name, value) in headers {
                request = request.header(name, *value);
            }
            if let Some(headers) = request.headers_mut().filter(|_| is_first_server) {
                headers.extend(credentials.headers.clone());
            }

            let request = (request, Bytes::new());
            let response = download_response(
                &credentials.client,
                &current.origin,
                request,
                limits,
                memory,
            )
            .await?;
            let status = response.status();
            if status == StatusCode::OK {
                return Ok(response);
            }

            let is_followed = status.is_redirection() && !self.settings.ignores_redirects;
            let location = response.headers().get(LOCATION).filter(|_| is_followed);
            let next =
                location.and_then(|location| resolve_redirect(&current, location.to_str().ok()?));
            current = next.ok_or(FetchError::Status(status))?;
        }
        Err(FetchError::Redirects)
    }

    /// Returns the successful response to a GET request, and charges its body to `memory`.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        headers: &[(HeaderName, &str)],
        limits: Limits,
        memory: &mut TelemetryMemory,
    ) -> Result<Response<Bytes>, FetchError> {
        // The future is large, and a target's task should not keep its memory between scrapes.
        let exchange = Box::pin(self.follow_redirects(endpoint, headers, limits, memory));
        let response = tokio::time::timeout(limits.timeout, exchange).await;
        response.map_err(|_| DownloadError::from(client::Error::Timeout(limits.timeout)))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_resolved_against_the_current_url() {
        let current = Endpoint::parse("https://a:1/b/c?d", "").unwrap();
        for (location, expected) in [
            ("/metrics/", "https://a:1/metrics/"),
            ("e?to=http://f#g", "https://a:1/b/e?to=http://f"),
            ("?e", "https://a:1/b/c?e"),
            ("//e/f", "https://e:443/f"),
            ("http://e/f", "http://e:80/f"),
        ] {
            assert_eq!(
                resolve_redirect(&current, location).unwrap().url(),
                expected
            );
        }
        assert_eq!(resolve_redirect(&current, "ftp://e/f"), None);
    }
}

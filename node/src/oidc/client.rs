//! HTTPS requests to the provider, with limits on time and size.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use diwan_net::ClientTls;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::handshake;
use hyper::{Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use super::LoginError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(crate) struct Client(pub(crate) ClientTls);

/// The body of an OAuth error response (RFC 6749, 5.2).
#[derive(Default, Deserialize)]
struct ErrorBody {
    error: String,
}

/// Parses an `https://` URL without credentials or a fragment.
pub(crate) fn https_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok().filter(|_| !text.contains('#'))?;
    let has_credentials = url.authority()?.as_str().contains('@');
    (url.scheme_str() == Some("https") && !has_credentials).then_some(url)
}

impl Client {
    /// Sends a GET request, or a POST request if there is a form. Redirects are not followed.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<T, LoginError> {
        let failed = |why: String| LoginError::Provider(format!("{url}: {why}"));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.send(url, authorization, form));
        let (status, body) = response
            .await
            .map_err(|_| failed(format!("no response within {REQUEST_TIMEOUT:?}")))?
            .map_err(|error| failed(error.to_string()))?;
        if status == StatusCode::OK {
            return serde_json::from_slice(&body).map_err(|error| failed(error.to_string()));
        }
        let ErrorBody { error } = serde_json::from_slice(&body).unwrap_or_default();
        // The code was used or has expired. Every other error is a matter for the operator.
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
    ) -> Result<(StatusCode, Bytes), BoxError> {
        let url = https_url(url).ok_or("not an https:// URL")?;
        let authority = url.authority().ok_or("no host")?;
        let mut request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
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
        let request = request.body(Full::new(Bytes::from(form.unwrap_or_default())))?;

        let host = authority.host().trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443))).await?;
        let stream = self.0.to_server(host)?.connect(stream).await?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        // Dropping the set closes the connection, also after a timeout.
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok((head.status, body.to_bytes()))
    }
}

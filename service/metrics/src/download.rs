//! Reads the response of a scrape target or of a remote server within the memory budget.

use axum::http::Response;
use axum::http::request::Builder;
use bytes::Bytes;
use diwan_core_http::client::{self, Client, Limits, Origin};
use diwan_core_net::admission::{TelemetryMemory, TelemetryMemoryError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error(transparent)]
    Http(#[from] client::Error),
    #[error(transparent)]
    Memory(#[from] TelemetryMemoryError),
}

/// Sends a request on a new connection, and charges the body of its response to `memory`.
pub(crate) async fn download_response(
    client: &Client,
    origin: &Origin,
    (request, body): (Builder, Bytes),
    limits: Limits,
    memory: &mut TelemetryMemory,
) -> Result<Response<Bytes>, DownloadError> {
    let download = async {
        let (head, mut chunks) = client.stream(origin, request, body).await?.into_parts();
        let mut body = Vec::new();
        while let Some(chunk) = chunks.chunk().await? {
            let length = body.len() + chunk.len();
            if length > limits.response_bytes_max {
                return Err(client::Error::TooLarge(limits.response_bytes_max).into());
            }
            // A vector doubles its capacity when it grows.
            memory.grow_to(2 * length)?;
            body.extend_from_slice(&chunk);
        }
        Ok(Response::from_parts(head, body.into()))
    };

    let timeout = limits.timeout;
    let result = tokio::time::timeout(timeout, download).await;
    result.map_err(|_| client::Error::Timeout(timeout))?
}

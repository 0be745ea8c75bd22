//! One HTTP/1 connection.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;

use super::Error;

/// An open connection. Dropping it closes the socket, even while the peer is not reading.
#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    task: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Starts HTTP/1 on a stream that is already connected.
    pub(super) async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        title_case_headers: bool,
    ) -> Result<Self, Error> {
        let mut builder = Builder::new();
        let handshake = builder
            .title_case_headers(title_case_headers)
            .handshake(TokioIo::new(stream));
        let (sender, driver) = handshake.await.map_err(Error::Closed)?;
        let task = tokio::spawn(driver).abort_handle();
        Ok(Self { sender, task })
    }

    /// Returns false if the peer has closed the connection.
    pub(super) async fn is_ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends a request and waits for the head of its response, without a timeout.
    pub(super) async fn send(mut self, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let response = self
            .sender
            .try_send_request(request.map(Full::new))
            .await
            .map_err(|mut error| match error.take_message() {
                // Hyper returns a request only if it has not written any part of it.
                Some(_) => Error::Closed(error.into_error()),
                None => Error::Response(error.into_error()),
            })?;
        Ok(response.map(|incoming| Body {
            incoming,
            connection: self,
        }))
    }
}

/// The body of a response that is still arriving.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    pub(super) connection: Connection,
}

impl Body {
    /// Returns the next chunk, or `None` at the end of the body.
    /// # Errors
    /// The connection failed before the end of the body.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = self.incoming.frame().await {
            if let Ok(chunk) = frame.map_err(Error::Response)?.into_data() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// Reads the rest of the body.
    /// # Errors
    /// The connection failed, or the rest is longer than `bytes_max`.
    pub async fn read_to_end(&mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if chunk.len() > bytes_max - bytes.len() {
                return Err(Error::TooLarge(bytes_max));
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    }
}

//! Sends a request body while the response is awaited and read.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::failure::{Cause, Failure};

/// Time for which a WebSocket stays open after the caller has closed its direction.
const HALF_OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a body was not sent completely.
pub(super) enum SendError {
    /// The body's source failed.
    Source(Failure),
    /// The receiver has closed the connection or the stream.
    Receiver,
}

/// The transfer of a request body. It stops when this value is dropped.
#[derive(Default)]
pub(super) struct Upload(Option<JoinHandle<Result<(), SendError>>>);

impl Upload {
    /// Starts a transfer. Most finish immediately, and only the others get a task.
    pub(super) async fn start(
        transfer: impl Future<Output = Result<(), SendError>> + 'static,
    ) -> Result<Self, Failure> {
        let mut transfer = Box::pin(transfer);
        match poll_fn(|cx| Poll::Ready(transfer.as_mut().poll(cx))).await {
            Poll::Ready(Err(SendError::Source(failure))) => Err(failure),
            Poll::Ready(_) => Ok(Self(None)),
            Poll::Pending => Ok(Self(Some(tokio::task::spawn_local(transfer)))),
        }
    }

    /// Starts the caller's direction of a WebSocket, which fails if the host does not close its own
    /// direction soon after the end.
    pub(super) fn websocket(
        transfer: impl Future<Output = Result<(), SendError>> + 'static,
    ) -> Self {
        Self(Some(tokio::task::spawn_local(async move {
            transfer.await?;
            tokio::time::sleep(HALF_OPEN_TIMEOUT).await;
            Err(SendError::Source(Failure::new(
                Cause::Timeout,
                "the host kept a half-open WebSocket",
            )))
        })))
    }

    /// Becomes ready if the request body has failed. A host that stops reading is not a failure,
    /// because it may still respond.
    pub(super) fn poll_failure(&mut self, cx: &mut Context<'_>) -> Poll<Failure> {
        let Some(task) = &mut self.0 else {
            return Poll::Pending;
        };
        let result = ready!(Pin::new(task).poll(cx));
        self.0 = None;
        match result {
            Ok(Err(SendError::Source(failure))) => Poll::Ready(failure),
            _ => Poll::Pending,
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use diwan_wire_hessian::Throwable;
use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::mpsc;

use crate::{ErrorKind, RpcError};

/// Number of items that a [`StreamSender`] can send before the stream is read.
const CHANNEL_ITEMS: usize = 8;

/// A stream of messages, as the only parameter or as the result of a service method.
///
/// An item is produced only when the peer has capacity for it. An error is the last item. Dropping
/// the stream of a response cancels the call.
pub struct Streaming<T>(Pin<Box<dyn Stream<Item = Result<T, RpcError>> + Send>>);

impl<T: Send + 'static> Streaming<T> {
    /// Wraps any stream.
    pub fn new(stream: impl Stream<Item = Result<T, RpcError>> + Send + 'static) -> Self {
        Self(Box::pin(stream.fuse()))
    }

    /// Creates a stream of the items of an iterator, which is advanced on demand.
    pub fn iter(items: impl IntoIterator<Item = T, IntoIter: Send + 'static>) -> Self {
        Self::new(stream::iter(items).map(Ok))
    }

    /// Creates a stream that another task fills. It ends when all senders have been dropped.
    pub fn channel() -> (StreamSender<T>, Self) {
        let (sender, mut receiver) = mpsc::channel(CHANNEL_ITEMS);
        (
            StreamSender(sender),
            Self::new(stream::poll_fn(move |cx| receiver.poll_recv(cx))),
        )
    }

    /// Returns the next item, or `None` at the end of the stream.
    ///
    /// # Errors
    ///
    /// Fails if the peer has reported an error or cancelled the call, or if the call has failed.
    pub async fn message(&mut self) -> Result<Option<T>, RpcError> {
        poll_fn(|cx| self.0.as_mut().poll_next(cx))
            .await
            .transpose()
    }

    /// Applies `convert` to each item.
    pub fn map<U: Send + 'static>(
        self,
        mut convert: impl FnMut(T) -> U + Send + 'static,
    ) -> Streaming<U> {
        Streaming::new(self.0.map(move |item| item.map(&mut convert)))
    }

    /// Returns the item of a stream that must have exactly one.
    #[doc(hidden)]
    pub async fn single(mut self) -> Result<T, RpcError> {
        match (self.message().await?, self.message().await?) {
            (Some(item), None) => Ok(item),
            _ => Err(stream_failure(
                ErrorKind::Codec,
                "expected exactly one message".into(),
            )),
        }
    }
}

/// Creates the error of a stream that does not know its method.
pub(super) fn stream_failure(kind: ErrorKind, message: String) -> RpcError {
    RpcError::Failed {
        kind,
        service: "triple".to_owned(),
        method: "stream".to_owned(),
        addr: None,
        message,
    }
}

impl RpcError {
    /// Creates an error that ends a stream. The peer receives the gRPC status `UNKNOWN` with
    /// `message`.
    pub fn in_stream(message: impl fmt::Display) -> Self {
        Self::Thrown(Box::new(Throwable::new(
            "java.lang.RuntimeException",
            message.to_string(),
        )))
    }
}

impl<T> Stream for Streaming<T> {
    type Item = Result<T, RpcError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<T> fmt::Debug for Streaming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Streaming")
    }
}

/// The sending side of [`Streaming::channel`].
#[derive(Debug)]
pub struct StreamSender<T>(mpsc::Sender<Result<T, RpcError>>);

/// The stream has been dropped, because its call has finished, failed or been cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream is closed")]
pub struct StreamClosed;

impl<T> StreamSender<T> {
    /// Sends an item. Waits while the peer does not read.
    ///
    /// # Errors
    ///
    /// Fails if the stream has been dropped.
    pub async fn send(&self, item: T) -> Result<(), StreamClosed> {
        self.0.send(Ok(item)).await.map_err(|_| StreamClosed)
    }

    /// Ends the stream with an error.
    pub async fn fail(self, message: impl fmt::Display) {
        self.fail_with(RpcError::in_stream(message)).await;
    }

    /// Ends the stream with a gRPC status, or with another error.
    pub async fn fail_with(self, error: impl Into<RpcError>) {
        // A closed stream has no reader for the error.
        let _ = self.0.send(Err(error.into())).await;
    }

    /// Waits until the stream has been dropped.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

impl<T> Clone for StreamSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

//! Interruption of all connections to a server, including those that wait for a response.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::packets::Duplex;

/// The cause that the users of an interrupted connection see.
pub(crate) const INTERRUPTED: &str = "the server has stopped responding or has been replaced";

/// The circuit breaker of one data source.
#[derive(Debug, Default)]
pub(crate) struct CircuitBreaker {
    is_open: AtomicBool,
    connections: Mutex<Vec<Weak<Interruption>>>,
}

/// The signal that interrupts one connection.
#[derive(Debug, Default)]
pub(super) struct Interruption {
    is_requested: AtomicBool,
    waker: AtomicWaker,
}

impl Interruption {
    pub(super) fn is_requested(&self) -> bool {
        self.is_requested.load(SeqCst)
    }
}

impl CircuitBreaker {
    /// Returns whether new connections must fail immediately.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(SeqCst)
    }

    /// Interrupts all connections, and rejects new ones until [`Self::close`] is called.
    pub(crate) fn open(&self) {
        self.is_open.store(true, SeqCst);
        self.interrupt_all();
    }

    pub(crate) fn close(&self) {
        self.is_open.store(false, SeqCst);
    }

    /// Makes the current and all later reads and writes of the existing connections fail.
    pub(crate) fn interrupt_all(&self) {
        let mut connections = self.connections.lock();
        for interruption in connections.drain(..).filter_map(|weak| weak.upgrade()) {
            interruption.is_requested.store(true, SeqCst);
            interruption.waker.wake();
        }
    }

    pub(super) fn register(&self) -> Arc<Interruption> {
        let interruption = Arc::default();
        let mut connections = self.connections.lock();
        connections.retain(|weak| weak.strong_count() > 0);
        connections.push(Arc::downgrade(&interruption));
        interruption
    }
}

/// A stream that fails once its interruption has been requested.
pub(super) struct InterruptibleStream {
    pub(super) stream: Box<dyn Duplex>,
    pub(super) interruption: Arc<Interruption>,
}

impl InterruptibleStream {
    fn stream_unless_interrupted(
        &mut self,
        context: &Context<'_>,
    ) -> io::Result<Pin<&mut Box<dyn Duplex>>> {
        self.interruption.waker.register(context.waker());
        if self.interruption.is_requested() {
            return Err(io::Error::other(INTERRUPTED));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for InterruptibleStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream_unless_interrupted(context)?
            .poll_read(context, buffer)
    }
}

impl AsyncWrite for InterruptibleStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream_unless_interrupted(context)?
            .poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_interrupted(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_interrupted(context)?
            .poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn a_waiting_read_fails_and_later_connections_are_unaffected() {
        let breaker = CircuitBreaker::default();
        let (stream, _silent_server) = duplex(16);
        let mut stream = InterruptibleStream {
            stream: Box::new(stream),
            interruption: breaker.register(),
        };
        let read = tokio::spawn(async move { stream.read_u8().await });
        tokio::task::yield_now().await;

        breaker.interrupt_all();

        assert_eq!(read.await.unwrap().unwrap_err().to_string(), INTERRUPTED);
        assert!(!breaker.register().is_requested());
    }
}

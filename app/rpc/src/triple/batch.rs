//! Combines the writes of an HTTP/2 connection. The `h2` crate flushes after each data frame of more
//! than 256 bytes, which costs a system call for each response.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size at which a batch is sent without waiting for [`BatchedSocket::poll_send`].
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A socket that ignores flushes. Its owner keeps a clone, and calls [`Self::poll_send`] after each
/// poll of the connection.
pub(super) struct BatchedSocket<S>(Rc<RefCell<(S, BytesMut)>>);

impl<S> Clone for BatchedSocket<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> BatchedSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        Self(Rc::new(RefCell::new((socket, BytesMut::new()))))
    }

    /// Sends and flushes everything that has been written.
    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (socket, batch) = &mut *self.0.borrow_mut();
        while !batch.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => batch.advance(written),
            }
        }
        // An idle connection keeps no buffer.
        *batch = BytesMut::new();
        Pin::new(socket).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BatchedSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().0).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BatchedSocket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.0.borrow().1.len() >= BATCH_BYTES_MAX {
            ready!(self.poll_send(cx))?;
        }
        let bytes = buf.len().min(BATCH_BYTES_MAX);
        self.0.borrow_mut().1.extend_from_slice(&buf[..bytes]);
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.0.borrow_mut().0).poll_shutdown(cx)
    }
}

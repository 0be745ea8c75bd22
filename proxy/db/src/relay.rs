//! Byte relay between a client and a database. Idle connections hold no buffer.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Poll, ready};

use diwan_wire_mysql::ScanResult;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::relay_idle::RelayTraffic;

const BUFFER_BYTES: usize = 64 << 10;
/// Maximum payload of one TLS record, in bytes.
const TLS_BUFFER_BYTES: usize = 16 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

enum RelayStep {
    End,
    /// Bytes that could not be written immediately.
    Unwritten(Vec<u8>),
    /// Bytes that could not be written immediately, and the start of a command that must not be
    /// relayed.
    Stop(Vec<u8>, Vec<u8>),
}

/// Reason why relaying stopped.
pub(crate) enum RelayOutcome {
    EndOfStream,
    /// The client sent `COM_CHANGE_USER`. Holds the bytes of the command read so far.
    ChangeOfUser(Vec<u8>),
}

/// Returns a passage that relays all of `bytes`.
pub(crate) fn forward_all(bytes: &[u8]) -> ScanResult {
    ScanResult {
        bytes: bytes.len(),
        changes_user: false,
    }
}

/// Relays data until the end of the stream or a change of user. `inspect` determines how much of
/// each read is forwarded.
pub(crate) async fn relay_plain(
    from: &mut OwnedReadHalf,
    to: &mut OwnedWriteHalf,
    mut inspect: impl FnMut(&[u8]) -> ScanResult,
    traffic: &RelayTraffic,
) -> io::Result<RelayOutcome> {
    // Bytes held back from the previous read: at most a packet header.
    let mut held_back = Vec::new();
    loop {
        // The buffer is shared by the thread's connections, so it is used only within one poll.
        // Bytes that cannot be written immediately are copied out of it.
        let step = poll_fn(|context| {
            BUFFER.with_borrow_mut(|buffer| {
                buffer[..held_back.len()].copy_from_slice(&held_back);
                // Unlike `try_read`, `poll_read` treats a short read as a drained socket, which
                // saves a system call.
                let mut read_buf = ReadBuf::new(&mut buffer[held_back.len()..]);
                ready!(Pin::new(&mut *from).poll_read(context, &mut read_buf))?;
                let read_bytes = read_buf.filled().len();
                if read_bytes == 0 {
                    return Poll::Ready(Ok(RelayStep::End));
                }

                let bytes = &buffer[..held_back.len() + read_bytes];
                let scan = inspect(bytes);
                let (forwarded, remainder) = bytes.split_at(scan.bytes);
                let unwritten = forwarded[write_now(to, forwarded)?..].to_vec();
                if scan.changes_user {
                    return Poll::Ready(Ok(RelayStep::Stop(unwritten, remainder.to_vec())));
                }

                held_back.clear();
                held_back.extend_from_slice(remainder);
                Poll::Ready(io::Result::Ok(RelayStep::Unwritten(unwritten)))
            })
        });

        match step.await? {
            RelayStep::End => return Ok(RelayOutcome::EndOfStream),
            RelayStep::Unwritten(unwritten) if unwritten.is_empty() => {}
            RelayStep::Unwritten(unwritten) => {
                let _writing = traffic.begin_write();
                to.write_all(&unwritten).await?;
            }
            RelayStep::Stop(unwritten, command_start) => {
                to.write_all(&unwritten).await?;
                return Ok(RelayOutcome::ChangeOfUser(command_start));
            }
        }
    }
}

/// Writes as much as the socket accepts without blocking and returns the number of bytes written.
fn write_now(to: &OwnedWriteHalf, bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return Ok(0);
    }
    match to.try_write(bytes) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        written => written,
    }
}

/// Relays data like `relay_plain` when one side uses TLS, with a buffer per connection.
pub(crate) async fn relay_tls(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    mut inspect: impl FnMut(&[u8]) -> ScanResult,
    traffic: &RelayTraffic,
) -> io::Result<RelayOutcome> {
    let mut buffer = vec![0; TLS_BUFFER_BYTES];
    let mut held_back = 0;
    loop {
        let count = from.read(&mut buffer[held_back..]).await?;
        if count == 0 {
            return Ok(RelayOutcome::EndOfStream);
        }

        let filled = held_back + count;
        let passage = inspect(&buffer[..filled]);
        let writing = traffic.begin_write();
        to.write_all(&buffer[..passage.bytes]).await?;
        to.flush().await?;
        drop(writing);

        if passage.changes_user {
            return Ok(RelayOutcome::ChangeOfUser(
                buffer[passage.bytes..filled].to_vec(),
            ));
        }
        buffer.copy_within(passage.bytes..filled, 0);
        held_back = filled - passage.bytes;
    }
}

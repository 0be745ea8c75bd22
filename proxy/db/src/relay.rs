//! Byte relay between a client and a database. Idle connections hold no buffer.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Poll, ready};

use diwan_mysql::Passage;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::quiet::Traffic;

const BUFFER_BYTES: usize = 64 << 10;
/// Maximum payload of one TLS record, in bytes.
const TLS_BUFFER_BYTES: usize = 16 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

enum Step {
    End,
    /// Bytes that could not be written immediately.
    Rest(Vec<u8>),
    /// Bytes that could not be written immediately, and the start of a command that must not be
    /// relayed.
    Stop(Vec<u8>, Vec<u8>),
}

/// Reason why relaying stopped.
pub(crate) enum Passed {
    All,
    /// The client sent `COM_CHANGE_USER`. Holds the bytes of the command read so far.
    ChangeOfUser(Vec<u8>),
}

/// Returns a passage that relays all of `bytes`.
pub(crate) fn all(bytes: &[u8]) -> Passage {
    Passage {
        bytes: bytes.len(),
        changes_user: false,
    }
}

/// Relays data until the end of the stream or a change of user. `look` determines how much of each
/// read is forwarded.
pub(crate) async fn pump(
    from: &mut OwnedReadHalf,
    to: &mut OwnedWriteHalf,
    mut look: impl FnMut(&[u8]) -> Passage,
    traffic: &Traffic,
) -> io::Result<Passed> {
    // Bytes held back from the previous read: at most a packet header.
    let mut kept = Vec::new();
    loop {
        let step = poll_fn(|context| {
            BUFFER.with_borrow_mut(|buffer| {
                buffer[..kept.len()].copy_from_slice(&kept);
                // Unlike `try_read`, `poll_read` treats a short read as a drained socket, which
                // saves a system call.
                let mut room = ReadBuf::new(&mut buffer[kept.len()..]);
                ready!(Pin::new(&mut *from).poll_read(context, &mut room))?;
                let count = room.filled().len();
                if count == 0 {
                    return Poll::Ready(Ok(Step::End));
                }
                let bytes = &buffer[..kept.len() + count];
                let passage = look(bytes);
                let (now, later) = bytes.split_at(passage.bytes);
                let rest = now[write_now(to, now)?..].to_vec();
                if passage.changes_user {
                    return Poll::Ready(Ok(Step::Stop(rest, later.to_vec())));
                }
                kept.clear();
                kept.extend_from_slice(later);
                Poll::Ready(io::Result::Ok(Step::Rest(rest)))
            })
        });
        match step.await? {
            Step::End => return Ok(Passed::All),
            Step::Rest(rest) if rest.is_empty() => {}
            Step::Rest(rest) => {
                let _writing = traffic.writing();
                to.write_all(&rest).await?;
            }
            Step::Stop(rest, begun) => {
                to.write_all(&rest).await?;
                return Ok(Passed::ChangeOfUser(begun));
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

/// Relays data like `pump` when one side uses TLS, with a buffer per connection.
pub(crate) async fn pump_tls(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    mut look: impl FnMut(&[u8]) -> Passage,
    traffic: &Traffic,
) -> io::Result<Passed> {
    let mut buffer = vec![0; TLS_BUFFER_BYTES];
    let mut kept = 0;
    loop {
        let count = from.read(&mut buffer[kept..]).await?;
        if count == 0 {
            return Ok(Passed::All);
        }
        let come = kept + count;
        let passage = look(&buffer[..come]);
        let writing = traffic.writing();
        to.write_all(&buffer[..passage.bytes]).await?;
        to.flush().await?;
        drop(writing);
        if passage.changes_user {
            return Ok(Passed::ChangeOfUser(buffer[passage.bytes..come].to_vec()));
        }
        buffer.copy_within(passage.bytes..come, 0);
        kept = come - passage.bytes;
    }
}

//! Detection of a safe point to close a relayed connection: between commands and outside a
//! transaction.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_mysql::{Command, Done, Status, write_packet};
use tokio::io::{
    self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, copy_buf,
};
use tokio::sync::watch;
use tokio::time::sleep;

/// Idle time after which a response is assumed to be complete. If it is not, the rest still reaches
/// the client.
const SILENCE: Duration = Duration::from_millis(100);
const HEAD_BYTES: usize = 4;
/// Maximum size of the OK packet for a ping, which carries no message, in bytes.
const OK_BYTES_MAX: usize = 32;

/// Traffic state of a relayed connection, used to detect that it is idle.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Number of reads from either side.
    turns: AtomicU64,
    /// Whether the most recent data came from the database.
    is_answered: AtomicBool,
    /// Number of directions with data that has been read but not yet written.
    writing: AtomicUsize,
    /// Number of bytes left in the database's current packet. `head` holds a partially received
    /// header.
    left: AtomicUsize,
    head: AtomicUsize,
}

impl Traffic {
    pub(crate) fn client_speaks(&self) {
        self.turns.fetch_add(1, Relaxed);
        self.is_answered.store(false, Relaxed);
    }

    /// Tracks packet boundaries in data received from the database.
    pub(crate) fn server_speaks(&self, mut bytes: &[u8]) {
        let (mut left, mut head) = (self.left.load(Relaxed), self.head.load(Relaxed));
        loop {
            let taken = left.min(bytes.len());
            left -= taken;
            bytes = &bytes[taken..];
            let Some((byte, rest)) = bytes.split_first() else {
                break;
            };
            // A header is a 3-byte little-endian length and a sequence number. The upper bits of
            // `head` count the header bytes received.
            let (count, length) = (head >> 24, head & 0xff_ffff);
            bytes = rest;
            (head, left) = match count {
                3 => (0, length),
                _ => (
                    (count + 1) << 24 | length | usize::from(*byte) << (8 * count),
                    0,
                ),
            };
        }
        self.left.store(left, Relaxed);
        self.head.store(head, Relaxed);
        self.turns.fetch_add(1, Relaxed);
        self.is_answered.store(true, Relaxed);
    }

    /// Returns a guard that marks a pending write. The connection is not idle while the guard
    /// exists.
    pub(crate) fn writing(&self) -> Writing<'_> {
        self.writing.fetch_add(1, Relaxed);
        Writing(&self.writing)
    }

    fn is_quiet(&self) -> bool {
        self.is_answered.load(Relaxed)
            && self.writing.load(Relaxed) == 0
            && (self.left.load(Relaxed), self.head.load(Relaxed)) == (0, 0)
    }

    /// Waits until the proxy is shutting down and this connection is idle.
    pub(crate) async fn over(&self, ending: &mut watch::Receiver<bool>) {
        if ending.wait_for(|is_ending| *is_ending).await.is_err() {
            // The sender was dropped, so shutdown can no longer be signalled.
            std::future::pending::<()>().await;
        }
        loop {
            let turns = self.turns.load(Relaxed);
            sleep(SILENCE).await;
            if self.turns.load(Relaxed) == turns && self.is_quiet() {
                return;
            }
        }
    }
}

/// See [`Traffic::writing`].
pub(crate) struct Writing<'t>(&'t AtomicUsize);

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Pings an idle database to find out whether a transaction is open. Any remainder of an earlier
/// response is forwarded to the client.
pub(crate) async fn has_transaction(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: &mut (impl AsyncWrite + Unpin),
) -> io::Result<bool> {
    let mut ping = Vec::new();
    write_packet(&mut ping, 0, &[Command::PING]);
    server.write_all(&ping).await?;
    server.flush().await?;
    loop {
        let mut head = [0; HEAD_BYTES];
        server.read_exact(&mut head).await?;
        let length = u32::from_le_bytes([head[0], head[1], head[2], 0]) as usize;
        let mut payload = vec![0; length.min(OK_BYTES_MAX)];
        server.read_exact(&mut payload).await?;
        // The first packet of a response has sequence number 1.
        if head[3] == 1
            && length <= OK_BYTES_MAX
            && payload.first() == Some(&0)
            && let Ok(done) = Done::read(&payload)
        {
            return Ok(done.status & Status::IN_TRANSACTION != 0);
        }
        client.write_all(&head).await?;
        client.write_all(&payload).await?;
        let rest = (length - payload.len()) as u64;
        copy_buf(&mut BufReader::new((&mut *server).take(rest)), client).await?;
        client.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_followed_however_they_come() {
        let mut bytes = Vec::new();
        for length in [0, 1, 300, 70_000] {
            write_packet(&mut bytes, 1, &vec![7; length]);
        }
        for step in [1, 3, 4, 5, 1000, bytes.len()] {
            let traffic = Traffic::default();
            let mut ends = 0;
            for piece in bytes.chunks(step) {
                traffic.server_speaks(piece);
                ends += usize::from(traffic.is_quiet());
            }
            assert!(traffic.is_quiet() && ends <= 4, "{step}");
            traffic.server_speaks(&bytes[..6]);
            assert!(!traffic.is_quiet(), "{step}");
        }
    }

    #[test]
    fn one_direction_waits_for_the_other() {
        let traffic = Traffic::default();
        traffic.server_speaks(&[]);
        let to_server = traffic.writing();
        drop(traffic.writing());
        assert!(!traffic.is_quiet());
        drop(to_server);
        assert!(traffic.is_quiet());
    }

    #[tokio::test]
    async fn what_was_still_to_come_reaches_the_client() {
        let (mut here, mut there) = io::duplex(1 << 20);
        let mut rest = Vec::new();
        for (number, length) in [(7, 5), (8, 100_000), (9, 9)] {
            write_packet(&mut rest, number, &vec![1; length]);
        }
        there.write_all(&rest).await.unwrap();
        let ok = [0, 0, 0, 3, 0, 0, 0];
        let mut answer = Vec::new();
        write_packet(&mut answer, 1, &ok);
        there.write_all(&answer).await.unwrap();
        let mut client = Vec::new();
        assert!(has_transaction(&mut here, &mut client).await.unwrap());
        assert_eq!(client, rest);
    }
}

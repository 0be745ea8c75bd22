//! Detection of a safe point to close a relayed connection: between commands and outside a
//! transaction.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_wire_mysql::{Command, OkPacket, ServerStatus, write_packet};
use tokio::io::{
    self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, copy_buf,
};
use tokio::sync::watch;
use tokio::time::sleep;

/// Idle time after which a response is assumed to be complete. If it is not, the rest still reaches
/// the client.
const IDLE_PERIOD: Duration = Duration::from_millis(100);
const HEAD_BYTES: usize = 4;
/// Maximum size of the OK packet for a ping, which carries no message, in bytes.
const OK_BYTES_MAX: usize = 32;

/// Traffic state of a relayed connection, used to detect that it is idle.
#[derive(Debug, Default)]
pub(crate) struct RelayTraffic {
    /// Number of reads from either side.
    read_count: AtomicU64,
    /// Whether the most recent data came from the database.
    has_response: AtomicBool,
    /// Number of directions with data that has been read but not yet written.
    writing: AtomicUsize,
    /// Number of bytes left in the database's current packet. `head` holds a partially received
    /// header.
    packet_bytes_left: AtomicUsize,
    head: AtomicUsize,
}

impl RelayTraffic {
    pub(crate) fn record_client_data(&self) {
        self.read_count.fetch_add(1, Relaxed);
        self.has_response.store(false, Relaxed);
    }

    /// Tracks packet boundaries in data received from the database.
    pub(crate) fn record_server_data(&self, mut bytes: &[u8]) {
        let mut packet_bytes_left = self.packet_bytes_left.load(Relaxed);
        let mut head = self.head.load(Relaxed);
        loop {
            let consumed = packet_bytes_left.min(bytes.len());
            packet_bytes_left -= consumed;
            bytes = &bytes[consumed..];
            let Some((byte, rest)) = bytes.split_first() else {
                break;
            };

            // A header is a 3-byte little-endian length and a sequence number. The upper bits of
            // `head` count the header bytes received.
            let count = head >> 24;
            let length = head & 0xff_ffff;
            bytes = rest;
            (head, packet_bytes_left) = match count {
                3 => (0, length),
                _ => (
                    (count + 1) << 24 | length | usize::from(*byte) << (8 * count),
                    0,
                ),
            };
        }

        self.packet_bytes_left.store(packet_bytes_left, Relaxed);
        self.head.store(head, Relaxed);
        self.read_count.fetch_add(1, Relaxed);
        self.has_response.store(true, Relaxed);
    }

    /// Returns a guard that marks a pending write. The connection is not idle while the guard
    /// exists.
    pub(crate) fn begin_write(&self) -> WriteGuard<'_> {
        self.writing.fetch_add(1, Relaxed);
        WriteGuard(&self.writing)
    }

    fn is_idle(&self) -> bool {
        self.has_response.load(Relaxed)
            && self.writing.load(Relaxed) == 0
            && (
                self.packet_bytes_left.load(Relaxed),
                self.head.load(Relaxed),
            ) == (0, 0)
    }

    /// Waits until the proxy is shutting down and this connection is idle.
    pub(crate) async fn wait_for_idle_shutdown(&self, shutdown: &mut watch::Receiver<bool>) {
        if shutdown
            .wait_for(|is_shutting_down| *is_shutting_down)
            .await
            .is_err()
        {
            // The sender was dropped, so shutdown can no longer be signalled.
            std::future::pending::<()>().await;
        }
        loop {
            let read_count = self.read_count.load(Relaxed);
            sleep(IDLE_PERIOD).await;
            if self.read_count.load(Relaxed) == read_count && self.is_idle() {
                return;
            }
        }
    }
}

/// See [`RelayTraffic::begin_write`].
pub(crate) struct WriteGuard<'t>(&'t AtomicUsize);

impl Drop for WriteGuard<'_> {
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
            && let Ok(done) = OkPacket::read(&payload)
        {
            return Ok(done.status & ServerStatus::IN_TRANSACTION != 0);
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
    fn packet_boundaries_are_tracked_for_any_chunk_size() {
        let mut bytes = Vec::new();
        for length in [0, 1, 300, 70_000] {
            write_packet(&mut bytes, 1, &vec![7; length]);
        }

        for step in [1, 3, 4, 5, 1000, bytes.len()] {
            let traffic = RelayTraffic::default();
            let mut ends = 0;
            for chunk in bytes.chunks(step) {
                traffic.record_server_data(chunk);
                ends += usize::from(traffic.is_idle());
            }
            assert!(traffic.is_idle() && ends <= 4, "{step}");
            traffic.record_server_data(&bytes[..6]);
            assert!(!traffic.is_idle(), "{step}");
        }
    }

    #[test]
    fn pending_write_keeps_the_connection_from_being_idle() {
        let traffic = RelayTraffic::default();
        traffic.record_server_data(&[]);
        let to_server = traffic.begin_write();
        drop(traffic.begin_write());
        assert!(!traffic.is_idle());
        drop(to_server);
        assert!(traffic.is_idle());
    }

    #[tokio::test]
    async fn rest_of_an_earlier_response_is_forwarded_to_the_client() {
        let (mut proxy_end, mut server_end) = io::duplex(1 << 20);
        let mut rest = Vec::new();
        for (number, length) in [(7, 5), (8, 100_000), (9, 9)] {
            write_packet(&mut rest, number, &vec![1; length]);
        }
        server_end.write_all(&rest).await.unwrap();

        let ok = [0, 0, 0, 3, 0, 0, 0];
        let mut response = Vec::new();
        write_packet(&mut response, 1, &ok);
        server_end.write_all(&response).await.unwrap();

        let mut client = Vec::new();
        assert!(has_transaction(&mut proxy_end, &mut client).await.unwrap());
        assert_eq!(client, rest);
    }
}

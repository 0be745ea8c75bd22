use std::io;
use std::net::SocketAddr;

use diwan_wire_zookeeper::{DecodeError, next_packet};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Maximum packet size, enough for a list of about 100,000 instances.
const PACKET_BYTES_MAX: usize = 64 << 20;
/// Buffer space reserved for each read.
const READ_BYTES: usize = 16 << 10;

/// A ZooKeeper connection with its read and write buffers.
pub(crate) struct Connection {
    pub(crate) addr: SocketAddr,
    stream: TcpStream,
    received: Vec<u8>,
    /// Write buffer. It stays small because the number of requests in flight is limited.
    unsent: Vec<u8>,
}

impl Connection {
    pub(crate) fn new(addr: SocketAddr, stream: TcpStream) -> Self {
        Self {
            addr,
            stream,
            received: Vec::new(),
            unsent: Vec::new(),
        }
    }

    /// Returns the write buffer, to which outgoing packets are appended.
    pub(crate) fn write_buffer(&mut self) -> &mut Vec<u8> {
        &mut self.unsent
    }

    /// Writes pending data and waits until some data has been read. Cancel safe.
    pub(crate) async fn flush_and_read(&mut self) -> io::Result<()> {
        loop {
            let interest = if self.unsent.is_empty() {
                Interest::READABLE
            } else {
                Interest::READABLE | Interest::WRITABLE
            };
            let ready = self.stream.ready(interest).await?;

            if ready.is_writable() && !self.unsent.is_empty() {
                match self.stream.try_write(&self.unsent) {
                    Ok(written) => drop(self.unsent.drain(..written)),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }

            if ready.is_readable() {
                self.received.reserve(READ_BYTES);
                match self.stream.try_read_buf(&mut self.received) {
                    Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Ok(_) => return Ok(()),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }

    /// Passes each complete received packet to `handle` and removes it from the buffer.
    pub(crate) fn drain_packets<E: From<DecodeError>>(
        &mut self,
        mut handle: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut offset = 0;
        while let Some((packet, size)) = next_packet(&self.received[offset..], PACKET_BYTES_MAX)? {
            handle(packet)?;
            offset += size;
        }

        self.received.drain(..offset);
        if self.received.is_empty() {
            // An idle connection holds no buffer.
            self.received = Vec::new();
        }
        Ok(())
    }
}

//! Hot upgrade: a new process replaces a running one. It first receives the listening sockets and,
//! once it serves them, every open connection with its buffered input.
//!
//! - An RPC connection moves immediately. The old process sends its pending responses to the new
//!   one, which writes them.
//! - An HTTP/1 connection moves between two requests.
//! - A TCP proxy connection moves together with its upstream connection.
//!
//! Data that a caller sends during the move waits in the kernel, so no request is lost. If a host
//! has not responded when the old process must exit, its connection also moves, with the IDs of its
//! pending requests.
//!
//! The processes communicate over `diwan-mesh.sock` in the configuration's `uds_dir`. The name
//! differs from MOSN's sockets, because the protocols are incompatible.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_net::{Address, Listening, Released};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use crate::rpc::{self, DueAnswers};

/// Time within which the new process must start serving the sockets. Otherwise the old process
/// continues.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a handover message, in bytes: slightly more than the maximum frame size.
const BYTES_MAX: usize = 65 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A listening socket, with its address as the payload.
    Listener = 1,
    /// All listeners have been sent.
    Complete = 2,
    /// The new process is serving the listeners.
    Ready = 3,
    /// An open connection, with its upstream connection if it has one: [`Moved`].
    Connection = 4,
    /// All connections have been sent.
    Done = 5,
    /// The new process acknowledges the most recent connection.
    Taken = 6,
    /// A response to write to a moved connection, prefixed with the connection's handover ID.
    Answer = 7,
    /// No more responses follow for the connection with this handover ID.
    Answered = 8,
    /// An upstream connection with pending responses: [`DueAnswers`].
    Host = 9,
}

const KINDS: [Kind; 9] = [
    Kind::Listener,
    Kind::Complete,
    Kind::Ready,
    Kind::Connection,
    Kind::Done,
    Kind::Taken,
    Kind::Answer,
    Kind::Answered,
    Kind::Host,
];

/// An item that is handed over once the new process is serving.
#[derive(Debug)]
pub(crate) enum Moving {
    Connection(Moved),
    Answer(u64, Vec<u8>),
    Answered(u64),
    Answers(DueAnswers),
}

/// An open connection that is being handed over.
#[derive(Debug)]
pub(crate) struct Moved {
    /// Address of the connection's listener.
    pub(crate) address: Address,
    /// Handover ID under which pending responses follow, or 0 if there are none.
    pub(crate) number: u64,
    pub(crate) connection: Released,
}

/// The socket to the other process of a hot upgrade.
#[derive(Debug)]
pub(crate) struct Channel(UnixStream);

struct Message {
    kind: Kind,
    payload: Vec<u8>,
    fds: Vec<OwnedFd>,
}

fn path(folder: &str) -> PathBuf {
    Path::new(folder).join("diwan-mesh.sock")
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

/// Requests the listening sockets from the running process. Returns `None` if no process is
/// running.
pub(crate) fn inherit(folder: &str) -> io::Result<Option<(Channel, BTreeMap<Address, Listening>)>> {
    let stream = match UnixStream::connect(path(folder)) {
        Ok(stream) => stream,
        Err(error) => {
            use io::ErrorKind::{ConnectionRefused, NotFound};
            // A socket without a listener was left behind by a killed process.
            return match error.kind() {
                ConnectionRefused | NotFound => Ok(None),
                _ => Err(error),
            };
        }
    };
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let mut channel = Channel(stream);
    let mut sockets = BTreeMap::new();
    loop {
        let mut message = channel.receive()?;
        match (message.kind, message.fds.pop()) {
            (Kind::Complete, _) => return Ok(Some((channel, sockets))),
            (Kind::Listener, Some(fd)) => {
                let address = address_of(&message.payload)?;
                let socket = Listening::inherited(fd, &address);
                sockets.insert(address, socket);
            }
            _ => return Err(malformed("hot upgrade: expected a listening socket")),
        }
    }
}

fn address_of(text: &[u8]) -> io::Result<Address> {
    let text = std::str::from_utf8(text).ok();
    let address = text.and_then(Address::parse);
    address.ok_or_else(|| malformed("hot upgrade: invalid listener address"))
}

/// Splits a payload into its handover ID and the remainder.
fn numbered(payload: &[u8]) -> io::Result<(u64, &[u8])> {
    let (number, rest) = payload
        .split_first_chunk()
        .ok_or_else(|| malformed("hot upgrade: message lacks a connection ID"))?;
    Ok((u64::from_be_bytes(*number), rest))
}

/// Binds the socket on which new processes request a handover.
pub(crate) fn offer(folder: &str) -> io::Result<UnixListener> {
    let path = path(folder);
    // The previous owner of the socket has handed over or exited.
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    // Restrict access, because any process that connects receives all connections.
    std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

impl Channel {
    pub(crate) fn new(stream: UnixStream) -> Self {
        Self(stream)
    }

    /// Sends the listening sockets to a new process and waits until it serves them.
    pub(crate) fn offer_listeners(
        &mut self,
        sockets: &BTreeMap<Address, Listening>,
    ) -> io::Result<()> {
        self.0.set_read_timeout(Some(START_TIMEOUT))?;
        self.0.set_write_timeout(Some(START_TIMEOUT))?;
        for (address, socket) in sockets {
            self.send(
                Kind::Listener,
                &[address.to_string().as_bytes()],
                &[socket.as_fd()],
            )?;
        }
        self.send(Kind::Complete, &[], &[])?;
        match self.receive()?.kind {
            Kind::Ready => Ok(()),
            _ => Err(malformed(
                "hot upgrade: the new process did not report that it is ready",
            )),
        }
    }

    /// Reports that this process is serving the listeners.
    pub(crate) fn ready(&mut self) -> io::Result<()> {
        self.send(Kind::Ready, &[], &[])
    }

    /// Sends a connection to the new process and waits for its acknowledgement.
    pub(crate) fn send_connection(&mut self, moved: &Moved) -> io::Result<()> {
        let Moved {
            address,
            number,
            connection,
        } = moved;
        let head = format!("{address}\n{number}\n{}\n", connection.unread.len());
        let (mut fds, mut there) = (vec![connection.stream.as_fd()], &[][..]);
        if let Some((other, unread)) = &connection.other {
            fds.push(other.as_fd());
            there = unread;
        }
        let payload = [head.as_bytes(), &connection.unread, there];
        self.send(Kind::Connection, &payload, &fds)?;
        // Until the acknowledgement arrives, this process can still resume the connection if the
        // new one crashes.
        match self.receive()?.kind {
            Kind::Taken => Ok(()),
            _ => Err(malformed(
                "hot upgrade: the new process did not acknowledge a connection",
            )),
        }
    }

    /// Sends a response for a moved connection to the new process. `None` signals that no more
    /// follow.
    pub(crate) fn send_answer(&mut self, number: u64, answer: Option<&[u8]>) -> io::Result<()> {
        let kind = match answer {
            Some(_) => Kind::Answer,
            None => Kind::Answered,
        };
        self.send(
            kind,
            &[&number.to_be_bytes(), answer.unwrap_or_default()],
            &[],
        )
    }

    /// Sends an upstream connection to the new process, which forwards its pending responses.
    pub(crate) fn send_due(&mut self, due: &DueAnswers) -> io::Result<()> {
        let calls = serde_json::to_string(&due.calls)?;
        let head = format!("{}\n{calls}\n", due.codec.name());
        let payload = [head.as_bytes(), &due.connection.unread];
        self.send(Kind::Host, &payload, &[due.connection.stream.as_fd()])
    }

    pub(crate) fn done(&mut self) -> io::Result<()> {
        self.send(Kind::Done, &[], &[])
    }

    /// Acknowledges the most recently received connection.
    pub(crate) fn taken(&mut self) -> io::Result<()> {
        self.send(Kind::Taken, &[], &[])
    }

    /// Receives the next handover item, or `None` when the handover is complete.
    pub(crate) fn receive_moving(&mut self) -> io::Result<Option<Moving>> {
        // Disable the timeout, because an in-flight request may take a long time.
        self.0.set_read_timeout(None)?;
        let Message { kind, payload, fds } = self.receive()?;
        let mut fds = fds.into_iter().map(TcpStream::from);
        match (kind, fds.next()) {
            (Kind::Done, _) => Ok(None),
            (Kind::Answer, _) => {
                let (number, answer) = numbered(&payload)?;
                Ok(Some(Moving::Answer(number, answer.to_vec())))
            }
            (Kind::Answered, _) => Ok(Some(Moving::Answered(numbered(&payload)?.0))),
            (Kind::Host, Some(stream)) => {
                let mut parts = payload.splitn(3, |byte| *byte == b'\n');
                let mut part = || {
                    parts.next().ok_or_else(|| {
                        malformed("hot upgrade: truncated upstream connection message")
                    })
                };
                let codec = std::str::from_utf8(part()?).ok().and_then(rpc::codec);
                Ok(Some(Moving::Answers(DueAnswers {
                    codec: codec.ok_or_else(|| malformed("hot upgrade: unknown RPC protocol"))?,
                    calls: serde_json::from_slice(part()?)?,
                    connection: Released::new(stream, part()?.to_vec()),
                })))
            }
            (Kind::Connection, Some(stream)) => {
                let mut parts = payload.splitn(4, |byte| *byte == b'\n');
                let mut part = || {
                    parts
                        .next()
                        .ok_or_else(|| malformed("hot upgrade: truncated connection message"))
                };
                let address = address_of(part()?)?;
                let number = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<u64>().ok();
                let (number, length) = (number(part()?), number(part()?));
                let bytes = part()?;
                let (Some(number), Some((unread, there))) = (
                    number,
                    length.and_then(|length| bytes.split_at_checked(usize::try_from(length).ok()?)),
                ) else {
                    return Err(malformed(
                        "hot upgrade: invalid ID or length in a connection message",
                    ));
                };
                let connection = Released {
                    other: fds.next().map(|other| (other, there.to_vec())),
                    ..Released::new(stream, unread.to_vec())
                };
                Ok(Some(Moving::Connection(Moved {
                    address,
                    number,
                    connection,
                })))
            }
            _ => Err(malformed(
                "hot upgrade: unexpected message during the connection handover",
            )),
        }
    }

    fn send(&mut self, kind: Kind, payload: &[&[u8]], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let length: usize = payload.iter().map(|part| part.len()).sum();
        let mut head = [kind as u8, 0, 0, 0, 0];
        head[1..].copy_from_slice(&(length as u32).to_be_bytes());
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !fds.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(fds));
        }
        let sent = sendmsg(
            &self.0,
            &[IoSlice::new(&head)],
            &mut control,
            SendFlags::NOSIGNAL,
        )?;
        self.0.write_all(&head[sent..])?;
        for part in payload {
            self.0.write_all(part)?;
        }
        Ok(())
    }

    fn receive(&mut self) -> io::Result<Message> {
        let mut head = [0; 5];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut parts = [IoSliceMut::new(&mut head)];
        let received = recvmsg(&self.0, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
        if received == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut fds = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                fds.extend(received);
            }
        }
        self.0.read_exact(&mut head[received..])?;
        let kind = KINDS.into_iter().find(|kind| *kind as u8 == head[0]);
        let kind = kind.ok_or_else(|| malformed("hot upgrade: unknown message type"))?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if length > BYTES_MAX {
            return Err(malformed("hot upgrade: message is too large"));
        }
        let mut payload = vec![0; length];
        self.0.read_exact(&mut payload)?;
        Ok(Message { kind, payload, fds })
    }
}

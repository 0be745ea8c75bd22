//! A multiplexed connection to a broker or name server. It also receives server-initiated requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use diwan_wire_rocketmq::{Command, Decoded, Form, decode};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::{Access, MqError};

/// Protocol version that RocketMQ 4.9 clients report.
const VERSION: i32 = 409;
const READ_BYTES: usize = 64 << 10;
/// Batch size at which queued frames are flushed. Further frames go into the next write.
const WRITE_BYTES: usize = 256 << 10;

type PendingRequests = Mutex<HashMap<i32, oneshot::Sender<(Command, Bytes)>>>;

/// A request that a server sent to this client.
pub(crate) struct ServerRequest {
    pub(crate) connection: Arc<Connection>,
    pub(crate) command: Command,
    pub(crate) body: Bytes,
}

pub(crate) struct Connection {
    pub(crate) address: String,
    access: Option<Access>,
    frames: mpsc::UnboundedSender<Vec<u8>>,
    pending: PendingRequests,
    next_opaque: AtomicI32,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Connection {
    pub(crate) async fn open(
        address: &str,
        access: Option<Access>,
        wait_max: Duration,
        requests: mpsc::UnboundedSender<ServerRequest>,
    ) -> Result<Arc<Self>, MqError> {
        let no_response = |reason: &dyn ToString| MqError::no_response(address, reason.to_string());

        let connected = timeout(wait_max, TcpStream::connect(address)).await;
        let stream = connected
            .map_err(|_| no_response(&"timed out while connecting"))?
            .map_err(|error| no_response(&error))?;
        stream
            .set_nodelay(true)
            .map_err(|error| no_response(&error))?;

        let (read, write) = stream.into_split();
        let (frames, to_send) = mpsc::unbounded_channel();
        let connection = Arc::new(Self {
            address: address.to_owned(),
            access,
            frames,
            pending: PendingRequests::default(),
            next_opaque: AtomicI32::new(1),
            tasks: Mutex::default(),
        });

        let reader = tokio::spawn(read_frames(Arc::downgrade(&connection), read, requests));
        let writer = tokio::spawn(write_frames(write, to_send));
        connection.tasks.lock().extend([reader, writer]);
        Ok(connection)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.frames.is_closed() || self.tasks.lock().iter().any(JoinHandle::is_finished)
    }

    fn write(&self, mut command: Command, body: &[u8]) -> Result<(), MqError> {
        command.version = VERSION;
        command.form = Form::Binary;
        if let Some(access) = self.access.as_ref().filter(|_| !command.is_response()) {
            command.sign(&access.key, &access.secret, body);
        }
        let mut frame = Vec::new();
        command.write(body, &mut frame);
        let sent = self.frames.send(frame);
        sent.map_err(|_| MqError::no_response(&self.address, "the connection is closed"))
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn request(
        &self,
        mut command: Command,
        body: &[u8],
        wait_max: Duration,
    ) -> Result<(Command, Bytes), MqError> {
        command.opaque = self.next_opaque.fetch_add(1, Relaxed);
        let opaque = command.opaque;
        let (response_sender, response_receiver) = oneshot::channel();
        self.pending.lock().insert(opaque, response_sender);

        self.write(command, body)?;
        let response = timeout(wait_max, response_receiver).await;
        self.pending.lock().remove(&opaque);

        let reason = match response {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(_)) => "the connection was closed".to_owned(),
            Err(_) => format!("timed out after {wait_max:?}"),
        };
        Err(MqError::no_response(&self.address, reason))
    }

    /// Sends a one-way request.
    pub(crate) fn send_oneway(&self, command: Command, body: &[u8]) -> Result<(), MqError> {
        let mut command = command.oneway();
        command.opaque = self.next_opaque.fetch_add(1, Relaxed);
        self.write(command, body)
    }

    /// Responds to a server-initiated request, unless it is one-way.
    pub(crate) fn respond(&self, request: &Command, code: i32, reason: Option<String>) {
        if !request.is_oneway() {
            // If the connection is closed, the server no longer needs the response.
            let _ = self.write(request.answer(code, reason), b"");
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.tasks.lock().iter().for_each(JoinHandle::abort);
    }
}

async fn write_frames(mut stream: OwnedWriteHalf, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) {
    while let Some(mut out) = frames.recv().await {
        while out.len() < WRITE_BYTES
            && let Ok(next) = frames.try_recv()
        {
            out.extend(next);
        }
        if stream.write_all(&out).await.is_err() {
            return;
        }
    }
}

/// Reads frames until the connection closes. Each response goes to the caller that waits for it,
/// and each request of the server goes to `requests`.
async fn read_frames(
    connection: Weak<Connection>,
    mut stream: OwnedReadHalf,
    requests: mpsc::UnboundedSender<ServerRequest>,
) {
    let mut input = BytesMut::new();
    loop {
        input.reserve(READ_BYTES);
        // Reading 0 bytes means that the server has closed the connection.
        if !matches!(stream.read_buf(&mut input).await, Ok(1..)) {
            break;
        }

        loop {
            let (command, body, bytes) = match decode(&input) {
                Ok(Decoded::Whole {
                    command,
                    body,
                    bytes,
                }) => (command, Bytes::copy_from_slice(body), bytes),
                Ok(Decoded::Incomplete { .. }) => break,
                Err(error) => {
                    tracing::warn!(%error, "received a malformed RocketMQ frame; closing the connection");
                    return fail_pending_requests(&connection);
                }
            };

            input.advance(bytes);
            let Some(connection) = connection.upgrade() else {
                return;
            };
            if command.is_response() {
                let waiter = connection.pending.lock().remove(&command.opaque);
                if let Some(waiter) = waiter {
                    // The caller may have timed out already.
                    let _ = waiter.send((command, body));
                }
            } else {
                let _ = requests.send(ServerRequest {
                    connection,
                    command,
                    body,
                });
            }
        }
    }

    fail_pending_requests(&connection);
}

/// Fails all pending requests of a closed connection.
fn fail_pending_requests(connection: &Weak<Connection>) {
    if let Some(connection) = connection.upgrade() {
        connection.pending.lock().clear();
    }
}

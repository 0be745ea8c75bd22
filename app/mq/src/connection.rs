//! A multiplexed connection to a broker or name server. It also receives server-initiated requests.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use diwan_rocketmq::{Command, Decoded, Form, decode};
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

type Waiting = Mutex<HashMap<i32, oneshot::Sender<(Command, Bytes)>>>;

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
    waiting: Waiting,
    next: AtomicI32,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connection {
    pub(crate) async fn open(
        address: &str,
        access: Option<Access>,
        wait_max: Duration,
        requests: mpsc::UnboundedSender<ServerRequest>,
    ) -> Result<Arc<Self>, MqError> {
        let no_answer = |why: &dyn ToString| MqError::no_answer(address, why.to_string());
        let connected = timeout(wait_max, TcpStream::connect(address)).await;
        let stream = connected.map_err(|_| no_answer(&"timed out while connecting"))?;
        let stream = stream.map_err(|error| no_answer(&error))?;
        stream
            .set_nodelay(true)
            .map_err(|error| no_answer(&error))?;
        let (read, write) = stream.into_split();
        let (frames, to_send) = mpsc::unbounded_channel();
        let connection = Arc::new(Self {
            address: address.to_owned(),
            access,
            frames,
            waiting: Waiting::default(),
            next: AtomicI32::new(1),
            tasks: Mutex::default(),
        });
        let reader = tokio::spawn(receive(Arc::downgrade(&connection), read, requests));
        let writer = tokio::spawn(send(write, to_send));
        lock(&connection.tasks).extend([reader, writer]);
        Ok(connection)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.frames.is_closed() || lock(&self.tasks).iter().any(JoinHandle::is_finished)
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
        sent.map_err(|_| MqError::no_answer(&self.address, "the connection is closed"))
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn ask(
        &self,
        mut command: Command,
        body: &[u8],
        wait_max: Duration,
    ) -> Result<(Command, Bytes), MqError> {
        command.opaque = self.next.fetch_add(1, Relaxed);
        let opaque = command.opaque;
        let (tell, told) = oneshot::channel();
        lock(&self.waiting).insert(opaque, tell);
        self.write(command, body)?;
        let answer = timeout(wait_max, told).await;
        lock(&self.waiting).remove(&opaque);
        let why = match answer {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(_)) => "the connection was closed".to_owned(),
            Err(_) => format!("timed out after {wait_max:?}"),
        };
        Err(MqError::no_answer(&self.address, why))
    }

    /// Sends a one-way request.
    pub(crate) fn say(&self, command: Command, body: &[u8]) -> Result<(), MqError> {
        let mut command = command.oneway();
        command.opaque = self.next.fetch_add(1, Relaxed);
        self.write(command, body)
    }

    /// Responds to a server-initiated request, unless it is one-way.
    pub(crate) fn answer(&self, request: &Command, code: i32, why: Option<String>) {
        if !request.is_oneway() {
            // If the connection is closed, the server no longer needs the response.
            let _ = self.write(request.answer(code, why), b"");
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        lock(&self.tasks).iter().for_each(JoinHandle::abort);
    }
}

async fn send(mut stream: OwnedWriteHalf, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) {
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

async fn receive(
    connection: Weak<Connection>,
    mut stream: OwnedReadHalf,
    requests: mpsc::UnboundedSender<ServerRequest>,
) {
    let mut input = BytesMut::new();
    loop {
        input.reserve(READ_BYTES);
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
                    return end(&connection);
                }
            };
            input.advance(bytes);
            let Some(connection) = connection.upgrade() else {
                return;
            };
            if command.is_response() {
                let waits = lock(&connection.waiting).remove(&command.opaque);
                if let Some(waits) = waits {
                    // The caller may have timed out already.
                    let _ = waits.send((command, body));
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
    end(&connection);
}

/// Fails all pending requests of a closed connection.
fn end(connection: &Weak<Connection>) {
    if let Some(connection) = connection.upgrade() {
        lock(&connection.waiting).clear();
    }
}

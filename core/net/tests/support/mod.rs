//! Test support: a Bolt server that can produce every kind of response, and a raw client socket.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "support of tests; each file uses its part"
)]

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::bolt::{Bolt, CallError, Handler, Incoming, Peer, SessionOptions};
use diwan_core_net::{Protocol, Server, ServerOptions};
use diwan_wire_bolt::{Decoded, FrameWriter, Head, Status, decode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub const ANY: &str = "127.0.0.1:0";

/// A handler that performs the action named by the request's class.
pub struct ActionHandler;

impl Handler for ActionHandler {
    /// Executes the action that the request's class names. `echo` returns the content, `later` does
    /// so after that many milliseconds, and `call me back` returns the result of a call to the
    /// client.
    fn request(&self, mut incoming: Incoming<'_>) {
        let content = incoming.frame.content.to_vec();
        let action = String::from_utf8_lossy(incoming.frame.class).into_owned();

        match action.as_str() {
            "echo" => respond_with(&mut incoming, &content),
            "later" => {
                incoming.responder.defer();
                let mut responder = incoming.responder;
                let wait =
                    Duration::from_millis(String::from_utf8_lossy(&content).parse().unwrap());

                tokio::task::spawn_local(async move {
                    tokio::time::sleep(wait).await;
                    responder
                        .send(Status::Success, b"", |frame| {
                            frame.content().extend(content)
                        })
                        .unwrap();
                });
            }
            "call me back" => {
                let peer = incoming.peer();
                let mut responder = incoming.responder;
                responder.defer();

                tokio::task::spawn_local(async move {
                    let callback_result = call_action(&peer, "echo", b"are you there?").await;
                    let text = format!(
                        "{:?}",
                        callback_result.map(|content| String::from_utf8(content).unwrap())
                    );
                    responder
                        .send(Status::Success, b"", |frame| {
                            frame.content().extend(text.bytes())
                        })
                        .unwrap();
                });
            }
            _ => incoming.responder.send_status(Status::NoProcessor),
        }
    }
}

fn respond_with(incoming: &mut Incoming<'_>, content: &[u8]) {
    incoming
        .responder
        .send(Status::Success, b"", |frame| {
            frame.content().extend(content)
        })
        .unwrap();
}

pub fn start_bolt_server(options: ServerOptions, session: SessionOptions) -> Server {
    start_server_with(
        options,
        vec![Bolt::new(Arc::new(|| Rc::new(ActionHandler)), session)],
    )
}

pub fn start_server_with(options: ServerOptions, protocols: Vec<Arc<dyn Protocol>>) -> Server {
    let options = ServerOptions {
        workers: Some(2),
        ..options
    };
    Server::start(ANY.parse().unwrap(), protocols, options).unwrap()
}

pub fn write_request(out: &mut Vec<u8>, id: u32, action: &str, content: &[u8]) {
    let mut writer = FrameWriter::begin(out, Head::request(id, 1, 3000), action.as_bytes());
    writer.content().extend_from_slice(content);
    writer.finish().unwrap();
}

pub async fn call_action(peer: &Peer, action: &str, content: &[u8]) -> Result<Vec<u8>, CallError> {
    call_within(peer, action, content, Duration::from_secs(10)).await
}

pub async fn call_within(
    peer: &Peer,
    action: &str,
    content: &[u8],
    timeout: Duration,
) -> Result<Vec<u8>, CallError> {
    let response = peer
        .call(timeout, |out, id| {
            write_request(out, id, action, content);
            Ok(())
        })
        .await?;
    Ok(response.frame().content.to_vec())
}

/// A raw client that sends arbitrary bytes.
pub struct RawClient {
    stream: TcpStream,
    received: Vec<u8>,
}

impl RawClient {
    pub async fn connect(addr: SocketAddr) -> Self {
        Self {
            stream: TcpStream::connect(addr).await.unwrap(),
            received: Vec::new(),
        }
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        // Ignore errors: the server may have closed already, and tests check what it sent before.
        let _ = self.stream.write_all(bytes).await;
    }

    /// Returns the ID, status and content of the next frame, or `None` when the server closes.
    pub async fn receive(&mut self) -> Option<(u32, u16, Vec<u8>)> {
        loop {
            match decode(&self.received, 1 << 30).unwrap() {
                Decoded::Frame { frame, bytes } => {
                    let diwan_wire_bolt::Kind::Response { status } = frame.head.kind else {
                        panic!("{frame:?}")
                    };
                    let response = (frame.head.id, status, frame.content.to_vec());
                    self.received.drain(..bytes);
                    return Some(response);
                }
                Decoded::Incomplete { .. } => {
                    match self.stream.read_buf(&mut self.received).await {
                        Ok(0) | Err(_) => return None,
                        Ok(_) => {}
                    }
                }
                other => panic!("{other:?}"),
            }
        }
    }

    pub async fn is_alive(&mut self) -> bool {
        let mut out = Vec::new();
        write_request(&mut out, 77, "echo", b"alive");
        self.send(&out).await;
        self.receive().await == Some((77, 0, b"alive".to_vec()))
    }
}

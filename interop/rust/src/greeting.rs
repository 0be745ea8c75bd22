//! A test service for Bolt without SOFARPC. The frame's class name identifies the request type, and
//! the content is one Hessian value.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::time::Duration;

use diwan::Hessian;
use diwan::hessian::{Decode, Decoder, Dialect, Encode, Encoder, Throwable};
use diwan::net::bolt::{CallError, Handler, Incoming, OwnedFrame, Peer, Responder};
use diwan_wire_bolt::{Frame, FrameWriter, Head, Kind, Status};

use crate::BoxError;

/// The request and response type of the Bolt cases.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.diwan.interop.Greeting")]
pub struct Greeting {
    /// A string, which the server reverses or interprets as a command.
    pub text: Option<String>,
    /// A number, which the server increments.
    pub count: i32,
}

const CLASS: &[u8] = b"com.diwan.interop.Greeting";
const EXCEPTION_CLASS: &str = "com.alipay.remoting.rpc.exception.RpcServerException";
const HESSIAN: u8 = 1;
const CALL_BACK_TIMEOUT: Duration = Duration::from_secs(2);

impl Greeting {
    /// Creates a greeting.
    pub fn new(text: &str, count: i32) -> Self {
        let text = Some(text.to_owned());
        Self { text, count }
    }

    /// Decodes the greeting in a frame.
    ///
    /// # Errors
    ///
    /// Fails if the frame is an error response or does not contain a greeting.
    pub fn read(frame: &Frame<'_>) -> Result<Self, BoxError> {
        let mut decoder = Decoder::new(frame.content);
        match frame.head.kind {
            Kind::Response { status } if status != Status::Success.code() => {
                let thrown = Throwable::decode(&mut decoder)?;
                let message = thrown.message.unwrap_or_default();
                Err(format!("status {status}: {message}").into())
            }
            _ => Ok(Self::decode(&mut decoder)?),
        }
    }

    fn write(&self, writer: &mut FrameWriter<'_>) {
        self.encode(&mut Encoder::new(Dialect::Draft, writer.content()));
    }

    fn to_response(&self) -> Self {
        let text = self.text.as_deref().unwrap_or_default();
        Self {
            text: Some(text.chars().rev().collect()),
            count: self.count.wrapping_add(1),
        }
    }
}

/// An extension trait for sending `Greeting` requests on a connection.
pub trait GreetingCalls {
    /// Sends a greeting with the frame header `head` and waits for the response.
    fn greet(
        &self,
        head: Head,
        class: &[u8],
        greeting: &Greeting,
        timeout: Duration,
    ) -> impl Future<Output = Result<Greeting, BoxError>>;
}

impl GreetingCalls for Peer {
    async fn greet(
        &self,
        head: Head,
        class: &[u8],
        greeting: &Greeting,
        timeout: Duration,
    ) -> Result<Greeting, BoxError> {
        let call = self.call(timeout, |out, id| {
            let mut writer = FrameWriter::begin(out, Head { id, ..head }, class);
            greeting.write(&mut writer);
            writer
                .finish()
                .map_err(|error| CallError::Unsendable(error.to_string()))
        });

        let response: OwnedFrame = call.await?;
        Greeting::read(&response.frame())
    }
}

/// Responds to a greeting with the reversed text and the count plus one. Some values of the text
/// are commands, which `Bolt.java` specifies.
pub struct Greeter {
    oneway: Arc<AtomicI32>,
    /// True if this handler runs in a client and serves calls from the server.
    is_client: bool,
}

impl Greeter {
    /// Creates a server handler. The server's workers share the counter of one-way requests.
    pub fn server(oneway: Arc<AtomicI32>) -> Rc<dyn Handler> {
        let is_client = false;
        Rc::new(Self { oneway, is_client })
    }

    /// Creates a client handler.
    pub fn client() -> Rc<dyn Handler> {
        Rc::new(Self {
            oneway: Arc::default(),
            is_client: true,
        })
    }
}

fn send_greeting(responder: &mut Responder, greeting: &Greeting) {
    // A greeting always fits into a frame.
    let _ = responder.send(Status::Success, CLASS, |writer| greeting.write(writer));
}

fn send_exception(responder: &mut Responder, message: &str) {
    let _ = responder.send(
        Status::ServerException,
        EXCEPTION_CLASS.as_bytes(),
        |writer| {
            let thrown = Throwable::new(EXCEPTION_CLASS, message);
            thrown.encode(&mut Encoder::new(Dialect::Draft, writer.content()));
        },
    );
}

impl Handler for Greeter {
    fn request(&self, mut incoming: Incoming<'_>) {
        let class = String::from_utf8_lossy(incoming.frame.class).into_owned();
        let greeting = (class.as_bytes() == CLASS).then(|| Greeting::read(&incoming.frame));
        let peer = incoming.peer();
        let mut responder = incoming.responder;

        let greeting = match greeting {
            None => {
                let message = format!("No user processor found for request: {class}");
                return send_exception(&mut responder, &message);
            }
            Some(Err(error)) => return send_exception(&mut responder, &error.to_string()),
            Some(Ok(greeting)) => greeting,
        };

        let text = greeting.text.as_deref().unwrap_or_default();
        if self.is_client {
            let response = Greeting::new(&format!("client got: {text}"), greeting.count * 2);
            return send_greeting(&mut responder, &response);
        }

        // On a server, the text selects the behaviour that a case wants to test.
        match text {
            "count" => send_greeting(
                &mut responder,
                &Greeting::new("count", self.oneway.load(Relaxed)),
            ),
            "throw" => send_exception(
                &mut responder,
                &format!(
                    "[Server]OriginErrorMsg: java.lang.IllegalStateException: thrown {}",
                    greeting.count
                ),
            ),

            "sleep" => {
                responder.defer();
                tokio::task::spawn_local(async move {
                    let delay_ms = u64::try_from(greeting.count).unwrap_or_default();
                    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                    send_greeting(&mut responder, &greeting.to_response());
                });
            }

            "call me" => {
                responder.defer();
                tokio::task::spawn_local(async move {
                    let request = Greeting::new("from the server", greeting.count);
                    // Use the protocol version of the request, because the client may support no
                    // other.
                    let timeout_ms = CALL_BACK_TIMEOUT.as_millis() as i32;
                    let head = Head {
                        kind: Kind::Request { timeout_ms },
                        ..*responder.head()
                    };
                    match peer.greet(head, CLASS, &request, CALL_BACK_TIMEOUT).await {
                        Ok(response) => send_greeting(&mut responder, &response),
                        Err(error) => send_exception(&mut responder, &error.to_string()),
                    }
                });
            }

            "oneway" => {
                self.oneway.fetch_add(1, Relaxed);
                send_greeting(&mut responder, &greeting.to_response());
            }
            _ => send_greeting(&mut responder, &greeting.to_response()),
        }
    }
}

/// Returns a Bolt v1 request header. Callers modify it for other versions.
pub(crate) fn v1_request_head(timeout: Duration) -> Head {
    Head::request(0, HESSIAN, timeout.as_millis() as i32)
}

pub(crate) const GREETING_CLASS: &[u8] = CLASS;

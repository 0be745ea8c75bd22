//! Encodes registrations and decodes pushes as Bolt frames.

use std::time::Duration;

use diwan_core_net::bolt::{CallError, Client, Handler, Incoming, OwnedFrame};
use diwan_wire_bolt::{FrameWriter, Head, Status};
use diwan_wire_hessian::Dialect;
use diwan_wire_registry::{
    Answer, Codec, DecodeError, Push, RegisterResponse, Request, SyncResult,
};
use tokio::sync::mpsc;

use super::input::Input;
use super::state::Ticket;

/// Timeout of a registration request.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The Hessian dialect of SOFARegistry's client, which every server supports.
const CODEC: Codec = Codec::Hessian(Dialect::Draft);

/// The reason why a registration request has no usable response.
#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error(transparent)]
    Call(CallError),
    #[error("unexpected response type {0}")]
    UnexpectedType(&'static str),
    #[error("{kind:?}: {error}")]
    Undecodable {
        kind: diwan_wire_bolt::Kind,
        error: DecodeError,
    },
}

/// Sends one registration. The response is delivered through `inputs`.
pub(super) fn send_registration(
    client: &Client,
    ticket: Ticket,
    request: Request,
    inputs: mpsc::UnboundedSender<Input>,
) {
    let timeout_ms = i32::try_from(REGISTER_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
    let call = client.peer().call(REGISTER_TIMEOUT, |frame, id| {
        let head = Head::request(id, CODEC.byte(), timeout_ms);
        let class = request.class(CODEC).as_bytes();
        let mut writer = FrameWriter::begin(frame, head, class);
        request.encode(CODEC, writer.content());
        let written = writer.finish();
        written.map_err(|error| CallError::Unsendable(error.to_string()))
    });

    tokio::task::spawn_local(async move {
        let response = call
            .await
            .map_err(RegistrationError::Call)
            .and_then(decode_register_response);
        let _ = inputs.send(Input::Response(
            ticket,
            response.map_err(|error| error.to_string()),
        ));
    });
}

fn decode_register_response(
    owned_frame: OwnedFrame,
) -> Result<RegisterResponse, RegistrationError> {
    let frame = owned_frame.frame();
    match Answer::decode(frame.class, frame.head.codec, frame.content) {
        Ok((Answer::RegisterResponse(response), _)) => Ok(response),
        Ok((other, codec)) => Err(RegistrationError::UnexpectedType(other.class(codec))),
        Err(error) => Err(RegistrationError::Undecodable {
            kind: frame.head.kind,
            error,
        }),
    }
}

/// Handler for the registry's pushes.
pub(super) struct PushHandler {
    /// Number of the connection.
    pub(super) number: u64,
    pub(super) inputs: mpsc::UnboundedSender<Input>,
}

impl Handler for PushHandler {
    /// Responds to a push from the registry, and forwards it to the driver.
    fn request(&self, incoming: Incoming<'_>) {
        let Incoming {
            frame,
            mut responder,
            ..
        } = incoming;

        let input = match Push::decode(frame.class, frame.head.codec, frame.content) {
            Ok((push, codec)) => {
                // Acknowledge regardless of the content, because resending the same push would not
                // help.
                let acknowledgement = Answer::Result(SyncResult {
                    success: true,
                    message: None,
                });
                let class = acknowledgement.class(codec).as_bytes();
                // A frame this small cannot exceed the size limit.
                let _ = responder.send(Status::Success, class, |writer| {
                    acknowledgement.encode(codec, writer.content());
                });

                match push {
                    Push::ReceivedData(push) => Input::Pushed(self.number, push),
                    other => {
                        Input::PushRefused(format!("unexpected push type {}", other.class(codec)))
                    }
                }
            }
            Err(error) => {
                responder.send_status(match error {
                    DecodeError::UnknownClass(_) => Status::NoProcessor,
                    DecodeError::Serializer(_) | DecodeError::Damaged { .. } => {
                        Status::ServerDeserialException
                    }
                });
                Input::PushRefused(error.to_string())
            }
        };

        let _ = self.inputs.send(input);
    }
}

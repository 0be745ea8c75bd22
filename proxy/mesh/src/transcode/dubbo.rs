//! The Dubbo frames of transcoded requests.

use diwan_wire_dubbo::{
    Decoded, Kind, NO_VERSION, RequestHead, ResultKind, Status, jvm_descriptor, read_result,
    write_invocation,
};
use diwan_wire_hessian::{Decoder, Dialect, Encode as _, Encoder, Limits};

use super::java::{CallOutcome, Invocation};
use super::{Transcoded, undecodable_response};
use crate::failure::Failure;
use crate::rpc::DUBBO;

/// Encodes a call as a Dubbo request frame.
pub(super) fn encode_request(call: &Invocation<'_>) -> Transcoded {
    let method = call.method;
    let version = method.version.as_deref().unwrap_or(NO_VERSION);
    let head = RequestHead {
        protocol: "2.0.2".into(),
        path: method.service.as_str().into(),
        version: version.into(),
        method: method.name.as_str().into(),
    };

    let descriptor = jvm_descriptor(call.arguments.iter().map(|(_, class)| class.as_str()));
    let write_arguments = |encoder: &mut Encoder<'_>| {
        encoder.adapt_time_classes();
        call.arguments
            .iter()
            .for_each(|(value, _)| value.encode(encoder))
    };

    let timeout = call.timeout_ms.to_string();
    let standard_attachments = [
        ("path", &*method.service),
        ("interface", &method.service),
        ("version", version),
        ("timeout", &timeout),
    ];
    let forwarded_attachments = call
        .attachments
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    let attachments = forwarded_attachments
        .chain(standard_attachments)
        .chain(method.group.as_deref().map(|group| ("group", group)));

    let mut frame = Vec::new();
    write_invocation(
        &mut frame,
        // A two-way request. It gets its real ID when it is sent.
        (0, true),
        &head,
        &descriptor,
        write_arguments,
        attachments,
    );

    Transcoded::Call {
        codec: DUBBO,
        service: method.service.clone(),
        frame,
        json_arguments: Vec::new(),
    }
}

pub(super) fn decode_response(bytes: &[u8]) -> Result<CallOutcome<'_>, Failure> {
    let Decoded::Frame { frame, .. } =
        diwan_wire_dubbo::decode(bytes, usize::MAX).map_err(undecodable_response)?
    else {
        return Err(undecodable_response("the frame is incomplete"));
    };

    let decoder = |bytes| Decoder::with(bytes, Some(Dialect::Final), Limits::default());
    let returned = match frame.head.kind {
        Kind::Response { status } if status == Status::Ok as u8 => {
            read_result(frame.body, Limits::default(), |_, _| {}).and_then(|result| {
                match result.kind {
                    ResultKind::Exception => {
                        decoder(result.value).get().map(CallOutcome::Exception)
                    }
                    ResultKind::Value => decoder(result.value).get().map(CallOutcome::Value),
                }
            })
        }
        kind => {
            let code = match kind {
                Kind::Response { status: 30 | 31 } => 504,
                Kind::Response { status: 40 } => 400,
                Kind::Response { status: 100 } => 503,
                _ => 502,
            };
            decoder(frame.body)
                .str()
                .map(|message| CallOutcome::Error(code, message.unwrap_or_default().into_owned()))
        }
    };

    returned.map_err(undecodable_response)
}

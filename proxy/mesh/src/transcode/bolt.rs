//! The Bolt frames of transcoded requests.

use diwan_wire_bolt::{Decoded, Frame, FrameWriter, Head, HeaderMap, Kind, write_entry};
use diwan_wire_hessian::{Decoder, Encode as _, Encoder, Limits};
use diwan_wire_sofarpc::{
    CallResult, RequestHead as CallHead, names, read_response, write_request,
};

use super::java::{CallOutcome, Invocation};
use super::{Transcoded, invalid_request, undecodable_response};
use crate::failure::Failure;
use crate::headers::is_valid_field;
use crate::http::{Body, RequestHead, Response};
use crate::rpc::BOLT;

fn decode_frame(bytes: &[u8]) -> Result<Frame<'_>, Failure> {
    match diwan_wire_bolt::decode(bytes, usize::MAX).map_err(undecodable_response)? {
        Decoded::Frame { frame, .. } => Ok(frame),
        _ => Err(undecodable_response("the frame is incomplete")),
    }
}

/// Wraps an HTTP request in a frame, as `http2bolt_simple` does. Header names become lower case.
pub(super) fn encode_raw_request(
    head: &RequestHead,
    body: &[u8],
    timeout_ms: i32,
) -> Result<Transcoded, Failure> {
    let mut frame = Vec::new();
    let mut writer = FrameWriter::begin(
        &mut frame,
        Head::request(0, names::codec::HESSIAN2, timeout_ms),
        b"",
    );

    writer.header(|out| {
        head.headers
            .to_strings()
            .iter()
            .for_each(|(name, value)| write_entry(out, &name.to_ascii_lowercase(), value))
    });
    writer.content().extend_from_slice(body);
    writer.finish().map_err(invalid_request)?;

    Ok(Transcoded::Call {
        codec: BOLT,
        service: head
            .headers
            .text("service")
            .unwrap_or_default()
            .into_owned(),
        frame,
        json_arguments: Vec::new(),
    })
}

pub(super) fn decode_raw_response(bytes: &[u8]) -> Result<Response, Failure> {
    let frame = decode_frame(bytes)?;
    let headers = HeaderMap::new(frame.header).raw().map_while(Result::ok);

    Ok(Response {
        status: if frame.head.kind == (Kind::Response { status: 0 }) {
            200
        } else {
            500
        },
        reason: None,
        headers: headers
            .filter(|(name, value)| is_valid_field(name, value))
            .collect(),
        body: Body::full(frame.content.to_vec()),
    })
}

/// Writes a SOFARPC request.
pub(super) fn encode_request(call: &Invocation<'_>) -> Result<Transcoded, Failure> {
    let service = call.method.service.clone();
    let head = CallHead {
        service: &service,
        method: &call.method.name,
        target_app: None,
        invoke_type: "sync",
        deadline_remain_ms: None,
        entries: &call.attachments,
    };

    let classes = call.arguments.iter().map(|(_, class)| class.as_str());
    let arguments = |encoder: &mut Encoder<'_>| {
        call.arguments
            .iter()
            .for_each(|(value, _)| value.encode(encoder))
    };

    let mut frame = Vec::new();
    write_request(
        &mut frame,
        Head::request(0, names::codec::HESSIAN2, call.timeout_ms),
        &head,
        classes,
        arguments,
        None,
    )
    .map_err(invalid_request)?;

    Ok(Transcoded::Call {
        codec: BOLT,
        service,
        frame,
        json_arguments: Vec::new(),
    })
}

pub(super) fn decode_response(bytes: &[u8]) -> Result<CallOutcome<'_>, Failure> {
    let not_hessian = |_| Err(diwan_wire_sofarpc::Error::Missing("Hessian content"));
    Ok(
        match read_response(
            &decode_frame(bytes)?,
            Limits::default(),
            Decoder::get,
            Decoder::get,
            not_hessian,
        )
        .map_err(undecodable_response)?
        {
            CallResult::Value(value) => CallOutcome::Value(value),
            CallResult::Exception(exception) => CallOutcome::Exception(exception),
            CallResult::Error(message) => CallOutcome::Error(502, message),
            CallResult::Failure { status, message } => {
                let code = match status {
                    4 => 503,
                    7 => 504,
                    // The server could not deserialize the arguments.
                    18 => 400,
                    _ => 502,
                };
                CallOutcome::Error(
                    code,
                    message.unwrap_or_else(|| format!("Bolt status {status}")),
                )
            }
        },
    )
}

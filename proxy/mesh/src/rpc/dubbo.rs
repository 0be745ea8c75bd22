use std::borrow::Cow;
use std::time::Duration;

use diwan_core_net::Recognition;
use diwan_wire_dubbo::{
    AttachmentMap, FRAME_BYTES_MAX_DEFAULT, Frame, Kind, MAGIC, RequestBody, Status, write_error,
    write_event, write_heartbeat, write_readonly,
};

use super::codec::FramingError;
use super::{Codec, Decoded, FrameKind, Head, ReplyTo};
use crate::failure::{Cause, Failure};
use crate::route::HeaderOptions;

/// MOSN's names for the leading fields of a request body.
const LEADING_FIELDS: [&str; 4] = ["service", "version", "method", "dubbo"];

#[derive(Debug)]
pub(super) struct Dubbo;

fn convert_head(head: diwan_wire_dubbo::Head, frame: Option<&Frame<'_>>) -> Head {
    let is_go_away = frame.is_some_and(Frame::is_readonly_event);
    let (kind, status) = match head.kind {
        Kind::Request { two_way: true } => (FrameKind::Request, 0),
        Kind::Request { two_way: false } => (FrameKind::Oneway, 0),
        Kind::Response { status } => (FrameKind::Response, status),
        Kind::Event { .. } if is_go_away => (FrameKind::GoAway, 0),
        Kind::Event { two_way: true } => (FrameKind::Heartbeat, 0),
        Kind::Event { two_way: false } => (FrameKind::Other, 0),
        Kind::EventResponse { status } => (FrameKind::HeartbeatResponse, status),
    };

    Head {
        kind,
        reply_to: ReplyTo {
            id: head.id,
            serialization: head.serialization,
            version: 0,
            switch: 0,
        },
        // Dubbo's timeout is an attachment after the arguments, and the caller enforces it itself.
        timeout: None,
        code: match status {
            20 => 200,
            30 | 31 => 504,
            40 => 400,
            60 => 404,
            100 => 503,
            _ => 500,
        },
    }
}

fn request_body(frame: &[u8]) -> Option<RequestBody<'_>> {
    match diwan_wire_dubbo::decode(frame, usize::MAX) {
        Ok(diwan_wire_dubbo::Decoded::Frame { frame, .. }) => {
            Some(RequestBody::new(frame.head.serialization, frame.body))
        }
        _ => None,
    }
}

fn decode_attachments(frame: &[u8]) -> Option<AttachmentMap<'_>> {
    match diwan_wire_dubbo::decode(frame, usize::MAX) {
        Ok(diwan_wire_dubbo::Decoded::Frame { frame, .. }) => AttachmentMap::from_frame(frame),
        _ => None,
    }
}

fn is_request(frame: &[u8]) -> bool {
    matches!(Dubbo.decode(frame), Ok(Decoded::Frame { head, .. }) if head.kind != FrameKind::Response)
}

impl Codec for Dubbo {
    fn name(&self) -> &'static str {
        "dubbo"
    }

    fn index(&self) -> usize {
        2
    }

    fn recognize(&self, prefix: &[u8]) -> Recognition {
        match (prefix.starts_with(&MAGIC), prefix) {
            (true, _) => Recognition::Yes,
            (false, [byte]) if *byte == MAGIC[0] => Recognition::More,
            _ => Recognition::No,
        }
    }

    fn decode(&self, input: &[u8]) -> Result<Decoded, FramingError> {
        match diwan_wire_dubbo::decode(input, FRAME_BYTES_MAX_DEFAULT) {
            Ok(diwan_wire_dubbo::Decoded::Frame { frame, bytes }) => Ok(Decoded::Frame {
                head: convert_head(frame.head, Some(&frame)),
                bytes,
            }),
            Ok(diwan_wire_dubbo::Decoded::Incomplete { bytes }) => {
                Ok(Decoded::Incomplete { bytes })
            }
            Ok(diwan_wire_dubbo::Decoded::TooLarge(oversized)) => Ok(Decoded::TooLarge {
                head: convert_head(oversized.head, None),
                bytes: oversized.bytes,
            }),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns one of the four leading body fields under MOSN's name for it, or else an attachment.
    fn header<'a>(&self, frame: &'a [u8], name: &str) -> Option<Cow<'a, str>> {
        let body = request_body(frame)?;
        match name {
            "service" => Some(body.head().ok()?.path),
            "version" => Some(body.head().ok()?.version),
            "method" => Some(body.head().ok()?.method),
            "dubbo" => Some(body.head().ok()?.protocol),
            _ => body.attachment(name).ok().flatten(),
        }
    }

    fn headers(&self, frame: &[u8]) -> Vec<(String, String)> {
        let names = [
            "service",
            "version",
            "method",
            "dubbo",
            "interface",
            "group",
        ];
        let pairs = names
            .iter()
            .filter_map(|name| Some((name.to_string(), self.header(frame, name)?.into_owned())));
        pairs.collect()
    }

    /// Returns the leading fields of a request, and the attachments with other names.
    fn editable_headers(&self, frame: &[u8]) -> Vec<(String, String)> {
        let mut headers = if is_request(frame) {
            self.headers(frame)
        } else {
            Vec::new()
        };

        if let Some(attachments) = decode_attachments(frame) {
            headers.retain(|(name, _)| LEADING_FIELDS.contains(&name.as_str()));
            let other_attachments = attachments
                .iter()
                .filter(|(name, _)| !LEADING_FIELDS.contains(name));
            headers
                .extend(other_attachments.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        headers
    }

    /// Replaces the attachments. The leading fields, and attachments with their names, are
    /// read-only.
    fn replace_headers(&self, frame: &[u8], headers: &[(String, String)]) -> Option<Vec<u8>> {
        let attachments = decode_attachments(frame)?;
        let read_only = attachments
            .iter()
            .filter(|(name, _)| LEADING_FIELDS.contains(name));
        let replacements = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        Some(attachments.frame_with_attachments(
            read_only.chain(replacements.filter(|(name, _)| !LEADING_FIELDS.contains(name))),
        ))
    }

    /// Routes do not change Dubbo frames, as in MOSN.
    fn with_headers(&self, _: &[u8], _: &HeaderOptions) -> Option<Vec<u8>> {
        None
    }

    fn set_id(&self, frame: &mut [u8], id: u64) {
        diwan_wire_dubbo::set_id(frame, id);
    }

    fn write_failure(&self, out: &mut Vec<u8>, reply_to: ReplyTo, failure: &Failure) {
        let status = match failure.cause {
            Cause::NoRoute | Cause::NoHost | Cause::Lost => Status::ServiceNotFound,
            Cause::Timeout => Status::ClientTimeout,
            Cause::Overflow | Cause::Status(509) => Status::BadRequest,
            Cause::Denied | Cause::Status(401) => Status::ServerError,
            Cause::Codec | Cause::Internal | Cause::Cancelled | Cause::Status(_) => {
                Status::ServiceError
            }
        };
        let text = format!("{}|{}", failure.cause.code(), failure.text);
        write_error(out, reply_to.serialization, reply_to.id, status, &text);
    }

    fn write_heartbeat(&self, out: &mut Vec<u8>, id: u32) {
        write_heartbeat(out, u64::from(id));
    }

    fn write_heartbeat_response(&self, out: &mut Vec<u8>, heartbeat: &[u8]) {
        if let Ok(diwan_wire_dubbo::Decoded::Frame { frame, .. }) =
            diwan_wire_dubbo::decode(heartbeat, usize::MAX)
        {
            let kind = Kind::EventResponse {
                status: Status::Ok as u8,
            };
            write_event(
                out,
                kind,
                frame.head.serialization,
                frame.head.id,
                frame.body,
            );
        }
    }

    fn write_go_away(&self, out: &mut Vec<u8>) {
        write_readonly(out, 0);
    }

    fn has_go_away(&self) -> bool {
        true
    }

    fn heartbeat_interval(&self) -> Duration {
        // The default of Dubbo's client. Either side closes the connection after three idle
        // minutes.
        Duration::from_secs(60)
    }
}

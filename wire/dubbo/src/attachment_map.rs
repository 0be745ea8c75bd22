use std::borrow::Cow;
use std::ops::Range;

use diwan_wire_hessian::{Decoder, Dialect, Encoder, Limits};

use crate::request::count_parameters;
use crate::{Frame, HEAD_BYTES, HESSIAN2, Kind, Status};

/// A response with attachments starts with one of the flags 3 to 5, and one without them with the
/// corresponding flag from 0 to 2.
const WITH_ATTACHMENTS: i32 = 3;
const NULL_VALUE: i32 = 2;

/// The string attachments of a Hessian 2 request or response, which a proxy can change without
/// decoding the arguments or the result.
#[derive(Debug)]
pub struct AttachmentMap<'a> {
    frame: Frame<'a>,
    /// Each key and value, with the position of the pair in the body.
    entries: Vec<(Cow<'a, str>, Cow<'a, str>, Range<usize>)>,
    /// Position of the map's end marker in the body.
    end: usize,
}

impl<'a> AttachmentMap<'a> {
    /// Locates the attachments. Returns `None` if the frame has none or cannot be decoded.
    pub fn from_frame(frame: Frame<'a>) -> Option<Self> {
        if frame.head.serialization != HESSIAN2 {
            return None;
        }

        let mut decoder = Decoder::with(frame.body, Some(Dialect::Final), Limits::default());

        // The attachments follow the arguments or the result, so count the values to skip.
        let values_to_skip = match frame.head.kind {
            Kind::Request { .. } => {
                // Four strings precede the parameter types: the protocol version, the service, its
                // version and the method.
                for _ in 0..4 {
                    decoder.str().ok()?;
                }
                count_parameters(&decoder.str().ok()?.unwrap_or_default()).ok()?
            }
            Kind::Response { status } if status == Status::Ok as u8 => {
                // A flag shows whether attachments follow, and whether the result is omitted as
                // null.
                let flag = decoder
                    .int()
                    .ok()
                    .filter(|flag| *flag >= WITH_ATTACHMENTS)?;
                usize::from(flag != WITH_ATTACHMENTS + NULL_VALUE)
            }
            _ => return None,
        };

        for _ in 0..values_to_skip {
            decoder.skip().ok()?;
        }

        // Record each string entry with its byte range, and the position of the map's end.
        let mut map = decoder.map_begin().ok()??;
        let mut entries = Vec::new();
        loop {
            let start = decoder.position();
            if !decoder.map_more(&mut map).ok()? {
                return Some(Self {
                    frame,
                    entries,
                    end: start,
                });
            }

            let key = decoder.str().ok()?.unwrap_or_default();

            // These are the tags of Hessian strings.
            if matches!(
                frame.body.get(decoder.position()),
                Some(0x00..=0x1f | 0x30..=0x33 | b'R' | b'S')
            ) {
                let value = decoder.str().ok()?.unwrap_or_default();
                entries.push((key, value, start..decoder.position()));
            } else {
                decoder.skip().ok()?;
            }
        }
    }

    /// Returns the keys and values in their order on the wire.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries
            .iter()
            .map(|(key, value, _)| (&**key, &**value))
    }

    /// Returns a copy of the frame in which `attachments` replaces the string attachments.
    /// Attachments of other types stay, and their references remain valid because Hessian does not
    /// number strings.
    pub fn frame_with_attachments<'n>(
        &self,
        attachments: impl IntoIterator<Item = (&'n str, &'n str)>,
    ) -> Vec<u8> {
        let body = self.frame.body;
        let mut out = Vec::with_capacity(HEAD_BYTES + body.len());
        self.frame.head.write(&mut out);

        let mut copied_until = 0;
        for (_, _, range) in &self.entries {
            out.extend_from_slice(&body[copied_until..range.start]);
            copied_until = range.end;
        }
        out.extend_from_slice(&body[copied_until..self.end]);

        let mut encoder = Encoder::new(Dialect::Final, &mut out);
        for (key, value) in attachments {
            encoder.str(key);
            encoder.str(value);
        }
        out.extend_from_slice(&body[self.end..]);

        let length = (out.len() - HEAD_BYTES) as u32;
        out[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
        out
    }
}

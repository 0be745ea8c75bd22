//! Request and response bodies in Hessian 2
//! (`apache/dubbo:dubbo-rpc/dubbo-rpc-dubbo/src/main/java/org/apache/dubbo/rpc/protocol/dubbo/{DubboCodec,DecodeableRpcInvocation,DecodeableRpcResult}.java`).

use std::borrow::Cow;

use diwan_wire_hessian::{Decoder, Dialect, Encoder, Error, Limits, array_of};

use crate::request::{count_parameters, read_hessian_head_fields};
use crate::write::write_frame;
use crate::{BodyError, HESSIAN2, Head, Kind, RequestHead, Status};

/// The version that a request names if the service has none.
pub const NO_VERSION: &str = "0.0.0";

/// A request whose arguments are not decoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation<'a> {
    /// The called service and method.
    pub head: RequestHead<'a>,
    /// JVM descriptors of the parameters, such as `Ljava/lang/String;I`.
    pub descriptor: Cow<'a, str>,
    /// Number of arguments.
    pub count: usize,
    /// The arguments, as consecutive Hessian values.
    pub arguments: &'a [u8],
}

impl<'a> Invocation<'a> {
    /// Decodes a request body, and passes each attachment that is a string or a number to
    /// `on_attachment`.
    ///
    /// # Errors
    ///
    /// Returns an error if the body is malformed or exceeds `limits`.
    pub fn read(
        body: &'a [u8],
        limits: Limits,
        on_attachment: impl FnMut(Cow<'a, str>, Cow<'a, str>),
    ) -> Result<Self, BodyError> {
        let mut decoder = Decoder::with(body, Some(Dialect::Final), limits);
        let [protocol, path, version, method] = read_hessian_head_fields(&mut decoder)?;
        let descriptor = decoder.str()?.unwrap_or_default();
        let count = count_parameters(&descriptor)?;

        let start = decoder.position();
        for _ in 0..count {
            decoder.skip()?;
        }
        let arguments = &body[start..decoder.position()];

        read_attachments(body, &mut decoder, on_attachment)?;
        let version = if version.is_empty() {
            NO_VERSION.into()
        } else {
            version
        };

        Ok(Self {
            head: RequestHead {
                protocol,
                path,
                version,
                method,
            },
            descriptor,
            count,
            arguments,
        })
    }

    /// Returns whether the caller can decode a response that has attachments
    /// (`apache/dubbo:dubbo-common/src/main/java/org/apache/dubbo/common/Version.java`).
    pub fn accepts_attachments(&self) -> bool {
        let patch = self.head.protocol.strip_prefix("2.0.");
        // Releases 2.0.10 to 2.6.2 sent their own version instead of the protocol's.
        patch.is_some_and(|patch| matches!(patch.parse(), Ok(2..=9_u8)))
    }
}

fn read_attachments<'a>(
    body: &[u8],
    decoder: &mut Decoder<'a>,
    mut on_attachment: impl FnMut(Cow<'a, str>, Cow<'a, str>),
) -> Result<(), Error> {
    let Some(mut map) = decoder.map_begin()? else {
        return Ok(());
    };

    while decoder.map_more(&mut map)? {
        let key = decoder.str()?.unwrap_or_default();
        match body.get(decoder.position()) {
            Some(0x00..=0x1f | 0x30..=0x33 | b'R' | b'S') => {
                on_attachment(key, decoder.str()?.unwrap_or_default());
            }
            Some(0x38..=0x3f | 0x80..=0xff | b'I' | b'L' | b'Y') => {
                on_attachment(key, decoder.long()?.to_string().into());
            }
            _ => decoder.skip()?,
        }
    }
    Ok(())
}

fn write_attachments<'t>(
    encoder: &mut Encoder<'_>,
    attachments: impl IntoIterator<Item = (&'t str, &'t str)>,
) {
    encoder.map_begin(None);
    for (key, value) in attachments {
        encoder.str(key);
        encoder.str(value);
    }
    encoder.map_end();
}

/// Returns the JVM descriptor of parameter types that are named as by Java's `Class.getName`.
pub fn jvm_descriptor<'t>(types: impl IntoIterator<Item = &'t str>) -> String {
    // The name of an array class is `[` followed by the descriptor of its element, with dots.
    let type_descriptor = |name| array_of(name)[1..].replace('.', "/");
    types.into_iter().map(type_descriptor).collect()
}

/// Appends a request frame. `arguments` must write as many values as `descriptor` has types.
pub fn write_invocation<'t>(
    out: &mut Vec<u8>,
    (id, two_way): (u64, bool),
    head: &RequestHead<'_>,
    descriptor: &str,
    arguments: impl FnOnce(&mut Encoder<'_>),
    attachments: impl IntoIterator<Item = (&'t str, &'t str)>,
) {
    let frame_head = Head {
        kind: Kind::Request { two_way },
        serialization: HESSIAN2,
        id,
    };

    write_frame(out, frame_head, |out| {
        let mut encoder = Encoder::new(Dialect::Final, out);
        for field in [&head.protocol, &head.path, &head.version, &head.method] {
            encoder.str(field);
        }

        encoder.str(descriptor);
        arguments(&mut encoder);
        write_attachments(&mut encoder, attachments);
    });
}

/// Whether a method returned or threw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultKind {
    /// The method threw an exception.
    Exception = 0,
    /// The method returned a value, which may be null.
    Value = 1,
}

/// The result type of a null value, which no value follows.
const NULL_RESULT: u8 = 2;
/// The amount that is added to the result type if attachments follow.
const WITH_ATTACHMENTS: u8 = 3;
/// The Hessian encoding of the integer 0. Small integers are offsets from it.
const HESSIAN_INT_ZERO: u8 = 0x90;

/// Appends the response to request `id`. `result` must write one value.
pub fn write_result(
    out: &mut Vec<u8>,
    id: u64,
    kind: ResultKind,
    result: impl FnOnce(&mut Encoder<'_>),
    attachments: &[(&str, &str)],
) {
    let frame_head = Head {
        kind: Kind::Response {
            status: Status::Ok as u8,
        },
        serialization: HESSIAN2,
        id,
    };

    write_frame(out, frame_head, |out| {
        let type_offset = out.len();
        out.push(HESSIAN_INT_ZERO + kind as u8);
        result(&mut Encoder::new(Dialect::Final, out));

        // Dubbo reports a null result with a result type of its own, and no value follows it.
        if kind == ResultKind::Value && out[type_offset + 1..] == *b"N" {
            out.pop();
            out[type_offset] = HESSIAN_INT_ZERO + NULL_RESULT;
        }

        if !attachments.is_empty() {
            out[type_offset] += WITH_ATTACHMENTS;
            // A map of strings refers to nothing, so it does not need the result's encoder.
            let attachments = attachments.iter().copied();
            write_attachments(&mut Encoder::new(Dialect::Final, out), attachments);
        }
    });
}

/// The body of a response whose status is [`Status::Ok`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallResult<'a> {
    /// Whether the method returned or threw.
    pub kind: ResultKind,
    /// The return value or the exception, as one Hessian value.
    pub value: &'a [u8],
}

/// Decodes the body of a response, and passes each attachment that is a string or a number to
/// `on_attachment`.
///
/// # Errors
///
/// Returns an error if the body is malformed or exceeds `limits`.
pub fn read_result<'a>(
    body: &'a [u8],
    limits: Limits,
    on_attachment: impl FnMut(Cow<'a, str>, Cow<'a, str>),
) -> Result<CallResult<'a>, Error> {
    let mut decoder = Decoder::with(body, Some(Dialect::Final), limits);

    let code = u8::try_from(decoder.int()?)
        .ok()
        .filter(|code| *code <= NULL_RESULT + WITH_ATTACHMENTS)
        .ok_or(Error::Range {
            offset: 0,
            wanted: "result type",
        })?;

    let start = decoder.position();
    let value = if code % WITH_ATTACHMENTS == NULL_RESULT {
        b"N"
    } else {
        decoder.skip()?;
        &body[start..decoder.position()]
    };

    if code >= WITH_ATTACHMENTS {
        read_attachments(body, &mut decoder, on_attachment)?;
    }

    let kind = if code % WITH_ATTACHMENTS == ResultKind::Exception as u8 {
        ResultKind::Exception
    } else {
        ResultKind::Value
    };
    Ok(CallResult { kind, value })
}

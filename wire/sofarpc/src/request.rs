use std::borrow::Cow;

use diwan_wire_bolt::{Frame, HeaderMap};
use diwan_wire_hessian::{Decoder, Value};
use smallvec::SmallVec;

use crate::classes::request_class;
use crate::names::{self, codec};
use crate::{Error, Result};

/// A decoded request that borrows from its frame.
pub struct Request<'a> {
    /// Unique name of the service. The name in the header overrides the one in the body.
    pub service: Cow<'a, str>,
    /// Method name.
    pub method: Cow<'a, str>,
    /// The caller's remaining time in milliseconds, if it sent one.
    pub deadline_remain_ms: Option<i64>,
    /// The header block.
    pub header: HeaderMap<'a>,
    /// Java type of each argument, or `None` if the codec does not transmit them.
    pub signatures: Option<Signatures<'a>>,
    /// Trace context from the body, as header entries. Filled only if the header has no trace
    /// context.
    ///
    /// Node.js clients send it in the body
    /// (`sofastack/sofa-bolt-node:lib/codec/hessian/app_type/sofa_request.js`).
    pub trace: Vec<(String, String)>,
}

impl<'a> Request<'a> {
    /// Decodes a request frame up to its arguments.
    ///
    /// With Hessian, `decoder` must read the frame's content, and is left at the first argument.
    /// With other codecs, the content contains only the arguments.
    ///
    /// # Errors
    ///
    /// Returns an error if the frame is not a request, its header or content is malformed, or it
    /// names no service or method.
    pub fn read(frame: &Frame<'a>, decoder: &mut Decoder<'a>) -> Result<Self> {
        if frame.class != names::REQUEST_CLASS.as_bytes() {
            return Err(Error::Class {
                found: String::from_utf8_lossy(frame.class).into_owned(),
                expected: names::REQUEST_CLASS,
            });
        }

        let head = DispatchHeaders::read(frame.header)?;
        if frame.head.codec == codec::HESSIAN2 {
            return Self::read_hessian(frame, head, decoder);
        }

        // With other codecs, the content has only the arguments, and everything else is in the
        // header.
        Ok(Self {
            service: head.service.ok_or(Error::Missing("service name"))?.into(),
            method: head.method.ok_or(Error::Missing("method name"))?.into(),
            deadline_remain_ms: head.deadline_remain_ms,
            header: HeaderMap::new(frame.header),
            signatures: None,
            trace: Vec::new(),
        })
    }

    /// Reads the `SofaRequest` object, and leaves `decoder` at the arguments. The header takes
    /// precedence for the service, and the body for the method and the deadline.
    fn read_hessian(
        frame: &Frame<'a>,
        head: DispatchHeaders<'a>,
        decoder: &mut Decoder<'a>,
    ) -> Result<Self> {
        let (object, has_java_field_order) = decoder
            .object_of(request_class())?
            .ok_or(Error::Missing("SofaRequest"))?;
        let mut body = RequestFields {
            has_trace: head.has_trace,
            ..RequestFields::default()
        };

        // Fast path for Java's field order, which starts with the target application.
        if has_java_field_order {
            decoder.skip()?;
            body.method = decoder.str()?;
            body.service = decoder.str()?;
            body.read_properties(decoder)?;
            read_signatures(decoder, &mut body.signatures)?;
        } else {
            for index in 0..decoder.field_count(object) {
                // Clients order the fields differently, so match them by name.
                match decoder.field_bytes(object, index) {
                    b"methodName" => body.method = decoder.str()?,
                    b"targetServiceUniqueName" => body.service = decoder.str()?,
                    b"methodArgSigs" => read_signatures(decoder, &mut body.signatures)?,
                    b"requestProps" => body.read_properties(decoder)?,
                    _ => decoder.skip()?,
                }
            }
        }

        decoder.object_end(object)?;
        Ok(Self {
            service: head
                .service
                .map(Cow::Borrowed)
                .or(body.service)
                .filter(|name| !name.is_empty())
                .ok_or(Error::Missing("service name"))?,
            method: body
                .method
                .or(head.method.map(Cow::Borrowed))
                .filter(|name| !name.is_empty())
                .ok_or(Error::Missing("method name"))?,
            deadline_remain_ms: body.deadline_remain_ms.or(head.deadline_remain_ms),
            header: HeaderMap::new(frame.header),
            signatures: Some(body.signatures),
            trace: body.trace,
        })
    }
}

type Signatures<'a> = SmallVec<[Cow<'a, str>; 6]>;

/// Fields decoded from the request object.
#[derive(Default)]
struct RequestFields<'a> {
    service: Option<Cow<'a, str>>,
    method: Option<Cow<'a, str>>,
    deadline_remain_ms: Option<i64>,
    signatures: Signatures<'a>,
    /// Whether the header already contains a trace context.
    has_trace: bool,
    trace: Vec<(String, String)>,
}

impl<'a> RequestFields<'a> {
    fn read_properties(&mut self, decoder: &mut Decoder<'a>) -> Result<()> {
        let Some(mut map) = decoder.map_begin()? else {
            return Ok(());
        };

        while decoder.map_more(&mut map)? {
            match decoder.str()?.as_deref() {
                Some(names::DEADLINE_REMAIN_MS) => {
                    self.deadline_remain_ms = Some(decoder.long()?);
                }
                Some(names::TRACE_CONTEXT) if !self.has_trace => {
                    // Ignore entries that are not strings, rather than rejecting the call.
                    let trace: Value<'_> = decoder.get()?;
                    let string_entries = trace
                        .entries()
                        .filter_map(|(key, value)| Some((key.as_str()?, value.as_str()?)));
                    self.trace = string_entries
                        .map(|(key, value)| {
                            (format!("{}.{key}", names::TRACE_CONTEXT), value.to_owned())
                        })
                        .collect();
                }
                _ => decoder.skip()?,
            }
        }
        Ok(())
    }
}

/// The header entries that a server needs for dispatching.
struct DispatchHeaders<'a> {
    service: Option<&'a str>,
    method: Option<&'a str>,
    deadline_remain_ms: Option<i64>,
    has_trace: bool,
}

impl<'a> DispatchHeaders<'a> {
    /// Extracts the entries of the Bolt header that select the method, and the deadline.
    fn read(block: &'a [u8]) -> Result<Self> {
        let mut service = None;
        let mut target_service = None;
        let mut method = None;
        let mut deadline_remain_ms = None;
        let mut has_trace = false;

        // Compare raw bytes. Most entries are irrelevant here, and strings would need UTF-8
        // validation.
        for entry in HeaderMap::new(block).raw() {
            let (key, value) = entry?;
            if key == names::SERVICE.as_bytes() {
                service = Some(value);
            } else if key == names::TARGET_SERVICE.as_bytes() {
                target_service = Some(value);
            } else if key == names::METHOD_NAME.as_bytes() {
                method = Some(header_value_str(value, names::METHOD_NAME)?);
            } else if key == names::DEADLINE_REMAIN_MS.as_bytes() {
                deadline_remain_ms = header_value_str(value, names::DEADLINE_REMAIN_MS)?
                    .trim()
                    .parse()
                    .ok();
            } else {
                has_trace |= key.starts_with(names::TRACE_CONTEXT.as_bytes());
            }
        }

        // `service` takes precedence, because a mesh may rewrite it. A blank name is ignored.
        let service = service
            .or(target_service)
            .map(|name| header_value_str(name, names::SERVICE))
            .transpose()?
            .filter(|name| !name.trim().is_empty());
        Ok(Self {
            service,
            method,
            deadline_remain_ms,
            has_trace,
        })
    }
}

fn header_value_str<'a>(value: &'a [u8], key: &'static str) -> Result<&'a str> {
    str::from_utf8(value).map_err(|_| Error::HeaderValue(key))
}

fn read_signatures<'a>(decoder: &mut Decoder<'a>, signatures: &mut Signatures<'a>) -> Result<()> {
    if let Some(mut list) = decoder.list_begin()? {
        while decoder.list_more(&mut list)? {
            signatures.push(decoder.str()?.unwrap_or_default());
        }
    }
    Ok(())
}

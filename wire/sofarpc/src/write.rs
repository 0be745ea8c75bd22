use diwan_wire_bolt::{FrameTooLarge, FrameWriter, Head, write_entry};
use diwan_wire_hessian::{Dialect, Encode, Encoder, Throwable};

use crate::classes::{request_class, response_class};
use crate::names;

/// The fields of a request other than its arguments.
#[derive(Clone, Copy, Debug)]
pub struct RequestHead<'a> {
    /// Unique name of the service.
    pub service: &'a str,
    /// Method name.
    pub method: &'a str,
    /// Name of the called application.
    pub target_app: Option<&'a str>,
    /// Invocation type: `sync`, `oneway`, `callback` or `future`.
    pub invoke_type: &'a str,
    /// The caller's remaining time in milliseconds, which the server propagates to its own calls.
    pub deadline_remain_ms: Option<i32>,
    /// Additional header entries, such as trace context, baggage and [`names::APP`]. They are
    /// written unchanged.
    pub entries: &'a [(String, String)],
}

/// Appends a request frame.
///
/// With Hessian, `arguments` encodes the arguments after the request object, and `signatures` lists
/// their Java types. With other codecs, `content` is the frame's content.
///
/// # Errors
///
/// Returns an error if a part is too long for a frame.
pub fn write_request<'s>(
    out: &mut Vec<u8>,
    frame: Head,
    head: &RequestHead<'_>,
    signatures: impl ExactSizeIterator<Item = &'s str>,
    arguments: impl FnOnce(&mut Encoder<'_>),
    content: Option<&[u8]>,
) -> Result<(), FrameTooLarge> {
    let mut writer = FrameWriter::begin(out, frame, names::REQUEST_CLASS.as_bytes());
    writer.header(|out| {
        write_entry(out, names::TARGET_SERVICE, head.service);
        write_entry(out, names::SERVICE, head.service);
        write_entry(out, names::METHOD_NAME, head.method);
        if let Some(app) = head.target_app {
            write_entry(out, names::TARGET_APP, app);
        }
        write_entry(out, "protocol", "bolt");
        write_entry(out, "type", head.invoke_type);
        if let (Some(_), Some(remaining_ms)) = (content, head.deadline_remain_ms) {
            // Without a Hessian request object, the deadline can only go in the header.
            write_entry(out, names::DEADLINE_REMAIN_MS, &remaining_ms.to_string());
        }
        for (key, value) in head.entries {
            write_entry(out, key, value);
        }
    });

    if let Some(content) = content {
        writer.content().extend_from_slice(content);
        return writer.finish();
    }

    // The fields of `SofaRequest`, in Java's order. The arguments follow the object.
    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    encoder.object_of(request_class());
    match head.target_app {
        Some(app) => encoder.str(app),
        None => encoder.null(),
    }
    encoder.str(head.method);
    encoder.str(head.service);

    write_request_properties(&mut encoder, head);

    encoder.list_begin(Some("[string"), signatures.len());
    for signature in signatures {
        encoder.str(signature);
    }
    encoder.list_end();

    arguments(&mut encoder);
    writer.finish()
}

/// Writes the map `requestProps`, from which a Java server reads the caller and the context.
fn write_request_properties(encoder: &mut Encoder<'_>, head: &RequestHead<'_>) {
    encoder.map_begin(None);
    if let Some((app, name)) = head.entries.iter().find(|(key, _)| key == names::APP) {
        encoder.str(app);
        encoder.str(name);
    }
    encoder.str("protocol");
    encoder.str("bolt");
    encoder.str("type");
    encoder.str(head.invoke_type);
    if let Some(remaining_ms) = head.deadline_remain_ms {
        // The Java server reads the deadline only from the properties, as an `Integer`.
        encoder.str(names::DEADLINE_REMAIN_MS);
        encoder.int(remaining_ms);
    }
    for prefix in [names::TRACE_CONTEXT, names::REQUEST_BAGGAGE] {
        write_nested_properties(encoder, prefix, head.entries);
    }
    encoder.map_end();
}

/// Writes the header entries named `PREFIX.KEY` as a nested map `PREFIX` in the request properties.
fn write_nested_properties(encoder: &mut Encoder<'_>, prefix: &str, entries: &[(String, String)]) {
    let nested = || {
        entries
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.strip_prefix('.')?, value)))
    };
    if nested().next().is_none() {
        return;
    }

    encoder.str(prefix);
    encoder.map_begin(None);
    for (key, value) in nested() {
        encoder.str(key);
        encoder.str(value);
    }
    encoder.map_end();
}

/// Writes the header and content of a response that returns `value`. `entries` is the response's
/// baggage.
pub fn write_value(writer: &mut FrameWriter<'_>, value: &dyn Encode, entries: &[(String, String)]) {
    write_entries(writer, entries);
    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    encoder.object_of(response_class());
    encoder.bool(false);
    encoder.null();
    value.encode(&mut encoder);

    if entries.is_empty() {
        return encoder.null();
    }
    encoder.map_begin(None);
    write_properties(&mut encoder, entries);
    encoder.map_end();
}

/// Writes the header entries of a response.
pub fn write_entries(writer: &mut FrameWriter<'_>, entries: &[(String, String)]) {
    writer.header(|out| {
        for (key, value) in entries {
            write_entry(out, key, value);
        }
    });
}

fn write_properties(encoder: &mut Encoder<'_>, entries: &[(String, String)]) {
    for (key, value) in entries {
        encoder.str(key);
        encoder.str(value);
    }
}

/// Writes the header and content of a response that throws `exception`. `entries` is the response's
/// baggage.
///
/// A Java client recognises an exception by its class alone. Other clients rely on the header.
pub fn write_exception(
    writer: &mut FrameWriter<'_>,
    exception: &dyn Encode,
    entries: &[(String, String)],
) {
    write_entries(writer, entries);
    writer.header(|out| write_entry(out, names::RESPONSE_ERROR, "true"));

    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    encoder.object_of(response_class());
    encoder.bool(false);
    encoder.null();
    exception.encode(&mut encoder);
    write_error_property(&mut encoder, entries);
}

/// Writes the header and content of a framework error, which means that the method could not be
/// called.
pub fn write_error(writer: &mut FrameWriter<'_>, message: &str) {
    writer.header(|out| write_entry(out, names::RESPONSE_ERROR, "true"));
    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    encoder.object_of(response_class());
    encoder.bool(true);
    encoder.str(message);
    encoder.null();
    write_error_property(&mut encoder, &[]);
}

fn write_error_property(encoder: &mut Encoder<'_>, entries: &[(String, String)]) {
    encoder.map_begin(None);
    write_properties(encoder, entries);
    encoder.str(names::RESPONSE_ERROR);
    encoder.str("true");
    encoder.map_end();
}

/// Writes an error response for a codec other than Hessian. The message is the whole content.
pub fn write_message(writer: &mut FrameWriter<'_>, message: &str) {
    writer.header(|out| write_entry(out, names::RESPONSE_ERROR, "true"));
    writer.content().extend_from_slice(message.as_bytes());
}

/// Writes the content of a transport failure, an `RpcServerException`. It is always Hessian,
/// regardless of the request's codec.
pub fn write_failure(writer: &mut FrameWriter<'_>, message: &str) {
    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    Throwable::new(names::SERVER_EXCEPTION_CLASS, message).encode(&mut encoder);
}

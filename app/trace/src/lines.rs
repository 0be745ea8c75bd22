//! Writes a call's digest log line with all of SOFARPC's fields, in JSON or comma-separated format.
//! Sources: sofastack/sofa-rpc:tracer/tracer-opentracing/.../RpcSofaTracer.java, .../log/digest.
//! Only SOFARPC's commercial edition writes the comma format; see
//! help.aliyun.com/document_detail/152625.html and 210104.html.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::Duration;

use diwan_core_call::Outcome;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Deserialize;

use crate::details::CallDetails;
use crate::digest::{LineIds, sort_in_java_order, write_line};
use crate::number_format::{Piece, format_groups};
use crate::tracer::{Ended, Kind, ResultCode};

const SECOND_NS: u64 = 1_000_000_000;

/// Format of the digest and statistics logs. Corresponds to SOFATracer's
/// `global_json_format_output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object per line.
    #[default]
    Json,
    /// Comma-separated values.
    Comma,
}

/// Formatter for digest log lines.
pub(crate) struct DigestFormatter {
    pub(crate) zone: TimeZone,
    application: String,
    /// The most recent second and its formatted timestamp.
    second: (u64, String),
    /// Scratch buffer for the formatted values of a line.
    buffer: String,
}

/// The formatted values of a line. Unknown values are empty.
///
/// In order: timestamp, start and end mark, phases, remote address, local IP, local port, request
/// size, response size, and four durations in milliseconds (deserialization, serialization,
/// connection or queue wait, total).
type FormattedParts<'p> = [&'p str; 12];

impl DigestFormatter {
    pub(crate) fn new(application: String, zone: TimeZone) -> Self {
        Self {
            zone,
            application,
            second: (0, String::new()),
            buffer: String::new(),
        }
    }

    /// Appends the SOFATracer digest line of an ended call to `out`.
    pub(crate) fn append_line(&mut self, out: &mut String, ended: &Ended, format: LogFormat) {
        let record = &ended.record;

        // Format the date and time only once per second.
        let second = record.ended_ns / SECOND_NS;
        if self.second.0 != second {
            let time = Timestamp::from_nanosecond(record.ended_ns.into()).unwrap_or_default();
            let time = self.zone.to_datetime(time).strftime("%Y-%m-%d %H:%M:%S.");
            self.second = (second, time.to_string());
        }

        let unmeasured = CallDetails::default();
        let measured = ended.context.call_details();
        let details = measured.unwrap_or(&unmeasured);
        let is_server = ended.kind == Kind::Server;
        let ms = |ns: u64| ns / 1_000_000;
        // A server logs the time spent in the method, and a client that of the whole call.
        let duration = match details.method.filter(|_| is_server) {
            Some(duration) => duration,
            None => record.took(),
        };
        let waiting = if is_server {
            details.queue
        } else {
            details.connection
        };
        let local = details
            .local
            .filter(|_| !is_server && ended.remote.is_some());

        // Separate digits keep the leading zeros of the milliseconds.
        let millisecond = ms(record.ended_ns) % 1_000;
        let ms_digits = [millisecond / 100, millisecond / 10 % 10, millisecond % 10];
        let whole_ms = |duration: Duration| duration.as_millis() as u64;
        let parts = format_groups(
            &mut self.buffer,
            [
                // The order is that in which `write_json_line` and `write_comma_line` name the
                // parts.
                &[
                    &&*self.second.1,
                    &ms_digits[0],
                    &ms_digits[1],
                    &ms_digits[2],
                ],
                &[&ms(record.began_ns), &"&", &ms(record.ended_ns)],
                &[&measured.map(|details| Phases(details, is_server))],
                &[&ended.remote.map(|addr| RemoteAddress(addr, is_server))],
                &[&local.map(|addr| addr.ip())],
                &[&local.map(|addr| addr.port())],
                &[&details.request_bytes],
                &[&details.response_bytes],
                &[&details.deserialization.map(whole_ms)],
                &[&details.serialization.map(whole_ms)],
                &[&waiting.map(whole_ms)],
                &[&whole_ms(duration)],
            ],
        );

        match format {
            LogFormat::Json => write_json_line(out, ended, details, &self.application, parts),
            LogFormat::Comma => write_comma_line(out, ended, details, &self.application, parts),
        }
    }
}

/// A remote address. Client lines include the port, and server lines (flag set) omit it.
struct RemoteAddress(SocketAddr, bool);

impl Piece for RemoteAddress {
    fn put(&self, out: &mut String) {
        match self {
            Self(addr, true) => addr.ip().put(out),
            Self(addr, false) => addr.put(out),
        }
    }
}

/// Phase durations in microseconds, with SOFARPC's names (`.../log/tags/TracerRecord.java`).
/// Unmeasured phases are -1.
struct Phases<'d>(&'d CallDetails, bool);

impl Piece for Phases<'_> {
    fn put(&self, out: &mut String) {
        let Self(details, is_server) = self;
        let phases: &[(&str, Option<Duration>)] = if *is_server {
            &[
                ("R10=", details.filters),
                ("&R11=-1&R6=", details.deserialization),
                ("/", details.serialization),
                ("&R7=", details.queue),
                ("&R8=", details.method),
                ("&R9=", None),
            ]
        } else {
            &[
                ("R1=", details.selection),
                ("&R2=", details.connection),
                ("&R3=", details.filters),
                ("&R4=-1&R5=", details.serialization),
                ("/", details.deserialization),
            ]
        };

        for (name, duration) in phases {
            out.push_str(name);
            duration
                .map_or(-1, |duration| duration.as_micros() as i64)
                .put(out);
        }
        out.push('&');
    }
}

/// Omits empty tags, as SOFATracer does. The rest are sorted again, because the order of a Java map
/// depends on its size.
fn non_empty_tags<'t>(tags: &'t [(&'t str, &'t str)]) -> Cow<'t, [(&'t str, &'t str)]> {
    let has_value = |(_, value): &(&str, &str)| !value.is_empty();
    if tags.iter().all(has_value) {
        return tags.into();
    }
    let mut known: Vec<_> = tags.iter().copied().filter(has_value).collect();
    sort_in_java_order(&mut known);
    known.into()
}

/// Writes a digest line in SOFATracer's JSON format, with the tags of a server or a client.
fn write_json_line(
    out: &mut String,
    ended: &Ended,
    details: &CallDetails,
    application: &str,
    [
        time,
        mark,
        phases,
        remote,
        local,
        port,
        request_bytes,
        response_bytes,
        deserialization,
        serialization,
        waiting,
        duration,
    ]: FormattedParts<'_>,
) {
    let context = &ended.context;
    let record = &ended.record;
    let ids = LineIds {
        timestamp: time,
        trace: context.trace(),
        span: context.span(),
    };

    let method = ("method", ended.method_name());
    let application = ("local.app", application);

    // If no provider was available, the remaining fields are omitted.
    let is_called = ended.result != ResultCode::NoProvider;
    let invoke_type = match &*details.invoke_type {
        _ if !is_called => "",
        "" => "sync",
        other => other,
    };
    let invoke_type = ("invoke.type", invoke_type);

    let thread = ("current.thread.name", &*details.thread);
    let protocol = ("protocol", "bolt");
    let service = ("service", &*ended.service);
    let result = ("result.code", ended.result.as_str());
    let remote = ("remote.ip", remote);
    let request_bytes = ("req.size", request_bytes);
    let response_bytes = ("resp.size", response_bytes);

    // On the client side, an exception thrown by the method is not logged as an error.
    let is_exception = ended.result == ResultCode::Exception && ended.kind == Kind::Client;
    let is_error = record.outcome != Outcome::Done && !is_exception;
    let error_and_baggage = (is_error, context.baggage());

    // Both lists are already in Java map order for the case in which no tag is missing.
    if ended.kind == Kind::Server {
        let texts = [
            ("server.special.time.mark", mark),
            method,
            ("remote.app", context.caller()),
            application,
            ("server.phase.time.cost", phases),
            invoke_type,
            thread,
            protocol,
            ("span.kind", "server"),
            service,
            result,
            remote,
        ];
        let numbers = [
            ("req.deserialize.time", deserialization),
            response_bytes,
            ("biz.impl.time", duration),
            ("resp.serialize.time", serialization),
            request_bytes,
            ("server.pool.wait.time", waiting),
        ];
        return write_line(
            out,
            ids,
            &non_empty_tags(&texts),
            &non_empty_tags(&numbers),
            error_and_baggage,
        );
    }

    let texts = [
        ("router.record", details.route),
        ("local.client.ip", local),
        method,
        application,
        invoke_type,
        thread,
        protocol,
        ("special.time.mark", mark),
        ("span.kind", "client"),
        service,
        ("phase.time.cost", phases),
        result,
        remote,
    ];
    let numbers = [
        ("local.client.port", port),
        ("resp.deserialize.time", deserialization),
        response_bytes,
        ("client.conn.time", waiting),
        request_bytes,
        ("client.elapse.time", duration),
        ("req.serialize.time", serialization),
    ];

    let numbers = if is_called {
        non_empty_tags(&numbers)
    } else {
        Cow::default()
    };
    write_line(
        out,
        ids,
        &non_empty_tags(&texts),
        &numbers,
        error_and_baggage,
    );
}

/// Writes a digest line in SOFATracer's comma-separated format. Each column is a value and its
/// unit. Columns without an equivalent in Diwan stay empty.
fn write_comma_line(
    out: &mut String,
    ended: &Ended,
    details: &CallDetails,
    application: &str,
    [
        time,
        mark,
        phases,
        remote,
        local,
        port,
        request_bytes,
        response_bytes,
        _,
        serialization,
        waiting,
        duration,
    ]: FormattedParts<'_>,
) {
    let context = &ended.context;

    let common_columns = [
        (time, ""),
        (application, ""),
        (context.trace(), ""),
        (context.span(), ""),
        (&ended.service, ""),
        (ended.method_name(), ""),
        ("bolt", ""),
        (&details.invoke_type, ""),
        (remote, ""),
    ];
    common_columns
        .iter()
        .for_each(|value| write_column(out, *value));

    let system = context.system_baggage();
    let business = context.business_baggage();
    let thread = &*details.thread;
    let result = ended.result.as_str();
    if ended.kind == Kind::Server {
        let rest = [
            (context.caller(), ""),
            // The caller's zone and data center.
            ("", ""),
            ("", ""),
            (duration, "ms"),
            (serialization, "ms"),
            (thread, ""),
            (result, ""),
            // Elastic data center columns.
            ("", ""),
            ("", ""),
            (waiting, "ms"),
            (system, ""),
            (business, ""),
        ];
        rest.iter().for_each(|value| write_column(out, *value));
    } else {
        let rest = [
            // The server's application, zone, data center and city, and the user ID.
            ("", ""),
            ("", ""),
            ("", ""),
            ("", ""),
            ("", ""),
            (result, ""),
            (request_bytes, "B"),
            (response_bytes, "B"),
            (duration, "ms"),
            (waiting, "ms"),
            (serialization, "ms"),
            // The elapsed time that is compared with the call's timeout.
            (duration, "ms"),
            (thread, ""),
            (details.route, ""),
            // Columns for the elastic data center and the forwarding hop.
            ("", ""),
            ("", ""),
            ("", ""),
            (local, ""),
            (port, ""),
            // The local zone, whether the host is physical, and extra system attributes.
            ("", ""),
            ("", ""),
            ("", ""),
            (system, ""),
            (business, ""),
            (phases, ""),
            (mark, ""),
            ("", ""),
        ];
        rest.iter().for_each(|value| write_column(out, *value));
    }

    // Remove the trailing comma.
    out.pop();
    out.push_str("\r\n");
}

/// Writes a value, its unit and a comma. Commas in the value are escaped as in SOFATracer
/// (`.../appender/builder/XStringBuilder.java`).
pub(crate) fn write_column(out: &mut String, (value, unit): (&str, &str)) {
    for part in value.split_inclusive([',', '\r', '\n']) {
        let plain = part.trim_end_matches([',', '\r', '\n']);
        out.push_str(plain);
        match part.as_bytes().get(plain.len()) {
            Some(b',') => out.push_str("%2C"),
            Some(b'\r') => out.push_str("%0D"),
            Some(_) => out.push_str("%0A"),
            None => {}
        }
    }

    if !value.is_empty() {
        out.push_str(unit);
    }
    out.push(',');
}

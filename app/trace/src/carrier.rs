//! Propagation of the span context in each protocol's headers. Sources:
//! sofastack/sofa-rpc:tracer/tracer-opentracing/.../RpcSofaTracer.java,
//! remoting/remoting-triple/.../TripleTracerAdapter.java,
//! tracer/tracer-opentracing-resteasy/.../RestTracerAdapter.java;
//! sofastack/sofa-tracer:tracer-core/.../registry/{AbstractTextFormatter,
//! AbstractTextB3Formatter}.java,
//! sofa-tracer-plugins/sofa-tracer-dubbo-common-plugin/.../DubboSofaTracerFilter.java;
//! w3c/trace-context; openzipkin/b3-propagation

use std::borrow::Cow;
use std::fmt::Write as _;

use diwan_wire_otlp::to_hex;
use http::HeaderMap;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::SpanContext;
use crate::context::{Baggage, SpanIdentity};

/// SOFARPC request headers. Each is a flattened entry of the `rpc_trace_context` map.
const TRACE: &str = "rpc_trace_context.sofaTraceId";
const SPAN: &str = "rpc_trace_context.sofaRpcId";
const SAMPLED: &str = "rpc_trace_context.samp";
const BUSINESS: &str = "rpc_trace_context.sofaPenAttrs";
const SYSTEM: &str = "rpc_trace_context.sysPenAttrs";
const APPLICATION: &str = "rpc_trace_context.sofaCallerApp";
/// Header in which Java clients send their application name.
const JAVA_APPLICATION: &str = "app";
/// Header with the whole context in one string. Clients use it for providers that are new enough.
const FULL_CONTEXT: &str = "new_rpc_trace_context";
const CALLER_HEADERS: [&str; 2] = [JAVA_APPLICATION, APPLICATION];
const BOLT_HEADERS: [&str; 8] = [
    TRACE,
    SPAN,
    SAMPLED,
    BUSINESS,
    SYSTEM,
    APPLICATION,
    JAVA_APPLICATION,
    FULL_CONTEXT,
];
/// Key under which SOFATracer's own API puts the single-string context in text maps (such as
/// message properties) and HTTP headers.
const HEAD: &str = "sftc_head";

/// All HTTP headers that are checked for a span context.
const HTTP_HEADERS: [&str; 18] = [
    HEAD,
    FULL_CONTEXT,
    "sofa-traceid",
    "sofa-rpcid",
    "sofapenattrs",
    "tri-trace-traceid",
    "tri-trace-rpcid",
    "tri-trace-samp",
    "tri-trace-biz-baggage",
    "tri-trace-sys-baggage",
    "tri-trace-current-app",
    "traceparent",
    "b3",
    "x-b3-traceid",
    "x-b3-spanid",
    "x-b3-sampled",
    "baggage-mark",
    "baggage-sys-mark",
];

impl SpanContext {
    /// Extracts the context from the header of a SOFARPC request.
    pub fn from_bolt<'a>(entry: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let text = |key| entry(key).unwrap_or_default();
        let caller = caller_application(&entry);
        let Some(trace) = entry(TRACE).filter(|id| !id.is_empty()) else {
            let mut context = Self::from_text(entry(FULL_CONTEXT)?)?;
            context.identity.has_caller = true;
            context.identity.baggage =
                Baggage::shared(context.system_baggage(), context.business_baggage(), caller);
            return Some(context);
        };

        let span = entry(SPAN).filter(|id| !id.is_empty());
        Some(Self::from_identity(SpanIdentity {
            trace: trace.into(),
            span: span.unwrap_or("0").into(),
            is_sampled: entry(SAMPLED) != Some("false"),
            has_caller: true,
            baggage: Baggage::shared(text(SYSTEM), text(BUSINESS), caller),
            ..SpanIdentity::default()
        }))
    }

    /// Extracts the context from a SOFARPC request header in a single pass, or starts a new trace
    /// if there is none.
    pub fn of_request_entries<'a>(
        entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        now_ns: impl FnOnce() -> u64,
    ) -> Self {
        let entry = collect_headers(&BOLT_HEADERS, entries);
        Self::from_bolt(&entry).unwrap_or_else(|| {
            let mut new = Self::root(now_ns());
            new.identity.has_caller = true;
            new.identity.baggage = Baggage::shared("", "", caller_application(entry));
            new
        })
    }

    /// Returns the calling application's name from a SOFARPC request header, or an empty string if
    /// it is absent.
    pub fn caller_in<'a>(entries: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> &'a str {
        caller_application(collect_headers(&CALLER_HEADERS, entries))
    }

    /// Returns the header entries that carry this context in a SOFARPC request.
    pub fn to_bolt(&self, application: &str) -> [(String, String); 6] {
        let sampled = if self.identity.is_sampled {
            "true"
        } else {
            "false"
        };

        let entries = [
            (TRACE, self.trace()),
            (SPAN, self.span()),
            (SAMPLED, sampled),
            (BUSINESS, self.business_baggage()),
            (SYSTEM, self.system_baggage()),
            (APPLICATION, application),
        ];
        entries.map(|(key, value)| (key.to_owned(), value.to_owned()))
    }

    /// Returns true if `key` is one of the trace headers that [`to_bolt`](Self::to_bolt) writes or
    /// replaces.
    pub fn is_own_entry(key: &str) -> bool {
        [
            TRACE,
            SPAN,
            SAMPLED,
            BUSINESS,
            SYSTEM,
            APPLICATION,
            FULL_CONTEXT,
        ]
        .contains(&key)
    }

    /// Parses the string form, `tcid=..&spid=..&pspid=..&sample=true&`, followed by any baggage.
    pub fn from_text(text: &str) -> Option<Self> {
        let mut identity = SpanIdentity {
            is_sampled: true,
            ..SpanIdentity::default()
        };
        let mut system = String::new();
        let mut business = String::new();

        for (key, value) in text.split('&').filter_map(|pair| pair.split_once('=')) {
            match key {
                "tcid" => identity.trace = value.into(),
                "spid" => identity.span = value.into(),
                "pspid" => {}
                "sample" => identity.is_sampled = value != "false",
                _ => {
                    let (baggage, key) = match key.strip_prefix("_sys_") {
                        Some(key) => (&mut system, key),
                        None => (&mut business, key),
                    };
                    let _ = write!(baggage, "{key}={value}&");
                }
            }
        }

        identity.baggage = Baggage::shared(&system, &business, "");
        (!identity.trace.text().is_empty() && !identity.span.is_empty())
            .then(|| Self::from_identity(identity))
    }

    /// Formats the context as `tcid=..&spid=..&pspid=..&sample=true&`, followed by any baggage.
    pub fn to_text(&self) -> String {
        let parent = self
            .span()
            .rsplit_once('.')
            .map_or("", |(parent, _)| parent);
        let mut text = format!(
            "tcid={}&spid={}&pspid={parent}&sample={}&",
            self.trace(),
            self.span(),
            self.identity.is_sampled
        );

        for item in self.system_baggage().split_terminator('&') {
            let _ = write!(text, "_sys_{item}&");
        }
        text + self.business_baggage()
    }

    /// Extracts the context from HTTP headers in SOFATracer, Triple, W3C or Zipkin B3 format.
    /// `header` is called with lower-case names.
    pub fn from_http<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let header = |name: &str| header(name).filter(|value| !value.is_empty());

        // SOFATracer's complete context, URL-encoded in one header.
        let encoded_context = |name| Self::from_text(&url_decode(header(name)?));
        if let Some(mut context) = encoded_context(HEAD).or_else(|| encoded_context(FULL_CONTEXT)) {
            context.identity.is_from_http_request = true;
            return Some(context);
        }

        // SOFATracer's IDs in separate headers.
        let either = |primary, fallback| header(primary).or_else(|| header(fallback));
        if let Some(trace) = either("sofa-traceid", "tri-trace-traceid") {
            let business = either("tri-trace-biz-baggage", "sofapenattrs").unwrap_or_default();
            let system = header("tri-trace-sys-baggage").unwrap_or_default();
            let caller = header("tri-trace-current-app").unwrap_or_default();
            return Some(Self::from_identity(SpanIdentity {
                trace: trace.into(),
                span: either("sofa-rpcid", "tri-trace-rpcid")
                    .unwrap_or("0")
                    .into(),
                is_sampled: header("tri-trace-samp") != Some("false"),
                is_from_http_request: true,
                has_caller: true,
                baggage: Baggage::shared(system, business, caller),
                ..SpanIdentity::default()
            }));
        }

        Self::from_w3c_or_b3(header)
    }

    /// Extracts the context from W3C's `traceparent`, or from the single or multiple headers of B3.
    fn from_w3c_or_b3<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let incoming_context = |trace: &str, span: &str, is_sampled| {
            Self::from_identity(SpanIdentity {
                trace: trace.into(),
                span: span.into(),
                is_sampled,
                is_from_http_request: true,
                ..SpanIdentity::default()
            })
        };
        // The lengths are in hexadecimal digits.
        let is_hex_pair = |trace: &str, span: &str| is_id(trace, 32) && is_id(span, 16);

        // A malformed header must not hide a valid one in another format.
        let w3c = |text: &str| {
            let mut parts = text.trim().split('-');
            let _version = parts.next()?;
            let trace = parts.next()?;
            let span = parts.next()?;
            let flags = parts.next()?;
            let is_sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
            is_hex_pair(trace, span).then(|| incoming_context(trace, span, is_sampled))
        };
        let b3 = |text: &str| {
            let mut parts = text.split('-');
            let trace = parts.next()?;
            let span = parts.next()?;
            is_hex_pair(trace, span)
                .then(|| incoming_context(trace, span, parts.next() != Some("0")))
        };
        let w3c_context = header("traceparent").and_then(w3c);
        if let Some(context) = w3c_context.or_else(|| b3(header("b3")?)) {
            return Some(context);
        }

        let trace = header("x-b3-traceid")?;
        let span = header("x-b3-spanid")?;
        // SOFATracer's HTTP plugins write SOFATracer IDs into the B3 headers.
        if !is_hex_pair(trace, span) && !is_sofa_id_pair(trace, span) {
            return None;
        }

        let is_sampled = !matches!(header("x-b3-sampled"), Some("0" | "false"));
        let mut context = incoming_context(trace, span, is_sampled);
        // SOFATracer marks a load test in its baggage.
        if header("baggage-mark").or_else(|| header("baggage-sys-mark")) == Some("T") {
            context.identity.baggage = Baggage::shared("", LOAD_TEST, "");
        }
        Some(context)
    }

    /// Extracts the context from an HTTP header map in a single pass.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()));
        Self::from_http(collect_headers(&HTTP_HEADERS, headers))
    }

    /// Extracts the context from entries that may be either SOFARPC or HTTP headers.
    pub fn from_any_entries<'a>(
        entries: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone,
    ) -> Option<Self> {
        Self::from_bolt(collect_headers(&BOLT_HEADERS, entries.clone()))
            .or_else(|| Self::from_http(collect_headers(&HTTP_HEADERS, entries)))
    }

    /// Returns HTTP headers in SOFATracer and W3C format. The last header includes the baggage.
    pub fn to_http(&self) -> [(&'static str, String); 4] {
        let trace = to_hex(&self.trace_bytes());
        let span = to_hex(&self.span_bytes());
        let flags = u8::from(self.identity.is_sampled);
        [
            ("SOFA-TraceId", self.trace().to_owned()),
            ("SOFA-RpcId", self.span().to_owned()),
            ("traceparent", format!("00-{trace}-{span}-{flags:02x}")),
            (FULL_CONTEXT, self.to_text()),
        ]
    }

    /// Returns HTTP headers for a receiver of unknown type: those of [`to_http`](Self::to_http) and
    /// [`to_b3`](Self::to_b3), and `sftc_head`. SOFATracer's HTTP plugins read only the B3 headers.
    pub fn to_any_http(&self) -> Vec<(&'static str, String)> {
        let whole = (HEAD, url_encode(&self.to_text()));
        let load_test = self
            .is_load_test()
            .then(|| ("baggage-mark", "T".to_owned()));
        let standard = self.to_http().into_iter().chain(self.to_b3());
        standard.chain([whole]).chain(load_test).collect()
    }

    /// Returns the entry that carries this context in a string map, such as message properties.
    pub fn to_text_map(&self) -> (&'static str, String) {
        (HEAD, self.to_text())
    }

    /// Extracts the context from a string map, such as message properties.
    pub fn from_text_map<'a>(entry: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        Self::from_text(&url_decode(entry(HEAD)?))
    }

    /// Returns the attachment that carries this context in a Dubbo request.
    pub fn to_dubbo(&self) -> (&'static str, String) {
        (Self::DUBBO_ATTACHMENT, self.to_text())
    }

    /// Extracts the context from the attachments of a Dubbo request.
    pub fn from_dubbo<'a>(attachment: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        Self::from_text(attachment(Self::DUBBO_ATTACHMENT)?)
    }

    /// Returns the SOFARPC and W3C headers for a Triple or gRPC request.
    pub fn to_triple(&self, application: &str) -> Vec<(&'static str, String)> {
        let [trace, span, parent, _] = self.to_http();
        let sampled = self.identity.is_sampled.to_string();
        let triple_headers = [
            ("tri-trace-traceid", trace.1.clone()),
            ("tri-trace-rpcid", span.1.clone()),
            ("tri-trace-samp", sampled),
            ("tri-trace-biz-baggage", self.business_baggage().to_owned()),
            ("tri-trace-sys-baggage", self.system_baggage().to_owned()),
            ("tri-trace-current-app", application.to_owned()),
        ];

        let headers = triple_headers.into_iter().chain([trace, span, parent]);
        headers.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Returns the Zipkin B3 headers.
    pub fn to_b3(&self) -> [(&'static str, String); 3] {
        let sampled = if self.identity.is_sampled { "1" } else { "0" };
        [
            ("X-B3-TraceId", to_hex(&self.trace_bytes())),
            ("X-B3-SpanId", to_hex(&self.span_bytes())),
            ("X-B3-Sampled", sampled.to_owned()),
        ]
    }

    /// Name of the attachment in which SOFATracer's Dubbo plugins carry the context, in the format
    /// of [`to_text`](Self::to_text).
    pub const DUBBO_ATTACHMENT: &'static str = "dubbo.rpc.sofa.tracer";
}

/// Returns the calling application's name.
fn caller_application<'a>(entry: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    let caller = entry(JAVA_APPLICATION).or_else(|| entry(APPLICATION));
    caller.unwrap_or_default()
}

/// Collects the values of `names` in one pass over `entries`, and returns a lookup function.
fn collect_headers<'a, const N: usize>(
    names: &'static [&str; N],
    entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> impl Fn(&str) -> Option<&'a str> {
    let mut found = [None; N];
    for (key, value) in entries {
        let matches_key = |name: &&str| name.as_bytes().eq_ignore_ascii_case(key);
        if let Some(index) = names.iter().position(matches_key) {
            found[index] = found[index].or(std::str::from_utf8(value).ok());
        }
    }
    move |name| found[names.iter().position(|candidate| *candidate == name)?]
}

/// Baggage item that marks a load test.
const LOAD_TEST: &str = "mark=T&";

/// Returns true if `id` has at most `digits` hex digits and is not all zeros.
fn is_id(id: &str, digits: usize) -> bool {
    id.len() <= digits
        && id.bytes().any(|byte| byte != b'0')
        && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns true for SOFATracer IDs: a span ID such as `0.1`, and a trace ID that may end in `T` for
/// a load test.
fn is_sofa_id_pair(trace: &str, span: &str) -> bool {
    let mut numbers = span.split('.');
    numbers.next() == Some("0")
        && numbers
            .all(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
        && is_id(trace.strip_suffix('T').unwrap_or(trace), 33)
}

/// Encodes a header value like Java's `URLEncoder`.
fn url_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'.')
        .remove(b'-')
        .remove(b'*')
        .remove(b'_');
    let mut encoded = String::with_capacity(text.len() * 2);
    let parts = utf8_percent_encode(text, ESCAPED);
    encoded.extend(parts.map(|part| if part == "%20" { "+" } else { part }));
    encoded
}

/// URL-decodes `text`, unless it contains `=` and is therefore not encoded.
fn url_decode(text: &str) -> Cow<'_, str> {
    if text.contains('=') {
        return text.into();
    }
    let spaced = text.replace('+', " ");
    percent_decode_str(&spaced)
        .decode_utf8_lossy()
        .into_owned()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup_in<'a>(pairs: &'a [(String, String)]) -> impl Fn(&str) -> Option<&'a str> {
        |key| {
            pairs
                .iter()
                .find(|(name, _)| name == key)
                .map(|(_, value)| value.as_str())
        }
    }

    #[test]
    fn bolt_context_is_read_from_separate_and_combined_headers() {
        let text = "tcid=c0000202&spid=0.1&pspid=0&sample=true&_sys_mark=T&customer=vip%3D1&";
        let context = SpanContext::from_text(text).unwrap();
        assert_eq!(context.to_text(), text);
        assert!(context.is_load_test());
        assert_eq!(context.baggage(), "mark=T&customer=vip%3D1&");

        let java_context = SpanContext::from_text("tcid=c0000202&spid=0.1&mark=T&");
        assert!(java_context.unwrap().is_load_test());

        let header = context.to_bolt("shop");
        let read = SpanContext::from_bolt(lookup_in(&header)).unwrap();
        assert_eq!(read.to_text(), text);

        let bytes = |header: &[(String, String)]| {
            let header = header
                .iter()
                .map(|(key, value)| (key.as_bytes(), value.as_bytes()));
            SpanContext::of_request_entries(header, || 1)
        };
        let single_pass = bytes(&header);
        assert_eq!(
            (single_pass.to_text(), single_pass.caller()),
            (text.to_owned(), "shop")
        );

        let untraced = bytes(&[("app".to_owned(), "till".to_owned())]);
        assert_eq!((untraced.span(), untraced.caller()), ("0", "till"));

        let whole = [(FULL_CONTEXT, text), ("app", "till")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let whole = SpanContext::from_bolt(lookup_in(&whole)).unwrap();
        assert_eq!((whole.to_text(), whole.caller()), (text.to_owned(), "till"));

        assert_eq!(
            (read.child().span(), read.child().span()),
            ("0.1.1", "0.1.2")
        );
        assert_eq!(read.child().parent_bytes(), Some(read.span_bytes()));
    }

    /// Converts header names to lower case, as servers do.
    fn lowercase_names(headers: Vec<(&'static str, String)>) -> Vec<(String, String)> {
        let headers = headers.into_iter();
        headers
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect()
    }

    #[test]
    fn context_round_trips_through_every_protocol() {
        let text = "tcid=c0000202&spid=0.1&pspid=0&sample=false&_sys_mark=T&customer=vip%3D1&";
        let context = SpanContext::from_text(text).unwrap();
        assert_eq!(
            context.to_dubbo(),
            ("dubbo.rpc.sofa.tracer", text.to_owned())
        );
        assert_eq!(context.to_text_map(), ("sftc_head", text.to_owned()));

        let as_entries = |(key, value): (&str, String)| [(key.to_owned(), value)];
        let dubbo = SpanContext::from_dubbo(lookup_in(&as_entries(context.to_dubbo())));
        let message = SpanContext::from_text_map(lookup_in(&as_entries(context.to_text_map())));
        let triple = lowercase_names(context.to_triple("shop"));
        let triple = SpanContext::from_http(lookup_in(&triple));
        let mut any = lowercase_names(context.to_any_http());
        let http = SpanContext::from_http(lookup_in(&any));

        for read in [dubbo, message, triple, http] {
            assert_eq!(read.unwrap().to_text(), text);
        }

        // SOFATracer's HTTP plugins read only these headers.
        any.retain(|(name, _)| name.starts_with("x-b3") || name.starts_with("baggage"));
        let plugin = SpanContext::from_http(lookup_in(&any)).unwrap();
        assert!(plugin.is_load_test() && !plugin.identity.is_sampled);
        assert_eq!(plugin.trace_bytes(), context.trace_bytes());

        let triple = lowercase_names(context.to_triple("shop"));
        let received = SpanContext::from_http(lookup_in(&triple)).unwrap();
        assert_eq!(received.caller(), "shop");
    }

    /// The headers are as `AbstractTextB3Formatter.java` and `HttpHeadersFormatter.java` write
    /// them.
    #[test]
    fn headers_of_sofatracer_http_plugins_are_parsed() {
        let b3 = [
            ("x-b3-traceid", "c00002021797746106691100225426"),
            ("x-b3-spanid", "0.1.2"),
            ("x-b3-parentspanid", "0.1"),
            ("x-b3-sampled", "true"),
        ];
        let whole =
            "tcid%3Dc00002021797746106691100225426%26spid%3D0.1.2%26pspid%3D0.1%26sample%3Dtrue%26";

        for headers in [&b3[..], &[("sftc_head", whole)]] {
            let header = |key: &str| Some(headers.iter().find(|(name, _)| *name == key)?.1);
            let context = SpanContext::from_http(header).unwrap();
            assert_eq!(
                (context.trace(), context.span()),
                ("c00002021797746106691100225426", "0.1.2")
            );
        }

        for (trace, span) in [("c0", "1.2"), ("c0", "0."), ("c0", "0.x"), ("0", "0")] {
            let header = |key: &str| match key {
                "x-b3-traceid" => Some(trace),
                "x-b3-spanid" => Some(span),
                _ => None,
            };
            assert!(SpanContext::from_http(header).is_none(), "{trace} {span}");
        }
    }

    #[test]
    fn w3c_b3_and_sofa_http_headers_are_parsed() {
        let read = |headers: &[(&str, &str)]| {
            let header = |key: &str| {
                headers
                    .iter()
                    .find(|(name, _)| *name == key)
                    .map(|(_, value)| *value)
            };
            SpanContext::from_http(header)
        };

        // The same IDs in W3C format, and in the single and multiple headers of B3.
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let span = "00f067aa0ba902b7";
        let traceparent = format!("00-{trace}-{span}-01");
        for headers in [
            &[("traceparent", traceparent.as_str())][..],
            &[("b3", &traceparent[3..])],
            &[("x-b3-traceid", trace), ("x-b3-spanid", span)],
        ] {
            let context = read(headers).unwrap();
            assert_eq!((context.trace(), context.span()), (trace, span));
            let header_pairs = headers.iter().map(|(name, value)| {
                let name = http::HeaderName::from_bytes(name.as_bytes()).unwrap();
                (name, http::HeaderValue::from_str(value).unwrap())
            });
            let single_pass = SpanContext::from_headers(&header_pairs.collect()).unwrap();
            assert_eq!(single_pass.to_text(), context.to_text());
            assert_eq!(context.to_http()[2].1, traceparent);
            assert_eq!(context.child().parent_bytes(), Some(context.span_bytes()));
        }

        assert_eq!(
            read(&[("sofa-traceid", "c0"), ("sofa-rpcid", "0.1")])
                .unwrap()
                .span(),
            "0.1"
        );

        // Triple's IDs survive a conversion to B3.
        let sofa = read(&[("tri-trace-traceid", "c0"), ("tri-trace-rpcid", "0.1")]).unwrap();
        let b3 = sofa
            .to_b3()
            .map(|(name, value)| (name.to_lowercase(), value));
        let reparsed = SpanContext::from_http(lookup_in(&b3)).unwrap();
        assert_eq!(reparsed.trace_bytes(), sofa.trace_bytes());
        assert_eq!(reparsed.span_bytes(), sofa.span_bytes());

        for malformed in [
            "",
            "00",
            "00-0-0-01",
            "00-zz-00f067aa0ba902b7-01",
            "00-11-22-é",
        ] {
            assert!(read(&[("traceparent", malformed)]).is_none(), "{malformed}");
        }
    }

    #[test]
    fn malformed_header_does_not_hide_a_valid_one() {
        let header = |name: &str| match name {
            "traceparent" => Some("junk"),
            "b3" => Some("80f198ee56343ba864fe8b2a57d3eff7-e457b5a2e4d86bd1-1"),
            _ => None,
        };
        assert_eq!(
            SpanContext::from_http(header).unwrap().span(),
            "e457b5a2e4d86bd1"
        );
    }
}

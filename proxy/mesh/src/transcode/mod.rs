//! The `transcoder` filter, which converts HTTP requests to other protocols
//! (`mosn/mosn:pkg/filter/stream/transcoder`).

mod binding;
mod bolt;
mod dubbo;
mod grpc;
mod java;
mod query;
mod template;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost_reflect::MethodDescriptor;
use serde_json::{Value as Json, json};

pub(crate) use self::grpc::convert_response as grpc_response;
use self::java::Protocol;
pub(crate) use self::template::Template;
use crate::config::{HttpVersion, Section};
use crate::failure::{Cause, Failure};
use crate::filter::{Extension, Filter, Phase, Verdict};
use crate::http::{self, Body, RequestHead, Response};
use crate::request::Request;
use crate::route::Route;
use crate::rpc::Codec;

/// Maximum size of a message that is converted, in bytes.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
const JSON: &str = "application/json";

/// The transcoders of a filter. The first whose header condition holds applies.
#[derive(Debug)]
pub(crate) struct TranscoderRules(Vec<(Option<HeaderCondition>, Arc<Transcoder>)>);

/// The name and the value of a header.
type HeaderCondition = (String, String);

#[derive(Debug)]
pub(crate) enum Transcoder {
    /// Only selects the version of HTTP towards the host.
    Version(HttpVersion),
    /// Uses the headers and the body as the header map and the content of a Bolt frame.
    RawBolt,
    Java(java::JavaGateway),
    Grpc(grpc::GrpcGateway),
}

/// A request in the protocol of its host.
pub(crate) enum Transcoded {
    Call {
        codec: &'static dyn Codec,
        service: String,
        frame: Vec<u8>,
        json_arguments: Vec<serde_json::Value>,
    },
    Grpc {
        head: RequestHead,
        message: Vec<u8>,
        method: MethodDescriptor,
    },
}

impl TranscoderRules {
    /// Parses the `transcoder` filter into a list of transcoders, each with the header that a
    /// request must have to use it.
    pub(crate) fn read(section: &Section<'_>) -> Self {
        // MOSN can also transcode before routing. Routes here always match the HTTP request.
        section.accept_unused(&["trans"]);

        let rule_sections = section.sections("rules");
        let rules = rule_sections.iter().filter_map(|rule| {
            let matcher = rule.section_or_empty("matcher_config")?;
            if let Some(other) = matcher
                .text("matcher_type")
                .filter(|kind| *kind != "simpleMatcher")
            {
                matcher.error(
                    "matcher_type",
                    format!("unknown matcher {other:?}: expected simpleMatcher"),
                );
            }

            let header = matcher.section("config").and_then(|header| {
                Some((
                    header.required_text("name")?.to_owned(),
                    header.required_text("value")?.to_owned(),
                ))
            });

            let info = rule.section_or_empty("rule_info")?;
            info.accept_unused(&["description"]);
            // The type may be omitted if it follows from the upstream protocol.
            let kind_for_protocol = match info.text("upstream_protocol") {
                Some("Http1") => Some("http2Tohttp"),
                Some("Http2") => Some("httpTohttp2"),
                Some("bolt") => Some("http2bolt_simple"),
                _ => None,
            };
            let kind = info
                .text("type")
                .or(kind_for_protocol)
                .or_else(|| info.required_text("type"))?;

            Some((
                header,
                Transcoder::read(kind, &info.section_or_empty("config")?)?,
            ))
        });

        let mut rules: Vec<_> = rules.collect();
        // A top-level `type` is the fallback for requests that match no rule.
        rules.extend(
            section
                .text("type")
                .and_then(|kind| Some((None, Transcoder::read(kind, section)?))),
        );
        Self(rules)
    }
}

impl Filter for TranscoderRules {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        for (_, transcoder) in &self.0 {
            if let Transcoder::Grpc(gateway) = &**transcoder
                && let Err(failure) = gateway.check_native_path(request)
            {
                return Verdict::Reject(transcoder.add_json_body(failure));
            }
        }

        let header_matches = |(name, value): &HeaderCondition| {
            request.header(name).is_some_and(|actual| actual == *value)
        };
        let matching_rule = self
            .0
            .iter()
            .find(|(header, _)| header.as_ref().is_none_or(header_matches));
        matching_rule.map_or(Verdict::Continue, |(_, transcoder)| {
            Verdict::Extend(Extension::Transcode(transcoder.clone()))
        })
    }
}

impl Transcoder {
    fn read(kind: &str, section: &Section<'_>) -> Option<Arc<Self>> {
        Some(Arc::new(match kind {
            "http2Tohttp" => Self::Version(HttpVersion::One),
            "httpTohttp2" => Self::Version(HttpVersion::Two),
            "http2bolt_simple" => Self::RawBolt,
            "json2bolt" => Self::Java(java::JavaGateway::read(section, Protocol::Bolt)?),
            "json2dubbo" => Self::Java(java::JavaGateway::read(section, Protocol::Dubbo)?),
            "json2grpc" => Self::Grpc(grpc::GrpcGateway::read(section)?),
            other => {
                let supported = "json2bolt, json2dubbo, json2grpc, http2bolt_simple, httpTohttp2 or http2Tohttp";
                section.warn(
                    "type",
                    format!("unknown transcoder {other:?} is ignored: expected {supported}"),
                );
                return None;
            }
        }))
    }

    pub(crate) fn version(&self) -> Option<HttpVersion> {
        match self {
            Self::Version(version) => Some(*version),
            Self::Grpc(_) => Some(HttpVersion::Two),
            Self::RawBolt | Self::Java(_) => None,
        }
    }

    /// Returns whether the request's body has to be converted. Native gRPC calls pass through.
    pub(crate) fn needs_conversion(&self, head: &RequestHead) -> bool {
        match self {
            Self::Version(_) => false,
            Self::Grpc(_) => !http::grpc::is_grpc(&head.headers),
            Self::RawBolt | Self::Java(_) => true,
        }
    }

    /// Reads and converts a request. `timeout` is passed on to the host.
    pub(crate) async fn convert_request(
        &self,
        head: &RequestHead,
        mut body: Body,
        timeout: Duration,
    ) -> Result<Transcoded, Failure> {
        if head.is_websocket {
            return Err(invalid_request("a WebSocket cannot be converted"));
        }

        let (body, _) = body.collect(MESSAGE_BYTES_MAX).await?;
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        match self {
            Self::Java(gateway) => gateway.convert_request(head, &body, timeout_ms),
            Self::Grpc(gateway) => gateway.convert_request(head, &body, timeout_ms),
            Self::RawBolt | Self::Version(_) => bolt::encode_raw_request(head, &body, timeout_ms),
        }
    }

    /// Returns the frames to try if the server cannot decode the first, and so has not executed it.
    pub(crate) fn alternative_frames(
        &self,
        head: &RequestHead,
        arguments: Vec<serde_json::Value>,
        timeout: Duration,
    ) -> impl Iterator<Item = Vec<u8>> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let frames = match self {
            Self::Java(gateway) => Some(gateway.alternative_frames(head, arguments, timeout_ms)),
            _ => None,
        };
        frames.into_iter().flatten()
    }

    /// Converts the response frame of a [`Transcoded::Call`].
    pub(crate) fn convert_response(&self, frame: &[u8]) -> Result<Response, Failure> {
        match self {
            Self::Java(gateway) => gateway.convert_response(frame),
            _ => bolt::decode_raw_response(frame),
        }
    }

    /// Gives a failure a JSON body if the caller expects JSON.
    pub(crate) fn add_json_body(&self, mut failure: Failure) -> Failure {
        if matches!(self, Self::Java(_) | Self::Grpc(_)) {
            let response = failure.response.get_or_insert_default();
            if response.body.is_empty() {
                response.headers.set("content-type", JSON);
                response.body = json!({ "message": failure.text }).to_string().into();
            }
        }
        failure
    }
}

/// Returns the failure of a request that does not fit its method.
fn invalid_request(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Cause::Codec, reason.to_string())
}

/// Returns the failure of a response that cannot be converted.
fn undecodable_response(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Cause::Lost, format!("cannot decode the response: {reason}"))
}

/// Parses a JSON body. Returns `None` if it is empty.
fn parse_json(
    body: &[u8],
    parse: fn(&[u8]) -> serde_json::Result<Json>,
) -> Result<Option<Json>, Failure> {
    let body = body
        .strip_prefix(b"\xef\xbb\xbf")
        .unwrap_or(body)
        .trim_ascii();
    (!body.is_empty())
        .then(|| parse(body))
        .transpose()
        .map_err(|error| invalid_request(format!("invalid JSON: {error}")))
}

fn json_response(status: u16, json: &Json) -> Response {
    Response::new(status, JSON, Bytes::from(json.to_string()))
}

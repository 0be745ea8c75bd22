//! The properties that a module can read, with Envoy's names and encodings
//! (`envoyproxy/envoy:docs/root/intro/arch_overview/advanced/attributes.rst`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use diwan_core_net::Address;
use tokio::time::Instant;

use super::host::{Host, StreamState};
use super::sandbox::Status;
use crate::cluster::{self, Cluster};
use crate::metrics::ShardedMetrics;
use crate::request::Request;

/// Maximum number of properties that a module can set for one request, and their maximum size.
const CUSTOM_PROPERTIES_MAX: usize = 256;
const CUSTOM_PROPERTY_BYTES_MAX: usize = 64 << 10;

/// The facts about a request that are not in its headers.
pub(super) struct Properties {
    pub(super) is_http: bool,
    pub(super) metrics: Arc<ShardedMetrics>,
    protocol: &'static str,
    peer: SocketAddr,
    local: Address,
    listener: String,
    started_at: Instant,
    body_bytes: u64,
    pub(super) status: Option<u16>,
    pub(super) upstream: Option<(Arc<Cluster>, Arc<cluster::Host>)>,
    custom: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Properties {
    pub(super) fn from_request(request: &dyn Request) -> Self {
        let listener = request.listener();
        let protocol = match request.protocol() {
            "Http1" => "HTTP/1.1",
            "Http2" => "HTTP/2",
            other => crate::rpc::codec_by_name(other).map_or("", |codec| codec.name()),
        };

        Self {
            is_http: !request.is_rpc_call(),
            metrics: listener.metrics.clone(),
            protocol,
            peer: request.peer(),
            local: listener.address.clone(),
            listener: listener.name.clone(),
            started_at: request.resumed_at(),
            body_bytes: request.body_bytes(),
            status: None,
            upstream: None,
            custom: BTreeMap::new(),
        }
    }

    pub(super) fn set(&mut self, path: &[u8], value: &[u8]) -> Result<(), Status> {
        if path.len() + value.len() > CUSTOM_PROPERTY_BYTES_MAX
            || self.custom.len() == CUSTOM_PROPERTIES_MAX && !self.custom.contains_key(path)
        {
            return Err(Status::INTERNAL_FAILURE);
        }
        self.custom.insert(path.to_vec(), value.to_vec());
        Ok(())
    }
}

/// Returns the property whose path has its parts separated by null bytes.
pub(super) fn read_property(host: &Host, path: &[u8]) -> Option<Vec<u8>> {
    let parts: Vec<_> = str::from_utf8(path)
        .ok()?
        .trim_end_matches('\0')
        .split('\0')
        .collect();

    match parts[..] {
        ["plugin_name" | "plugin_vm_id"] => Some(host.plugin.program.name.clone().into()),
        ["plugin_root_id"] => Some(host.plugin.root_id.clone().into()),
        _ => {
            let stream = host.streams.get(&host.context)?;
            read_stream_property(stream, &parts)
                .or_else(|| stream.properties.custom.get(path).cloned())
        }
    }
}

/// Returns the value of one of Envoy's attributes of a request, or `None` if it is unknown or not
/// available yet. Numbers are encoded as 64-bit little-endian integers.
fn read_stream_property(stream: &StreamState, path: &[&str]) -> Option<Vec<u8>> {
    let properties = &stream.properties;
    let [request, response] = &stream.messages;
    let header = |name| request.headers.get(name).map(<[u8]>::to_vec);
    let text = |text: &str| Some(text.as_bytes().to_vec());
    let number = |number: u64| Some(number.to_le_bytes().to_vec());
    let target = || {
        request
            .headers
            .get(":path")
            .map(|target| target.splitn(2, |byte| *byte == b'?'))
    };

    match *path {
        ["request", "path"] => header(":path"),
        ["request", "url_path"] => target()?.next().map(<[u8]>::to_vec),
        ["request", "query"] => Some(target()?.nth(1).unwrap_or_default().to_vec()),
        ["request", "host"] => header(":authority"),
        ["request", "scheme"] => header(":scheme"),
        ["request", "method"] => header(":method"),
        ["request", "referer"] => header("referer"),
        ["request", "useragent"] => header("user-agent"),
        ["request", "id"] => header("x-request-id"),
        ["request", "headers", name] => header(name),
        ["request", "protocol"] => text(properties.protocol),
        ["request", "size"] => number(properties.body_bytes),
        ["request", "time"] => number(
            diwan_core_clock::since_epoch(SystemTime::now() - properties.started_at.elapsed())
                .as_nanos() as u64,
        ),
        ["request", "duration"] => number(properties.started_at.elapsed().as_nanos() as u64),
        ["response", "code"] => number(properties.status?.into()),
        ["response", "headers", name] => response.headers.get(name).map(<[u8]>::to_vec),
        ["response", "trailers", name] => response.trailers.get(name).map(<[u8]>::to_vec),
        ["response", "grpc_status"] => number(
            response
                .trailers
                .number("grpc-status")
                .or(response.headers.number("grpc-status"))?,
        ),
        ["source", "address"] => text(&properties.peer.to_string()),
        ["source", "port"] => number(properties.peer.port().into()),
        ["destination", "address"] => text(&properties.local.to_string()),
        ["destination", "port"] => number(properties.local.port()?.port().into()),
        ["listener_name"] => text(&properties.listener),
        ["cluster_name"] | ["xds", "cluster_name"] => text(&properties.upstream.as_ref()?.0.name),
        ["upstream", "address"] => text(&properties.upstream.as_ref()?.1.address),
        _ => None,
    }
}

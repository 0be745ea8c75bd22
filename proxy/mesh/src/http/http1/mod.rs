//! HTTP/1.1 (RFC 9112), on top of `httparse`.
//!
//! The proxy has its own connection handling so that targets, header names and reason phrases pass
//! unchanged, and so that one task carries a request from the caller to the host and back.

mod client;
mod framing;
mod head;
mod server;
mod wire;

use bytes::BytesMut;
pub(super) use client::{IdleConnections, Lease};
pub(super) use server::serve_connection;

use super::Chunk;

/// A message that violates the protocol or a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{1}")]
struct ParseError(u16, &'static str);

/// Parses `data` as pipelined requests and as a response. The result must not depend on how the
/// input is split, and a request must keep its meaning when it is written and parsed again.
pub(crate) fn fuzz_messages(data: &[u8]) {
    let _ = head::parse_response(&mut data.into(), &hyper::Method::GET);
    let unsplit_requests = parse_requests(data, data.len().max(1));
    assert_eq!(unsplit_requests, parse_requests(data, 1 + data.len() % 7));
    for (head, _) in unsplit_requests {
        let parsed = head::parse_request(&mut head[..].into())
            .ok()
            .flatten()
            .expect("a written head is valid");
        assert_eq!(head, encode_request_head(&parsed));
    }
}

fn encode_request_head(request: &head::ParsedRequest) -> Vec<u8> {
    let mut out = Vec::new();
    head::write_request(&mut out, &request.head, "host", request.framing.length());
    out
}

/// Returns the head and content of each complete request, for input that arrives in `step` bytes.
fn parse_requests(data: &[u8], step: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut input = BytesMut::new();
    let mut chunks = data.chunks(step);
    let mut fill = |input: &mut BytesMut| chunks.next().map(|chunk| input.extend_from_slice(chunk));

    let next_request = || {
        let mut request = loop {
            match head::parse_request(&mut input).ok()? {
                Some(request) => break request,
                None => fill(&mut input)?,
            }
        };

        let head = encode_request_head(&request);
        let mut content = Vec::new();
        while request.framing != framing::Framing::Done {
            match request.framing.decode(&mut input).ok()? {
                Some(Chunk::Data(data)) => content.extend_from_slice(&data),
                None if request.framing != framing::Framing::Done => fill(&mut input)?,
                _ => {}
            }
        }
        Some((head, content))
    };
    std::iter::from_fn(next_request).collect()
}

//! Entry point and seeds for the fuzz target.

use diwan_core_http::server::decompress;

use super::jaeger_filter;
use super::kept::{KeptRequest, KeptResponse};
use super::lookout::LookoutMetrics;
use super::nodes;
use crate::store::{ServiceLinks, SpanQuery, fuzz_batches, read_entries};

/// Feeds `data` to the parsers for input from SOFALookout clients, applications and other nodes.
pub fn fuzz_api_parsers(data: &[u8]) {
    let metrics = LookoutMetrics::default();
    let plain = decompress("snappy", data.to_vec().into());
    for body in [data, &plain.unwrap_or_default()] {
        let _ = metrics.apply_body(body, "");
        let _ = metrics.render_page();
    }

    fuzz_batches(data);
    let _ = serde_json::from_slice::<KeptRequest>(data);
    let _ = serde_json::from_slice::<KeptResponse>(data).map(|response| response.ids().count());
    let _ = serde_json::from_slice::<nodes::PeerRequest>(data);
    let _ = read_entries(data);
    let _ = ServiceLinks::decode(data).map(|links| links.call_counts());
    if let Ok(text) = std::str::from_utf8(data) {
        let _ = jaeger_filter::parse_filter(text, &mut SpanQuery::default());
    }
}

/// Returns the seed corpus for the fuzz target.
pub fn api_parser_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 7] = [
        br#"{"op":"and","args":[{"call":{"op":"gt","args":[{"field":{"name":"duration","level":"span"}},{"scalar":{"value":"2s"}}]}},{"call":{"op":"eq","args":[{"attr":{"key":"a"}},{"scalar":{"value":"b"}}]}}]}"#,
        br#"{"op":"or","args":[{"call":{"op":"not","args":[{"call":{"op":"exists","args":[{"attr":{"key":"a"}}]}}]}},{"call":{"op":"regex","args":[{"field":{"name":"name","level":"span"}},{"scalar":{"value":"a[b-d]+"}}]}},{"call":{"op":"in","args":[{"attr":{"key":"a","level":"span"}},{"list":{"type":"int","values":["1"]}}]}}]}"#,
        br#"{"time":"2026-12-20T05:37:38+00:00","tags":{"app":"shop","_type_":"c"},"shop.orders":{"rate":27.0,"count":54}}	{"tags":{},"a":{"b.max":1}}"#,
        br#"{"kept":["0102"],"after":3,"epoch":7,"report":{"application":"shop","calls":2,"times":[[3,2]],"dropped":{"unsent":1}}}"#,
        br#"{"Find":{"service":null,"operation":"pay","start":{"min":0,"max":9},"duration":{"min":0,"max":9},"is_error":true,"conditions":[],"limit":20}}"#,
        br#"{"kept":["0102"],"last":3,"epoch":7,"is_partial":false}"#,
        &[11, 1 << 2, b'a', b'b', 5 << 2 | 1, 2],
    ];
    let requests = diwan_wire_otlp::fuzz::seeds();
    let seeds = seeds.into_iter().map(<[u8]>::to_vec);
    seeds.chain(requests).collect()
}

//! Loads whole traces from all nodes, within the memory budget.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use diwan_core_clock::unix_ns;
use diwan_core_http::server::StreamedJson;
use diwan_core_net::admission::{
    TELEMETRY_MEMORY, TelemetryMemory, TelemetryMemoryError, TelemetryWork,
};
use diwan_wire_otlp::to_hex;
use prost::Message as _;

use super::TraceService;
use super::nodes::{PeerRequest, ResultGaps};
use crate::SpanEntry;
use crate::store::{LOADED_SPANS_MAX, SpanQuery, SpanStore, TraceId, read_entries, write_entries};
use crate::trace::{TraceNode, arrange_as_tree};

/// Time within which an application exports its buffered spans of a requested trace.
const APPLICATION_EXPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time within which other nodes learn that a trace was requested.
const NODE_PROPAGATION_DELAY: Duration = Duration::from_millis(1_200);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Typical time for which applications buffer the spans of unsampled traces, in nanoseconds.
const APPLICATION_BUFFER_NS: u64 = 10_000_000_000;
/// The memory of a span and of its JSON is this constant plus a multiple of its encoded size.
const SPAN_OVERHEAD_BYTES: usize = 3 << 10;
const SPAN_EXPANSION: usize = 16;
/// The memory of a dependency graph for each span that it reads, and the most spans that it reads.
const LINK_BYTES_PER_SPAN: usize = 48;
const LINK_SPANS_MAX: u64 = 1_000_000;

/// A trace with its spans in the order of its tree.
pub(super) type LoadedTrace = (TraceId, Vec<TraceNode>);

/// The traces of a response, with the memory that is reserved for them.
pub(super) struct LoadedTraces {
    pub(super) traces: Vec<LoadedTrace>,
    pub(super) gaps: ResultGaps,
    memory: TelemetryMemory,
}

pub(super) type LoadResult = Result<LoadedTraces, TelemetryMemoryError>;

/// Returns the status of the response to a query that does not get its memory.
pub(super) fn memory_error_status(error: TelemetryMemoryError) -> StatusCode {
    match error {
        TelemetryMemoryError::TooLarge { .. } => StatusCode::UNPROCESSABLE_ENTITY,
        TelemetryMemoryError::Busy => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn query_memory() -> TelemetryMemory {
    TelemetryMemory::new(&TELEMETRY_MEMORY, TelemetryWork::Query)
}

pub(super) fn reserve_for_links(
    store: &SpanStore,
) -> Result<TelemetryMemory, TelemetryMemoryError> {
    let mut memory = query_memory();
    memory.grow_to(store.size().spans.min(LINK_SPANS_MAX) as usize * LINK_BYTES_PER_SPAN)?;
    Ok(memory)
}

fn span_bytes(entry: &SpanEntry) -> usize {
    SPAN_OVERHEAD_BYTES + SPAN_EXPANSION * entry.span.encoded_len()
}

/// Loads the local spans of these traces. They are charged to `memory` in addition to `bytes`.
fn load_local_spans(
    store: &SpanStore,
    ids: &[TraceId],
    memory: &mut TelemetryMemory,
    mut bytes: usize,
) -> Result<HashMap<TraceId, Vec<SpanEntry>>, TelemetryMemoryError> {
    let mut reserved = memory.grow_to(bytes);
    let spans = store.load_traces_while(ids, |entry| {
        bytes += span_bytes(entry);
        reserved = reserved.and_then(|()| memory.grow_to(bytes));
        reserved.is_ok()
    });
    reserved.map(|()| spans)
}

/// Returns the response to [`PeerRequest::Load`].
pub(super) fn encode_spans_for_peer(
    store: &SpanStore,
    ids: &[TraceId],
) -> Result<Vec<u8>, TelemetryMemoryError> {
    let mut memory = query_memory();
    let spans = load_local_spans(store, ids, &mut memory, 0)?;
    Ok(write_entries(spans.into_values().flatten().collect()))
}

impl LoadedTraces {
    /// Responds with `before`, the traces separated by commas, and `after`. Each trace is written
    /// off the node's main thread when the client is ready for it.
    pub(super) async fn into_response(
        self,
        [before, after]: [String; 2],
        write_trace: impl FnMut(LoadedTrace, &mut Vec<u8>) + Send + 'static,
    ) -> Response {
        let json = StreamedJson::list(
            before.into(),
            self.traces.into_iter(),
            write_trace,
            after.into(),
        );
        self.gaps
            .add_header(json.holding(self.memory).into_response(false).await)
    }
}

impl TraceService {
    /// Loads the traces from all nodes, in the order of `ids`.
    async fn load_traces(&self, ids: Vec<TraceId>) -> LoadResult {
        let mut loaded = LoadedTraces {
            traces: Vec::new(),
            gaps: ResultGaps::default(),
            memory: query_memory(),
        };
        if ids.is_empty() {
            return Ok(loaded);
        }

        let request = PeerRequest::Load(ids.iter().map(|id| to_hex(id)).collect());
        let remote_spans;
        (remote_spans, loaded.gaps) = self.query_other_nodes(&request, read_entries).await;

        let merge = move |store: &SpanStore| {
            let remote_bytes = remote_spans
                .iter()
                .flatten()
                .map(|(_, entry)| span_bytes(entry))
                .sum();
            let mut spans = load_local_spans(store, &ids, &mut loaded.memory, remote_bytes)?;
            for (trace, entry) in remote_spans.into_iter().flatten() {
                spans.entry(trace).or_default().push(entry);
            }

            loaded.gaps.has_more |= spans.values().map(Vec::len).sum::<usize>() >= LOADED_SPANS_MAX;
            let arrange = |id| Some((id, arrange_as_tree(spans.remove(&id)?)));
            loaded.traces = ids.into_iter().filter_map(arrange).collect();
            Ok(loaded)
        };
        // The query has no result only while the node shuts down.
        self.query_store(merge)
            .await
            .unwrap_or(Err(TelemetryMemoryError::Busy))
    }

    /// Loads the traces in the order of `ids`, and reports any spans that the cluster has lost.
    pub(super) async fn load_traces_with_losses(&self, ids: Vec<TraceId>) -> LoadResult {
        let (loaded, (status, _)) = tokio::join!(self.load_traces(ids), self.status());
        let mut loaded = loaded?;
        loaded.gaps = loaded.gaps.with_lost_spans(&status);
        Ok(loaded)
    }

    /// Finds the traces that match `query` and loads them.
    pub(super) async fn search_traces(&self, query: SpanQuery) -> LoadResult {
        let (ids, search_gaps) = self.find_trace_ids(query).await;
        let mut loaded = self.load_traces_with_losses(ids).await?;
        loaded.gaps.merge(search_gaps);
        Ok(loaded)
    }

    /// Returns whether an application may still buffer spans of a trace. `buffering_nodes` is the
    /// number of nodes that have such applications.
    fn may_have_buffered_spans(
        &self,
        id: &TraceId,
        trace: Option<&LoadedTrace>,
        buffering_nodes: u64,
    ) -> bool {
        let Some((_, nodes)) = trace else {
            return self.kept.has_polling_applications() || buffering_nodes > 0;
        };

        let ends = nodes.iter().map(|node| node.entry.span.end_time_unix_nano);
        let is_recent = ends
            .max()
            .is_some_and(|end| unix_ns().abs_diff(end) < APPLICATION_BUFFER_NS);
        is_recent && buffering_nodes > 0 && !self.kept.is_kept(id)
    }

    /// Loads a trace by ID. If applications may still buffer some of its spans, requests those
    /// spans and waits for them.
    pub(super) async fn load_awaiting_buffered_spans(&self, id: TraceId) -> LoadResult {
        let (loaded, (status, _)) = tokio::join!(self.load_traces(vec![id]), self.status());
        let mut loaded = loaded?;
        let buffering_nodes = status.nodes_whose_programs_hold;
        if !self.may_have_buffered_spans(&id, loaded.traces.first(), buffering_nodes) {
            loaded.gaps = loaded.gaps.with_lost_spans(&status);
            return Ok(loaded);
        }
        let has_spans = !loaded.traces.is_empty();
        drop(loaded);

        // The applications of other nodes learn of the request only through their own node.
        self.kept.mark_kept([id]);
        if buffering_nodes > u64::from(self.kept.has_buffering_application()) {
            tokio::time::sleep(NODE_PROPAGATION_DELAY).await;
        }

        let requested_at = tokio::time::Instant::now();
        while requested_at.elapsed() < APPLICATION_EXPORT_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
            if has_spans || !self.load_traces(vec![id]).await?.traces.is_empty() {
                // Give the other applications time to export their spans as well.
                tokio::time::sleep(POLL_INTERVAL * 3).await;
                break;
            }
        }

        self.load_traces_with_losses(vec![id]).await
    }
}

/// Appends a value whose serialisation cannot fail.
pub(super) fn write_json(value: &impl serde::Serialize, out: &mut Vec<u8>) {
    let _ = serde_json::to_writer(out, value);
}

//! Execution of a query on several shards, and merging of their rows.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use diwan_proxy_sharding::{Column, Format, Merger, Part, Rejection, RowMerge, Step};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError};

use super::client::ResponseEnd;
use super::parameters::UNSIGNED;
use super::statement::send_part;
use super::{CommandError, HeldConnection, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row};
use crate::packets::MESSAGE_BYTES_MAX;

/// Maximum size of the rows that one merge may hold in memory, in bytes.
pub(super) const ROWS_BYTES_MAX: usize = MESSAGE_BYTES_MAX;
/// Maximum number of bytes of unneeded rows to discard before closing the connection instead.
const UNREAD_BYTES_MAX: usize = 1 << 20;

/// A connection and the parts of a statement that it runs sequentially.
pub(super) struct Lane {
    pub(super) held: HeldConnection,
    pub(super) parts: VecDeque<usize>,
}

/// Location of the rows of one part of a statement.
enum PartRows {
    /// Rows buffered in memory, because the connection had to run another part.
    Buffered(VecDeque<Bytes>),
    /// Rows still to be read from the connection of the lane with this index.
    Streaming(usize),
    /// The part has not started, and is the next one of the lane with this index or follows it.
    NotStarted(usize),
    Ended,
}

/// The results of the parts of a query, from which a merge reads one row at a time.
struct PartResults<'a> {
    lanes: &'a mut [Lane],
    parts: &'a [Part],
    parameters: Option<&'a [Parameter]>,
    /// The column definitions of each part.
    columns: Vec<Vec<Column>>,
    /// The remaining rows of each part.
    rows: Vec<PartRows>,
    /// The combined warnings and status of the parts that have ended.
    total: OkPacket,
    /// The size of all rows that were buffered.
    buffered_bytes: usize,
}

impl<'a> PartResults<'a> {
    /// Starts the parts and reads their column definitions. The lanes work in parallel.
    async fn start(
        lanes: &'a mut [Lane],
        parts: &'a [Part],
        merge: &RowMerge,
        parameters: Option<&'a [Parameter]>,
    ) -> Result<Self, MergeError> {
        let mut results = Self {
            lanes,
            parts,
            parameters,
            columns: vec![Vec::new(); parts.len()],
            rows: parts.iter().map(|_| PartRows::Ended).collect(),
            total: OkPacket::default(),
            buffered_bytes: 0,
        };

        // Each round sends the next part of every lane, and only then reads the responses.
        loop {
            let mut sent_parts = Vec::new();
            for (lane_index, lane) in results.lanes.iter_mut().enumerate() {
                if let Some(part) = lane.parts.pop_front() {
                    send_part(&mut lane.held.backend, &parts[part], parameters).await?;
                    sent_parts.push((lane_index, part));
                }
            }
            if sent_parts.is_empty() {
                return Ok(results);
            }

            for (lane_index, part) in sent_parts {
                let lane = &mut results.lanes[lane_index];
                results.columns[part] = read_columns(&mut lane.held.backend).await?;
                if lane.parts.is_empty() || merge.is_sequential() {
                    results.rows[part] = PartRows::Streaming(lane_index);
                    // A sequential merge starts the other parts of the lane when it needs their
                    // rows.
                    for later_part in lane.parts.drain(..) {
                        results.rows[later_part] = PartRows::NotStarted(lane_index);
                        results.columns[later_part] = results.columns[part].clone();
                    }
                } else {
                    // A connection streams one result at a time, so buffer this one before its next
                    // part.
                    results.rows[part] = PartRows::Buffered(results.buffer_rows(lane_index).await?);
                }
            }
        }
    }

    /// Reads the rest of a lane's current result into memory.
    async fn buffer_rows(&mut self, lane_index: usize) -> Result<VecDeque<Bytes>, MergeError> {
        let mut rows = VecDeque::new();
        while let Some(row) = self.read_row(lane_index).await? {
            self.buffered_bytes += row.len();
            if self.buffered_bytes > ROWS_BYTES_MAX {
                return Err(buffer_limit_exceeded());
            }
            rows.push_back(row);
        }
        Ok(rows)
    }

    /// Returns the next row of a part, or `None` at its end. Starts the part if necessary.
    async fn next_row(&mut self, part: usize) -> Result<Option<Bytes>, MergeError> {
        if let PartRows::NotStarted(lane_index) = self.rows[part] {
            self.start_deferred_part(part, lane_index).await?;
        }

        let row = match self.rows[part] {
            PartRows::Buffered(ref mut rows) => rows.pop_front(),
            PartRows::Streaming(lane_index) => self.read_row(lane_index).await?,
            PartRows::NotStarted(_) | PartRows::Ended => None,
        };
        if row.is_none() {
            self.rows[part] = PartRows::Ended;
        }
        Ok(row)
    }

    /// Starts a part of a sequential merge, and verifies that it has the column types that the
    /// merge has assumed for it.
    async fn start_deferred_part(
        &mut self,
        part: usize,
        lane_index: usize,
    ) -> Result<(), MergeError> {
        let backend = &mut self.lanes[lane_index].held.backend;
        send_part(backend, &self.parts[part], self.parameters).await?;

        let column_type = |column: &Column| (column.kind, column.flags & UNSIGNED);
        let columns = read_columns(backend).await?;
        if !columns
            .iter()
            .map(column_type)
            .eq(self.columns[part].iter().map(column_type))
        {
            return Err(unexpected_response(
                "the shards returned different column types; use the same definition in all shards",
            ));
        }
        self.rows[part] = PartRows::Streaming(lane_index);
        Ok(())
    }

    /// Reads a row from a lane's connection. Returns `None` at the end of the result.
    async fn read_row(&mut self, lane_index: usize) -> Result<Option<Bytes>, BackendError> {
        match self.lanes[lane_index].held.backend.read_row().await? {
            Row::Row(row) => Ok(Some(row)),
            Row::End(done) => {
                add_warnings_and_status(&mut self.total, &done);
                Ok(None)
            }
        }
    }
}

impl Session {
    /// Acquires a connection for each data source and assigns it its parts. On failure, releases
    /// the connections already acquired.
    pub(super) async fn acquire_lanes(
        &mut self,
        sources: &[usize],
    ) -> Result<Vec<Lane>, CommandError> {
        // Acquire connections in data source order, so that sessions cannot deadlock on the pools.
        let mut parts: BTreeMap<usize, VecDeque<usize>> = BTreeMap::new();
        for (part, source) in sources.iter().enumerate() {
            parts.entry(*source).or_default().push_back(part);
        }

        let mut lanes = Vec::with_capacity(parts.len());
        for (source, parts) in parts {
            match self.take_connection(source).await {
                Ok(held) => lanes.push(Lane { held, parts }),
                Err(error) => {
                    self.return_lanes(lanes);
                    return Err(self.handle_backend_error(error).await);
                }
            }
        }
        Ok(lanes)
    }

    pub(super) fn return_lanes(&mut self, lanes: Vec<Lane>) {
        for lane in lanes {
            self.hold_connection(lane.held);
        }
    }

    /// Runs the parts of a query and streams their merged rows to the client.
    pub(crate) async fn run_merged(
        &mut self,
        parts: &[Part],
        sources: &[usize],
        merge: &RowMerge,
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let mut lanes = self.acquire_lanes(sources).await?;
        let outcome = self.merge_parts(&mut lanes, parts, merge, parameters).await;

        // If the client has gone, closing the connections is faster than reading their rows.
        let is_abandoned = matches!(outcome, Err(MergeError::Command(CommandError::Client(_))));
        for mut lane in lanes {
            if is_abandoned || discard_pending_rows(&mut lane.held).await {
                self.hold_connection(lane.held);
            }
        }

        match outcome {
            Ok(done) => Ok((ResponseEnd::Rows, done)),
            Err(MergeError::Command(error)) => Err(error),
            Err(MergeError::Backend(error)) => Err(self.handle_backend_error(error).await),
        }
    }

    /// Runs the parts of a query on their lanes and writes the merged rows to the client. Returns
    /// the combined warnings and status of the parts.
    async fn merge_parts(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        merge: &RowMerge,
        parameters: Option<&[Parameter]>,
    ) -> Result<OkPacket, MergeError> {
        let mut results = PartResults::start(lanes, parts, merge, parameters).await?;

        let format = match parameters {
            None => Format::Text,
            Some(_) => Format::Binary,
        };
        let mut merger = Merger::new(merge, &results.columns, format, ROWS_BYTES_MAX)?;
        let mut definitions: Option<Vec<Vec<u8>>> =
            Some(merger.columns().iter().map(Column::write).collect());

        loop {
            let step = merger.step()?;
            // Until the response has started, a merge that fails can still run as a federation.
            if !matches!(step, Step::Need(_))
                && let Some(definitions) = definitions.take()
            {
                self.client.write_columns(&definitions).await?;
            }
            match step {
                Step::Row(_) if self.client.is_full() => return Ok(results.total),
                Step::Row(row) => self.client.write_row(&row.into()).await?,
                Step::Done => return Ok(results.total),
                Step::Need(part) => match results.next_row(part).await? {
                    Some(row) => merger.push(part, row.into())?,
                    None => merger.end(part),
                },
            }
        }
    }
}

async fn read_columns(backend: &mut Backend) -> Result<Vec<Column>, MergeError> {
    let ResponseStart::Columns(definitions) = backend.read_response_start().await? else {
        return Err(unexpected_response("a shard returned no result set"));
    };
    let columns: Option<_> = definitions
        .iter()
        .map(|definition| Column::read(definition))
        .collect();
    columns.ok_or_else(|| unexpected_response("a shard returned a malformed column definition"))
}

enum MergeError {
    Backend(BackendError),
    Command(CommandError),
}

impl From<BackendError> for MergeError {
    fn from(error: BackendError) -> Self {
        Self::Backend(error)
    }
}

impl From<io::Error> for MergeError {
    fn from(error: io::Error) -> Self {
        Self::Command(error.into())
    }
}

impl From<Rejection> for MergeError {
    fn from(rejection: Rejection) -> Self {
        Self::Command(rejection.into())
    }
}

fn unexpected_response(text: &str) -> MergeError {
    MergeError::Command(ServerError::new(1105, b"HY000", text).into())
}

fn buffer_limit_exceeded() -> MergeError {
    let text = format!(
        "buffered rows of several tables on one database exceed {ROWS_BYTES_MAX} bytes; add a \
         condition on the sharding column or a LIMIT"
    );
    MergeError::Command(ServerError::new(1038, b"HY001", text).into())
}

/// Discards the rest of the outstanding responses. Returns false if the connection must be closed.
async fn discard_pending_rows(held: &mut HeldConnection) -> bool {
    let mut bytes = 0;
    while !held.backend.is_ready() {
        match held.backend.read_row().await {
            Ok(Row::Row(row)) => bytes += row.len(),
            Ok(Row::End(_)) | Err(BackendError::Server(_)) => {}
            Err(_) => return false,
        }
        // Close the connection only if it has no transaction or pinned state, which would be lost.
        if bytes > UNREAD_BYTES_MAX && held.branch.is_none() && held.pin.is_none() {
            return false;
        }
    }
    true
}

pub(super) fn add_warnings_and_status(total: &mut OkPacket, done: &OkPacket) {
    total.warnings = total.warnings.saturating_add(done.warnings);
    total.status |= done.status;
}

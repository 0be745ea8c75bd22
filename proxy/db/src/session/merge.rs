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
    Here(VecDeque<Bytes>),
    /// Rows still to be read from the connection of the lane with this index.
    There(usize),
    /// The part has not started, and is the next one of the lane with this index or follows it.
    Later(usize),
    Ended,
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
        let is_abandoned = matches!(outcome, Err(MergeError::Trouble(CommandError::Client(_))));
        for mut lane in lanes {
            if is_abandoned || discard_pending_rows(&mut lane.held).await {
                self.hold_connection(lane.held);
            }
        }

        match outcome {
            Ok(done) => Ok((ResponseEnd::Rows, done)),
            Err(MergeError::Trouble(error)) => Err(error),
            Err(MergeError::Backend(error)) => Err(self.handle_backend_error(error).await),
        }
    }

    async fn merge_parts(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        merge: &RowMerge,
        parameters: Option<&[Parameter]>,
    ) -> Result<OkPacket, MergeError> {
        let mut columns: Vec<Vec<Column>> = vec![Vec::new(); parts.len()];
        let mut rows: Vec<PartRows> = parts.iter().map(|_| PartRows::Ended).collect();
        let mut total = OkPacket::default();
        let mut bytes = 0;

        loop {
            let mut sent = Vec::new();
            for (lane_index, lane) in lanes.iter_mut().enumerate() {
                if let Some(part) = lane.parts.pop_front() {
                    send_part(&mut lane.held.backend, &parts[part], parameters).await?;
                    sent.push((lane_index, part));
                }
            }
            if sent.is_empty() {
                break;
            }

            for (lane_index, part) in sent {
                let lane = &mut lanes[lane_index];
                columns[part] = read_columns(&mut lane.held.backend).await?;
                if lane.parts.is_empty() || merge.is_sequential() {
                    rows[part] = PartRows::There(lane_index);
                    for later in lane.parts.drain(..) {
                        (rows[later], columns[later]) =
                            (PartRows::Later(lane_index), columns[part].clone());
                    }
                    continue;
                }

                // A connection streams one result at a time, so buffer this one before its next
                // part.
                let mut buffered = VecDeque::new();
                loop {
                    match lane.held.backend.read_row().await? {
                        Row::Row(row) => {
                            bytes += row.len();
                            if bytes > ROWS_BYTES_MAX {
                                return Err(buffer_limit_exceeded());
                            }
                            buffered.push_back(row);
                        }
                        Row::End(done) => {
                            add_warnings_and_status(&mut total, &done);
                            break;
                        }
                    }
                }
                rows[part] = PartRows::Here(buffered);
            }
        }

        let format = match parameters {
            None => Format::Text,
            Some(_) => Format::Binary,
        };
        let mut merger = Merger::new(merge, &columns, format, ROWS_BYTES_MAX)?;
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
                Step::Row(_) if self.client.is_full() => return Ok(total),
                Step::Row(row) => self.client.write_row(&row.into()).await?,
                Step::Done => return Ok(total),
                Step::Need(part) => {
                    if let PartRows::Later(lane_index) = rows[part] {
                        let backend = &mut lanes[lane_index].held.backend;
                        send_part(backend, &parts[part], parameters).await?;
                        let shape = |column: &Column| (column.kind, column.flags & UNSIGNED);
                        if !read_columns(backend)
                            .await?
                            .iter()
                            .map(shape)
                            .eq(columns[part].iter().map(shape))
                        {
                            return Err(unexpected_response(
                                "the shards returned different column types; use the same definition in all shards",
                            ));
                        }
                        rows[part] = PartRows::There(lane_index);
                    }

                    let next = match &mut rows[part] {
                        PartRows::Here(buffered) => buffered.pop_front(),
                        PartRows::There(lane_index) => {
                            match lanes[*lane_index].held.backend.read_row().await? {
                                Row::Row(row) => Some(row),
                                Row::End(done) => {
                                    add_warnings_and_status(&mut total, &done);
                                    None
                                }
                            }
                        }
                        PartRows::Later(_) | PartRows::Ended => None,
                    };

                    match next {
                        Some(row) => merger.push(part, row.into())?,
                        None => {
                            rows[part] = PartRows::Ended;
                            merger.end(part);
                        }
                    }
                }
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
    Trouble(CommandError),
}

impl From<BackendError> for MergeError {
    fn from(error: BackendError) -> Self {
        Self::Backend(error)
    }
}

impl From<io::Error> for MergeError {
    fn from(error: io::Error) -> Self {
        Self::Trouble(error.into())
    }
}

impl From<Rejection> for MergeError {
    fn from(rejection: Rejection) -> Self {
        Self::Trouble(rejection.into())
    }
}

fn unexpected_response(text: &str) -> MergeError {
    MergeError::Trouble(ServerError::new(1105, b"HY000", text).into())
}

fn buffer_limit_exceeded() -> MergeError {
    let text = format!(
        "buffered rows of several tables on one database exceed {ROWS_BYTES_MAX} bytes; add a \
         condition on the sharding column or a LIMIT"
    );
    MergeError::Trouble(ServerError::new(1038, b"HY001", text).into())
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

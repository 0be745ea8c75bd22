//! Execution of a statement on several shards, and merging of their responses.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use diwan_mysql::{Done, Parameter, ServerError};
use diwan_sharding::{Column, Format, Merge, Merger, Part, Rejection, RowMerge, Step};

use super::client::Ending;
use super::statement::send;
use super::{CommandError, Held, Session};
use crate::backend::{BackendError, ResponseStart, Row};
use crate::packets::MESSAGE_BYTES_MAX;

/// Maximum size of the rows that one merge may hold in memory, in bytes.
const ROWS_BYTES_MAX: usize = MESSAGE_BYTES_MAX;
/// Maximum number of bytes of unneeded rows to discard before closing the connection instead.
const UNREAD_BYTES_MAX: usize = 1 << 20;
/// Name of the savepoint used to roll back a single statement.
const SAVEPOINT: &str = "diwan_statement";

/// A connection and the parts of a statement that it runs sequentially.
pub(super) struct Lane {
    held: Held,
    parts: VecDeque<usize>,
}

/// Location of the rows of one part of a statement.
enum Rows {
    /// Rows buffered in memory, because the connection had to run another part.
    Here(VecDeque<Bytes>),
    /// Rows still to be read from the connection of the lane with this index.
    There(usize),
    Ended,
}

impl Session {
    /// Acquires a connection for each data source and assigns it its parts. On failure, releases
    /// the connections already acquired.
    pub(super) async fn lanes(&mut self, sources: &[usize]) -> Result<Vec<Lane>, CommandError> {
        // Acquire connections in data source order, so that sessions cannot deadlock on the pools.
        let mut parts: BTreeMap<usize, VecDeque<usize>> = BTreeMap::new();
        for (part, source) in sources.iter().enumerate() {
            parts.entry(*source).or_default().push_back(part);
        }
        let mut lanes = Vec::with_capacity(parts.len());
        for (source, parts) in parts {
            match self.take(source).await {
                Ok(held) => lanes.push(Lane { held, parts }),
                Err(error) => {
                    self.put_back(lanes);
                    return Err(self.fail(error).await);
                }
            }
        }
        Ok(lanes)
    }

    pub(super) fn put_back(&mut self, lanes: Vec<Lane>) {
        for lane in lanes {
            self.keep(lane.held);
        }
    }

    /// Runs the parts of a statement that returns no rows.
    pub(crate) async fn run_all(
        &mut self,
        parts: &[Part],
        sources: &[usize],
        merge: &Merge,
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let mut lanes = self.lanes(sources).await?;
        // A single database rolls back the whole statement if it fails. Savepoints give the same
        // atomicity across parts.
        let needs_savepoint =
            lanes.iter().all(|lane| lane.held.branch.is_some()) && parts.len() > 1;
        let mut failed: Option<BackendError> = None;
        if needs_savepoint {
            let save = format!("SAVEPOINT {SAVEPOINT}");
            for lane in &mut lanes {
                if let Err(error) = lane.held.backend.control(&[&save]).await {
                    failed.get_or_insert(error);
                }
            }
        }
        // If creating a savepoint failed, nothing has run yet, and rolling back could reach an
        // earlier statement's savepoint of the same name.
        let may_undo = needs_savepoint && failed.is_none();
        let mut answers: Vec<Option<Done>> = vec![None; parts.len()];
        while failed.is_none() && lanes.iter().any(|lane| !lane.parts.is_empty()) {
            let mut asked = Vec::new();
            for (at, lane) in lanes.iter_mut().enumerate() {
                if let Some(part) = lane.parts.pop_front() {
                    match send(&mut lane.held.backend, &parts[part], parameters).await {
                        Ok(()) => asked.push((at, part)),
                        Err(error) => worst(&mut failed, error),
                    }
                }
            }
            for (at, part) in asked {
                match lanes[at].held.backend.finish().await {
                    Ok(done) => answers[part] = Some(done),
                    Err(error) => worst(&mut failed, error),
                }
            }
        }
        if let Some(error) = failed {
            if may_undo {
                let back = format!("ROLLBACK TO SAVEPOINT {SAVEPOINT}");
                for lane in &mut lanes {
                    // A partial statement must not be committed. Closing the connection prevents
                    // the transaction from committing.
                    if lane.held.backend.control(&[&back]).await.is_err() {
                        lane.held.backend.close();
                    }
                }
            }
            self.put_back(lanes);
            return Err(self.fail(error).await);
        }
        self.put_back(lanes);
        Ok((Ending::Ok, sum(answers.into_iter().flatten(), merge)))
    }

    /// Runs the parts of a query and streams their merged rows to the client.
    pub(crate) async fn run_merged(
        &mut self,
        parts: &[Part],
        sources: &[usize],
        merge: &RowMerge,
        parameters: Option<&[Parameter]>,
    ) -> Result<(Ending, Done), CommandError> {
        let mut lanes = self.lanes(sources).await?;
        let outcome = self.merge(&mut lanes, parts, merge, parameters).await;
        for mut lane in lanes {
            if drain(&mut lane.held).await {
                self.keep(lane.held);
            }
        }
        match outcome {
            Ok(done) => Ok((Ending::Rows, done)),
            Err(MergeError::Trouble(trouble)) => Err(trouble),
            Err(MergeError::Backend(error)) => Err(self.fail(error).await),
        }
    }

    async fn merge(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        merge: &RowMerge,
        parameters: Option<&[Parameter]>,
    ) -> Result<Done, MergeError> {
        let mut columns: Vec<Vec<Column>> = vec![Vec::new(); parts.len()];
        let mut rows: Vec<Rows> = parts.iter().map(|_| Rows::Ended).collect();
        let mut total = Done::default();
        let mut bytes = 0;
        loop {
            let mut asked = Vec::new();
            for (at, lane) in lanes.iter_mut().enumerate() {
                if let Some(part) = lane.parts.pop_front() {
                    send(&mut lane.held.backend, &parts[part], parameters).await?;
                    asked.push((at, part));
                }
            }
            if asked.is_empty() {
                break;
            }
            for (at, part) in asked {
                let lane = &mut lanes[at];
                let ResponseStart::Columns(definitions) = lane.held.backend.answer().await? else {
                    return Err(unexpected("a shard returned no result set"));
                };
                let read = definitions.iter().map(|it| Column::read(it, false));
                columns[part] = read
                    .collect::<Option<_>>()
                    .ok_or_else(|| unexpected("a shard returned a malformed column definition"))?;
                if lane.parts.is_empty() {
                    rows[part] = Rows::There(at);
                    continue;
                }
                // A connection streams one result at a time, so buffer this one before its next
                // part.
                let mut here = VecDeque::new();
                loop {
                    match lane.held.backend.row().await? {
                        Row::Row(row) => {
                            bytes += row.len();
                            if bytes > ROWS_BYTES_MAX {
                                return Err(too_much());
                            }
                            here.push_back(row);
                        }
                        Row::End(done) => {
                            add(&mut total, &done);
                            break;
                        }
                    }
                }
                rows[part] = Rows::Here(here);
            }
        }
        let format = match parameters {
            None => Format::Text,
            Some(_) => Format::Binary,
        };
        let mut merger = Merger::new(merge, &columns, format, ROWS_BYTES_MAX)?;
        let definitions: Vec<Vec<u8>> = merger.columns().iter().map(Column::write).collect();
        self.client.columns(&definitions).await?;
        loop {
            match merger.step()? {
                Step::Row(row) => self.client.row(&row.into()).await?,
                Step::Done => return Ok(total),
                Step::Need(part) => {
                    let next = match &mut rows[part] {
                        Rows::Here(here) => here.pop_front(),
                        Rows::There(at) => match lanes[*at].held.backend.row().await? {
                            Row::Row(row) => Some(row),
                            Row::End(done) => {
                                add(&mut total, &done);
                                None
                            }
                        },
                        Rows::Ended => None,
                    };
                    match next {
                        Some(row) => merger.push(part, row.into())?,
                        None => {
                            rows[part] = Rows::Ended;
                            merger.end(part);
                        }
                    }
                }
            }
        }
    }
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
    fn from(refusal: Rejection) -> Self {
        Self::Trouble(refusal.into())
    }
}

fn unexpected(text: &str) -> MergeError {
    MergeError::Trouble(ServerError::new(1105, b"HY000", text).into())
}

fn too_much() -> MergeError {
    let text = format!(
        "buffered rows of several tables on one database exceed {ROWS_BYTES_MAX} bytes; add a \
         condition on the sharding column or a LIMIT"
    );
    MergeError::Trouble(ServerError::new(1038, b"HY001", text).into())
}

/// Discards the rest of the outstanding responses. Returns false if the connection must be closed.
async fn drain(held: &mut Held) -> bool {
    let mut bytes = 0;
    while !held.backend.is_answered() {
        match held.backend.row().await {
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

/// Keeps the most severe error: a lost connection, then a deadlock rollback, then any other error.
fn worst(known: &mut Option<BackendError>, error: BackendError) {
    let weight = |error: &BackendError| match error {
        BackendError::Lost { .. } => 3,
        BackendError::Server(error) if error.number == 1213 => 2,
        _ => 1,
    };
    if known
        .as_ref()
        .is_none_or(|known| weight(known) < weight(&error))
    {
        *known = Some(error);
    }
}

fn add(total: &mut Done, done: &Done) {
    total.warnings = total.warnings.saturating_add(done.warnings);
    total.status = done.status;
}

pub(super) fn sum(answers: impl Iterator<Item = Done>, merge: &Merge) -> Done {
    let mut total: Option<Done> = None;
    for done in answers {
        match &mut total {
            None => total = Some(done),
            Some(total) if *merge == Merge::Same => {
                total.warnings = total.warnings.max(done.warnings);
            }
            Some(total) => {
                total.affected_rows += done.affected_rows;
                total.info = sum_info(&total.info, &done.info);
                if total.insert_id == 0 {
                    total.insert_id = done.insert_id;
                }
                add(total, &done);
            }
        }
    }
    total.unwrap_or_default()
}

/// Adds the numbers in two info strings such as `Rows matched: 1  Changed: 1  Warnings: 0`. Returns
/// an empty string if their words differ.
fn sum_info(one: &[u8], other: &[u8]) -> Vec<u8> {
    let words = |info: &[u8]| -> Vec<String> {
        let text = String::from_utf8_lossy(info).into_owned();
        text.split(' ').map(str::to_owned).collect()
    };
    let (one, other) = (words(one), words(other));
    if one.len() != other.len() {
        return Vec::new();
    }
    let mut sum = Vec::with_capacity(one.len());
    for (one, other) in one.iter().zip(&other) {
        match (one.parse::<u64>(), other.parse::<u64>()) {
            (Ok(one), Ok(other)) => sum.push((one + other).to_string()),
            _ if one == other => sum.push(one.clone()),
            _ => return Vec::new(),
        }
    }
    sum.join(" ").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_without_rows_are_added_up() {
        let done = |affected_rows, insert_id, info: &str| Done {
            affected_rows,
            insert_id,
            warnings: 1,
            info: info.as_bytes().to_vec(),
            ..Done::default()
        };
        let all = || {
            [
                done(2, 0, "Rows matched: 2  Changed: 2  Warnings: 1"),
                done(1, 7, "Rows matched: 3  Changed: 1  Warnings: 1"),
            ]
            .into_iter()
        };
        let total = sum(all(), &Merge::Sum);
        assert_eq!(
            (total.affected_rows, total.insert_id, total.warnings),
            (3, 7, 2)
        );
        assert_eq!(total.info, b"Rows matched: 5  Changed: 3  Warnings: 2");
        let same = sum(all(), &Merge::Same);
        assert_eq!((same.affected_rows, same.warnings), (2, 1));
        assert_eq!(sum_info(b"Records: 2", b""), b"");
    }
}

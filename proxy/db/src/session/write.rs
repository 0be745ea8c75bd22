//! Execution of a statement that changes rows in several shards or copies.

use bytes::Bytes;
use diwan_proxy_sharding::{Merge, Part};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError};

use super::client::ResponseEnd;
use super::merge::{Lane, ROWS_BYTES_MAX, add_warnings_and_status};
use super::statement::send_part;
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row};

/// Name of the savepoint used to roll back a single statement.
const SAVEPOINT: &str = "diwan_statement";

/// The complete response to one part of a statement.
#[derive(Default)]
pub(super) struct PartResponse {
    columns: Vec<Bytes>,
    pub(super) rows: Vec<Bytes>,
    pub(super) done: OkPacket,
}

/// The outcome of each part, or `None` if it has not run.
pub(super) type Outcomes = Vec<Option<Result<PartResponse, BackendError>>>;

/// Reads a response. `bytes` counts the rows that the whole statement holds in memory.
async fn read_part_response(
    backend: &mut Backend,
    bytes: &mut usize,
) -> Result<PartResponse, BackendError> {
    let mut response = PartResponse::default();
    match backend.read_response_start().await? {
        ResponseStart::Done(done) => response.done = done,
        ResponseStart::File(_) => {
            response.done = {
                backend.send_continuation(&[]).await?;
                backend.discard_response().await?
            }
        }
        ResponseStart::Columns(columns) => {
            response.columns = columns;
            response.done = loop {
                match backend.read_row().await? {
                    Row::End(done) => break done,
                    Row::Row(row) => {
                        *bytes += row.len();
                        response
                            .rows
                            .extend((*bytes <= ROWS_BYTES_MAX).then_some(row));
                    }
                }
            };
        }
    }

    if *bytes > ROWS_BYTES_MAX {
        let text = format!(
            "the rows of RETURNING exceed {ROWS_BYTES_MAX} bytes; change fewer rows at a time"
        );
        return Err(ServerError::new(1038, b"HY001", text).into());
    }
    Ok(response)
}

/// Runs the parts of the lanes, which work in parallel. Unless `continues` is set, no further part
/// starts after one has failed.
pub(super) async fn run_lanes(
    lanes: &mut [Lane],
    parts: &[Part],
    parameters: Option<&[Parameter]>,
    continues: bool,
    outcomes: &mut Outcomes,
) {
    outcomes.resize_with(parts.len(), || None);
    let mut response_bytes = 0;
    let mut has_failed = false;

    while (continues || !has_failed) && lanes.iter().any(|lane| !lane.parts.is_empty()) {
        // Each round sends the next part of every lane, and only then reads the responses.
        let mut sent = Vec::new();
        for (lane_index, lane) in lanes.iter_mut().enumerate() {
            if let Some(part) = lane.parts.pop_front() {
                let send_result = send_part(&mut lane.held.backend, &parts[part], parameters).await;
                sent.push((lane_index, part, send_result));
            }
        }

        for (lane_index, part, send_result) in sent {
            let outcome = match send_result {
                Ok(()) => {
                    read_part_response(&mut lanes[lane_index].held.backend, &mut response_bytes)
                        .await
                }
                Err(error) => Err(error),
            };
            has_failed |= outcome.is_err();
            // A statement that was killed or lost its connection must not continue there.
            // 1317 is `ER_QUERY_INTERRUPTED`.
            if outcome
                .as_ref()
                .is_err_and(|error| error.error_number().is_none_or(|number| number == 1317))
            {
                lanes[lane_index].parts.clear();
            }
            outcomes[part] = Some(outcome);
        }
    }
}

/// Returns the responses in the order of their parts, or the most severe error.
pub(super) fn collect_responses(outcomes: Outcomes) -> Result<Vec<PartResponse>, BackendError> {
    let mut responses = Vec::new();
    let mut failure = None;
    for outcome in outcomes.into_iter().flatten() {
        match outcome {
            Ok(response) => responses.push(response),
            Err(error) => keep_worst_error(&mut failure, error),
        }
    }
    failure.map_or(Ok(responses), Err)
}

/// Runs an internal statement on all lanes, and returns the first error.
async fn control_all(lanes: &mut [Lane], sql: &str) -> Result<(), BackendError> {
    let mut outcome = Ok(());
    for lane in lanes {
        outcome = outcome.and(lane.held.backend.run_control(&[sql]).await);
    }
    outcome
}

/// Runs an internal statement on all lanes, and closes each connection on which it fails.
async fn control_or_close(lanes: &mut [Lane], sql: &str) {
    for lane in lanes {
        if lane.held.backend.run_control(&[sql]).await.is_err() {
            lane.held.backend.mark_broken();
        }
    }
}

/// Returns a server's time in microseconds since the Unix epoch.
pub(super) async fn server_time_us(backend: &mut Backend) -> Result<u64, BackendError> {
    let time = backend
        .query_number(b"SELECT CAST(@@timestamp * 1000000 AS UNSIGNED)")
        .await?;
    time.ok_or_else(|| {
        ServerError::new(1105, b"HY000", "the server did not return its time").into()
    })
}

/// Gives all lanes the same value of `NOW()` until [`restart_clocks`] is called.
pub(super) async fn stop_clocks(lanes: &mut [Lane], time_us: u64) -> Result<(), BackendError> {
    let sql = format!(
        "SET timestamp = {}.{:06}",
        time_us / 1_000_000,
        time_us % 1_000_000
    );
    control_all(lanes, &sql).await
}

pub(super) async fn restart_clocks(lanes: &mut [Lane]) {
    control_or_close(lanes, "SET timestamp = DEFAULT").await;
    for lane in lanes {
        lane.held.backend.changed_variables.clear();
    }
}

impl Session {
    /// Runs queries with few rows and returns their responses.
    pub(super) async fn query_all_parts(
        &mut self,
        parts: &[Part],
        sources: &[usize],
        parameters: Option<&[Parameter]>,
    ) -> Result<Vec<PartResponse>, CommandError> {
        let mut lanes = self.acquire_lanes(sources).await?;
        let mut outcomes = Outcomes::new();
        run_lanes(&mut lanes, parts, parameters, false, &mut outcomes).await;
        self.return_lanes(lanes);
        match collect_responses(outcomes) {
            Ok(responses) => Ok(responses),
            Err(error) => Err(self.handle_backend_error(error).await),
        }
    }

    /// Runs the parts of a statement so that all of them take effect, or none.
    pub(super) async fn run_all_parts(
        &mut self,
        parts: &[Part],
        sources: &[usize],
        merge: &Merge,
        parameters: Option<&[Parameter]>,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let mut lanes = self.acquire_lanes(sources).await?;
        let outcome = self
            .run_atomically(&mut lanes, parts, merge, parameters)
            .await;
        self.return_lanes(lanes);

        let responses = match outcome {
            Ok(responses) => responses,
            Err(error) => return Err(self.handle_backend_error(error).await),
        };

        let mut ending = ResponseEnd::Ok;
        if let Some(first) = responses.first().filter(|first| !first.columns.is_empty()) {
            self.client.write_columns(&first.columns).await?;
            for row in responses.iter().flat_map(|response| &response.rows) {
                self.client.write_row(row).await?;
            }
            ending = ResponseEnd::Rows;
        }

        Ok((
            ending,
            sum_ok_packets(responses.into_iter().map(|response| response.done), merge),
        ))
    }

    async fn run_atomically(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        merge: &Merge,
        parameters: Option<&[Parameter]>,
    ) -> Result<Vec<PartResponse>, BackendError> {
        // A single database rolls back the whole statement if it fails. Savepoints give the same
        // atomicity across parts. If creating one fails, nothing has run yet, and rolling back
        // could reach an earlier statement's savepoint of the same name.
        let has_savepoint = lanes.iter().all(|lane| lane.held.branch.is_some());
        if has_savepoint {
            control_all(lanes, &format!("SAVEPOINT {SAVEPOINT}")).await?;
        }

        let outcome = if let Merge::Copies { generates_keys } = merge {
            self.run_copies(lanes, parts, *generates_keys, parameters)
                .await
        } else {
            let mut outcomes = Outcomes::new();
            run_lanes(lanes, parts, parameters, false, &mut outcomes).await;
            collect_responses(outcomes)
        };

        if outcome.is_err() && has_savepoint {
            // A partial statement must not be committed. Closing the connection prevents the
            // transaction from committing.
            let undo = [format!("ROLLBACK TO SAVEPOINT {SAVEPOINT}")];
            for backend in lanes.iter_mut().map(|lane| &mut lane.held.backend) {
                if backend.run_control(&undo).await.is_err()
                    && !backend.has_ended_transaction().await
                {
                    backend.mark_broken();
                }
            }
        }
        outcome
    }

    /// Changes all copies of a broadcast table at the time of the first one's server, and returns
    /// the response of that copy.
    async fn run_copies(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        generates_keys: bool,
        parameters: Option<&[Parameter]>,
    ) -> Result<Vec<PartResponse>, BackendError> {
        if self.variables.has_fixed_time() {
            return self
                .run_first_then_others(lanes, parts, generates_keys, parameters)
                .await;
        }
        let now = server_time_us(&mut lanes[0].held.backend).await?;
        let outcome = match stop_clocks(lanes, now).await {
            Ok(()) => {
                self.run_first_then_others(lanes, parts, generates_keys, parameters)
                    .await
            }
            Err(error) => Err(error),
        };
        restart_clocks(lanes).await;
        outcome
    }

    /// Changes the first copy before the others, so that concurrent statements take effect in the
    /// same order everywhere.
    async fn run_first_then_others(
        &mut self,
        lanes: &mut [Lane],
        parts: &[Part],
        generates_keys: bool,
        parameters: Option<&[Parameter]>,
    ) -> Result<Vec<PartResponse>, BackendError> {
        let (first, others) = lanes.split_at_mut(1);
        let mut outcomes = Outcomes::new();
        run_lanes(first, parts, parameters, false, &mut outcomes).await;
        let first_responses = collect_responses(outcomes)?;
        let backend = &mut first[0].held.backend;

        if first_responses
            .iter()
            .any(|first_responses| first_responses.done.warnings > 0)
        {
            let rows = backend.query_rows(b"SHOW WARNINGS").await?;
            self.add_server_warnings(rows);
        }

        if generates_keys {
            let sql =
                "SELECT LAST_INSERT_ID(), @@auto_increment_increment, @@auto_increment_offset";
            let sequence = backend.query_control_row(sql).await?;
            run_with_key_sequence(others, &sequence, parts, parameters).await?;
            self.context.last_insert_id = sequence[0].parse().unwrap_or_default();
        } else {
            let mut outcomes = Outcomes::new();
            run_lanes(others, parts, parameters, false, &mut outcomes).await;
            collect_responses(outcomes)?;
        }
        Ok(first_responses)
    }
}

/// Runs the parts so that they generate the AUTO_INCREMENT values of another server, which has
/// this first key, increment and offset.
async fn run_with_key_sequence(
    lanes: &mut [Lane],
    [first_key, increment, offset]: &[String; 3],
    parts: &[Part],
    parameters: Option<&[Parameter]>,
) -> Result<(), BackendError> {
    let assign = |increment: &str, offset: &str| {
        format!("SET auto_increment_increment = {increment}, auto_increment_offset = {offset}")
    };

    let mut restoring_statements = Vec::new();
    for lane in lanes.iter_mut() {
        let sql = "SELECT @@auto_increment_increment, @@auto_increment_offset";
        let [own_increment, own_offset] = lane.held.backend.query_control_row(sql).await?;
        restoring_statements.push(assign(&own_increment, &own_offset));
    }

    let sql = format!("{}, insert_id = {first_key}", assign(increment, offset));
    let mut outcomes = Outcomes::new();
    let assigned = control_all(lanes, &sql).await;
    if assigned.is_ok() {
        run_lanes(lanes, parts, parameters, false, &mut outcomes).await;
    }

    // An unused `insert_id` would apply to the next INSERT on its connection.
    for (lane, sql) in lanes.iter_mut().zip(restoring_statements) {
        control_or_close(std::slice::from_mut(lane), &format!("{sql}, insert_id = 0")).await;
        lane.held.backend.changed_variables.clear();
    }
    assigned.and(collect_responses(outcomes).map(drop))
}

/// Keeps the most severe error: a lost connection, then a deadlock rollback, then any other error.
fn keep_worst_error(current: &mut Option<BackendError>, error: BackendError) {
    let severity = |error: &BackendError| match error {
        BackendError::Lost { .. } => 3,
        BackendError::Server(error) if error.number == 1213 => 2,
        _ => 1,
    };
    if current
        .as_ref()
        .is_none_or(|current| severity(current) < severity(&error))
    {
        *current = Some(error);
    }
}

pub(super) fn sum_ok_packets(packets: impl Iterator<Item = OkPacket>, merge: &Merge) -> OkPacket {
    let mut total: Option<OkPacket> = None;
    for done in packets {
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
                add_warnings_and_status(total, &done);
            }
        }
    }
    total.unwrap_or_default()
}

/// Adds the numbers in two info strings such as `Rows matched: 1  Changed: 1  Warnings: 0`. Returns
/// an empty string if their words differ.
fn sum_info(left: &[u8], right: &[u8]) -> Vec<u8> {
    let words = |info: &[u8]| -> Vec<String> {
        let text = String::from_utf8_lossy(info).into_owned();
        text.split(' ').map(str::to_owned).collect()
    };

    let left = words(left);
    let right = words(right);
    if left.len() != right.len() {
        return Vec::new();
    }

    let mut sum = Vec::with_capacity(left.len());
    for (left, right) in left.iter().zip(&right) {
        match (left.parse::<u64>(), right.parse::<u64>()) {
            (Ok(left), Ok(right)) => sum.push((left + right).to_string()),
            _ if left == right => sum.push(left.clone()),
            _ => return Vec::new(),
        }
    }
    sum.join(" ").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ok_packets_of_shards_are_summed() {
        let done = |affected_rows, insert_id, info: &str| OkPacket {
            affected_rows,
            insert_id,
            warnings: 1,
            info: info.as_bytes().to_vec(),
            ..OkPacket::default()
        };
        let packets = || {
            [
                done(2, 0, "Rows matched: 2  Changed: 2  Warnings: 1"),
                done(1, 7, "Rows matched: 3  Changed: 1  Warnings: 1"),
            ]
            .into_iter()
        };

        let total = sum_ok_packets(packets(), &Merge::Sum);
        assert_eq!(
            (total.affected_rows, total.insert_id, total.warnings),
            (3, 7, 2)
        );
        assert_eq!(total.info, b"Rows matched: 5  Changed: 3  Warnings: 2");

        let same = sum_ok_packets(packets(), &Merge::Same);
        assert_eq!((same.affected_rows, same.warnings), (2, 1));
        assert_eq!(sum_info(b"Records: 2", b""), b"");
    }
}

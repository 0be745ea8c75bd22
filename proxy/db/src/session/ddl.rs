//! DDL on several shards, which a client can repeat until it has succeeded on all of them.
//!
//! # Design
//!
//! DDL cannot be rolled back. Before it starts, the proxy creates a table on the first data source
//! with a fingerprint of each shard's definition, and drops it when all shards have succeeded. If
//! the same statement finds that record, it skips the shards whose definition has changed since.
//! The record therefore also works after a crash, and through another proxy.
//!
//! The copies of a broadcast table must give a new column the same `NOW()`, so the record also has
//! the time of the first attempt, as part -1.

use diwan_proxy_sharding::{DDL_RECORD_PREFIX, LogicalNames, Merge, Part};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError};
use ring::digest::{SHA256, digest};

use super::merge::Lane;
use super::write::{
    Outcomes, collect_responses, restart_clocks, run_lanes, server_time_us, stop_clocks,
    sum_ok_packets,
};
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError};

/// The errors that report an object which already exists or no longer does: a table, column, index,
/// primary key, foreign key or CHECK constraint.
const ALREADY_APPLIED_ERRORS: [u16; 13] = [
    1005, 1050, 1051, 1054, 1060, 1061, 1068, 1091, 1176, 1826, 3821, 3822, 3940,
];

/// The record of one shard.
struct ShardProgress {
    /// The fingerprint of the definition before the first attempt.
    before: String,
    /// Whether the server has rejected the statement.
    has_failed: bool,
}

/// The table that records the progress of one statement.
struct DdlRecord<'a> {
    table: String,
    sql: &'a [u8],
}

/// Returns a short hash of some words, ignoring the whitespace between them.
fn fingerprint_words<'a>(words: impl Iterator<Item = &'a [u8]>) -> String {
    let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
    hex::encode(&digest(&SHA256, &words.join(&b' ')).as_ref()[..8])
}

/// Treats a server's error as the absence of a result. The account may lack the privilege to create
/// the record, and `LOCK TABLES` prevents it.
fn ignore_server_error<T: Default>(outcome: Result<T, BackendError>) -> Result<T, BackendError> {
    match outcome {
        Err(BackendError::Server(_)) => Ok(T::default()),
        outcome => outcome,
    }
}

/// Returns the fingerprint of each part's table, with logical names.
async fn table_fingerprints(
    lanes: &mut [Lane],
    sources: &[usize],
    tables: &[String],
    names: &LogicalNames,
) -> Result<Vec<String>, BackendError> {
    let mut results = Vec::with_capacity(tables.len());
    for (source, table) in sources.iter().zip(tables) {
        for lane in lanes
            .iter_mut()
            .filter(|lane| lane.held.backend.source == *source)
        {
            let rows = ignore_server_error(
                lane.held
                    .backend
                    .query_rows(format!("SHOW CREATE TABLE {table}").as_bytes())
                    .await,
            )?;
            let text = names.definition(
                rows.first()
                    .and_then(|row| row.get(1)?.as_deref())
                    .unwrap_or_default(),
            );
            results.push(fingerprint_words(
                text.split(u8::is_ascii_whitespace)
                    .filter(|word| !word.starts_with(b"AUTO_INCREMENT=")),
            ));
        }
    }

    Ok(results)
}

fn are_equal(fingerprints: &[String]) -> bool {
    fingerprints.windows(2).all(|pair| pair[0] == pair[1])
}

impl DdlRecord<'_> {
    async fn read(&self, backend: &mut Backend) -> Result<Vec<ShardProgress>, BackendError> {
        let sql = format!(
            "SELECT fingerprint, failed FROM {} WHERE part >= 0 ORDER BY part",
            self.table
        );
        let progress = |row: Vec<Option<Vec<u8>>>| match &row[..] {
            [Some(before), Some(failed)] => Some(ShardProgress {
                before: String::from_utf8_lossy(before).into_owned(),
                has_failed: failed == b"1",
            }),
            _ => None,
        };

        let rows = ignore_server_error(backend.query_rows(sql.as_bytes()).await)?;
        Ok(rows.into_iter().filter_map(progress).collect())
    }

    async fn write(
        &self,
        backend: &mut Backend,
        progress: &[ShardProgress],
    ) -> Result<(), BackendError> {
        let table = &self.table;
        let row = |(part, progress): (usize, &ShardProgress)| {
            let statement = if part == 0 {
                format!("x'{}'", hex::encode(self.sql))
            } else {
                "NULL".to_owned()
            };
            format!(
                "({part}, '{}', {}, {statement})",
                progress.before, progress.has_failed
            )
        };

        let rows: Vec<String> = progress.iter().enumerate().map(row).collect();
        let statements = [
            format!(
                "CREATE TABLE IF NOT EXISTS {table} (part INT PRIMARY KEY, fingerprint CHAR(16), failed BOOL, statement LONGBLOB)"
            ),
            format!("REPLACE INTO {table} VALUES {}", rows.join(", ")),
        ];
        ignore_server_error(backend.run_control(&statements).await)
    }

    /// Returns the time of the first attempt in microseconds, and records it if this is that
    /// attempt.
    async fn start_time_us(
        &self,
        backend: &mut Backend,
        is_resumed: bool,
    ) -> Result<u64, BackendError> {
        let read = format!("SELECT fingerprint FROM {} WHERE part = -1", self.table);
        if is_resumed
            && let Some(time) = ignore_server_error(backend.query_number(read.as_bytes()).await)?
        {
            return Ok(time);
        }

        let time = server_time_us(backend).await?;
        let write = format!(
            "REPLACE INTO {} VALUES (-1, '{time}', FALSE, NULL)",
            self.table
        );
        ignore_server_error(backend.run_control(&[write]).await)?;
        Ok(time)
    }

    async fn remove(&self, backend: &mut Backend) -> Result<(), BackendError> {
        ignore_server_error(
            backend
                .run_control(&[format!("DROP TABLE IF EXISTS {}", self.table)])
                .await,
        )
    }

    /// Continues the record of an earlier attempt, or writes a new one. Returns the progress of
    /// each part, and whether that part has already succeeded.
    ///
    /// `fingerprints` holds the current fingerprint of each part's table.
    async fn resume_or_start(
        &self,
        backend: &mut Backend,
        fingerprints: Vec<String>,
        part_count: usize,
    ) -> Result<(Vec<ShardProgress>, Vec<bool>), BackendError> {
        let mut progress = self.read(backend).await?;
        let is_done = |(progress, fingerprint_now): (&ShardProgress, &String)| {
            !progress.has_failed && progress.before != *fingerprint_now
        };
        let mut is_part_done: Vec<bool> = progress.iter().zip(&fingerprints).map(is_done).collect();

        // If the shards have no differences, any record is left from a change that has ended.
        if progress.len() != part_count
            || are_equal(&fingerprints)
            || !is_part_done.contains(&false)
        {
            progress = fingerprints
                .into_iter()
                .map(|before| ShardProgress {
                    before,
                    has_failed: false,
                })
                .collect();
            is_part_done = vec![false; part_count];
            self.write(backend, &progress).await?;
        }
        Ok((progress, is_part_done))
    }
}

/// Adds the state of the shards to the error of a statement that has changed some of them.
fn partial_ddl_error(error: &BackendError, changed: usize, total: usize) -> BackendError {
    let mut error: ServerError = error.to_client_error();
    let advice = format!(
        ". The statement has succeeded on {changed} of {total} shards. Remove the cause and run the same statement again to complete it"
    );
    error.text.extend(advice.into_bytes());
    error.into()
}

/// Records which parts have succeeded in this attempt, and which ones a server has rejected.
fn update_progress(outcomes: &Outcomes, progress: &mut [ShardProgress], is_part_done: &mut [bool]) {
    for (part, outcome) in outcomes.iter().enumerate() {
        is_part_done[part] |= matches!(outcome, Some(Ok(_)));
        if let Some(outcome) = outcome {
            progress[part].has_failed = matches!(outcome, Err(BackendError::Server(_)));
        }
    }
}

impl Session {
    /// Runs DDL on the shards where it has not succeeded yet. `tables` has each part's table.
    pub(super) async fn run_sharded_ddl(
        &mut self,
        (parts, sources): (&[Part], &[usize]),
        (tables, is_sharded): (&[String], bool),
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<OkPacket, CommandError> {
        // The record is named after the statement's words, so a repetition finds it even if its
        // whitespace differs.
        let words = sql.split(|byte| byte.is_ascii_whitespace() || *byte == b';');
        let record = DdlRecord {
            table: format!("{DDL_RECORD_PREFIX}{}", fingerprint_words(words)),
            sql,
        };

        let mut lanes = self.acquire_lanes(sources).await?;
        let names = self.client.names.clone();
        // The copies of a broadcast table must all see the same `NOW()`.
        let shares_time = !is_sharded
            && !self.variables.has_fixed_time()
            && self.database.planner.reads_clock(sql, &self.context);

        let outcome = async {
            let fingerprints = table_fingerprints(&mut lanes, sources, tables, &names).await?;
            let (mut progress, mut is_part_done) = record
                .resume_or_start(&mut lanes[0].held.backend, fingerprints, parts.len())
                .await?;

            // Skip the shards that an earlier attempt has changed.
            lanes
                .iter_mut()
                .for_each(|lane| lane.parts.retain(|part| !is_part_done[*part]));
            if shares_time {
                let time = record
                    .start_time_us(&mut lanes[0].held.backend, is_part_done.contains(&true))
                    .await?;
                stop_clocks(&mut lanes, time).await?;
            }

            let mut outcomes = Outcomes::new();
            run_lanes(&mut lanes, parts, parameters, true, &mut outcomes).await;
            update_progress(&outcomes, &mut progress, &mut is_part_done);

            let changed_count = is_part_done.iter().filter(|is_done| **is_done).count();
            let total = match collect_responses(outcomes) {
                Ok(responses) => sum_ok_packets(
                    responses.into_iter().map(|response| response.done),
                    if is_sharded {
                        &Merge::Sum
                    } else {
                        &Merge::Same
                    },
                ),
                // No shard has changed, so there is nothing to resume.
                Err(error @ BackendError::Server(_)) if changed_count == 0 => {
                    record.remove(&mut lanes[0].held.backend).await?;
                    return Err(error);
                }
                // The shards that failed had the change already, for example from an operator.
                Err(BackendError::Server(error))
                    if ALREADY_APPLIED_ERRORS.contains(&error.number)
                        && are_equal(
                            &table_fingerprints(&mut lanes, sources, tables, &names).await?,
                        ) =>
                {
                    OkPacket::default()
                }
                Err(error) => {
                    tracing::warn!(record = record.table, changed = changed_count, %error, "DDL has succeeded on only some shards; run it again to complete it");
                    // If this fails, the fingerprints alone identify the shards that have changed.
                    let _ = record.write(&mut lanes[0].held.backend, &progress).await;
                    return Err(partial_ddl_error(&error, changed_count, parts.len()));
                }
            };
            Ok(total)
        };

        let outcome = outcome.await;
        if let Ok(total) = &outcome {
            if total.warnings > 0
                && let Ok(rows) = lanes[0].held.backend.query_rows(b"SHOW WARNINGS").await
            {
                self.add_server_warnings(rows);
            }
            // A record that stays behind is replaced by the next attempt.
            let _ = record.remove(&mut lanes[0].held.backend).await;
        }

        if shares_time {
            restart_clocks(&mut lanes).await;
        }
        self.return_lanes(lanes);
        match outcome {
            Ok(total) => Ok(total),
            Err(error) => Err(self.handle_backend_error(error).await),
        }
    }
}

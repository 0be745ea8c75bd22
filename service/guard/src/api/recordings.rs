//! Recording of individual calls for an operator. Processes include the calls in their reports,
//! which may go to any node.

use std::collections::HashMap;

use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::quota::RecordedCalls;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::nodes::NodeRequest;
use super::{Quota, now_ms};

/// Maximum number of resources that are recorded concurrently.
const RESOURCES_MAX: usize = 16;
/// Maximum number of recorded calls buffered per resource.
const CALLS_MAX: usize = 100_000;
const SECONDS_MAX: u64 = 3_600;
/// Time for which unfetched calls are kept after a recording ends, in milliseconds.
const RETENTION_MS: u64 = 60_000;

/// No further resource can be recorded.
#[derive(Debug, thiserror::Error)]
#[error("too many recordings: at most {RESOURCES_MAX} resources can be recorded at the same time")]
pub(super) struct TooManyRecordings;

/// The recorded calls of one resource in a process's report.
#[derive(Deserialize)]
pub(super) struct ReportedCalls {
    resource: String,
    calls: Vec<Json>,
    #[serde(default)]
    missed: u64,
}

#[derive(Default)]
struct Recording {
    until_ms: u64,
    /// Recorded calls and the number of missed calls, by application and process.
    programs: HashMap<(String, String), (Vec<Json>, u64)>,
    count: usize,
}

#[derive(Default)]
pub(super) struct Recordings(Mutex<HashMap<String, Recording>>);

impl Recordings {
    fn start(&self, resource: &str, until_ms: u64) -> Result<(), TooManyRecordings> {
        let now_ms = now_ms();
        let mut recordings = self.0.lock();
        recordings.retain(|_, recording| now_ms < recording.until_ms + RETENTION_MS);
        if recordings.len() >= RESOURCES_MAX && !recordings.contains_key(resource) {
            return Err(TooManyRecordings);
        }
        recordings.entry(resource.to_owned()).or_default().until_ms = until_ms;
        Ok(())
    }

    /// Returns the resources that are currently being recorded.
    pub(super) fn active_resources(&self) -> Vec<String> {
        let now_ms = now_ms();
        let recordings = self.0.lock();
        let active = recordings
            .iter()
            .filter(|(_, recording)| now_ms < recording.until_ms);
        let mut active: Vec<String> = active.map(|(name, _)| name.clone()).collect();
        active.cold_sort();
        active
    }

    pub(super) fn add(&self, app: &str, program: &str, reported: Vec<ReportedCalls>) {
        let mut recordings = self.0.lock();
        for mut reported in reported {
            let Some(recording) = recordings.get_mut(&reported.resource) else {
                continue;
            };

            let key = (app.to_owned(), program.to_owned());
            let (calls, missed) = recording.programs.entry(key).or_default();

            let capacity = CALLS_MAX.saturating_sub(recording.count);
            *missed += reported.missed + reported.calls.len().saturating_sub(capacity) as u64;
            reported.calls.truncate(capacity);
            recording.count += reported.calls.len();
            calls.append(&mut reported.calls);
        }
    }

    fn take_calls(&self, resource: &str) -> Vec<Json> {
        let mut recordings = self.0.lock();
        let Some(recording) = recordings.get_mut(resource) else {
            return Vec::new();
        };

        recording.count = 0;
        let programs = std::mem::take(&mut recording.programs).into_iter().map(
            |((app, program), (calls, missed))| {
                json!(RecordedCalls {
                    app,
                    program,
                    calls,
                    missed
                })
            },
        );
        programs.collect()
    }
}

impl Quota {
    /// Starts recording the calls of a resource on all nodes.
    pub(super) async fn start_recording(
        &self,
        resource: &str,
        seconds: u64,
    ) -> Result<(), TooManyRecordings> {
        let for_ms = seconds.min(SECONDS_MAX) * 1_000;
        let until_ms = now_ms() + for_ms;
        self.start_local_recording(resource, until_ms)?;
        let resource = resource.to_owned();
        let message = NodeRequest::Record {
            resource,
            until_ms,
            for_ms: Some(for_ms),
        };
        self.broadcast(&message).await;
        Ok(())
    }

    pub(super) fn start_local_recording(
        &self,
        resource: &str,
        until_ms: u64,
    ) -> Result<(), TooManyRecordings> {
        self.inner.recordings.start(resource, until_ms)
    }

    /// Takes the calls recorded on all nodes since the previous fetch.
    pub(super) async fn take_recorded_calls(&self, resource: &str) -> Vec<Json> {
        let local_calls = self.take_local_recorded_calls(resource);
        let resource = resource.to_owned();
        self.gather_from_nodes(local_calls, &NodeRequest::Recorded { resource })
            .await
    }

    pub(super) fn take_local_recorded_calls(&self, resource: &str) -> Vec<Json> {
        self.inner.recordings.take_calls(resource)
    }
}

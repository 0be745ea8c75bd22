//! Recording of individual calls for an operator. Processes include the calls in their reports,
//! which may go to any node.

use std::collections::HashMap;
use std::sync::Mutex;

use diwan_admin::quota::RecordedCalls;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::nodes::Message;
use super::{Quota, lock, now_ms};

/// Maximum number of resources that are recorded concurrently.
const RESOURCES_MAX: usize = 16;
/// Maximum number of recorded calls buffered per resource.
const CALLS_MAX: usize = 100_000;
const SECONDS_MAX: u64 = 3_600;
/// Time for which unfetched calls are kept after a recording ends, in milliseconds.
const KEPT_MS: u64 = 60_000;

/// The recorded calls of one resource in a process's report.
#[derive(Deserialize)]
pub(super) struct Recorded {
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
    fn begin(&self, resource: &str, until_ms: u64) -> Result<(), String> {
        let now_ms = now_ms();
        let mut all = lock(&self.0);
        all.retain(|_, one| now_ms < one.until_ms + KEPT_MS);
        if all.len() >= RESOURCES_MAX && !all.contains_key(resource) {
            return Err(format!(
                "too many recordings: at most {RESOURCES_MAX} resources can be recorded at the same time"
            ));
        }
        all.entry(resource.to_owned()).or_default().until_ms = until_ms;
        Ok(())
    }

    /// Returns the resources that are currently being recorded.
    pub(super) fn wanted(&self) -> Vec<String> {
        let now_ms = now_ms();
        let all = lock(&self.0);
        let wanted = all.iter().filter(|(_, one)| now_ms < one.until_ms);
        let mut wanted: Vec<String> = wanted.map(|(name, _)| name.clone()).collect();
        wanted.sort_unstable();
        wanted
    }

    pub(super) fn add(&self, app: &str, program: &str, new: Vec<Recorded>) {
        let mut all = lock(&self.0);
        for mut new in new {
            let Some(recording) = all.get_mut(&new.resource) else {
                continue;
            };
            let key = (app.to_owned(), program.to_owned());
            let (calls, missed) = recording.programs.entry(key).or_default();
            let room = CALLS_MAX.saturating_sub(recording.count);
            *missed += new.missed + new.calls.len().saturating_sub(room) as u64;
            new.calls.truncate(room);
            recording.count += new.calls.len();
            calls.append(&mut new.calls);
        }
    }

    fn take(&self, resource: &str) -> Vec<Json> {
        let mut all = lock(&self.0);
        let Some(recording) = all.get_mut(resource) else {
            return Vec::new();
        };
        recording.count = 0;
        let programs = std::mem::take(&mut recording.programs).into_iter();
        let programs = programs.map(|((app, program), (calls, missed))| {
            json!(RecordedCalls {
                app,
                program,
                calls,
                missed
            })
        });
        programs.collect()
    }
}

impl Quota {
    /// Starts recording the calls of a resource on all nodes.
    pub(super) async fn record(&self, resource: &str, seconds: u64) -> Result<(), String> {
        let for_ms = seconds.min(SECONDS_MAX) * 1_000;
        let until_ms = now_ms() + for_ms;
        self.record_here(resource, until_ms)?;
        let resource = resource.to_owned();
        let message = Message::Record {
            resource,
            until_ms,
            for_ms: Some(for_ms),
        };
        self.ask_others(&message).await;
        Ok(())
    }

    pub(super) fn record_here(&self, resource: &str, until_ms: u64) -> Result<(), String> {
        self.inner.recordings.begin(resource, until_ms)
    }

    /// Takes the calls recorded on all nodes since the previous fetch.
    pub(super) async fn recorded(&self, resource: &str) -> Vec<Json> {
        let own = self.recorded_here(resource);
        let resource = resource.to_owned();
        self.gather(own, &Message::Recorded { resource }).await
    }

    pub(super) fn recorded_here(&self, resource: &str) -> Vec<Json> {
        self.inner.recordings.take(resource)
    }
}

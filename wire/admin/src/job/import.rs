//! The import of an XXL-JOB database.

use serde::{Deserialize, Serialize};

use super::{ExecutorGroup, JobSpec};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DumpQuery {
    /// The time zone in which XXL-JOB ran. The default is UTC.
    pub zone: Option<String>,
}

/// The contents of an XXL-JOB database.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobImport {
    pub groups: Vec<ExecutorGroup>,
    pub jobs: Vec<ImportedJob>,
    /// The time zone in which XXL-JOB ran. It becomes the cluster's zone, unless that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// One sentence for each part of the database that was left out or changed.
    pub notes: Vec<String>,
}

/// A job of XXL-JOB. `PUT` also accepts this type.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedJob {
    pub name: String,
    pub id: i32,
    #[serde(flatten)]
    pub spec: JobSpec,
    /// Whether the job is stopped in XXL-JOB.
    pub paused: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The time of the script's last change. An executor kills a running script if it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_changed: Option<u64>,
    /// One due time of a fixed rate. The job keeps this phase.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<u64>,
}

/// The contents of a dump of XXL-JOB's database.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DumpedJobs {
    #[serde(flatten)]
    pub import: JobImport,
    /// The names of the jobs that exist already.
    pub existing: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobImportQuery {
    /// Checks the import and reports its result, but changes nothing.
    pub dry_run: bool,
    /// Pauses all imported jobs.
    pub paused: bool,
    /// Gives a job or group another ID if its own is in use. Otherwise that is an error.
    pub renumber: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobImportResult {
    pub jobs: Vec<ImportedJobResult>,
    /// The number of executor groups.
    pub groups: usize,
    /// One sentence for each part of the database that was left out or changed.
    pub notes: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedJobResult {
    pub name: String,
    pub id: i32,
    /// Whether a job of this name existed.
    pub replaced: bool,
    pub paused: bool,
    /// Whether the job was stopped in XXL-JOB, or its schedule has expired.
    pub stopped: bool,
}

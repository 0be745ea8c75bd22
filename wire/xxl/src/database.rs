//! The rows of an XXL-JOB database that an import reads.
//!
//! Source: xuxueli/xxl-job:doc/db/tables_xxl_job.sql

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_sql_dump::{DumpError, Row};

/// The reason why a database cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Dump(#[from] DumpError),
    /// The row and the reason.
    #[error("{0}: {1}")]
    Row(String, String),
    #[error("there are no rows for the table xxl_job_info")]
    NoJobs,
    #[error("there are no rows for the table xxl_job_group")]
    NoGroups,
    #[error(transparent)]
    Zone(#[from] crate::UnknownZone),
}

/// A table of XXL-JOB with data that an import reads or reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    Groups,
    Jobs,
    Users,
    Runs,
    ScriptVersions,
}

impl Table {
    pub const ALL: [Self; 5] = [
        Self::Groups,
        Self::Jobs,
        Self::Users,
        Self::Runs,
        Self::ScriptVersions,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Groups => "xxl_job_group",
            Self::Jobs => "xxl_job_info",
            Self::Users => "xxl_job_user",
            Self::Runs => "xxl_job_log",
            Self::ScriptVersions => "xxl_job_logglue",
        }
    }

    /// Returns whether an import needs the rows. Of the other tables it reports only that they have
    /// rows, because they can be very large.
    pub fn is_imported(self) -> bool {
        matches!(self, Self::Groups | Self::Jobs | Self::Users)
    }
}

/// The contents of an XXL-JOB database.
#[derive(Debug, Default)]
pub struct Database {
    /// The rows of the tables for which [`Table::is_imported`] is true.
    pub rows: BTreeMap<Table, Vec<Row>>,
    /// The other tables that have rows.
    pub skipped_tables: BTreeSet<Table>,
}

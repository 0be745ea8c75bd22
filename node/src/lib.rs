//! Assembles and runs a Diwan node.
//!
//! [`run`] reads the settings, opens the logs and starts the roles in [`ROLES`]. The crate also
//! contains what all roles share: the admin API, the audit log, backups and membership changes.
//!
//! A module uses only those before it. `bin/diwan/tests/layers.rs` checks that.

mod error;

mod roles;

mod settings;

mod telemetry;

mod logs;

mod cluster;

mod access;

mod ports;

mod backup;

mod admin;

mod console;

mod run;

pub use access::dev_certificates;
pub use backup::scheduled::{BackupDirectory, DirectoryAccess, DirectorySummary, RestorePlan};
pub use cluster::peer_check;
pub use diwan_service_role::settings::ConfigError;
pub use error::ServeError;
pub use logs::{log_copy, raft_client, raft_operation};
pub use roles::{
    ROLES, after_restore, after_restored_file, all_logs, external_logs, machine_with_files,
    roles_without,
};
pub use run::{end_of_input, run, service_manager};
pub use settings::backup::KeyFileReader;
pub use settings::help as settings_help;
pub use settings::{DevOptions, DirectoryLoader, Overrides, security};
pub use telemetry::logging;

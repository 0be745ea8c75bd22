//! The errors that end a node, their exit codes, and the error of a request after that end.

use std::io;

use diwan_service_role::RoleError;
use diwan_storage_runtime::{DirectoryError, StartError};

use diwan_service_role::settings::ConfigError;
use diwan_wire_admin::ApiError;

/// Error that prevented a node from starting or made it stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("{0}")]
    Config(ConfigError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
    #[error("this node has failed: {0}")]
    Failed(String),
    #[error("{0}: {1}")]
    Engine(String, diwan_storage_external_runtime::Failure),
}

impl From<RoleError> for ServeError {
    fn from(error: RoleError) -> Self {
        match error {
            RoleError::Config(error) => Self::Config(error),
            RoleError::Io(what, error) => Self::Io(what, error),
        }
    }
}

impl ServeError {
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Failed(_) => 1,
            Self::Config(_) | Self::Start(StartError::GroupIds { .. }) => 2,
            Self::Start(StartError::Directory(error)) => match error {
                DirectoryError::Locked(_) => 3,
                DirectoryError::OtherNode { .. } | DirectoryError::NotAlone { .. } => 4,
                DirectoryError::Version { .. } => 5,
                DirectoryError::Foreign(_)
                | DirectoryError::LogGone(_)
                | DirectoryError::NoNode(_)
                | DirectoryError::HasLogs(_)
                | DirectoryError::HalfCopied(_) => 6,
                DirectoryError::Io { error, .. } if error.kind() == io::ErrorKind::InvalidData => 7,
                DirectoryError::Io { .. } => 8,
            },
            Self::Start(error) if error.is_disk_full() => 8,
            Self::Start(
                StartError::Wal(_) | StartError::Store { .. } | StartError::Snapshot { .. },
            ) => 7,
            Self::Start(StartError::Version { .. }) => 5,
            Self::Start(StartError::Io { .. }) | Self::Io(..) => 8,
            Self::Engine(..) => 9,
        }
    }
}

pub(crate) fn io_error(what: impl ToString) -> impl FnOnce(std::io::Error) -> ServeError {
    let what = what.to_string();
    move |error| ServeError::Io(what, error)
}

pub(crate) fn node_stopped_error() -> ApiError {
    ApiError::unavailable("the node has stopped")
}

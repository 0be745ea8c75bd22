//! The errors that stop a migration.

use std::path::PathBuf;

use diwan_app_mq::MqError;

/// An error of the MySQL client, which the caller of a migration supplies.
pub type DatabaseError = Box<dyn std::error::Error + Send + Sync>;

/// The reason why a migration, or one of its requests, has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid URL {0:?}: {1}")]
    Url(String, diwan_core_http::client::UrlError),
    #[error("--from and --to name the same server")]
    SameServer,
    #[error("no response from {url}: {error}")]
    Unreachable {
        url: String,
        error: diwan_core_http::client::Error,
    },
    #[error("{url} returned status {status}: {message}")]
    Rejected {
        url: String,
        status: u16,
        message: String,
    },
    #[error("invalid response from {url}: {why}")]
    InvalidResponse { url: String, why: String },
    #[error("{0} has no list of namespaces: check the URL, or name each one with --namespace")]
    NoNamespaceList(String),
    #[error("the value was changed on the target during the migration")]
    ConcurrentChange,
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    #[error(transparent)]
    Input(#[from] diwan_core_terminal::InputError),
    #[error("nothing was imported from {}: {}", .0.display(), .1)]
    Export(PathBuf, crate::apollo::ExportError),
    #[error(transparent)]
    Admin(#[from] diwan_app_admin_client::Error),
    #[error(transparent)]
    Unconnected(MqError),
    #[error("request {code} to {address} failed: {error}")]
    Broker {
        address: String,
        code: i32,
        error: MqError,
    },
    #[error("the name server {0} has no RocketMQ broker")]
    NoBrokers(String),
    #[error("the name server {1} has no master for the broker {0}")]
    NoMaster(String, String),
    #[error("both sides have a broker named {0}: change mq.broker_name")]
    SameBrokerName(String),
    #[error("nothing was copied: {}: {}", .0.display(), .1)]
    AclFile(PathBuf, crate::rocketmq::AclFileError),
    #[error("nothing was imported from {0}: {1}")]
    XxlJob(String, diwan_wire_xxl::ImportError),
    #[error("cannot read the database {0}: {1}")]
    Database(String, DatabaseError),
    #[error("the database {0} has not responded within two minutes")]
    DatabaseTimeout(String),
    #[error("nothing was imported from {}: {}", .0.display(), .1)]
    ImportSource(PathBuf, crate::import::SourceError),
    #[error("nothing was imported from {}:\n  {}\n--skip-invalid imports the rest", .0.display(), .1.join("\n  "))]
    InvalidEntries(PathBuf, Vec<String>),
    #[error(
        "nothing was imported, because these configurations already exist: {0}; use --existing \
         skip or --existing overwrite"
    )]
    ConfigsExist(String),
    #[error(
        "{error} (imported {done} of {total}; run the command again with --existing skip or overwrite)"
    )]
    ImportInterrupted {
        error: Box<Error>,
        done: usize,
        total: usize,
    },
    #[error(transparent)]
    Tls(#[from] diwan_core_net::TlsError),
    #[error("the source must be a file, or a mysql:// URL for `diwan migrate xxl-job --from`")]
    NotMySql,
}

impl Error {
    /// Returns true if only the object of the request is affected, and other requests may succeed.
    pub(crate) fn concerns_one_object(&self) -> bool {
        match self {
            Self::Broker { error, .. } => matches!(error, MqError::Refused { .. }),
            other => matches!(other, Self::Rejected { .. } | Self::ConcurrentChange),
        }
    }
}

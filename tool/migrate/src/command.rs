//! The arguments of `diwan migrate`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_app_admin_client::{Address, AddressError};
use diwan_core_terminal::read_text;

use crate::open_api::{Credentials, Server};
use crate::rocketmq::RocketMqArguments;
use crate::xxl_job::{DatabaseLogin, XxlJobArguments};
use crate::{DatabaseError, Error, apollo, nacos, rocketmq, xxl_job};

/// The arguments of `diwan migrate`.
#[derive(Args)]
pub struct Migrate {
    #[command(subcommand)]
    source: Source,
}

#[derive(Subcommand)]
enum Source {
    /// Copy the namespaces, configurations, betas and persistent instances of a running Nacos
    Nacos(NacosArguments),
    /// Import the zip file that Apollo's portal exports, and existing access keys
    Apollo(ApolloArguments),
    /// Copy the topics, groups and ACLs of a running RocketMQ, or show what its brokers still hold
    Rocketmq(RocketMqArguments),
    /// Import the jobs and executor groups of XXL-JOB's database, or of a dump of it
    XxlJob(XxlJobArguments),
}

#[derive(Args)]
pub(crate) struct NacosArguments {
    /// URL of Nacos, such as http://nacos:8848/nacos
    #[arg(long, value_name = "URL")]
    from: String,
    /// User name for --from
    #[arg(long, value_name = "NAME", requires = "from_password_file")]
    from_user: Option<String>,
    /// File with the password of --from-user
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// PEM file with the certificate authorities of --from, instead of the system's
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Migrate only this namespace; may be repeated
    #[arg(long = "namespace", value_name = "ID")]
    pub(crate) namespaces: Vec<String>,
    /// Neither copy nor mirror this service, in addition to seata-server; may be repeated
    #[arg(long = "exclude-service", value_name = "NAME")]
    pub(crate) excluded_services: Vec<String>,
    /// Keep copying changes, and mirror instances in both directions, until the command is stopped
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) follow: bool,
    /// Pause between two comparisons of --follow
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    #[arg(value_parser = diwan_core_terminal::time::parse_millis)]
    interval: u64,
    #[command(flatten)]
    pub(crate) target: TargetArguments,
}

#[derive(Args)]
pub(crate) struct ApolloArguments {
    /// Zip file from the export page of Apollo's portal
    pub(crate) file: PathBuf,
    /// Environment to import, such as PRO; required if the file has several
    #[arg(long, value_name = "NAME")]
    pub(crate) env: Option<String>,
    /// File with one application ID and its secret on each line, separated by a comma or white space
    #[arg(long, value_name = "FILE")]
    pub(crate) access_keys: Option<PathBuf>,
    /// Admin API of the node, which stores the access keys: HOST, HOST:PORT or a URL
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8790")]
    #[arg(value_parser = admin_address)]
    pub(crate) admin: Address,
    #[command(flatten)]
    pub(crate) target: TargetArguments,
}

pub(crate) fn admin_address(text: &str) -> Result<Address, AddressError> {
    Address::parse(text, 8790)
}

/// The options that all sources share.
#[derive(Args)]
pub(crate) struct TargetArguments {
    /// URL of Diwan's Nacos port
    #[arg(
        long,
        value_name = "URL",
        default_value = "http://127.0.0.1:8848/nacos"
    )]
    to: String,
    /// User name for --to
    #[arg(long, value_name = "NAME", requires = "to_password_file")]
    to_user: Option<String>,
    /// File with the password of --to-user
    #[arg(long, value_name = "FILE", requires = "to_user")]
    to_password_file: Option<PathBuf>,
    /// PEM file with the certificate authorities of --to, instead of the system's
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// Print what would be copied, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also replace values that were changed or deleted on the target
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Print one JSON object for each finding instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

fn server_with_credentials(
    url: &str,
    user: Option<&str>,
    password_file: Option<&Path>,
    ca: Option<&Path>,
) -> Result<Server, Error> {
    let credentials = match user.zip(password_file) {
        None => None,
        Some((user, file)) => Some(Credentials {
            user: user.to_owned(),
            password: read_text(file)?.trim_end_matches(['\r', '\n']).to_owned(),
        }),
    };
    Server::new(url, credentials, ca)
}

impl TargetArguments {
    pub(crate) fn server(&self) -> Result<Server, Error> {
        server_with_credentials(
            &self.to,
            self.to_user.as_deref(),
            self.to_password_file.as_deref(),
            self.to_ca.as_deref(),
        )
    }
}

impl NacosArguments {
    pub(crate) fn source(&self) -> Result<Server, Error> {
        server_with_credentials(
            &self.from,
            self.from_user.as_deref(),
            self.from_password_file.as_deref(),
            self.from_ca.as_deref(),
        )
    }

    pub(crate) fn interval(&self) -> Duration {
        Duration::from_millis(self.interval)
    }
}

impl Migrate {
    /// Runs the migration and prints its findings. Returns false if the target still lacks
    /// something that the source has. With `--follow`, it returns only if the first copy fails.
    ///
    /// The caller supplies `read_database` because the MySQL client is in a higher layer.
    ///
    /// # Errors
    /// An argument or file is invalid, or a server has failed.
    pub async fn execute(
        self,
        read_database: impl AsyncFnOnce(
            DatabaseLogin,
        ) -> Result<diwan_wire_xxl::Database, DatabaseError>,
    ) -> Result<bool, Error> {
        match self.source {
            Source::Nacos(arguments) => nacos::migrate_nacos(&arguments).await,
            Source::Apollo(arguments) => apollo::migrate_apollo(&arguments).await,
            Source::Rocketmq(arguments) => rocketmq::migrate_rocketmq(&arguments).await,
            Source::XxlJob(arguments) => xxl_job::migrate_xxl_job(&arguments, read_database).await,
        }
    }
}

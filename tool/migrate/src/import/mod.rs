//! `diwan config import`: a zip file of Nacos' console, a directory, or a dump of Nacos' database.
//!
//! The source is sent to the node twice. The first pass is a dry run, so that nothing is written if
//! any part is invalid.

mod files;
mod source;
mod summary;
mod upload;

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use diwan_app_admin_client::Address;
use diwan_wire_admin::config::{AccountImport, ConfigImportQuery};
use diwan_wire_admin::namespaces::ConflictPolicy;
use diwan_wire_admin::proposals::ProposeQuery;
use jiff::tz::TimeZone;

use crate::{Error, nacos_dump};
use upload::Upload;

pub use source::SourceError;
pub(crate) use source::{Source, SourceItem};
pub use summary::ImportSummary;

const PUBLIC: &str = "public";
/// Maximum number of existing configurations that an error message names.
const NAMED_CONFLICTS_MAX: usize = 20;

/// The arguments of `diwan config import`.
#[derive(Args)]
pub struct ImportArguments {
    /// Zip file of the Nacos console, directory, or SQL dump of Nacos; `-` is standard input
    file: PathBuf,
    /// Namespace of the configurations in a zip file or a directory
    #[arg(long, default_value = PUBLIC)]
    namespace: String,
    /// Group of the files that are not in a subdirectory; the default is DEFAULT_GROUP
    #[arg(long)]
    group: Option<String>,
    /// Database to import, if a dump has several with the tables of Nacos
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Time zone of the times in a dump, such as Asia/Shanghai; the default is UTC
    #[arg(long)]
    zone: Option<String>,
    /// Leave the users, roles and permissions of a dump behind
    #[arg(long)]
    skip_users: bool,
    /// Leave entries with an invalid name, size or encoding behind, instead of importing nothing
    #[arg(long)]
    skip_invalid: bool,
    /// Print the result that the import would have, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl ImportArguments {
    /// Reads the source. Also returns the namespace, unless the source has its own.
    fn open(&self) -> Result<(Source, Option<String>), SourceError> {
        let namespace = Some(self.namespace.clone());
        let mut input: Box<dyn BufRead> = if self.file.as_os_str() == "-" {
            Box::new(io::stdin().lock())
        } else if self.file.is_dir() {
            let group = self.group.as_deref().unwrap_or("DEFAULT_GROUP");
            return Ok((
                files::read_directory(&self.file, &self.namespace, group)?,
                namespace,
            ));
        } else {
            Box::new(BufReader::new(File::open(&self.file)?))
        };

        let is_named_zip = self
            .file
            .extension()
            .is_some_and(|name| name.eq_ignore_ascii_case("zip"));
        if is_named_zip || input.fill_buf()?.starts_with(b"PK") {
            let mut file = Vec::new();
            input.read_to_end(&mut file)?;
            return Ok((files::read_zip(&file, &self.namespace)?, namespace));
        }

        if self.namespace != PUBLIC || self.group.is_some() {
            return Err(SourceError::OptionForDump);
        }
        let zone = self.zone.as_deref().unwrap_or("UTC");
        let zone = TimeZone::get(zone).map_err(|_| SourceError::Zone(zone.to_owned()))?;
        let mut source = nacos_dump::read_dump(input, self.database.as_deref(), zone)?;

        if self.skip_users {
            let AccountImport { users, roles } = std::mem::take(&mut source.accounts);
            let users = users.iter().map(|user| format!("user {}", user.name));
            let roles = roles.iter().map(|role| format!("role {}", role.name));
            source.omissions.extend(
                users
                    .chain(roles)
                    .map(|name| name + ": --skip-users is set"),
            );
        }
        Ok((source, None))
    }

    /// Imports the source through the admin API. `policy` applies to configurations that exist.
    ///
    /// # Errors
    /// Nothing is written if the source is invalid, or if a configuration exists under the policy
    /// `Abort`. [`Error::ImportInterrupted`] means that a part may have been written.
    pub async fn execute(
        &self,
        policy: ConflictPolicy,
        proposal: &ProposeQuery,
        admin: &Address,
        timeout: Duration,
    ) -> Result<ImportSummary, Error> {
        let (mut source, namespace) = self
            .open()
            .map_err(|error| Error::ImportSource(self.file.clone(), error))?;
        if proposal.propose
            && !(source.accounts.users.is_empty() && source.accounts.roles.is_empty())
        {
            return Err(Error::ImportSource(
                self.file.clone(),
                SourceError::ProposedUsers,
            ));
        }

        let start_pass = |dry_run| Upload {
            admin,
            timeout,
            path: &self.file,
            proposal,
            query: ConfigImportQuery {
                overwrite: policy == ConflictPolicy::Overwrite,
                dry_run,
            },
            summary: ImportSummary {
                dry_run: self.dry_run,
                proposed: proposal.propose,
                namespace: namespace.clone(),
                ..ImportSummary::default()
            },
        };

        let mut upload = start_pass(true);
        upload.send(&mut source).await?;
        self.check_prediction(&upload.summary, policy)?;
        if self.dry_run {
            return Ok(upload.summary);
        }

        let total = upload.summary.published;
        upload = start_pass(false);
        match upload.send(&mut source).await {
            Ok(()) => Ok(upload.summary),
            Err(error) => Err(Error::ImportInterrupted {
                error: Box::new(error),
                done: upload.summary.published,
                total,
            }),
        }
    }

    /// Fails if the result of the dry run must stop the import.
    fn check_prediction(
        &self,
        predicted: &ImportSummary,
        policy: ConflictPolicy,
    ) -> Result<(), Error> {
        if !predicted.invalid.is_empty() && !self.skip_invalid {
            return Err(Error::InvalidEntries(
                self.file.clone(),
                predicted.invalid.clone(),
            ));
        }

        let existing = &predicted.existing;
        if policy == ConflictPolicy::Abort && !existing.is_empty() {
            let mut names = existing[..existing.len().min(NAMED_CONFLICTS_MAX)].join(", ");
            if existing.len() > NAMED_CONFLICTS_MAX {
                names += &format!(" and {} more", existing.len() - NAMED_CONFLICTS_MAX);
            }
            return Err(Error::ConfigsExist(names));
        }
        Ok(())
    }
}

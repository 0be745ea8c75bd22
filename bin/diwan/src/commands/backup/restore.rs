//! `diwan restore`, and `diwan resume` for a copy that was restored with `--paused`.

use std::io::{BufReader, Read};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use diwan_node::{RestorePlan, machine_with_files};
use diwan_storage_backup::{
    FileStore as _, ObjectCheck, RestoreOptions, Restored, SharedFiles, Until, Uploads,
};
use diwan_storage_objects::Location;
use diwan_storage_raft::PeerId;
use jiff::Timestamp;

use super::input::{BUFFER_BYTES, patient_access, read_backup};
use super::meter::MeteredStore;
use super::read_key_file;
use super::summary::{describe_ownership, format_summary, warn_about_unchecked_objects};
use crate::Result;
use crate::commands::RunCommand;
use crate::options::Node;

#[derive(Args)]
pub(crate) struct Restore {
    /// Backup file or s3://BUCKET/KEY; `-` is standard input. With --until, the value of
    /// `backup.destination`, a cluster's directory in it, or the scheduled backup to start from
    file: PathBuf,
    /// Data directory to create; it must be empty or absent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Restore this moment from scheduled backups and uploads: `latest`, or a time with its offset,
    /// such as 2027-01-01T09:45:00+08:00
    #[arg(long, value_name = "TIME", value_parser = parse_until)]
    until: Option<Until>,
    /// Keep the copy from contacting other systems until `diwan resume`
    #[arg(long)]
    paused: bool,
    /// File with the keys of an encrypted backup
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Name of the restored node; the default is the name of the node that was backed up
    #[arg(long, value_name = "IP:PORT")]
    node: Option<PeerId>,
    /// Location of the queue's objects; the default is the `mq.tier` of the node that was backed up
    #[arg(long, value_name = "URL")]
    tier: Option<Location>,
    /// Restore even if segments of the queue are corrupt or missing, or their object store cannot be
    /// reached; the messages of missing segments are lost
    #[arg(long)]
    accept_loss: bool,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
}

/// The reason why the value of `--until` is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UntilError {
    #[error("the time has no zone; append Z for UTC, or an offset such as +08:00")]
    NoOffset,
    #[error("expected `latest`, or a time after 1970 such as 2027-01-01T09:45:00+08:00")]
    Invalid,
}

/// The host that restores may have another zone than the operator, so none is assumed.
pub(super) fn parse_until(text: &str) -> std::result::Result<Until, UntilError> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("latest") {
        return Ok(Until::Latest);
    }

    match text.parse::<Timestamp>() {
        Ok(time) => {
            let time_ms = u64::try_from(time.as_millisecond());
            time_ms.map(Until::Time).or(Err(UntilError::Invalid))
        }
        Err(_) if text.parse::<jiff::civil::DateTime>().is_ok() => Err(UntilError::NoOffset),
        Err(_) => Err(UntilError::Invalid),
    }
}

impl RunCommand for Restore {
    const ABOUT: &'static str = "Create a data directory from a backup, for a new cluster";

    fn run(self) -> Result<ExitCode> {
        let keys = self.key_file.as_deref().map(read_key_file).transpose()?;
        let access = patient_access(keys, Some(&self.data));

        let restored = if let Some(until) = self.until {
            let plan = RestorePlan::new(&self.file, until, access)?;
            let store = MeteredStore::start("Restoring", &plan);
            let content = BufReader::with_capacity(BUFFER_BYTES, store.open(&plan.backup)?);
            self.restore(
                content,
                SharedFiles::In(&store),
                Some(plan.uploads_in(&store)),
            )?
        } else {
            read_backup("Restoring", &self.file, &access, |content, shared_files| {
                self.restore(content, shared_files, None)
            })?
        };

        self.print_summary(restored);
        Ok(ExitCode::SUCCESS)
    }
}

impl Restore {
    fn restore(
        &self,
        content: impl Read,
        shared_files: SharedFiles<'_>,
        uploads: Option<Uploads<'_>>,
    ) -> Result<Restored> {
        let options = RestoreOptions {
            node: self.node.as_ref(),
            last_command: diwan_node::after_restore,
            file_command: diwan_node::after_restored_file,
            object_store: self.tier.as_ref(),
            machines: machine_with_files,
            accepts_loss: self.accept_loss,
            shared_files,
            uploads,
            is_paused: self.paused,
        };
        Ok(diwan_storage_backup::restore_backup(
            content, &self.data, options,
        )?)
    }

    /// Prints the content of the copy, and how to start its node.
    fn print_summary(&self, restored: Restored) {
        let Restored {
            node,
            head,
            total,
            objects,
            reached_ms,
        } = restored;

        for defect in &total.defects {
            eprintln!("warning: {defect}");
        }
        if objects == Some(ObjectCheck::UnknownLocation) {
            warn_about_unchecked_objects(&total);
        }

        let objects_note = describe_ownership(&head, &total);
        let settings_note = if head.settings.is_empty() {
            "This backup has no settings. Use the old settings file, or the default retention may delete data."
        } else {
            "The settings above are the defaults of this data directory. Set secrets, allow lists, TLS and mq.tier again, and run `diwan security check`."
        };
        let pause_note = if self.paused {
            "The copy is paused: it runs no jobs, sagas, transactions or alerts until `diwan resume`."
        } else {
            "If the original cluster is still running, restore with --paused instead, or both will run \
             the same jobs and transactions."
        };

        let data = self.data.display();
        let instructions = format!(
            "Restored {node} as the only member of a new cluster.\n{settings_note}\n{objects_note}Start it with \
             `diwan server --data {data}`, and add --host IP to serve clients on other hosts.\n{pause_note}"
        );
        println!(
            "{}",
            format_summary(&instructions, (head, total), reached_ms, self.json)
        );
    }
}

#[derive(Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    node: Node,
}

impl RunCommand for Resume {
    const ABOUT: &'static str = "Resume a copy that was restored with --paused";

    fn run(self) -> Result<ExitCode> {
        let line = "Resumed: the cluster now runs its jobs, sagas, transactions and alerts.";
        let request = self.node.api("/resume").post(&[]);
        request.print_confirmation(line.to_owned())?;
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_an_offset() {
        const TIME_MS: u64 = 1_798_796_700_000;

        for (text, expected) in [
            ("latest", Ok(Until::Latest)),
            ("2027-01-01T09:45:00Z", Ok(Until::Time(TIME_MS))),
            (
                "2027-01-01T17:45:00.25+08:00",
                Ok(Until::Time(TIME_MS + 250)),
            ),
            (" 2027-01-01 04:45-05:00 ", Ok(Until::Time(TIME_MS))),
            ("2027-01-01T09:45:00", Err(UntilError::NoOffset)),
            ("2027-01-01", Err(UntilError::NoOffset)),
            ("1969-01-01T00:00:00Z", Err(UntilError::Invalid)),
            ("1798796700", Err(UntilError::Invalid)),
            ("yesterday", Err(UntilError::Invalid)),
        ] {
            assert_eq!(parse_until(text), expected, "{text}");
        }
    }
}

//! `diwan backup`, with `diwan restore` and `diwan resume` in `restore`.

#[cfg(feature = "encryption")]
mod encryption;
mod input;
mod key_file;
mod list;
mod meter;
mod restore;
mod summary;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use diwan_app_admin_client::{Address, Request};
use diwan_core_terminal::progress;
use diwan_node::{DirectoryAccess, RestorePlan, machine_with_files};
use diwan_storage_backup::{
    BackupError, Head, Keys, ObjectCheck, SharedFiles, Total, Until, verify_backup, write_encrypted,
};
use diwan_storage_objects::{Bucket, Location};
use diwan_wire_admin::node::BackupQuery;

use super::{Result, RunCommand};
use crate::options::parse_admin_address;
use input::{object_client, patient_access, read_backup};
pub(super) use key_file::read_key_file;
pub(super) use list::describe_status;
use meter::MeteredStore;
pub(super) use restore::{Restore, Resume};
use summary::{
    describe_objects, describe_written, format_summary, object_count, warn_about_unchecked_objects,
};

#[derive(Args)]
pub(super) struct Backup {
    /// File or s3://BUCKET/KEY to write, or to read with --verify; `-` is standard output or standard input.
    /// With --list or --until, the value of `backup.destination` or a cluster's directory in it
    file: PathBuf,
    /// Read an existing backup and verify its checksums, and that no file or object is missing
    #[arg(long)]
    verify: bool,
    /// With --verify: roll the scheduled backups forward to `latest` or to a time, as a restore would
    #[arg(long, value_name = "TIME", value_parser = restore::parse_until, requires = "verify")]
    until: Option<Until>,
    /// List each directory of scheduled backups, with its cluster and its restorable periods
    #[arg(long, conflicts_with_all = ["verify", "create_key", "traces", "self_contained", "local"])]
    list: bool,
    /// File with the key that encrypts the backup, or with the keys for --verify and --list
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Write a new key to the file instead of a backup; an existing file is never replaced
    #[arg(long, conflicts_with_all = ["verify", "key_file", "traces", "self_contained", "json"])]
    create_key: bool,
    /// Include the traces that this node stores
    #[arg(long, conflicts_with = "verify")]
    traces: bool,
    /// Include the queue's segments that are in `mq.tier`, so that the backup needs no bucket
    #[arg(long, conflicts_with = "verify")]
    self_contained: bool,
    /// On a fenced node: save the entries on its own disk, which the cluster may have lost
    #[arg(long, conflicts_with_all = ["verify", "create_key", "self_contained"])]
    local: bool,
    /// Location of the queue's objects; the default is the `mq.tier` of the node that was backed up
    #[arg(long, value_name = "URL", requires = "verify")]
    tier: Option<Location>,
    /// Admin API of the node: HOST, HOST:PORT or a URL
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8790")]
    #[arg(value_parser = parse_admin_address)]
    admin: Address,
    /// Print the summary as JSON
    #[arg(long)]
    json: bool,
}

impl RunCommand for Backup {
    const ABOUT: &'static str = "Back up a running node, or list and verify backups";

    fn run(self) -> Result<ExitCode> {
        if self.create_key {
            key_file::create_key_file(&self.file)?;
            println!(
                "Wrote a new key to {}. Keep a copy outside the cluster: without it, nothing that \
                 it encrypts can be restored.",
                self.file.display()
            );
            return Ok(ExitCode::SUCCESS);
        }

        let keys = self.key_file.as_deref().map(read_key_file).transpose()?;
        let access = patient_access(keys.clone(), None);
        if self.list {
            return list::list_directories(&self.file, access, self.json);
        }

        if self.verify {
            self.verify_and_print(access)?;
        } else if self.file == Path::new("-") {
            let summary = self.download(keys.as_deref(), io::stdout())?;
            let line = describe_written("the backup", &summary.1);
            eprintln!("{}", format_summary(&line, summary, None, self.json));
        } else {
            let summary = match object_client(&self.file, &access)? {
                Some(object) => self.upload(&access, &object)?,
                None => self.save(keys.as_deref())?,
            };
            let line = describe_written(&self.file.display().to_string(), &summary.1);
            println!("{}", format_summary(&line, summary, None, self.json));
        }

        Ok(ExitCode::SUCCESS)
    }
}

impl Backup {
    fn verify_and_print(&self, access: DirectoryAccess) -> Result {
        let (head, total, reached_ms) = match self.until {
            Some(until) => {
                let plan = RestorePlan::new(&self.file, until, access)?;
                plan.verify(&MeteredStore::start("Verifying", &plan))?
            }
            None => {
                let (head, total) = self.verify_file(&access)?;
                (head, total, None)
            }
        };

        let is_scheduled = head.origin.is_some();
        let file = match self.until {
            Some(_) => "the files for that moment".to_owned(),
            None => self.file.display().to_string(),
        };
        let objects = describe_objects(object_count(&total));
        let line = match diwan_storage_backup::check_objects(&head, &total, self.tier.as_ref())? {
            ObjectCheck::NoObjects => format!("OK: all checksums of {file} match."),
            ObjectCheck::Present(location) => {
                format!("OK: all checksums of {file} match, and {location} has its {objects}.")
            }
            ObjectCheck::UnknownLocation => {
                warn_about_unchecked_objects(&total);
                format!("All checksums of {file} match, but its objects were not checked.")
            }
        };

        println!(
            "{}",
            format_summary(&line, (head, total), reached_ms, self.json)
        );
        if self.until.is_none() && is_scheduled && !self.json {
            println!(
                "The uploads after this backup were not read; add --until latest to check them."
            );
        }
        Ok(())
    }

    /// Reads the backup, and the shared segments that it refers to.
    fn verify_file(&self, access: &DirectoryAccess) -> Result<(Head, Total)> {
        read_backup("Verifying", &self.file, access, |content, shared_files| {
            Ok(verify_backup(content, machine_with_files, shared_files)?)
        })
    }

    /// Writes `FILE.part`, and renames it once it is verified and on disk.
    fn save(&self, keys: Option<&dyn Keys>) -> Result<(Head, Total)> {
        let mut temporary_path = self.file.clone().into_os_string();
        temporary_path.push(".part");
        let temporary_path = PathBuf::from(temporary_path);
        let with_path = |error: io::Error| format!("{}: {error}", temporary_path.display());

        // A backup contains secrets and messages, so only its owner may read it.
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary_path)
            .map_err(with_path)?;

        let summary = self
            .download(keys, &file)
            .inspect_err(|_| drop(fs::remove_file(&temporary_path)))?;
        diwan_core_directories::replace_durably(&file, &temporary_path, &self.file)
            .map_err(with_path)?;
        Ok(summary)
    }

    /// Writes an object, which appears only if the backup is complete, and reads it back.
    fn upload(&self, access: &DirectoryAccess, object: &Bucket) -> Result<(Head, Total)> {
        // The stream is received inside a runtime, where the blocking upload must not run.
        let (mut reader, writer) = io::pipe()?;
        let mut upload = object.upload("");
        let sender = std::thread::spawn(move || io::copy(&mut reader, &mut upload).map(|_| upload));
        let downloaded = self.download(access.keys.as_deref(), writer);
        let upload = sender
            .join()
            .or(Err("the upload of the backup crashed"))??;

        downloaded?;
        upload.finish()?;
        self.verify_file(access)
    }

    /// Writes the node's backup to `out`, encrypted if there are `keys`.
    fn download(&self, keys: Option<&dyn Keys>, mut out: impl Write) -> Result<(Head, Total)> {
        let summary = write_encrypted(keys, &mut out, |out| self.copy_and_verify(out))?;
        out.flush()?;
        Ok(summary)
    }

    /// Copies the node's backup stream to `out`, and verifies it on another thread.
    fn copy_and_verify(&self, out: &mut dyn Write) -> Result<(Head, Total)> {
        let (reader, mut copy) = io::pipe()?;
        let verifier = std::thread::spawn(move || {
            let content = io::BufReader::new(reader);
            verify_backup(content, machine_with_files, SharedFiles::Unavailable)
        });

        let query = BackupQuery {
            traces: self.traces.to_string(),
            self_contained: self.self_contained.to_string(),
            local: self.local.to_string(),
        };

        let request = Request::new(diwan_core_http::Method::GET, "/backup", &[]).query(&query);
        let bar = progress::start_byte_bar("Backing up", None);
        let received = crate::block_on(request.stream(&self.admin, move |chunk| {
            bar.inc(chunk.len() as u64);
            // The pipe closes early only after an error of the verifier, which is reported below.
            let _ = copy.write_all(&chunk);
            out.write_all(&chunk).and_then(|()| out.flush())
        }))?;

        let verified = verifier
            .join()
            .or(Err("the verification of the backup crashed"))?;

        // The node closes the connection after it has sent the reason for a failure.
        if let Err(error @ BackupError::Aborted(_)) = verified {
            return Err(error.into());
        }
        received?;
        let (head, total) =
            verified.map_err(|error| format!("{error}; see the node's log for the cause"))?;

        if self.self_contained && !total.objects.is_empty() {
            return Err(
                "the node's release cannot write a self-contained backup; upgrade it".into(),
            );
        }
        Ok((head, total))
    }
}

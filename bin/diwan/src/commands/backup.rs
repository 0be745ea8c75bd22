//! `diwan backup` and `diwan restore`.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use diwan_app_admin_client::{Address, Request};
use diwan_core_terminal::time::format_time;
use diwan_core_terminal::{columns, progress};
use diwan_node::machine_with_files;
use diwan_storage_backup::{BackupError, Head, ObjectCheck, RestoreOptions, Restored, Total};
use diwan_storage_objects::{Bucket, Location};
use diwan_storage_raft::PeerId;
use diwan_wire_admin::node::BackupQuery;
use serde_json::json;

use super::{Result, RunCommand};
use crate::options::parse_admin_address;

#[derive(Args)]
pub(super) struct Backup {
    /// File or s3://BUCKET/KEY to write, or to read with --verify; `-` is standard output or standard input
    file: PathBuf,
    /// Read an existing backup and verify its checksums, and that no file or object is missing
    #[arg(long)]
    verify: bool,
    /// Include the traces that this node stores
    #[arg(long, conflicts_with = "verify")]
    traces: bool,
    /// Include the queue's segments that are in `mq.tier`, so that the backup needs no bucket
    #[arg(long, conflicts_with = "verify")]
    self_contained: bool,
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

#[derive(Args)]
pub(super) struct Restore {
    /// Backup file or s3://BUCKET/KEY; `-` is standard input
    file: PathBuf,
    /// Data directory to create; it must be empty or absent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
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

impl RunCommand for Backup {
    const ABOUT: &'static str = "Back up a running node, or verify a backup";

    fn run(self) -> Result<ExitCode> {
        let file = self.file.display();
        if self.verify {
            let summary = diwan_storage_backup::verify_backup(
                open_backup("Verifying", &self.file)?,
                machine_with_files,
            )?;
            let (head, total) = &summary;
            let objects = describe_objects(object_count(total));
            let line = match diwan_storage_backup::check_objects(head, total, self.tier.as_ref())? {
                ObjectCheck::NoObjects => format!("OK: all checksums of {file} match."),
                ObjectCheck::Present(location) => {
                    format!("OK: all checksums of {file} match, and {location} has its {objects}.")
                }
                ObjectCheck::UnknownLocation => {
                    warn_about_unchecked_objects(total);
                    format!("All checksums of {file} match, but its objects were not checked.")
                }
            };
            println!("{}", format_summary(&line, summary, self.json));
        } else if self.file == Path::new("-") {
            let summary = self.download(io::stdout())?;
            let line = describe_written("the backup", &summary.1);
            eprintln!("{}", format_summary(&line, summary, self.json));
        } else {
            let summary = match object_client(&self.file)? {
                Some(object) => self.upload(&object)?,
                None => self.save()?,
            };
            let line = describe_written(&file.to_string(), &summary.1);
            println!("{}", format_summary(&line, summary, self.json));
        }

        Ok(ExitCode::SUCCESS)
    }
}

impl Backup {
    /// Writes `FILE.part`, and renames it once it is verified and on disk.
    fn save(&self) -> Result<(Head, Total)> {
        let mut temporary_path = self.file.clone().into_os_string();
        temporary_path.push(".part");
        let temporary_path = PathBuf::from(temporary_path);
        let with_path = |error: io::Error| format!("{}: {error}", temporary_path.display());

        // A backup contains secrets and messages, so only its owner may read it.
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600);
        let file = file.open(&temporary_path).map_err(with_path)?;

        let summary = self
            .download(&file)
            .inspect_err(|_| drop(fs::remove_file(&temporary_path)))?;
        diwan_core_directories::replace_durably(&file, &temporary_path, &self.file)
            .map_err(with_path)?;
        Ok(summary)
    }

    /// Writes an object, which appears only if the backup is complete, and reads it back.
    fn upload(&self, object: &Bucket) -> Result<(Head, Total)> {
        // The stream is received inside a runtime, where the blocking upload must not run.
        let (mut reader, writer) = io::pipe()?;
        let mut upload = object.upload("");
        let sender = std::thread::spawn(move || io::copy(&mut reader, &mut upload).map(|_| upload));
        let downloaded = self.download(writer);
        let upload = sender
            .join()
            .or(Err("the upload of the backup crashed"))??;

        downloaded?;
        upload.finish()?;
        Ok(diwan_storage_backup::verify_backup(
            open_backup("Verifying", &self.file)?,
            machine_with_files,
        )?)
    }

    /// Copies the node's backup stream to `out`, and verifies it on another thread.
    fn download(&self, mut out: impl Write) -> Result<(Head, Total)> {
        let (reader, mut copy) = io::pipe()?;
        let verifier = std::thread::spawn(move || {
            diwan_storage_backup::verify_backup(io::BufReader::new(reader), machine_with_files)
        });

        let query = BackupQuery {
            traces: self.traces.to_string(),
            self_contained: self.self_contained.to_string(),
        };

        let request = Request::new(diwan_core_http::Method::GET, "/backup", &[]).query(&query);
        let bar = progress::start_byte_bar("Backing up", None);
        let received = crate::block_on(request.stream(&self.admin, move |chunk| {
            bar.inc(chunk.len() as u64);
            // The pipe closes early only if the verifier has found an error, which is reported below.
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

impl RunCommand for Restore {
    const ABOUT: &'static str = "Create a data directory from a backup, for a new cluster";

    /// Restores the backup into the data directory, and prints a summary and how to start the node.
    fn run(self) -> Result<ExitCode> {
        let options = RestoreOptions {
            node: self.node.as_ref(),
            last_command: diwan_node::after_restore,
            file_command: diwan_node::after_restored_file,
            object_store: self.tier.as_ref(),
            machines: machine_with_files,
            accepts_loss: self.accept_loss,
        };

        let Restored {
            node,
            head,
            total,
            objects,
        } = diwan_storage_backup::restore_backup(
            open_backup("Restoring", &self.file)?,
            &self.data,
            options,
        )?;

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
            "The settings above are the defaults of this data directory. Set secrets and mq.tier again."
        };
        let data = self.data.display();
        let instructions = format!(
            "Restored {node} as the only member of a new cluster.\n{settings_note}\n{objects_note}Start it with \
             `diwan server --data {data}`, and add --host IP to serve clients on other hosts.\nIf the \
             original cluster is still running, add --no-job --no-saga --no-tx, or both will run the \
             same jobs and transactions."
        );
        println!(
            "{}",
            format_summary(&instructions, (head, total), self.json)
        );
        Ok(ExitCode::SUCCESS)
    }
}

fn object_count(total: &Total) -> usize {
    total.objects.values().map(BTreeMap::len).sum()
}

fn describe_objects(count: usize) -> String {
    match count {
        1 => "1 object".to_owned(),
        _ => format!("{count} objects"),
    }
}

fn warn_about_unchecked_objects(total: &Total) {
    eprintln!(
        "warning: the backup needs {} in mq.tier, but does not name the location. Check the \
         objects with `diwan backup --verify FILE --tier URL`",
        describe_objects(object_count(total))
    );
}

fn describe_written(name: &str, total: &Total) -> String {
    match object_count(total) {
        0 => format!("Wrote {name}."),
        count => format!(
            "Wrote {name}. It needs {} in mq.tier, which --verify checks and \
             --self-contained would include.",
            describe_objects(count)
        ),
    }
}

/// Returns the lines that explain which objects a restored cluster depends on.
fn describe_ownership(head: &Head, total: &Total) -> String {
    match object_count(total) {
        0 if head.object_store.is_some() => {
            "The data directory has all messages, and needs no object of the original cluster.\n"
                .to_owned()
        }
        0 => String::new(),
        count => format!(
            "The queue needs {} in mq.tier. The new cluster reads those objects, but never deletes \
             or overwrites them.\nThe original cluster still owns them, and deletes them \
             mq.tier_grace_hours after its last use.\nIf that cluster no longer exists, run `diwan mq \
             tier adopt` after the start.\n",
            describe_objects(count)
        ),
    }
}

/// Returns a client for the object that `path` names, or `None` if it names a file.
fn object_client(path: &Path) -> Result<Option<Bucket>> {
    let Some(url) = path.to_str().filter(|text| Location::is_url(text)) else {
        return Ok(None);
    };
    let location: Location = url.parse()?;
    if location.is_root() {
        return Err("the URL must name an object, as in s3://BUCKET/diwan.backup".into());
    }
    Ok(Some(Bucket::open(location)?))
}

/// Opens a backup. Reading it advances a progress bar.
fn open_backup(label: &str, path: &Path) -> Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(
            progress::start_byte_bar(label, None).wrap_read(io::stdin()),
        ));
    }

    if let Some(object) = object_client(path)? {
        let download = object.download("")?;
        return Ok(Box::new(
            progress::start_byte_bar(label, Some(download.size())).wrap_read(download),
        ));
    }

    let file = File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let bytes = Some(file.metadata()?.len()).filter(|bytes| *bytes > 0);
    let file = progress::start_byte_bar(label, bytes).wrap_read(file);
    Ok(Box::new(io::BufReader::with_capacity(1 << 20, file)))
}

/// Describes a backup as JSON or as text. Only the text ends with `result`, the command's outcome.
fn format_summary(result: &str, (head, total): (Head, Total), is_json: bool) -> String {
    let logs = Vec::from_iter(total.logs.iter().map(|(log, _)| log.as_str()));
    let missing_roles = diwan_node::roles_without(&logs);
    let settings: BTreeMap<&str, &str> = head
        .settings
        .iter()
        .map(|(key, value)| {
            // A backup records only the digest of a secret.
            let is_secret = value.starts_with("sha256:");
            (key.as_str(), if is_secret { "(secret)" } else { value })
        })
        .collect();

    if is_json {
        let summary = json!({
            "node": head.node, "started_ms": head.began_ms, "bytes": total.bytes,
            "log_entries": total.entries, "archived_records": total.ended,
            "trace_files": total.files, "logs": logs, "missing_roles": missing_roles,
            "settings": settings, "required_objects": object_count(&total),
        });
        return format!("{summary:#}");
    }

    let mut text = format!(
        "Backup of {}, started at {}, {:.1} MB: {} log entries, {} archived records, {} trace files\n\n",
        head.node,
        format_time(head.began_ms),
        total.bytes as f64 / 1e6,
        total.entries,
        total.ended,
        total.files
    );
    text += &columns!(for (log, index) in &total.logs; "LOG" => log, "LAST INDEX" => index);

    if !settings.is_empty() {
        text += "\n";
        text += &columns!(for (key, value) in &settings; "SETTING" => key, "VALUE" => value);
    }
    if !missing_roles.is_empty() {
        text += &format!(
            "\nNot included, because they were off on that node: {}\n",
            missing_roles.join(", ")
        );
    }

    format!("{text}\n{result}")
}

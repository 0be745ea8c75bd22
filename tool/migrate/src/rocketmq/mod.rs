//! `diwan migrate rocketmq`: copies topics, groups and ACLs, and reports what the old brokers still
//! hold.
//!
//! Messages and offsets are never copied. Diwan joins the cluster as another broker, and consumers
//! read from both until the old brokers are empty. Both sides are reached through the remoting
//! protocol, so the command also works in the opposite direction.

mod acl;
mod broker;
mod metadata;
mod plan;
mod settings;
mod status;

use std::path::{Path, PathBuf};

use clap::Args;
use diwan_app_mq::Access;
use diwan_core_terminal::read_text;

use crate::Error;
use crate::report::Report;
use metadata::{AbandonedSubscriptions, Metadata};

pub(crate) use acl::{AclFileError, fuzz_acl_conversion as fuzz_acl};

#[derive(Args)]
pub(crate) struct RocketMqArguments {
    /// Name server of the old cluster, as HOST:PORT; separate several with semicolons
    #[arg(long, value_name = "NAMESERVER")]
    from: String,
    /// Admin access key for the old cluster
    #[arg(long, value_name = "NAME", requires = "from_secret_file")]
    from_key: Option<String>,
    /// File with the secret of --from-key
    #[arg(long, value_name = "FILE", requires = "from_key")]
    from_secret_file: Option<PathBuf>,
    /// Read only this broker of the old cluster; may be repeated
    #[arg(long = "broker", value_name = "NAME")]
    brokers: Vec<String>,
    /// Name server of Diwan, as HOST:PORT
    #[arg(long, value_name = "NAMESERVER", default_value = "127.0.0.1:9876")]
    to: String,
    /// Admin access key for --to
    #[arg(long, value_name = "NAME", requires = "to_secret_file")]
    to_key: Option<String>,
    /// File with the secret of --to-key
    #[arg(long, value_name = "FILE", requires = "to_key")]
    to_secret_file: Option<PathBuf>,
    /// ACL 1.0 file of the old brokers, such as plain_acl.yml; may be repeated
    #[arg(long = "acl-file", value_name = "FILE")]
    acl_files: Vec<PathBuf>,
    /// File to which the access keys are added, for the setting mq.users_file
    #[arg(long, value_name = "FILE")]
    users_file: Option<PathBuf>,
    /// Group that no longer consumes any topic, or this one: it is not subscribed on the target,
    /// and --status ignores its backlog; may be repeated
    #[arg(long, value_name = "GROUP[/TOPIC]")]
    abandoned: Vec<String>,
    /// Print what would be copied, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also replace topics, groups and access keys that differ on the target
    #[arg(long)]
    overwrite: bool,
    /// Copy nothing, and print the backlog, timers, retries and half messages of the old brokers
    #[arg(long, conflicts_with_all = ["dry_run", "overwrite", "acl_files", "users_file"])]
    status: bool,
    /// Print one JSON object for each finding or broker instead of text
    #[arg(long)]
    json: bool,
}

fn read_credentials(
    key: Option<&str>,
    secret_file: Option<&Path>,
) -> Result<Option<Access>, Error> {
    let Some((key, file)) = key.zip(secret_file) else {
        return Ok(None);
    };
    Ok(Some(Access {
        key: key.to_owned(),
        secret: read_text(file)?.trim_end_matches(['\r', '\n']).to_owned(),
    }))
}

/// Copies the metadata and access keys of RocketMQ, or with `--status` reports whether the source
/// is drained. Returns whether nothing remains to be done, or true for a dry run.
pub(crate) async fn migrate_rocketmq(arguments: &RocketMqArguments) -> Result<bool, Error> {
    let key = &arguments.from_key;
    let file = &arguments.from_secret_file;
    let from_access = read_credentials(key.as_deref(), file.as_deref())?;
    let sources =
        broker::discover_brokers(&arguments.from, from_access, &arguments.brokers).await?;
    let abandoned = AbandonedSubscriptions(&arguments.abandoned);
    if arguments.status {
        return status::print_drain_status(&sources, abandoned, arguments.json).await;
    }

    let key = &arguments.to_key;
    let file = &arguments.to_secret_file;
    let to_access = read_credentials(key.as_deref(), file.as_deref())?;
    let targets = broker::discover_brokers(&arguments.to, to_access, &[]).await?;
    // Routes identify a broker by its name, so the two sides must not share one.
    for target in &targets {
        if sources.iter().any(|item| item.address == target.address) {
            return Err(Error::SameServer);
        }
        if sources.iter().any(|item| item.name == target.name) {
            return Err(Error::SameBrokerName(target.name.clone()));
        }
    }

    let source = Metadata::read(&sources, abandoned).await?;
    let keys = acl::plan_access_keys(arguments, &sources, &source).await?;
    let steps =
        plan::compare_with_targets(&source, &targets, abandoned, arguments.overwrite).await?;

    let mut report = Report::new(arguments.json);
    if arguments.dry_run {
        let writes = keys.write_count() + steps.iter().filter(|item| item.write.is_some()).count();
        let findings = steps
            .into_iter()
            .map(|step| step.finding)
            .chain(keys.findings())
            .chain(source.omissions.iter().cloned())
            .chain(source.warnings.iter().cloned());
        report.preview(findings.collect(), writes);
        return Ok(true);
    }

    let mut differences = keys.apply(&mut report)?;
    plan::apply_steps(steps, &mut report).await?;
    // Compare again, to report what still differs.
    let remaining = plan::compare_with_targets(&source, &targets, abandoned, false).await?;
    differences.extend(remaining.into_iter().map(|step| step.finding));

    for finding in source.omissions.iter().chain(&source.warnings) {
        report.print(finding.clone());
    }
    differences.extend(source.omissions.iter().cloned());
    Ok(report.conclude(differences))
}

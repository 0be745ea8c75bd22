//! `diwan guard`: flow rules and circuit breakers.

mod cluster;

use std::fs::File;
use std::io::BufReader;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_app_guard::{Recording, RuleError, RuleFile, RuleKind, Timeline};
use diwan_core_terminal::time::{format_millis, parse_duration};
use diwan_core_terminal::{CLEAR_SCREEN, TableCell, columns, format_count, progress, read_text};
use diwan_service_guard::import::RuleImport;
use diwan_wire_admin::quota::{
    AddRulesQuery, GuardedResource, NamespaceRules, RecordedCalls, RecordedResource, RuleSet,
    SentinelApplication, StartRecording, local_rules,
};
use serde_json::{Value, json};

use super::{Result, RunCommand};
use crate::api::Api;
use crate::options::{Filter, Node};
pub(super) use cluster::Quota;
use cluster::{ClusterCommand, Namespace};

#[derive(Args)]
pub(super) struct Guard {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the passed and blocked calls of each resource, refreshed every second
    Top {
        /// Print the table once and exit
        #[arg(long)]
        once: bool,
    },
    /// Show which rule is blocking the calls of a resource
    Explain {
        /// Resource name, as `format_top` lists it
        resource: String,
    },
    /// Manage the rules that the node pushes to applications
    #[command(subcommand, alias = "rule")]
    Rules(RulesCommand),
    /// Manage cluster flow rules, which all instances of an application share
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Record the calls of a resource, and print one timeline per process for `replay_timelines`
    Record {
        /// Resource name, as `format_top` lists it
        resource: String,
        /// Length of the recording
        #[arg(long, alias = "seconds", default_value = "10s")]
        #[arg(value_parser = |text: &str| parse_duration(text, Duration::from_secs(1)))]
        duration: Duration,
    },
    /// Apply rules to recorded calls and print each decision; this needs no node
    Replay {
        /// Files with one timeline per line
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Rule file to use instead of the rules in the timelines
        #[arg(long, value_name = "FILE")]
        rules: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
enum RulesCommand {
    /// List the applications that have rules
    List(Filter),
    /// Print the rules of an application as JSON
    Get(Namespace),
    /// Replace the rules of an application
    Put {
        /// Application: the `project.name` of Sentinel
        app: String,
        /// JSON file with rules by kind, or with a list that replaces only the rules of its kind
        file: PathBuf,
        #[command(flatten)]
        options: FileOptions,
    },
    /// Add rules to an application, and keep all that it enforces
    Add {
        /// Application: the `project.name` of Sentinel
        app: String,
        /// JSON file with rules by kind, or with a list
        file: PathBuf,
        /// Kind of the rules in a list, such as `gw-flow`; the default is inferred from their fields
        #[arg(long)]
        kind: Option<RuleKind>,
        /// Copy the instances' rules of that kind to the node, which then overrides their source
        #[arg(long)]
        take_over: bool,
    },
    /// Copy the rules that the running Java instances of an application enforce
    Import {
        /// Application: the `project.name` of Sentinel
        app: String,
        /// Command port of an instance; the default is every instance that is registered here
        #[arg(long, value_name = "HOST:PORT")]
        from: Vec<String>,
        /// Compare the rules with the node's, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Replace the node's rules of a kind if they differ
        #[arg(long)]
        overwrite: bool,
    },
    /// Print the earlier rules of an application, the newest first
    History(Namespace),
    /// Restore earlier rules of an application
    Rollback(cluster::Rollback),
    /// Validate rule files; this needs no node
    Check {
        /// JSON files with rules by kind, with a list, or with an export of the dashboard
        #[arg(required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        options: FileOptions,
    },
}

#[derive(Args, Default)]
struct FileOptions {
    /// Report invalid rules, but accept the file; applications skip them, as Sentinel does
    #[arg(long)]
    lenient: bool,
    /// Kind of the rules in a list, such as `gw-flow`; the default is inferred from their fields
    #[arg(long)]
    kind: Option<RuleKind>,
}

impl FileOptions {
    /// Reads a rule file, and prints its warnings and the errors that do not fail the command.
    fn read_rule_file(&self, path: &Path) -> Result<RuleFile> {
        let locate = |error: &RuleError| format!("{}: {error}", path.display());
        let file =
            RuleFile::parse(&read_text(path)?, self.kind).map_err(|problem| locate(&problem))?;
        let mut errors = file.errors.iter();
        let fatal = if self.lenient { None } else { errors.next() };
        let others = file.warnings.iter().chain(errors);
        others.for_each(|problem| eprintln!("{}", locate(problem)));
        fatal.map_or(Ok(()), |error| Err(locate(error)))?;
        Ok(file)
    }
}

impl RunCommand for Guard {
    const ABOUT: &'static str = "Manage and watch flow rules and circuit breakers";

    fn run(self) -> Result<ExitCode> {
        let api = cluster::quota_api(&self.node);
        match self.command {
            Command::Replay { files, rules } => replay_timelines(&files, rules.as_deref())?,
            Command::Rules(command) => return run_rules_command(api, command),
            Command::Cluster(command) => command.run(api)?,
            Command::Top { once: true } => api.get(&["guarded"]).print(format_top)?,
            Command::Top { once: false } => loop {
                let request = api.get(&["guarded"]);
                request.print(|reports| {
                    print!("{CLEAR_SCREEN}");
                    format_top(reports)
                })?;
                std::thread::sleep(Duration::from_secs(1));
            },
            Command::Record { resource, duration } => {
                record_calls(api, resource, duration.as_secs_f64().ceil() as u64)?;
            }
            Command::Explain { resource } => api
                .get(&["guarded"])
                .print(|reports| explain_resource(reports, &resource))?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Decodes the reports of processes. One invalid report must not hide the others.
fn decode_resources(reports: Vec<Value>) -> impl Iterator<Item = GuardedResource> {
    reports.into_iter().flat_map(serde_json::from_value)
}

fn format_top(reports: Vec<Value>) -> String {
    let mut guarded: Vec<_> = decode_resources(reports).collect();
    guarded.sort_by_key(|entry| std::cmp::Reverse((entry.refused, entry.pass)));
    columns!(for entry in guarded;
        "APPLICATION" => entry.app, "PROCESS" => entry.program, "RESOURCE" => entry.resource,
        "PASSED" => entry.pass, "BLOCKED" => entry.refused, "WAITING" => entry.waiting,
        "ERRORS" => entry.errors, "RUNNING" => entry.threads, "SHADOW" => entry.shadowed,
        "P99 MS" => format_millis(entry.p99_us),
        "BREAKERS" => entry.breakers.iter().map(TableCell::cell).collect::<Vec<_>>().join(" "))
}

fn explain_resource(reports: Vec<Value>, resource: &str) -> String {
    let matching = decode_resources(reports).filter(|entry| entry.resource == resource);
    let text: String = matching.map(|entry| entry.explanation() + "\n").collect();
    if text.is_empty() {
        return format!("no process has reported calls of {resource} in the last second\n");
    }
    text
}

/// Runs a `diwan guard rules` command, which manages the local rules of applications.
fn run_rules_command(api: Api<'_>, command: RulesCommand) -> Result<ExitCode> {
    match command {
        RulesCommand::List(filter) => {
            cluster::list_namespaces(api, &filter, |kind| kind == "local")
        }
        RulesCommand::Get(app) => {
            let request = api.get(&["rules", &app.name()]);
            request.print(|entry: NamespaceRules| format!("{:#}\n", local_rules(&entry.rules)))
        }
        RulesCommand::History(app) => {
            api.get(&["rules", &app.name()])
                .print(|entry: NamespaceRules| {
                    let line =
                        |(number, rules)| format!("revision {number}: {}\n", local_rules(&rules));
                    entry.earlier.into_iter().map(line).collect()
                })
        }
        RulesCommand::Put { app, file, options } => {
            let rules = options
                .read_rule_file(&file)?
                .apply_to(local_rules(&fetch_stored_rules(api, &app)?));
            let request = api.put(&["rules", &app]).json(&json!({ "local": rules }));
            request.print(cluster::format_written_rules("Replaced the rules", &app))
        }
        RulesCommand::Add {
            app,
            file,
            kind,
            take_over,
        } => {
            let options = FileOptions {
                lenient: false,
                kind,
            };
            let rules = options.read_rule_file(&file)?.apply_to(&Value::Null);
            let request = api
                .post(&["rules", &app, "add"])
                .json(&rules)
                .query(&AddRulesQuery { take_over });
            request.print(cluster::format_written_rules("Added to the rules", &app))
        }
        RulesCommand::Import {
            app,
            from,
            dry_run,
            overwrite,
        } => import_rules(api, &app, from, dry_run, overwrite),
        RulesCommand::Rollback(rollback) => rollback.run(api),
        RulesCommand::Check { files, options } => {
            return check_rule_files(&files, &options, api.node.json);
        }
    }?;

    Ok(ExitCode::SUCCESS)
}

/// Reads the rules of running Sentinel instances, and stores them for `app` unless `dry_run` is
/// set. If `from` is empty, it reads from all instances of `app` that the node knows.
fn import_rules(
    api: Api<'_>,
    app: &str,
    mut from: Vec<String>,
    dry_run: bool,
    overwrite: bool,
) -> Result {
    if from.is_empty() {
        let applications: Vec<SentinelApplication> = api.get(&["applications"]).fetch()?;
        let matching = applications.into_iter().filter(|entry| entry.app == app);
        from.extend(matching.map(|entry| SocketAddr::new(entry.ip, entry.port).to_string()));
    }

    let import = crate::block_on(RuleImport::read(&from, &fetch_stored_rules(api, app)?))??;
    let new_rules = if dry_run {
        None
    } else {
        import.write_request(overwrite)?
    };
    let confirmation = new_rules
        .map(|rules| api.put(&["rules", app]).json(rules).fetch())
        .transpose()?
        .map(cluster::format_written_rules("Imported the rules", app));

    let text = || format!("{import}{}", confirmation.unwrap_or_default());
    api.node.print(&json!(import), text);
    Ok(())
}

fn fetch_stored_rules(api: Api<'_>, app: &str) -> Result<RuleSet> {
    let stored: Option<NamespaceRules> = api.get(&["rules", app]).fetch_if_exists()?;
    Ok(stored.map(|namespace| namespace.rules).unwrap_or_default())
}

/// Prints a timeline for each process.
fn record_calls(api: Api<'_>, resource: String, seconds: u64) -> Result {
    let start = StartRecording { resource, seconds };
    let recording: RecordedResource = api.post(&["recordings"]).json(&start).fetch()?;

    let mut recorded = Recording::default();
    // Processes report once a second, and learn of the recording from the response.
    let bar = progress::start_item_bar("Recording", seconds as usize + 3);
    for _ in bar.wrap_iter(0..seconds + 3) {
        std::thread::sleep(Duration::from_secs(1));
        let new: Vec<RecordedCalls> = api.get(&["recordings"]).query(&recording).fetch()?;
        for entry in new {
            recorded.add(entry.app, entry.program, entry.calls, entry.missed)?;
        }
    }
    drop(bar);

    eprint!("{recorded}");
    // A process may get its rules from another source.
    let rules = |app: &str| local_rules(&fetch_stored_rules(api, app).unwrap_or_default()).clone();
    for timeline in recorded.into_timelines(&recording.resource, rules) {
        println!("{}", serde_json::to_string(&timeline)?);
    }
    Ok(())
}

fn replay_timelines(files: &[PathBuf], rule_file: Option<&Path>) -> Result {
    let rules = rule_file
        .map(|file| FileOptions::default().read_rule_file(file))
        .transpose()?
        .map(|file| file.apply_to(&Value::Null));
    for file in files {
        let open = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
        for played in Timeline::play_lines(BufReader::new(open), rules.as_ref()) {
            let (name, decisions) =
                played.map_err(|error| format!("{}:{error}", file.display()))?;
            println!("{name}\t{decisions}");
        }
    }
    Ok(())
}

/// Prints the number of valid rules in each file, and reports the invalid ones.
fn check_rule_files(files: &[PathBuf], options: &FileOptions, is_json: bool) -> Result<ExitCode> {
    let mut are_all_valid = true;
    for file in files {
        let (count, errors, warnings) = match RuleFile::parse(&read_text(file)?, options.kind) {
            Ok(read) => (Some(read.count()), read.errors, read.warnings),
            Err(error) => (None, vec![error], Vec::new()),
        };
        are_all_valid &= errors.is_empty() || options.lenient && count.is_some();

        let [errors, warnings] = [errors, warnings].map(|problems| {
            problems
                .iter()
                .for_each(|problem| eprintln!("{}: {problem}", file.display()));
            Vec::from_iter(problems.iter().map(RuleError::to_string))
        });

        let report =
            json!({ "file": file, "rules": count, "skipped": errors, "warnings": warnings });
        if is_json {
            println!("{report}");
        } else if let Some(count) = count {
            println!("{}: {}", file.display(), format_count(count, "rule"));
        }
    }

    Ok(crate::exit_code(are_all_valid))
}

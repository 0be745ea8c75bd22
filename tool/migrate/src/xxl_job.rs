//! `diwan migrate xxl-job`: imports the jobs of an XXL-JOB database or of its dump.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use diwan_app_admin_client::{Address, Request};
use diwan_core_http::Method;
use diwan_core_terminal::{columns, format_count, print_text, read_text, replace_control_chars};
use diwan_wire_admin::job::{JobImport, JobImportQuery, JobImportResult};
use diwan_wire_mysql::MySqlUrl;
use diwan_wire_xxl::Database;

use crate::{DatabaseError, Error};

/// Timeout for reading the database, and for the import.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args)]
#[command(group(clap::ArgGroup::new("source").args(["from", "dump"]).required(true)))]
pub(crate) struct XxlJobArguments {
    /// Output of mysqldump for XXL-JOB's database; `-` is standard input
    dump: Option<String>,
    /// URL of the database, as mysql://USER:PASSWORD@HOST:PORT/DATABASE, or a dump
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// File with the password for --from
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    /// Time zone in which xxl-job-admin runs, such as Asia/Shanghai; the default is UTC
    #[arg(long)]
    zone: Option<String>,
    /// Pause all jobs, until `diwan job resume --all` starts those that run in XXL-JOB
    #[arg(long)]
    paused: bool,
    /// Give a job or group another ID if its own is in use
    #[arg(long)]
    renumber: bool,
    /// Check the import and print its result, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Admin API of the node: HOST, HOST:PORT or a URL
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8790")]
    #[arg(value_parser = crate::command::admin_address)]
    admin: Address,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The login to XXL-JOB's database.
pub struct DatabaseLogin {
    /// The URL in the form of Connector/J.
    pub url: String,
    pub user: String,
    pub password: String,
}

/// Imports the jobs of XXL-JOB from a dump file, or from its MySQL database through
/// `read_database`.
pub(crate) async fn migrate_xxl_job(
    arguments: &XxlJobArguments,
    read_database: impl AsyncFnOnce(DatabaseLogin) -> Result<Database, DatabaseError>,
) -> Result<bool, Error> {
    let source = arguments
        .from
        .as_ref()
        .or(arguments.dump.as_ref())
        .map_or("", String::as_str);
    let zone = arguments.zone.as_deref();

    let import = match MySqlUrl::parse(source) {
        Some(MySqlUrl {
            user,
            password,
            mut location,
            options,
        }) => {
            if !location.contains('/') {
                location += "/xxl_job";
            }

            let password_file_text = arguments
                .from_password_file
                .as_deref()
                .map(read_text)
                .transpose()?;
            // A password file takes precedence over the password in the URL.
            let password = password_file_text.map_or(password, |text| {
                text.trim_end_matches(['\r', '\n']).to_owned()
            });
            let login = DatabaseLogin {
                url: format!("jdbc:mysql://{location}?{options}"),
                user,
                password,
            };

            let database_result = tokio::time::timeout(TIMEOUT, read_database(login)).await;
            let database = database_result.map_err(|_| Error::DatabaseTimeout(location.clone()))?;
            convert_to_import(
                &database.map_err(|reason| Error::Database(location.clone(), reason))?,
                &location,
                zone,
            )?
        }
        None => read_xxl_dump(source, zone)?,
    };

    let &XxlJobArguments {
        dry_run,
        paused,
        renumber,
        ..
    } = arguments;
    let query = JobImportQuery {
        dry_run,
        paused,
        renumber,
    };
    import_jobs(&import, &query, &arguments.admin, arguments.json).await?;
    Ok(true)
}

/// Reads the jobs in a dump of XXL-JOB's database.
///
/// # Errors
/// The file cannot be read, or is invalid.
pub fn read_xxl_dump(name: &str, zone: Option<&str>) -> Result<JobImport, Error> {
    // The message about a missing file would print the password in a URL.
    if name.contains("://") {
        return Err(Error::NotMySql);
    }
    convert_to_import(&read_dump(name)?, name, zone)
}

fn convert_to_import(
    database: &Database,
    name: &str,
    zone: Option<&str>,
) -> Result<JobImport, Error> {
    if zone.is_none() {
        eprintln!("note: cron expressions are read as UTC; --zone selects another time zone");
    }
    let import = database
        .import(zone.unwrap_or("UTC"))
        .map_err(|error| Error::XxlJob(name.to_owned(), error))?;
    Ok(JobImport {
        zone: zone.map(str::to_owned),
        ..import
    })
}

fn read_dump(name: &str) -> Result<Database, Error> {
    let database = if name == "-" {
        Database::from_dump(std::io::stdin().lock())
    } else {
        let file = File::open(name).map_err(|error| Error::File(Path::new(name).into(), error))?;
        Database::from_dump(BufReader::new(file))
    };
    database.map_err(|error| Error::XxlJob(name.to_owned(), error))
}

/// Sends an import to a node, and prints its result.
///
/// # Errors
/// The node is unreachable or has rejected the import.
pub async fn import_jobs(
    import: &JobImport,
    query: &JobImportQuery,
    admin: &Address,
    json: bool,
) -> Result<(), Error> {
    let request = Request::new(Method::POST, "/job/v1", &["import"])
        .query(query)
        .body(serde_json::to_string(import).unwrap_or_default());
    let response = request.fetch(admin, TIMEOUT).await?.body;

    if json {
        println!("{response:#}");
        return Ok(());
    }

    let invalid = |error: serde_json::Error| Error::InvalidResponse {
        url: admin.to_string(),
        why: error.to_string(),
    };
    let result: JobImportResult = serde_json::from_value(response).map_err(invalid)?;

    let mut text = columns!(for job in &result.jobs;
        "ID" => job.id, "NAME" => job.name,
        "CHANGE" => if job.replaced { "replaced" } else { "created" },
        "SCHEDULE" => if job.stopped { "stopped" } else if job.paused { "paused" } else { "running" });
    text.extend(
        result
            .notes
            .iter()
            .map(|note| replace_control_chars(note) + "\n"),
    );
    let counts = format!(
        "{} and {}",
        format_count(result.jobs.len(), "job"),
        format_count(result.groups, "executor group")
    );
    text += &if query.dry_run {
        format!("Dry run: the migration would import {counts}.\n")
    } else {
        format!("Imported {counts}.\n")
    };

    print_text(&text);
    Ok(())
}

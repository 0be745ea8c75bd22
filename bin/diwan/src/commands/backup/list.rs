//! `diwan backup --list`, and the lines about the backups in `diwan cluster status`.

use std::path::Path;
use std::process::ExitCode;

use diwan_core_terminal::columns;
use diwan_core_terminal::time::format_time;
use diwan_node::{BackupDirectory, DirectoryAccess, DirectorySummary};
use diwan_wire_admin::cluster::ClusterStatus;
use serde_json::json;

use crate::Result;

pub(super) fn list_directories(
    path: &Path,
    access: DirectoryAccess,
    is_json: bool,
) -> Result<ExitCode> {
    let directories = BackupDirectory::list(path, access)?;
    if is_json {
        let directories = Vec::from_iter(directories.iter().map(to_json));
        println!("{:#}", json!({ "directories": directories }));
    } else {
        println!("{}", format_table(&directories));
    }

    let mut is_readable = true;
    for directory in &directories {
        if let Err(error) = &directory.periods_ms {
            eprintln!("error: {}: {error}", directory.location);
            is_readable = false;
        }
    }
    Ok(crate::exit_code(is_readable))
}

fn to_json(directory: &DirectorySummary) -> serde_json::Value {
    let periods = directory.periods_ms.iter().flatten();
    let periods =
        periods.map(|(from_ms, until_ms)| json!({ "from_ms": from_ms, "until_ms": until_ms }));
    json!({
        "name": directory.name, "location": directory.location, "cluster": directory.cluster_id,
        "backups": directory.backups, "periods": Vec::from_iter(periods),
        "error": directory.periods_ms.as_ref().err().map(ToString::to_string),
    })
}

fn format_table(directories: &[DirectorySummary]) -> String {
    let mut rows = Vec::new();
    for directory in directories {
        match &directory.periods_ms {
            Ok(periods) => rows.extend(periods.iter().map(|period| (directory, Some(period)))),
            Err(_) => rows.push((directory, None)),
        }
    }

    let table = columns!(for (directory, period) in rows;
        "DIRECTORY" => directory.location, "CLUSTER" => directory.cluster_id,
        "BACKUPS" => directory.backups,
        "RESTORABLE FROM" => period.map(|(from_ms, _)| format_time(*from_ms)),
        "UNTIL" => period.map(|(_, until_ms)| format_time(*until_ms)));
    format!(
        "{table}\nThe periods follow from the names and headers of the files. `diwan backup --verify \
         DIRECTORY --until TIME` checks their content."
    )
}

pub(crate) fn describe_status(status: &ClusterStatus) -> String {
    let Some(directory) = &status.backup_directory else {
        return String::new();
    };

    let mut text = match status.backup_verified_ms {
        Some(time_ms) => format!(
            "backups in {directory}, verified up to {}\n",
            format_time(time_ms)
        ),
        None => format!("backups in {directory}, with no verified moment\n"),
    };
    let problems = status.backup_problems.iter().flatten();
    text.extend(problems.map(|problem| format!("! {problem}\n")));
    text
}

//! The proof that every stored row is where the rules expect it. It changes nothing on a server.

use std::sync::Arc;
use std::time::Duration;

use diwan_proxy_sharding::{PlacementCheck, Requirement};
use tokio::time::timeout;

use super::placement::{compare_copies, scan_rows};
use super::{Cluster, Database, StartError, StartOptions};
use crate::backend::BackendError;
use crate::{Settings, TransactionKind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of [`check_rows`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowReport {
    /// Number of rows of sharded tables that were read.
    pub rows: u64,
    /// One description for each table that has misplaced rows or cannot be read.
    pub problems: Vec<String>,
}

/// Reads the keys of all sharded tables, and compares the row counts of broadcast tables.
///
/// # Errors
///
/// Fails if the settings are unusable.
pub async fn check_rows(settings: &Settings) -> Result<RowReport, StartError> {
    // This cluster runs no transactions, so it needs no decision log.
    let settings = Settings {
        transactions: TransactionKind::Local,
        ..settings.clone()
    };
    let mut cluster = open_cluster(settings, None).await?;
    if let Some(listed) = cluster.take_if(|listed| listed.databases_with_periods().next().is_some())
    {
        cluster = open_cluster(listed.settings_with_stored_periods().await, Some(&listed)).await?;
    }
    let Some(cluster) = cluster else {
        let problem = "cannot check the rows, because a data source is unreachable";
        return Ok(RowReport {
            rows: 0,
            problems: vec![problem.to_owned()],
        });
    };

    let mut report = RowReport::default();
    for database in &cluster.databases {
        let (checks, mut problems) = database.planner.row_checks();
        for check in &checks {
            let problem = match run_check(&cluster, database, check, &mut report.rows).await {
                Ok(problem) => problem,
                Err(error) => Some(format!(
                    "cannot read {}.{}: {error}",
                    check.source, check.physical
                )),
            };
            problems.extend(problem.map(|problem| format!("{}: {problem}", check.table)));
        }
        let problems = problems
            .iter()
            .map(|problem| format!("{}.{problem}", database.name));
        report.problems.extend(problems);
    }
    Ok(report)
}

/// Returns a cluster with current schemas, or `None` if a data source is unreachable.
async fn open_cluster(
    settings: Settings,
    former: Option<&Cluster>,
) -> Result<Option<Arc<Cluster>>, StartError> {
    let options = StartOptions::default();
    let Ok(cluster) = timeout(CONNECT_TIMEOUT, Cluster::new(settings, &options, former)).await
    else {
        return Ok(None);
    };
    let cluster = cluster?;
    let is_read = cluster.read_schemas(&cluster.primaries(), 0).await;
    Ok(is_read.then_some(cluster))
}

async fn run_check(
    cluster: &Cluster,
    database: &Database,
    check: &PlacementCheck,
    row_count: &mut u64,
) -> Result<Option<String>, BackendError> {
    if check.requirement == Requirement::EqualCopies {
        return compare_copies(cluster, database, check).await;
    }

    let mut misplaced = 0u64;
    let mut example = None;
    scan_rows(
        cluster,
        database.primary(&check.source)?,
        &check.query,
        |row| {
            *row_count += 1;
            if let Some(violation) = database.planner.placement_violation(check, &row) {
                misplaced += 1;
                example.get_or_insert(violation);
            }
        },
    )
    .await?;

    let location = format!("{}.{}", check.source, check.physical);
    Ok(example.map(|example| match check.requirement {
        Requirement::Empty => format!("{location} has rows, but is not one of the data nodes"),
        _ => format!("misplaced rows in {location}: {misplaced}. For example, {example}"),
    }))
}

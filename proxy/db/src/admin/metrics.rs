//! The proxy's metrics.

use std::sync::atomic::Ordering::Relaxed;

use axum::extract::State;
use diwan_core_metrics::{Format, Meter, Readings};
use diwan_service_db_decisions::RUNNING_OUT_HELP;
use ring::digest::{SHA256, digest};

use crate::Proxy;
use crate::cluster::Cluster;
use crate::statistics::shorten_shape;

/// Maximum number of statement shapes that have their own series.
const EXPORTED_SHAPES_MAX: usize = 50;

/// Returns the metrics in the Prometheus text format.
pub(super) async fn get_metrics(State(proxy): State<Proxy>) -> String {
    let readings = Meter::global().readings();
    let totals = proxy.totals();
    let client_metrics = [
        ("clients", "Number of connected clients", totals.open),
        (
            "logins_total",
            "Number of successful client logins",
            totals.logins,
        ),
        (
            "refused_total",
            "Number of client connections that were rejected or failed to log in",
            totals.refused,
        ),
        (
            "defects_total",
            "Number of client sessions that were closed because of an internal proxy error",
            totals.defects,
        ),
        (
            "commands_total",
            "Number of client commands; with a single database, counted when the client disconnects",
            totals.commands,
        ),
        (
            "errors_total",
            "Number of statements and commands that failed in the proxy or on a database, in \
             pooled or sharded mode",
            totals.errors,
        ),
    ];

    readings.add_all("diwan_db_", client_metrics);
    add_database_metrics(&proxy, &readings);
    if let Some(cluster) = proxy.cluster() {
        add_transaction_metrics(&proxy, &readings);
        add_cluster_metrics(&cluster, &readings);
        add_statement_metrics(&cluster, &readings);
        add_period_metrics(&cluster, &readings);
    }

    readings.text(Format::Text, &[])
}

fn add_database_metrics(proxy: &Proxy, readings: &Readings) {
    let databases = proxy.databases();
    for database in &databases {
        let pool = &database.connections;
        for (name, help, value) in [
            (
                "database_up",
                "Whether the database is reachable (1) or not (0)",
                usize::from(database.is_up),
            ),
            (
                "database_accepts_writes",
                "Whether the database is a writable primary (1) or not (0)",
                usize::from(database.accepts_writes),
            ),
            (
                "replica_lag_unknown",
                "Whether the database is a replica whose lag cannot be read (1) or not (0)",
                usize::from(database.is_lag_unknown),
            ),
            (
                "connections_used",
                "Number of database connections in use by sessions",
                pool.in_use,
            ),
            (
                "connections_idle",
                "Number of idle database connections in the pool",
                pool.idle,
            ),
            (
                "connections_additional",
                "Number of database connections in use beyond maxPoolSize",
                pool.additional,
            ),
            (
                "connections_awaited",
                "Number of sessions that wait for a database connection",
                pool.waiting,
            ),
        ] {
            let labels = [("database", &*database.name)];
            readings.add(&format!("diwan_db_{name}"), help, &labels, value as f64);
        }
    }
}

/// Adds the metrics that exist only with pooling or sharding.
fn add_cluster_metrics(cluster: &Cluster, readings: &Readings) {
    let counters = &cluster.counters;
    let unfinished_ddl_count: usize = cluster
        .databases
        .iter()
        .map(|database| database.unfinished_ddl_count())
        .sum();

    readings.add_all(
        "diwan_db_",
        [
            (
                "federated_queries_total",
                "Number of queries that ran on temporary copies of their rows",
                counters.federations.load(Relaxed),
            ),
            (
                "federated_rows_total",
                "Number of rows that were copied into temporary tables",
                counters.copied_rows.load(Relaxed),
            ),
            (
                "federation_budget_exceeded_total",
                "Number of queries that needed more temporary rows or bytes than allowed",
                counters.over_budget.load(Relaxed),
            ),
            (
                "primary_changes_total",
                "Number of times that the proxy has followed a new primary",
                counters.primary_changes.load(Relaxed),
            ),
            (
                "failed_changes_total",
                "Number of configuration changes that were rejected or not confirmed",
                counters.failed_changes.load(Relaxed),
            ),
            (
                "snapshots_total",
                "Number of consistent snapshots of several data sources",
                counters.snapshots.load(Relaxed),
            ),
            (
                "snapshot_pause_microseconds_total",
                "Time for which the consistent snapshots have paused two-phase commits",
                counters.pause_us.load(Relaxed),
            ),
            (
                "unfinished_ddl",
                "Number of DDL statements that have changed only some of their shards",
                unfinished_ddl_count as u64,
            ),
            (
                "server_findings",
                "Number of differences between the servers, unsafe settings and missing grants",
                cluster.findings.lock().len() as u64,
            ),
        ],
    );
}

fn add_transaction_metrics(proxy: &Proxy, readings: &Readings) {
    let totals = proxy.transaction_totals();
    for (outcome, count) in [
        ("one_phase", totals.one_phase),
        ("two_phase", totals.two_phase),
        ("rolled_back", totals.rolled_back),
        ("unknown", totals.unknown),
    ] {
        let name = "diwan_db_transactions_total";
        let help = "Number of transactions, by outcome";
        readings.add(name, help, &[("end", outcome)], count as f64);
    }

    for (outcome, count) in [
        ("committed", totals.committed_late),
        ("rolled_back", totals.rolled_back_late),
        ("lost", totals.lost),
        ("unconfirmed", totals.unconfirmed),
        ("inherited", totals.inherited),
    ] {
        let name = "diwan_db_late_branches_total";
        let help = "Number of XA branches resolved by recovery, by outcome. Lost branches were decided \
             to commit but rolled back by the server; unconfirmed branches disappeared before \
             their commit was confirmed";
        readings.add(name, help, &[("end", outcome)], count as f64);
    }
}

fn add_statement_metrics(cluster: &Cluster, readings: &Readings) {
    let statements = cluster.statistics.snapshot(EXPORTED_SHAPES_MAX);
    let help = "Number of statements that have taken at least slow-statement-ms";
    readings.add(
        "diwan_db_slow_statements_total",
        help,
        &[],
        statements.slow_total as f64,
    );

    for mut totals in statements.shapes {
        // Two shapes can have the same start.
        let id = hex::encode(&digest(&SHA256, totals.shape.as_bytes()).as_ref()[..6]);
        shorten_shape(&mut totals.shape);
        let labels = [
            ("logical_database", &*totals.database),
            ("id", &id),
            ("shape", &totals.shape),
        ];

        for (name, help, value) in [
            ("calls", "Number of statements with a shape", totals.calls),
            (
                "errors",
                "Number of failed statements with a shape",
                totals.errors,
            ),
            (
                "microseconds",
                "Time taken by the statements with a shape",
                totals.total_us,
            ),
            (
                "shards",
                "Number of shards reached by the statements with a shape",
                totals.shards,
            ),
            (
                "copied_rows",
                "Number of rows copied into temporary tables for the statements with a shape",
                totals.copied_rows,
            ),
        ] {
            readings.add(
                &format!("diwan_db_statement_{name}_total"),
                help,
                &labels,
                value as f64,
            );
        }
    }
}

fn add_period_metrics(cluster: &Cluster, readings: &Readings) {
    for status in cluster.periods.lock().iter() {
        let outlook = &status.outlook;
        let labels = [("table", &*status.table)];

        let help = "Time until the first period of an INTERVAL table that has no physical table";
        readings.add(
            "diwan_db_periods_left_seconds",
            help,
            &labels,
            outlook.seconds_left as f64,
        );

        let is_running_out = status.warning().is_some();
        readings.add(
            "diwan_db_periods_running_out",
            RUNNING_OUT_HELP,
            &labels,
            is_running_out.into(),
        );
    }
}

//! The survey of the servers: settings that differ between them or endanger commits, and grants
//! that the proxy's account lacks. It changes nothing on a server.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::Cluster;
use super::deadlocks::query_lock_waits;
use super::health_checks::query_lag;
use crate::backend::{Backend, BackendError, DISABLE_XA_DETACH, is_on};
use crate::{DataSource, Settings, TransactionKind};

const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout of the survey of one server by a running proxy, whose reloads wait for it.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the survey of one server by [`survey_servers`].
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

const ROLLBACK_ON_TIMEOUT: &str = "innodb_rollback_on_timeout";

/// The variables that change results, keys, locks or transactions. The connection profile sets the
/// remaining ones.
const COMPARED_VARIABLES: [&str; 31] = [
    "auto_increment_increment",
    "block_encryption_mode",
    "character_set_database",
    "collation_database",
    "default_storage_engine",
    "default_week_format",
    "div_precision_increment",
    "explicit_defaults_for_timestamp",
    "foreign_key_checks",
    "group_concat_max_len",
    "innodb_force_primary_key",
    "innodb_ft_min_token_size",
    "innodb_lock_wait_timeout",
    ROLLBACK_ON_TIMEOUT,
    "innodb_snapshot_isolation",
    "innodb_strict_mode",
    "lc_time_names",
    "lock_wait_timeout",
    "lower_case_table_names",
    "max_allowed_packet",
    "max_execution_time",
    "max_join_size",
    "max_sort_length",
    "max_statement_time",
    "sql_generate_invisible_primary_key",
    "sql_mode",
    "sql_require_primary_key",
    "sql_safe_updates",
    "time_zone",
    "transaction_isolation",
    "unique_checks",
];

/// Further variables that the survey of one server reads. `tx_isolation` is an older name.
const OTHER_VARIABLES: [&str; 6] = [
    "innodb_flush_log_at_trx_commit",
    "log_bin",
    "performance_schema",
    "sync_binlog",
    "tx_isolation",
    "xa_detach_on_prepare",
];

/// A problem of the servers that an operator should correct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The data sources of one logical database have different values of a variable.
    Difference {
        variable: &'static str,
        /// Each value, with the names of the data sources that have it.
        values: BTreeMap<String, Vec<String>>,
    },
    /// One data source is unreachable, has an unsafe setting, or lacks a grant.
    Source { name: String, problem: String },
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Difference { variable, values } => {
                let values: Vec<String> = values
                    .iter()
                    .map(|(value, sources)| format!("'{value}' on {}", sources.join(", ")))
                    .collect();
                write!(f, "the servers differ in {variable}: {}", values.join("; "))
            }
            Self::Source { name, problem } => write!(f, "{name}: {problem}"),
        }
    }
}

/// The result of the survey of one server.
#[derive(Default)]
struct ServerSurvey {
    variables: BTreeMap<String, String>,
    problems: Vec<String>,
}

/// Returns whether the server has rejected a request. Other failures end the survey.
fn is_rejected<T>(outcome: Result<T, BackendError>) -> Result<bool, BackendError> {
    match outcome {
        Ok(_) => Ok(false),
        Err(BackendError::Server(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

impl ServerSurvey {
    async fn run(settings: &Settings, index: usize) -> Result<Self, BackendError> {
        let source = &settings.sources[index];
        let mut backend = Backend::connect_internal(index, source).await?;
        let mut survey = Self::default();

        // A relay passes statements on unchanged, and depends on no setting.
        if !settings.is_relay {
            survey.read_variables(&mut backend).await?;
            if source.is_replica {
                survey.check_replica_grants(&mut backend, source).await?;
            } else {
                survey.check_durability();
                survey.check_grants(&mut backend, settings).await?;
            }
        }

        backend.quit().await;
        Ok(survey)
    }

    async fn read_variables(&mut self, backend: &mut Backend) -> Result<(), BackendError> {
        let names = [&COMPARED_VARIABLES[..], &OTHER_VARIABLES].concat();
        let sql = format!(
            "SHOW VARIABLES WHERE Variable_name IN ('{}')",
            names.join("', '")
        );
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        for row in backend.query_rows(sql.as_bytes()).await? {
            if let [Some(name), Some(value)] = &row[..] {
                let name = text(name).replace("tx_isolation", "transaction_isolation");
                self.variables.insert(name, text(value));
            }
        }

        // `SYSTEM` can be any zone, and two names can denote the same one.
        let sql = "SELECT TIME_FORMAT(TIMEDIFF(NOW(), UTC_TIMESTAMP()), '%H:%i')";
        let [offset] = backend.query_control_row(sql).await?;
        let sign = if offset.starts_with('-') { "" } else { "+" };
        self.variables
            .insert("time_zone".into(), format!("{sign}{offset}"));
        Ok(())
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    fn check_durability(&mut self) {
        let has_binary_log = self.value("log_bin").is_some_and(is_on);
        for (variable, is_relevant) in [
            ("innodb_flush_log_at_trx_commit", true),
            ("sync_binlog", has_binary_log),
        ] {
            if let Some(value @ ("0" | "2")) = self.value(variable).filter(|_| is_relevant) {
                self.problems.push(format!(
                    "{variable} is {value}, so a crash of its host can lose commits, also one \
                     shard's part of a transaction; set it to 1"
                ));
            }
        }

        if let Some(engine @ ("MyISAM" | "Aria" | "MEMORY")) = self.value("default_storage_engine")
        {
            self.problems.push(format!(
                "default_storage_engine is {engine}, whose changes cannot be rolled back; set it \
                 to InnoDB"
            ));
        }
    }

    fn add_missing_grant(&mut self, source: &DataSource, purpose: &str, grant: &str) {
        let user = &source.user;
        self.problems
            .push(format!("{purpose} needs: GRANT {grant} TO {user}"));
    }

    async fn check_replica_grants(
        &mut self,
        backend: &mut Backend,
        source: &DataSource,
    ) -> Result<(), BackendError> {
        if is_rejected(query_lag(backend).await)? {
            let grant = "REPLICATION CLIENT (in MariaDB, REPLICA MONITOR) ON *.*";
            self.add_missing_grant(source, "reading the lag of a replica", grant);
        }
        Ok(())
    }

    async fn check_grants(
        &mut self,
        backend: &mut Backend,
        settings: &Settings,
    ) -> Result<(), BackendError> {
        let source = &settings.sources[backend.source];
        let database = format!("`{}`.*", source.database);

        // Preparing a statement checks its privileges, and writes nothing to the binary log.
        let create = b"CREATE TEMPORARY TABLE diwan_survey (id INT PRIMARY KEY)";
        if is_rejected(backend.prepare(create).await)? {
            let grant = format!("CREATE TEMPORARY TABLES ON {database}");
            self.add_missing_grant(source, "a join across shards", &grant);
        }

        let hidden_views = b"SELECT COUNT(*) FROM information_schema.VIEWS \
            WHERE TABLE_SCHEMA = DATABASE() AND VIEW_DEFINITION = ''";
        if backend.query_number(hidden_views).await? > Some(0) {
            let grant = format!("SHOW VIEW ON {database}");
            self.add_missing_grant(source, "finding the functions that a view calls", &grant);
        }

        let primaries = settings.active_sources();
        if primaries
            .filter(|other| !settings.sources[*other].is_replica)
            .count()
            > 1
        {
            self.check_transaction_grants(backend, settings).await?;
        }
        Ok(())
    }

    async fn check_transaction_grants(
        &mut self,
        backend: &mut Backend,
        settings: &Settings,
    ) -> Result<(), BackendError> {
        let source = &settings.sources[backend.source];
        // Only MySQL 8 and later have this variable.
        let is_mysql_8 = self.value("xa_detach_on_prepare").is_some();

        if is_rejected(query_lock_waits(backend).await)? {
            let mut grant = "PROCESS ON *.*".to_owned();
            if is_mysql_8 {
                let user = &source.user;
                grant += &format!(" TO {user}; GRANT SELECT ON performance_schema.data_lock_waits");
            }
            self.add_missing_grant(source, "detecting a deadlock across shards", &grant);
        }

        if is_mysql_8 && !self.value("performance_schema").is_some_and(is_on) {
            let problem = "performance_schema is OFF, so a deadlock across shards lasts until \
                innodb_lock_wait_timeout; set it to ON";
            self.problems.push(problem.to_owned());
        }

        if settings.transactions == TransactionKind::Xa
            && is_rejected(backend.query_rows(b"XA RECOVER").await)?
        {
            self.add_missing_grant(source, "two-phase commit", "XA_RECOVER_ADMIN ON *.*");
        }
        if is_mysql_8 && is_rejected(backend.run_control(&[DISABLE_XA_DETACH]).await)? {
            let purpose = "a temporary table in a transaction";
            self.add_missing_grant(source, purpose, "SESSION_VARIABLES_ADMIN ON *.*");
        }
        Ok(())
    }
}

/// Returns the variables in which the surveyed data sources of a logical database differ.
fn find_differences(settings: &Settings, surveys: &BTreeMap<usize, ServerSurvey>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for database in &settings.databases {
        for variable in COMPARED_VARIABLES {
            let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for (_, source) in &database.sources {
                if let Some(value) = surveys
                    .get(source)
                    .and_then(|survey| survey.value(variable))
                {
                    let name = settings.sources[*source].name.clone();
                    values.entry(value.to_owned()).or_default().push(name);
                }
            }
            if values.len() > 1 {
                findings.push(Finding::Difference { variable, values });
            }
        }
    }
    findings
}

/// Surveys data sources. Returns the findings, and those about the ones that have failed.
async fn survey_sources(
    settings: &Settings,
    sources: Vec<usize>,
    time_limit: Duration,
) -> (Vec<Finding>, Vec<Finding>) {
    let survey = |source: &usize| timeout(time_limit, ServerSurvey::run(settings, *source));
    let outcomes = join_all(sources.iter().map(survey)).await;

    let mut surveys = BTreeMap::new();
    let mut findings = Vec::new();
    let mut failures = Vec::new();
    for (source, outcome) in sources.into_iter().zip(outcomes) {
        let finding = |problem: String| Finding::Source {
            name: settings.sources[source].name.clone(),
            problem,
        };
        match outcome {
            Ok(Ok(mut survey)) => {
                findings.extend(survey.problems.drain(..).map(finding));
                surveys.insert(source, survey);
            }
            Ok(Err(error)) => failures.push(finding(format!("cannot be checked: {error}"))),
            Err(_) => failures.push(finding("has not responded in time".into())),
        }
    }

    findings.extend(find_differences(settings, &surveys));
    (findings, failures)
}

/// Connects to all data sources, and returns the problems of their settings and grants.
pub async fn survey_servers(settings: &Settings) -> Vec<Finding> {
    let sources = settings.active_sources().collect();
    let (findings, failures) = survey_sources(settings, sources, CHECK_TIMEOUT).await;
    [failures, findings].concat()
}

/// Repeats the survey until the cluster is dropped.
pub(super) async fn survey_periodically(cluster: Weak<Cluster>) {
    loop {
        sleep(SURVEY_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else {
            return;
        };
        cluster.survey().await;
    }
}

impl Cluster {
    /// Surveys the reachable data sources, and logs the findings that are new.
    pub(super) async fn survey(&self) {
        let (up, down): (Vec<usize>, Vec<usize>) = self
            .settings
            .active_sources()
            .partition(|source| self.health[*source].is_up());
        let (findings, failures) = survey_sources(&self.settings, up, SURVEY_TIMEOUT).await;

        // A survey that lacks a server cannot show that an earlier finding has been corrected.
        let mut known = self.findings.lock();
        if down.is_empty() && failures.is_empty() {
            known.retain(|finding| findings.contains(finding));
            self.has_surveyed_all.store(true, Relaxed);
        }
        for finding in findings {
            if !known.contains(&finding) {
                tracing::warn!("{finding}");
                known.push(finding);
            }
        }
    }

    /// Returns whether a lock timeout may roll back the transaction on only some of the servers.
    pub(crate) fn may_have_mixed_timeout_rules(&self) -> bool {
        let findings = self.findings.lock();
        !self.has_surveyed_all.load(Relaxed) || findings.iter().any(|finding| {
            matches!(finding, Finding::Difference { variable, .. } if *variable == ROLLBACK_ON_TIMEOUT)
        })
    }
}

//! Verification that a new configuration still finds all existing rows.

use std::collections::HashMap;
use std::sync::Arc;

use diwan_proxy_sharding::{PlacementCheck, Requirement, write_yaml};

use super::health_checks::SERVER_IDENTITY;
use super::{Cluster, Database, StartError};
use crate::backend::{BackendError, is_on};
use crate::config::export_database;
use crate::{ChangeError, Settings, StartOptions, TransactionKind};

const NO_SUCH_TABLE: u16 = 1146;

/// The way in which a verification reads rows.
#[derive(Clone, Copy)]
pub(crate) enum ScanMode {
    /// Reads committed rows, and delays no transaction.
    Plain,
    /// Waits for the open transactions that have written rows under the old rules.
    Locking,
}

/// The checks of stored rows that a change from one configuration to another needs.
pub(crate) struct Verification<'a> {
    old: &'a Cluster,
    new: &'a Cluster,
    /// Each check, with the old and the new version of its database.
    checks: Vec<(PlacementCheck, &'a Database, &'a Database)>,
}

impl<'a> Verification<'a> {
    /// Compares two configurations. Fails if a shard has moved for a reason other than a failover.
    pub(crate) async fn plan(old: &'a Cluster, new: &'a Cluster) -> Result<Self, StartError> {
        let mut verification = Self {
            old,
            new,
            checks: Vec::new(),
        };

        verification.connect_to_new_primaries().await?;
        old.read_schemas(&old.primaries(), 0).await;
        new.read_schemas(&new.primaries(), 0).await;

        for before in &old.databases {
            let Some(after) = new.find_database(before.name.as_bytes()) else {
                continue;
            };
            let successors = verification.shard_successors(before, after).await?;
            verification.check_shards(before, after)?;
            for check in after.planner.placement_checks(&before.planner, &successors) {
                verification.checks.push((check, before, after));
            }
        }
        Ok(verification)
    }

    /// Verifies a change from a single relayed database to one with rules.
    pub(crate) async fn verify_from_relay(
        old: &Settings,
        new: &Settings,
    ) -> Result<(), StartError> {
        if new.is_relay || !new.verifies_changes {
            return Ok(());
        }

        // These clusters run no transactions, so they need no decision log.
        let options = StartOptions::default();
        let new = Settings {
            transactions: TransactionKind::Local,
            ..new.clone()
        };
        let new = Cluster::new(new, &options, None).await?;
        let old = Cluster::new(old.clone(), &options, Some(&new)).await?;
        Ok(Verification::plan(&old, &new)
            .await?
            .run(ScanMode::Locking)
            .await?)
    }

    /// Rejects a wrong address or password before it reaches all proxies.
    async fn connect_to_new_primaries(&self) -> Result<(), ChangeError> {
        for index in self.new.primaries() {
            let source = &self.new.settings.sources[index];
            let is_unchanged = self.old.settings.active_sources().any(|former| {
                let former = &self.old.settings.sources[former];
                former.has_location_of(source)
                    && former.user == source.user
                    && former.password == source.password
            });

            if !is_unchanged && let Err(error) = self.new.query_once::<1>(index, "SELECT 1").await {
                return Err(ChangeError::Unverified(format!(
                    "cannot connect to {}: {error}",
                    source.name
                )));
            }
        }
        Ok(())
    }

    /// Rejects the changes whose effect on a shard is unknown or certainly wrong.
    fn check_shards(&self, before: &Database, after: &Database) -> Result<(), ChangeError> {
        let [old_rules, new_rules] =
            [(self.old, before), (self.new, after)].map(|(cluster, database)| {
                export_database(&cluster.settings.files, &database.name)
                    .get("rules")
                    .map(write_yaml)
            });

        // A shard whose tables could not be read may stay only if the rules are unchanged.
        let is_unread = |name: &str| before.tables_of(name).or(after.tables_of(name)).is_none();
        for (name, _) in before.shards() {
            if is_unread(name) && (old_rules != new_rules || after.primary(name).is_err()) {
                return Err(ChangeError::Unverified(format!(
                    "the tables of {name} are unknown, because it is unreachable"
                )));
            }
        }

        let sources = &self.new.settings.sources;
        for (name, primary) in after.shards() {
            let Ok(old_primary) = before.primary(name) else {
                // The shard is new. It must not be another name for the database of another shard.
                let duplicate = after.shards().find(|(other, index)| {
                    *other != name && sources[*index].has_location_of(&sources[primary])
                });
                if let Some((duplicate, _)) = duplicate {
                    return Err(ChangeError::Invalid(format!(
                        "{name} and {duplicate} are the same database"
                    )));
                }
                continue;
            };

            // A shard that has moved to another database must have all of its tables there.
            let has_moved =
                !self.old.settings.sources[old_primary].has_location_of(&sources[primary]);
            let [old_tables, new_tables] =
                [before, after].map(|database| database.tables_of(name).unwrap_or_default());
            if has_moved && let Some(table) = old_tables.difference(&new_tables).next() {
                return Err(ChangeError::Misplaced {
                    table: String::from_utf8_lossy(table).into_owned(),
                    cause: format!("the new primary of {name} does not have this table"),
                });
            }
        }
        Ok(())
    }

    /// Maps the old name of each remaining shard to its new name.
    async fn shard_successors(
        &self,
        before: &Database,
        after: &Database,
    ) -> Result<HashMap<Arc<str>, Arc<str>>, StartError> {
        let was_member = |shard: &str, primary: usize| {
            let primary = &self.new.settings.sources[primary];
            before
                .members(shard)
                .iter()
                .any(|member| self.old.settings.sources[*member].has_location_of(primary))
        };

        let mut successors = HashMap::new();
        for (name, old_primary) in before.shards().collect::<Vec<_>>() {
            let Ok(new_primary) = after.primary(name) else {
                let renamed = after
                    .shards()
                    .find(|(_, primary)| was_member(name, *primary));
                successors.extend(renamed.map(|(new_name, _)| (name.clone(), new_name.clone())));
                continue;
            };

            if !was_member(name, new_primary) {
                let is_of_other_shard = before
                    .shards()
                    .any(|(other, _)| was_member(other, new_primary));
                if is_of_other_shard || !self.may_replace(old_primary, new_primary).await {
                    return Err(StartError::Moved(name.to_string()));
                }
            }
            successors.insert(name.clone(), name.clone());
        }
        Ok(successors)
    }

    /// Returns whether the old primary is unreachable, read-only, empty, or the same database.
    async fn may_replace(&self, old_primary: usize, new_primary: usize) -> bool {
        let sql = format!(
            "SELECT CONCAT_WS(' ', {SERVER_IDENTITY}, DATABASE()), @@read_only, \
             (SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE())"
        );
        let Ok([identity, read_only, tables]) = self.old.query_once(old_primary, &sql).await else {
            return true;
        };

        let successor = self.new.query_once::<3>(new_primary, &sql).await;
        is_on(&read_only) || tables == "0" || successor.is_ok_and(|row| row[0] == identity)
    }

    /// Returns the tables that must not be written from the locking scan until the change.
    pub(crate) fn tables_to_suspend(&self) -> Vec<String> {
        let mut tables: Vec<String> = self
            .checks
            .iter()
            .filter(|(check, ..)| check.conflicts_with_writes)
            .map(|(check, ..)| check.table.clone())
            .collect();
        tables.dedup();
        tables
    }

    /// Reads the affected rows, and fails at the first table that the new rules would misplace.
    pub(crate) async fn run(&self, mode: ScanMode) -> Result<(), ChangeError> {
        for (check, before, after) in &self.checks {
            let mut check = check.clone();
            if let ScanMode::Locking = mode {
                check.query += " LOCK IN SHARE MODE";
            }

            let outcome = self.find_violation(&check, before, after).await;
            let violation = outcome.map_err(|error| {
                ChangeError::Unverified(format!("cannot read {}: {error}", check.table))
            })?;

            if let Some(cause) = violation {
                return Err(ChangeError::Misplaced {
                    table: check.table.clone(),
                    cause,
                });
            }
        }
        Ok(())
    }

    async fn find_violation(
        &self,
        check: &PlacementCheck,
        before: &Database,
        after: &Database,
    ) -> Result<Option<String>, BackendError> {
        let mut violation = None;
        if check.requirement != Requirement::EqualCopies {
            let (cluster, source) = match after.primary(&check.source) {
                Ok(source) => (self.new, source),
                Err(_) => (self.old, before.primary(&check.source)?),
            };
            scan_rows(cluster, source, &check.query, |row| {
                violation = violation
                    .take()
                    .or_else(|| after.planner.placement_violation(check, &row));
            })
            .await?;
            return Ok(violation);
        }

        compare_copies(self.new, after, check).await
    }
}

/// Describes the difference if the copies of a broadcast table give different results.
pub(super) async fn compare_copies(
    cluster: &Cluster,
    database: &Database,
    check: &PlacementCheck,
) -> Result<Option<String>, BackendError> {
    let mut first = None;
    for (name, source) in database.shards().collect::<Vec<_>>() {
        let mut count = None;
        scan_rows(cluster, source, &check.query, |row| count = Some(row)).await?;
        let (first_name, first_count) = first.get_or_insert((name, count.clone()));
        if *first_count != count {
            return Ok(Some(format!(
                "{first_name} and {name} do not have equal copies of this broadcast table"
            )));
        }
    }
    Ok(None)
}

/// Passes the rows of a query to `visit`. A table that does not exist has no rows.
pub(super) async fn scan_rows(
    cluster: &Cluster,
    source: usize,
    sql: &str,
    mut visit: impl FnMut(Vec<Option<Vec<u8>>>),
) -> Result<(), BackendError> {
    let mut backend = cluster.check_out_internal(source, 0).await?;
    let outcome = backend
        .for_each_row(sql.as_bytes(), |_, row| visit(row))
        .await;
    cluster.scratch.check_in(backend);

    match outcome {
        Err(error) if error.error_number() == Some(NO_SUCH_TABLE) => Ok(()),
        outcome => outcome,
    }
}

//! The steps of a change: verification, storage, and the wait for all proxies.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_proxy_sharding::RuleChange;
use tokio::time::{Instant, sleep};

use super::members::Member;
use super::shared_config::{self, ConfigVersion, Transition};
use super::stored::StoredConfig;
use super::{ChangeError, LiveConfig};
use crate::cluster::{Cluster, ScanMode, Verification};
use crate::config::{ConfigFile, edit_database, omits_changes, routing_rules};
use crate::{SharedLogs, StartError};

/// Maximum wait for the other proxies. The lease of one that has stopped expires earlier.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl LiveConfig {
    /// Applies the operator's files on all proxies. Files that this proxy has already loaded
    /// replace nothing, because another proxy may have published newer ones.
    pub(crate) async fn reload(&self, files: Vec<ConfigFile>) -> Result<(), StartError> {
        let mut loaded = self.loaded_files.lock().await;
        let edit = |stored: &mut StoredConfig| {
            let is_superseded = !stored.is_based_on(&loaded) && !stored.is_based_on(&files);
            if *loaded != files && is_superseded && omits_changes(&loaded, &stored.files, &files) {
                return Err(ChangeError::OutdatedFiles);
            }

            if stored.is_based_on(&loaded) {
                stored.record_file_origins(&loaded);
            }
            if *loaded != files || !stored.includes(&files) {
                stored.load(files.clone());
            } else if !stored.is_based_on(&files) {
                tracing::warn!(
                    "keeping the shared configuration, which is newer than the unchanged files"
                );
            }
            Ok(())
        };

        let outcome = self.apply_change(edit).await;
        if self.applied.lock().await.stored.is_based_on(&files) {
            *loaded = files;
        }
        outcome
    }

    /// Applies a DistSQL statement on all proxies.
    pub(crate) async fn apply_rule_change(
        &self,
        database: &str,
        change: &RuleChange,
    ) -> Result<(), StartError> {
        if self.options.logs.is_none() && self.options.data.is_none() {
            return Err(ChangeError::NoStore.into());
        }
        self.apply_change(|stored| {
            Ok(edit_database(&mut stored.files, database, |root| {
                change.apply(root)
            })?)
        })
        .await
    }

    /// Reads the schemas of all shards, on all proxies that share the log store.
    pub(crate) async fn refresh_schema(&self) -> Result<(), StartError> {
        let cluster = self.cluster();
        if !cluster.read_schemas(&cluster.primaries(), 0).await {
            return Err(ChangeError::Schema.into());
        }
        self.announce_schema().await
    }

    /// Makes all proxies that share the log store read the schema again.
    pub(crate) async fn announce_schema(&self) -> Result<(), StartError> {
        if self.options.logs.is_some() {
            self.publish(Transition::Schema).await?;
        }
        Ok(())
    }

    pub(super) async fn apply_change(
        &self,
        edit: impl FnOnce(&mut StoredConfig) -> Result<(), ChangeError>,
    ) -> Result<(), StartError> {
        let _changing = self.changing.lock().await;
        let change = async {
            if let Some(logs) = &self.options.logs {
                self.catch_up(logs).await?;
            }
            let base = self.applied.lock().await.clone();
            let mut stored = base.stored.clone();
            edit(&mut stored)?;
            check_moved_rules(&base.stored, &stored)?;

            self.verify_and_publish(base.version, &base.stored, &stored)
                .await
        };

        let outcome = change.await;
        if outcome.is_err() {
            self.cluster().counters.failed_changes.fetch_add(1, Relaxed);
        }
        outcome
    }

    /// Publishes `stored` as the successor of `former`, after verifying that the existing rows are
    /// where the new rules expect them.
    ///
    /// Writes to the affected tables are suspended on all proxies during the final verification.
    /// The publication fails if the shared configuration has changed since `base`.
    async fn verify_and_publish(
        &self,
        mut base: ConfigVersion,
        former: &StoredConfig,
        stored: &StoredConfig,
    ) -> Result<(), StartError> {
        // A suspension by another proxy makes the publication fail.
        base.suspended_by = None;
        let current = self.cluster();
        let new = Cluster::new(stored.settings()?, &self.options, Some(&current)).await?;

        // The first configuration and unchanged files need no verification.
        let is_change = !former.files.is_empty() && former.files != stored.files;
        if is_change && !new.settings.verifies_changes {
            tracing::warn!(
                "verify-rule-changes is false, so the stored rows are not checked: a query on all \
                 shards also counts the rows that a copy has left behind. Find them with `diwan \
                 db check --rows`"
            );
        }
        if !is_change || !new.settings.verifies_changes {
            return self
                .publish(Transition::Configure {
                    base: &base,
                    stored,
                })
                .await;
        }

        // A proxy that starts with new files has never run the former configuration.
        let old = Cluster::new(former.settings()?, &self.options, Some(&current)).await?;
        let verification = Verification::plan(&old, &new).await?;
        // Most wrong changes fail here, before any write is suspended.
        verification.run(ScanMode::Plain).await?;

        let tables = &verification.tables_to_suspend();
        if tables.is_empty() {
            return self
                .publish(Transition::Configure {
                    base: &base,
                    stored,
                })
                .await;
        }

        let proxy_id = self.proxy_id();
        base.suspended_by = Some(proxy_id.to_owned());
        let suspend_and_publish = async {
            self.publish(Transition::Suspend { proxy_id, tables })
                .await
                .map_err(suspension_error)?;
            verification.run(ScanMode::Locking).await?;
            self.publish(Transition::Configure {
                base: &base,
                stored,
            })
            .await
        };

        let outcome = suspend_and_publish.await;
        if outcome.is_err() {
            // If this fails, the task that watches the peers ends the suspension.
            let _ = self.publish(Transition::Resume { proxy_id }).await;
        }
        outcome
    }

    /// Stores a transition, and waits until all proxies have applied it.
    pub(super) async fn publish(&self, transition: Transition<'_>) -> Result<(), StartError> {
        let epoch = self.store(transition).await?.epoch;
        match &self.options.logs {
            Some(logs) => Ok(wait_for_confirmations(logs, epoch).await?),
            None => Ok(()),
        }
    }

    /// Stores a transition, and returns the new version. A proxy without a shared log also applies
    /// it.
    pub(super) async fn store(
        &self,
        transition: Transition<'_>,
    ) -> Result<ConfigVersion, StartError> {
        if let Some(logs) = &self.options.logs {
            let version = shared_config::publish_transition(logs, transition).await?;
            self.published.notify_one();
            return Ok(version);
        }

        let mut applied = self.applied.lock().await;
        let version = transition.apply(&applied.version)?;
        if let Some((stored, directory)) = transition.stored().zip(self.options.data.as_ref()) {
            stored.write(directory)?;
        }
        self.apply_version(&mut applied, version.clone(), transition.stored().cloned())
            .await?;
        Ok(version)
    }
}

/// Fails if a change would alter the rules on which a move is based.
fn check_moved_rules(former: &StoredConfig, stored: &StoredConfig) -> Result<(), ChangeError> {
    let Some(record) = former
        .moving
        .as_ref()
        .filter(|_| former.files != stored.files)
    else {
        return Ok(());
    };

    let database = &record.database;
    if routing_rules(&former.settings()?, database) != routing_rules(&stored.settings()?, database)
    {
        return Err(ChangeError::Moving(database.clone()));
    }
    Ok(())
}

/// Rewords the errors of a suspension that would suggest that the change itself is stored.
fn suspension_error(error: StartError) -> StartError {
    match error {
        StartError::Change(ChangeError::Unconfirmed(proxies)) => {
            ChangeError::Unverified(format!("these proxies do not respond: {proxies}")).into()
        }
        StartError::Change(ChangeError::InDoubt(failure)) => ChangeError::Store(failure).into(),
        error => error,
    }
}

async fn wait_for_confirmations(logs: &SharedLogs, epoch: u64) -> Result<(), ChangeError> {
    let started = Instant::now();
    let mut pending = vec!["unknown".to_owned()];
    while started.elapsed() < CONFIRMATION_TIMEOUT {
        sleep(POLL_INTERVAL + started.elapsed() / 20).await;
        if let Ok(members) = Member::list(logs).await {
            let lagging = members
                .into_iter()
                .filter(|member| member.report.epoch < epoch);
            pending = lagging.map(|member| member.report.name).collect();
        }
        if pending.is_empty() {
            return Ok(());
        }
    }
    Err(ChangeError::Unconfirmed(pending.join(", ")))
}

//! XA recovery on the primaries, and the expiry of the decisions that it no longer needs.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;

use super::Cluster;
use crate::DataSource;
use crate::backend::{Backend, BackendError};
use crate::xa::{DecisionLogs, sweep_shard};

/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`, and `XAER_RMERR`, which MySQL 8 returns for the same cause.
const RECOVER_DENIED: [u16; 2] = [1227, 1401];

impl Cluster {
    /// Returns a description of the missing grant if two-phase commits on a data source could not
    /// be recovered.
    pub(crate) fn missing_grant(&self, source: usize) -> Option<String> {
        let DataSource { name, user, .. } = &self.settings.sources[source];
        self.health[source].lacks_grant.load(Relaxed).then(|| {
            format!("the account of {name} cannot run XA RECOVER, which two-phase commit requires: GRANT XA_RECOVER_ADMIN ON *.* TO {user}")
        })
    }

    /// Resolves the prepared branches of a writable primary.
    pub(super) async fn recover_branches(
        &self,
        logs: &DecisionLogs,
        backend: &mut Backend,
    ) -> Result<(), BackendError> {
        let source = backend.source;
        let sources = &self.settings.sources;
        let members = sources
            .iter()
            .filter(|member| member.shard == sources[source].shard);
        let members: Vec<&str> = members.map(|member| &*member.name).collect();
        let recovery = sweep_shard(logs, backend, &members).await;

        let health = &self.health[source];
        let is_denied = recovery.as_ref().is_err_and(|error| {
            error
                .error_number()
                .is_some_and(|error_number| RECOVER_DENIED.contains(&error_number))
        });

        // With one primary, every commit has a single phase and leaves nothing to recover.
        let lacks_grant = is_denied && self.logs.is_some() && self.primaries().len() > 1;
        // Log the missing grant only when it is first detected.
        if !health.lacks_grant.swap(lacks_grant, Relaxed)
            && let Some(message) = self.missing_grant(source)
        {
            tracing::error!("the proxy is not ready: {message}");
        }

        if is_denied {
            return Ok(());
        }

        let recovery = recovery?;
        let counters = &self.counters;
        counters
            .committed_late
            .fetch_add(recovery.committed, Relaxed);
        counters
            .rolled_back_late
            .fetch_add(recovery.rolled_back, Relaxed);
        counters.lost.fetch_add(recovery.lost, Relaxed);
        counters
            .unconfirmed
            .fetch_add(recovery.unconfirmed, Relaxed);
        counters.inherited.fetch_add(recovery.inherited, Relaxed);

        // Warn only when the number of such branches grows.
        if health.foreign_branches.swap(recovery.foreign, Relaxed) < recovery.foreign {
            tracing::warn!(
                database = self.settings.sources[source].name,
                branches = recovery.foreign,
                "database has prepared transactions of a proxy with a different decision \
                     log; run `diwan db tx list` to see them"
            );
        }

        // A branch counts as unresolved if both this recovery and the previous one have listed it.
        let mut observed = health.lock_observed_state();
        observed.unresolved = std::mem::replace(&mut observed.prepared, recovery.listed.clone());
        observed
            .unresolved
            .retain(|branch| recovery.listed.contains(branch));
        Ok(())
    }

    /// Removes the decisions that no shard can need any more.
    pub(super) fn forget_decisions(&self, logs: &DecisionLogs) {
        let sources = &self.settings.sources;
        let mut recovered_at = HashMap::new();
        for primary in self.primaries() {
            let time = self.health[primary]
                .lock_observed_state()
                .recovered_at
                .unwrap_or(self.lease.created);
            let members = sources
                .iter()
                .filter(|member| member.shard == sources[primary].shard);
            recovered_at.extend(members.map(|member| (&*member.name, time)));
        }

        let now = Instant::now();
        logs.forget_expired(|name| recovered_at.get(name).copied().unwrap_or(now));
    }
}

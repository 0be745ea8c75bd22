//! The current primary of each shard. The proxy follows promotions, but promotes no server itself.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_wire_mysql::ServerError;
use tokio::time::{Instant, sleep};

use super::health::{Availability, Lag};
use super::{Cluster, Database, ReplicaGroup};

/// Maximum time for which a write waits until its group has a primary.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the position of the only writable member, once all members have been checked.
fn only_writable(members: &[Availability]) -> Option<usize> {
    let is_writable = |member: &Availability| *member == Availability::Writable;
    let first = members.iter().position(is_writable)?;
    let is_certain = !members.contains(&Availability::Unchecked)
        && !members[first + 1..].iter().any(is_writable);
    is_certain.then_some(first)
}

impl Cluster {
    /// Returns the current primaries of all logical databases, in ascending order.
    pub(crate) fn primaries(&self) -> Vec<usize> {
        let mut primaries: Vec<usize> = self
            .databases
            .iter()
            .flat_map(|database| database.primaries())
            .collect();
        primaries.sort_unstable();
        primaries
    }

    /// Returns the primaries whose last health check has succeeded.
    pub(crate) fn reachable_primaries(&self) -> Vec<usize> {
        let mut primaries = self.primaries();
        primaries.retain(|source| self.health[*source].is_up());
        primaries
    }

    /// Returns the group with `followPrimary` to which a data source belongs.
    pub(super) fn following_group(&self, source: usize) -> Option<&ReplicaGroup> {
        let mut groups = self.databases.iter().flat_map(|database| database.groups());
        groups.find(|group| group.follows_primary && group.members.contains(&source))
    }

    /// Returns whether a data source has been a writable primary, or can become one.
    pub(super) fn is_expected_writable(&self, source: usize) -> bool {
        self.following_group(source).is_some()
            || self.health[source].lock_observed_state().writer.is_some()
    }

    /// Returns whether a read-only primary may lack recent commits, because its group has no
    /// certain primary or because the proxy has not noticed the change yet.
    pub(crate) fn may_be_replaced(&self, source: usize) -> bool {
        self.following_group(source).is_some() || self.health[source].accepts_writes()
    }

    /// Updates the primary of a data source's group, and returns whether the data source is the
    /// undisputed primary.
    pub(super) fn update_role(&self, source: usize) -> bool {
        let Some(group) = self.following_group(source) else {
            return self.primaries().contains(&source);
        };

        let _election = group.election.lock();
        let former = group.primary();

        let availability = |member: &usize| self.health[*member].lock_observed_state().availability;
        let members: Vec<_> = group.members.iter().map(availability).collect();
        let is_former_fenced = availability(&former) == Availability::ReadOnly;
        let is_eligible = |member: &usize| match self.health[*member].lock_observed_state().lag {
            // A replica that is still applying changes may not have all prepared branches yet.
            Lag::Seconds(1..) => false,
            // A replica that is still connected to its source has not been promoted. That source
            // may only be paused, unless it is known to be read-only.
            Lag::Seconds(0) => *member == former || is_former_fenced,
            Lag::Stopped | Lag::Unknown => true,
        };
        let elected = only_writable(&members)
            .map(|position| group.members[position])
            .filter(is_eligible);
        let Some(elected) = elected else {
            self.health[former].accepts_writes.store(false, Relaxed);
            return false;
        };

        if elected != former {
            let sources = &self.settings.sources;
            tracing::warn!(
                former = sources[former].name,
                primary = sources[elected].name,
                "following a new primary"
            );
            self.health[former].demote();
            group.set_primary(elected);
            self.counters.primary_changes.fetch_add(1, Relaxed);
            self.wake_health_check(elected);
        }
        elected == source
    }

    /// Waits until the primary behind a name of the planner has resolved its prepared branches.
    pub(crate) async fn wait_for_primary(
        &self,
        database: &Database,
        name: &str,
    ) -> Result<(), ServerError> {
        let source = database.primary(name)?;
        let Some(group) = self.following_group(source) else {
            // The address may lead to another server by now. If not, the server reports the error.
            if self.is_expected_writable(source) {
                self.health[source].recheck().await;
            }
            return Ok(());
        };

        let deadline = Instant::now() + PRIMARY_TIMEOUT;
        while !self.health[group.primary()].accepts_writes() {
            if Instant::now() > deadline {
                return Err(self.missing_primary_error(name, group));
            }
            group
                .members
                .iter()
                .for_each(|member| self.wake_health_check(*member));
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn missing_primary_error(&self, name: &str, group: &ReplicaGroup) -> ServerError {
        let describe = |member: &usize| {
            let observed = self.health[*member].lock_observed_state();
            let is_replicating =
                *member != group.primary() && matches!(observed.lag, Lag::Seconds(_));
            let state = match observed.availability {
                Availability::Writable if is_replicating => "writable but still replicating",
                Availability::Unchecked | Availability::Down => "unreachable",
                Availability::ReadOnly => "read-only",
                Availability::Writable => "writable",
            };
            format!("{} is {state}", self.settings.sources[*member].name)
        };
        let states: Vec<String> = group.members.iter().map(describe).collect();

        let message = format!(
            "{name} needs exactly one writable server that has applied all changes: {}",
            states.join(", ")
        );
        ServerError::new(1290, b"HY000", message)
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{Down, ReadOnly, Unchecked, Writable};
    use super::*;

    #[test]
    fn only_an_undisputed_writable_member_is_elected() {
        assert_eq!(only_writable(&[Writable, ReadOnly]), Some(0));
        assert_eq!(only_writable(&[Down, ReadOnly, Writable]), Some(2));
        assert_eq!(only_writable(&[Down, ReadOnly]), None);
        assert_eq!(only_writable(&[Writable, Down, Writable]), None);
        assert_eq!(only_writable(&[Writable, Unchecked]), None);
    }
}

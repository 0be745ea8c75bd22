//! Selection of the primary or a replica within a read-write splitting group.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use diwan_core_cold::ColdSort as _;
use diwan_core_random::random;
use diwan_proxy_sharding::Access;
use parking_lot::Mutex;

use crate::config::{Group, InTransaction, LoadBalancer};

/// Properties of a statement that determine whether a replica may serve it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPreference {
    pub(crate) access: Access,
    pub(crate) is_in_transaction: bool,
    /// Whether the statement must see the transaction's writes or other state that only the primary
    /// has.
    pub(crate) needs_primary: bool,
}

/// The servers of a read-write splitting group, as data source indexes.
#[derive(Debug)]
pub(crate) struct ReplicaGroup {
    primary: AtomicUsize,
    /// The data sources that serve reads, which may include the primary.
    replicas: Vec<usize>,
    /// All distinct data sources of the group.
    pub(super) members: Vec<usize>,
    pub(super) follows_primary: bool,
    /// Lock that is held while the primary is determined.
    pub(super) election: Mutex<()>,
    in_transaction: InTransaction,
    balancer: LoadBalancer,
    next: AtomicUsize,
}

impl ReplicaGroup {
    pub(crate) fn new(group: &Group, source_index: impl Fn(&str) -> usize) -> Self {
        let primary = source_index(&group.primary);
        let replicas: Vec<usize> = group
            .replicas
            .iter()
            .map(|name| source_index(name))
            .collect();
        let mut members = [&[primary], &replicas[..]].concat();
        members.cold_sort();
        members.dedup();

        Self {
            primary: AtomicUsize::new(primary),
            replicas,
            members,
            follows_primary: group.follows_primary,
            election: Mutex::default(),
            in_transaction: group.in_transaction,
            balancer: group.balancer.clone(),
            next: AtomicUsize::new(0),
        }
    }

    pub(super) fn primary(&self) -> usize {
        self.primary.load(Relaxed)
    }

    pub(super) fn set_primary(&self, source: usize) {
        self.primary.store(source, Relaxed);
    }

    /// Returns the data source for a statement. Skips unavailable replicas and falls back to the
    /// primary.
    /// `held_sources` lists the data sources to which the session already holds connections.
    pub(crate) fn choose_source(
        &self,
        preference: &ReadPreference,
        mut held_sources: impl Iterator<Item = usize>,
        can_serve: impl Fn(usize) -> bool,
    ) -> usize {
        let is_for_primary = preference.access != Access::Read
            || preference.needs_primary
            || preference.is_in_transaction && self.in_transaction == InTransaction::Primary;
        if is_for_primary {
            return self.primary();
        }

        // A transaction keeps its server, so that it reads one consistent snapshot.
        if let Some(current) =
            held_sources.find(|source| self.replicas.contains(source) && can_serve(*source))
        {
            return current;
        }

        let count = self.replicas.len();
        let first_choice = match &self.balancer {
            LoadBalancer::RoundRobin => self.next.fetch_add(1, Relaxed) % count,
            LoadBalancer::Random => random() as usize % count,
            LoadBalancer::Weighted(weights) => {
                let total_weight: u64 = weights.iter().copied().map(u64::from).sum();
                // Draw a point in the total weight, and find the replica whose share contains it.
                let mut remaining = random() % total_weight.max(1);
                let chosen = weights.iter().position(|weight| {
                    let weight = u64::from(*weight);
                    let is_chosen = remaining < weight;
                    remaining = remaining.saturating_sub(weight);
                    is_chosen
                });
                chosen.unwrap_or(0)
            }
        };

        // If the balancer's choice is unavailable, try the following replicas in order.
        let rotation = (0..count).map(|step| self.replicas[(first_choice + step) % count]);
        let mut available = rotation.filter(|source| can_serve(*source));
        available.next().unwrap_or(self.primary())
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once};

    use super::*;

    #[test]
    fn reads_are_balanced_over_available_replicas_unless_they_need_the_primary() {
        let mut group = Group {
            name: "bank".into(),
            primary: "0".into(),
            replicas: vec!["1".into(), "2".into()],
            in_transaction: InTransaction::Primary,
            balancer: LoadBalancer::RoundRobin,
            follows_primary: false,
        };
        let source_index = |name: &str| name.parse().unwrap();
        let replicas = ReplicaGroup::new(&group, source_index);
        let read = ReadPreference {
            access: Access::Read,
            is_in_transaction: false,
            needs_primary: false,
        };

        // Data source 0 is the primary. Reads alternate between the replicas 1 and 2.
        assert_eq!(
            [(); 3].map(|()| replicas.choose_source(&read, empty(), |_| true)),
            [1, 2, 1]
        );
        // Unavailable replicas are skipped, and the primary is the last resort.
        assert_eq!(
            [(); 3].map(|()| replicas.choose_source(&read, empty(), |source| source == 1)),
            [1; 3]
        );
        assert_eq!(replicas.choose_source(&read, empty(), |_| false), 0);
        // A session that already holds a connection to a replica keeps it.
        assert_eq!(replicas.choose_source(&read, once(2), |_| true), 2);

        // These reads need the primary, even if the session holds a replica.
        for preference in [
            ReadPreference {
                access: Access::Lock,
                ..read
            },
            ReadPreference {
                needs_primary: true,
                ..read
            },
            ReadPreference {
                is_in_transaction: true,
                ..read
            },
        ] {
            assert_eq!(
                replicas.choose_source(&preference, once(2), |_| true),
                0,
                "{preference:?}"
            );
        }

        // A replica with weight 0 gets no reads.
        group.balancer = LoadBalancer::Weighted(vec![0, 5]);
        let replicas = ReplicaGroup::new(&group, source_index);
        assert_eq!(
            [(); 9].map(|()| replicas.choose_source(&read, empty(), |_| true)),
            [2; 9]
        );
    }
}

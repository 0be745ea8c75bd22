//! Selection of the primary or a replica within a read-write splitting group.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use diwan_random::random;
use diwan_sharding::Access;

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
pub(crate) struct Replicas {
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

impl Replicas {
    pub(crate) fn new(group: &Group, number: impl Fn(&str) -> usize) -> Self {
        let primary = number(&group.primary);
        let replicas: Vec<usize> = group.replicas.iter().map(|name| number(name)).collect();
        let mut members = [&[primary], &replicas[..]].concat();
        members.sort_unstable();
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
    pub(crate) fn choose(
        &self,
        wish: &ReadPreference,
        mut held: impl Iterator<Item = usize>,
        can_answer: impl Fn(usize) -> bool,
    ) -> usize {
        let is_for_primary = wish.access != Access::Read
            || wish.needs_primary
            || wish.is_in_transaction && self.in_transaction == InTransaction::Primary;
        if is_for_primary {
            return self.primary();
        }
        // A transaction keeps its server, so that it reads one consistent snapshot.
        if let Some(kept) =
            held.find(|source| self.replicas.contains(source) && can_answer(*source))
        {
            return kept;
        }

        let count = self.replicas.len();
        let first = match &self.balancer {
            LoadBalancer::RoundRobin => self.next.fetch_add(1, Relaxed) % count,
            LoadBalancer::Random => random() as usize % count,
            LoadBalancer::Weighted(weights) => {
                let all: u64 = weights.iter().copied().map(u64::from).sum();
                let mut left = random() % all.max(1);
                let chosen = weights.iter().position(|weight| {
                    let weight = u64::from(*weight);
                    let is_chosen = left < weight;
                    left = left.saturating_sub(weight);
                    is_chosen
                });
                chosen.unwrap_or(0)
            }
        };
        let in_turn = (0..count).map(|step| self.replicas[(first + step) % count]);
        let mut able = in_turn.filter(|source| can_answer(*source));
        able.next().unwrap_or(self.primary())
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once};

    use super::*;

    #[test]
    fn replicas_answer_in_turn_where_they_may() {
        let mut group = Group {
            name: "bank".into(),
            primary: "0".into(),
            replicas: vec!["1".into(), "2".into()],
            in_transaction: InTransaction::Primary,
            balancer: LoadBalancer::RoundRobin,
            follows_primary: false,
        };
        let number = |name: &str| name.parse().unwrap();
        let replicas = Replicas::new(&group, number);
        let read = ReadPreference {
            access: Access::Read,
            is_in_transaction: false,
            needs_primary: false,
        };
        assert_eq!(
            [(); 3].map(|()| replicas.choose(&read, empty(), |_| true)),
            [1, 2, 1]
        );
        assert_eq!(
            [(); 3].map(|()| replicas.choose(&read, empty(), |at| at == 1)),
            [1; 3]
        );
        assert_eq!(replicas.choose(&read, empty(), |_| false), 0);
        assert_eq!(replicas.choose(&read, once(2), |_| true), 2);
        for wish in [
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
            assert_eq!(replicas.choose(&wish, once(2), |_| true), 0, "{wish:?}");
        }
        group.balancer = LoadBalancer::Weighted(vec![0, 5]);
        let replicas = Replicas::new(&group, number);
        assert_eq!(
            [(); 9].map(|()| replicas.choose(&read, empty(), |_| true)),
            [2; 9]
        );
    }
}

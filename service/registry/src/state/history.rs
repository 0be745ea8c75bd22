//! Recent push history for operators. It keeps the newest pushes of the most recently pushed
//! services.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use diwan_wire_admin::registry::PushView;
use diwan_wire_registry::Version;

use super::boundary::Now;
use super::service::ServiceId;

/// Maximum number of pushes recorded per service.
const PUSHES_MAX: usize = 16;
/// Maximum number of services with a push history.
const SERVICES_MAX: usize = 10_000;

#[derive(Debug)]
struct PushRecord {
    version: Version,
    unix_ms: u64,
    started_at: Duration,
    receivers: u64,
    acknowledged: u64,
    last_acknowledged_at: Duration,
}

#[derive(Debug, Default)]
struct RecentPushes {
    recency: u64,
    pushes: VecDeque<PushRecord>,
}

#[derive(Debug, Default)]
pub(super) struct PushHistory {
    rings: BTreeMap<ServiceId, RecentPushes>,
    /// Services in order of their last push, for evicting the least recent.
    by_recency: BTreeMap<u64, ServiceId>,
    last_recency: u64,
}

impl PushHistory {
    /// Records that a version of a service was pushed to a client.
    pub(super) fn record_sent(&mut self, service: ServiceId, version: Version, now: Now) {
        let ring = self.rings.entry(service).or_default();
        if let Some(newest) = ring.pushes.back_mut()
            && newest.version == version
        {
            newest.receivers += 1;
            return;
        }

        if ring.pushes.len() >= PUSHES_MAX {
            ring.pushes.pop_front();
        }
        ring.pushes.push_back(PushRecord {
            version,
            unix_ms: now.unix_ms,
            started_at: now.monotonic,
            receivers: 1,
            acknowledged: 0,
            last_acknowledged_at: now.monotonic,
        });

        // Move the service to the most recent position, and evict the least recent one if
        // necessary.
        self.by_recency.remove(&ring.recency);
        self.last_recency += 1;
        ring.recency = self.last_recency;
        self.by_recency.insert(self.last_recency, service);
        if self.by_recency.len() > SERVICES_MAX
            && let Some((_, oldest)) = self.by_recency.pop_first()
        {
            self.rings.remove(&oldest);
        }
    }

    /// Records that a client acknowledged a version of a service.
    pub(super) fn record_acknowledged(&mut self, service: ServiceId, version: Version, now: Now) {
        let Some(ring) = self.rings.get_mut(&service) else {
            return;
        };
        let mut newest_first = ring.pushes.iter_mut().rev();
        if let Some(pushed) = newest_first.find(|pushed| pushed.version == version) {
            pushed.acknowledged += 1;
            pushed.last_acknowledged_at = now.monotonic;
        }
    }

    /// Returns the services that have recorded pushes.
    pub(super) fn services(&self) -> impl Iterator<Item = ServiceId> {
        self.rings.keys().copied()
    }

    /// Returns the recorded pushes of a service, oldest first.
    pub(super) fn pushes_of(&self, service: ServiceId) -> Vec<PushView> {
        let pushes = self.rings.get(&service).into_iter();
        let view = |pushed: &PushRecord| {
            let elapsed = pushed
                .last_acknowledged_at
                .saturating_sub(pushed.started_at);
            PushView {
                version: pushed.version.0,
                unix_ms: pushed.unix_ms,
                receivers: pushed.receivers,
                acknowledged: pushed.acknowledged,
                acknowledged_ms: (pushed.acknowledged >= pushed.receivers)
                    .then(|| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)),
            }
        };

        pushes.flat_map(|ring| &ring.pushes).map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_and_evicts_the_least_recently_pushed() {
        let mut history = PushHistory::default();
        let now = |ms| Now {
            monotonic: Duration::from_millis(ms),
            unix_ms: ms,
        };

        for service in 0..SERVICES_MAX as u32 + 5 {
            history.record_sent(ServiceId(service), Version(1), now(1));
        }
        assert_eq!(history.rings.len(), SERVICES_MAX);
        assert_eq!(history.pushes_of(ServiceId(4)), []);

        for version in 2..100 {
            history.record_sent(ServiceId(5), Version(version), now(10));
        }
        history.record_sent(ServiceId(5), Version(99), now(11));
        history.record_acknowledged(ServiceId(5), Version(99), now(12));
        history.record_acknowledged(ServiceId(5), Version(3), now(12));

        let views = history.pushes_of(ServiceId(5));
        assert_eq!((views.len(), views[0].version), (PUSHES_MAX, 84));
        let last = views.last().cloned();
        assert_eq!(last.as_ref().and_then(|last| last.acknowledged_ms), None);

        history.record_acknowledged(ServiceId(5), Version(99), now(30));
        let expected = PushView {
            version: 99,
            unix_ms: 10,
            receivers: 2,
            acknowledged: 2,
            acknowledged_ms: Some(20),
        };
        assert_eq!(history.pushes_of(ServiceId(5)).last(), Some(&expected));

        assert_eq!(history.by_recency.len(), SERVICES_MAX);
    }
}

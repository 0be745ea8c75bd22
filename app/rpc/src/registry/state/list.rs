//! The provider list of one service: the registry's pushes, and the list that consumers see.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::announcement::entry_authority;

/// Protection against provider lists that shrink sharply right after connecting.
///
/// A registry server that has just restarted has no providers until they register again, so
/// instances missing from its first lists may still be alive.
///
/// A list is held back if it has become empty, or if it is less than half its previous size and at
/// least `lost_min` instances are missing. Meanwhile, consumers see both the old and the new
/// instances. The protection ends with the first list that is accepted on a connection; later
/// removals apply immediately.
///
/// If there is no previous list, an empty list is delayed briefly, because SOFARegistry 5.4.3
/// pushes one first even if instances exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardRule {
    /// Maximum time for which a list is held back before it is applied. Zero disables holding back.
    pub hold: Duration,
    /// Minimum number of missing instances for a non-empty list to be held back.
    pub lost_min: usize,
    /// Delay before an empty list is applied if there is no previous list.
    pub first_empty: Duration,
}

impl Default for GuardRule {
    fn default() -> Self {
        Self {
            hold: Duration::from_secs(30),
            lost_min: 3,
            first_empty: Duration::from_secs(1),
        }
    }
}

impl GuardRule {
    /// Returns how long to hold back a list that changes from `before` to `after` instances. Zero
    /// means that it applies immediately.
    fn hold_duration(&self, before: Option<usize>, after: usize) -> Duration {
        let Some(before) = before else {
            return if after == 0 {
                self.first_empty
            } else {
                Duration::ZERO
            };
        };
        let is_plausible = after >= before
            || (after > 0 && (after * 2 >= before || before - after < self.lost_min));
        if is_plausible {
            Duration::ZERO
        } else {
            self.hold
        }
    }
}

/// Raw registry entries of providers, sorted and deduplicated.
pub(in super::super) type Instances = Vec<String>;

/// Result of handling a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PushOutcome {
    Outdated,
    Accepted,
    /// The list is held back, and this is the first such push, so an event is due.
    HeldBack {
        kept: usize,
        came: usize,
    },
    /// The list is held back, and no event is due.
    StillHeldBack,
}

/// Effect of an expired deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DeadlineEffect {
    Released(usize),
    Snapshot(usize),
    /// An empty list was applied, and there was no previous list.
    Empty,
}

#[derive(Debug)]
pub(super) struct ServiceList {
    /// Version and instances received on this connection, per data center.
    segments: BTreeMap<String, (i64, Instances)>,
    /// The accepted list. Initially the list from the snapshot.
    accepted: Option<Instances>,
    held: Option<(Instances, Duration)>,
    /// Whether a list from the current connection has been accepted.
    settled: bool,
    /// Time before which the snapshot's list is not delivered to consumers.
    hidden_until: Option<Duration>,
    delivered: Option<Instances>,
}

impl ServiceList {
    /// Creates an unknown list. The `snapshot` is delivered at `show_at` unless a push arrives
    /// first.
    pub(super) fn new(snapshot: Option<Instances>, show_at: Duration) -> Self {
        Self {
            segments: BTreeMap::new(),
            hidden_until: snapshot.is_some().then_some(show_at),
            accepted: snapshot,
            held: None,
            settled: false,
            delivered: None,
        }
    }

    /// Resets the versions for a new connection, because the server may be a different or restarted
    /// one.
    pub(super) fn on_connected(&mut self) {
        self.segments.clear();
        self.settled = false;
    }

    /// Merges a held-back list into the accepted list, because no further push can arrive to settle
    /// it.
    pub(super) fn on_disconnected(&mut self) {
        if self.held.is_some() {
            self.accepted = self.merged_instances();
            self.held = None;
        }
    }

    /// Replaces one segment of the list with a newer version. Until the list has settled after
    /// connecting, `rule` holds back a list that has lost too many addresses.
    pub(super) fn push(
        &mut self,
        segment: &str,
        version: i64,
        instances: Instances,
        rule: &GuardRule,
        now: Duration,
    ) -> PushOutcome {
        match self.segments.get(segment) {
            Some((known_version, _)) if *known_version >= version => return PushOutcome::Outdated,
            _ => self
                .segments
                .insert(segment.to_owned(), (version, instances)),
        };

        let unique: BTreeSet<&String> = self.segments.values().flat_map(|(_, list)| list).collect();
        let list: Instances = unique.into_iter().cloned().collect();
        self.hidden_until = None;

        let accepted_count = self.accepted.as_deref().map(count_addresses);
        let pushed_count = count_addresses(&list);
        let hold_time = rule.hold_duration(accepted_count, pushed_count);
        if self.settled || hold_time.is_zero() {
            self.settled = true;
            self.held = None;
            self.accepted = Some(list);
            return PushOutcome::Accepted;
        }

        // Further pushes replace the held list, but do not extend its deadline.
        let until = self
            .held
            .as_ref()
            .map_or(now + hold_time, |(_, until)| *until);
        let was_held = self.held.is_some();
        self.held = Some((list, until));
        match accepted_count {
            Some(accepted_count) if !was_held => PushOutcome::HeldBack {
                kept: accepted_count,
                came: pushed_count,
            },
            _ => PushOutcome::StillHeldBack,
        }
    }

    pub(super) fn advance(&mut self, now: Duration) -> Option<DeadlineEffect> {
        if let Some((list, _)) = self.held.take_if(|(_, until)| *until <= now) {
            let instances = list.len();
            self.settled = true;
            return Some(match self.accepted.replace(list) {
                Some(_) => DeadlineEffect::Released(instances),
                None => DeadlineEffect::Empty,
            });
        }
        self.hidden_until.take_if(|until| *until <= now)?;
        Some(DeadlineEffect::Snapshot(
            self.accepted.as_ref().map_or(0, Vec::len),
        ))
    }

    /// Returns the next time at which [`advance`](Self::advance) has work to do.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let held = self.held.as_ref().map(|(_, until)| *until);
        held.into_iter().chain(self.hidden_until).min()
    }

    /// Returns the list to deliver, if it differs from the last one delivered.
    pub(super) fn take_if_changed(&mut self) -> Option<Instances> {
        if self.hidden_until.is_some() {
            return None;
        }
        let current = self.merged_instances();
        if current == self.delivered {
            return None;
        }
        self.delivered.clone_from(&current);
        current
    }

    /// Returns the accepted list, if the current registry connection has confirmed it.
    pub(super) fn accepted(&self) -> Option<&Instances> {
        self.accepted.as_ref().filter(|_| self.settled)
    }

    /// Returns the accepted instances merged with any held-back instances.
    fn merged_instances(&self) -> Option<Instances> {
        let accepted = self.accepted.as_ref()?;
        let Some((held, _)) = &self.held else {
            return Some(accepted.clone());
        };
        // Merge by address, because a restarted instance publishes a different entry.
        let held_addresses: BTreeSet<&str> =
            held.iter().map(|data| entry_authority(data)).collect();
        let old = accepted
            .iter()
            .filter(|data| !held_addresses.contains(entry_authority(data)));
        let both: BTreeSet<&String> = old.chain(held).collect();
        Some(both.into_iter().cloned().collect())
    }
}

fn count_addresses(list: &[String]) -> usize {
    let unique: BTreeSet<&str> = list.iter().map(|data| entry_authority(data)).collect();
    unique.len()
}

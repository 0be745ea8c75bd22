//! Decides when this node hands a log over: to a member in `cluster.leader_zone`, to one that leads
//! fewer logs, or to any healthy member if its own disk is full. It performs no I/O, and all times
//! are readings of the monitor's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_service_role::Availability;
use diwan_storage_raft::{PeerId, Priority};

use super::assessment::Peers;
use super::report::HealthReport;
use crate::roles::all_logs;

/// Interval between two checks of the candidates. It is longer than that of their reports.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a candidate must pass every check, so that an unstable node does not lead.
const PROBATION: Duration = Duration::from_secs(10);
/// Minimum time between two transfers of one log, because each transfer pauses its writes.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LeaderPreference {
    next_check_at: Duration,
    logs: BTreeMap<String, LogCandidates>,
}

#[derive(Default)]
struct LogCandidates {
    /// This node's commit index at the previous check. A candidate must have applied it.
    required_index: u64,
    healthy_since: BTreeMap<String, Duration>,
    next_transfer_at: Duration,
    /// The last term whose leader an operator has chosen. The previous leader, which reports that,
    /// forgets it when it restarts.
    chosen_term: Option<u64>,
}

impl LeaderPreference {
    /// Returns the logs that this node must hand over now, each with its successor.
    pub(super) fn step(
        &mut self,
        now: Duration,
        own: &HealthReport,
        peers: &Peers,
    ) -> Vec<(String, PeerId)> {
        // A node in the leader zone hands over only with a full disk, and then takes no log back,
        // or to reduce an imbalance. Two nodes therefore cannot pass a log back and forth.
        // Some logs may still have preallocated space, but their leader makes the backups and
        // uploads, for which it needs a current copy of all logs.
        let must_hand_over = own.placement.is_outside_leader_zone() || own.is_disk_full;
        if !(must_hand_over || own.placement.balances_leaders) || now < self.next_check_at {
            return Vec::new();
        }
        self.next_check_at = now + CHECK_INTERVAL;

        let mut transfers = Vec::new();
        for (name, log) in &own.logs {
            let candidates = self.logs.entry(name.clone()).or_default();
            let required_index =
                std::mem::replace(&mut candidates.required_index, log.committed_index);
            if is_chosen_by_operator(name, own, peers) {
                candidates.chosen_term = Some(log.term);
            }

            // The `system` group stays, because its leader may be making a backup.
            let may_balance = own.placement.balances_leaders
                && candidates.chosen_term != Some(log.term)
                && all_logs().any(|role_log| role_log == name);
            let is_better = |candidate: &HealthReport| {
                own.is_disk_full
                    || must_hand_over && is_in_leader_zone(candidate, own)
                    || may_balance && reduces_imbalance(candidate, own)
            };

            let reports = log
                .voters
                .iter()
                .filter_map(|voter| peers.get(voter)?.current_report(now));
            let healthy = reports.filter(|report| {
                is_better(report) && can_take_over(report, own, name, required_index)
            });
            let healthy_since = healthy.map(|report| {
                let since = candidates.healthy_since.get(&report.name);
                (report.name.clone(), since.copied().unwrap_or(now))
            });
            candidates.healthy_since = healthy_since.collect();

            // The numbers of led logs change with each transfer, so balancing moves one at a time.
            if (must_hand_over || transfers.is_empty())
                && let Some(successor) = candidates.choose_successor(now, own)
            {
                transfers.push((name.clone(), successor));
            }
        }
        transfers
    }
}

impl LogCandidates {
    fn choose_successor(&mut self, now: Duration, own: &HealthReport) -> Option<PeerId> {
        if now < self.next_transfer_at {
            return None;
        }

        let successor = self
            .healthy_since
            .iter()
            .filter(|(_, since)| now >= **since + PROBATION)
            .filter_map(|(name, _)| name.parse::<PeerId>().ok())
            .filter(|peer| peer.priority() != Priority::Never)
            .min_by_key(|peer| count_led_logs(own, &peer.to_string()))?;
        self.next_transfer_at = now + TRANSFER_INTERVAL;
        Some(successor)
    }
}

/// Returns how many logs `node` leads, as far as this node knows.
fn count_led_logs(own: &HealthReport, node: &str) -> usize {
    let leaders = own.logs.values().filter_map(|log| log.leader.as_ref());
    leaders.filter(|leader| *leader == node).count()
}

/// Returns whether the current leader of a log results from `diwan raft transfer-leader`.
fn is_chosen_by_operator(log: &str, own: &HealthReport, peers: &Peers) -> bool {
    let term = own.logs.get(log).map(|log| log.term);
    let reports = peers.values().filter_map(|peer| peer.report.as_ref());
    let mut logs = reports
        .chain([own])
        .filter_map(|report| report.logs.get(log));
    logs.any(|log| log.chosen_term == term)
}

fn is_in_leader_zone(candidate: &HealthReport, own: &HealthReport) -> bool {
    candidate.wants_to_lead && candidate.placement.zone == own.placement.leader_zone
}

/// Returns whether the leaders are spread more evenly once `candidate` has one of this node's logs.
fn reduces_imbalance(candidate: &HealthReport, own: &HealthReport) -> bool {
    let is_eligible = match own.placement.leader_zone {
        Some(_) => is_in_leader_zone(candidate, own),
        None => candidate.wants_to_lead,
    };
    is_eligible
        && candidate.placement.balances_leaders
        && count_led_logs(own, &candidate.name) + 1 < count_led_logs(own, &own.name)
}

/// Returns whether `candidate` is a healthy follower of this node.
fn can_take_over(
    candidate: &HealthReport,
    own: &HealthReport,
    log: &str,
    required_index: u64,
) -> bool {
    let is_current_follower = candidate.logs.get(log).is_some_and(|log| {
        log.leader.as_ref() == Some(&own.name)
            && log.availability == Availability::Serving
            && log.applied_index >= required_index
    });
    let is_leader = own
        .logs
        .get(log)
        .is_some_and(|log| log.leader.as_ref() == Some(&own.name));

    is_leader
        && is_current_follower
        && candidate.epoch == own.epoch
        && !candidate.is_disk_full
        && !candidate.is_disk_hung
        && !own.unreachable.contains(&candidate.name)
        && candidate.unreachable.is_subset(&own.unreachable)
}

#[cfg(test)]
mod tests {
    use super::super::assessment::PeerState;
    use super::super::report::LogHealth;
    use super::*;
    use crate::settings::Placement;

    const LEADER: &str = "leader:1";
    const FOLLOWER: &str = "follower:1";

    fn report(name: &str, zone: &str, index: u64) -> HealthReport {
        let log = LogHealth {
            leader: Some(LEADER.to_owned()),
            voters: [LEADER, FOLLOWER].map(str::to_owned).into(),
            committed_index: index,
            applied_index: index,
            ..LogHealth::default()
        };
        HealthReport {
            name: name.to_owned(),
            placement: Placement::from_settings(Some(zone), Some("east")).unwrap(),
            wants_to_lead: zone == "east",
            logs: [("tx".to_owned(), log)].into(),
            ..HealthReport::default()
        }
    }

    /// Simulates 100 s of writes, and returns the seconds at which the leader starts a transfer.
    fn transfer_times(
        leader_zone: &str,
        change_follower: impl Fn(u64, &mut HealthReport),
    ) -> Vec<u64> {
        transfer_times_of(
            |second| report(LEADER, leader_zone, second),
            change_follower,
        )
    }

    fn transfer_times_of(
        leader_at: impl Fn(u64) -> HealthReport,
        change_follower: impl Fn(u64, &mut HealthReport),
    ) -> Vec<u64> {
        let mut preference = LeaderPreference::default();
        let starts_transfer = |&second: &u64| {
            let now = Duration::from_secs(second);
            let mut follower = report(FOLLOWER, "east", second);
            change_follower(second, &mut follower);
            let peer = PeerState {
                report: Some(follower),
                reported_at: now,
                ..PeerState::default()
            };

            let peers = [(FOLLOWER.to_owned(), peer)].into();
            !preference.step(now, &leader_at(second), &peers).is_empty()
        };
        (0..100).filter(starts_transfer).collect()
    }

    #[test]
    fn leader_outside_the_zone_hands_over_after_the_probation_and_retries_slowly() {
        assert_eq!(transfer_times("west", |_, _| {}), [10, 70]);
        assert_eq!(transfer_times("east", |_, _| {}), [0; 0]);
    }

    #[test]
    fn leader_with_a_full_disk_hands_over_to_a_follower_with_space_in_any_zone() {
        let leader_at = |second| HealthReport {
            is_disk_full: true,
            ..report(LEADER, "east", second)
        };

        for (is_disk_full, expected) in [(false, &[10, 70][..]), (true, &[])] {
            let times = transfer_times_of(leader_at, |second, follower| {
                *follower = HealthReport {
                    is_disk_full,
                    ..report(FOLLOWER, "west", second)
                };
            });
            assert_eq!(times, expected);
        }
    }

    #[test]
    fn failed_check_restarts_the_probation() {
        let times = transfer_times("west", |second, follower| {
            follower.is_disk_full = second == 8
        });

        assert_eq!(times, [20, 80]);
    }

    #[test]
    fn follower_that_is_unfit_never_takes_over() {
        let faults: [fn(u64, &mut HealthReport); 5] = [
            |_, follower| follower.wants_to_lead = false,
            |_, follower| follower.is_disk_hung = true,
            |_, follower| follower.placement.zone = Some("north".to_owned()),
            |_, follower| follower.unreachable = ["third:1".to_owned()].into(),
            |second, follower| *follower = report(FOLLOWER, "east", second / 2),
        ];

        for (index, fault) in faults.into_iter().enumerate() {
            assert_eq!(transfer_times("west", fault), [0; 0], "fault {index}");
        }
    }

    /// The nodes `a:1`, `b:1` and `c:1`, of which the first leads all of seven logs.
    struct Balancing {
        reports: Vec<HealthReport>,
        preferences: [LeaderPreference; 3],
        second: u64,
        transfer_count: usize,
    }

    impl Balancing {
        fn new(zones: [&str; 3], leader_zone: Option<&str>) -> Self {
            let names = ["a:1", "b:1", "c:1"].map(str::to_owned);
            let log = LogHealth {
                leader: Some(names[0].clone()),
                voters: names.clone().into(),
                term: 1,
                ..LogHealth::default()
            };
            let logs = ["system", "config", "job", "mq", "registry", "saga", "tx"];

            let reports = names
                .into_iter()
                .zip(zones)
                .map(|(name, zone)| HealthReport {
                    name,
                    placement: Placement {
                        balances_leaders: true,
                        ..Placement::from_settings(Some(zone), leader_zone).unwrap()
                    },
                    wants_to_lead: leader_zone.is_none_or(|leader_zone| leader_zone == zone),
                    logs: logs.map(|name| (name.to_owned(), log.clone())).into(),
                    ..HealthReport::default()
                });
            Self {
                reports: reports.collect(),
                preferences: Default::default(),
                second: 0,
                transfer_count: 0,
            }
        }

        /// Runs for five minutes, and returns the number of logs that each node then leads.
        fn run(&mut self) -> [usize; 3] {
            for _ in 0..300 {
                self.second += 1;
                (0..3).for_each(|index| self.step(index));
            }
            [0, 1, 2].map(|index| count_led_logs(&self.reports[0], &self.reports[index].name))
        }

        fn step(&mut self, index: usize) {
            let now = Duration::from_secs(self.second);
            let own = &self.reports[index];
            let others = self.reports.iter().filter(|report| report.name != own.name);
            let peers = others.map(|report| {
                let peer = PeerState {
                    report: Some(report.clone()),
                    reported_at: now,
                    ..PeerState::default()
                };
                (report.name.clone(), peer)
            });

            for (name, successor) in self.preferences[index].step(now, own, &peers.collect()) {
                self.transfer_count += 1;
                for report in &mut self.reports {
                    let log = report.logs.get_mut(&name).unwrap();
                    log.leader = Some(successor.to_string());
                    log.term += 1;
                }
            }
        }

        /// Sets the chosen term that `b:1` reports for all logs.
        fn report_chosen_term(&mut self, term: Option<u64>) {
            for log in self.reports[1].logs.values_mut() {
                log.chosen_term = term;
            }
        }
    }

    #[test]
    fn balancing_spreads_the_leaders_with_the_fewest_transfers() {
        for (leader_zone, expected, transfer_count) in
            [(None, [3, 2, 2], 4), (Some("east"), [4, 3, 0], 3)]
        {
            let mut cluster = Balancing::new(["east", "east", "west"], leader_zone);

            assert_eq!(cluster.run(), expected);
            assert_eq!(cluster.transfer_count, transfer_count);
            assert_eq!(cluster.reports[0].logs["system"].term, 1);
        }
    }

    #[test]
    fn balancing_skips_members_that_are_unfit_or_lack_the_setting() {
        let mut cluster = Balancing::new(["east"; 3], None);
        cluster.reports[1].wants_to_lead = false;
        cluster.reports[2].placement.balances_leaders = false;

        assert_eq!(cluster.run(), [7, 0, 0]);
    }

    #[test]
    fn balancing_leaves_the_choice_of_an_operator_alone_until_the_next_election() {
        let mut cluster = Balancing::new(["east"; 3], None);
        cluster.report_chosen_term(Some(1));
        assert_eq!(cluster.run(), [7, 0, 0]);

        // The previous leader restarts.
        cluster.report_chosen_term(None);
        assert_eq!(cluster.run(), [7, 0, 0]);

        let reports = cluster.reports.iter_mut();
        let logs = reports.flat_map(|report| report.logs.values_mut());
        logs.for_each(|log| log.term += 1);
        assert_eq!(cluster.run(), [3, 2, 2]);
    }
}

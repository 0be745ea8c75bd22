use Availability::{CutOff, Fenced, NoMajority, Serving};

use super::*;

const LOG: &str = "config";

/// Node `a` of a cluster of `a`, `b` and `c`, whose leader is `b`.
struct Scenario {
    now: Duration,
    assessment: Assessment,
    own: HealthReport,
    /// The reports of the nodes that respond.
    reachable: Vec<HealthReport>,
    peers: Peers,
}

fn healthy_report(name: &str) -> HealthReport {
    let members = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
    let log = LogHealth {
        cluster_id: Some("1".to_owned()),
        leader: Some("b".to_owned()),
        voters: members.clone(),
        members,
        is_membership_committed: true,
        last_index: 5,
        durable_index: 5,
        committed_index: 5,
        applied_index: 5,
        ..LogHealth::default()
    };

    HealthReport {
        name: name.to_owned(),
        logs: [(LOG.to_owned(), log)].into(),
        ..HealthReport::default()
    }
}

fn log_mut(report: &mut HealthReport) -> &mut LogHealth {
    report.logs.get_mut(LOG).unwrap()
}

impl Scenario {
    fn new() -> Self {
        let mut scenario = Self {
            now: Duration::ZERO,
            assessment: Assessment::new(Fences::default()),
            own: healthy_report("a"),
            reachable: vec![healthy_report("b"), healthy_report("c")],
            peers: Peers::new(),
        };
        assert_eq!(scenario.availability_after(60), Serving);
        scenario
    }

    fn report_after(&mut self, seconds: u32) -> HealthReport {
        let mut assessed = HealthReport::default();
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for report in &self.reachable {
                let peer = self.peers.entry(report.name.clone()).or_default();
                peer.report = Some(report.clone());
                peer.reported_at = self.now;
                peer.responded_at = Some(self.now);
            }

            assessed = self.own.clone();
            self.assessment.step(self.now, &mut assessed, &self.peers);
        }
        assessed
    }

    fn availability_after(&mut self, seconds: u32) -> Availability {
        self.report_after(seconds).logs[LOG].availability
    }

    fn is_electable(&mut self) -> bool {
        let report = self.report_after(1);
        self.assessment.is_electable(&report, LOG)
    }

    fn restart_alone(&mut self) {
        self.assessment = Assessment::new(self.assessment.fences.clone());
        self.now = Duration::ZERO;
        self.reachable.clear();
        self.peers.clear();
        log_mut(&mut self.own).leader = None;
    }
}

#[test]
fn a_node_that_cannot_reach_the_leader_is_cut_off_after_ten_seconds() {
    // With a one-way partition, the node still receives the leader's heartbeats.
    for leader in [None, Some("b".to_owned())] {
        let mut scenario = Scenario::new();
        scenario.reachable.clear();
        log_mut(&mut scenario.own).leader = leader;
        assert_eq!(scenario.availability_after(9), Serving);
        assert_eq!(scenario.availability_after(1), CutOff);

        scenario.own = healthy_report("a");
        scenario.reachable = vec![healthy_report("b")];
        assert_eq!(scenario.availability_after(1), Serving);
    }
}

#[test]
fn no_majority_exists_if_one_of_the_two_others_is_down() {
    let mut scenario = Scenario::new();
    scenario.reachable.clear();
    log_mut(&mut scenario.own).leader = None;
    scenario.peers.get_mut("b").unwrap().is_down = true;

    assert_eq!(scenario.availability_after(10), NoMajority);
}

#[test]
fn a_follower_that_stores_no_new_entries_is_stalled() {
    let mut scenario = Scenario::new();
    log_mut(&mut scenario.reachable[0]).committed_index = 1_000;
    for _ in 0..10 {
        log_mut(&mut scenario.own).applied_index += 1;
        log_mut(&mut scenario.own).durable_index += 1;
        assert_eq!(scenario.availability_after(5), Serving);
    }

    let report = scenario.report_after(15);
    assert!(report.logs[LOG].is_stalled);
    assert_eq!(report.logs[LOG].availability, CutOff);
}

#[test]
fn a_write_that_never_becomes_durable_is_a_hung_disk_unless_the_disk_is_full() {
    for is_full in [false, true] {
        let mut scenario = Scenario::new();
        scenario.own.is_disk_full = is_full;
        log_mut(&mut scenario.own).last_index += 1;

        assert!(!scenario.report_after(14).is_disk_hung);
        assert_eq!(scenario.report_after(1).is_disk_hung, !is_full);
        assert_eq!(scenario.is_electable(), is_full);
    }
}

#[test]
fn a_removed_node_stays_fenced_until_it_is_added_again() {
    let mut scenario = Scenario::new();
    log_mut(&mut scenario.own).leader = None;
    log_mut(&mut scenario.reachable[0]).members.remove("a");
    log_mut(&mut scenario.reachable[0]).is_membership_committed = false;
    assert!(scenario.is_electable());

    log_mut(&mut scenario.reachable[0]).is_membership_committed = true;
    assert_eq!(scenario.availability_after(1), Fenced);
    scenario.restart_alone();
    assert_eq!(scenario.availability_after(1), Fenced);
    assert!(!scenario.is_electable());

    scenario.own = healthy_report("a");
    assert_eq!(scenario.availability_after(1), Serving);
    assert!(scenario.is_electable());
}

#[test]
fn late_entries_do_not_end_the_fence_of_a_removed_node() {
    let mut scenario = Scenario::new();
    log_mut(&mut scenario.own).leader = None;
    log_mut(&mut scenario.reachable[0]).members.remove("a");
    assert_eq!(scenario.availability_after(1), Fenced);

    scenario.own = healthy_report("a");
    assert_eq!(scenario.availability_after(1), Fenced);

    scenario.reachable[0] = healthy_report("b");
    assert_eq!(scenario.availability_after(1), Serving);
}

#[test]
fn a_node_that_a_majority_cannot_connect_to_does_not_lead() {
    let mut scenario = Scenario::new();
    scenario.reachable[0].unreachable.insert("a".to_owned());
    assert!(scenario.is_electable());

    scenario.reachable[1].unreachable.insert("a".to_owned());
    assert!(!scenario.is_electable());

    scenario.reachable[1].unreachable.clear();
    assert!(scenario.is_electable());
}

#[test]
fn a_report_from_before_a_node_joined_does_not_fence_it() {
    let mut scenario = Scenario::new();
    log_mut(&mut scenario.own).members.remove("a");
    log_mut(&mut scenario.reachable[0]).members.remove("a");
    scenario.report_after(1);

    scenario.own = healthy_report("a");
    log_mut(&mut scenario.own).leader = None;
    scenario.reachable.clear();
    assert!(scenario.is_electable());
}

#[test]
fn node_is_fenced_when_a_peer_of_its_own_epoch_reports_a_newer_one() {
    let recovered = Epoch::default().next(1, 1);
    assert_eq!(Epoch::from_suffix(&recovered.to_suffix()), recovered);

    let mut scenario = Scenario::new();
    scenario.reachable[0].superseded_by = Some(recovered.clone());
    assert_eq!(scenario.availability_after(1), Fenced);
    scenario.restart_alone();
    assert!(!scenario.is_electable());

    scenario.own.epoch = recovered.next(2, 1);
    assert_eq!(scenario.availability_after(1), Serving);
}

#[test]
fn a_restored_copy_or_another_cluster_fences_no_node() {
    let mut scenario = Scenario::new();
    scenario.reachable[0].epoch = Epoch::from_suffix("restored").next(1, 1);
    scenario.reachable[1].epoch = Epoch::default().next(1, 1);
    log_mut(&mut scenario.reachable[1]).cluster_id = Some("2".to_owned());

    assert_eq!(scenario.availability_after(60), Serving);
}

#[test]
fn a_longer_log_with_other_voters_shows_that_the_members_are_outdated() {
    let outdated = healthy_report("a");
    let mut newer = healthy_report("d");
    log_mut(&mut newer).last_index += 2;
    assert!(!newer.has_newer_members_than(&outdated));

    log_mut(&mut newer).voters.insert("d".to_owned());
    assert!(newer.has_newer_members_than(&outdated));
    assert!(!outdated.has_newer_members_than(&newer));
}

#[test]
fn a_node_is_fenced_while_most_voters_reject_its_token() {
    let mut assessment = Assessment::new(Fences::default());

    for (rejected_by, expected) in [(&["b"][..], Serving), (&["b", "c"], Fenced), (&[], Serving)] {
        let mut own = HealthReport {
            token_rejected_by: rejected_by.iter().map(ToString::to_string).collect(),
            ..healthy_report("a")
        };

        assessment.step(Duration::ZERO, &mut own, &Peers::new());

        assert_eq!(own.logs[LOG].availability, expected, "{rejected_by:?}");
        let fence = own.describe_fence().unwrap_or_default();
        assert_eq!(
            fence.contains("b, c reject its cluster token"),
            expected == Fenced
        );
    }
}

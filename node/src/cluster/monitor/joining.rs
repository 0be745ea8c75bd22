//! The logs that a node has not joined yet. It performs no I/O.
//!
//! An empty node with `peers` lists itself as a member of each log, whether or not the cluster
//! knows it. Only entries show that it has joined.

use std::collections::BTreeSet;

use super::assessment::Peers;
use super::report::HealthReport;

/// Returns the logs that a starting node must join before it serves their clients.
/// `led_elsewhere` are the logs of which another member reports a leader.
pub(super) fn logs_to_join(
    own: &HealthReport,
    led_elsewhere: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_new = own.logs.values().all(|log| log.last_index == 0);

    // On a member, an empty log without a leader belongs to a role that is being turned on. The
    // role's other logs must be served meanwhile.
    let logs = own.logs.iter().filter(|(name, log)| {
        let is_only_voter = log.voters.len() == 1 && log.voters.contains(&own.name);
        log.last_index == 0 && !is_only_voter && (is_new || led_elsewhere.contains(*name))
    });
    logs.map(|(name, _)| name.clone()).collect()
}

/// Returns whether the entries of `log` list this node as a member.
pub(super) fn is_member(own: &HealthReport, log: &str) -> bool {
    let log = own.logs.get(log);
    log.is_some_and(|log| log.last_index > 0 && log.members.contains(&own.name))
}

/// Returns whether another member has responded, and does not run `log`.
pub(super) fn is_lacked_by_member(own: &HealthReport, peers: &Peers, log: &str) -> bool {
    own.other_members()
        .iter()
        .filter_map(|member| peers.get(member))
        .any(|peer| match &peer.report {
            Some(report) => !report.logs.contains_key(log),
            None => peer.responded_at.is_some(),
        })
}

/// Returns whether this node has applied the entries that the other members report as committed.
/// A member that has lost its disk is listed from the first entry on, long before it has the data.
pub(super) fn has_caught_up(own: &HealthReport, peers: &Peers, log: &str) -> bool {
    let Some(own_log) = own.logs.get(log) else {
        return false;
    };

    let members = own_log.members.iter();
    members
        .filter_map(|member| peers.get(member)?.report.as_ref()?.logs.get(log))
        .filter(|other| other.shares_history_with(own_log))
        .all(|other| other.committed_index <= own_log.applied_index)
}

#[cfg(test)]
mod tests {
    use super::super::assessment::PeerState;
    use super::super::report::LogHealth;
    use super::*;

    fn names(letters: &str) -> BTreeSet<String> {
        letters.chars().map(String::from).collect()
    }

    /// Returns the report of the node `a` with the logs `x` and `y`.
    fn report(voters: &str, last_indexes: [u64; 2]) -> HealthReport {
        let log = |last_index| LogHealth {
            voters: names(voters),
            members: names(voters),
            last_index,
            committed_index: last_index,
            applied_index: last_index,
            ..LogHealth::default()
        };
        HealthReport {
            name: "a".to_owned(),
            logs: names("xy").into_iter().zip(last_indexes.map(log)).collect(),
            ..HealthReport::default()
        }
    }

    #[test]
    fn a_node_waits_for_the_empty_logs_that_the_cluster_may_have() {
        for (case, voters, last_indexes, led_elsewhere, expected) in [
            ("a single node", "a", [0, 0], "", ""),
            ("a new node with peers", "abc", [0, 0], "", "xy"),
            ("a new node with --join", "", [0, 0], "", "xy"),
            ("a restarted member", "abc", [5, 5], "xy", ""),
            ("a member with a new role", "abc", [5, 0], "x", ""),
            ("an interrupted addition", "abc", [5, 0], "xy", "y"),
        ] {
            let logs = logs_to_join(&report(voters, last_indexes), &names(led_elsewhere));
            assert_eq!(logs, names(expected), "{case}");
        }
    }

    #[test]
    fn neither_the_settings_nor_entries_alone_make_a_member() {
        assert!(!is_member(&report("abc", [0, 0]), "x"));
        assert!(!is_member(&report("bc", [5, 0]), "x"));
        assert!(is_member(&report("abc", [5, 0]), "x"));
    }

    #[test]
    fn a_member_has_caught_up_when_it_has_applied_what_the_others_have_committed() {
        let peer = PeerState {
            report: Some(report("abc", [9, 0])),
            ..PeerState::default()
        };

        for (peer_name, last_index, expected) in [("b", 5, false), ("b", 9, true), ("z", 5, true)] {
            let peers = Peers::from([(peer_name.to_owned(), peer.clone())]);
            let own = report("abc", [last_index, 0]);
            assert_eq!(has_caught_up(&own, &peers, "x"), expected, "{peer_name}");
        }
    }
}

//! Group membership and quorum calculation.

use std::fmt;

use crate::peer::{PeerId, Priority};

/// Membership of a group. While `old_peers` is not empty, the group is in joint consensus, and a
/// quorum requires majorities of both `peers` and `old_peers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// Voting members.
    pub peers: Vec<PeerId>,
    /// Members that receive the log and do not vote.
    pub learners: Vec<PeerId>,
    /// Voters of the old configuration during joint consensus.
    pub old_peers: Vec<PeerId>,
    /// Learners of the old configuration during joint consensus.
    pub old_learners: Vec<PeerId>,
}

impl Configuration {
    /// Creates a configuration with the given voters and no learners.
    pub fn of(peers: Vec<PeerId>) -> Self {
        Self {
            peers,
            ..Self::default()
        }
    }

    /// Returns whether the configuration has no voters.
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Returns whether the group is in joint consensus.
    pub fn is_joint(&self) -> bool {
        !self.old_peers.is_empty()
    }

    /// Returns whether `peer` is a voter in the new or the old configuration.
    pub fn votes(&self, peer: &PeerId) -> bool {
        self.peers.contains(peer) || self.old_peers.contains(peer)
    }

    /// Returns whether `peer` is a voter or learner in the new or the old configuration.
    pub fn contains(&self, peer: &PeerId) -> bool {
        self.votes(peer) || self.learners.contains(peer) || self.old_learners.contains(peer)
    }

    /// Returns all members without duplicates, voters first.
    pub fn members(&self) -> Vec<PeerId> {
        let mut members: Vec<PeerId> = Vec::with_capacity(self.peers.len() + self.learners.len());
        for peer in [
            &self.peers,
            &self.old_peers,
            &self.learners,
            &self.old_learners,
        ]
        .into_iter()
        .flatten()
        {
            if !members.contains(peer) {
                members.push(peer.clone());
            }
        }
        members
    }

    /// Returns whether the voters for which `is_included` is true form a majority. In joint
    /// consensus, they must do so in both configurations.
    pub fn is_majority(&self, mut is_included: impl FnMut(&PeerId) -> bool) -> bool {
        let mut is_majority_of = |peers: &[PeerId]| {
            peers.iter().filter(|peer| is_included(peer)).count() > peers.len() / 2
        };
        !self.peers.is_empty()
            && is_majority_of(&self.peers)
            && (self.old_peers.is_empty() || is_majority_of(&self.old_peers))
    }

    /// Returns the highest value that a majority of voters has reached, given each voter's value.
    pub fn majority_value<T: Ord + Copy>(&self, mut value: impl FnMut(&PeerId) -> T) -> Option<T> {
        let mut majority_value_of = |peers: &[PeerId]| {
            let mut values: Vec<T> = peers.iter().map(&mut value).collect();
            // In ascending order, the lower median is the highest value that a majority has
            // reached.
            values.sort_unstable();
            values.get((values.len().max(1) - 1) / 2).copied()
        };
        let new = majority_value_of(&self.peers)?;
        Some(majority_value_of(&self.old_peers).map_or(new, |old| new.min(old)))
    }

    /// Returns the new configuration alone, without the old voters and learners.
    pub fn stable(&self) -> Self {
        Self {
            peers: self.peers.clone(),
            learners: self.learners.clone(),
            ..Self::default()
        }
    }

    /// Returns the joint configuration for the transition from `old` to `self`.
    pub fn joint_with(&self, old: &Self) -> Self {
        Self {
            old_peers: old.peers.clone(),
            old_learners: old.learners.clone(),
            ..self.stable()
        }
    }

    /// Returns the ID of `peer` as stored in this configuration, which includes its priority.
    pub fn named(&self, peer: &PeerId) -> Option<&PeerId> {
        [&self.peers, &self.old_peers, &self.learners]
            .into_iter()
            .flatten()
            .find(|member| *member == peer)
    }

    /// Returns the highest election priority among the voters, or 0 if none has one.
    pub fn priority_max(&self) -> u32 {
        let level = |peer: &PeerId| {
            if let Priority::Level(level) = peer.priority() {
                level
            } else {
                0
            }
        };
        self.peers.iter().map(level).max().unwrap_or(0)
    }
}

/// Formats the members in JRaft's syntax, such as `a:1,b:2,c:3/learner`. In joint consensus, the
/// old voters follow after `|`.
impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut write_members = |peers: &[PeerId], learners: &[PeerId]| {
            let mut separator = "";
            for peer in peers {
                write!(f, "{separator}{peer}")?;
                separator = ",";
            }
            for learner in learners {
                write!(f, "{separator}{learner}/learner")?;
                separator = ",";
            }
            Ok(())
        };

        write_members(&self.peers, &self.learners)?;

        if self.is_joint() {
            write!(f, "|")?;
            let mut separator = "";
            for peer in &self.old_peers {
                write!(f, "{separator}{peer}")?;
                separator = ",";
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers_with_ports(ports: &[u16]) -> Vec<PeerId> {
        ports.iter().map(|port| PeerId::new("h", *port)).collect()
    }

    #[test]
    fn joint_consensus_needs_a_majority_of_both_configurations() {
        let joint = Configuration {
            old_peers: peers_with_ports(&[1, 2, 3]),
            ..Configuration::of(peers_with_ports(&[3, 4, 5, 6]))
        };
        let majority = |ports: &[u16]| joint.is_majority(|peer| ports.contains(&peer.port()));
        assert!(majority(&[1, 3, 4, 5]));
        assert!(!majority(&[1, 2, 4, 5]));
        assert!(!majority(&[3, 4, 5]));
        assert!(!Configuration::default().is_majority(|_| true));
    }

    #[test]
    fn majority_value_is_the_highest_value_reached_by_a_majority() {
        let majority_port =
            |ports: &[u16]| Configuration::of(peers_with_ports(ports)).majority_value(PeerId::port);
        assert_eq!(majority_port(&[]), None);
        assert_eq!(majority_port(&[7]), Some(7));
        assert_eq!(majority_port(&[1, 9]), Some(1));
        assert_eq!(majority_port(&[1, 5, 9]), Some(5));
        assert_eq!(majority_port(&[1, 5, 8, 9]), Some(5));
        let joint = Configuration {
            old_peers: peers_with_ports(&[1, 2, 3]),
            ..Configuration::of(peers_with_ports(&[7, 8, 9]))
        };
        assert_eq!(joint.majority_value(PeerId::port), Some(2));
    }
}

//! A requested change of the members, and the Raft operations that it needs in a group.

use std::collections::BTreeSet;

use diwan_storage_raft::PeerId;
use diwan_wire_admin::cluster::MembershipQuery;

use crate::logs::raft_operation::Operation;

/// Error from parsing a request to change the membership.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseChangeError {
    #[error("{operation} needs ?{key}=IP:PORT")]
    MissingPeer {
        operation: String,
        key: &'static str,
    },
    #[error(transparent)]
    InvalidPeer(diwan_storage_raft::PeerParseError),
    #[error(
        "a node cannot replace itself; remove it, restart it with an empty data \
         directory and --join, then add it again"
    )]
    ReplacesItself,
    #[error(
        "unknown operation {0}; expected add, add-standby, remove, replace, recover, switchover or takeover"
    )]
    UnknownOperation(String),
}

/// A change to the members of all groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    Add(PeerId),
    AddStandby(PeerId),
    Remove(PeerId),
    Replace(PeerId, PeerId),
    ReplaceStandby(PeerId, PeerId),
}

impl MembershipChange {
    pub(crate) fn parse(name: &str, query: &MembershipQuery) -> Result<Self, ParseChangeError> {
        let peer = |key: &'static str| {
            let text = if key == "with" {
                &query.with
            } else {
                &query.peer
            };
            let text = text.as_ref().ok_or_else(|| ParseChangeError::MissingPeer {
                operation: name.to_owned(),
                key,
            })?;
            let peer: Result<PeerId, _> = text.parse();
            peer.map_err(ParseChangeError::InvalidPeer)
        };

        match name {
            "add" => Ok(Self::Add(peer("peer")?)),
            "add-standby" => Ok(Self::AddStandby(peer("peer")?)),
            "remove" => Ok(Self::Remove(peer("peer")?)),
            "replace" if peer("peer")? == peer("with")? => Err(ParseChangeError::ReplacesItself),
            "replace" => Ok(Self::Replace(peer("peer")?, peer("with")?)),
            other => Err(ParseChangeError::UnknownOperation(other.to_owned())),
        }
    }

    /// Recognises the replacement of a standby from the members of all groups. A group that lists
    /// neither node cannot tell it from the replacement of a voter.
    pub(super) fn for_cluster(&self, voters: &BTreeSet<&String>, standbys: &[PeerId]) -> Self {
        match self {
            Self::Replace(old, new)
                if !voters.contains(&old.to_string())
                    && (standbys.contains(old) || standbys.contains(new)) =>
            {
                Self::ReplaceStandby(old.clone(), new.clone())
            }
            _ => self.clone(),
        }
    }

    /// Returns the node that is removed and the node that is added.
    pub(super) fn removed_and_added(&self) -> (Option<&PeerId>, Option<&PeerId>) {
        match self {
            Self::Add(new) | Self::AddStandby(new) => (None, Some(new)),
            Self::Remove(old) => (Some(old), None),
            Self::Replace(old, new) | Self::ReplaceStandby(old, new) => (Some(old), Some(new)),
        }
    }

    /// Returns the operation for a group with these voters, or `None` if it needs none.
    pub(super) fn operation_for(&self, voters: &[String]) -> Option<Operation> {
        let is_voter = |peer: &PeerId| voters.contains(&peer.to_string());
        match self {
            Self::Add(peer) => (!is_voter(peer)).then(|| Operation::AddPeer(peer.clone())),
            Self::AddStandby(_) | Self::ReplaceStandby(..) => None,
            Self::Remove(peer) => is_voter(peer).then(|| Operation::RemovePeer(peer.clone())),
            Self::Replace(old, new) => (is_voter(old) || !is_voter(new)).then(|| {
                let others = voters
                    .iter()
                    .filter_map(|voter| voter.parse().ok())
                    .filter(|voter| voter != old && voter != new);
                Operation::ChangePeers(others.chain([new.clone()]).collect())
            }),
        }
    }

    /// Returns the operations for a group's standbys, or `None` if the change concerns its voters.
    pub(super) fn standby_operations(
        &self,
        voters: &[String],
        standbys: &[String],
    ) -> Option<Vec<Operation>> {
        let is_standby = |peer: &PeerId| standbys.contains(&peer.to_string());
        let concerns_standbys = match self {
            Self::Add(_) => false,
            Self::AddStandby(_) | Self::ReplaceStandby(..) => true,
            Self::Remove(old) => is_standby(old),
            // The second condition recognises a repetition.
            Self::Replace(old, new) => {
                is_standby(old) || is_standby(new) && !voters.contains(&old.to_string())
            }
        };

        let (removed, added) = self.removed_and_added();
        let addition = added
            .filter(|new| !is_standby(new))
            .map(|new| Operation::AddLearners(vec![new.clone()]));
        let removal = removed
            .filter(|old| is_standby(old))
            .map(|old| Operation::RemoveLearners(vec![old.clone()]));
        concerns_standbys.then(|| addition.into_iter().chain(removal).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applied_membership_change_needs_no_operation() {
        let peer = |text: &str| text.parse::<PeerId>().unwrap();
        let voters = ["a:1".to_owned(), "b:1".to_owned()];
        let add = MembershipChange::Add(peer("b:1"));
        let remove = MembershipChange::Remove(peer("c:1"));
        assert_eq!(add.operation_for(&voters), None);
        assert_eq!(remove.operation_for(&voters), None);

        let replace = MembershipChange::Replace(peer("b:1"), peer("c:1"));
        let both = vec![peer("a:1"), peer("c:1")];
        assert_eq!(
            replace.operation_for(&voters),
            Some(Operation::ChangePeers(both))
        );

        let replaced = ["a:1".to_owned(), "c:1".to_owned()];
        assert_eq!(replace.operation_for(&replaced), None);
    }

    #[test]
    fn change_of_a_standby_leaves_the_voters_alone() {
        let peer = |text: &str| text.parse::<PeerId>().unwrap();
        let voters = ["a:1".to_owned()];
        let standbys = ["x:1".to_owned()];
        let replace = |old, new| MembershipChange::Replace(peer(old), peer(new));

        let add = |new| Operation::AddLearners(vec![peer(new)]);
        let remove = |old| Operation::RemoveLearners(vec![peer(old)]);

        for (change, expected) in [
            (
                MembershipChange::AddStandby(peer("y:1")),
                Some(vec![add("y:1")]),
            ),
            (MembershipChange::AddStandby(peer("x:1")), Some(vec![])),
            (
                MembershipChange::Remove(peer("x:1")),
                Some(vec![remove("x:1")]),
            ),
            (replace("x:1", "y:1"), Some(vec![add("y:1"), remove("x:1")])),
            (replace("w:1", "x:1"), Some(vec![])),
            (replace("a:1", "x:1"), None),
            (MembershipChange::Add(peer("x:1")), None),
            (MembershipChange::Remove(peer("a:1")), None),
        ] {
            let operations = change.standby_operations(&voters, &standbys);
            assert_eq!(operations, expected, "{change:?}");
        }
    }
}

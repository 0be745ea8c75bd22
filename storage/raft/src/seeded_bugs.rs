//! Known bugs of Raft implementations, which tests enable one at a time to prove that the simulator
//! detects them. Requires the Cargo feature `seeded-bugs`, which release builds never enable.

/// A known Raft bug that can be reintroduced for testing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Bug {
    /// sofastack/sofa-jraft#1245: a candidate requests votes before its own vote is durable.
    VoteRequestBeforePersist,
    /// sofastack/sofa-jraft#1243: a vote counts although writing it failed. Here, the response is
    /// sent before the vote is durable.
    VoteAnswerBeforePersist,
    /// sofastack/sofa-jraft with `syncMeta=false`, and NATS: the term and vote, or entries, are
    /// acknowledged before they are synced.
    AcknowledgeUnsynced,
    /// sofastack/sofa-jraft#1049: a leader serves reads before it has committed an entry of its own
    /// term.
    ReadBeforeTermCommit,
    /// A leader serves reads without confirming its leadership with a majority, and it never steps
    /// down for lack of one.
    ReadWithoutQuorum,
    /// Figure 8 of the Raft paper: an entry of an earlier term is committed by counting replicas.
    CommitOlderTerm,
    /// databendlabs/openraft#1802: the quorum's match index is taken from an unsorted list.
    CommitWithoutQuorum,
    /// databendlabs/openraft#1808: after a snapshot replaces the log, a configuration from the old
    /// log stays in effect.
    StaleAfterSnapshot,
    /// Membership changes skip joint consensus.
    SkipJoint,
    /// databendlabs/openraft#2080: a leader without a majority never steps down.
    NoStepDown,
    /// A follower adopts the leader's commit index beyond the prefix that matches the leader's log.
    CommitBeyondMatch,
    /// A former Diwan bug, found by the simulator. A leader that is being removed steps down and
    /// cannot campaign, because its log contains the removal. The other members lack that entry and
    /// still need its vote.
    LeaverMayNotStand,
    /// A bug in JRaft and formerly in Diwan, found by the simulator. A voter denies a pre-vote to a
    /// candidate outside its configuration, although the candidate has a newer log and
    /// configuration.
    StrangersGetNoPreVote,
    /// etcd-io/etcd#14370: a leader counts its own entries towards the quorum before they are
    /// durable.
    CountOwnUnsynced,
    /// Diwan 4bc2629: members that lost their disks bootstrap a new cluster, and an intact member follows it.
    NoClusterId,
    /// Diwan 4bc2629: a member that lost its disk forgets at a restart that it has not caught up.
    CatchUpNotPersisted,
}

impl Bug {
    /// All seeded bugs.
    pub const ALL: [Self; 16] = [
        Self::VoteRequestBeforePersist,
        Self::VoteAnswerBeforePersist,
        Self::AcknowledgeUnsynced,
        Self::ReadBeforeTermCommit,
        Self::ReadWithoutQuorum,
        Self::CommitOlderTerm,
        Self::CommitWithoutQuorum,
        Self::StaleAfterSnapshot,
        Self::SkipJoint,
        Self::NoStepDown,
        Self::CommitBeyondMatch,
        Self::LeaverMayNotStand,
        Self::StrangersGetNoPreVote,
        Self::CountOwnUnsynced,
        Self::NoClusterId,
        Self::CatchUpNotPersisted,
    ];
}

/// Set of enabled seeded bugs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs(u32);

impl Bugs {
    /// Returns a set with `bug` and any other bug that is needed to expose it.
    pub fn of(bug: Bug) -> Self {
        let required_bug = if bug == Bug::ReadWithoutQuorum {
            Bug::NoStepDown
        } else {
            bug
        };
        Self(1 << bug as u8 | 1 << required_bug as u8)
    }

    /// Returns whether `bug` is enabled.
    pub fn contains(self, bug: Bug) -> bool {
        self.0 & (1 << bug as u8) != 0
    }
}

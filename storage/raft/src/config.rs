//! Settings of a group member. Options that JRaft also has use JRaft's defaults
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/option/{NodeOptions,RaftOptions}.java).

use std::time::Duration;

use crate::configuration::Configuration;
use crate::identity::ClusterId;
use crate::peer::PeerId;

/// Settings of one member of a Raft group.
#[derive(Clone, Debug)]
pub struct Config {
    /// ID of this member, including its election priority.
    pub id: PeerId,
    /// Initial membership. Used only while neither the log nor a snapshot contains a configuration.
    pub initial: Configuration,
    /// Election timeout. A follower campaigns after one to two timeouts without a leader. A leader
    /// steps down after one timeout without responses from a majority. After repeated failed
    /// elections, both wait up to eight timeouts longer, until a leader commits an entry.
    pub election_timeout: Duration,
    /// Election timeout for the first pre-vote after startup, which is sent after one to two of
    /// these. On a node with many groups, it must be long enough for all of them to send their
    /// pre-votes.
    pub start_timeout: Duration,
    /// Interval between the heartbeats of an idle leader.
    pub heartbeat_interval: Duration,
    /// Maximum delay before a new commit index is sent to followers without entries. In a busy
    /// group, a delay saves most of these messages. Zero by default. Follower reads are not
    /// delayed.
    pub commit_delay: Duration,
    /// Idle time after which a leader quiesces the group, provided that the nodes of all members
    /// respond to pings.
    pub quiesce_after: Duration,
    /// Timeout of an append request. After it, the leader probes the follower.
    pub append_timeout: Duration,
    /// Maximum time for a follower to fetch and load a snapshot.
    pub install_timeout: Duration,
    /// Maximum number of append requests in flight to one follower.
    pub inflight_messages_max: usize,
    /// Maximum total size of the entries in flight to one follower.
    pub inflight_bytes_max: usize,
    /// Maximum number of entries per append request.
    pub message_entries_max: usize,
    /// Maximum size of the entries in one append request. A single larger entry is sent alone.
    pub message_bytes_max: usize,
    /// Maximum total size of uncommitted proposals. Further proposals are rejected as busy.
    pub uncommitted_bytes_max: usize,
    /// Maximum size of one command. The write-ahead log must accept an entry of this size in one
    /// write.
    pub entry_bytes_max: usize,
    /// Maximum total size of cached entries that are already durable and applied. Entries that no
    /// follower lacks take at most 256 KiB of it.
    pub cache_bytes_max: usize,
    /// Maximum total size of the committed entries returned in one `Ready`.
    pub apply_bytes_max: usize,
    /// Maximum number of reads waiting for their read index. Further reads are rejected as busy.
    pub reads_max: usize,
    /// Maximum lag, in entries, at which a joining member becomes a voter.
    pub catch_up_margin: u64,
    /// Whether the leader serves reads from its lease. All members must be Diwan nodes, because
    /// JRaft voters do not respect leases.
    pub lease_reads: bool,
    /// Whether a blank member, one that has never been in a term, denies its vote to candidates
    /// that have a log.
    ///
    /// Such a member may have lost its disk, and its vote could elect a leader that lacks entries
    /// it had acknowledged. The cost is that a member that starts late cannot vote until a leader
    /// has contacted it. After that, it denies its vote to candidates that lack entries the leader
    /// reported as committed, even before it has those entries itself.
    pub blank_abstains: bool,
    /// Whether a member with an empty log campaigns only if all voters grant its pre-vote. This
    /// guards against a voter that already has a log for this group.
    pub begins_with_all: bool,
    /// The ID that this member gives the group if it becomes the leader of a log without one. It must
    /// be new for each start. With `None`, the member neither sends nor checks IDs.
    pub new_cluster_id: Option<ClusterId>,
    /// Maximum difference between the clock rates of two members, in parts per thousand.
    pub clock_drift_permille: u32,
    /// Minimum amount by which the target election priority decreases when no leader is elected.
    pub priority_decay: u32,
    /// Seed for election timer jitter and request tokens. It must differ between members and
    /// between restarts.
    pub seed: u64,
    /// Seeded bugs to enable.
    #[cfg(feature = "seeded-bugs")]
    pub bugs: crate::seeded_bugs::Bugs,
}

impl Config {
    /// Returns JRaft's default settings for member `id` with the initial membership `initial`.
    pub fn new(id: PeerId, initial: Configuration) -> Self {
        Self {
            id,
            initial,
            election_timeout: Duration::from_millis(1000),
            start_timeout: Duration::from_millis(250),
            heartbeat_interval: Duration::from_millis(100),
            commit_delay: Duration::ZERO,
            quiesce_after: Duration::from_secs(1),
            append_timeout: Duration::from_secs(5),
            install_timeout: Duration::from_secs(300),
            inflight_messages_max: 256,
            inflight_bytes_max: 16 << 20,
            message_entries_max: 1024,
            message_bytes_max: 512 << 10,
            uncommitted_bytes_max: 64 << 20,
            entry_bytes_max: 8 << 20,
            cache_bytes_max: 8 << 20,
            apply_bytes_max: 1 << 20,
            reads_max: 100_000,
            catch_up_margin: 1000,
            lease_reads: false,
            blank_abstains: false,
            begins_with_all: false,
            new_cluster_id: None,
            clock_drift_permille: 10,
            priority_decay: 10,
            seed: 0,
            #[cfg(feature = "seeded-bugs")]
            bugs: crate::seeded_bugs::Bugs::default(),
        }
    }

    /// Sets the election timeout. Also sets the start timeout to a quarter of it and the heartbeat
    /// interval to a tenth, but at least 10 ms.
    pub fn with_election_timeout(mut self, timeout: Duration) -> Self {
        self.election_timeout = timeout;
        self.start_timeout = timeout / 4;
        self.heartbeat_interval = (timeout / 10).max(Duration::from_millis(10));
        self
    }

    /// Returns the lease duration. If a majority acknowledged a request, no other leader can be
    /// elected within this time after it was sent.
    pub(crate) fn lease_duration(&self) -> Duration {
        let permille = 1000_u32
            .saturating_sub(2 * self.clock_drift_permille)
            .min(900);
        self.election_timeout * permille / 1000
    }
}

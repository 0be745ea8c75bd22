//! Embedded Raft, compatible with SOFAJRaft. Requires the feature `raft`.
//!
//! Implement [`log::StateMachine`], describe its group with [`GroupOptions`] and call [`start`].
//! `examples/kv` is a complete program.

pub use diwan_storage_runtime::{
    AppHandler, AttachmentChecksum, CliClient, CliError, ClusterToken, Damage, DamageKind,
    DamageList, DirectoryError, DiskMetrics, EntryReader, GroupMetrics, GroupOptions,
    HistogramState, IntegrityMetrics, JraftAddress, JraftAddressError, Node, NodeClock, NodeHandle,
    NodeMetrics, NodeOptions, NodeTls, ProposeError, ScrubOptions, ServiceError, ServiceHandler,
    ServiceReply, StartError, TlsError, TokenError, random, start,
};

#[doc(hidden)]
pub use diwan_storage_runtime::{
    CopyError, LogClock, LogCopy, LogReader, NAME_CLASS, NewSnapshot, OF_FILE_SYSTEM, Stopped,
    StoppedLog, attachment_directory, is_half_copied, node_of, relocate_entries, rename,
};

/// Bolt frames, for serving an application's own requests on the node's port.
pub mod bolt {
    pub use diwan_wire_bolt::{
        Command, DecodeError, Decoded, FRAME_BYTES_MAX_DEFAULT, Frame, FrameTooLarge, FrameWriter,
        Head, HeaderError, HeaderMap, Kind, RefusedFrame, Status, Version, decode, write_entry,
    };

    #[doc(hidden)]
    pub mod fuzz {
        pub use diwan_wire_bolt::fuzz::fuzz_frames;
    }
}

/// Logs stored in etcd or PostgreSQL instead of a Raft group.
pub mod external {
    pub use diwan_storage_external_runtime::{
        Address, AddressError, Client, Counts, EtcdAddress, Failure, Host, LogOptions, LogStatus,
        Logs, Options, PostgresAddress, SslCheck, TlsFiles, User,
    };

    #[doc(hidden)]
    pub use diwan_storage_external_runtime::{
        Copied, CopyError, copy, copy_to_engine, copy_to_node,
    };
}

/// The state machine interface.
pub mod log {
    pub use diwan_storage_log::{
        Command, Committed, Event, LogTime, Once, ProposalError, ReadError, RequiredObject,
        Sequences, SessionId, SnapshotWriter, StateMachine, Table, WallClock, WallTime, file_head,
        next_file, write_file,
    };

    #[doc(hidden)]
    pub mod provider {
        pub use diwan_storage_log::provider::{
            Applier, ApplyError, ClockGuard, ClockLimits, ClockReading, ClockState, Clocks, Entry,
            Envelope, EnvelopeError, EnvelopeWriter, ExternalLog, Kind, LeaderClock, Lent,
            Proposed, Read, Stamp, Versions, WallTimeline,
        };

        #[allow(deprecated)]
        pub use diwan_storage_log::provider::{Guest, Scribe};
    }
}

/// Peers, configurations and the pure Raft state machine.
pub mod protocol {
    pub use diwan_storage_raft::{
        AppendRequest, AppendResponse, Body, ChangeError, ClusterId, Config, Configuration,
        Counters, Entry, ErrorCode, Event, Fetch, HardState, Identity, InstallRequest, LogId,
        LogState, Outgoing, Payload, PeerId, PeerParseError, PeerStatus, Priority, ProposeError,
        Purpose, Raft, ReadBack, ReadError, ReadReady, Ready, Role, SnapshotMeta, Start, Status,
        StepError, Time, Token, VOTE_TIMEOUTS_MAX, VoteRequest, Write,
    };

    #[doc(hidden)]
    pub mod fuzz {
        pub use diwan_storage_raft::fuzz::{fuzz_member, seeds};
    }
}

#[doc(hidden)]
pub mod clock {
    pub use diwan_storage_runtime::clock::{NodeClock, now, wall};
}

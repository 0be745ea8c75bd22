//! Embedded Raft, compatible with SOFAJRaft. Requires the feature `raft`.
//!
//! Implement [`log::StateMachine`], describe its group with [`GroupOptions`] and call [`start`].
//! `examples/kv` is a complete program.
//!
//! ```
//! use std::io;
//!
//! use bytes::Bytes;
//! use diwan::raft::log::{Command, SnapshotWriter, StateMachine};
//! use diwan::raft::protocol::{Configuration, PeerId};
//! use diwan::raft::{GroupOptions, NodeOptions};
//!
//! /// Appends each command to a buffer, and responds with its content.
//! struct Buffer(Vec<u8>);
//!
//! impl StateMachine for Buffer {
//!     fn apply(&mut self, command: Command<'_>) -> Bytes {
//!         self.0.extend_from_slice(command.data);
//!         self.0.clone().into()
//!     }
//!
//!     fn snapshot(&mut self) -> SnapshotWriter {
//!         let frozen = self.0.clone();
//!         Box::new(move |out| out.write_all(&frozen))
//!     }
//!
//!     fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
//!         self.0.clear();
//!         snapshot.read_to_end(&mut self.0).map(drop)
//!     }
//! }
//!
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path().to_owned();
//! # let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
//! let id: PeerId = address.parse()?;
//! let members = Configuration::of(vec![id.clone()]);
//! let group = GroupOptions::new("buffer", members, || Box::new(Buffer(Vec::new())));
//! let node = diwan::raft::start(NodeOptions::new(id, data), vec![group])?;
//!
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! let committed = node.propose("buffer", "hello".into()).await?;
//! assert_eq!(committed.answer, "hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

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
        Head, HeaderError, HeaderMap, Kind, OversizedFrame, Status, Version, decode, write_entry,
    };

    // Former names.
    #[doc(hidden)]
    pub use diwan_wire_bolt::OversizedFrame as RefusedFrame;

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

//! Raft for one group, as a pure state machine: messages, proposals, time and completed writes go in; a [`Ready`] with
//! messages to send, writes to make and committed entries to apply comes out of [`Raft::ready`]. There is no clock, no
//! random source, no thread, socket or file in it; the runtime performs what it asks for, and so does the simulator.
//! The protocol is JRaft's: what [`Body`] says has the meaning of JRaft's messages, so that a member may stand in a group
//! with JRaft's own.
//!
//! # Why it is so
//! - A response is understood by the request it answers (its token), because JRaft's responses say too little on their own: the core
//!   keeps what is on its way to each follower, and a later success speaks for earlier requests.
//! - A member that starts asks for a leader after a quarter of the election timeout; pre-votes make that harmless.

#![warn(missing_docs)]

mod change;
mod config;
mod configuration;
mod durable;
mod election;
mod entry;
mod follower;
#[doc(hidden)]
pub mod fuzz;
mod identity;
mod leader;
mod log;
mod message;
#[cfg(feature = "seeded-bugs")]
pub mod seeded_bugs;
/// The released name of [`seeded_bugs`].
#[cfg(feature = "seeded-bugs")]
#[deprecated = "renamed to `seeded_bugs`"]
pub mod museum {
    pub use crate::seeded_bugs::*;
}
mod peer;
mod progress;
mod quiesce;
mod raft;
mod read;
mod ready;
mod recovery;
mod status;
mod time;

pub use config::Config;
pub use configuration::Configuration;
pub use entry::{Entry, LogId, Payload};
pub use identity::{ClusterId, Identity};
pub use log::LogState;
pub use message::{
    AppendRequest, AppendResponse, Body, ErrorCode, InstallRequest, Outgoing, SnapshotMeta, Token,
    VoteRequest,
};
pub use peer::{PeerId, PeerParseError, Priority};
pub use raft::{Raft, Role, Start};
pub use ready::{
    ChangeError, Event, Fetch, HardState, ProposeError, Purpose, ReadBack, ReadError, ReadReady,
    Ready, StepError, Write,
};
pub use status::{Counters, PeerStatus, Status};
pub use time::Time;

/// Checks an invariant of Raft. On in every build without `seeded-bugs`, where the simulator itself must find the damage.
macro_rules! invariant {
    ($condition:expr, $($message:tt)+) => {
        if !cfg!(feature = "seeded-bugs") {
            assert!($condition, $($message)+);
        }
    };
}
pub(crate) use invariant;

/// Whether an old bug is to be present: never without the feature `seeded-bugs`.
macro_rules! bug {
    ($raft:expr, $name:ident) => {{
        #[cfg(feature = "seeded-bugs")]
        {
            $raft.config.bugs.contains(crate::seeded_bugs::Bug::$name)
        }
        #[cfg(not(feature = "seeded-bugs"))]
        {
            let _ = &$raft;
            false
        }
    }};
}
pub(crate) use bug;

//! Counters for monitoring a transaction client.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use diwan_wire_seata::BranchStatus;

/// Generates the counter enum, the public struct and the Prometheus output from one list.
macro_rules! counters {
    ($($count:ident $name:ident $what:literal)*) => {
        #[derive(Clone, Copy)]
        pub(crate) enum Count {
            $($count,)*
        }

        /// A client's counters since it was started. `Display` renders them in Prometheus text
        /// format.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Counters {
            $(#[doc = $what] pub $name: u64,)*
        }

        impl Tally {
            pub(crate) fn read(&self) -> Counters {
                Counters { $($name: self.0[Count::$count as usize].load(Ordering::Relaxed),)* }
            }
        }

        impl fmt::Display for Counters {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let mut text = diwan_core_metrics::Text::default();
                $(
                    let name = concat!("diwan_tx_client_", stringify!($name), "_total");
                    text.one(name, "counter", $what, self.$name);
                )*
                f.write_str(&text.0)
            }
        }

        const COUNTERS: usize = [$(Count::$count,)*].len();
    };
}

counters! {
    Begun begun "Number of global transactions begun."
    Ended ended "Number of commit or rollback requests that returned a transaction status."
    EndFailed end_failed "Number of commit or rollback attempts that were rejected or got no response."
    Registered branches_registered "Number of branches registered."
    NotRegistered branches_not_registered "Number of branch registrations that failed or whose outcome is unknown."
    Committed branches_committed "Number of branches committed."
    RolledBack branches_rolled_back "Number of branches rolled back."
    InVain branches_in_vain "Number of branch commit or rollback requests that failed, were duplicates or exceeded the limit."
    Connected connections "Number of connections that a coordinator accepted."
    NotConnected connections_failed "Number of connections that were lost or could not be established."
    Unexpected messages_unexpected "Number of unexpected messages and late responses from coordinators."
}

#[derive(Debug, Default)]
pub(crate) struct Tally([AtomicU64; COUNTERS]);

impl Tally {
    pub(crate) fn increment(&self, count: Count) {
        self.0[count as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Increments `done` if `result` is `Ok`, and `failed` otherwise.
    pub(crate) fn add_result<T, E>(&self, result: &Result<T, E>, done: Count, failed: Count) {
        self.increment(if result.is_ok() { done } else { failed });
    }

    /// Counts the result of a branch commit or rollback.
    pub(crate) fn add_branch(&self, status: BranchStatus) {
        self.increment(match status {
            BranchStatus::PhaseTwoCommitted => Count::Committed,
            BranchStatus::PhaseTwoRollbacked => Count::RolledBack,
            _ => Count::InVain,
        });
    }
}

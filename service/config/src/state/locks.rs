//! The leased locks of Nacos' `LockService`.
//!
//! A lease runs in log time, which stands still while the cluster has no leader. A failover can
//! therefore only prolong it.

use std::collections::BTreeMap;

use diwan_storage_service_host::Context;
use serde::{Deserialize, Serialize};

use super::{Configs, Rejection};

const LOCKS_MAX: usize = 100_000;
/// Number of log entries between two removals of the expired locks, if locks are in use.
const SWEEP_INTERVAL: u64 = 1_024;
/// Log time can run 1 % fast, and a lease must not end before its holder expects that.
const LOG_MICROSECONDS_PER_MS: u64 = 1_011;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The random ID of the session that has acquired the lock.
    pub session: u64,
    /// The user, address and application of the client, which stay the same after a reconnect.
    pub client: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockChange {
    Acquire {
        holder: LockHolder,
        lease_ms: u64,
    },
    /// Releases the lock if this session has acquired it.
    Release {
        session: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    holder: LockHolder,
    /// The end of the lease in log time, in microseconds.
    expires_us: u64,
}

/// The locks by name. Some of them may have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Locks(BTreeMap<String, Lock>);

impl Locks {
    pub(super) fn apply(
        &mut self,
        context: Context,
        name: String,
        change: LockChange,
    ) -> Result<(), Rejection> {
        let now_us = context.now.0;
        let stored = self.0.get(&name);
        match change {
            LockChange::Acquire { holder, lease_ms } => {
                if stored.is_some_and(|lock| lock.expires_us > now_us) {
                    return Err(Rejection::LockedByOther);
                }
                if self.0.len() >= LOCKS_MAX || context.index.is_multiple_of(SWEEP_INTERVAL) {
                    self.0.retain(|_, lock| lock.expires_us > now_us);
                }
                if self.0.len() >= LOCKS_MAX {
                    return Err(Rejection::TooManyLocks(LOCKS_MAX));
                }

                let lease_us = lease_ms.saturating_mul(LOG_MICROSECONDS_PER_MS);
                let expires_us = now_us.saturating_add(lease_us);
                self.0.insert(name, Lock { holder, expires_us });
            }
            LockChange::Release { session } => {
                if stored.is_none_or(|lock| lock.holder.session != session) {
                    return Err(Rejection::LockedByOther);
                }
                self.0.remove(&name);
            }
        }
        Ok(())
    }
}

impl Configs {
    /// Returns the last holder of a lock that has not been released. Its lease may have ended.
    pub fn lock_holder(&self, name: &str) -> Option<&LockHolder> {
        self.locks.0.get(name).map(|lock| &lock.holder)
    }
}

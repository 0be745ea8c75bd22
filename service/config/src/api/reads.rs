//! Reads that need more than one lookup: confirmed misses and listener checks.
//!
//! A node serves the values that it has without a leader, until it is cut off (see `availability`).
//! It never reports a value as missing without confirming that with the leader, because
//! clients act on that. On "not found" the Nacos client deletes its local snapshot, and the Apollo
//! client stops trying other nodes. On a server error both keep their value and retry.
//!
//! Sources:
//! - alibaba/nacos:client/src/main/java/com/alibaba/nacos/client/config/impl/ClientWorker.java
//! - apolloconfig/apollo-java:apollo-client/src/main/java/com/ctrip/framework/apollo/internals/RemoteConfigRepository.java

use std::time::Duration;

use diwan_core_auth::{Principal, Readable};
use diwan_wire_nacos::{Code, Failure};

use super::Configuration;
use super::secrets::Recipient;
use crate::state::{Client, Key};

/// Maximum wait for the leader to confirm a read. It is long enough for an election and shorter
/// than the 3 s timeout of Nacos clients.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The node could not confirm that its copy of the configurations is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node cannot reach a leader, so it cannot tell whether the configuration exists. \
     Retry, or use another node"
)]
pub struct UnconfirmedRead;

impl From<UnconfirmedRead> for Failure {
    fn from(error: UnconfirmedRead) -> Self {
        Self::new(Code::Unavailable, error)
    }
}

/// The result of comparing a listener's MD5 with this node's state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Current,
    /// The client has an earlier release, or none.
    Outdated,
    /// The client has a value that this node does not know. It may be newer than this node's.
    Unknown,
    /// The client has a value and this node has none.
    Missing,
}

impl Configuration {
    /// Returns whether this node is current, has a leader and is not shutting down.
    pub(super) async fn is_ready(&self) -> bool {
        let is_stopping = *self.stopping.borrow();
        !is_stopping && self.wait_until_current(CONFIRM_TIMEOUT).await
    }

    /// Runs `lookup`. If it finds nothing, waits until this node has applied every committed
    /// change and runs it again.
    /// # Errors
    /// Nothing was found, and no leader confirmed that.
    pub async fn find<T>(
        &self,
        lookup: impl Fn() -> Option<T>,
    ) -> Result<Option<T>, UnconfirmedRead> {
        if let Some(found) = lookup() {
            return Ok(Some(found));
        }
        if self.wait_until_current(CONFIRM_TIMEOUT).await {
            Ok(lookup())
        } else {
            Err(UnconfirmedRead)
        }
    }

    /// Returns for each key and MD5 whether the client has to fetch the configuration again.
    /// Waits for the leader at most once.
    pub(super) async fn check_outdated(
        &self,
        (caller, client): (&Principal, &Client),
        client_values: &[(&Readable<Key>, &str)],
    ) -> Result<Vec<bool>, UnconfirmedRead> {
        let compare = || -> Vec<_> {
            let comparisons = client_values
                .iter()
                .map(|(key, md5)| self.compare_md5(key, (caller, client), md5));
            comparisons.collect()
        };

        let local = compare();
        let has_missing = local.contains(&Comparison::Missing);
        if (has_missing || local.contains(&Comparison::Unknown))
            && self.wait_until_current(CONFIRM_TIMEOUT).await
        {
            return Ok(compare()
                .iter()
                .map(|comparison| *comparison != Comparison::Current)
                .collect());
        }

        if has_missing {
            return Err(UnconfirmedRead);
        }
        Ok(local
            .iter()
            .map(|comparison| *comparison == Comparison::Outdated)
            .collect())
    }

    fn compare_md5(
        &self,
        key: &Readable<Key>,
        (caller, client): (&Principal, &Client),
        client_md5: &str,
    ) -> Comparison {
        let item = self.item(key);
        let mut releases = item.iter().flat_map(|item| item.releases());
        let served = self
            .effective_release(key, item.as_deref(), client)
            .map(|stored| self.replace_secrets(Recipient::Nacos(caller), key, stored));
        // A client that cannot fetch a change would ask again without a pause.
        let Ok(served) = served.transpose() else {
            return Comparison::Current;
        };

        match served {
            None if client_md5.is_empty() => Comparison::Current,
            None => Comparison::Missing,
            Some(current) if current.md5 == client_md5 => Comparison::Current,
            Some(_)
                if client_md5.is_empty() || releases.any(|release| release.md5 == client_md5) =>
            {
                Comparison::Outdated
            }
            Some(_) => Comparison::Unknown,
        }
    }
}

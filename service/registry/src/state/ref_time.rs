//! The `lastRefTime` of Nacos instance lists.
//!
//! Go's client ignores a list whose time is not greater than that of the previous list
//! (nacos-group/nacos-sdk-go:clients/naming_client/naming_cache/service_info_holder.go). The time
//! must therefore grow with every change, also across nodes, restarts and upgrades.

use diwan_wire_registry::Version;

use super::boundary::Now;
use super::ids::ServiceName;
use super::registry::Registry;

/// The unit of `lastRefTime`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RefTimeUnit {
    /// Milliseconds since the Unix epoch, as in Nacos.
    #[default]
    Millis,
    /// Registry versions, which earlier releases sent. They are much larger than milliseconds, so a
    /// node keeps this unit once it has found it in its journal or on another node.
    Versions,
}

/// The time of a service's most recent list.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefTime {
    unix_ms: u64,
    /// The revision of the service at that time.
    revision: u64,
}

impl Registry {
    /// Returns the unit that this node uses. Persist it, so that a later incarnation keeps it.
    pub fn ref_time_unit(&self) -> RefTimeUnit {
        self.ref_time_unit
    }

    /// Returns the time for a list of the service that is built now.
    pub fn ref_time(&mut self, name: &ServiceName, now: Now) -> u64 {
        let issued_ms = u64::try_from(self.version.unix_ms()).unwrap_or(0);
        let mut unix_ms = self.version_ms(now).max(issued_ms);

        if let Some(&service) = self.names.get(name) {
            let service = &mut self.services[service];
            let last = service.ref_time;
            let revision = service.revision;

            // A changed list must get a later time, even within the same millisecond.
            unix_ms = unix_ms.max(last.unix_ms + u64::from(last.revision != revision));
            service.ref_time = RefTime { unix_ms, revision };
        }

        match self.ref_time_unit {
            RefTimeUnit::Millis => unix_ms,
            // The next millisecond is beyond every version that was issued in this one.
            RefTimeUnit::Versions => Version::from_unix_ms(unix_ms + 1).0.unsigned_abs(),
        }
    }
}

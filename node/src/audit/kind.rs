//! Sorts changes into three chains, so that frequent ones cannot displace the others.

use std::collections::HashMap;

use diwan_wire_admin::node::AuditEntry;

const DAY_US: u64 = 86_400_000_000;
/// The number of changes in a day above which their source counts as a program.
const ADMIN_CHANGES_PER_DAY_MAX: u32 = 1_000;
const CLIENT_CHANGES_PER_DAY_MAX: u32 = 100;
const SOURCES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// A change through the admin API, the console or the node port.
    Admin,
    /// A change through the port of a role.
    Client,
    /// A change from a source that has exceeded its daily number.
    Bulk,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Admin, Self::Client, Self::Bulk];

    /// Returns the name of the file, which also starts the name of the chain.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Admin => "changes",
            Self::Client => "clients",
            Self::Bulk => "bulk",
        }
    }
}

/// The number of today's changes of each user from each host.
#[derive(Default)]
pub(super) struct DailyCounts {
    day: u64,
    counts: HashMap<(Kind, Option<String>, String), u32>,
}

impl DailyCounts {
    /// Counts a change through a port of the given kind, and returns the kind of its chain.
    pub(super) fn classify(&mut self, port: Kind, entry: &AuditEntry, time_us: u64) -> Kind {
        if std::mem::replace(&mut self.day, time_us / DAY_US) != self.day {
            self.counts.clear();
        }

        let host = entry.from.rsplit_once(':').map_or("", |(host, _)| host);
        let source = (port, entry.who.clone(), host.to_owned());
        if self.counts.len() >= SOURCES_MAX && !self.counts.contains_key(&source) {
            // Applications have filled the table, which must not affect the users of the console.
            return if port == Kind::Admin {
                port
            } else {
                Kind::Bulk
            };
        }

        let count = self.counts.entry(source).or_default();
        *count = count.saturating_add(1);
        let count_max = match port {
            Kind::Admin => ADMIN_CHANGES_PER_DAY_MAX,
            Kind::Client | Kind::Bulk => CLIENT_CHANGES_PER_DAY_MAX,
        };
        if *count > count_max { Kind::Bulk } else { port }
    }
}

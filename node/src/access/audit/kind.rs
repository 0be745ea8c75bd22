//! Sorts changes into three chains, so that frequent ones cannot displace the others.

use std::collections::HashMap;

use diwan_wire_admin::node::AuditEntry;

const DAY_US: u64 = 86_400_000_000;
/// The number of changes in a day above which their source counts as a program.
const ADMIN_CHANGES_PER_DAY_MAX: u32 = 1_000;
const CLIENT_CHANGES_PER_DAY_MAX: u32 = 100;
/// The same number for a source that has exceeded its number on the previous day.
const PROGRAM_CHANGES_PER_DAY_MAX: u32 = 10;
const SOURCES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// A change through the admin API, the console or the node port.
    Admin,
    /// A change through the port of a role, or a call that applications make on the admin API.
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

/// One user's changes in one part of an API. It has no address, because the instances of an
/// application are many and short-lived.
#[derive(PartialEq, Eq, Hash)]
struct Source {
    kind: Kind,
    user: Option<String>,
    area: String,
}

struct Usage {
    changes: u32,
    changes_max: u32,
}

/// The number of today's changes of each source.
#[derive(Default)]
pub(super) struct DailyCounts {
    day: u64,
    sources: HashMap<Source, Usage>,
}

impl DailyCounts {
    /// Counts a change through a port of the given kind, and returns the kind of its chain.
    pub(super) fn classify(&mut self, port: Kind, entry: &AuditEntry, time_us: u64) -> Kind {
        if std::mem::replace(&mut self.day, time_us / DAY_US) != self.day {
            self.start_day();
        }

        let path = entry.what.split(['?', ' ']).next().unwrap_or_default();
        let segments = Vec::from_iter(path.trim_start_matches('/').split('/'));
        let kind = if is_application_call(&segments) {
            Kind::Client
        } else {
            port
        };
        let source = Source {
            kind,
            user: entry.who.clone(),
            area: segments[..segments.len().min(3)].join("/"),
        };
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(&source) {
            // Applications have filled the table, which must not affect the users of the console.
            return if kind == Kind::Admin {
                kind
            } else {
                Kind::Bulk
            };
        }

        let usage = self.sources.entry(source).or_insert(Usage {
            changes: 0,
            changes_max: match kind {
                Kind::Admin => ADMIN_CHANGES_PER_DAY_MAX,
                Kind::Client | Kind::Bulk => CLIENT_CHANGES_PER_DAY_MAX,
            },
        });
        usage.changes = usage.changes.saturating_add(1);
        if usage.changes > usage.changes_max {
            Kind::Bulk
        } else {
            kind
        }
    }

    fn start_day(&mut self) {
        self.sources.retain(|_, usage| {
            let is_program = usage.changes > usage.changes_max;
            *usage = Usage {
                changes: 0,
                changes_max: PROGRAM_CHANGES_PER_DAY_MAX,
            };
            is_program
        });
    }
}

/// Returns whether a path is one of the admin API's that serve the ordinary work of applications.
fn is_application_call(segments: &[&str]) -> bool {
    matches!(
        segments,
        ["mq", "v1", "topics", _, "messages"]
            | ["job", "v1", "jobs", _, "trigger"]
            | ["saga", "v1", "sagas"]
            | ["saga", "v1", "sagas", _, "signals", _]
            | ["registry", "v1", "call"]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_instances_of_an_application_share_one_number_which_shrinks_after_a_day() {
        let mut counts = DailyCounts::default();
        let mut count_kinds = |day: u64, what: &str, changes: u32| {
            let kinds = Vec::from_iter((0..changes).map(|host| {
                let entry = AuditEntry {
                    who: Some("shop".to_owned()),
                    from: format!("host-{host}:1"),
                    what: what.to_owned(),
                    ..AuditEntry::default()
                };
                counts.classify(Kind::Admin, &entry, day * DAY_US)
            }));
            Kind::ALL.map(|kind| kinds.iter().filter(|found| **found == kind).count())
        };

        assert_eq!(
            count_kinds(1, "/mq/v1/topics/a/messages", 150),
            [0, 100, 50]
        );
        assert_eq!(count_kinds(1, "/config/v1/items/a", 1_500), [1_000, 0, 500]);
        assert_eq!(count_kinds(2, "/config/v1/items/b", 1_500), [10, 0, 1_490]);
        assert_eq!(count_kinds(3, "/config/v1/items/c", 5), [5, 0, 0]);
        assert_eq!(count_kinds(4, "/config/v1/items/d", 20), [20, 0, 0]);
    }
}

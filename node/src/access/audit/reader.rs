//! Searches the chains of the audit log, and verifies them on the way.

use std::collections::{HashSet, VecDeque};
use std::path::Path;

use diwan_wire_admin::ListQuery;
use diwan_wire_admin::node::{AuditEntry, AuditLog};

use super::chain_file::read_lines;
use super::line::Line;
use super::store::{AuditStore, Coverage, OpenChain};

/// This much of a hash identifies a line within its chain.
const HASH_PREFIX_CHARS: usize = 16;

impl AuditStore {
    /// Returns the newest `query.end()` matching changes of each chain. It blocks on the disk.
    pub(crate) fn search(
        &self,
        is_own_only: bool,
        query: &ListQuery,
        is_wanted: &dyn Fn(&AuditEntry) -> bool,
    ) -> Vec<AuditLog> {
        let chains = self.open_chains(is_own_only).into_iter();
        chains
            .map(|chain| search_chain(chain, query, is_wanted))
            .collect()
    }
}

/// Finds the places at which lines of a chain are corrupt, changed or removed.
#[derive(Default)]
struct DamageCheck {
    /// After a power failure, a line can follow an earlier one than the last in a copy.
    hashes: HashSet<u64>,
    has_corrupt_line: bool,
    places: usize,
    /// The sequence number of the last intact line, and of the one before the first damage.
    last_sequence: u64,
    first_damage_after: u64,
}

impl DamageCheck {
    fn observe(&mut self, line: Option<(Line<'_>, &str)>, coverage: Coverage) {
        let key = |hash: &str| u64::from_str_radix(hash.get(..HASH_PREFIX_CHARS)?, 16).ok();
        let is_damage = match line {
            Some((line, _)) => {
                let is_linked = key(line.previous).is_some_and(|key| self.hashes.contains(&key));
                match coverage {
                    Coverage::Whole if self.hashes.is_empty() => !line.previous.is_empty(),
                    Coverage::Whole | Coverage::Newest => !is_linked && !self.hashes.is_empty(),
                    Coverage::Fragments => false,
                }
            }
            None => true,
        };

        // The line after a corrupt one belongs to the same place.
        if is_damage && !self.has_corrupt_line {
            self.places += 1;
            if self.places == 1 {
                self.first_damage_after = self.last_sequence;
            }
        }

        self.has_corrupt_line = line.is_none();
        if let Some((line, hash)) = line {
            self.hashes.extend(key(hash));
            self.last_sequence = line.sequence;
        }
    }

    fn warning(&self, path: &Path) -> Option<String> {
        let place = match jiff::Timestamp::from_microsecond(self.first_damage_after.cast_signed()) {
            Ok(time) if self.first_damage_after > 0 => format!("after {time:.0}"),
            _ => "at its start".to_owned(),
        };
        (self.places > 0).then(|| {
            format!(
                "changes are corrupt or missing in {} or its predecessor (places: {}, the first \
                 {place}); another member may have an intact copy",
                path.display(),
                self.places
            )
        })
    }
}

fn search_chain(
    chain: OpenChain,
    query: &ListQuery,
    is_wanted: &dyn Fn(&AuditEntry) -> bool,
) -> AuditLog {
    let mut found = VecDeque::new();
    let mut total = 0;
    let mut damage = DamageCheck::default();

    for text in chain.files.into_iter().flat_map(read_lines) {
        let decoded = Line::decode(&text);
        // The last line may be incomplete.
        if decoded.is_some() || text.ends_with('\n') {
            damage.observe(decoded, chain.coverage);
        }

        let Some((line, _)) = decoded.filter(|(line, _)| query.matches(line.fields)) else {
            continue;
        };
        let entry = serde_json::from_str(&format!("{{{}}}", line.fields));
        if let Some(entry) = entry.ok().filter(is_wanted) {
            total += 1;
            found.push_back(AuditEntry {
                node: line.node.to_owned(),
                ..entry
            });
            if found.len() > query.end() {
                found.pop_front();
            }
        }
    }

    AuditLog {
        changes: found.into(),
        more: total > query.end(),
        total: Some(total),
        warnings: Vec::from_iter(damage.warning(&chain.path)),
    }
}

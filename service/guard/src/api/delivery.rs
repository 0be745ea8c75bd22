//! Delivery of local rules to Java applications.
//!
//! An application keeps the rules only in memory, and its heartbeat does not reveal a restart. The
//! leader therefore reads the rules back after a push and after each heartbeat, and pushes a kind
//! again if the application reports something else. It leaves alone the kinds that it has no rules
//! for, because the application may get those from a data source of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;

use diwan_core_clock::unix_ms;
use diwan_wire_sentinel::rules::{RuleKind, RuleLists, is_rule_subset, is_shadow};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::command_centre::{CommandCentre, CommandError};
use crate::state::{Namespace, RuleText, StoredRuleKind};

/// Time after a change during which a new leader finishes the removals of its predecessor, in
/// milliseconds.
const HANDOVER_MS: u64 = 60_000;

pub(super) type RulesByKind = BTreeMap<RuleKind, Vec<Json>>;

/// The result of the latest delivery to one application instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeliveryStatus {
    /// The last revision that the instance accepted completely.
    pub(super) revision: Option<u64>,
    pub(super) error: Option<String>,
}

/// The leader's record of the rules in one application instance.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) status: DeliveryStatus,
    pushed: BTreeMap<RuleKind, PushedDigests>,
    /// Time of the first heartbeat that this node received, in milliseconds since the Unix epoch.
    registered_ms: u64,
}

/// Digests of a list as it was sent, and as the application reported it afterwards.
#[derive(Clone, Copy, Debug)]
struct PushedDigests {
    sent: u64,
    reported: u64,
}

/// Hashes a list regardless of its order, because Sentinel keeps rules in hash tables.
fn hash_rules(rules: &[Json]) -> u64 {
    let hash = |rule: &Json| {
        let mut hasher = DefaultHasher::new();
        rule.to_string().hash(&mut hasher);
        hasher.finish()
    };
    rules.iter().map(hash).fold(0, u64::wrapping_add)
}

/// Returns the local rules without the shadow rules, which Java would enforce. A kind that has only
/// shadow rules counts as absent.
pub(super) fn enforced_rules(rules: &BTreeMap<StoredRuleKind, Vec<RuleText>>) -> RulesByKind {
    let local = rules
        .get(&StoredRuleKind::Local)
        .and_then(|local| local.first());
    let mut lists = RuleLists::from_stored(&local.map(RuleText::to_json).unwrap_or_default()).lists;
    lists.retain(|_, list| {
        let was_empty = list.is_empty();
        list.retain(|rule| !is_shadow(rule));
        was_empty || !list.is_empty()
    });
    lists
}

impl Delivery {
    pub(super) fn new() -> Self {
        Self {
            status: DeliveryStatus::default(),
            pushed: BTreeMap::new(),
            registered_ms: unix_ms(),
        }
    }

    /// Returns the rules before the last change, if another leader may have pushed them to this
    /// instance and failed before it removed them. In any other case, equal rules are the
    /// application's own: a team may have moved them to another data source.
    fn inherited_rules(&self, namespace: &Namespace) -> RulesByKind {
        let is_recent = self.registered_ms <= namespace.changed_ms
            && unix_ms() < namespace.changed_ms + HANDOVER_MS;
        match namespace.earlier.first() {
            Some((revision, rules)) if is_recent && self.status.revision < Some(*revision) => {
                enforced_rules(rules)
            }
            _ => RulesByKind::new(),
        }
    }

    /// Makes the instance at `address` enforce the current rules of `namespace`. A kind that it
    /// rejects does not keep the other kinds from being delivered.
    pub(super) async fn run(&mut self, address: SocketAddr, namespace: &Namespace) {
        let centre = CommandCentre::new(address);
        let revision = namespace.revision;
        let current_rules = enforced_rules(&namespace.rules);
        let inherited_rules = self.inherited_rules(namespace);

        // Also visit kinds that have no rules any more, because the instance may still enforce old
        // ones.
        let kinds = current_rules
            .keys()
            .chain(inherited_rules.keys())
            .chain(self.pushed.keys());
        let mut errors = Vec::new();
        let mut changed_kinds = Vec::new();

        for kind in BTreeSet::from_iter(kinds.copied()) {
            let result = match current_rules.get(&kind) {
                Some(rules) => self.push_rules(&centre, kind, rules).await,
                None => {
                    let inherited_rules = inherited_rules.get(&kind).map_or(&[][..], Vec::as_slice);
                    self.clear_stale_rules(&centre, kind, inherited_rules).await
                }
            };
            match result {
                Ok(has_changed) => changed_kinds.extend(has_changed.then_some(kind.name())),
                Err(error @ CommandError::Http(_)) => {
                    errors.push(format!("{} rules: {error}", kind.name()));

                    // The application is unreachable, so the remaining kinds would also fail.
                    break;
                }
                Err(error) => errors.push(format!("{} rules: {error}", kind.name())),
            }
        }

        if !changed_kinds.is_empty() {
            let kinds = changed_kinds.join(", ");
            tracing::info!(application = %address, revision, kinds, "pushed rules to a Sentinel application");
        }

        // A persistent error is logged only once.
        let error = (!errors.is_empty()).then(|| errors.join("; "));
        match &error {
            None => self.status.revision = Some(revision),
            Some(error) if self.status.error.as_ref() != Some(error) => {
                tracing::warn!(application = %address, revision, error, "failed to push rules to a Sentinel application");
            }
            Some(_) => {}
        }
        self.status.error = error;
    }

    /// Sends a list unless the application still has it. Returns whether it was sent.
    async fn push_rules(
        &mut self,
        centre: &CommandCentre,
        kind: RuleKind,
        rules: &[Json],
    ) -> Result<bool, CommandError> {
        let sent = hash_rules(rules);
        if let Some(pushed) = self.pushed.get(&kind)
            && pushed.sent == sent
            && pushed.reported == hash_rules(&centre.fetch_rules(kind).await?)
        {
            return Ok(false);
        }

        match centre.set_rules(kind, rules).await {
            // An application without the module has no such rules, which is the wanted state.
            Err(CommandError::Unsupported) if rules.is_empty() => return Ok(false),
            result => result?,
        }

        let reported = hash_rules(&centre.fetch_rules(kind).await?);
        self.pushed.insert(kind, PushedDigests { sent, reported });
        Ok(true)
    }

    /// Removes a kind from the application if this node pushed its rules, or if they are among the
    /// `earlier` ones. Returns whether rules were removed.
    async fn clear_stale_rules(
        &mut self,
        centre: &CommandCentre,
        kind: RuleKind,
        earlier: &[Json],
    ) -> Result<bool, CommandError> {
        let reported = match centre.fetch_rules(kind).await {
            Err(CommandError::Unsupported) => Vec::new(),
            result => result?,
        };

        let pushed = self.pushed.get(&kind);
        let was_pushed = pushed.is_some_and(|pushed| pushed.reported == hash_rules(&reported));
        let is_stale = !reported.is_empty() && (was_pushed || is_rule_subset(&reported, earlier));

        if is_stale {
            centre.set_rules(kind, &[]).await?;
        }
        self.pushed.remove(&kind);
        Ok(is_stale)
    }
}

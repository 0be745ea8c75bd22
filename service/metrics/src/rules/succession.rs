//! Passes the alerts and series of a rule on when it moves to another group or file. Otherwise its
//! alerts would be resolved and fire again, and its series would have a gap.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::RuleError;
use super::catalog::{RuleCatalog, identity_of};
use super::leader::Leader;
use super::state::Alerts;
use crate::service::now_ms;

impl Leader {
    /// Finds successors for the rules that `catalog` no longer has. No group may be running.
    pub(super) async fn hand_over_rules(&self, catalog: &RuleCatalog) -> Result<(), RuleError> {
        let keys = Vec::from_iter(catalog.rule_keys());
        let mut removed = BTreeSet::from_iter(self.rules.lock().keys().cloned());
        removed.extend(self.host.state().lock().alerts.keys().cloned());
        for key in &keys {
            removed.remove(*key);
        }

        for old_key in &removed {
            let identity = identity_of(old_key);
            let mut namesakes = keys.clone();
            namesakes.retain(|key| identity_of(key) == identity);

            let is_new = |key: &&str| !self.rules.lock().contains_key(*key);
            let successor = namesakes.iter().copied().find(is_new);
            if let Some(new_key) = successor {
                self.move_alerts(old_key, new_key, catalog, |_, _| true)
                    .await?;
                let mut rules = self.rules.lock();
                let evaluation = rules.remove(old_key).unwrap_or_default();
                rules.insert(new_key.to_owned(), evaluation);
                continue;
            }

            // A rule that is already running may be a copy, or only have the same name. It takes
            // over what it also produces.
            for key in namesakes {
                self.move_alerts(old_key, key, catalog, |own, id| own.contains_key(id))
                    .await?;
                let mut rules = self.rules.lock();
                let continued = rules.get(key).map(|evaluation| evaluation.series.clone());
                if let Some((evaluation, continued)) = rules.get_mut(old_key).zip(continued) {
                    Arc::make_mut(&mut evaluation.series).retain(|it| !continued.contains(it));
                }
            }
        }
        Ok(())
    }

    /// Moves alerts from one rule to another. `is_taken` gets the alerts of the latter and an ID.
    async fn move_alerts(
        &self,
        old_key: &str,
        new_key: &str,
        catalog: &RuleCatalog,
        is_taken: impl Fn(&Alerts, &u64) -> bool,
    ) -> Result<(), RuleError> {
        let [mut moved, own] = [old_key, new_key].map(|key| {
            let ledger = self.host.state().lock();
            ledger.alerts.get(key).cloned().unwrap_or_default()
        });
        moved.retain(|id, _| is_taken(&own, id));
        let ids = moved.keys().copied().collect();
        moved.retain(|id, _| own.get(id).is_none_or(|alert| alert.fired_ms.is_none()));

        // Receivers get no resolution of an alert that is firing under another rule.
        let version = (catalog.revision, now_ms());
        self.record_transition(new_key, version, (moved, Vec::new()))
            .await?;
        self.record_transition(old_key, version, (Alerts::new(), ids))
            .await
    }
}

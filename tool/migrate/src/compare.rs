//! The three-way comparison that decides whether an object may be copied or deleted.

use std::collections::BTreeMap;

use crate::report::State;

/// An object on the target.
#[derive(Clone, Copy)]
pub(crate) struct TargetObject<'a> {
    /// Hash of the object's value.
    pub(crate) digest: &'a str,
    /// Whether a migration has written the current value.
    pub(crate) is_copy: bool,
}

/// The digest of each object at the last time that both sides agreed, or `None` if both lacked it.
///
/// It lasts only for one run. A later run therefore deletes nothing that it has not seen on the
/// source, even if it is pointed at a wrong or empty server.
pub(crate) struct AgreedDigests<K>(BTreeMap<K, Option<String>>);

impl<K> Default for AgreedDigests<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Clone> AgreedDigests<K> {
    pub(crate) fn record(&mut self, key: &K, digest: Option<&str>) {
        self.0.insert(key.clone(), digest.map(str::to_owned));
    }

    pub(crate) fn has_seen(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the objects that both sides had.
    pub(crate) fn keys_on_both_sides(&self) -> impl Iterator<Item = &K> {
        let present = self.0.iter().filter(|(_, digest)| digest.is_some());
        present.map(|(key, _)| key)
    }

    /// Compares an object on both sides. Returns `None`, and records that, if they agree.
    pub(crate) fn compare(
        &mut self,
        key: &K,
        source: Option<&str>,
        target: Option<TargetObject<'_>>,
    ) -> Option<State> {
        let agreed = self.0.get(key).and_then(Option::as_deref);

        Some(match (source, target) {
            (Some(_), None) if agreed.is_some() => State::DeletedOnTarget,
            (Some(_), None) => State::Missing,
            (None, Some(target)) if agreed == Some(target.digest) => State::Removed,
            (None, Some(_)) => State::OnlyOnTarget,
            (Some(source), Some(target)) if source != target.digest => {
                if target.is_copy || agreed == Some(target.digest) {
                    State::Outdated
                } else {
                    State::ChangedOnTarget
                }
            }
            (None, None) if agreed.is_none() => return None,
            _ => {
                self.record(key, source);
                return None;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_copy_is_replaced_or_deleted() {
        use State::*;
        // An empty string stands for an absent object.
        for (agreed, source, target, is_copy, expected) in [
            ("", "a", "", false, Some(Missing)),
            ("", "a", "a", false, None),
            ("", "b", "a", true, Some(Outdated)),
            ("a", "b", "a", false, Some(Outdated)),
            ("", "b", "a", false, Some(ChangedOnTarget)),
            ("a", "a", "c", false, Some(ChangedOnTarget)),
            ("a", "a", "", false, Some(DeletedOnTarget)),
            ("a", "", "a", true, Some(Removed)),
            ("a", "", "c", false, Some(OnlyOnTarget)),
            ("", "", "a", true, Some(OnlyOnTarget)),
            ("a", "", "", false, None),
        ] {
            let non_empty = |digest: &'static str| Some(digest).filter(|text| !text.is_empty());
            let mut memory = AgreedDigests::default();
            memory.record(&(), non_empty(agreed));
            let on_target = non_empty(target).map(|digest| TargetObject { digest, is_copy });
            let state = memory.compare(&(), non_empty(source), on_target);
            assert_eq!(state, expected, "{agreed:?} {source:?} {target:?}");
        }
    }
}

//! Interning of job definitions, so that identical ones are stored once.

use std::collections::HashSet;
use std::sync::Arc;

use super::Spec;

/// Maximum number of interned definitions. Beyond it, lookups cost more than sharing saves.
const TEMPLATES_MAX: usize = 1 << 16;

/// Interned job definitions, without the per-job fields. Even a million jobs typically share a few.
#[derive(Clone, Debug, Default)]
pub(super) struct Templates {
    all: HashSet<Arc<Spec>>,
    /// Size at which unused definitions are next removed.
    clean_at: usize,
}

impl Templates {
    /// Returns a shared copy of `spec`.
    pub(super) fn share(&mut self, spec: Spec) -> Arc<Spec> {
        if let Some(known) = self.all.get(&spec) {
            return known.clone();
        }
        if self.all.len() >= self.clean_at {
            self.all.retain(|one| Arc::strong_count(one) > 1);
            if self.all.len() >= TEMPLATES_MAX {
                self.all = HashSet::new();
            }
            self.clean_at = (self.all.len() * 2).clamp(16, TEMPLATES_MAX);
        }
        let spec = Arc::new(spec);
        self.all.insert(spec.clone());
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_share_what_is_the_same_and_what_nobody_has_is_dropped() {
        let mut templates = Templates::default();
        let spec = |handler: u32| Spec {
            handler: handler.to_string(),
            ..Spec::default()
        };
        let first = templates.share(spec(0));
        for handler in 1..1_000 {
            templates.share(spec(handler));
        }
        assert!(templates.all.len() <= 16, "{}", templates.all.len());
        assert!(Arc::ptr_eq(&first, &templates.share(spec(0))));
        let all: Vec<_> = (0..3 * TEMPLATES_MAX as u32)
            .map(|handler| templates.share(spec(handler)))
            .collect();
        assert!(templates.all.len() <= TEMPLATES_MAX);
        assert_eq!(all[7].handler, "7");
    }
}

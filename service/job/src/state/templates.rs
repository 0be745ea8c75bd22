//! Interning of job definitions, so that identical ones are stored once.

use std::collections::HashSet;
use std::sync::Arc;

use super::Spec;

/// Maximum number of interned definitions. Beyond it, lookups cost more than sharing saves.
const TEMPLATES_MAX: usize = 1 << 16;

/// Interned job definitions, without the per-job fields. Even a million jobs typically share a few.
#[derive(Clone, Debug, Default)]
pub(super) struct Templates {
    interned: HashSet<Arc<Spec>>,
    /// Size at which unused definitions are next removed.
    cleanup_threshold: usize,
}

impl Templates {
    /// Returns a shared copy of `spec`.
    pub(super) fn intern(&mut self, spec: Spec) -> Arc<Spec> {
        if let Some(existing) = self.interned.get(&spec) {
            return existing.clone();
        }

        if self.interned.len() >= self.cleanup_threshold {
            self.interned
                .retain(|template| Arc::strong_count(template) > 1);
            if self.interned.len() >= TEMPLATES_MAX {
                self.interned = HashSet::new();
            }
            self.cleanup_threshold = (self.interned.len() * 2).clamp(16, TEMPLATES_MAX);
        }

        let spec = Arc::new(spec);
        self.interned.insert(spec.clone());
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_specs_are_shared_and_unused_ones_are_dropped() {
        let mut templates = Templates::default();
        let spec = |handler: u32| Spec {
            handler: handler.to_string(),
            ..Spec::default()
        };

        let first = templates.intern(spec(0));
        for handler in 1..1_000 {
            templates.intern(spec(handler));
        }
        assert!(
            templates.interned.len() <= 16,
            "{}",
            templates.interned.len()
        );
        assert!(Arc::ptr_eq(&first, &templates.intern(spec(0))));

        let retained: Vec<_> = (0..3 * TEMPLATES_MAX as u32)
            .map(|handler| templates.intern(spec(handler)))
            .collect();
        assert!(templates.interned.len() <= TEMPLATES_MAX);
        assert_eq!(retained[7].handler, "7");
    }
}

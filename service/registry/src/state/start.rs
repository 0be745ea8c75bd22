//! Node startup. A node pushes nothing until it has synchronised with the other nodes or adopted
//! its recovered instances.

use std::collections::BTreeSet;
use std::time::Duration;

use super::boundary::{Now, Publication};
use super::instance::{InstanceCopy, Owner};
use super::registry::{Registry, Timer};

/// State of a registry that is still starting.
#[derive(Debug)]
pub(super) struct StartupState {
    pub(super) since: Duration,
    /// Instances that were published when the node last stopped.
    pub(super) recovered: Vec<Publication>,
}

impl Registry {
    /// Completes the startup once this node has synchronised with the serving nodes. If there are
    /// none, the recovered instances are served provisionally until their clients register again.
    pub(super) fn try_complete_startup(&mut self, now: Now) {
        let Some(starting) = &self.starting else {
            return;
        };

        let age = now.monotonic.saturating_sub(starting.since);
        let serving: Vec<(Duration, bool)> = self
            .nodes
            .values()
            .filter_map(|node| Some((node.serving??, node.synced)))
            .collect();
        let has_waited =
            age >= self.config.start_wait || self.nodes.values().all(|node| node.serving.is_some());

        let should_adopt = match serving.is_empty() {
            true if has_waited => true,
            // Nodes that started only recently may have less than this node's journal, so adopt it
            // in that case.
            false if has_waited && serving.iter().all(|(_, synced)| *synced) => {
                serving.iter().any(|(since, _)| *since < self.config.lease)
            }
            _ if age >= self.config.start_max => true,
            _ => return,
        };

        let Some(starting) = self.starting.take() else {
            return;
        };
        if should_adopt {
            self.adopt_recovered(starting.recovered, now);
        }

        self.serving_since = now.monotonic;
        self.send_all_pending_pushes(now);
    }

    /// Adds the recovered instances that are not already known. They are kept for the duration of
    /// one lease, as a lost node's instances are.
    fn adopt_recovered(&mut self, recovered: Vec<Publication>, now: Now) {
        let until = now.monotonic + self.config.lease;
        let mut services = BTreeSet::new();
        for publication in recovered {
            let service = self.find_or_add_service(&publication.service);
            let copy = InstanceCopy {
                provisional: true,
                ..self.build_own_copy(&publication, Owner::Grace(until))
            };
            let visible = self.services[service].visible_copy(&publication.id);
            if visible.is_some_and(|visible| visible.edition >= copy.edition) {
                continue;
            }
            self.put_copy(service, &publication.id, copy, now);
            services.insert(service);
        }

        for service in services {
            self.set_timer(until, Timer::Grace(service));
        }
    }
}

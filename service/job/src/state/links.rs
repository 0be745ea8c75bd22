//! The links from jobs to their children and to the jobs of their steps.
//!
//! A link holds a name, and a job keeps its name for life. The name of a job from XXL-JOB is derived
//! from a description that any other job may also have, so a link must not pass to such a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::{Job, Scheduler, Spec};

/// Returns the names of the jobs that a job starts.
pub(super) fn linked_job_names(spec: &Spec) -> impl Iterator<Item = &String> {
    let steps = spec.steps.iter().filter_map(|step| step.job.as_ref());
    spec.children.iter().chain(steps)
}

/// An index of all links, as pairs of the target's name and the parent's ID. Snapshots omit it.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(BTreeSet<(String, i32)>);

impl Links {
    pub(super) fn add(&mut self, parent: &Job) {
        for name in linked_job_names(&parent.template) {
            self.0.insert((name.clone(), parent.id));
        }
    }

    pub(super) fn remove(&mut self, parent: &Job) {
        for name in linked_job_names(&parent.template) {
            self.0.remove(&(name.clone(), parent.id));
        }
    }

    fn parents(&self, name: &str) -> impl Iterator<Item = i32> {
        let range = (name.to_owned(), i32::MIN)..=(name.to_owned(), i32::MAX);
        self.0.range(range).map(|(_, parent)| *parent)
    }
}

impl Scheduler {
    /// Returns whether a new job from XXL-JOB must avoid a name, because a job or a link has it.
    pub(super) fn is_name_reserved(&self, name: &str) -> bool {
        self.job(name).is_some()
            || self.tracks_imported_identities() && self.links.parents(name).next().is_some()
    }

    /// Removes a deleted job from the children of its parents. A link between two jobs that users
    /// have named stays, so that the child can be created again.
    pub(super) fn unlink_child(&mut self, child: &Job, output: &mut Output<Self>) {
        for id in Vec::from_iter(self.links.parents(child.name())) {
            if let Some(parent) = self.jobs.get(id)
                && (parent.has_xxl_rules() || child.has_xxl_rules())
            {
                let mut spec = Arc::unwrap_or_clone(parent.spec());
                spec.children.retain(|name| name != child.name());
                self.replace_definition(id, spec);
                self.request_plan_if_needed(id, output);
            }
        }
    }

    /// Returns whether a job has lost a child since one of its runs started.
    pub(super) fn is_unlinked(&self, parent: i32, child: &String) -> bool {
        let parent = self.jobs.get(parent);
        self.isolates_deleted_jobs()
            && parent.is_none_or(|job| !job.template.children.contains(child))
    }
}

//! Matches the jobs of an import with those of earlier imports, and chooses their names.

use std::collections::{BTreeMap, BTreeSet};

use super::{Import, ImportedJob, Job, Scheduler};

/// The offsets of all time zones are multiples of this duration.
const ZONE_STEP_MS: u64 = 15 * 60_000;
/// The difference between the time zones that are furthest apart, UTC-12 and UTC+14.
const ZONE_DIFFERENCE_MS_MAX: u64 = 26 * 3_600_000;

impl ImportedJob {
    /// Returns whether neither the application nor the creation time shows that `job` is another
    /// job. An earlier import may have read the time in another zone.
    fn may_replace(&self, job: &Job) -> bool {
        let is_same_time = |ms: u64| {
            let difference_ms = ms.abs_diff(self.created_ms);
            difference_ms <= ZONE_DIFFERENCE_MS_MAX && difference_ms.is_multiple_of(ZONE_STEP_MS)
        };

        job.app() == self.spec.app
            && (self.created_ms == 0 || job.created_ms().is_none_or(is_same_time))
    }

    /// Changes the name, and keeps the description that XXL-JOB's API reports.
    fn rename(&mut self, name: &str) {
        let previous = std::mem::replace(&mut self.name, name.to_owned());
        if self.spec.description.is_empty() {
            self.spec.description = previous;
        }
        if self.spec.description == name {
            self.spec.description.clear();
        }
    }
}

impl Scheduler {
    /// Gives each job of an import the name of the job that it replaces, or else an unused name.
    /// The links between the jobs follow.
    pub fn assign_names(&self, import: &mut Import) {
        let replaced = self.replaced_jobs(&import.jobs);
        let mut assigned = BTreeSet::new();
        let mut new_names = BTreeMap::new();

        for (job, replaced) in import.jobs.iter_mut().zip(replaced) {
            let mut name = replaced.map_or(&*job.name, Job::name).to_owned();
            if replaced.is_none() {
                while self.is_name_reserved(&name) || !assigned.insert(name.clone()) {
                    name = format!("{name} ({})", job.id);
                }
            }
            if name != job.name {
                new_names.insert(job.name.clone(), name.clone());
                job.rename(&name);
            }
        }

        for child in import
            .jobs
            .iter_mut()
            .flat_map(|job| &mut job.spec.children)
        {
            if let Some(name) = new_names.get(child) {
                child.clone_from(name);
            }
        }
    }

    /// Returns the existing job that each imported job replaces.
    fn replaced_jobs(&self, imported: &[ImportedJob]) -> Vec<Option<&Job>> {
        let mut by_source_id = BTreeMap::<i32, Vec<&Job>>::new();
        for job in self.jobs.pages().iter() {
            if let Some(source_id) = job.rare_state().source_id {
                by_source_id.entry(source_id).or_default().push(job);
            }
        }

        // Before log version 4, an import did not record the source's ID. Such a job is recognised
        // by its own ID and creation time, or else by its name.
        let lacks_source_id = |job: &&Job| job.rare_state().source_id.is_none();
        let mut replaced = Vec::new();
        for candidate in imported {
            let recorded = by_source_id
                .get(&candidate.id)
                .into_iter()
                .flatten()
                .copied();
            let unrecorded = self.jobs.get(candidate.id).filter(lacks_source_id);
            let unrecorded =
                unrecorded.filter(|job| candidate.created_ms > 0 && job.is_from_xxl_job());
            replaced.push(
                recorded
                    .chain(unrecorded)
                    .find(|job| candidate.may_replace(job)),
            );
        }

        let matched_ids = BTreeSet::from_iter(replaced.iter().flatten().map(|job| job.id));
        for (candidate, replaced) in imported.iter().zip(&mut replaced) {
            if replaced.is_none() {
                let namesake = self.job(&candidate.name).filter(lacks_source_id);
                *replaced = namesake
                    .filter(|job| candidate.may_replace(job) && !matched_ids.contains(&job.id));
            }
        }
        replaced
    }
}

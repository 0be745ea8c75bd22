//! The atomic import of jobs that keep their IDs.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_service_host::Output;
use diwan_wire_admin::job::ExecutorGroup;
use serde::{Deserialize, Serialize};

use super::{CommandResult, Job, Rejection, Scheduler, Spec};

/// Jobs and groups that are stored together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// Each group replaces the one of its application.
    pub groups: Vec<ExecutorGroup>,
    /// Each job replaces the one that [`Scheduler::assign_names`] matches it with.
    pub jobs: Vec<ImportedJob>,
    /// Whether an ID that is in use is replaced by another one. Otherwise it is an error.
    pub renumber: bool,
    /// The cluster's time zone, unless it has one. Needs log version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// A job with the state that it had in XXL-JOB. A time is zero if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedJob {
    /// The job's ID in XXL-JOB.
    pub id: i32,
    /// Job name.
    pub name: String,
    /// Definition of the job.
    pub spec: Spec,
    /// Whether the job is paused after the import.
    pub is_paused: bool,
    /// Whether a resume of all jobs skips the paused job.
    pub is_stopped: bool,
    /// Creation time.
    pub created_ms: u64,
    /// Time of the script's last change.
    pub script_ms: u64,
    /// One due time of a fixed rate.
    pub phase_ms: u64,
}

impl Scheduler {
    /// Returns the state that an import would produce.
    ///
    /// # Errors
    ///
    /// Returns the reason why the import would be rejected.
    pub fn preview(mut self, import: &Import) -> Result<Self, Rejection> {
        self.store_import(import, &mut Output::default())?;
        Ok(self)
    }

    pub(super) fn apply_import(
        &mut self,
        import: &Import,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.clone().preview(import)?;
        self.store_import(import, output)
    }

    /// Stores an import. An error leaves a part of it in the state.
    fn store_import(&mut self, import: &Import, output: &mut Output<Self>) -> CommandResult {
        let mut import = import.clone();
        if self.tracks_imported_identities() {
            self.assign_names(&mut import);
            self.check_addresses(&import)?;
            self.remove_outdated_links(&import);
        }

        if self.head.zone.is_none() {
            self.head.zone = import.zone.take();
        }

        let mut renumbered = Vec::new();
        for group in &import.groups {
            match self.head.groups.app_with_same_id(group) {
                None => _ = self.head.groups.put(group.clone())?,
                Some(_) if import.renumber => renumbered.push(ExecutorGroup {
                    id: 0,
                    ..group.clone()
                }),
                Some(current_owner) => {
                    return Err(id_conflict_error(
                        "group",
                        &group.app,
                        group.id,
                        current_owner,
                    ));
                }
            }
        }

        for group in renumbered {
            self.head.groups.put(group)?;
        }

        let ids = import.jobs.iter().map(|job| job.id);
        self.head.last_job = ids.fold(self.head.last_job, i32::max);
        for job in &import.jobs {
            self.store_job(job, import.renumber, output)?;
        }
        Ok(import.jobs.len() as u64)
    }

    /// Returns whether storing `group` would change the static addresses of its application.
    pub fn changes_addresses(&self, group: &ExecutorGroup) -> bool {
        let current = self.head.groups.addresses(&group.app);
        BTreeSet::from_iter(current) != BTreeSet::from_iter(&group.addresses)
    }

    /// Rejects an import that would move the jobs of another source to its own executors. An import
    /// that replaces a job from XXL-JOB comes from the same database, and may change the addresses.
    fn check_addresses(&self, import: &Import) -> Result<(), Rejection> {
        let names = BTreeSet::from_iter(import.jobs.iter().map(|job| &*job.name));

        for group in import
            .groups
            .iter()
            .filter(|group| self.changes_addresses(group))
        {
            let app = &group.app;

            let (replaced, others): (Vec<&Job>, Vec<&Job>) = self
                .jobs
                .pages()
                .iter()
                .filter(|job| job.app() == app)
                .partition(|job| names.contains(job.name()));

            if replaced.iter().any(|job| job.is_from_xxl_job()) {
                continue;
            }

            let has_addresses = !self.head.groups.addresses(app).is_empty();
            if let Some(job) = others
                .iter()
                .find(|job| has_addresses || job.is_from_xxl_job())
            {
                return Err(Rejection::Conflict(format!(
                    "group {app:?} has other executors here, and the import would move jobs that it \
                     does not contain, such as {:?}; give the group another appname in XXL-JOB, or \
                     first set the import's addresses with `diwan job group put`",
                    job.name()
                )));
            }
        }
        Ok(())
    }

    /// Removes the links that an import no longer has, which could form a cycle with its new ones.
    fn remove_outdated_links(&mut self, import: &Import) {
        for imported in &import.jobs {
            if let Some(job) = self.job(&imported.name) {
                let mut spec = Arc::unwrap_or_clone(job.spec());
                spec.children
                    .retain(|child| imported.spec.children.contains(child));
                self.replace_definition(job.id, spec);
            }
        }
    }

    /// Creates or updates one imported job. A new job gets its XXL-JOB ID. If that conflicts with
    /// an existing job, the import fails unless `renumber` is set.
    fn store_job(
        &mut self,
        imported: &ImportedJob,
        renumber: bool,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let name = &*imported.name;
        let now_ms = self.head.now_ms;
        let current = self.job(name);
        let keeps_running = !imported.is_paused && current.is_some_and(|job| !job.is_paused);

        let mut spec = imported.spec.clone();
        if self.tracks_imported_identities() && spec.alarm.is_none() {
            // XXL-JOB has no webhooks, so this one was set in Diwan.
            spec.alarm = current.and_then(|job| job.template.alarm.clone());
        }

        // Match on the job that has this name and the job that has this ID.
        match (current, self.jobs.get(imported.id)) {
            // An earlier import has already brought in this job, possibly under another ID.
            (Some(current), _) if current.rare_state().source_id == Some(imported.id) => {}
            (Some(current), _) if current.id != imported.id && !renumber => {
                return Err(Rejection::Conflict(format!(
                    "job {name:?} has the ID {} in XXL-JOB, but {} here; delete it, or import with --renumber",
                    imported.id, current.id
                )));
            }
            (None, Some(current_owner)) if !renumber => {
                return Err(id_conflict_error(
                    "job",
                    name,
                    imported.id,
                    current_owner.name(),
                ));
            }
            (None, None) => {
                if self.isolates_deleted_jobs() {
                    self.orphan_runs(imported.id);
                }

                // A deleted job with this ID may have left unfinished runs.
                let open = self.open_runs_of(imported.id, |_| true).len() as u32;
                self.jobs.insert(Job {
                    open,
                    ..Job::new(imported.id, name, now_ms)
                });
            }
            // The job is updated in place, or `put_job` assigns it a new ID.
            _ => {}
        }

        // Unless it is already running, the job is stored paused, and started below after its phase
        // has been set.
        self.put_job(name.to_owned(), spec, Some(!keeps_running), output)?;
        let source_id = self.tracks_imported_identities().then_some(imported.id);

        let job = self.job_by_name_mut(name)?;
        // Only a job that this import has created takes the script's time from XXL-JOB.
        let is_new = job.version == 1 && job.runs == 0;
        job.update_rare_state(|rare| {
            rare.created_ms = imported.created_ms;
            rare.source_id = source_id;
            if is_new {
                rare.script_ms = imported.script_ms;
            }
            if !keeps_running {
                (rare.start.is_stopped, rare.start.phase_ms) =
                    (imported.is_stopped, imported.phase_ms);
            }
        });

        if imported.is_paused || keeps_running {
            return Ok(0);
        }
        self.resume_from(name, now_ms + 1, output)
    }
}

fn id_conflict_error(kind: &str, name: &str, id: i32, current_owner: &str) -> Rejection {
    Rejection::Conflict(format!(
        "{kind} {name:?} has the ID {id}, which belongs to {current_owner:?} here; delete that {kind}, or import with --renumber"
    ))
}

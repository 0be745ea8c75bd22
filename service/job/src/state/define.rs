//! Creates, changes, pauses and deletes jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::links::linked_job_names;
use super::start::ScheduleStart;
use super::{CommandResult, GapReason, Job, Rejection, Run, RunState, Scheduler, Spec};
use crate::cron::shorten_names;

impl Scheduler {
    /// Returns whether a job with this definition would start itself, directly or indirectly.
    fn is_cycle(&self, name: &str, spec: &Spec) -> bool {
        let mut pending = Vec::from_iter(linked_job_names(spec));
        let mut seen = BTreeSet::new();
        while let Some(next) = pending.pop() {
            if next == name {
                return true;
            }
            if let Some(job) = self.job(next).filter(|_| seen.insert(next)) {
                pending.extend(linked_job_names(&job.template));
            }
        }
        false
    }

    /// Creates a job or replaces its definition, and returns its ID. With `paused`, it also pauses
    /// or resumes the job.
    pub(super) fn put_job(
        &mut self,
        name: String,
        spec: Spec,
        paused: Option<bool>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if self.is_cycle(&name, &spec) {
            return Err(Rejection::Cycle(name));
        }

        // A step's job must exist, and must not be a workflow itself.
        for step in spec.steps.iter() {
            if let Some(job) = step
                .job
                .as_ref()
                .filter(|job| self.job(job).is_none_or(Job::is_workflow))
            {
                return Err(Rejection::InvalidStepJob(step.name.clone(), job.clone()));
            }
        }

        let id = match self.jobs.find_by_name(&name) {
            Some(job) => job.id,
            None => {
                self.head.last_job += 1;
                let id = self.head.last_job;
                self.jobs.insert(Job::new(id, &name, self.head.now_ms));
                id
            }
        };

        if let Some(is_paused) = paused {
            self.set_paused(id, is_paused);
        }
        self.replace_definition(id, spec);
        self.request_plan_if_needed(id, output);
        if paused == Some(false) {
            self.wake_waiting_workflow(id, output);
        }
        Ok(id.unsigned_abs().into())
    }

    /// Fails unless a job has this version. A job that does not exist has the version 0.
    pub(super) fn check_job_version(&self, name: &str, version: u32) -> Result<(), Rejection> {
        if self.job(name).map_or(0, |job| job.version) != version {
            return Err(Rejection::Changed(name.to_owned()));
        }
        Ok(())
    }

    pub(super) fn put_with_xxl_rules(
        &mut self,
        name: &str,
        spec: Spec,
        paused: Option<bool>,
        version: Option<u32>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if let Some(version) = version {
            self.check_job_version(name, version)?;
        }

        let id = self.put_job(name.to_owned(), spec, paused, output)?;
        self.job_by_name_mut(name)?
            .update_rare_state(|rare| rare.has_xxl_rules = true);
        Ok(id)
    }

    /// Replaces the definition of a job. The caller must then plan the job.
    pub(super) fn replace_definition(&mut self, id: i32, spec: Spec) {
        let now_ms = self.head.now_ms;
        let keeps_script_times = self.keeps_script_times();
        // A job that was just inserted has version 0. Otherwise, an identical definition changes
        // nothing.
        let is_changed = |job: &&Job| job.version == 0 || *job.spec() != spec;
        let Some(job) = self.jobs.get(id).filter(is_changed) else {
            return;
        };

        let is_same_schedule = job.schedule() == spec.schedule;
        if !is_same_schedule {
            self.withdraw_early_runs(id);
        }

        let Some(job) = self.jobs.get_mut(id) else {
            return;
        };
        job.version += 1;
        // An unchanged script keeps its time, by which executors recognise a change. Zero stands
        // for the time of this change.
        let keeps_script =
            keeps_script_times && spec.script.is_some() && job.template.script == spec.script;
        let script_ms = if keeps_script { job.script_ms() } else { 0 };
        job.update_rare_state(|rare| (rare.planning, rare.script_ms) = (None, script_ms));

        if !is_same_schedule {
            job.restart_schedule_at(now_ms);
            job.update_rare_state(|rare| rare.ran_early.clear());
        }

        job.record_script_version(spec.script.as_ref(), now_ms);
        job.record_graph_version(&spec.steps, now_ms);
        job.changed_ms = now_ms;

        // The links between jobs derive from the definition, so they are indexed again.
        self.links.remove(job);
        job.set_spec(spec, &mut self.templates);
        self.links.add(job);

        if is_same_schedule {
            // Runs that were decided ahead keep their time and get the new definition.
            let spec = job.spec();
            let script_ms = job.script_ms();
            let is_early = |run: &Run| run.state == RunState::Decided && run.due_ms > now_ms;
            for run in self.open_runs_of(id, is_early) {
                if let Some(run) = self.run_mut(run) {
                    (run.spec, run.changed_ms) = (Some(spec.clone()), script_ms);
                }
            }
        }
    }

    pub(super) fn create_stopped_job(
        &mut self,
        mut name: String,
        mut spec: Spec,
        output: &mut Output<Self>,
    ) -> CommandResult {
        while self.is_name_reserved(&name) {
            name = format!("{name} ({})", self.head.last_job + 1);
        }

        if spec.description == name {
            spec.description.clear();
        }

        let id = self.put_job(name.clone(), spec, Some(true), output)?;
        let now_ms = self.head.now_ms;
        self.job_by_name_mut(&name)?
            .update_rare_state(|rare| (rare.created_ms, rare.start.is_stopped) = (now_ms, true));
        Ok(id)
    }

    pub(super) fn set_paused(&mut self, id: i32, is_paused: bool) {
        let job = self.jobs.get(id);
        if job.is_none_or(|job| job.is_paused == is_paused) {
            return;
        }

        let now_ms = self.head.now_ms;
        self.withdraw_early_runs(id);
        if let Some(job) = self.jobs.get_mut(id) {
            job.is_paused = is_paused;
            if is_paused {
                job.begin_gap(now_ms, None, GapReason::Paused)
            } else {
                job.end_pause(now_ms)
            }
            job.update_rare_state(|rare| rare.start = ScheduleStart::NONE);
            // Due times during a pause do not count as missed.
            job.restart_schedule_at(now_ms);
        }
    }

    pub(super) fn pause_or_resume(
        &mut self,
        name: &str,
        is_paused: bool,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let id = self.job_by_name_mut(name)?.id;
        self.set_paused(id, is_paused);
        self.request_plan_if_needed(id, output);

        if !is_paused {
            self.wake_waiting_workflow(id, output);
        }
        Ok(0)
    }

    pub(super) fn remove_job(&mut self, name: &str, output: &mut Output<Self>) -> CommandResult {
        let job = self.job_by_name_mut(name)?.clone();
        let id = job.id;

        self.withdraw_early_runs(id);
        self.jobs.remove(id);
        self.requests.remove_job(id);
        self.past.set(id, Default::default());
        self.head.hidden.remove_job(id);
        self.release_resumable(id, 0);

        self.links.remove(&job);
        if self.isolates_deleted_jobs() {
            self.unlink_child(&job, output);
            self.unlink_steps(&job);
            self.cancel_waiting_runs(id, output);
        }
        Ok(0)
    }

    /// Rewrites the cron expressions that earlier releases read differently, when the log reaches
    /// version 3. The jobs keep their due times.
    pub(super) fn adopt_cron_expressions(&mut self) {
        let shortened =
            |job: &Job| Some((job.id, shorten_names(job.template.schedule.cron.as_ref()?)?));
        for (id, cron) in Vec::from_iter(self.jobs.pages().iter().filter_map(shortened)) {
            if let Some(job) = self.jobs.get_mut(id) {
                let mut spec = Arc::unwrap_or_clone(job.spec());
                spec.schedule.cron = Some(cron);
                job.set_spec(spec, &mut self.templates);
            }
        }
    }
}

//! The cluster's time zone, which is the default of new cron schedules.
//!
//! Each job stores its own zone, so a change of the cluster's zone moves no due time.

use axum::Json;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::JobZone;
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::require_version;
use crate::api::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::schedule::{Schedule, ScheduleError};
use crate::state::{Command, Import, Job, Scheduler};

impl Jobs {
    /// Returns the value of `job.zone`, or else the zone that is stored in the log.
    pub(crate) fn cluster_zone(&self) -> Option<String> {
        let stored = || self.with_state(|scheduler| scheduler.zone().map(str::to_owned));
        let configured = self.configured_zone.as_deref().map(str::to_owned);
        configured.or_else(stored)
    }
}

/// Gives a cron schedule without a zone that of the cluster.
pub(super) fn fill_in_zone(jobs: &Jobs, schedule: &mut Schedule) {
    if schedule.is_cron_without_zone() {
        schedule.zone = jobs.cluster_zone();
    }
}

/// Returns the zone of a cron schedule that is saved without one. `stored` is the job that it
/// replaces, which does not move if the cluster's zone has changed since.
pub(super) async fn default_zone(jobs: &Jobs, stored: Option<&Job>) -> Option<String> {
    // The zone may just have been set through another node.
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let cluster_zone = jobs.cluster_zone()?;

    match stored.map(Job::schedule).filter(|it| it.cron.is_some()) {
        Some(schedule) => schedule.zone.clone(),
        None => Some(cluster_zone),
    }
}

/// Returns the name of a zone as the database spells it.
fn canonical_name(name: String) -> Result<String, ChangeError> {
    let zone = diwan_wire_xxl::find_zone(&name).map_err(ScheduleError::from)?;
    Ok(zone.iana_name().map_or(name, str::to_owned))
}

pub(super) async fn get_zone(jobs: Jobs, _: ApiRequest) -> Reply<JobZone> {
    Ok(Json(JobZone {
        zone: jobs.cluster_zone(),
        is_setting: jobs.configured_zone.is_some(),
    }))
}

pub(super) async fn put_zone(jobs: Jobs, call: ApiRequest) -> Reply<JobZone> {
    let JobZone { zone, .. } = call.json()?;
    let zone = canonical_name(zone.ok_or_else(|| ApiError::invalid_field("zone", "required"))?)?;
    if let Some(configured) = jobs.configured_zone.as_deref().filter(|it| *it != zone) {
        return Err(ApiError::invalid_field(
            "zone",
            format!("the setting job.zone is {configured}; change or remove it on all nodes"),
        ));
    }

    require_version(&jobs, Scheduler::stores_time_zone).await?;
    jobs.submit_change(Command::SetZone(zone)).await?;
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    get_zone(jobs, call).await
}

/// Returns the zone that an import stores for the cluster. Adds a note if the cluster's zone
/// changes, or differs from that of the imported jobs.
pub(super) fn adopt_imported_zone(
    jobs: &Jobs,
    imported: Option<String>,
    import: &Import,
    notes: &mut Vec<String>,
) -> Result<Option<String>, ApiError> {
    let imported = imported.map(canonical_name).transpose()?;

    if let Some(current) = jobs.cluster_zone() {
        let mut job_zones = import
            .jobs
            .iter()
            .filter_map(|job| job.spec.schedule.zone.as_deref());
        let source_zone = imported.as_deref().or_else(|| job_zones.next());
        if let Some(source_zone) = source_zone.filter(|it| !it.eq_ignore_ascii_case(&current)) {
            let remedy = match jobs.configured_zone {
                Some(_) => "the setting job.zone",
                None => "`diwan job zone set`",
            };
            notes.push(format!(
                "The imported jobs use {source_zone}, but new jobs use the cluster's time zone \
                 {current}. Change that with {remedy}."
            ));
        }
        return Ok(None);
    }

    let Some(zone) = imported else {
        return Ok(None);
    };
    if !jobs.with_state(Scheduler::stores_time_zone) {
        notes.push(format!(
            "The cluster's time zone is not stored until all nodes are upgraded. Set job.zone to \
             {zone}, so that new jobs use it."
        ));
        return Ok(None);
    }

    notes.push(format!(
        "The cluster's time zone for new jobs becomes {zone}."
    ));
    Ok(Some(zone))
}

//! The admin API that reads a dump of XXL-JOB and imports its jobs.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::{
    self as api, DumpQuery, DumpedJobs, ImportedJobResult, JobImport, JobImportQuery,
    JobImportResult,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_xxl::Database;

use super::{
    ADMIN_BODY_BYTES_MAX, check::parse_spec, check_group, check_job, require_upgrade,
    require_version, upcoming_due_times, zone,
};
use crate::api::{ChangeError, Jobs, SUBMIT_TIMEOUT, mail};
use crate::schedule::Schedule;
use crate::state::{Command, Import, ImportedJob, Job, Scheduler, Spec};

/// Larger IDs would leave too few for new jobs.
const ID_MAX: i32 = 2_000_000_000;
/// Maximum number of jobs that one note names.
const NOTED_JOBS_MAX: usize = 100;

pub(super) async fn read_dump(jobs: Jobs, call: ApiRequest) -> Reply<DumpedJobs> {
    let DumpQuery { zone } = call.query()?;
    let read = move || {
        let database = Database::from_dump(&call.body[..]);
        let import =
            database.and_then(|database| database.import(zone.as_deref().unwrap_or("UTC")));
        let mut import = import.map_err(|error| ApiError::invalid_field("file", error))?;
        import.zone = zone;
        assign_names(&jobs.with_state(Scheduler::clone), &mut import.jobs);

        let names = import.jobs.iter().map(|job| &job.name);
        let existing =
            names.filter(|name| jobs.with_state(|scheduler| scheduler.job(name).is_some()));
        Ok(Json(DumpedJobs {
            existing: existing.cloned().collect(),
            import,
        }))
    };

    tokio::task::spawn_blocking(read)
        .await
        .map_err(ApiError::internal)?
}

/// Gives the jobs of a dump the names that an import would give them. Their links then stay correct
/// if a client imports only some of them.
fn assign_names(state: &Scheduler, dumped: &mut [api::ImportedJob]) {
    let mut import = Import::default();
    for job in dumped.iter() {
        import.jobs.push(ImportedJob {
            id: job.id,
            name: job.name.clone(),
            created_ms: job.created.unwrap_or_default(),
            spec: Spec {
                app: job.spec.app.clone(),
                description: job.spec.description.clone(),
                children: job.spec.children.clone(),
                ..Spec::default()
            },
            ..ImportedJob::default()
        });
    }

    state.assign_names(&mut import);

    for (job, renamed) in dumped.iter_mut().zip(import.jobs) {
        job.name = renamed.name;
        job.spec.description = renamed.spec.description;
        job.spec.children = renamed.spec.children;
    }
}

/// Names the jobs from XXL-JOB that an import lacks. They stay, because the import may be partial
/// or come from another database.
fn note_absent_jobs(state: &Scheduler, import: &Import, notes: &mut Vec<String>) {
    let imported = BTreeSet::from_iter(import.jobs.iter().map(|job| &*job.name));
    let jobs = state.jobs();
    let mut absent = BTreeMap::<&str, Vec<&str>>::new();
    for job in jobs.iter() {
        if job.is_from_xxl_job() && !imported.contains(job.name()) {
            absent.entry(job.app()).or_default().push(job.name());
        }
    }

    for (app, names) in absent {
        let list = list_names(&names);
        notes.push(format!(
            "Application {app} keeps jobs that are not in this import: {list}. \
             Delete those that XXL-JOB no longer has."
        ));
    }
}

/// Reports the existing applications whose executors an import changes.
fn note_changed_addresses(state: &Scheduler, import: &Import, notes: &mut Vec<String>) {
    let imported = BTreeSet::from_iter(import.jobs.iter().map(|job| &*job.name));
    let jobs = state.jobs();
    let describe = |addresses: &[String]| match addresses {
        [] => "its registered executors".to_owned(),
        addresses => addresses.join(", "),
    };

    for group in import
        .groups
        .iter()
        .filter(|group| state.changes_addresses(group))
    {
        let app = &group.app;
        let mut names = Vec::from_iter(jobs.iter().filter(|job| job.app() == app).map(Job::name));
        if names.is_empty() && state.groups().get(app).is_none() {
            continue;
        }

        let mut note = format!(
            "Group {app} changes from {} to {}.",
            describe(state.groups().addresses(app)),
            describe(&group.addresses)
        );

        names.retain(|name| !imported.contains(name));
        if !names.is_empty() {
            note = format!(
                "{note} This also moves jobs that are not in this import: {}.",
                list_names(&names)
            );
        }
        notes.push(note);
    }
}

pub(super) fn list_names(names: &[&str]) -> String {
    let list = names[..names.len().min(NOTED_JOBS_MAX)].join(", ");
    if names.len() > NOTED_JOBS_MAX {
        format!("{list} and {} more", names.len() - NOTED_JOBS_MAX)
    } else {
        list
    }
}

pub(super) async fn import_jobs(jobs: Jobs, call: ApiRequest) -> Reply<JobImportResult> {
    let query: JobImportQuery = call.query()?;
    require_upgrade(&jobs).await?;
    // An earlier log version takes the import without its zone.
    let _ = require_version(&jobs, Scheduler::stores_time_zone).await;
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;

    let dry_run = query.dry_run;
    let planning = jobs.clone();
    let planned =
        tokio::task::spawn_blocking(move || plan_import(&planning, call.json()?, &query)).await;
    let (import, mut result) = planned.map_err(ApiError::internal)??;

    if !dry_run {
        jobs.submit_change(Command::Import(Box::new(import)))
            .await?;
        jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
        // A job that was created meanwhile can have changed the IDs of renumbered jobs.
        for job in &mut result.jobs {
            job.id =
                jobs.with_state(|scheduler| scheduler.job(&job.name).map_or(job.id, |job| job.id));
        }
    }

    Ok(Json(result))
}

/// Validates an import, and predicts its result.
fn plan_import(
    jobs: &Jobs,
    request: JobImport,
    query: &JobImportQuery,
) -> Result<(Import, JobImportResult), ApiError> {
    let mut notes = request.notes;
    let now_ms = jobs.host.state().wall_ms();
    let mut import = validate_import(request.groups, request.jobs, query, now_ms, &mut notes)?;
    import.zone = zone::adopt_imported_zone(jobs, request.zone, &import, &mut notes)?;

    if serde_json::to_vec(&import).map_or(0, |json| json.len()) > ADMIN_BODY_BYTES_MAX {
        return Err(ApiError::invalid(
            "the import exceeds 7 MiB; import the groups in several parts",
        ));
    }

    if !jobs.mailer.has_server()
        && import
            .jobs
            .iter()
            .any(|job| !job.spec.alarm_emails.is_empty())
    {
        notes.push(
            "Jobs have alarm addresses, but no email is sent until job.smtp_server is set."
                .to_owned(),
        );
    }

    let current = jobs.with_state(Scheduler::clone);
    current.assign_names(&mut import);
    note_absent_jobs(&current, &import, &mut notes);
    note_changed_addresses(&current, &import, &mut notes);

    let result = predict_result(current, &import, notes)?;
    Ok((import, result))
}

/// Validates the groups and jobs of a request, and converts them into the command's form.
fn validate_import(
    groups: Vec<api::ExecutorGroup>,
    jobs: Vec<api::ImportedJob>,
    query: &JobImportQuery,
    now_ms: u64,
    notes: &mut Vec<String>,
) -> Result<Import, ApiError> {
    let prefix_error =
        |context: String| move |error: ApiError| ApiError::invalid(format!("{context}: {error}"));
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    let mut check_identity = |kind: &'static str, id: i32, name: &str| {
        let is_valid = (1..=ID_MAX).contains(&id)
            && ids.insert((kind, id))
            && names.insert((kind, name.to_owned()));
        is_valid.then_some(()).ok_or_else(|| {
            ApiError::invalid(
                "its ID and name must be unique, and the ID must be from 1 to 2,000,000,000",
            )
        })
    };

    for group in &groups {
        let checked =
            check_identity("group", group.id, &group.app).and_then(|()| check_group(group));
        // `{:.100}` shortens an overlong name in the error message.
        checked.map_err(prefix_error(format!(
            "group {} ({:.100})",
            group.id, group.app
        )))?;
    }

    let mut import = Import {
        groups,
        jobs: Vec::new(),
        renumber: query.renumber,
        zone: None,
    };

    for job in jobs {
        let context = format!("job {} ({:.100})", job.id, job.name);
        let job =
            check_identity("job", job.id, &job.name).and_then(|()| convert_job(job, now_ms, notes));
        let job = job.map_err(prefix_error(context))?;
        import.jobs.push(ImportedJob {
            is_paused: job.is_stopped || query.paused,
            ..job
        });
    }

    Ok(import)
}

/// Applies an import to a copy of the state, and reports the ID that each job would get. A group or
/// job that cannot keep its ID adds a note.
fn predict_result(
    current: Scheduler,
    import: &Import,
    mut notes: Vec<String>,
) -> Result<JobImportResult, ApiError> {
    let replaces_job = Vec::from_iter(
        import
            .jobs
            .iter()
            .map(|job| current.job(&job.name).is_some()),
    );
    let predicted = current.preview(import).map_err(ChangeError::from)?;
    for group in import
        .groups
        .iter()
        .filter(|group| predicted.groups().id(&group.app) != group.id)
    {
        notes.push(format!(
            "Group {} has the ID {} instead, because its own is in use.",
            group.id,
            predicted.groups().id(&group.app)
        ));
    }

    let mut result = JobImportResult {
        jobs: Vec::new(),
        groups: import.groups.len(),
        notes,
    };
    for (job, replaced) in import.jobs.iter().zip(replaces_job) {
        let id = predicted.job(&job.name).map_or(job.id, |job| job.id);
        if id != job.id {
            result.notes.push(format!(
                "Job {} has the ID {id} instead, because its ID or name is in use.",
                job.id
            ));
        }
        result.jobs.push(ImportedJobResult {
            name: job.name.clone(),
            id,
            replaced,
            paused: job.is_paused,
            stopped: job.is_stopped,
        });
    }

    Ok(result)
}

/// Validates an imported job. Flaws that XXL-JOB tolerates are repaired instead of rejected, and
/// each repair adds a note.
fn convert_job(
    job: api::ImportedJob,
    now_ms: u64,
    notes: &mut Vec<String>,
) -> Result<ImportedJob, ApiError> {
    let id = job.id;
    let mut is_stopped = job.paused;
    let mut spec = parse_spec(serde_json::json!(job.spec))?;

    for address in spec
        .alarm_emails
        .extract_if(.., |address| !mail::is_address(address))
    {
        notes.push(format!(
            "Job {id}: its invalid alarm address {address:?} is left out."
        ));
    }

    if is_stopped && let Err(error) = spec.schedule.timing() {
        notes.push(format!(
            "Job {id}: its invalid schedule is left out ({error})."
        ));
        spec.schedule = Schedule::default();
    }

    check_job(&job.name, &spec)?;
    if !is_stopped && upcoming_due_times(&spec.schedule, now_ms, 1).is_err() {
        notes.push(format!(
            "Job {id} is imported as stopped, because its schedule has expired."
        ));
        is_stopped = true;
    }

    Ok(ImportedJob {
        id,
        name: job.name,
        spec,
        is_paused: is_stopped,
        is_stopped,
        created_ms: job.created.unwrap_or_default(),
        script_ms: job.script_changed.unwrap_or_default(),
        phase_ms: job.phase.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_import_names_the_jobs_that_it_lacks() {
        let job = |id, name: &str| ImportedJob {
            id,
            name: name.into(),
            spec: Spec {
                app: "bank".into(),
                ..Spec::default()
            },
            created_ms: 1_000,
            is_paused: true,
            ..ImportedJob::default()
        };

        let mut import = Import {
            jobs: vec![job(1, "interest"), job(2, "old fee")],
            ..Import::default()
        };
        let state = Scheduler::default().preview(&import).unwrap();

        import.jobs = vec![job(1, "daily interest")];
        state.assign_names(&mut import);
        let mut notes = Vec::new();
        note_absent_jobs(&state, &import, &mut notes);

        assert_eq!(notes.len(), 1);
        assert!(notes[0].contains("import: old fee. "), "{notes:?}");
    }
}

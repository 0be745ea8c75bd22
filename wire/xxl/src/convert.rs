//! Converts the rows of XXL-JOB 2.1 and later to Diwan's jobs and executor groups.

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_admin::job::{
    ExecutorGroup, ImportedJob, JobImport, JobSchedule, JobScript, JobSpec,
};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::de::DeserializeOwned;

use crate::{Database, ImportError, Row, Table};

/// A job's name has at most 255 bytes, and a duplicate needs space for its ID.
const NAME_BYTES_MAX: usize = 240;

/// The delay before a retry. XXL-JOB searches for failed runs at this interval.
///
/// Source (2.5.0):
/// xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/core/thread/JobFailMonitorHelper.java
pub const RETRY_DELAY_MS: u64 = 10_000;

/// Derives a job's name from its `jobDesc`. Returns `None` if that cannot be part of a URL's path.
pub fn job_name(description: &str) -> Option<String> {
    let name = description.replace(char::is_control, " ");
    let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].trim();
    (!matches!(name, "" | "." | "..")).then(|| name.to_owned())
}

/// Splits one of XXL-JOB's comma-separated lists, and removes empty and repeated items.
pub fn split_list(list: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let items = list
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty() && seen.insert(*item));
    items.map(str::to_owned).collect()
}

/// Returns the first seven fields of a cron expression. XXL-JOB 2.x ignores any further ones.
pub fn cron_fields(expression: &str) -> String {
    match expression.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        ref fields @ [_, _, _, _, _, _, _, _, ..] => fields[..7].join(" "),
        _ => expression.to_owned(),
    }
}

/// A row with the name of its table, for error messages.
#[derive(Clone, Copy)]
struct TableRow<'a>(Table, &'a Row);

impl<'a> TableRow<'a> {
    fn text(self, column: &str) -> &'a str {
        self.1.get(column).map_or("", String::as_str)
    }

    /// Returns a column that a later release has renamed.
    fn renamed_column(self, old: &str, new: &str) -> &'a str {
        self.1.get(old).map_or(self.text(new), String::as_str)
    }

    fn error(self, reason: impl ToString) -> ImportError {
        let row = format!("{}, id {:.20}", self.0.name(), self.text("id"));
        ImportError::Row(row, reason.to_string())
    }

    /// Returns a number. XXL-JOB treats a negative timeout or retry count like zero.
    fn number(self, column: &str) -> Result<u64, ImportError> {
        match self.text(column).trim() {
            "" => Ok(0),
            text => match text.parse::<i64>() {
                Ok(number) => Ok(number.max(0).unsigned_abs()),
                Err(_) => Err(self.error(format!("{column}: {text:.40} is not a number"))),
            },
        }
    }

    fn id(self, column: &str) -> Result<i32, ImportError> {
        let id = i32::try_from(self.number(column)?)
            .ok()
            .filter(|id| *id > 0);
        id.ok_or_else(|| self.error(format!("{column}: must be a positive 32-bit number")))
    }

    fn keyword<T: DeserializeOwned + Default>(self, column: &str) -> Result<T, ImportError> {
        match self.text(column) {
            "" => Ok(T::default()),
            name => serde_json::from_value(name.into())
                .map_err(|error| self.error(format!("{column}: {error}"))),
        }
    }

    fn timestamp_ms(self, column: &str, zone: &TimeZone) -> Option<u64> {
        let timestamp_ms = zone.to_timestamp(self.text(column).parse::<DateTime>().ok()?);
        u64::try_from(timestamp_ms.ok()?.as_millisecond()).ok()
    }
}

struct Conversion<'a> {
    zone_name: &'a str,
    zone: TimeZone,
    /// The application of each of XXL-JOB's groups.
    apps: BTreeMap<i32, String>,
    import: JobImport,
}

impl Database {
    /// Converts the database. `zone` is the time zone in which XXL-JOB ran.
    ///
    /// # Errors
    /// The zone is unknown, a table is missing, or a row has a value that XXL-JOB does not write.
    pub fn import(&self, zone: &str) -> Result<JobImport, ImportError> {
        let mut conversion = Conversion {
            zone_name: zone,
            zone: crate::find_zone(zone)?,
            apps: BTreeMap::new(),
            import: JobImport::default(),
        };

        let groups = self.rows_by_id(Table::Groups)?;
        let jobs = self.rows_by_id(Table::Jobs)?;
        if jobs.is_empty() {
            return Err(ImportError::NoJobs);
        }
        if groups.is_empty() {
            return Err(ImportError::NoGroups);
        }

        conversion.convert_groups(&groups)?;
        let mut names = BTreeSet::new();
        for (id, row) in &jobs {
            conversion.convert_job(*id, *row, &mut names)?;
        }
        conversion.link_child_jobs(&jobs);

        for row in self.rows.get(&Table::Users).into_iter().flatten() {
            conversion.report_user(TableRow(Table::Users, row));
        }
        for table in &self.skipped_tables {
            let subject = match table {
                Table::Runs => "The history of runs",
                _ => "The history of scripts, with its remarks,",
            };
            conversion.add_note(format!("{subject} is left out ({}).", table.name()));
        }

        Ok(conversion.import)
    }

    fn rows_by_id(&self, table: Table) -> Result<BTreeMap<i32, TableRow<'_>>, ImportError> {
        let mut rows = BTreeMap::new();
        for row in self.rows.get(&table).into_iter().flatten() {
            let row = TableRow(table, row);
            // A script may leave the ID to `AUTO_INCREMENT`.
            let next_id = rows
                .last_key_value()
                .map_or(1, |(last, _)| i32::saturating_add(*last, 1));
            let id = if row.1.contains_key("id") {
                row.id("id")?
            } else {
                next_id
            };
            if rows.insert(id, row).is_some() {
                return Err(row.error("the ID appears twice; dump only one database"));
            }
        }

        Ok(rows)
    }
}

impl Conversion<'_> {
    fn add_note(&mut self, note: String) {
        self.import.notes.push(note);
    }

    /// Converts the groups. Diwan has one for each application, and XXL-JOB can have several.
    fn convert_groups(&mut self, rows: &BTreeMap<i32, TableRow<'_>>) -> Result<(), ImportError> {
        let mut groups = Vec::new();
        for (id, row) in rows {
            let is_static = row.number("address_type")? != 0;
            groups.push(ExecutorGroup {
                id: *id,
                app: row.text("app_name").trim().to_owned(),
                title: row.renamed_column("title", "name").to_owned(),
                // For other groups, the column only caches the registrations.
                addresses: split_list(if is_static {
                    row.text("address_list")
                } else {
                    ""
                }),
            });
            if !row.text("access_token").is_empty() {
                self.add_note(format!(
                    "Group {id}: its access token is left out. Set it with `diwan job token set APP --stdin`."
                ));
            }
        }

        // Executors register under the application's name, so a group that relies on that keeps it.
        groups.sort_by_key(|group| !group.addresses.is_empty());
        let mut owners = BTreeMap::new();
        for mut group in groups {
            let id = group.id;
            // The first group with a name owns it. A later one is merged into it, or renamed if it
            // has its own addresses.
            let owner = *owners.entry(group.app.clone()).or_insert(group.id);
            if owner != id && group.addresses.is_empty() {
                self.add_note(format!("Group {id} is left out. Its jobs join group {owner}, which has the same executors."));
                self.apps.insert(id, group.app);
                continue;
            }

            if owner != id {
                group.app = format!("{}-{id}", group.app);
                self.add_note(format!(
                    "Group {id} is renamed to {}, because group {owner} has the same appname.",
                    group.app
                ));
            }

            self.apps.insert(id, group.app.clone());
            self.import.groups.push(group);
        }
        Ok(())
    }

    fn convert_schedule(
        &mut self,
        id: i32,
        row: TableRow<'_>,
        is_stopped: bool,
    ) -> Result<JobSchedule, ImportError> {
        // Up to 2.2, every job has a cron expression.
        let value = row.renamed_column("job_cron", "schedule_conf").trim();
        let period_ms = value
            .parse::<u32>()
            .ok()
            .map(|seconds| u64::from(seconds) * 1_000);

        let mut schedule = JobSchedule::default();
        match (row.text("schedule_type"), period_ms) {
            ("NONE", _) => {}
            ("" | "CRON", _) if value.is_empty() => {}
            ("" | "CRON", _) => {
                let day = value.split_ascii_whitespace().nth(3).unwrap_or_default();
                if day.contains(['W', 'w']) {
                    self.add_note(format!(
                        "Job {id}: the day {day} of its cron expression can have other due times \
                         than in XXL-JOB. Check them with `diwan job next`."
                    ));
                }
                schedule.cron = Some(cron_fields(value));
                schedule.zone = Some(self.zone_name.to_owned());
            }
            ("FIX_RATE", Some(_)) => schedule.every_ms = period_ms,
            ("FIX_DELAY", Some(_)) => schedule.delay_ms = period_ms,
            (kind, _) if is_stopped => self.add_note(format!(
                "Job {id}: its invalid schedule {kind} {value:?} is left out."
            )),
            (kind, _) => return Err(row.error(format!("invalid schedule {kind} {value:?}"))),
        }

        Ok(schedule)
    }

    /// Converts one row of `xxl_job_info`. `names` holds the job names in use, because Diwan's must
    /// be unique.
    fn convert_job(
        &mut self,
        id: i32,
        row: TableRow<'_>,
        names: &mut BTreeSet<String>,
    ) -> Result<(), ImportError> {
        let description = row.renamed_column("job_desc", "name");
        let group = row.id("job_group").unwrap_or_default();
        let Some(app) = self.apps.get(&group).cloned() else {
            self.add_note(format!(
                "Job {id} ({description}) is left out, because its group {group} does not exist."
            ));
            return Ok(());
        };

        let mut name = job_name(description).unwrap_or_else(|| format!("job {id}"));
        while !names.insert(name.clone()) {
            name = format!("{name} ({id})");
        }

        let paused = row.number("trigger_status")? == 0;
        let script = match row.text("glue_type") {
            "" | "BEAN" => None,
            kind => Some(JobScript {
                kind: kind.to_owned(),
                source: row.text("glue_source").to_owned(),
            }),
        };

        let spec = JobSpec {
            app,
            handler: row.text("executor_handler").to_owned(),
            params: row.text("executor_param").to_owned(),
            schedule: self.convert_schedule(id, row, paused)?,
            misfire: row.keyword("misfire_strategy")?,
            route: row.keyword("executor_route_strategy")?,
            block: row.keyword("executor_block_strategy")?,
            timeout_ms: row.number("executor_timeout")?.saturating_mul(1_000),
            retries: u32::try_from(row.number("executor_fail_retry_count")?).unwrap_or(u32::MAX),
            retry_ms: RETRY_DELAY_MS,
            alarm_emails: split_list(row.text("alarm_email")),
            script,
            description: if description == name { "" } else { description }.to_owned(),
            author: row.text("author").to_owned(),
            ..JobSpec::default()
        };

        let next_ms = row.number("trigger_next_time")?;
        self.import.jobs.push(ImportedJob {
            name,
            id,
            paused,
            created: row.timestamp_ms("add_time", &self.zone),
            script_changed: spec
                .script
                .as_ref()
                .and(row.timestamp_ms("glue_updatetime", &self.zone)),
            // The next trigger time gives a fixed-rate schedule its phase.
            phase: spec.schedule.every_ms.map(|_| next_ms).filter(|ms| *ms > 0),
            spec,
        });
        Ok(())
    }

    /// Adds the child jobs, except for those that do not exist or would form a cycle.
    fn link_child_jobs(&mut self, rows: &BTreeMap<i32, TableRow<'_>>) {
        let jobs = self.import.jobs.iter();
        let names: BTreeMap<i32, String> = jobs.map(|job| (job.id, job.name.clone())).collect();
        let mut edges = BTreeMap::<i32, Vec<i32>>::new();

        for job in &mut self.import.jobs {
            for child in split_list(rows[&job.id].text("child_jobid")) {
                let reason = match child.parse().ok().and_then(|id| names.get_key_value(&id)) {
                    None => "it does not exist",
                    Some((id, _)) if is_reachable(&edges, *id, job.id) => "it would form a cycle",
                    Some((id, name)) => {
                        edges.entry(job.id).or_default().push(*id);
                        job.spec.children.push(name.clone());
                        continue;
                    }
                };
                let note = format!(
                    "Job {}: its child {child} is left out, because {reason}.",
                    job.id
                );
                self.import.notes.push(note);
            }
        }
    }

    /// Reports a user. The passwords are unsalted hashes, which Diwan does not accept.
    fn report_user(&mut self, row: TableRow<'_>) {
        let groups = split_list(row.text("permission"));
        let apps = groups
            .iter()
            .filter_map(|id| self.apps.get(&id.parse().ok()?));
        let grants = Vec::from_iter(apps.map(|app| format!("@jobs/{app}")));

        let permissions = match row.text("role") {
            "1" => "the role operator".to_owned(),
            _ if grants.is_empty() => "no permissions".to_owned(),
            _ => format!("write access to {}", grants.join(", ")),
        };
        let name = row.text("username");
        self.add_note(format!(
            "User {name} is left out. The equivalent user has {permissions}."
        ));
    }
}

fn is_reachable(edges: &BTreeMap<i32, Vec<i32>>, from: i32, to: i32) -> bool {
    let mut pending = vec![from];
    let mut seen = BTreeSet::new();
    while let Some(id) = pending.pop() {
        if id == to {
            return true;
        }
        pending.extend(
            edges
                .get(&id)
                .filter(|_| seen.insert(id))
                .into_iter()
                .flatten(),
        );
    }
    false
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fuzz::DUMP;

    fn import_dump(dump: &str) -> Result<JobImport, ImportError> {
        Database::from_dump(dump.as_bytes())?.import("Asia/Shanghai")
    }

    #[test]
    fn jobs_keep_their_ids_and_omissions_are_reported() {
        let import = import_dump(DUMP).unwrap();
        assert_eq!(
            json!(import.groups),
            json!([
                { "id": 2, "app": "bank", "title": "Bank", "addresses": [] },
                { "id": 1, "app": "bank-1", "title": "Fixed", "addresses": ["http://a:1/", "http://b:1/"] },
            ])
        );

        let [interest, poll] = &import.jobs[..] else {
            panic!("{:?}", import.jobs)
        };
        assert_eq!(
            (interest.id, &*interest.name, interest.paused),
            (7, "Interest", false)
        );
        assert_eq!(
            interest.spec.schedule.cron.as_deref(),
            Some("0 0 2 * * ? *")
        );
        assert_eq!(interest.spec.retry_ms, 10_000);
        assert_eq!(interest.spec.children, ["Interest (8)"]);
        assert_eq!(interest.spec.alarm_emails, ["a@x.test", "b@x.test"]);
        assert_eq!(
            (&*interest.spec.app, interest.spec.timeout_ms),
            ("bank", 30_000)
        );

        // The second job has the same description as the first, so its name includes its ID.
        assert_eq!(
            (&*poll.spec.app, &*poll.spec.description, poll.paused),
            ("bank-1", "Interest", true)
        );
        assert_eq!(
            (poll.spec.schedule.every_ms, poll.phase),
            (Some(5_000), Some(1_700_000_002_000))
        );
        assert_eq!(poll.script_changed, Some(1_609_430_400_000));

        assert_eq!(
            import.notes,
            [
                "Group 3 is left out. Its jobs join group 2, which has the same executors.",
                "Group 1 is renamed to bank-1, because group 2 has the same appname.",
                "Job 9 (Orphan) is left out, because its group 5 does not exist.",
                "Job 7: its child 9 is left out, because it does not exist.",
                "Job 8: its child 7 is left out, because it would form a cycle.",
                "User ann is left out. The equivalent user has write access to @jobs/bank.",
                "The history of runs is left out (xxl_job_log).",
            ]
        );
    }

    #[test]
    fn nearest_weekday_schedule_produces_a_note() {
        for (days, is_named) in [
            ("1W,15W * ?", true),
            ("31w * ?", true),
            ("LW * ?", true),
            ("? * WED", false),
        ] {
            let dump = format!(
                "INSERT INTO xxl_job_group (id, app_name) VALUES (1, 'a');
                 INSERT INTO xxl_job_info (job_group, job_cron) VALUES (1, '0 0 2 {days}');"
            );
            let notes = import_dump(&dump).unwrap().notes.concat();
            assert_eq!(notes.starts_with("Job 1: the day"), is_named, "{days}");
        }
    }

    #[test]
    fn the_columns_of_old_and_future_releases_are_read() {
        let group = "INSERT INTO xxl_job_group (id, app_name) VALUES (1, 'a');";
        for job in [
            "(job_group, job_desc, job_cron) VALUES (1, 'x', '0 0 2 * * ?')",
            "(job_group, name, schedule_type, schedule_conf) VALUES (1, 'x', 'CRON', '0 0 2 * * ?')",
        ] {
            let import = import_dump(&format!("{group} INSERT INTO xxl_job_info {job};")).unwrap();
            let job = &import.jobs[0];
            assert_eq!(
                (job.id, &*job.name, job.spec.schedule.cron.as_deref()),
                (1, "x", Some("0 0 2 * * ?"))
            );
        }

        let error = import_dump(&DUMP.replace("'ROUND'", "'BEST'"))
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("xxl_job_info, id 7: executor_route_strategy: unknown variant"),
            "{error}"
        );
    }
}

//! Executor groups: the IDs by which XXL-JOB's API names applications, and static addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_storage_service_host::Output;
use diwan_wire_admin::job::ExecutorGroup;
use serde::{Deserialize, Serialize};

use super::executors::stable_hash;
use super::job::is_default;
use super::{CommandResult, Rejection, Scheduler, Spec};

const GROUPS_MAX: usize = 10_000;
/// An application without a stored group has an ID from this number on, derived from its name.
const FIRST_DERIVED_ID: i32 = 1_000_000_000;

/// The stored groups. It is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups {
    by_app: Arc<BTreeMap<String, ExecutorGroup>>,
    last_id: i32,
    /// The `appname` of each additional group of an application, by the group's generated name.
    #[serde(default, skip_serializing_if = "is_default")]
    appnames: Arc<BTreeMap<String, String>>,
}

impl Groups {
    /// Iterates over the stored groups in the order of their applications.
    pub fn iter(&self) -> impl Iterator<Item = &ExecutorGroup> {
        self.by_app.values()
    }

    /// Returns the stored group of an application.
    pub fn get(&self, app: &str) -> Option<&ExecutorGroup> {
        self.by_app.get(app)
    }

    /// Returns the ID of an application's group, whether that is stored or not.
    pub fn id(&self, app: &str) -> i32 {
        let derived =
            || FIRST_DERIVED_ID + (stable_hash(&[app.as_bytes()]) % FIRST_DERIVED_ID as u64) as i32;
        self.get(app).map_or_else(derived, |group| group.id)
    }

    /// Returns the name under which the executors of a group register.
    pub fn appname<'a>(&'a self, app: &'a str) -> &'a str {
        self.appnames.get(app).map_or(app, String::as_str)
    }

    /// Iterates over the applications whose executors register under `appname`.
    pub fn apps_with_appname<'a>(&'a self, appname: &'a str) -> impl Iterator<Item = &'a str> {
        let additional = self
            .appnames
            .iter()
            .filter(move |(_, name)| *name == appname);
        std::iter::once(appname).chain(additional.map(|(app, _)| &**app))
    }

    /// Returns the static addresses of an application. Without any, its registrations apply.
    pub fn addresses(&self, app: &str) -> &[String] {
        self.get(app).map_or(&[], |group| &group.addresses)
    }

    /// Returns the other application whose group has the ID of `group`.
    pub(super) fn app_with_same_id(&self, group: &ExecutorGroup) -> Option<&str> {
        let conflicting = self
            .iter()
            .find(|other| other.id == group.id && other.app != group.app);
        conflicting.map(|conflicting| &*conflicting.app)
    }

    pub(super) fn put(&mut self, mut group: ExecutorGroup) -> CommandResult {
        let current = self.get(&group.app).map(|current| current.id);
        if current.is_none() && self.by_app.len() >= GROUPS_MAX {
            return Err(Rejection::Conflict(format!(
                "there can be at most {GROUPS_MAX} executor groups"
            )));
        }

        if group.id == 0 {
            group.id = current.unwrap_or(self.last_id + 1);
        }
        let id = group.id;
        if id < FIRST_DERIVED_ID {
            self.last_id = self.last_id.max(id);
        }

        Arc::make_mut(&mut self.by_app).insert(group.app.clone(), group);
        Ok(id.unsigned_abs().into())
    }

    fn remove(&mut self, app: &str) -> Option<ExecutorGroup> {
        Arc::make_mut(&mut self.appnames).remove(app);
        Arc::make_mut(&mut self.by_app).remove(app)
    }
}

impl Scheduler {
    /// Returns the stored executor groups.
    pub fn groups(&self) -> &Groups {
        &self.head.groups
    }

    pub(super) fn add_group(&mut self, mut group: ExecutorGroup) -> CommandResult {
        let appname = group.app.clone();
        while self.is_application(&group.app) {
            group.app = format!("{}#{}", group.app, self.head.groups.last_id + 1);
        }

        let app = group.app.clone();
        let id = self.head.groups.put(group)?;
        Arc::make_mut(&mut self.head.groups.appnames).insert(app, appname);
        Ok(id)
    }

    fn is_application(&self, app: &str) -> bool {
        self.head.groups.get(app).is_some() || self.jobs.pages().iter().any(|job| job.app() == app)
    }

    pub(super) fn put_group(
        &mut self,
        group: ExecutorGroup,
        renames: Option<String>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let new_app = group.app.clone();
        let old_app = renames.filter(|old_app| *old_app != group.app);

        // The changes go to a copy, so that an error leaves the stored groups unchanged.
        let mut groups = self.head.groups.clone();

        if let Some(old_app) = &old_app {
            if groups.get(&new_app).is_some() {
                return Err(Rejection::Conflict(format!(
                    "the group {new_app:?} already exists"
                )));
            }
            groups.remove(old_app);
        }

        let id = groups.put(group)?;
        self.head.groups = groups;

        if let Some(old_app) = old_app {
            for job in self.jobs().iter().filter(|job| job.app() == old_app) {
                self.replace_definition(
                    job.id,
                    Spec {
                        app: new_app.clone(),
                        ..Arc::unwrap_or_clone(job.spec())
                    },
                );
                self.request_plan_if_needed(job.id, output);
            }
        }
        Ok(id)
    }

    pub(super) fn remove_group(&mut self, app: &str) -> CommandResult {
        self.head.hidden.remove_app(app);
        Ok(self.head.groups.remove(app).is_some().into())
    }
}

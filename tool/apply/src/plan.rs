//! The changes that make a cluster match a directory.

use std::collections::BTreeMap;
use std::fmt;

use diwan_app_admin_client::Request;
use diwan_wire_admin::Revision;
use serde::Serialize;

use crate::directory::{Declared, ObjectId};
use crate::ownership::OWNERSHIP_FILE;
use crate::sections::SECTIONS;
use crate::{Cluster, Directory, Error, Problem};

/// The objects that a plan covers.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// The objects in the files.
    Declared,
    /// Also the objects that the directory owns. Those without a file are deleted.
    Owned,
    /// The objects whose files have been added, changed or deleted since an earlier reading.
    ChangedSince(&'a Directory),
}

/// The way in which changes are made.
pub enum Mode {
    Write,
    /// The changes of configurations become one proposal, and nothing is written.
    Propose {
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Create,
    Update,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Planned,
    Done,
    /// A proposal waits for its approval. It may be from an earlier run.
    Proposed,
    /// The change is of a kind that has no approvals.
    CannotBeProposed,
}

/// The change of one object.
#[derive(Debug, Serialize)]
pub struct Change {
    pub action: Action,
    pub kind: &'static str,
    pub name: String,
    pub diff: String,
    pub status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proposal: Option<u64>,
    /// The request that makes the change, until it has been sent.
    #[serde(skip)]
    pub(crate) request: Option<Request>,
}

impl Change {
    pub(crate) fn new(
        action: Action,
        kind: &'static str,
        name: &str,
        diff: String,
        request: Request,
    ) -> Self {
        Self {
            action,
            kind,
            name: name.to_owned(),
            diff,
            status: Status::Planned,
            proposal: None,
            request: Some(request),
        }
    }

    /// Returns the change that creates `object`, or updates it if it exists.
    pub(crate) fn write(object: &Declared, exists: bool, diff: String, request: Request) -> Self {
        let action = if exists {
            Action::Update
        } else {
            Action::Create
        };
        Self::new(action, object.kind, &object.name, diff, request)
    }

    pub(crate) fn delete(kind: &'static str, name: &str, request: Request) -> Self {
        Self::new(Action::Delete, kind, name, String::new(), request)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.action {
            Action::Create => "create",
            Action::Update => "update",
            Action::Delete => "delete",
        };
        write!(out, "{verb} {} {}", self.kind, self.name)
    }
}

/// The differences between a directory and a cluster, in the order in which they are removed.
#[derive(Serialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub warnings: Vec<String>,
    /// A protected namespace that the plan would write to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protected_namespace: Option<String>,
    #[serde(skip)]
    mode: Mode,
    /// The request that proposes all planned changes, until it has been sent.
    #[serde(skip)]
    pub(crate) proposal: Option<Request>,
}

impl Plan {
    /// Reads the cluster, and compares it with `directory`. It changes nothing.
    ///
    /// The content of an object is checked only if it differs, so that a directory can hold
    /// everything that a cluster has accepted from a client or an earlier release.
    pub fn new(
        directory: &Directory,
        cluster: &Cluster,
        scope: Scope<'_>,
        mode: Mode,
    ) -> Result<Self, Error> {
        if matches!(scope, Scope::Owned) && directory.ownership.is_none() {
            return Err(Error::NoOwnership(directory.path.join(OWNERSHIP_FILE)));
        }

        let mut planner = Planner {
            cluster,
            directory,
            scope,
            section: 0,
            plan: Self {
                changes: Vec::new(),
                warnings: directory.warnings.clone(),
                protected_namespace: None,
                mode,
                proposal: None,
            },
            problems: Vec::new(),
        };
        for (index, section) in SECTIONS.iter().enumerate() {
            planner.section = index;
            let objects = planner.selected_objects();
            if !objects.is_empty() || planner.may_delete() {
                (section.plan)(&mut planner, &objects)?;
            }
        }

        if !planner.problems.is_empty() {
            return Err(Error::Invalid(planner.problems));
        }
        Ok(planner.plan)
    }

    /// Makes the changes one after another, and stops at the first that fails.
    pub fn execute(&mut self, cluster: &Cluster) -> Result<(), Error> {
        if let Some(namespace) = &self.protected_namespace {
            return Err(Error::Protected(namespace.clone()));
        }

        if let Some(request) = self.proposal.take() {
            let Revision { revision } = cluster.fetch(request)?;
            for change in self
                .changes
                .iter_mut()
                .filter(|it| it.status == Status::Planned)
            {
                change.status = Status::Proposed;
                change.proposal = Some(revision);
            }
        }

        let changes = self.changes.iter_mut();
        let pending =
            Vec::from_iter(changes.filter_map(|change| Some((change.request.take()?, change))));
        let total = pending.len();

        for (done, (request, change)) in pending.into_iter().enumerate() {
            let response = cluster.send(request).map_err(|cause| Error::Interrupted {
                object: change.to_string(),
                cause: cause.into(),
                done,
                total,
            })?;

            change.status = Status::Done;

            let warnings = response["warnings"].as_array().into_iter().flatten();
            let messages = warnings.filter_map(|warning| warning.as_str());
            self.warnings
                .extend(messages.map(|text| format!("{} {}: {text}", change.kind, change.name)));
        }
        Ok(())
    }
}

/// The state of a plan while one section adds its changes.
pub(crate) struct Planner<'a> {
    pub(crate) cluster: &'a Cluster,
    directory: &'a Directory,
    scope: Scope<'a>,
    /// The index of the current section.
    section: usize,
    pub(crate) plan: Plan,
    pub(crate) problems: Vec<Problem>,
}

impl<'a> Planner<'a> {
    fn objects_in(&self, directory: &'a Directory) -> &'a BTreeMap<ObjectId, Declared> {
        &directory.sections[self.section]
    }

    fn selected_objects(&self) -> Vec<&'a Declared> {
        let is_selected = |(id, object): &(&ObjectId, &Declared)| match self.scope {
            Scope::ChangedSince(earlier) => self
                .objects_in(earlier)
                .get(id)
                .is_none_or(|old| old.value != object.value),
            _ => true,
        };
        let objects = self.objects_in(self.directory).iter().filter(is_selected);
        objects.map(|(_, object)| object).collect()
    }

    /// Returns the reason for the proposal, or `None` if the plan makes its changes.
    pub(crate) fn proposal_reason(&self) -> Option<&str> {
        match &self.plan.mode {
            Mode::Write => None,
            Mode::Propose { reason } => Some(reason),
        }
    }

    /// Returns whether a problem would also stop the later edits of a followed directory.
    pub(crate) fn is_following(&self) -> bool {
        matches!(self.scope, Scope::ChangedSince(_))
    }

    /// Returns whether `owns.json` lists objects of this section, but not this one.
    pub(crate) fn is_foreign(&self, owned_path: &str) -> bool {
        let key = SECTIONS[self.section].key;
        let ownership = self.directory.ownership.as_ref();
        ownership.is_some_and(|it| it.has_section(key) && !it.owns(key, owned_path))
    }

    /// Returns whether [`Self::should_delete`] can be true in this section.
    pub(crate) fn may_delete(&self) -> bool {
        match (self.scope, &self.directory.ownership) {
            (Scope::Owned, Some(ownership)) => ownership.has_section(SECTIONS[self.section].key),
            (Scope::ChangedSince(earlier), _) => {
                let mut earlier_ids = self.objects_in(earlier).keys();
                earlier_ids.any(|id| !self.objects_in(self.directory).contains_key(id))
            }
            _ => false,
        }
    }

    /// Returns whether a stored object must be deleted. `owned_path` is its name in `owns.json`.
    pub(crate) fn should_delete(&self, kind: &'static str, name: &str, owned_path: &str) -> bool {
        let id = (kind, name.to_owned());
        if self.objects_in(self.directory).contains_key(&id) {
            return false;
        }

        match (self.scope, &self.directory.ownership) {
            (Scope::Owned, Some(ownership)) => {
                ownership.owns(SECTIONS[self.section].key, owned_path)
            }
            (Scope::ChangedSince(earlier), _) => self.objects_in(earlier).contains_key(&id),
            _ => false,
        }
    }

    /// Adds a change of a kind that has no approvals.
    pub(crate) fn add(&mut self, mut change: Change) {
        if self.proposal_reason().is_some() {
            change.status = Status::CannotBeProposed;
            change.request = None;
        }
        self.plan.changes.push(change);
    }

    /// Records a problem of a part of an object, which stops the whole plan.
    pub(crate) fn reject(&mut self, object: &Declared, part: &str, reason: impl fmt::Display) {
        self.problems.push(describe_part(object, part, &reason));
    }

    pub(crate) fn warn(&mut self, object: &Declared, part: &str, reason: impl fmt::Display) {
        self.plan
            .warnings
            .push(describe_part(object, part, &reason).to_string());
    }
}

fn describe_part(object: &Declared, part: &str, reason: &dyn fmt::Display) -> Problem {
    let Declared { kind, name, .. } = object;
    object
        .location_of(part)
        .describe(format!("{kind} {name}: {reason}"))
}

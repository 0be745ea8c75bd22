//! The findings of a migration, and their output.

use std::collections::BTreeSet;

use diwan_core_terminal::{format_count, print_text, replace_control_chars};
use serde::Serialize;

use crate::Error;

/// The relation between an object on the source and on the target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "reason")]
pub(crate) enum State {
    Missing,
    /// The target has an unchanged copy of an earlier value.
    Outdated,
    /// The source has deleted the object, and the target has an unchanged copy.
    Removed,
    ChangedOnTarget,
    DeletedOnTarget,
    OnlyOnTarget,
    /// The object cannot be copied.
    Failed(String),
    /// The target has no equivalent of this part of the object. It does not count as a difference.
    Omitted(String),
    /// The object is copied, but the operator should check it. It does not count as a difference.
    Warning(String),
}

impl State {
    /// Returns whether the target lacks something that a migration is meant to copy.
    pub(crate) fn is_difference(&self) -> bool {
        !matches!(
            self,
            Self::OnlyOnTarget | Self::Omitted(_) | Self::Warning(_)
        )
    }

    /// Returns whether the source's value is to be written.
    pub(crate) fn needs_copy(&self, overwrite: bool) -> bool {
        match self {
            Self::Missing | Self::Outdated => true,
            Self::ChangedOnTarget | Self::DeletedOnTarget => overwrite,
            _ => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Finding {
    /// The type of the object, such as `config`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) state: State,
    /// Whether the migration has resolved the difference.
    pub(crate) done: bool,
}

impl Finding {
    pub(crate) fn new(kind: &'static str, name: &impl ToString, state: State) -> Self {
        Self {
            kind,
            name: name.to_string(),
            state,
            done: false,
        }
    }

    /// Records the result of the write that was to resolve the difference.
    ///
    /// # Errors
    /// The write has failed in a way that also affects the remaining writes.
    pub(crate) fn with_write_result(self, result: Result<(), Error>) -> Result<Self, Error> {
        match result {
            Ok(()) => Ok(Self { done: true, ..self }),
            Err(error) if error.concerns_one_object() => Ok(Self {
                state: State::Failed(error.to_string()),
                ..self
            }),
            Err(error) => Err(error),
        }
    }

    fn describe(&self) -> String {
        let state = match (&self.state, self.done) {
            (State::Missing | State::DeletedOnTarget, true) => "created",
            (State::Removed, true) => "deleted",
            (_, true) => "updated",
            (State::Missing, _) => "missing on the target",
            (State::Outdated, _) => "outdated on the target",
            (State::Removed, _) => "deleted on the source",
            (State::ChangedOnTarget, _) => "changed on the target; --overwrite replaces it",
            (State::DeletedOnTarget, _) => "deleted on the target; --overwrite restores it",
            (State::OnlyOnTarget, _) => "only on the target",
            (State::Failed(reason), _) => &format!("not copied: {reason}"),
            (State::Omitted(omission), _) => &format!("left out: {omission}"),
            (State::Warning(warning), _) => &format!("warning: {warning}"),
        };
        format!("{} {}: {state}", self.kind, self.name)
    }
}

/// A difference, with the write that resolves it if one is permitted.
pub(crate) struct Step<W> {
    pub(crate) finding: Finding,
    pub(crate) write: Option<W>,
}

impl<W> Step<W> {
    /// Returns a step that only reports.
    pub(crate) fn report(kind: &'static str, name: &impl ToString, state: State) -> Self {
        Self {
            finding: Finding::new(kind, name, state),
            write: None,
        }
    }
}

/// Prints findings. It prints a lasting difference or error only when it first appears.
#[derive(Clone)]
pub(crate) struct Report {
    json: bool,
    lasting: BTreeSet<Finding>,
    /// The lasting findings that have appeared since the last [`Self::end_round`].
    repeated: BTreeSet<Finding>,
    last_error: Option<String>,
    changes: usize,
}

impl Report {
    pub(crate) fn new(json: bool) -> Self {
        Self {
            json,
            lasting: BTreeSet::new(),
            repeated: BTreeSet::new(),
            last_error: None,
            changes: 0,
        }
    }

    pub(crate) fn print(&mut self, finding: Finding) {
        let line = if self.json {
            serde_json::to_string(&finding).unwrap_or_default()
        } else {
            replace_control_chars(&finding.describe())
        };

        if finding.done {
            self.changes += 1;
            self.lasting.retain(|existing| {
                (existing.kind, &existing.name) != (finding.kind, &finding.name)
            });
        } else {
            self.repeated.insert(finding.clone());
            if !self.lasting.insert(finding) {
                return;
            }
        }

        print_text(&(line + "\n"));
    }

    /// Forgets the findings that a complete round has looked for and not found, so that they are
    /// printed again if they return.
    pub(crate) fn end_round(&mut self, was_compared: impl Fn(&Finding) -> bool) {
        let repeated = std::mem::take(&mut self.repeated);
        self.lasting
            .retain(|finding| repeated.contains(finding) || !was_compared(finding));
    }

    /// Prints a line for people, which JSON output omits.
    pub(crate) fn note(&self, line: &str) {
        if !self.json {
            print_text(&(replace_control_chars(line) + "\n"));
        }
    }

    /// Prints a warning when a repeated task starts to fail, and a note when it recovers.
    pub(crate) fn record_attempt(&mut self, task: &str, result: Result<(), Error>) {
        let error = result
            .err()
            .map(|error| replace_control_chars(&error.to_string()));
        match (&self.last_error, &error) {
            (None, Some(error)) => eprintln!("warning: cannot {task}, retrying: {error}"),
            (Some(_), None) => eprintln!("note: able to {task} again"),
            _ => {}
        }
        self.last_error = error;
    }

    /// Prints the final comparison. Returns whether the target has everything that the source has.
    pub(crate) fn conclude(&mut self, differences: Vec<Finding>) -> bool {
        let mut count = 0;
        let mut has_omissions = false;

        for finding in differences {
            has_omissions |= matches!(finding.state, State::Omitted(_));
            count += usize::from(finding.state.is_difference());
            // The failure of the write has already explained this difference.
            let is_same = |existing: &Finding| {
                (existing.kind, &existing.name) == (finding.kind, &finding.name)
                    && !matches!(existing.state, State::Omitted(_) | State::Warning(_))
            };
            if !self.lasting.iter().any(is_same) {
                self.print(finding);
            }
        }

        let changes = format_count(self.changes, "change");
        self.note(&match count {
            0 if has_omissions => {
                format!("Made {changes}. The target has everything that was not left out.")
            }
            0 => format!("Made {changes}. The target has everything that the source has."),
            _ => format!(
                "Made {changes}. Found {}.",
                format_count(count, "difference")
            ),
        });

        count == 0
    }

    /// Prints the plan of a dry run.
    pub(crate) fn preview(&mut self, findings: Vec<Finding>, writes: usize) {
        findings.into_iter().for_each(|finding| self.print(finding));
        let changes = format_count(writes, "change");
        self.note(&format!("Dry run: the migration would make {changes}."));
    }
}

//! The explanation of each state of a branch, and its ways out.

use std::collections::BTreeSet;

use diwan_core_terminal::format_count;
use diwan_wire_admin::tx::{Branch, Branches, Transaction};

use crate::database::xa_id;
use crate::explain::Options;
use crate::repair::{
    UndoLog, UndoRows, columns_without_increment, discard_outside_change, keep_outside_change,
    subtract_increment,
};
use crate::report::{Advice, DirtyRow, Finding, Step, WayOut};
use crate::rows::{BranchRows, Row, Version};
use crate::value::Value;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Undecided,
    Commit,
    Rollback,
    Finished,
}

impl Phase {
    pub(crate) fn of(transaction: &Transaction) -> Self {
        match &*transaction.status {
            _ if transaction.ended_ms.is_some() => Self::Finished,
            "Begin" => Self::Undecided,
            status if status.contains("Rollback") => Self::Rollback,
            _ => Self::Commit,
        }
    }

    fn noun(self) -> &'static str {
        if self == Self::Commit {
            "commit"
        } else {
            "rollback"
        }
    }
}

/// The place of a branch among the unfinished branches that have changed its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    Newest,
    BehindNewerBranch,
}

/// Returns whether the coordinator continues to call the branches by itself.
fn is_retried(transaction: &Transaction) -> bool {
    !transaction.status.ends_with("Failed") && !transaction.status.starts_with("Stop")
}

pub(crate) fn explain_status(transaction: &Transaction) -> String {
    let phase = Phase::of(transaction);
    let noun = phase.noun();
    match phase {
        Phase::Finished => "The transaction has finished, and holds no locks.".to_owned(),
        Phase::Undecided => {
            "The application has not committed or rolled back yet. The coordinator \
            rolls the transaction back at its timeout."
                .to_owned()
        }
        _ if is_retried(transaction) => {
            format!(
                "The {noun} is in progress. The coordinator retries it until each branch confirms."
            )
        }
        _ => format!(
            "The {noun} has stopped. The coordinator calls no branch until an operator acts."
        ),
    }
}

impl Advice {
    pub(crate) fn new(finding: Finding, explanation: impl Into<String>) -> Self {
        Self {
            finding,
            explanation: explanation.into(),
            dirty_rows: Vec::new(),
            ways_out: Vec::new(),
        }
    }

    fn add_way(&mut self, name: &'static str, description: impl Into<String>, steps: Vec<Step>) {
        let description = description.into();
        self.ways_out.push(WayOut {
            name,
            description,
            steps,
        });
    }
}

pub(crate) struct Adviser<'a> {
    pub(crate) transaction: &'a Transaction,
    pub(crate) branch: &'a Branch,
    pub(crate) phase: Phase,
    pub(crate) options: &'a Options,
    /// Whether all branches that the coordinator calls before this one have finished.
    pub(crate) is_next: bool,
}

impl Adviser<'_> {
    fn has_failed(&self) -> bool {
        let status = &self.branch.status;
        // Earlier releases did not record the response that made a transaction fail.
        let has_made_fail = self.is_next
            && self.transaction.status.ends_with("Failed")
            && self.branch.last_response.is_empty()
            && !self.is_stopped();
        status.starts_with("PhaseTwo") && status.contains("Failed") || has_made_fail
    }

    fn is_stopped(&self) -> bool {
        self.branch.status == "STOP_RETRY"
    }

    /// Returns whether the transaction is waiting for this branch, and not only for an earlier one.
    fn is_awaited(&self) -> bool {
        let was_called = self.has_failed() || !self.branch.last_response.is_empty();
        self.phase != Phase::Undecided && (self.is_next || was_called || self.is_stopped())
    }

    fn command(&self, verb: &str, arguments: &str) -> Step {
        let id = self.transaction.id;
        let suffix = &self.options.command_suffix;
        Step::Command(format!("diwan tx {verb} {id}{arguments}{suffix}"))
    }

    fn retry(&self) -> Step {
        if self.is_stopped() && !self.transaction.status.starts_with("Stop") {
            self.command("retry", &format!(" --branch {}", self.branch.id))
        } else {
            self.command("retry", "")
        }
    }

    /// Returns the commands that finish the transaction without this branch.
    fn forget(&self, is_transaction_stopped: bool) -> Vec<Step> {
        let needs_override = !self.has_failed() && self.transaction.branches.count() > 1;
        let flag = if needs_override {
            " --allow-partial"
        } else {
            ""
        };
        let mut steps =
            vec![self.command("forget", &format!(" --branch {}{flag}", self.branch.id))];

        let is_other = |other: &Branch| !other.finished && other.id != self.branch.id;
        if let Branches::List(branches) = &self.transaction.branches
            && branches.iter().any(is_other)
            && (is_transaction_stopped || self.transaction.status.starts_with("Stop"))
        {
            steps.push(self.command("retry", ""));
        }
        steps
    }

    pub(crate) fn finished(&self) -> Advice {
        let explanation = match &*self.branch.status {
            "PhaseTwo_Committed" => "The branch has committed.",
            "PhaseTwo_Rollbacked" => "The branch has rolled back.",
            "PhaseOne_Failed" => "The branch has reported that its first phase failed.",
            "PhaseOne_RDONLY" => "The branch has changed nothing.",
            _ => "The coordinator no longer calls the branch, and has no confirmation from it.",
        };
        Advice::new(Finding::Finished, explanation)
    }

    pub(crate) fn not_covered(&self) -> Advice {
        let explanation = "No --database URL covers this branch, so its data was not checked.";
        Advice::new(Finding::NotCovered, explanation)
    }

    /// Explains a branch from its last response.
    pub(crate) fn unfinished(&self) -> Advice {
        let noun = self.phase.noun();
        let explanation = if self.phase == Phase::Undecided {
            "The branch waits for the decision.".to_owned()
        } else if !self.is_awaited() {
            "The branch waits for the branches above it.".to_owned()
        } else if self.is_stopped() {
            "An operator has stopped the calls to the branch.".to_owned()
        } else if self.has_failed() {
            format!(
                "The branch has reported that its {noun} failed. Its application's log has the \
                 cause."
            )
        } else {
            format!(
                "The branch has not responded to the {noun}. Check that its application is \
                 running and connected."
            )
        };

        let mut advice = Advice::new(Finding::Unfinished, explanation);
        if self.is_awaited() {
            advice.add_way(
                "retry",
                "Remove the cause, and retry. Nothing is lost.",
                vec![self.retry()],
            );
            if self.branch.kind == "AT" {
                let description = "Finish without the branch. Its data is already committed, and \
                    only its undo log stays behind.";
                let forget = self.command("forget", &format!(" --branch {}", self.branch.id));
                advice.add_way("forget", description, vec![forget]);
            } else if self.branch.kind != "SAGA" {
                let description = format!(
                    "Do the work of the branch's {noun} by hand, and then finish without the \
                     branch. The application is never called for it again."
                );
                advice.add_way("forget", description, self.forget(false));
            }
        }
        advice
    }

    pub(crate) fn no_undo_log(&self) -> Advice {
        let explanation = "The database has no undo log for the branch. Its local transaction has \
            not committed, it was already rolled back, or the undo log was deleted.";
        let mut advice = Advice::new(Finding::NoUndoLog, explanation);
        if self.is_awaited() {
            let description = "Retry. The client changes no row and confirms the rollback, so if \
                the undo log was deleted, repair the rows first.";
            advice.add_way("retry", description, vec![self.retry()]);
        }
        advice
    }

    fn clean(&self, rows: &[Row]) -> Advice {
        let mut explanation = if rows.iter().any(Row::is_dirty) {
            "Some rows already have their BEFORE values, and the client skips them. If an outside \
             increment has brought a number back, that increment is lost."
        } else {
            "No row is dirty, so a rollback passes the client's check."
        }
        .to_owned();

        if self.branch.status == "PhaseTwo_RollbackFailed_Retryable" {
            explanation += " If the rollback keeps failing, a constraint is the likely cause: \
                another row refers to one that the branch has inserted, or has taken a unique \
                value that the rollback restores. Change that row first.";
        }
        Advice::new(Finding::Clean, explanation)
    }

    /// Explains an AT branch that has an undo log.
    pub(crate) fn at(
        &self,
        branch: &BranchRows,
        position: Position,
        undo_rows: &UndoRows,
    ) -> Advice {
        let rolled_back = branch.roll_back(branch.versions(&|row| row.now.clone()));
        let mut advice = match rolled_back {
            Some(_) => self.clean(&branch.rows),
            None => describe_dirty_rows(&branch.rows),
        };

        if position == Position::BehindNewerBranch {
            advice.explanation += " A newer branch has changed the same rows, and the current \
                values are those after its rollback.";
        }
        if position == Position::BehindNewerBranch || !self.is_awaited() {
            if advice.finding == Finding::Dirty {
                advice.explanation +=
                    " Explain the transaction again when the rollback has reached this branch.";
            }
            return advice;
        }

        let mut repairs = Vec::new();
        match rolled_back {
            Some(targets) => {
                let description = "Retry, while an application with this database is connected. \
                    If that fails, the application's log has the cause. Nothing is lost.";
                advice.add_way("retry", description, vec![self.retry()]);
                repairs.push(Repair {
                    name: "roll_back_by_hand",
                    description: "Roll the branch back by hand. Nothing is lost.".to_owned(),
                    targets,
                    undo_log: UndoLog::Delete,
                });
            }
            None => repairs = dirty_row_repairs(branch),
        }

        for repair in repairs {
            match undo_rows.script(&branch.rows, &repair.targets, repair.undo_log) {
                Ok(sql) => advice.add_way(
                    repair.name,
                    repair.description,
                    self.repair_steps(sql, repair.undo_log),
                ),
                Err(reason) => {
                    advice.explanation +=
                        &format!(" The way out {} is not available: {reason}.", repair.name)
                }
            }
        }
        advice
    }

    fn repair_steps(&self, sql: String, undo_log: UndoLog) -> Vec<Step> {
        if undo_log == UndoLog::Keep {
            return vec![Step::Sql(sql), self.retry()];
        }

        // A client that finds no undo log confirms the rollback, and the archive would record that.
        let needs_stop = is_retried(self.transaction);
        let mut steps = Vec::from_iter(needs_stop.then(|| self.command("stop", "")));
        steps.push(Step::Sql(sql));
        steps.extend(self.forget(needs_stop));
        steps
    }

    pub(crate) fn prepared(&self, location: &str) -> Advice {
        let noun = self.phase.noun();
        let explanation = format!(
            "The branch is still prepared on the server of {location}, and holds its row locks \
             there."
        );
        let mut advice = Advice::new(Finding::Prepared, explanation);

        let description = "Start an instance of the branch's application, or restart the one that hangs or keeps \
             failing, and retry. Nothing is lost.";
        advice.add_way("retry", description, vec![self.retry()]);

        let description = format!(
            "Execute the {noun} by hand. Nothing is lost. If the server responds XAER_NOTA, the \
             application's session still holds the branch: close that session and repeat the \
             statement before you continue."
        );
        let id = xa_id(&self.transaction.xid, self.branch.id);
        let mut steps = vec![Step::Sql(format!("XA {} {id};", noun.to_uppercase()))];
        steps.extend(self.forget(false));
        advice.add_way("finish_by_hand", description, steps);
        advice
    }

    /// `assumed_location` is a database that has the branch's name, but another address.
    pub(crate) fn not_prepared(&self, assumed_location: Option<&str>) -> Advice {
        let (state, description) = if self.phase == Phase::Commit {
            (
                "It was committed and the confirmation was lost, it only read and MariaDB has \
                 discarded it, or it was rolled back outside the coordinator.",
                "If the branch has written anything, check whether that is in the database, and \
                 write it by hand if it is not. Then finish without the branch.",
            )
        } else {
            (
                "It was rolled back or never prepared, unless it is still running or was \
                 committed outside the coordinator.",
                "Check that the application has stopped working on the branch, and that its \
                 changes are not in the database. Then finish without the branch.",
            )
        };

        let mut advice = Advice::new(
            Finding::NotPrepared,
            format!("XA RECOVER does not list the branch. {state}"),
        );
        if let Some(location) = assumed_location {
            advice.explanation += &format!(
                " This holds only if {location} is on the branch's server, whose address differs."
            );
        }
        advice.add_way("forget", description, self.forget(false));
        advice
    }
}

/// A way out that changes rows.
struct Repair {
    name: &'static str,
    description: String,
    targets: Vec<Version>,
    undo_log: UndoLog,
}

fn dirty_row_repairs(branch: &BranchRows) -> Vec<Repair> {
    let mut repairs = Vec::new();

    // A trigger or a cascade between two statements can make the client fail from any values.
    let restored = branch.versions(&discard_outside_change);
    if branch.roll_back(restored.clone()).is_some() {
        repairs.push(Repair {
            name: "discard_outside_changes",
            description: "Restore the AFTER values, and let the client roll back to BEFORE. The \
                outside changes to the dirty values are lost."
                .to_owned(),
            targets: restored,
            undo_log: UndoLog::Keep,
        });
    }

    let kept = branch.versions(&keep_outside_change);
    let subtracted = branch.versions(&subtract_increment);
    let has_increments = subtracted != kept;
    repairs.push(Repair {
        name: "keep_outside_changes",
        description: "Keep the dirty values as they are NOW, and roll back the others by hand. \
            The rollback of the dirty values is lost: if the outside change built on AFTER, the \
            branch's change stays in them."
            .to_owned(),
        targets: kept,
        undo_log: UndoLog::Delete,
    });
    if has_increments {
        let mut description = "As before, but set each dirty number to NOW - (AFTER - BEFORE). \
            Nothing is lost if both changes were increments, as for a balance. It is wrong for a \
            status or an ID."
            .to_owned();
        let kept_columns =
            BTreeSet::from_iter(branch.rows.iter().flat_map(columns_without_increment));
        if !kept_columns.is_empty() {
            let names = Vec::from_iter(kept_columns).join(", ");
            description += &format!(" These dirty columns stay as they are NOW: {names}.");
        }

        repairs.push(Repair {
            name: "subtract_increments",
            description,
            targets: subtracted,
            undo_log: UndoLog::Delete,
        });
    }
    repairs
}

fn describe_dirty_rows(rows: &[Row]) -> Advice {
    let dirty = Vec::from_iter(rows.iter().filter(|row| row.is_dirty()));
    let explanation = format!(
        "The client rolls back only rows that are as the branch left them (AFTER). Changed from \
         outside the transaction: {} of {}.",
        dirty.len(),
        format_count(rows.len(), "row"),
    );

    let mut advice = Advice::new(Finding::Dirty, explanation);
    if dirty.iter().any(|row| has_shifted_time(row)) {
        advice.explanation +=
            " A time differs by whole quarters of an hour, so check --zone before you use the SQL.";
    }
    advice.dirty_rows = dirty.into_iter().map(DirtyRow::new).collect();
    advice
}

/// Returns whether a time differs from its after image as it would with a wrong time zone.
fn has_shifted_time(row: &Row) -> bool {
    // The part of `2024-02-29 01:02:03.4` that no time zone changes.
    fn within_quarter(time: &str) -> Option<(u8, &str)> {
        Some((time.get(14..16)?.parse::<u8>().ok()? % 15, time.get(16..)?))
    }

    let (Some(after), Some(now)) = (&row.after, &row.now) else {
        return false;
    };
    after
        .0
        .iter()
        .any(|(column, after)| match (after, now.get(*column)) {
            (Value::Temporal(after), Some(Value::Temporal(now))) => {
                after != now
                    && within_quarter(after).is_some_and(|rest| Some(rest) == within_quarter(now))
            }
            _ => false,
        })
}

//! Assigns the databases to a transaction's branches, and reads the state of each branch.

use std::collections::HashMap;

use diwan_wire_admin::tx::{Branch, Branches, Transaction};

use crate::advice::{Adviser, Phase, Position, explain_status};
use crate::database::Database;
use crate::error::{ExplainError, Result};
use crate::report::{Advice, BranchReport, Finding, Report};
use crate::rows::{Version, overwritten};

#[derive(Default)]
pub struct Options {
    /// Text that ends each printed command, such as ` --admin 10.0.0.1:8790`.
    pub command_suffix: String,
}

/// Explains a transaction from its branches' responses and from the contents of `databases`.
pub fn explain(transaction: &Transaction, databases: &mut [Database], options: &Options) -> Report {
    let phase = Phase::of(transaction);
    let mut branches = match &transaction.branches {
        Branches::List(branches) => Vec::from_iter(branches),
        Branches::Count(_) => Vec::new(),
    };
    if phase != Phase::Commit {
        branches.reverse();
    }

    let mut inspection = Inspection {
        databases,
        rolled_back: HashMap::new(),
        database: None,
    };
    let mut is_next = true;
    let mut reports = Vec::new();
    for branch in branches {
        let adviser = Adviser {
            transaction,
            branch,
            phase,
            options,
            is_next,
        };
        let advice = inspection.inspect(&adviser).unwrap_or_else(|error| {
            Advice::new(
                Finding::Unreadable,
                format!("The branch cannot be checked: {error}."),
            )
        });

        is_next &= branch.finished;
        reports.push(BranchReport {
            id_text: branch.id.to_string(),
            kind: branch.kind.clone(),
            resource: branch.resource.clone(),
            status: branch.status.clone(),
            last_response: branch.last_response.clone(),
            database: inspection.database.take(),
            advice,
        });
    }

    Report {
        xid: transaction.xid.clone(),
        status: transaction.status.clone(),
        explanation: explain_status(transaction),
        branches: reports,
    }
}

struct Inspection<'a> {
    databases: &'a mut [Database],
    /// The values that the newer branches will have restored when it is the current branch's turn,
    /// by database and row.
    rolled_back: HashMap<(usize, String), Version>,
    /// The location of the current branch's database, once it is known.
    database: Option<String>,
}

impl Inspection<'_> {
    fn inspect(&mut self, adviser: &Adviser) -> Result<Advice> {
        if adviser.branch.finished || adviser.phase == Phase::Finished {
            return Ok(adviser.finished());
        }
        match &*adviser.branch.kind {
            "AT" if adviser.phase != Phase::Commit => self.inspect_at(adviser),
            "XA" if adviser.phase != Phase::Undecided => self.inspect_xa(adviser),
            _ => Ok(adviser.unfinished()),
        }
    }

    /// Returns the indexes of all databases, starting with the one that the branch names.
    fn candidates(&self, branch: &Branch) -> Vec<usize> {
        let (mut named, others): (Vec<_>, Vec<_>) =
            (0..self.databases.len()).partition(|index| is_named(&self.databases[*index], branch));
        named.extend(others);
        named
    }

    /// Finds the database by its undo log, because an operator may reach it at another address than
    /// the application does.
    fn inspect_at(&mut self, adviser: &Adviser) -> Result<Advice> {
        let Adviser {
            transaction,
            branch,
            ..
        } = adviser;
        let mut failure = None;
        for index in self.candidates(branch) {
            let database = &mut self.databases[index];
            let header = match database.find_undo_log(&transaction.xid, branch.id) {
                Ok(None) if !is_named(database, branch) => continue,
                Ok(header) => header,
                Err(error) => {
                    failure.get_or_insert(error);
                    continue;
                }
            };

            self.database = Some(database.location.clone());
            let Some(header) = header.filter(|header| header.has_changes) else {
                return Ok(adviser.no_undo_log());
            };
            let mut rows = database.read_branch(&header, &transaction.xid, branch.id)?;

            let mut position = Position::Newest;
            for row in &mut rows.rows {
                let id = (index, row.id());
                let newer = self.rolled_back.remove(&id);
                if let Some(newer) = &newer {
                    row.now = overwritten(row.now.take(), newer);
                    position = Position::BehindNewerBranch;
                }
                self.rolled_back
                    .insert(id, overwritten(newer.flatten(), &row.before));
            }
            return Ok(adviser.at(
                &rows,
                position,
                &database.undo_rows(&transaction.xid, branch.id),
            ));
        }
        failure.map_or_else(|| Ok(adviser.not_covered()), Err)
    }

    /// Searches all servers, but concludes that the branch is not prepared only from its own one.
    fn inspect_xa(&mut self, adviser: &Adviser) -> Result<Advice> {
        let Adviser {
            transaction,
            branch,
            ..
        } = adviser;
        let mut failure: Option<ExplainError> = None;
        for index in self.candidates(branch) {
            let database = &mut self.databases[index];
            match database.is_prepared(&transaction.xid, branch.id) {
                Ok(true) => {
                    self.database = Some(database.location.clone());
                    return Ok(adviser.prepared(&database.location));
                }
                Ok(false) if is_named(database, branch) => {
                    self.database = Some(database.location.clone());
                    return Ok(adviser.not_prepared(None));
                }
                Ok(false) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }

        let name = branch.resource.rsplit('/').next().unwrap_or_default();
        let namesake = self.databases.iter().find(|database| database.name == name);
        self.database = namesake.map(|database| database.location.clone());
        Ok(match &self.database {
            Some(location) => adviser.not_prepared(Some(location)),
            None => adviser.not_covered(),
        })
    }
}

/// Returns whether the JDBC URL in the branch's resource ID has the database's address and name.
fn is_named(database: &Database, branch: &Branch) -> bool {
    let location = branch
        .resource
        .split_once("://")
        .map_or("", |(_, rest)| rest);
    let location = location.split('?').next().unwrap_or_default();
    let without_default_port = |location: &str| location.replacen(":3306/", "/", 1);
    without_default_port(location) == without_default_port(&database.location)
}

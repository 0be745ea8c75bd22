//! The checks before a move and before each switch. They change nothing.

mod layout;
mod relations;
mod servers;
mod statements;
mod tables;

use std::collections::BTreeMap;

use diwan_wire_admin::db::{MovePlan, StatementShape};

use super::mysql::{SideConfig, TableInfo};
use super::{BySide, MoveError, MoveRecord, MovedTable, Node, Side};
use crate::survey_servers;
use servers::Server;

/// The state of both sides, and the findings so far.
pub(crate) struct Survey<'a> {
    sides: &'a BySide<SideConfig>,
    /// The record of the move, if it has started.
    record: Option<&'a MoveRecord>,
    active: Side,
    servers: BySide<BTreeMap<String, Server>>,
    pub(crate) tables: Vec<MovedTable>,
    pub(crate) plan: MovePlan,
}

impl<'a> Survey<'a> {
    /// Finds the tables that must be moved, and the obstacles.
    ///
    /// # Errors
    ///
    /// Fails if a primary cannot be read.
    pub(crate) async fn run(
        database: &str,
        sides: &'a BySide<SideConfig>,
        record: Option<&'a MoveRecord>,
    ) -> Result<Self, MoveError> {
        let mut survey = Self {
            sides,
            record,
            active: record.map_or(Side::Old, |record| record.active),
            servers: BySide {
                old: servers::read_servers(&sides.old).await?,
                new: servers::read_servers(&sides.new).await?,
            },
            tables: Vec::new(),
            plan: MovePlan {
                database: database.to_owned(),
                ..MovePlan::default()
            },
        };

        survey.find_tables();
        survey.check_servers().await?;
        survey.check_tables().await?;
        survey.check_relations();

        for server in survey
            .servers
            .old
            .values_mut()
            .chain(survey.servers.new.values_mut())
        {
            server.primary.quit().await;
        }
        Ok(survey)
    }

    /// Adds the warnings that a proxy would have after a switch, and the recorded statements that
    /// it would make slower or reject.
    pub(crate) async fn forecast(&mut self, shapes: &[StatementShape]) {
        self.plan.statements = statements::forecast_statements(self, shapes);
        for finding in survey_servers(&self.sides[self.inactive()].settings).await {
            self.warn(format!("after the switch, {finding}"));
        }
    }

    fn refuse(&mut self, problem: String) {
        if !self.plan.problems.contains(&problem) {
            self.plan.problems.push(problem);
        }
    }

    fn warn(&mut self, warning: String) {
        if !self.plan.warnings.contains(&warning) {
            self.plan.warnings.push(warning);
        }
    }

    fn inactive(&self) -> Side {
        self.active.other()
    }

    /// Returns the table that has a node's name in the rules.
    fn stored_table(&self, side: Side, node: &Node) -> Option<&TableInfo> {
        self.servers[side]
            .get(&node.shard)?
            .catalog
            .table(&node.table)
    }

    /// Returns the moved table that has this physical table on the active side.
    fn moved_table(&self, shard: &str, physical: &str) -> Option<&MovedTable> {
        let is_named =
            |node: &Node| node.shard == shard && node.table.eq_ignore_ascii_case(physical);
        let mut tables = self.tables.iter();
        tables.find(|table| table.nodes[self.active].iter().any(is_named))
    }

    /// Returns the shard of the other side that is the same database as a shard of `side`.
    fn counterpart(&self, side: Side, shard: &str) -> Option<&str> {
        let server = self.servers[side].get(shard)?;
        let mut others = self.servers[side.other()].iter();
        let (name, _) = others.find(|(_, other)| other.is_same_database(server))?;
        Some(name)
    }
}

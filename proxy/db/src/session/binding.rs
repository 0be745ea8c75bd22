//! The database, privileges and route of a prepared statement, for one version of the rules.

use std::sync::atomic::Ordering::Acquire;
use std::sync::{Arc, Weak};

use diwan_proxy_sharding::{Plan, Rejection, RouteTemplate, TextSettings};
use diwan_wire_mysql::Parameter;

use super::parameters::parameter_to_value;
use super::{CommandError, Session};
use crate::cluster::Cluster;

/// The state that is derived from a prepared statement's text.
pub(super) struct StatementBinding {
    /// The reference is weak, so that an unused statement does not keep a replaced cluster running.
    cluster: Weak<Cluster>,
    schema_version: u64,
    settings: TextSettings,
    /// The database for which the statement was prepared. A later `USE` does not change it.
    pub(super) database_name: String,
    /// Index of that database in the cluster.
    database_index: usize,
    execution: Execution,
}

/// The way in which the executions of a prepared statement are planned.
#[derive(Clone)]
pub(super) enum Execution {
    /// The statement has not run yet. Many run only once, and would not benefit from a template.
    First,
    /// The statement has run once.
    Second,
    /// The statement uses a table that has encrypted or masked columns.
    Protected,
    Repeated(Option<Arc<RouteTemplate>>),
}

impl Session {
    /// Binds an authorised statement to the current database.
    pub(super) fn new_binding(&self, sql: &[u8]) -> StatementBinding {
        let database = &self.database;
        let index = self
            .cluster
            .databases
            .iter()
            .position(|other| other.name == database.name);

        StatementBinding {
            cluster: Arc::downgrade(&self.cluster),
            schema_version: self.cluster.schema_version.load(Acquire),
            settings: TextSettings::from(&self.context),
            database_name: database.name.clone(),
            database_index: index.unwrap_or(usize::MAX),
            // The user's exemption from the masks is determined at each execution.
            execution: match database.planner.protect(sql, &[], &self.context) {
                Ok(None) => Execution::First,
                Ok(Some(_)) | Err(_) => Execution::Protected,
            },
        }
    }

    /// Enters the database of a prepared statement before an execution. The statement is authorised
    /// and planned again if the rules, users, schema or session settings have changed.
    pub(super) fn bind_statement(
        &mut self,
        id: u32,
        sql: &[u8],
    ) -> Result<Execution, CommandError> {
        let binding = &mut self.prepared.get(id)?.binding;
        let is_current = binding.cluster.as_ptr() == Arc::as_ptr(&self.cluster)
            && binding.schema_version == self.cluster.schema_version.load(Acquire)
            && binding.settings == TextSettings::from(&self.context);

        let Some(database) = self
            .cluster
            .databases
            .get(binding.database_index)
            .filter(|_| is_current)
        else {
            // The binding is stale, so look up the database by name and build a new one.
            let database = self
                .cluster
                .open_database(&self.user, binding.database_name.as_bytes())?;
            self.enter_database(database);
            self.authorize(sql)?;

            let binding = self.new_binding(sql);
            let execution = binding.execution.clone();
            self.prepared.get(id)?.binding = binding;
            return Ok(execution);
        };

        // A route template is built only once the statement has proved to be repeated.
        match binding.execution {
            Execution::First => binding.execution = Execution::Second,
            Execution::Second => {
                binding.execution =
                    Execution::Repeated(database.planner.route_template(sql, &self.context))
            }
            Execution::Protected | Execution::Repeated(_) => {}
        }
        let execution = binding.execution.clone();

        if !Arc::ptr_eq(database, &self.database) {
            self.enter_database(database.clone());
        }
        Ok(execution)
    }

    /// Plans a statement, with the template of the prepared statement that is being executed if it
    /// has one. Further plans of the same command, such as a retry, do not use the template.
    pub(super) fn plan_with_template(
        &mut self,
        sql: &[u8],
        parameters: &[Parameter],
    ) -> Result<Plan, Rejection> {
        let planner = &self.database.planner;
        let values = || {
            parameters
                .iter()
                .map(parameter_to_value)
                .collect::<Vec<_>>()
        };
        let Some(template) = self.prepared.template.take() else {
            return planner.plan(sql, &values(), &self.context);
        };

        match template.stored_plan(
            planner,
            |index| parameters.get(index).map(parameter_to_value),
            &self.context,
        ) {
            Some(plan) => Ok(plan.clone()),
            None => template.plan(planner, &values(), &self.context),
        }
    }
}

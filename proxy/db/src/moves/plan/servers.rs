//! The settings and grants of the servers.

use std::collections::BTreeMap;

use super::Survey;
use super::relations::Relations;
use crate::TransactionKind;
use crate::moves::mysql::{Catalog, LogReader, Primary, SideConfig, locking_clause, text_rows};
use crate::moves::shard::ReadMode;
use crate::moves::{MoveError, Side};

/// The variables that the binary log needs, with their values.
const REQUIRED_VARIABLES: [(&str, &str); 4] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("log_bin_compress", "OFF"),
];
/// The variables whose difference between the sides changes the results of statements.
const COMPARED_VARIABLES: [&str; 7] = [
    "sql_mode",
    "time_zone",
    "system_time_zone",
    "lower_case_table_names",
    "transaction_isolation",
    "tx_isolation",
    "auto_increment_increment",
];

/// Statements on a table that does not exist, and the privileges whose absence they report first.
const PROBES: [(&str, &str); 3] = [
    ("SELECT 1 FROM diwan_move_absent", "SELECT"),
    ("DELETE FROM diwan_move_absent", "DELETE"),
    (
        "RENAME TABLE diwan_move_absent TO diwan_move_absent_too",
        "ALTER, DROP, CREATE, INSERT",
    ),
];

/// The primary of one shard.
pub(super) struct Server {
    pub(super) primary: Primary,
    pub(super) catalog: Catalog,
    pub(super) relations: Relations,
    variables: BTreeMap<String, String>,
}

impl Server {
    pub(super) fn is_same_database(&self, other: &Self) -> bool {
        let own = &self.primary;
        let other = &other.primary;
        own.identity == other.identity && own.source.database == other.source.database
    }

    /// Returns the reasons why the server cannot be a source and a target. The way back makes each
    /// side both.
    async fn problems(&mut self) -> Result<Vec<String>, MoveError> {
        let mut problems = Vec::new();
        for (name, wanted) in REQUIRED_VARIABLES {
            if let Some(value) = self.variables.get(name).filter(|value| *value != wanted) {
                problems.push(format!("{name} is {value}: set it to {wanted}"));
            }
        }

        let primary = &mut self.primary;
        let user = primary.source.user.clone();
        let database = primary.source.database.clone();
        for (sql, privileges) in PROBES {
            if let Err(error) = primary.query(sql).await
                && matches!(error.error_number(), Some(1044 | 1142))
            {
                problems.push(format!("grant {privileges} on {database}.* to {user}"));
            }
        }

        // MySQL hides the triggers from an account that may not create them.
        if !primary.is_mariadb && !has_trigger_privilege(primary).await? {
            problems.push(format!("grant TRIGGER on {database}.* to {user}"));
        }

        let lock = locking_clause(ReadMode::Locking, primary.is_mariadb);
        if let Err(error) = primary
            .query(format!("SELECT 1 FROM diwan_move_absent{lock}"))
            .await
            && error.error_number() == Some(1064)
        {
            problems.push("a move needs MySQL 8.0, MariaDB 10.3 or a later release".into());
        }

        if self
            .variables
            .get("log_bin")
            .is_some_and(|value| value == "ON")
        {
            problems.extend(self.log_problem().await?);
        }
        Ok(problems)
    }

    async fn log_problem(&mut self) -> Result<Option<String>, MoveError> {
        let primary = &mut self.primary;
        let read_log = async {
            let [.., included, excluded] = primary.log_status().await?;
            let end = primary.log_end().await?;
            LogReader::open(primary, &end).await?;
            Ok::<_, MoveError>((included, excluded))
        };

        let outcome = read_log.await;
        let source = &self.primary.source;
        let has_database = |list: &str| list.split(',').any(|name| name == source.database);
        match outcome {
            Ok((included, excluded)) => {
                let is_logged =
                    !has_database(&excluded) && (included.is_empty() || has_database(&included));
                Ok((!is_logged)
                    .then(|| "binlog_do_db or binlog_ignore_db excludes the database".into()))
            }
            Err(error) if matches!(error.error_number(), Some(1045 | 1227)) => Ok(Some(format!(
                "grant REPLICATION CLIENT, REPLICATION SLAVE on *.* to {}",
                source.user
            ))),
            Err(error) => Err(error),
        }
    }
}

/// Reads the grants, because an attempt to create a trigger fails earlier on a server with a binary
/// log. The result includes those of the active roles.
async fn has_trigger_privilege(primary: &mut Primary) -> Result<bool, MoveError> {
    for [grant] in text_rows(primary.query("SHOW GRANTS").await?) {
        let Some((privileges, rest)) = grant.split_once(" ON ") else {
            continue;
        };
        let has_privilege =
            privileges.contains(" TRIGGER") || privileges.contains(" ALL PRIVILEGES");
        let Some((databases, _)) = rest.split_once(".* TO ").filter(|_| has_privilege) else {
            continue;
        };

        let pattern = hex::encode(databases.trim_matches('`').replace("``", "`"));
        let sql = format!("SELECT CAST(DATABASE() AS BINARY) LIKE X'{pattern}'");
        if databases == "*" || primary.query_value(&sql).await? == "1" {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) async fn read_servers(
    config: &SideConfig,
) -> Result<BTreeMap<String, Server>, MoveError> {
    let required = REQUIRED_VARIABLES.map(|(name, _)| name);
    let names = [&required[..], &COMPARED_VARIABLES].concat().join("', '");
    let variables_query = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{names}')");

    let mut servers = BTreeMap::new();
    let shards: Vec<&str> = config.shard_names().collect();
    for shard in shards {
        let (mut primary, _) = config.connect(shard).await?;
        let mut variables = BTreeMap::new();
        for [name, value] in text_rows(primary.query(&variables_query).await?) {
            variables.insert(name, value);
        }

        let server = Server {
            catalog: Catalog::read(&mut primary).await?,
            relations: Relations::read(&mut primary).await?,
            variables,
            primary,
        };
        servers.insert(shard.to_owned(), server);
    }
    Ok(servers)
}

impl Survey<'_> {
    pub(super) async fn check_servers(&mut self) -> Result<(), MoveError> {
        let mut problems = Vec::new();
        for side in [Side::Old, Side::New] {
            for (shard, server) in &mut self.servers[side] {
                let mut nodes = self.tables.iter().flat_map(|table| &table.nodes[side]);
                if nodes.any(|node| node.shard == *shard) {
                    for problem in server.problems().await? {
                        problems.push(format!("{}: {problem}", server.primary.label));
                    }
                }
            }
        }

        // A single database has never needed this grant, but no shard accepts a two-phase commit
        // without it.
        let inactive = self.inactive();
        let settings = &self.sides[inactive].settings;
        let primaries = settings.sources.iter().filter(|source| !source.is_replica);
        if settings.transactions == TransactionKind::Xa && primaries.count() > 1 {
            for Server { primary, .. } in self.servers[inactive].values_mut() {
                if let Err(error) = primary.query("XA RECOVER").await
                    && error.error_number().is_some()
                {
                    let label = &primary.label;
                    let user = &primary.source.user;
                    problems.push(format!("{label}: grant XA_RECOVER_ADMIN on *.* to {user}"));
                }
            }
        }

        let mut warnings = Vec::new();
        let first = &self.servers.old[self.sides.old.rules.default_source()];
        let new: Vec<&Server> = self.servers.new.values().collect();
        for (index, server) in new.iter().enumerate() {
            let label = &server.primary.label;
            if server.primary.is_mariadb != first.primary.is_mariadb {
                problems.push(format!(
                    "{label}: one side is MySQL, and the other is MariaDB"
                ));
            }
            if let Some(twin) = new[..index]
                .iter()
                .find(|other| other.is_same_database(server))
            {
                problems.push(format!(
                    "{label} and {} are the same database",
                    twin.primary.label
                ));
            }

            for name in COMPARED_VARIABLES {
                if let (Some(old), Some(new)) =
                    (first.variables.get(name), server.variables.get(name))
                    && old != new
                {
                    let old_label = &first.primary.label;
                    warnings.push(format!(
                        "{label} has {name} = '{new}', and {old_label} has '{old}'"
                    ));
                }
            }
        }

        problems
            .into_iter()
            .for_each(|problem| self.refuse(problem));
        warnings.into_iter().for_each(|warning| self.warn(warning));
        Ok(())
    }
}

//! Reads an SQL dump of Nacos' database, or an installation script that fills one.
//!
//! The dump is read once, and its rows go to a temporary file. Memory holds only their locations
//! and the names of the configurations.

mod accounts;
mod changes;
mod configs;
mod history;
mod schema;
mod script;
mod spool;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::BufRead;

use diwan_core_terminal::format_count;
use diwan_wire_admin::config::ImportedNamespace;
use jiff::tz::TimeZone;

use crate::import::{Source, SourceError};
use configs::Configs;
use schema::Table;
use script::{Database, Script};
use spool::{Spool, column_value};

/// Removes and returns the database of Nacos, or the one named `selected`.
fn select_database(
    databases: &mut BTreeMap<String, Database>,
    selected: Option<&str>,
) -> Result<Database, SourceError> {
    let names_where = |condition: fn(&Database) -> bool| {
        let matching = databases.iter().filter(|(_, database)| condition(database));
        Vec::from_iter(matching.map(|(name, _)| name.clone()))
    };

    // A dump of selected tables may lack `config_info`.
    let mut names = names_where(|database| database.rows.contains_key(&Table::Configs));
    if names.is_empty() {
        names = names_where(|database| !database.rows.is_empty());
    }

    let name = match (selected.map(str::to_lowercase), &names[..]) {
        (_, []) => return Err(SourceError::NoTables),
        (Some(name), _) if names.contains(&name) => name,
        (None, [name]) => name.clone(),
        _ => return Err(SourceError::SelectDatabase(format!("{names:?}"))),
    };

    databases.remove(&name).ok_or(SourceError::NoTables)
}

fn read_namespaces(
    database: &Database,
    spool: &mut Spool,
) -> Result<Vec<ImportedNamespace>, SourceError> {
    let mut namespaces = BTreeMap::new();

    for location in database.rows_of(Table::Namespaces) {
        let row = spool.read(location)?;
        let namespace = ImportedNamespace {
            id: column_value(&row, "tenant_id").to_owned(),
            name: column_value(&row, "tenant_name").to_owned(),
            description: column_value(&row, "tenant_desc").to_owned(),
        };
        if !["", "public"].contains(&&*namespace.id) {
            namespaces.insert(namespace.id.clone(), namespace);
        }
    }
    Ok(namespaces.into_values().collect())
}

/// Describes the tables with rows that are not imported.
fn omitted_tables(database: &Database) -> Vec<String> {
    let mut omissions = Vec::new();

    for (table, reason) in [
        (
            Table::Aggregations,
            "only the merged value in config_info is imported",
        ),
        (Table::GroupCapacities, "Diwan does not enforce capacities"),
        (
            Table::NamespaceCapacities,
            "Diwan does not enforce capacities",
        ),
    ] {
        let count = database.rows_of(table).len();
        if count > 0 {
            let rows = format_count(count, "row");
            omissions.push(format!("table {} with {rows}: {reason}", table.name()));
        }
    }

    let others = database.other_tables.iter();
    omissions.extend(others.map(|name| format!("table {name}: Diwan has no equivalent")));
    omissions
}

/// Reads and checks a whole dump. Its times are in `zone`.
pub(crate) fn read_dump(
    input: impl BufRead,
    selected_database: Option<&str>,
    zone: TimeZone,
) -> Result<Source, SourceError> {
    let Script {
        mut spool,
        mut databases,
        ..
    } = Script::execute(input)?;
    let mut database = select_database(&mut databases, selected_database)?;
    if let Some(error) = database.error.take() {
        return Err(error);
    }

    let mut omissions = omitted_tables(&database);
    let others = databases.iter().filter(|(_, other)| other.has_rows());
    omissions.extend(
        others.map(|(name, _)| format!("database {name:?}: only one database is imported")),
    );

    let namespaces = read_namespaces(&database, &mut spool)?;
    let accounts = accounts::read_accounts(&database, &mut spool, &mut omissions)?;
    let mut configs = Configs::index(&database, spool, zone)?;
    Ok(Source {
        namespaces,
        item_count: configs.len(),
        read_item: Box::new(move |index| configs.read(index)),
        accounts,
        omissions,
    })
}

//! The users, roles and permissions of a dump.

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_admin::config::{AccountImport, ImportedPermission, ImportedRole, ImportedUser};

use super::schema::Table;
use super::script::Database;
use super::spool::{Spool, StoredRow};
use crate::import::SourceError;

/// Source:
/// alibaba/nacos:plugin-default-impl/nacos-default-auth-plugin/src/main/java/com/alibaba/nacos/plugin/auth/impl/constant/AuthConstants.java
const ADMIN_ROLE: &str = "ROLE_ADMIN";

#[derive(Default)]
struct RoleRows {
    members: BTreeSet<String>,
    /// The resource and the action of each permission.
    permissions: BTreeSet<(String, String)>,
}

fn read_roles(
    database: &Database,
    spool: &mut Spool,
) -> Result<BTreeMap<String, RoleRows>, SourceError> {
    let mut roles: BTreeMap<String, RoleRows> = BTreeMap::new();

    for location in database
        .rows_of(Table::Roles)
        .iter()
        .chain(database.rows_of(Table::Permissions))
    {
        let row = spool.read(location)?;
        let value = |column| location.required(&row, column).map(str::to_owned);
        let role = roles.entry(value("role")?).or_default();
        if location.table == Table::Roles {
            role.members.insert(value("username")?);
        } else {
            role.permissions
                .insert((value("resource")?, value("action")?));
        }
    }
    Ok(roles)
}

/// Reads the accounts, and adds those that are left behind to `omissions`.
pub(super) fn read_accounts(
    database: &Database,
    spool: &mut Spool,
    omissions: &mut Vec<String>,
) -> Result<AccountImport, SourceError> {
    let mut roles = read_roles(database, spool)?;
    // An administrator needs no permissions.
    let mut administrators = roles.remove(ADMIN_ROLE).unwrap_or_default().members;

    let mut locations: BTreeMap<String, StoredRow> = BTreeMap::new();
    for location in database.rows_of(Table::Users) {
        let name = location
            .required(&spool.read(location)?, "username")?
            .to_owned();
        if locations
            .get(&name)
            .map_or(Ok(true), |earlier| location.replaces(earlier))?
        {
            locations.insert(name, *location);
        }
    }

    let mut users = Vec::new();
    for (name, location) in locations {
        let row = spool.read(&location)?;
        let admin = administrators.remove(&name);
        // A column of the type BIT is dumped as a byte.
        if row
            .get("enabled")
            .is_some_and(|value| ["0", "\0", "false"].contains(&&**value))
        {
            omissions.push(format!("user {name}: the user is disabled"));
            continue;
        }

        let password_hash = location.required(&row, "password")?.to_owned();
        users.push(ImportedUser {
            name,
            password_hash,
            admin,
        });
    }

    let without_user = administrators.into_iter();
    omissions.extend(without_user.map(|name| {
        format!("role {ADMIN_ROLE}: the member {name}, who is not in the table users")
    }));

    let roles = roles.into_iter().map(|(name, rows)| {
        let permissions = rows.permissions.into_iter();
        ImportedRole {
            name,
            members: rows.members.into_iter().collect(),
            permissions: permissions
                .map(|(resource, action)| ImportedPermission { resource, action })
                .collect(),
        }
    });
    Ok(AccountImport {
        users,
        roles: roles.collect(),
    })
}

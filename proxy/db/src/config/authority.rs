//! The proxy's users and their databases. Source:
//! apache/shardingsphere:kernel/authority/provider/type/database

use std::path::{Path, PathBuf};

use diwan_core_document::{Node, TAG, Value};

use super::reader::{ConfigReader, map_entries, scalar_text};
use super::{LogicalDatabase, Severity, User};

/// One `NAME@HOST=DATABASE` item of `user-database-mappings`.
pub(super) struct DatabaseMapping {
    location: (PathBuf, u32),
    name: String,
    host: String,
    database: String,
}

/// Splits `NAME@HOST`. A missing or empty host means any address.
fn split_grantee(text: &str) -> (String, String) {
    let (name, host) = text.trim().rsplit_once('@').unwrap_or((text.trim(), ""));
    (
        name.to_owned(),
        if host.is_empty() { "%" } else { host }.to_owned(),
    )
}

impl ConfigReader {
    pub(super) fn read_authority(&mut self, file: &Path, node: &Node) {
        for entry in map_entries(Some(node)) {
            match &*entry.key {
                "users" => self.read_users(file, &entry.node),
                "privilege" | "provider" => self.read_privilege(file, &entry.node),
                TAG => {}
                key => self.report_ignored(file, entry.line, &format!("authority.{key}")),
            }
        }
    }

    /// Reads a list of users. Before 5.3, each has the form `NAME@HOST:PASSWORD`, and 5.0.0-alpha
    /// has a mapping from names to their settings.
    pub(super) fn read_users(&mut self, file: &Path, node: &Node) {
        let list_users = node
            .items()
            .iter()
            .filter(|_| !matches!(node.value, Value::Map(_)));
        let map_users = map_entries(Some(node))
            .iter()
            .map(|entry| (Some(entry.key.clone()), &entry.node));

        for (name, user) in list_users.map(|user| (None, user)).chain(map_users) {
            let field_text = |key: &str| user.get(key).map(scalar_text).unwrap_or_default();
            let (account, password) = match &user.value {
                // The short form, `NAME@HOST:PASSWORD`.
                Value::Text(text) => {
                    let (account, password) = text.split_once(':').unwrap_or((text, ""));
                    (account.to_owned(), password.to_owned())
                }
                _ => (
                    name.unwrap_or_else(|| field_text("user")),
                    field_text("password"),
                ),
            };

            let (name, host) = split_grantee(&account);
            if name.is_empty() {
                self.report_error(file, user.line, "authority.users: expected NAME@HOST");
                continue;
            }

            for entry in map_entries(Some(user)) {
                if !["user", "password", "admin", "authorizedSchemas"].contains(&&*entry.key) {
                    self.report_ignored(
                        file,
                        entry.line,
                        &format!("authority.users.{}", entry.key),
                    );
                }
            }

            // Without `authorizedSchemas`, the user may use all databases.
            let schemas = field_text("authorizedSchemas");
            let databases = (!schemas.is_empty()).then(|| {
                schemas
                    .split(',')
                    .map(|name| name.trim().to_owned())
                    .collect()
            });
            self.users.push(User {
                name,
                host,
                password,
                is_admin: field_text("admin") == "true",
                databases,
            });
        }
    }

    /// Reads `authority.privilege`. For a type that restricts users to databases, stores its
    /// `NAME@HOST=DATABASE` mappings for [`Self::apply_database_mappings`].
    fn read_privilege(&mut self, file: &Path, node: &Node) {
        let kind = node.get("type").map(scalar_text).unwrap_or_default();
        match &*kind.to_ascii_uppercase() {
            // NATIVE meant the privileges of the data sources' accounts, which apply in any case.
            "ALL_PERMITTED" | "ALL_PRIVILEGES_PERMITTED" | "NATIVE" => return,
            "DATABASE_PERMITTED" | "SCHEMA_PERMITTED" | "SCHEMA_PRIVILEGES_PERMITTED" => {}
            _ => return self.report_error(file, node.line, format!("authority.privilege: unknown type '{kind}'; use ALL_PERMITTED or DATABASE_PERMITTED")),
        }

        let keys = ["user-database-mappings", "user-schema-mappings"];
        let Some(list) = keys.iter().find_map(|key| node.get("props")?.get(key)) else {
            return self.report_error(
                file,
                node.line,
                "authority.privilege: props.user-database-mappings is missing",
            );
        };

        let mut mappings = Vec::new();
        for item in scalar_text(list)
            .split(',')
            .filter(|item| !item.trim().is_empty())
        {
            let Some((account, database)) = item.split_once('=') else {
                self.report_error(
                    file,
                    list.line,
                    format!(
                        "authority.privilege: '{}' is not of the form NAME@HOST=DATABASE",
                        item.trim()
                    ),
                );
                continue;
            };
            let (name, host) = split_grantee(account);
            mappings.push(DatabaseMapping {
                location: (file.to_owned(), list.line),
                name,
                host,
                database: database.trim().to_owned(),
            });
        }

        self.mappings = Some(mappings);
    }

    /// Restricts each user, except for administrators, to the databases of its mappings.
    pub(super) fn apply_database_mappings(&mut self, databases: &[LogicalDatabase]) {
        let Some(mappings) = self.mappings.take() else {
            return;
        };
        let applies = |mapping: &DatabaseMapping, user: &User| {
            mapping.name.eq_ignore_ascii_case(&user.name)
                && (mapping.host == "%" || mapping.host.eq_ignore_ascii_case(&user.host))
        };

        for user in &mut self.users {
            let granted_databases = mappings.iter().filter(|mapping| applies(mapping, user));
            let granted_databases: Vec<String> = granted_databases
                .map(|mapping| mapping.database.clone())
                .collect();
            // `None` allows all databases.
            user.databases = (!user.is_admin && !granted_databases.iter().any(|name| name == "*"))
                .then_some(granted_databases);
        }

        // Warn about each mapping that names a user or a database that does not exist.
        for mapping @ DatabaseMapping {
            location: (file, line),
            name,
            host,
            database,
        } in &mappings
        {
            let missing_item = if !self.users.iter().any(|user| applies(mapping, user)) {
                format!("user {name}@{host}")
            } else if database != "*"
                && !databases
                    .iter()
                    .any(|candidate| candidate.name.eq_ignore_ascii_case(database))
            {
                format!("database {database}")
            } else {
                continue;
            };

            self.report(
                file,
                *line,
                format!("authority.privilege: there is no {missing_item}"),
                Severity::Warning,
            );
        }
    }
}

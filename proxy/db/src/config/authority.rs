//! The proxy's users and their databases. Source:
//! apache/shardingsphere:kernel/authority/provider/type/database

use std::path::{Path, PathBuf};

use diwan_document::{Node, TAG, Value};

use super::reader::{Reader, entries, text_of};
use super::{LogicalDatabase, Severity, User};

/// One `NAME@HOST=DATABASE` item of `user-database-mappings`.
pub(super) struct Mapping {
    place: (PathBuf, u32),
    name: String,
    host: String,
    database: String,
}

/// Splits `NAME@HOST`. A missing or empty host means any address.
fn grantee(text: &str) -> (String, String) {
    let (name, host) = text.trim().rsplit_once('@').unwrap_or((text.trim(), ""));
    (
        name.to_owned(),
        if host.is_empty() { "%" } else { host }.to_owned(),
    )
}

impl Reader {
    pub(super) fn authority(&mut self, file: &Path, node: &Node) {
        for entry in entries(Some(node)) {
            match &*entry.key {
                "users" => self.users(file, &entry.node),
                "privilege" | "provider" => self.privilege(file, &entry.node),
                TAG => {}
                key => self.ignored(file, entry.line, &format!("authority.{key}")),
            }
        }
    }

    /// Reads a list of users. Before 5.3, each has the form `NAME@HOST:PASSWORD`, and 5.0.0-alpha
    /// has a mapping from names to their settings.
    pub(super) fn users(&mut self, file: &Path, node: &Node) {
        let listed = node
            .items()
            .iter()
            .filter(|_| !matches!(node.value, Value::Map(_)));
        let named = entries(Some(node))
            .iter()
            .map(|entry| (Some(entry.key.clone()), &entry.node));
        for (name, user) in listed.map(|user| (None, user)).chain(named) {
            let of = |key: &str| user.get(key).map(text_of).unwrap_or_default();
            let (account, password) = match &user.value {
                Value::Text(text) => {
                    let (account, password) = text.split_once(':').unwrap_or((text, ""));
                    (account.to_owned(), password.to_owned())
                }
                _ => (name.unwrap_or_else(|| of("user")), of("password")),
            };
            let (name, host) = grantee(&account);
            if name.is_empty() {
                self.error(file, user.line, "authority.users: expected NAME@HOST");
                continue;
            }
            for entry in entries(Some(user)) {
                if !["user", "password", "admin", "authorizedSchemas"].contains(&&*entry.key) {
                    self.ignored(file, entry.line, &format!("authority.users.{}", entry.key));
                }
            }
            let schemas = of("authorizedSchemas");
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
                is_admin: of("admin") == "true",
                databases,
            });
        }
    }

    fn privilege(&mut self, file: &Path, node: &Node) {
        let kind = node.get("type").map(text_of).unwrap_or_default();
        match &*kind.to_ascii_uppercase() {
            // NATIVE meant the privileges of the data sources' accounts, which apply in any case.
            "ALL_PERMITTED" | "ALL_PRIVILEGES_PERMITTED" | "NATIVE" => return,
            "DATABASE_PERMITTED" | "SCHEMA_PERMITTED" | "SCHEMA_PRIVILEGES_PERMITTED" => {}
            _ => return self.error(file, node.line, format!("authority.privilege: unknown type '{kind}'; use ALL_PERMITTED or DATABASE_PERMITTED")),
        }
        let keys = ["user-database-mappings", "user-schema-mappings"];
        let Some(list) = keys.iter().find_map(|key| node.get("props")?.get(key)) else {
            return self.error(
                file,
                node.line,
                "authority.privilege: props.user-database-mappings is missing",
            );
        };
        let mut mappings = Vec::new();
        for item in text_of(list)
            .split(',')
            .filter(|item| !item.trim().is_empty())
        {
            let Some((account, database)) = item.split_once('=') else {
                self.error(
                    file,
                    list.line,
                    format!(
                        "authority.privilege: '{}' is not of the form NAME@HOST=DATABASE",
                        item.trim()
                    ),
                );
                continue;
            };
            let (name, host) = grantee(account);
            mappings.push(Mapping {
                place: (file.to_owned(), list.line),
                name,
                host,
                database: database.trim().to_owned(),
            });
        }
        self.mappings = Some(mappings);
    }

    /// Restricts each user, except for administrators, to the databases of its mappings.
    pub(super) fn grant(&mut self, databases: &[LogicalDatabase]) {
        let Some(mappings) = self.mappings.take() else {
            return;
        };
        let applies = |mapping: &Mapping, user: &User| {
            mapping.name.eq_ignore_ascii_case(&user.name)
                && (mapping.host == "%" || mapping.host.eq_ignore_ascii_case(&user.host))
        };
        for user in &mut self.users {
            let own = mappings.iter().filter(|mapping| applies(mapping, user));
            let own: Vec<String> = own.map(|mapping| mapping.database.clone()).collect();
            user.databases = (!user.is_admin && !own.iter().any(|name| name == "*")).then_some(own);
        }
        for mapping @ Mapping {
            place: (file, line),
            name,
            host,
            database,
        } in &mappings
        {
            let unknown = if !self.users.iter().any(|user| applies(mapping, user)) {
                format!("user {name}@{host}")
            } else if database != "*"
                && !databases
                    .iter()
                    .any(|it| it.name.eq_ignore_ascii_case(database))
            {
                format!("database {database}")
            } else {
                continue;
            };
            self.problem(
                file,
                *line,
                format!("authority.privilege: there is no {unknown}"),
                Severity::Warning,
            );
        }
    }
}

//! Defaults that depend on the `[security]` table.

use std::collections::BTreeSet;

use toml::Table;

use crate::roles::ROLES;
use crate::settings::ClientSecurity;

/// Adds the defaults to `file` where it does not set the key. Returns the added keys.
pub(crate) fn add_defaults(file: &mut Table, security: &ClientSecurity) -> BTreeSet<String> {
    let mut defaults = Vec::new();
    if security.strict {
        for role in ROLES {
            defaults.extend(
                role.strict_defaults
                    .iter()
                    .map(|&(key, value)| (role.name, key, value)),
            );
        }
    }

    // A client could avoid a required certificate by connecting without TLS.
    let verifies_clients = security.client_ca.is_some() && security.require_client_certificate;
    if security.certificate.is_some() && (security.strict || verifies_clients) {
        defaults.push(("security", "tls_only", true));
    }

    let mut added = BTreeSet::new();
    for (name, key, value) in defaults {
        let table = file.entry(name).or_insert_with(|| Table::new().into());
        // A value that is not a table is reported when the role reads it.
        if let Some(table) = table.as_table_mut()
            && !table.contains_key(key)
        {
            table.insert(key.to_owned(), value.into());
            added.insert(format!("{name}.{key}"));
        }
    }
    added
}

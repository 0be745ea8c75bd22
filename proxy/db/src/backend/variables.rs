//! Session variables, stored as SQL literals so that they can be replayed on another connection.

use std::collections::BTreeMap;

use diwan_wire_mysql::ServerError;

/// `ER_INCORRECT_GLOBAL_LOCAL_VAR` and `ER_VARIABLE_IS_READONLY`.
const READ_ONLY_VARIABLE: [u16; 2] = [1238, 1621];

/// A session's user variables and its system variables that differ from the defaults, each with its
/// value as an SQL literal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Variables {
    system: BTreeMap<Vec<u8>, Vec<u8>>,
    user: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Returns whether the proxy manages this variable itself.
fn is_proxy_managed(name: &[u8]) -> bool {
    matches!(
        name,
        b"autocommit" | b"last_insert_id" | b"identity" | b"insert_id"
    ) || name.starts_with(b"session_track_")
}

/// Returns true for the read-only session variables that a server updates by itself. It reports
/// them like the variables that a client has set; MySQL 8 reports `statement_id` in each response.
pub(crate) fn is_server_maintained(name: &[u8]) -> bool {
    matches!(
        name,
        b"statement_id"
            | b"last_gtid"
            | b"gtid_owned"
            | b"in_transaction"
            | b"warning_count"
            | b"error_count"
            | b"external_user"
            | b"proxy_user"
    )
}

fn is_number(value: &[u8]) -> bool {
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    let mut parts = digits.split(|byte| *byte == b'.');
    let is_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    parts.next().is_some_and(is_digits)
        && parts.next().is_none_or(is_digits)
        && parts.next().is_none()
}

/// Concatenates fragments of SQL or of a packet.
pub(crate) fn concat_bytes(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

/// Returns an SQL string literal that has the same meaning under every `sql_mode`.
fn quote_literal(value: &[u8]) -> Vec<u8> {
    if value.contains(&b'\\') || value.contains(&b'\'') {
        return concat_bytes(&[b"x'", hex::encode(value).as_bytes(), b"'"]);
    }
    concat_bytes(&[b"'", value, b"'"])
}

impl Variables {
    /// Records a new value of a system variable, as reported by the server.
    pub(crate) fn set_system(&mut self, name: &[u8], value: &[u8]) {
        if is_proxy_managed(name) || is_server_maintained(name) {
            return;
        }

        let literal = match value {
            // Session tracking reports NULL as an empty string, which is not a valid character set
            // name.
            b"" | b"NULL" if name == b"character_set_results" => b"NULL".to_vec(),
            value if is_number(value) => value.to_vec(),
            value => quote_literal(value),
        };

        // Setting the connection's character set also resets its collation.
        if name == b"character_set_connection" {
            self.system.remove(&b"collation_connection"[..]);
        }
        self.system.insert(name.to_vec(), literal);
    }

    /// Returns these variables without the one that a server has rejected as read-only, or `None`
    /// if the error has another cause. This covers variables that [`is_server_maintained`] lacks.
    pub(crate) fn without_read_only(&self, error: &ServerError) -> Option<Self> {
        if !READ_ONLY_VARIABLE.contains(&error.number) {
            return None;
        }
        // The message may be translated, but it always has the name in quotes.
        let message = error.to_string();
        let mut words = message.split('\'').map(str::as_bytes);
        let name = words.find(|word| self.system.contains_key(*word))?;
        let mut rest = self.clone();
        rest.system.remove(name);
        Some(rest)
    }

    /// Returns the literal of a system variable that the session has set.
    pub(crate) fn system_literal(&self, name: &str) -> Option<&[u8]> {
        self.system.get(name.as_bytes()).map(|literal| &**literal)
    }

    /// Returns a copy in which a system variable has this literal.
    pub(crate) fn with_system(&self, name: &str, literal: impl Into<Vec<u8>>) -> Self {
        let mut changed = self.clone();
        changed.system.insert(name.into(), literal.into());
        changed
    }

    /// Returns a copy in which a system variable has its default value.
    pub(crate) fn without_system(&self, name: &str) -> Self {
        let mut changed = self.clone();
        changed.system.remove(name.as_bytes());
        changed
    }

    /// Returns whether `timestamp` is set, which stops the clock.
    pub(crate) fn has_fixed_time(&self) -> bool {
        self.system_literal("timestamp")
            .is_some_and(|value| value != b"DEFAULT")
    }

    /// Returns the quoted names of the user variables.
    pub(crate) fn user_names(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.user.keys()
    }

    /// Sets a user variable to a literal.
    pub(crate) fn set_user(&mut self, name: &[u8], literal: Vec<u8>) {
        self.user.insert(name.to_vec(), literal);
    }

    /// Returns the `SET` statement, if one is needed, that turns the variables `other` into these.
    ///
    /// The outer `None` means that `other` has additional variables, so the connection must be
    /// reset first.
    pub(crate) fn set_statement_from(&self, other: &Self) -> Option<Option<Vec<u8>>> {
        // The clock is often stopped for one statement, also where a transaction prevents a reset.
        if other.system_literal("timestamp").is_some() && self.system_literal("timestamp").is_none()
        {
            return self
                .with_system("timestamp", "DEFAULT")
                .set_statement_from(other);
        }

        let has_all_names = |target: &BTreeMap<_, _>, other: &BTreeMap<Vec<u8>, _>| {
            other.keys().all(|name| target.contains_key(name))
        };
        if !has_all_names(&self.system, &other.system) || !has_all_names(&self.user, &other.user) {
            return None;
        }

        let mut sql = Vec::new();
        let mut add = |sigil: &[u8], name: &[u8], literal: &[u8]| {
            sql.extend_from_slice(if sql.is_empty() { b"SET " } else { b", " });
            for part in [sigil, name, b" = ", literal] {
                sql.extend_from_slice(part);
            }
        };

        // The sorted order matters: `collation_connection` must be set after
        // `character_set_connection`.
        for (name, literal) in &self.system {
            if other.system.get(name) != Some(literal) {
                add(b"SESSION ", name, literal);
            }
        }
        for (name, literal) in &self.user {
            if other.user.get(name) != Some(literal) {
                add(b"@", name, literal);
            }
        }
        Some((!sql.is_empty()).then_some(sql))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_variables_are_not_replayed() {
        let mut variables = Variables::default();
        for name in ["statement_id", "last_gtid", "query_counter", "wait_timeout"] {
            variables.set_system(name.as_bytes(), b"9");
        }

        let error = |number, name: &str| {
            let message = format!("Variable '{name}' is a read only variable");
            ServerError::new(number, b"HY000", message)
        };
        assert_eq!(
            variables.without_read_only(&error(1231, "wait_timeout")),
            None
        );
        assert_eq!(variables.without_read_only(&error(1238, "other")), None);

        let rest = variables.without_read_only(&error(1238, "query_counter"));
        let sql = rest
            .unwrap()
            .set_statement_from(&Variables::default())
            .flatten();
        assert_eq!(sql.unwrap(), b"SET SESSION wait_timeout = 9");
    }

    #[test]
    fn set_statement_contains_only_the_changed_variables() {
        let defaults = Variables::default();
        let mut first = defaults.clone();
        first.set_system(b"sql_mode", b"ANSI_QUOTES");
        first.set_system(b"character_set_results", b"");
        first.set_system(b"wait_timeout", b"9");
        first.set_system(b"autocommit", b"OFF");
        first.set_user(b"`x y`", b"42".to_vec());

        let sql = first.set_statement_from(&defaults).unwrap().unwrap();
        assert_eq!(
            String::from_utf8(sql).unwrap(),
            "SET SESSION character_set_results = NULL, SESSION sql_mode = 'ANSI_QUOTES', SESSION wait_timeout = 9, @`x y` = 42"
        );
        assert_eq!(first.set_statement_from(&first), Some(None));
        assert_eq!(defaults.set_statement_from(&first), None);

        let mut second = first.clone();
        second.set_system(b"time_zone", b"+01:00");
        let sql = second.set_statement_from(&first).unwrap().unwrap();
        assert_eq!(sql, b"SET SESSION time_zone = '+01:00'");

        assert_eq!(quote_literal(b"a'b"), b"x'612762'");
        assert!(
            is_number(b"-1.50") && !is_number(b"1.") && !is_number(b"") && !is_number(b"1.2.3")
        );
    }
}

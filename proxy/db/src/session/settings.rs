//! Handling of `SET`.
//!
//! The proxy stores the variables that it manages itself. All others are first set on a server,
//! which validates them and reports the resulting values.

use std::sync::Arc;
use std::time::Duration;

use diwan_mysql::{Done, Kind, ServerError, Status, read_text_row};
use diwan_sharding::{Assignment, Column, Target};

use super::transaction::identifier;
use super::{CommandError, Session};
use crate::backend::{Backend, BackendError, ResponseStart, Row, joined, quoted};

const UNSIGNED: u16 = 32;
/// Variables that apply only to the next statement on the same connection, and therefore cannot be
/// supported.
const ONCE: [&[u8]; 3] = [b"insert_id", b"rand_seed1", b"rand_seed2"];
const CHARACTERISTICS: [&str; 6] = [
    "ISOLATION LEVEL READ UNCOMMITTED",
    "ISOLATION LEVEL READ COMMITTED",
    "ISOLATION LEVEL REPEATABLE READ",
    "ISOLATION LEVEL SERIALIZABLE",
    "READ ONLY",
    "READ WRITE",
];

fn wrong_value(name: &str, value: &[u8]) -> CommandError {
    let value = String::from_utf8_lossy(value);
    let text = format!("Variable '{name}' can't be set to the value of '{value}'");
    ServerError::new(1231, b"42000", text).into()
}

impl Session {
    pub(crate) async fn set(&mut self, assignments: &[Assignment]) -> Result<(), CommandError> {
        let mut commits_itself = None;
        let mut for_server = Vec::new();
        for Assignment { target, value, sql } in assignments {
            match target {
                Target::Session(name) if name == b"autocommit" => {
                    let value_upper = value.to_ascii_uppercase();
                    commits_itself = Some(match &value_upper[..] {
                        b"1" | b"ON" | b"TRUE" | b"DEFAULT" => true,
                        b"0" | b"OFF" | b"FALSE" => false,
                        _ => return Err(wrong_value("autocommit", value)),
                    });
                }
                Target::Session(name) if name == b"session_track_system_variables" => {
                    // The value may be an expression that extends the default, so extract only the
                    // names from it.
                    let words =
                        value.split(|byte| !byte.is_ascii_alphanumeric() && !b"_*".contains(byte));
                    self.client.tracked = words
                        .filter(|word| !word.is_empty())
                        .map(<[u8]>::to_ascii_lowercase)
                        .collect();
                }
                Target::Session(name) if name.starts_with(b"session_track_") => {}
                Target::Session(name) if ONCE.contains(&&**name) => {
                    let name = String::from_utf8_lossy(name);
                    let text = format!(
                        "setting {name} is not supported, because it would apply to only one of \
                         several connections"
                    );
                    return Err(ServerError::new(1235, b"42000", text).into());
                }
                Target::Session(name) if name == b"last_insert_id" || name == b"identity" => {
                    let number = std::str::from_utf8(value)
                        .ok()
                        .and_then(|it| it.parse().ok());
                    self.last_insert_id =
                        number.ok_or_else(|| wrong_value("last_insert_id", value))?;
                }
                Target::Transaction { session: false } => self.characteristics(value)?,
                Target::Global(_) => {
                    for source in self.cluster.primaries() {
                        self.tell_server(source, &joined(&[b"SET ", &sql[..]]))
                            .await?;
                    }
                }
                _ => for_server.push(&sql[..]),
            }
        }
        if !for_server.is_empty() {
            let sql = joined(&[b"SET ", &for_server.join(&b", "[..])[..]]);
            let names = assignments
                .iter()
                .filter_map(|assignment| match &assignment.target {
                    Target::User(name) => Some(identifier(name)),
                    _ => None,
                });
            self.set_on_server(&sql, &names.collect::<Vec<_>>()).await?;
        }
        if let Some(commits_itself) = commits_itself {
            if commits_itself && !self.commits_itself {
                self.commit_or_tell().await?;
            }
            self.commits_itself = commits_itself;
            self.show_status();
        }
        Ok(())
    }

    /// Handles `SET TRANSACTION`, which applies to the next transaction.
    fn characteristics(&mut self, value: &[u8]) -> Result<(), CommandError> {
        if self.transaction.is_some() {
            let text =
                "Transaction characteristics can't be changed while a transaction is in progress";
            return Err(ServerError::new(1568, b"25001", text).into());
        }
        let text = String::from_utf8_lossy(value).to_ascii_uppercase();
        for part in text.split(',') {
            let part = part.split_whitespace().collect::<Vec<_>>().join(" ");
            if !CHARACTERISTICS.contains(&&*part) {
                let text = format!("You have an error in your SQL syntax near '{part}'");
                return Err(ServerError::new(1064, b"42000", text).into());
            }
        }
        self.next_characteristics = Some(text.into_bytes());
        Ok(())
    }

    /// Runs a statement that returns no rows on one data source.
    async fn tell_server(&mut self, source: usize, sql: &[u8]) -> Result<Done, CommandError> {
        let mut held = match self.take(source).await {
            Ok(held) => held,
            Err(error) => return Err(self.fail(error).await),
        };
        held.backend.changed.clear();
        let outcome = match held.backend.send_query(sql).await {
            Ok(()) => held.backend.finish().await,
            Err(error) => Err(error),
        };
        self.keep(held);
        match outcome {
            Ok(done) => Ok(done),
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Returns the data source for statements without a table: one that the session already holds,
    /// or else the first primary.
    pub(crate) fn any_source(&self) -> usize {
        let first = self.cluster.primaries().first().copied().unwrap_or(0);
        self.held.keys().next().copied().unwrap_or(first)
    }

    async fn set_on_server(&mut self, sql: &[u8], users: &[Vec<u8>]) -> Result<(), CommandError> {
        let source = self.any_source();
        let done = self.tell_server(source, sql).await?;
        self.context.ansi_quotes = done.status & Status::ANSI_QUOTES != 0;
        self.context.no_backslash_escapes = done.status & Status::NO_BACKSLASH_ESCAPES != 0;
        let Some(mut held) = self.held.remove(&source) else {
            return Ok(());
        };
        let learned = self.learn(&mut held.backend, sql, users).await;
        self.keep(held);
        match learned {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Copies changed variables from a connection into the session, so that they can be replayed on
    /// other connections.
    async fn learn(
        &mut self,
        backend: &mut Backend,
        sql: &[u8],
        users: &[Vec<u8>],
    ) -> Result<(), BackendError> {
        let mut variables = (*self.variables).clone();
        for (name, value) in std::mem::take(&mut backend.changed) {
            variables.set_system(&name, &value);
            match &name[..] {
                b"character_set_client" => {
                    if let Some(collation) = self.cluster.collations.get(&value) {
                        self.context.collation = *collation;
                    }
                }
                b"wait_timeout" => {
                    let seconds = String::from_utf8_lossy(&value).parse();
                    self.idle_max = seconds.map_or(self.idle_max, Duration::from_secs);
                }
                _ => {}
            }
        }
        // Session tracking does not report collation changes.
        if sql
            .to_ascii_lowercase()
            .windows(6)
            .any(|part| part == b"collat")
        {
            let rows = backend.rows(b"SELECT @@collation_connection").await?;
            if let Some([Some(collation)]) = rows.first().map(|row| &row[..]) {
                variables.set_system(b"collation_connection", collation);
            }
        }
        for name in users {
            let literal = user_variable(backend, name).await?;
            variables.set_user(name, literal);
        }
        backend.changed.clear();
        if variables != *self.variables {
            self.variables = Arc::new(variables);
        }
        backend.variables = self.variables.clone();
        Ok(())
    }

    /// Reads the user variables that a statement such as `SELECT @x := 1` set on the first of
    /// `sources`, so that other connections also receive them.
    pub(crate) async fn learn_user_variables(
        &mut self,
        sources: &[usize],
        sql: &[u8],
    ) -> Result<(), CommandError> {
        let names = user_variables(sql);
        let Some(mut held) = sources.first().and_then(|source| self.held.remove(source)) else {
            return Ok(());
        };
        let learned = if names.is_empty() {
            Ok(())
        } else {
            self.learn(&mut held.backend, b"", &names).await
        };
        self.keep(held);
        match learned {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fail(error).await),
        }
    }
}

/// Returns the quoted name after each `@` that is not part of `@@`. False positives are harmless.
fn user_variables(sql: &[u8]) -> Vec<Vec<u8>> {
    let mut names = Vec::new();
    for (at, byte) in sql.iter().enumerate() {
        let is_system = sql.get(at + 1) == Some(&b'@') || at > 0 && sql[at - 1] == b'@';
        if *byte != b'@' || is_system {
            continue;
        }
        let rest = &sql[at + 1..];
        let quote = rest.first().copied().filter(|byte| b"`'\"".contains(byte));
        let name: Vec<u8> = match quote {
            Some(quote) => {
                let inside = rest[1..].iter().take_while(|byte| **byte != quote);
                inside.copied().collect()
            }
            None => {
                let is_part = |byte: &&u8| {
                    byte.is_ascii_alphanumeric() || b"_.$".contains(byte) || **byte >= 0x80
                };
                rest.iter().take_while(is_part).copied().collect()
            }
        };
        let name = identifier(&name.to_ascii_lowercase());
        if name.len() > 2 && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Returns a user variable's value as an SQL literal that preserves its type and collation.
async fn user_variable(backend: &mut Backend, name: &[u8]) -> Result<Vec<u8>, BackendError> {
    let sql = joined(&[
        b"SELECT @",
        name,
        b", CHARSET(@",
        name,
        b"), COLLATION(@",
        name,
        b")",
    ]);
    backend.send_query(&sql).await?;
    let mut literal = b"NULL".to_vec();
    if let ResponseStart::Columns(columns) = backend.answer().await? {
        let column = columns.first().and_then(|it| Column::read(it, false));
        while let Row::Row(row) = backend.row().await? {
            if let (Some(column), Ok([Some(value), Some(charset), Some(collation)])) =
                (&column, read_text_row(&row).as_deref())
            {
                literal = literal_of(column, value, charset, collation);
            }
        }
    }
    Ok(literal)
}

fn literal_of(column: &Column, value: &[u8], charset: &[u8], collation: &[u8]) -> Vec<u8> {
    const DECIMAL: u8 = 246;
    match column.kind {
        Kind::LONGLONG if column.flags & UNSIGNED != 0 => {
            joined(&[b"CAST(", value, b" AS UNSIGNED)"])
        }
        Kind::LONGLONG | DECIMAL => value.to_vec(),
        Kind::DOUBLE if value.contains(&b'e') => value.to_vec(),
        Kind::DOUBLE => joined(&[value, b"e0"]),
        _ => {
            let hex = hex::encode(value);
            joined(&[
                b"_",
                charset,
                b" x",
                &quoted(hex.as_bytes()),
                b" COLLATE ",
                collation,
            ])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_variables_are_found_in_statements() {
        let found = user_variables(b"SELECT @x := @@y, @`A b`, @X, a@b");
        assert_eq!(found, [&b"`x`"[..], b"`a b`", b"`b`"]);
    }

    #[test]
    fn a_literal_keeps_the_type() {
        let of = |kind, flags, value: &str| {
            let column = Column {
                kind,
                flags,
                ..Column::default()
            };
            let literal = literal_of(&column, value.as_bytes(), b"utf8mb4", b"utf8mb4_bin");
            String::from_utf8(literal).unwrap()
        };
        assert_eq!(of(Kind::LONGLONG, 0, "-5"), "-5");
        assert_eq!(of(Kind::LONGLONG, UNSIGNED, "5"), "CAST(5 AS UNSIGNED)");
        assert_eq!(of(Kind::DOUBLE, 0, "0.1"), "0.1e0");
        let text = of(Kind::VAR_STRING, 0, "a'b");
        assert_eq!(text, "_utf8mb4 x'612762' COLLATE utf8mb4_bin");
    }
}

//! `SHOW` statements that the proxy serves itself.

use std::sync::Arc;

use super::{CommandError, Session, Visible};

fn text(text: impl Into<Vec<u8>>) -> Option<Vec<u8>> {
    Some(text.into())
}

impl Session {
    /// Returns the sessions that this user may see, each with its user name.
    fn seen(&self) -> Vec<(Arc<Visible>, String)> {
        let all = self.cluster.sessions.all().into_iter();
        let named = all.map(|session| {
            let user = session.user();
            (session, user)
        });
        named
            .filter(|(_, user)| *user == self.user.name || self.user.is_admin)
            .collect()
    }

    pub(super) async fn show_databases(&mut self) -> Result<(), CommandError> {
        let mut names = vec![
            "information_schema".to_owned(),
            self.cluster.settings.database.clone(),
        ];
        names.sort();
        let rows: Vec<_> = names.into_iter().map(|name| vec![text(name)]).collect();
        Ok(self.client.table(&[("Database", false)], &rows).await?)
    }

    /// Handles `SHOW PROCESSLIST` with MariaDB's columns. `State` shows why a session holds
    /// connections.
    pub(super) async fn show_processes(&mut self) -> Result<(), CommandError> {
        let mut rows = Vec::new();
        for (session, user) in self.seen() {
            let activity = session.activity();
            let command = if activity.statement.is_some() {
                "Query"
            } else {
                "Sleep"
            };
            let mut state = Vec::new();
            if activity.is_in_transaction {
                state.push("in a transaction".to_owned());
            }
            state.extend(
                activity
                    .pins
                    .iter()
                    .map(|pin| format!("connection pinned by: {pin}")),
            );
            rows.push(vec![
                text(session.id.to_string()),
                text(user),
                text(session.peer.to_string()),
                text(self.cluster.settings.database.clone()),
                text(command),
                text(activity.since.elapsed().as_secs().to_string()),
                text(state.join(", ")),
                activity.statement.clone(),
            ]);
        }
        let columns = [
            ("Id", true),
            ("User", false),
            ("Host", false),
            ("db", false),
            ("Command", false),
            ("Time", true),
            ("State", false),
            ("Info", false),
        ];
        Ok(self.client.table(&columns, &rows).await?)
    }

    /// Handles `SHOW SESSIONS`, which lists each session's connections and the reasons for holding
    /// them.
    pub(super) async fn show_sessions(&mut self) -> Result<(), CommandError> {
        let sources = &self.cluster.settings.sources;
        let mut rows = Vec::new();
        for (session, user) in self.seen() {
            let activity = session.activity();
            let backends = activity.backends.iter();
            let connections: Vec<String> = backends
                .map(|(source, id)| format!("{} {id}", sources[*source].name))
                .collect();
            let mut reasons = activity.pins.clone();
            if activity.has_cursors {
                reasons.push("open cursors (rows buffered in the proxy)".to_owned());
            }
            if activity.is_in_transaction {
                reasons.push("a transaction".to_owned());
            }
            rows.push(vec![
                text(session.id.to_string()),
                text(user),
                text(session.peer.to_string()),
                text(connections.join(", ")),
                text(reasons.join("; ")),
            ]);
        }
        let columns = [
            ("Id", true),
            ("User", false),
            ("Host", false),
            ("Connections", false),
            ("Kept for", false),
        ];
        Ok(self.client.table(&columns, &rows).await?)
    }

    /// Reads the warnings of a statement from the connections that ran it.
    pub(super) async fn read_warnings(&mut self, sources: &[usize]) {
        for (at, source) in sources.iter().enumerate() {
            let Some(held) = self.held.get_mut(source) else {
                continue;
            };
            if !sources[..at].contains(source)
                && let Ok(rows) = held.backend.rows(b"SHOW WARNINGS").await
            {
                self.notes.extend(rows);
            }
        }
    }

    /// Handles `SHOW WARNINGS` and `SHOW ERRORS`.
    pub(super) async fn show_diagnostics(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        let words = String::from_utf8_lossy(sql).to_ascii_uppercase();
        let only_errors = words.contains("ERRORS");
        let is_wanted =
            |row: &&Vec<Option<Vec<u8>>>| !only_errors || row.first() == Some(&text("Error"));
        let rows: Vec<_> = self.notes.iter().filter(is_wanted).cloned().collect();
        if words.contains("COUNT(") {
            let count = text(rows.len().to_string());
            let name = if only_errors {
                "error_count"
            } else {
                "warning_count"
            };
            let name = format!("@@session.{name}");
            return Ok(self.client.table(&[(&name, true)], &[vec![count]]).await?);
        }
        let columns = [("Level", false), ("Code", true), ("Message", false)];
        Ok(self.client.table(&columns, &rows).await?)
    }
}

//! `SHOW` statements that the proxy serves itself.

use std::sync::Arc;

use diwan_proxy_sharding::Format;
use diwan_wire_mysql::OkPacket;

use super::client::ResponseEnd;
use super::{CommandError, Session, SessionHandle};

fn text_cell(text: impl Into<Vec<u8>>) -> Option<Vec<u8>> {
    Some(text.into())
}

impl Session {
    /// Sends a whole result set.
    async fn send_result_set(
        &mut self,
        columns: &[(&str, bool)],
        rows: &[Vec<Option<Vec<u8>>>],
        format: Format,
    ) -> Result<(), CommandError> {
        self.client.write_table(columns, rows, format).await?;
        self.client
            .write_end(ResponseEnd::Rows, OkPacket::default());
        self.context.row_count = -1;
        Ok(())
    }

    /// Returns the sessions that this user may see, each with its user name.
    fn visible_sessions(&self) -> Vec<(Arc<SessionHandle>, String)> {
        let sessions = self.cluster.sessions.all().into_iter();
        let named = sessions.map(|session| {
            let user = session.user();
            (session, user)
        });
        named
            .filter(|(_, user)| *user == self.user.name || self.user.is_admin)
            .collect()
    }

    pub(super) async fn show_databases(&mut self, format: Format) -> Result<(), CommandError> {
        let permitted = self
            .cluster
            .databases_of(&self.user)
            .map(|database| database.name.clone());
        let mut names: Vec<String> = permitted.chain(["information_schema".to_owned()]).collect();
        names.sort();
        let rows: Vec<_> = names
            .into_iter()
            .map(|name| vec![text_cell(name)])
            .collect();
        self.send_result_set(&[("Database", false)], &rows, format)
            .await
    }

    /// Handles `SHOW PROCESSLIST` with MariaDB's columns. `State` shows why a session holds
    /// connections.
    pub(super) async fn show_processes(&mut self, format: Format) -> Result<(), CommandError> {
        let mut rows = Vec::new();
        for (session, user) in self.visible_sessions() {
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
                text_cell(session.id.to_string()),
                text_cell(user),
                text_cell(session.peer.to_string()),
                activity.database.clone().and_then(text_cell),
                text_cell(command),
                text_cell(activity.since.elapsed().as_secs().to_string()),
                text_cell(state.join(", ")),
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
        self.send_result_set(&columns, &rows, format).await
    }

    /// Handles `SHOW SESSIONS`, which lists each session's connections and the reasons for holding
    /// them.
    pub(super) async fn show_sessions(&mut self, format: Format) -> Result<(), CommandError> {
        let sources = &self.cluster.settings.sources;
        let mut rows = Vec::new();
        for (session, user) in self.visible_sessions() {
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
                text_cell(session.id.to_string()),
                text_cell(user),
                text_cell(session.peer.to_string()),
                text_cell(connections.join(", ")),
                text_cell(reasons.join("; ")),
            ]);
        }

        let columns = [
            ("Id", true),
            ("User", false),
            ("Host", false),
            ("Connections", false),
            ("Kept for", false),
        ];
        self.send_result_set(&columns, &rows, format).await
    }

    /// Reads the warnings of a statement from the connections that ran it.
    pub(super) async fn read_warnings(&mut self, sources: &[usize]) {
        for (index, source) in sources.iter().enumerate() {
            let Some(held) = self.held.get_mut(source) else {
                continue;
            };
            if !sources[..index].contains(source)
                && let Ok(rows) = held.backend.query_rows(b"SHOW WARNINGS").await
            {
                self.add_server_warnings(rows);
            }
        }
    }

    /// Adds the rows of a server's `SHOW WARNINGS`, with logical names.
    pub(super) fn add_server_warnings(&mut self, rows: Vec<Vec<Option<Vec<u8>>>>) {
        for mut row in rows {
            if let Some(Some(message)) = row.last_mut() {
                *message = self.client.names.message(message);
            }
            self.diagnostics.push(row);
        }
    }

    /// Handles `SHOW WARNINGS` and `SHOW ERRORS`.
    pub(super) async fn show_diagnostics(
        &mut self,
        sql: &[u8],
        format: Format,
    ) -> Result<(), CommandError> {
        let words = String::from_utf8_lossy(sql).to_ascii_uppercase();
        let only_errors = words.contains("ERRORS");
        let is_wanted =
            |row: &&Vec<Option<Vec<u8>>>| !only_errors || row.first() == Some(&text_cell("Error"));
        let rows: Vec<_> = self.diagnostics.iter().filter(is_wanted).cloned().collect();

        if words.contains("COUNT(") {
            let count = text_cell(rows.len().to_string());
            let name = if only_errors {
                "error_count"
            } else {
                "warning_count"
            };
            let name = format!("@@session.{name}");
            return self
                .send_result_set(&[(&name, true)], &[vec![count]], format)
                .await;
        }

        let columns = [("Level", false), ("Code", true), ("Message", false)];
        self.send_result_set(&columns, &rows, format).await
    }
}

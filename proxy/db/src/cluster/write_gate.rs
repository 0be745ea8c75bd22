//! The rejection of writes to tables whose rows are being verified against new rules, and of DDL on
//! tables that are being moved.

use std::time::Duration;

use diwan_proxy_sharding::find_changed_table;
use diwan_wire_mysql::ServerError;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::session::{SHOWN_STATEMENT_BYTES_MAX, SessionHandle};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns whether `name` occurs in a statement as a whole word.
pub(crate) fn contains_word(sql: &[u8], name: &str) -> bool {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    sql.windows(name.len().max(1))
        .enumerate()
        .any(|(start, text)| {
            text.eq_ignore_ascii_case(name.as_bytes())
                && !sql[..start].last().is_some_and(is_in_word)
                && !sql.get(start + name.len()).is_some_and(is_in_word)
        })
}

/// Returns whether a session has been running a possible write to one of `tables` since `time`.
fn may_be_writing(session: &SessionHandle, tables: &[String], time: Instant) -> bool {
    let activity = session.activity();
    let Some(sql) = activity
        .statement
        .as_ref()
        .filter(|_| activity.since <= time)
    else {
        return false;
    };

    let is_query = sql
        .trim_ascii_start()
        .get(..6)
        .is_some_and(|verb| verb.eq_ignore_ascii_case(b"SELECT"));
    let is_truncated = sql.len() == SHOWN_STATEMENT_BYTES_MAX;
    !is_query
        && tables
            .iter()
            .any(|table| is_truncated || contains_word(sql, table))
}

impl Cluster {
    /// Fails if a write uses a suspended table.
    pub(crate) fn admit_write(&self, sql: &[u8]) -> Result<(), ServerError> {
        let tables = self.suspended.read();
        if let Some(table) = tables.iter().find(|table| contains_word(sql, table)) {
            let message = format!("the rule of {table} is being changed; try the statement again");
            return Err(ServerError::new(1205, b"HY000", message));
        }
        Ok(())
    }

    /// Fails if DDL would change a table that is being moved.
    pub(crate) fn admit_definition(&self, database: &str, sql: &[u8]) -> Result<(), ServerError> {
        let moving = self.settings.moving.as_ref();
        let Some(record) = moving.filter(|record| record.database == database) else {
            return Ok(());
        };

        let mut names: Vec<&str> = record.tables.iter().map(|table| &*table.name).collect();
        names.extend(record.nodes(record.active).map(|node| &*node.table));
        match find_changed_table(sql, (database, true), &names) {
            None => Ok(()),
            Some((table, _)) => {
                let text =
                    format!("{table} is being moved; change it after `diwan db move finish`");
                Err(ServerError::new(1235, b"42000", text))
            }
        }
    }

    /// Replaces the suspended tables, and waits for the writes to them that are in progress.
    pub(crate) async fn suspend_writes(&self, tables: &[String]) {
        *self.suspended.write() = tables.to_vec();

        let now = Instant::now();
        for session in self.sessions.all() {
            while may_be_writing(&session, tables, now)
                && self.sessions.get(session.id.into()).is_some()
            {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::SessionRegistry;

    #[test]
    fn only_writes_to_a_suspended_table_are_awaited() {
        let session = SessionRegistry::default().add(1, "ann", ([127, 0, 0, 1], 1).into());
        for (sql, expected) in [
            ("DELETE FROM `Item`", true),
            ("DELETE FROM order_item", false),
            ("select * from item", false),
        ] {
            session.begin_activity(Some(sql.as_bytes()));
            assert_eq!(
                may_be_writing(&session, &["item".into()], Instant::now()),
                expected,
                "{sql}"
            );
        }
    }
}

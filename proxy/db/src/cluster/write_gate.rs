//! The suspension of writes to tables whose rows are being verified against new rules.

use std::time::Duration;

use diwan_wire_mysql::ServerError;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::session::{SHOWN_STATEMENT_BYTES_MAX, SessionHandle};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns whether `name` occurs in a statement as a whole word.
fn contains_word(sql: &[u8], name: &str) -> bool {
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

//! The suspension of writes to tables whose rows are being verified against new rules.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use diwan_mysql::ServerError;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The names of the suspended tables. Each write in progress holds the list that has admitted it.
#[derive(Default)]
pub(crate) struct WriteGate(Mutex<Arc<Vec<String>>>);

/// Proof that a write has been admitted, which is kept until the statement has finished.
pub(crate) struct WritePermit {
    _tables: Arc<Vec<String>>,
}

/// Returns whether `name` occurs in a statement as a whole word.
fn mentions(sql: &[u8], name: &str) -> bool {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    sql.windows(name.len().max(1))
        .enumerate()
        .any(|(start, text)| {
            text.eq_ignore_ascii_case(name.as_bytes())
                && !sql[..start].last().is_some_and(is_in_word)
                && !sql.get(start + name.len()).is_some_and(is_in_word)
        })
}

impl WriteGate {
    pub(crate) fn admit(&self, sql: &[u8]) -> Result<WritePermit, ServerError> {
        let tables = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if let Some(table) = tables.iter().find(|table| mentions(sql, table)) {
            let text = format!("the rule of {table} is being changed; try the statement again");
            return Err(ServerError::new(1205, b"HY000", text));
        }
        Ok(WritePermit { _tables: tables })
    }

    /// Replaces the suspended tables. If there are any, waits for the writes in progress.
    pub(crate) async fn suspend(&self, tables: &[String]) {
        let former = {
            let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if **current == tables {
                return;
            }
            std::mem::replace(&mut *current, Arc::new(tables.to_vec()))
        };

        while !tables.is_empty() && Arc::strong_count(&former) > 1 {
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_suspension_waits_for_earlier_writes_and_rejects_only_its_tables() {
        let gate = WriteGate::default();
        let tables = ["item".to_owned()];
        let earlier = gate.admit(b"INSERT INTO item VALUES (1)").unwrap();

        let mut suspension = std::pin::pin!(gate.suspend(&tables));
        assert!((&mut suspension).now_or_never().is_none());
        assert!(gate.admit(b"DELETE FROM `Item`").is_err());
        assert!(gate.admit(b"DELETE FROM order_item").is_ok());

        drop(earlier);
        suspension.await;
    }
}

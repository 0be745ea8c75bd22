//! Generated keys: their reservation, the one that an OK packet reports, and the session's value of
//! `LAST_INSERT_ID()`.

use diwan_proxy_sharding::{Access, LastId, Plan, SEQUENCE_EXHAUSTED, SEQUENCE_EXHAUSTED_STATE};
use diwan_wire_mysql::{OkPacket, ServerError, read_text_row};

use super::{CommandError, Session};

/// Returns the distinct data sources.
fn distinct_sources(sources: &[usize]) -> Vec<usize> {
    let mut sources = sources.to_vec();
    sources.sort_unstable();
    sources.dedup();
    sources
}

impl Session {
    /// Reserves a block if a statement has failed for lack of SEQUENCE keys, and returns whether
    /// the statement must be planned again.
    pub(super) async fn reserve_missing_keys(
        &self,
        error: &CommandError,
    ) -> Result<bool, CommandError> {
        // A stored program can signal any error number.
        let CommandError::Recoverable(ServerError {
            number: SEQUENCE_EXHAUSTED,
            state: SEQUENCE_EXHAUSTED_STATE,
            text,
        }) = error
        else {
            return Ok(false);
        };

        let table = String::from_utf8_lossy(text);
        let place = (&*self.cluster, &*self.database);
        Box::pin(
            self.live
                .reserve_sequence_block(place, &table, self.has_table_locks()),
        )
        .await?;
        Ok(true)
    }

    /// Gives the connections of a statement the session's value, instead of another session's.
    pub(super) async fn share_last_id(&mut self, sources: &[usize]) -> Result<(), CommandError> {
        let sql = format!("SET last_insert_id = {}", self.context.last_insert_id);
        for source in distinct_sources(sources) {
            let mut held = self.acquire_connection(source).await?;
            let outcome = held.backend.run_control(&[&sql]).await;
            self.hold_and_check(held, outcome).await?;
        }
        Ok(())
    }

    /// Applies the effect of a successful statement to the session's value and to its response.
    pub(super) async fn update_last_insert_id(
        &mut self,
        plan: &Plan,
        sources: &[usize],
        done: &mut OkPacket,
    ) -> Result<(), CommandError> {
        if let Some(key) = self.first_stored_key(plan, done).await? {
            (done.insert_id, self.context.last_insert_id) = (key, key);
            // A driver would derive wrong keys from the first one, and derives none from 0.
            if plan.has_key_gaps {
                done.insert_id = 0;
                let text = "The generated keys are not reported, because they are not \
                    consecutive; insert fewer rows in one statement";
                self.add_warning(text.to_owned());
            }
            return Ok(());
        }

        match plan.last_id {
            LastId::Explicit(key) => done.insert_id = key,
            LastId::Reported if done.insert_id != 0 => self.context.last_insert_id = done.insert_id,
            LastId::Unchanged | LastId::Reported => {}
            LastId::OnServer => {
                let before = self.context.last_insert_id;
                for source in distinct_sources(sources) {
                    let mut held = self.acquire_connection(source).await?;
                    let value = held.backend.query_number(b"SELECT LAST_INSERT_ID()").await;
                    if let Some(value) = self
                        .hold_and_check(held, value)
                        .await?
                        .filter(|value| *value != before)
                    {
                        self.context.last_insert_id = value;
                    }
                }
            }
        }

        // One updated row also counts as two, but its response has no summary of the records.
        let has_several_rows = done.affected_rows > 1 && !done.info.is_empty();
        let is_generated = matches!(plan.last_id, LastId::Reported | LastId::OnServer);
        if done.insert_id != 0 && has_several_rows && is_generated {
            self.withhold_keys_with_other_step(sources[0], done).await;
        }
        Ok(())
    }

    /// Reports no key if a driver would derive the others with the wrong increment. That happens on
    /// a server that was unreachable at the proxy's start, or was added later.
    async fn withhold_keys_with_other_step(&mut self, source: usize, done: &mut OkPacket) {
        let is_set = self
            .variables
            .system_literal("auto_increment_increment")
            .is_some();
        let Some(held) = self.held.get_mut(&source).filter(|_| !is_set) else {
            return;
        };

        let expected = u64::from(self.context.key_step);
        if held
            .backend
            .key_step()
            .await
            .is_some_and(|step| step != expected)
        {
            done.insert_id = 0;
            let text = "The generated keys are not reported, because the servers differ in \
                auto_increment_increment; restart the proxy";
            self.add_warning(text.to_owned());
        }
    }

    /// Returns the first key that the proxy generated for a row that was inserted.
    async fn first_stored_key(
        &mut self,
        plan: &Plan,
        done: &OkPacket,
    ) -> Result<Option<u64>, CommandError> {
        if plan.key_probes.is_empty() || plan.generated_key == Some(done.insert_id) {
            return Ok(plan.generated_key);
        }

        let sources = self.sources_for(&plan.key_probes, Access::Write)?;
        let responses = self
            .query_all_parts(&plan.key_probes, &sources, None)
            .await?;
        let key = |row: &bytes::Bytes| {
            std::str::from_utf8((*read_text_row(row).ok()?.first()?)?)
                .ok()?
                .parse()
                .ok()
        };
        Ok(responses
            .iter()
            .flat_map(|response| &response.rows)
            .filter_map(key)
            .min())
    }
}

//! Connections that stay with their session, for as long as they have state that cannot be
//! replayed on another connection.

use diwan_proxy_sharding::{ConnectionState, Plan};
use diwan_wire_mysql::Parameter;

use super::Session;
use super::literals::with_literals;
use crate::backend::{Backend, concat_bytes};

/// Maximum number of locks and tables that are tracked on one connection.
const STATES_MAX: usize = 64;
/// Maximum length of the statement that `SHOW SESSIONS` shows as the reason for a pin, in bytes.
const REASON_BYTES_MAX: usize = 60;

/// The reason why a connection stays with its session.
pub(super) struct Pin {
    /// The start of the statement that has pinned the connection.
    pub(super) reason: String,
    /// The state that keeps it pinned. It is empty under `LOCK TABLES` alone.
    pub(super) states: Vec<ConnectionState>,
}

impl Pin {
    fn add(&mut self, states: &[ConnectionState]) {
        for state in states {
            if !self.states.contains(state) {
                self.states.push(state.clone());
            }
        }
        if self.states.len() > STATES_MAX || self.states.contains(&ConnectionState::Unknown) {
            self.states = vec![ConnectionState::Unknown];
        }
    }
}

fn contains_text(sql: &[u8], word: &str) -> bool {
    sql.windows(word.len())
        .any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns whether a state has certainly ended.
async fn has_ended(backend: &mut Backend, state: &ConnectionState) -> bool {
    match state {
        ConnectionState::NamedLock(name) => {
            let sql = concat_bytes(&[b"SELECT IS_USED_LOCK(", name, b") <=> CONNECTION_ID()"]);
            matches!(backend.query_number(&sql).await, Ok(Some(0)))
        }
        ConnectionState::TemporaryTable(name) => {
            let sql = concat_bytes(&[b"SHOW CREATE TABLE ", name]);
            match backend.query_column(&sql, "Create Table").await {
                Ok(Some(Some(definition))) => definition.starts_with(b"CREATE TABLE"),
                // 1146 is ER_NO_SUCH_TABLE.
                outcome => outcome.is_err_and(|error| error.error_number() == Some(1146)),
            }
        }
        ConnectionState::Unknown => false,
    }
}

impl Session {
    /// Pins the connection to a data source, if the session holds one.
    pub(super) fn pin_connection(&mut self, source: usize, sql: &[u8], states: &[ConnectionState]) {
        if let Some(held) = self.held.get_mut(&source) {
            self.cluster.pool.set_aside(&mut held.backend);
            let pin = held.pin.get_or_insert_with(|| Pin {
                reason: String::from_utf8_lossy(&sql[..sql.len().min(REASON_BYTES_MAX)]).into(),
                states: Vec::new(),
            });
            pin.add(states);
        }
        self.publish_pins();
    }

    /// Shows the session's pins to other sessions.
    pub(super) fn publish_pins(&self) {
        let pins = self.held.values().filter_map(|held| held.pin.as_ref());
        self.handle.activity().pins = pins.map(|pin| pin.reason.clone()).collect();
    }

    /// Returns whether [`Self::update_pins`] may change anything after a statement.
    pub(super) fn may_change_pins(&self, plan: &Plan) -> bool {
        plan.pins_connection || self.held.values().any(|held| held.pin.is_some())
    }

    /// Pins the connections on which a statement has left state, and releases those whose state
    /// has ended. A statement that has failed may also have done either.
    pub(super) async fn update_pins(
        &mut self,
        plan: &Plan,
        sources: &[usize],
        sql: &[u8],
        parameters: &[Parameter],
    ) {
        let new_states = if plan.pins_connection {
            match with_literals(sql, parameters, &self.context) {
                Ok(sql) => self.database.planner.connection_states(&sql, &self.context),
                Err(_) => vec![ConnectionState::Unknown],
            }
        } else {
            Vec::new()
        };
        let may_end_state =
            plan.pins_connection || plan.changes_schema || contains_text(sql, "RELEASE_");

        for source in sources {
            let Some(held) = self.held.get(source) else {
                continue;
            };

            // A temporary table can get another name.
            if held.pin.is_some() && plan.changes_schema && contains_text(sql, "RENAME") {
                self.pin_connection(*source, sql, &[ConnectionState::Unknown]);
            } else if !new_states.is_empty() {
                self.pin_connection(*source, sql, &new_states);
            }

            if plan.pins_connection {
                self.adopt_server_transaction(*source);
            }
            if may_end_state {
                self.unpin_if_unneeded(*source).await;
            }
        }
    }

    async fn unpin_if_unneeded(&mut self, source: usize) {
        let Some(mut held) = self.held.remove(&source) else {
            return;
        };

        if let Some(pin) = &mut held.pin {
            let mut remaining = Vec::new();
            for state in pin.states.drain(..) {
                if !has_ended(&mut held.backend, &state).await {
                    remaining.push(state);
                }
            }
            pin.states = remaining;
        }

        let has_table_locks = held.backend.has_locked_tables();
        held.pin
            .take_if(|pin| pin.states.is_empty() && !has_table_locks);
        self.hold_connection(held);
        self.publish_pins();
    }
}

//! The simulated operator, who resolves stuck sagas and also sends commands at arbitrary moments.
//! The operator never uses the override, so no command may unbalance the banks.

use diwan_service_saga::engine::{Command, Saga};
use diwan_service_saga::host;
use serde_json::{Map, Value};

use super::{ACCOUNTS, Event, OPERATOR_INTERVAL_US, SECOND_US, ServiceKind, Simulation};

/// Number of failed recovery attempts after which a saga is considered stuck.
const STUCK_TRIES: u32 = 10;

impl Simulation {
    /// Schedules the arbitrary commands for a saga that starts after `start_us`.
    pub(super) fn schedule_arbitrary_commands(&mut self, transfer: usize, start_us: u64) {
        for _ in 0..*self.random.pick(&[0, 0, 2, 8]) {
            let periods_us = [SECOND_US / 5, 10 * SECOND_US, 90 * SECOND_US];
            let period_us = *self.random.pick(&periods_us);
            let delay_us = self.random.below(period_us);
            self.schedule_after(start_us + delay_us, Event::ArbitraryCommand(transfer));
        }
    }

    pub(super) fn send_arbitrary_command(&mut self, transfer: usize) {
        let id = self.transfers[transfer].id.clone();
        let command = self.draw_command(id.clone());
        let data = host::batch(std::slice::from_ref(&command));

        // A timer that is due may change the saga in the same step as the command.
        let now_ms = self.now_us / 1_000;
        let due_ms = self
            .sagas
            .leader_state()
            .and_then(|sagas| sagas.lock().due_ms());
        let has_due_timer = due_ms.is_some_and(|due_ms| due_ms <= now_ms);

        let before = self.live_saga(&id);
        let Some(response) = self.propose(ServiceKind::Sagas, data) else {
            return;
        };
        let results: Value = serde_json::from_slice(&response).unwrap_or_default();
        if results[0]["refused"].is_null() {
            return self.counts.add("arbitrary commands accepted");
        }

        self.counts.add("arbitrary commands rejected");
        let has_leader = self.sagas.leader().is_some();
        if has_leader && !has_due_timer && self.live_saga(&id) != before {
            self.violation = Some(format!("{command:?} was rejected, but changed the saga"));
        }
    }

    fn live_saga(&self, id: &str) -> Option<Saga> {
        self.sagas.leader_state()?.lock().get(id).cloned()
    }

    fn draw_command(&mut self, saga: String) -> Command {
        // No order depends on `memo`. All other variables are accounts, amounts or the fence's key.
        let mut params = Map::new();
        if self.random.chance(1, 3) {
            let variables = ["memo", "memo", "id", "from", "other", "to", "cents", "half"];
            let variable = *self.random.pick(&variables);
            let value = match variable {
                "id" => format!("{saga}-changed").into(),
                _ => self.random.below(ACCOUNTS as u64).into(),
            };
            params.insert(variable.into(), value);
        }

        match self.random.below(7) {
            0 => Command::Forget { saga },
            1 | 2 => Command::Compensate { saga, params },
            number => Command::Forward {
                saga,
                params,
                skip: number > 4,
            },
        }
    }

    /// Sends each stuck saga in the direction opposite to its recovery.
    ///
    /// If a credit was in doubt and is then rejected permanently, the saga engine cannot rule out
    /// that it was made. The compensation asks the bank never to make that credit. If the bank
    /// rejects the compensation, it has made the credit, and the saga must go forward.
    pub(super) fn resolve_stuck_sagas(&mut self) {
        self.schedule_after(OPERATOR_INTERVAL_US, Event::Operate);
        let Some(sagas) = self.sagas.leader_state() else {
            return;
        };

        let remedies: Vec<_> = sagas.lock().iter().filter_map(remedy_for).collect();
        for (counter, command) in remedies {
            self.counts.add(counter);
            self.propose(ServiceKind::Sagas, host::batch(&[command]));
        }
    }
}

/// Returns the command that resolves a stuck saga, and the name of its counter.
fn remedy_for(saga: &Saga) -> Option<(&'static str, Command)> {
    let recovery = saga.recovery.as_ref()?;
    if recovery.tries < STUCK_TRIES {
        return None;
    }

    let saga = saga.id.to_string();
    let params = Map::new();
    Some(if recovery.is_forward {
        let compensate = Command::Compensate { saga, params };
        ("sagas compensated by the operator", compensate)
    } else {
        let skip = false;
        let forward = Command::Forward { saga, params, skip };
        ("sagas resumed by the operator", forward)
    })
}

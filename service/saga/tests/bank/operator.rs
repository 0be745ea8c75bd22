//! An operator who sends commands at arbitrary moments, and never uses the override.

use diwan_service_saga::engine::{Command, Effect, Sagas};
use serde_json::{Map, json};

use super::{Random, Violation};

pub struct Operator {
    commands_left: usize,
}

impl Operator {
    pub fn new(random: &mut Random) -> Self {
        let commands_left = [0, 0, 2, 6][random.below(4)];
        Self { commands_left }
    }

    pub fn has_commands(&self) -> bool {
        self.commands_left > 0
    }

    pub fn maybe_send_command(
        &mut self,
        sagas: &mut Sagas,
        now_ms: u64,
        random: &mut Random,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        if !self.has_commands() || random.below(3) != 0 {
            return Ok(());
        }
        self.commands_left -= 1;

        let command = random_command(random);
        let before = sagas.get("s").cloned();
        let reply = sagas.apply(now_ms, command.clone(), effects);
        if std::env::var("HISTORY").is_ok() {
            println!("{now_ms} {command:?}: {reply:?}");
        }

        if reply.is_err() && sagas.get("s") != before.as_ref() {
            return Err(Violation::Changed);
        }
        Ok(())
    }
}

fn random_command(random: &mut Random) -> Command {
    // No definition reads `memo`.
    let changes = [
        ("memo", json!("checked")),
        ("from", json!("E")),
        ("to", json!("E")),
        ("amount", json!(20)),
        ("half", json!(7)),
        ("fee", json!(3)),
        ("kind", json!("inside")),
        ("parts", json!([{"account": "A", "amount": 4}])),
        ("takeStatus", json!("SU")),
        ("Pay_status_", json!("FA")),
    ];
    let mut params = Map::new();
    if random.below(3) == 0 {
        let (name, value) = &changes[random.below(changes.len())];
        params.insert((*name).into(), value.clone());
    }

    let saga = "s".into();
    match random.below(7) {
        0 => Command::Forget { saga },
        1 | 2 => Command::Compensate { saga, params },
        number => Command::Forward {
            saga,
            params,
            skip: number > 4,
        },
    }
}

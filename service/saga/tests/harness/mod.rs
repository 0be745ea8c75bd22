//! Test harness that runs sagas in virtual time against a scripted participant.
#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::VecDeque;

use diwan_service_saga::engine::{
    Call, CallId, Command, Config, Effect, Ended, Exception, Kind, Outcome, Refused, Reply,
    Request, RequestError, Response, Saga, Sagas,
};
use serde_json::{Map, Value, json};

/// An error whose message a test prints or compares.
pub type TestError = Box<dyn std::error::Error + Send + Sync>;

pub const TENANT: &str = "t";

/// Handler for participant calls. `None` means no response.
pub type Participant = Box<dyn FnMut(&Call) -> Option<Outcome>>;

pub struct SagaHarness {
    pub sagas: Sagas,
    pub now_ms: u64,
    pub participant: Participant,
    /// `time method arguments`, one for each call.
    pub calls: Vec<String>,
    /// Calls that have no response.
    pub unanswered: Vec<CallId>,
    pub ended: Vec<Ended>,
    /// Every command with its time.
    pub log: Vec<(u64, Command)>,
}

pub fn succeeds_with(value: Value) -> Option<Outcome> {
    Some(Outcome::Value(value.into()))
}

pub fn fails_with(class: &str) -> Option<Outcome> {
    Some(Outcome::Exception(Exception::business(class, "failed")))
}

pub fn network_failure(kind: Kind) -> Option<Outcome> {
    let class = "java.net.ConnectException";
    Some(Outcome::Exception(Exception {
        kind,
        ..Exception::business(class, "network")
    }))
}

/// Returns a configuration in which ended sagas stay in the engine.
pub fn config_retaining_ended() -> Config {
    Config {
        retention_ms: 1 << 50,
        ..Config::default()
    }
}

impl SagaHarness {
    pub fn new(
        config: Config,
        participant: impl FnMut(&Call) -> Option<Outcome> + 'static,
    ) -> Self {
        Self {
            sagas: Sagas::new(config),
            now_ms: 0,
            participant: Box::new(participant),
            calls: Vec::new(),
            unanswered: Vec::new(),
            ended: Vec::new(),
            log: Vec::new(),
        }
    }

    pub fn with_definition(
        machine: &Value,
        participant: impl FnMut(&Call) -> Option<Outcome> + 'static,
    ) -> Self {
        let mut harness = Self::new(config_retaining_ended(), participant);
        harness.define(machine);
        harness
    }

    pub fn define(&mut self, machine: &Value) {
        let tenant = TENANT.into();
        let text = machine.to_string();
        self.apply(Command::Define { tenant, text }).unwrap();
    }

    pub fn apply(&mut self, command: Command) -> Result<Reply, Refused> {
        let mut effects = Vec::new();
        self.log.push((self.now_ms, command.clone()));
        let reply = self.sagas.apply(self.now_ms, command, &mut effects);
        self.handle_effects(effects);
        reply
    }

    pub fn execute(&mut self, request: Request) -> Result<Response, RequestError> {
        let mut effects = Vec::new();
        let response = self.sagas.execute(self.now_ms, request, &mut effects);
        self.handle_effects(effects);
        response
    }

    /// Calls the participant, and applies its responses.
    fn handle_effects(&mut self, effects: Vec<Effect>) {
        let mut queue = VecDeque::from(effects);
        while let Some(effect) = queue.pop_front() {
            match effect {
                Effect::Call(call) => {
                    let args = json!(call.args);
                    self.calls
                        .push(format!("{} {} {args}", self.now_ms, call.service.method));
                    let Some(outcome) = (self.participant)(&call) else {
                        self.unanswered.push(call.id);
                        continue;
                    };

                    let returned = Command::Returned {
                        call: call.id,
                        outcome,
                    };
                    self.log.push((self.now_ms, returned.clone()));
                    let mut effects = Vec::new();
                    let reply = self.sagas.apply(self.now_ms, returned, &mut effects);
                    assert_eq!(reply, Ok(Reply::Done));
                    queue.extend(effects);
                }
                Effect::Ended(ended) => self.ended.push(ended),
                Effect::Stopped { .. } => {}
            }
        }
    }

    pub fn start(&mut self, machine: &str, params: Value) -> Result<Reply, Refused> {
        self.start_as("s", machine, params)
    }

    pub fn start_as(&mut self, id: &str, machine: &str, params: Value) -> Result<Reply, Refused> {
        self.apply(Command::Start {
            id: id.into(),
            machine: machine.into(),
            tenant: TENANT.into(),
            business_key: None,
            params: json_object(params).into(),
        })
    }

    pub fn forward(&mut self, params: Value) -> Result<Reply, Refused> {
        let saga = "s".into();
        let params = json_object(params);
        self.apply(Command::Forward {
            saga,
            params,
            skip: false,
        })
    }

    pub fn skip(&mut self) -> Result<Reply, Refused> {
        let saga = "s".into();
        let params = Map::new();
        self.apply(Command::Forward {
            saga,
            params,
            skip: true,
        })
    }

    pub fn compensate(&mut self, params: Value) -> Result<Reply, Refused> {
        let saga = "s".into();
        let params = json_object(params);
        self.apply(Command::Compensate { saga, params })
    }

    pub fn deliver_outcome(&mut self, call: CallId, outcome: Outcome) -> Reply {
        self.apply(Command::Returned { call, outcome }).unwrap()
    }

    /// Advances the time to `at_ms` and fires all timers on the way.
    pub fn advance_to(&mut self, at_ms: u64) {
        while let Some(due_ms) = self.sagas.due_ms().filter(|due_ms| *due_ms <= at_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            self.apply(Command::Tick).unwrap();
        }
        self.now_ms = at_ms;
    }

    pub fn saga(&self) -> &Saga {
        self.sagas.get("s").unwrap()
    }

    /// Returns `status/compensation` of the saga, and `name status/compensation` of each state.
    pub fn history(&self) -> (String, Vec<String>) {
        self.history_of(self.saga())
    }

    pub fn history_of(&self, saga: &Saga) -> (String, Vec<String>) {
        let format_statuses =
            |status: diwan_service_saga::engine::Status,
             compensation: Option<diwan_service_saga::engine::Status>| {
                match compensation {
                    Some(compensation) => format!("{status}/{compensation}"),
                    None => status.to_string(),
                }
            };

        let machine = self.sagas.machine(saga.machine).unwrap();
        let states = saga
            .records
            .iter()
            .map(|record| {
                let name = record.name(machine);
                format!(
                    "{name} {}",
                    format_statuses(record.status, saga.compensation_of(record))
                )
            })
            .collect();

        (format_statuses(saga.status, saga.compensation), states)
    }

    /// Asserts the status and history of the saga.
    pub fn assert_history(&self, expected_status: &str, expected_states: &[&str]) {
        let (saga, states) = self.history();
        assert_eq!(
            (saga.as_str(), states),
            (
                expected_status,
                expected_states.iter().map(ToString::to_string).collect()
            )
        );
    }
}

pub fn json_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(json_object) => json_object,
        Value::Null => Map::new(),
        other => panic!("{other}"),
    }
}

/// Builds a definition whose start state is `A`.
pub fn build_definition(name: &str, attributes: Value, states: Value) -> Value {
    let mut machine = json_object(json!({"Name": name, "Version": "1", "StartState": "A"}));
    machine.extend(json_object(attributes));
    machine.insert("States".into(), states);
    machine.into()
}

/// Builds a `ServiceTask` that calls `method`.
pub fn service_task(method: &str, attributes: Value) -> Value {
    let mut task = json_object(
        json!({"Type": "ServiceTask", "ServiceName": "service", "ServiceMethod": method}),
    );
    task.extend(json_object(attributes));
    task.into()
}

/// Builds a definition with two steps, A and B, each with a compensation.
pub fn two_step_definition(attributes: Value) -> Value {
    build_definition(
        "two",
        attributes,
        json!({
            "A": service_task("a", json!({"CompensateState": "UndoA", "Next": "B", "Output": {"a": "$.#root"}})),
            "B": service_task("b", json!({"CompensateState": "UndoB"})),
            "UndoA": service_task("undoA", json!({"Input": ["$.[a]"]})),
            "UndoB": service_task("undoB", json!({})),
        }),
    )
}

/// Responds with the method's name.
pub fn echo_method_name(call: &Call) -> Option<Outcome> {
    succeeds_with(json!(&*call.service.method))
}

/// Runs one saga of the given states, starting at `A`.
pub fn run_saga(
    states: Value,
    params: Value,
    participant: impl FnMut(&Call) -> Option<Outcome> + 'static,
) -> SagaHarness {
    let mut harness =
        SagaHarness::with_definition(&build_definition("m", json!(null), states), participant);
    harness.start("m", params).unwrap();
    harness
}

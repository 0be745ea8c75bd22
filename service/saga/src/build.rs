//! Builder for saga definitions in Rust.
//!
//! The result is JSON in Seata's state language, which Seata's engine can also load unless it has a
//! [`Task::wait`]. Methods refer to states by handle instead of by name, so a transition cannot
//! point to a missing state.
//!
//! ```
//! use diwan_service_saga::build::{Machine, Recover, Status, Task};
//!
//! let mut transfer = Machine::new("transfer", "1").recover(Recover::Pivot).plain_parameters();
//! let succeed = transfer.succeed("Succeed");
//! let refund = transfer.task("Refund", Task::call("bank", "refund").input("$.[from]").input("$.[amount]"));
//! let credit = Task::call("bank", "credit")
//!     .input("$.[to]")
//!     .input("$.[amount]")
//!     .changes()
//!     .credits("$.[to]", "$.[amount]")
//!     .next(&succeed);
//! let credit = transfer.task("Credit", credit);
//! let debit = Task::call("bank", "debit")
//!     .input("$.[from]")
//!     .input("$.[amount]")
//!     .status("#root == true", Status::Succeeded)
//!     .status("$Exception{com.bank.Refused}", Status::Failed)
//!     .status("$Exception{java.lang.Throwable}", Status::Unknown)
//!     .retry(&["java.net.ConnectException"], 2, 1.0, 1.5)
//!     .undone_by(&refund)
//!     .debits("$.[from]", "$.[amount]")
//!     .next(&credit);
//! let debit = transfer.task("Debit", debit);
//! let json = transfer.start(&debit);
//!
//! let text = json.to_string();
//! let found = diwan_service_saga::check::check(&[diwan_service_saga::check::Source { file: "transfer", text: &text }], true);
//! assert!(found.is_empty(), "{found:?}");
//! ```

use serde_json::{Map, Value, json};

pub use crate::engine::Status;
pub use crate::lang::Recover;

/// Handle to a state of the definition that is being built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State(String);

/// Builder for a saga definition. States are added from last to first, because a transition needs
/// the handle of its target.
#[derive(Clone, Debug)]
pub struct Machine {
    attributes: Map<String, Value>,
    states: Map<String, Value>,
}

impl Machine {
    /// Creates a definition without states.
    #[must_use]
    pub fn new(name: &str, version: &str) -> Self {
        let mut attributes = Map::new();
        attributes.insert("Name".into(), name.into());
        attributes.insert("Version".into(), version.into());
        Self {
            attributes,
            states: Map::new(),
        }
    }

    /// Sets the human-readable description.
    #[must_use]
    pub fn comment(mut self, comment: &str) -> Self {
        self.attributes.insert("Comment".into(), comment.into());
        self
    }

    /// Sets the recovery strategy for sagas that do not succeed, in a form that Seata's engine also
    /// loads.
    #[must_use]
    pub fn recover(mut self, recover: Recover) -> Self {
        let strategy = match recover {
            Recover::Compensate => "Compensate",
            Recover::Forward | Recover::Pivot => "Forward",
        };
        self.attributes
            .insert("RecoverStrategy".into(), strategy.into());
        if recover == Recover::Pivot {
            return self.with_extension("recover", "Pivot".into());
        }
        self
    }

    /// Declares that the start parameters are plain data, so that a caller cannot select Java types
    /// with keys such as `$class`.
    #[must_use]
    pub fn plain_parameters(self) -> Self {
        self.with_extension("plain_parameters", true.into())
    }

    /// Sets the saga's timeout, which includes the time for which it waits for signals.
    #[must_use]
    pub fn timeout_ms(self, timeout_ms: u64) -> Self {
        self.with_extension("saga_timeout_ms", timeout_ms.into())
    }

    fn with_extension(mut self, key: &str, value: Value) -> Self {
        self.attributes.entry("Extensions").or_insert(Value::Null)[key] = value;
        self
    }

    /// Adds a state, replacing any state of the same name.
    fn add(&mut self, name: &str, state: Value) -> State {
        self.states.insert(name.into(), state);
        State(name.into())
    }

    /// Adds a task state.
    pub fn task(&mut self, name: &str, task: Task) -> State {
        self.add(name, Value::Object(task.0))
    }

    /// Adds a `Succeed` state, which ends the saga successfully.
    pub fn succeed(&mut self, name: &str) -> State {
        self.add(name, json!({"Type": "Succeed"}))
    }

    /// Adds a `Fail` state, which ends the saga with an error code and a message.
    pub fn fail(&mut self, name: &str, code: &str, message: &str) -> State {
        self.add(
            name,
            json!({"Type": "Fail", "ErrorCode": code, "Message": message}),
        )
    }

    /// Adds a `CompensationTrigger` state, which compensates the completed steps and then continues
    /// at `next`.
    pub fn compensate(&mut self, name: &str, next: &State) -> State {
        self.add(name, json!({"Type": "CompensationTrigger", "Next": next.0}))
    }

    /// Adds a `Choice` state. It continues at the state of the first expression that is true, or
    /// else at `otherwise`.
    pub fn choice(&mut self, name: &str, choices: &[(&str, &State)], otherwise: &State) -> State {
        let choices: Vec<Value> = choices
            .iter()
            .map(|(expression, next)| json!({"Expression": expression, "Next": next.0}))
            .collect();
        let state = json!({"Type": "Choice", "Choices": choices, "Default": otherwise.0});
        self.add(name, state)
    }

    /// Adds a `Join` state, which waits for the branches of a fork and then continues at `next`.
    pub fn join(&mut self, name: &str, next: &State) -> State {
        self.add(name, json!({"Type": "Join", "Next": next.0}))
    }

    /// Adds a `Fork` state, which runs at most `parallel` of its branches concurrently until they
    /// reach a join.
    pub fn fork(&mut self, name: &str, branches: &[&State], parallel: u32) -> State {
        let branches: Vec<&str> = branches.iter().map(|branch| branch.0.as_str()).collect();
        self.add(
            name,
            json!({"Type": "Fork", "Branches": branches, "Parallel": parallel}),
        )
    }

    /// Adds a task that is part of a cycle. The closure receives the handle of the new state, so
    /// that other states can lead back to it.
    pub fn again(&mut self, name: &str, task: impl FnOnce(&mut Self, &State) -> Task) -> State {
        let state = State(name.into());
        let task = task(self, &state);
        self.task(name, task)
    }

    /// Sets the start state and returns the finished definition as JSON.
    #[must_use]
    pub fn start(mut self, state: &State) -> Value {
        self.attributes
            .insert("StartState".into(), state.0.as_str().into());
        self.attributes.insert("States".into(), self.states.into());
        Value::Object(self.attributes)
    }
}

/// Builder for a task state.
#[derive(Clone, Debug)]
pub struct Task(Map<String, Value>);

impl Task {
    fn with_type(kind: &str) -> Self {
        let mut map = Map::new();
        map.insert("Type".into(), kind.into());
        Self(map)
    }

    fn with_attribute(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    fn with_map_entry(mut self, key: &str, name: &str, value: Value) -> Self {
        if let Value::Object(map) = self.0.entry(key).or_insert_with(|| json!({})) {
            map.insert(name.into(), value);
        }
        self
    }

    fn with_list_item(mut self, key: &str, value: Value) -> Self {
        if let Value::Array(list) = self.0.entry(key).or_insert_with(|| json!([])) {
            list.push(value);
        }
        self
    }

    /// Creates a task that calls `method` of the participant `service`.
    #[must_use]
    pub fn call(service: &str, method: &str) -> Self {
        Self::with_type("ServiceTask")
            .with_attribute("ServiceName", service)
            .with_attribute("ServiceMethod", method)
    }

    /// Creates a task that runs the saga definition `name` as a child saga.
    #[must_use]
    pub fn machine(name: &str) -> Self {
        Self::with_type("SubStateMachine").with_attribute("StateMachineName", name)
    }

    /// Creates a task that evaluates a Groovy script.
    #[must_use]
    pub fn script(content: &str) -> Self {
        Self::with_type("ScriptTask").with_attribute("ScriptContent", content)
    }

    /// Creates a state that waits for a signal, whose value is its result. Without the signal, the
    /// saga continues at `on_timeout`.
    #[must_use]
    pub fn wait(signal: &str, timeout_seconds: f64, on_timeout: &State) -> Self {
        Self::with_type("Wait")
            .with_attribute("Signal", signal)
            .with_attribute("TimeoutSeconds", timeout_seconds)
            .with_attribute("OnTimeout", on_timeout.0.as_str())
    }

    /// Declares that the status rules of this state give the result of the state named `payment`,
    /// which completes after its call has returned.
    #[must_use]
    pub fn settles(self, payment: &str) -> Self {
        self.with_map_entry("Extensions", "settles", payment.into())
    }

    /// Appends an argument to the task's input.
    #[must_use]
    pub fn input(self, value: impl Into<Value>) -> Self {
        self.with_list_item("Input", value.into())
    }

    /// Assigns `expression`, evaluated on the task's result, to a saga variable.
    #[must_use]
    pub fn output(self, variable: &str, expression: &str) -> Self {
        self.with_map_entry("Output", variable, expression.into())
    }

    /// Adds a rule that maps an outcome to a status. `when` is an expression on the result, or
    /// `$Exception{class}`. The first matching rule applies.
    #[must_use]
    pub fn status(self, when: &str, status: Status) -> Self {
        self.with_map_entry("Status", when, status.name().into())
    }

    /// Marks the task as one that modifies data (`IsForUpdate`).
    #[must_use]
    pub fn changes(self) -> Self {
        self.with_attribute("IsForUpdate", true)
    }

    /// Sets the state that compensates this task.
    #[must_use]
    pub fn undone_by(self, state: &State) -> Self {
        self.with_attribute("CompensateState", state.0.as_str())
    }

    /// Continues at `next` if the task throws an exception of one of these classes.
    #[must_use]
    pub fn catch(self, classes: &[&str], next: &State) -> Self {
        self.with_list_item("Catch", json!({"Exceptions": classes, "Next": next.0}))
    }

    /// Retries the call after an exception of one of `classes`, at most `attempts_max` times.
    /// `interval_seconds` is the delay before the first retry, and `rate` is the backoff rate for
    /// later retries.
    #[must_use]
    pub fn retry(
        self,
        classes: &[&str],
        attempts_max: u32,
        interval_seconds: f64,
        rate: f64,
    ) -> Self {
        let retry = json!({
            "Exceptions": classes, "MaxAttempts": attempts_max, "IntervalSeconds": interval_seconds, "BackoffRate": rate,
        });
        self.with_list_item("Retry", retry)
    }

    /// Runs the task once for each element of `collection`, with at most `parallel` calls in
    /// flight.
    #[must_use]
    pub fn for_each(self, collection: &str, element: &str, parallel: u32) -> Self {
        let repeat =
            json!({"Collection": collection, "ElementVariableName": element, "Parallel": parallel});
        self.with_attribute("Loop", repeat)
    }

    /// Declares that the task debits `amount` from `account`.
    #[must_use]
    pub fn debits(self, account: &str, amount: &str) -> Self {
        self.with_money_effect("debit", account, amount)
    }

    /// Declares that the task credits `amount` to `account`.
    #[must_use]
    pub fn credits(self, account: &str, amount: &str) -> Self {
        self.with_money_effect("credit", account, amount)
    }

    fn with_money_effect(self, effect: &str, account: &str, amount: &str) -> Self {
        self.with_attribute(
            "Extensions",
            json!({"effect": effect, "account": account, "amount": amount}),
        )
    }

    /// Sets the state that follows this task.
    #[must_use]
    pub fn next(self, state: &State) -> Self {
        self.with_attribute("Next", state.0.as_str())
    }
}

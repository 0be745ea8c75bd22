//! A deterministic copy of the participant in the Java harness. A method echoes its input, or
//! throws if the input contains `throwException`.
#![allow(dead_code, reason = "each test uses some of it")]

use diwan_service_saga::engine::{Call, Exception, Kind, Outcome};
use serde_json::{Map, Value, json};

pub const DEMO_EXCEPTION: &str = "org.apache.seata.saga.engine.mock.DemoException";

/// The mock service and the calls that it received.
#[derive(Default)]
pub struct DemoService {
    pub calls: Vec<Value>,
    random: u32,
}

impl DemoService {
    pub fn respond(&mut self, call: &Call) -> Outcome {
        let outcome = self.execute(call);
        if let (Outcome::Exception(exception), Some(Value::Object(last))) =
            (&outcome, self.calls.last_mut())
        {
            last.insert("threw".into(), simple_class_name(&exception.class).into());
        }
        outcome
    }

    /// Records a call, and responds as the demo service of Seata's tests does.
    fn execute(&mut self, call: &Call) -> Outcome {
        let method = &*call.service.method;
        let arity = if method == "complexParameterMethod" {
            6
        } else {
            1
        };
        // Missing arguments are null.
        let mut args: Vec<Value> = call.args.iter().map(|value| Value::clone(value)).collect();
        args.resize(arity, Value::Null);

        if method == "complexParameterMethod" {
            args[2] = complete_person(&args[2]);
            args[3] = Value::Array(
                list_elements(&args[3])
                    .iter()
                    .map(complete_person)
                    .collect(),
            );
        }

        self.calls.push(json!({"method": method, "input": args}));
        match method {
            "complexParameterMethod" => Outcome::Value(args.swap_remove(2).into()),
            "interfaceParameterMethod" => Outcome::Value(args.swap_remove(0).into()),
            "randomExceptionMethod" => {
                // The method alternates between a business exception and a connection failure.
                self.random += 1;
                Outcome::Exception(if self.random % 2 == 1 {
                    demo_exception("randomExceptionMethod execute failed")
                } else {
                    Exception {
                        kind: Kind::Connect,
                        ..Exception::business(
                            "java.lang.IllegalStateException",
                            "java.net.ConnectException: Connect Exception",
                        )
                    }
                })
            }
            _ => {
                let input = args.swap_remove(0);

                if input.get("throwException") == Some(&json!("true")) {
                    return Outcome::Exception(demo_exception(&format!("{method} execute failed")));
                }
                Outcome::Value(input.into())
            }
        }
    }
}

pub fn demo_exception(message: &str) -> Exception {
    Exception {
        ancestors: vec!["java.lang.RuntimeException".into()],
        ..Exception::business(DEMO_EXCEPTION, message)
    }
}

fn simple_class_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

/// Formats an exception as the harness does, by its root cause.
pub fn root_cause_text(exception: &Exception) -> String {
    match exception.message.split_once(": ") {
        Some((class, message)) if class.contains('.') && !class.contains(' ') => {
            format!("{}: {message}", simple_class_name(class))
        }
        _ => format!(
            "{}: {}",
            simple_class_name(&exception.class),
            exception.message
        ),
    }
}

/// Fills in missing fields, because a Java bean always has all of them.
fn complete_person(value: &Value) -> Value {
    let list = |key: &str| match value.get(key) {
        None | Some(Value::Null) => Value::Null,
        Some(list) => Value::Array(list_elements(list).iter().map(complete_person).collect()),
    };

    let map = match value.get("childrenMap") {
        Some(Value::Object(map)) => Value::Object(
            map.iter()
                .filter(|(key, _)| *key != "@type")
                .map(|(key, value)| (key.clone(), complete_person(value)))
                .collect::<Map<_, _>>(),
        ),
        _ => Value::Null,
    };

    json!({
        "name": value.get("name"), "age": value.get("age"),
        "childrenArray": list("childrenArray"), "childrenList": list("childrenList"), "childrenMap": map,
    })
}

/// Returns the elements of a list or of `[type, list]`.
fn list_elements(value: &Value) -> &[Value] {
    match value {
        Value::Array(list) => match list.as_slice() {
            [Value::String(_), Value::Array(list)] => list,
            list => list,
        },
        _ => &[],
    }
}

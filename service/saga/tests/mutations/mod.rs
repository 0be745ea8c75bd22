//! Generates all single-mistake mutants of a set of definitions.
#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

/// A mutation and the resulting definitions. The first definition is the root.
pub struct Mutant {
    pub description: String,
    pub machines: Vec<Value>,
}

/// Returns all distinct mutants.
pub fn single_mistake_mutants(machines: &[Value]) -> Vec<Mutant> {
    let mut seen = BTreeSet::from([serialize_definitions(machines)]);
    let mut distinct = Vec::new();

    for index in 0..machines.len() {
        let name = machines[index]["Name"].as_str().unwrap().to_owned();
        for (description, machine) in mutate_definition(&machines[index]) {
            let mut mutated = machines.to_vec();
            mutated[index] = machine;
            if seen.insert(serialize_definitions(&mutated)) {
                distinct.push(Mutant {
                    description: format!("{name}: {description}"),
                    machines: mutated,
                });
            }
        }
    }

    distinct
}

fn serialize_definitions(machines: &[Value]) -> String {
    machines.iter().map(Value::to_string).collect()
}

type Mutations = Vec<(String, Value)>;

/// Records a mutation with its description, given the change that it makes to a `T`.
type AddMutation<'a, T> = dyn FnMut(String, &dyn Fn(&mut T)) + 'a;

/// Returns every definition that differs from `machine` by one mistake, with its description.
fn mutate_definition(machine: &Value) -> Mutations {
    let mut mutations = Mutations::new();
    let states = machine["States"].as_object().unwrap();
    let names: Vec<&String> = states.keys().collect();

    let mut add_mutation = |description: String, change: &dyn Fn(&mut Value)| {
        let mut machine = machine.clone();
        change(&mut machine);
        mutations.push((description, machine));
    };

    // Mistakes in the definition's own attributes.
    for strategy in ["Compensate", "Forward", ""] {
        add_mutation(format!("recovers by `{strategy}`"), &|machine| {
            let machine = machine.as_object_mut().unwrap();
            machine.remove("Extensions");
            match strategy {
                "" => machine.remove("RecoverStrategy"),
                _ => machine.insert("RecoverStrategy".into(), strategy.into()),
            };
        });
    }

    for key in ["RecoverStrategy", "StartState"] {
        add_mutation(format!("{key} is misspelt"), &|machine| {
            misspell_key(machine, key)
        });
    }

    for name in &names {
        add_mutation(format!("starts at {name}"), &|machine| {
            machine["StartState"] = json!(name)
        });
        add_mutation(format!("{name} is not there"), &|machine| {
            machine["States"].as_object_mut().unwrap().remove(*name);
        });

        // Point each reference at every state, and at one that does not exist.
        let state = &states[*name];
        for pointer in reference_pointers(state) {
            for target in names.iter().map(|name| name.as_str()).chain(["Nowhere"]) {
                add_mutation(format!("{name}{pointer} leads to {target}"), &|machine| {
                    *machine["States"][name.as_str()]
                        .pointer_mut(&pointer)
                        .unwrap() = json!(target);
                });
            }
        }

        let mut mutate_state = |description: String, change: &dyn Fn(&mut Map<String, Value>)| {
            add_mutation(format!("{name} {description}"), &|machine| {
                change(machine["States"][name.as_str()].as_object_mut().unwrap());
            });
        };
        add_state_mutations(state, &names, &mut mutate_state);
    }

    add_money_mutations(states, &mut add_mutation);
    mutations
}

/// Adds the mistakes in the attributes of one state. `names` are all states of the definition.
fn add_state_mutations(
    state: &Value,
    names: &[&String],
    mutate_state: &mut AddMutation<'_, Map<String, Value>>,
) {
    for key in state
        .as_object()
        .unwrap()
        .keys()
        .filter(|key| *key != "Extensions")
    {
        mutate_state(format!("is without {key}"), &|state| {
            state.remove(key);
        });
        mutate_state(format!("has a misspelt {key}"), &|state| {
            misspell_key_in(state, key)
        });
    }

    if state["Type"] == "ServiceTask" {
        mutate_state("is called on and on".into(), &|state| {
            let retry = json!([{"Exceptions": ["java.lang.Throwable"], "IntervalSeconds": 1, "MaxAttempts": 1_000_000, "BackoffRate": 1}]);
            state.insert("Retry".into(), retry);
        });
        mutate_state("is not waited for".into(), &|state| {
            state.insert("IsAsync".into(), json!(true));
        });
        mutate_state("changes nothing".into(), &|state| {
            state.insert("IsForUpdate".into(), json!(false));
            state.remove("CompensateState");
        });
        for target in names {
            for class in ["java.lang.Throwable", "com.bank.Refused"] {
                mutate_state(format!("catches {class} and goes to {target}"), &|state| {
                    let catch = json!([{"Exceptions": [class], "Next": target}]);
                    state.insert("Catch".into(), catch);
                });
            }
        }
    }

    for rule in state["Status"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(rule, _)| rule)
    {
        // The checker must trust a definition's word that a provider's result means paid or failed.
        let settles = state["Extensions"].get("settles").is_some();
        let statuses: &[&str] = if settles {
            &["UN"]
        } else {
            &["SU", "FA", "UN"]
        };
        for status in statuses {
            mutate_state(format!("takes {rule} for {status}"), &|state| {
                state["Status"][rule] = json!(status)
            });
        }
        mutate_state(format!("does not know {rule}"), &|state| {
            state["Status"].as_object_mut().unwrap().remove(rule);
        });
    }

    if state.get("Loop").is_some() {
        mutate_state("loops once".into(), &|state| {
            state["Loop"]["CompletionCondition"] = json!("[nrOfCompletedInstances] >= 1");
        });
    }

    for list in ["Choices", "Branches", "Catch"] {
        for index in 0..state[list].as_array().map_or(0, Vec::len) {
            mutate_state(format!("is without {list}/{index}"), &|state| {
                state[list].as_array_mut().unwrap().remove(index);
            });
        }
    }
}

/// Adds the mistakes that concern the states which move money.
fn add_money_mutations(states: &Map<String, Value>, add_mutation: &mut AddMutation<'_, Value>) {
    let money_states: Vec<&String> = states
        .keys()
        .filter(|name| states[name.as_str()].get("Extensions").is_some())
        .collect();

    // Swap each pair of them, with and without their compensations.
    for (index, first_name) in money_states.iter().enumerate() {
        for second_name in &money_states[index + 1..] {
            add_mutation(
                format!(
                    "{first_name} does what {second_name} should, and {second_name} what {first_name} should"
                ),
                &|machine| {
                    swap_states(machine, first_name, second_name, &["Next", "Catch"]);
                },
            );
            add_mutation(
                format!(
                    "{first_name} calls what {second_name} should, and {second_name} what {first_name} should"
                ),
                &|machine| {
                    swap_states(
                        machine,
                        first_name,
                        second_name,
                        &["Next", "Catch", "CompensateState"],
                    );
                },
            );
        }
    }

    // Give each credit a compensation.
    for name in &money_states {
        if states[name.as_str()]["ServiceMethod"] == "credit" {
            add_mutation(format!("{name} can be taken back"), &|machine| {
                let state = machine["States"][name.as_str()].as_object_mut().unwrap();
                state.insert("CompensateState".into(), json!("TakeBack"));
                let undo = json!({"Type": "ServiceTask", "ServiceName": "bank", "ServiceMethod": "takeBack", "Input": state.get("Input"), "IsForCompensation": true});
                machine["States"]["TakeBack"] = undo;
                let machine = machine.as_object_mut().unwrap();
                machine.remove("RecoverStrategy");
                machine.remove("Extensions");
            });
        }
    }
}

/// Returns the JSON pointers at which a state refers to other states or definitions.
fn reference_pointers(state: &Value) -> Vec<String> {
    let mut pointers = Vec::new();
    for key in [
        "Next",
        "Default",
        "OnTimeout",
        "CompensateState",
        "StateMachineName",
    ] {
        if state.get(key).is_some() {
            pointers.push(format!("/{key}"));
        }
    }

    for list in ["Choices", "Catch"] {
        for index in 0..state[list].as_array().map_or(0, Vec::len) {
            pointers.push(format!("/{list}/{index}/Next"));
        }
    }

    for index in 0..state["Branches"].as_array().map_or(0, Vec::len) {
        pointers.push(format!("/Branches/{index}"));
    }

    pointers
}

fn misspell_key(machine: &mut Value, key: &str) {
    misspell_key_in(machine.as_object_mut().unwrap(), key);
}

fn misspell_key_in(object: &mut Map<String, Value>, key: &str) {
    if let Some(value) = object.remove(key) {
        object.insert(format!("{key}s"), value);
    }
}

/// Swaps two states, except for the keys in `kept_keys`.
fn swap_states(machine: &mut Value, first_name: &str, second_name: &str, kept_keys: &[&str]) {
    let first = machine["States"][first_name].clone();
    let second = machine["States"][second_name].clone();

    let mixed = |work: &Value, original: &Value| {
        let mut mixed = work.as_object().unwrap().clone();
        for key in kept_keys {
            mixed.remove(*key);
            if let Some(value) = original.get(*key) {
                mixed.insert((*key).into(), value.clone());
            }
        }
        Value::Object(mixed)
    };

    machine["States"][first_name] = mixed(&second, &first);
    machine["States"][second_name] = mixed(&first, &second);
}

//! Converts the Seata designer's diagram format to a plain definition
//! (`apache/incubator-seata:saga/seata-saga-statelang`, `DesignerJsonTransformer.java`).
//!
//! Nodes are states and edges are transitions. A `Catch` node belongs to the task that it overlaps.
//! Apart from that, the styles, sizes and colors of both designer versions are ignored.

use serde_json::{Map, Value};

use super::attributes::{JsonObject, Rejection};
use super::location::Path;
use super::{Fault, STATES_MAX};

pub(super) fn is_designer_format(root: &Value) -> bool {
    root.get("nodes").is_some() && root.get("edges").is_some()
}

/// Returns a definition as plain JSON, and whether it was in the designer format.
pub(crate) fn parse_as_plain_definition(text: &str) -> Option<(Value, bool)> {
    let root = super::parse::parse_lenient_json(text).ok()?.0;
    if is_designer_format(&root) {
        Some((convert_diagram(&root).ok()?, true))
    } else {
        Some((root, false))
    }
}

pub(super) fn convert_diagram(root: &Value) -> Result<Value, Rejection> {
    let root = JsonObject::from_value(root, Path::root())?;
    let nodes = object_list(&root, "nodes")?;

    // Allow more nodes than states, because `Catch` and `Start` are also nodes.
    if nodes.len() > 2 * STATES_MAX {
        return Err((root.path, Fault::TooManyStates(nodes.len())));
    }

    let mut machine = Map::new();
    let mut states = Map::new();
    for node in &nodes {
        add_node(node, &mut machine, &mut states)?;
    }

    let edges = object_list(&root, "edges")?;
    if edges.len() > 4 * STATES_MAX {
        return Err(diagram_error(
            &root,
            format!("too many edges: {}", edges.len()),
        ));
    }
    for edge in edges {
        add_edge(&edge, &nodes, &mut machine, &mut states)?;
    }

    machine.insert("States".into(), Value::Object(states));
    Ok(Value::Object(machine))
}

fn object_list<'a>(root: &JsonObject<'a>, key: &str) -> Result<Vec<JsonObject<'a>>, Rejection> {
    let Some((list, path)) = root.list(key)? else {
        return Ok(Vec::new());
    };
    list.iter()
        .enumerate()
        .map(|(index, value)| JsonObject::from_value(value, path.index(index)))
        .collect()
}

fn diagram_error(object: &JsonObject<'_>, reason: impl Into<String>) -> Rejection {
    (object.path.clone(), Fault::Designer(reason.into()))
}

/// Converts a node of a designer diagram. The start node has the definition's own attributes, and
/// most other nodes become states.
fn add_node(
    node: &JsonObject<'_>,
    machine: &mut Map<String, Value>,
    states: &mut Map<String, Value>,
) -> Result<(), Rejection> {
    let properties = node.object("stateProps")?;
    let kind = node.text("stateType")?.unwrap_or_default();
    match kind {
        "Start" => {
            if let Some(machine_properties) = properties
                .map(|properties| properties.object("StateMachine"))
                .transpose()?
                .flatten()
            {
                machine.extend(machine_properties.map.clone());
            }
        }
        // A catch node only matters as the source of an edge.
        "Catch" => {}
        _ => {
            let name = node.required_text("stateId")?;
            let mut state = Map::new();
            if let Some(label) = node.text("label")?.filter(|label| !label.is_empty()) {
                state.insert("Comment".into(), label.into());
            }
            if let Some(properties) = properties {
                state.extend(properties.map.clone());
            }

            // Only the designer has a separate type for a compensation. It is an ordinary service
            // task.
            let kind = if kind == "Compensation" {
                "ServiceTask"
            } else {
                kind
            };
            state.insert("Type".into(), kind.into());
            if states.insert(name.into(), Value::Object(state)).is_some() {
                return Err(diagram_error(
                    node,
                    format!("two nodes have the stateId `{name}`"),
                ));
            }
        }
    }

    Ok(())
}

/// Converts an edge of a designer diagram into an attribute of its source: the start state, a
/// compensation, a `Catch` rule, a choice or `Next`.
fn add_edge(
    edge: &JsonObject<'_>,
    nodes: &[JsonObject<'_>],
    machine: &mut Map<String, Value>,
    states: &mut Map<String, Value>,
) -> Result<(), Rejection> {
    let endpoint = |key: &str| -> Result<Option<&JsonObject<'_>>, Rejection> {
        let Some(id) = edge.non_blank_text(key)? else {
            return Ok(None);
        };
        // If several nodes have the same ID, the last one wins.
        Ok(nodes
            .iter()
            .rev()
            .find(|node| node.get("id").and_then(Value::as_str) == Some(id)))
    };

    let Some(source) = endpoint("source")? else {
        return Ok(());
    };
    let Some(target) = endpoint("target")? else {
        return Err(diagram_error(edge, "the edge has no target node"));
    };

    let next = Value::from(target.required_text("stateId")?);
    let properties = edge.object("stateProps")?;
    let kind = source.text("stateType")?.unwrap_or_default();

    if kind == "Start" {
        machine.insert("StartState".into(), next);
        return Ok(());
    }

    // A catch node belongs to the task that it overlaps in the diagram.
    let owner = match kind {
        "Catch" => overlapped_task(source, nodes)?,
        _ => source,
    };
    let Some(Value::Object(state)) = states.get_mut(owner.required_text("stateId")?) else {
        return Err(diagram_error(edge, "the source of the edge is not a state"));
    };

    match kind {
        "ServiceTask" | "SubStateMachine"
            if target.get("stateType").and_then(Value::as_str) == Some("Compensation") =>
        {
            state.insert("CompensateState".into(), next);
        }
        "Catch" => {
            let catches = list_entry(state, "Catch");
            if let (Some(properties), Some(catches)) = (properties, catches) {
                let mut catch = Map::new();
                if let Some(exceptions) = properties.get("Exceptions") {
                    catch.insert("Exceptions".into(), exceptions.clone());
                }
                catch.insert("Next".into(), next);
                catches.push(Value::Object(catch));
            }
        }
        "Choice" => {
            // The list must exist even if the only edge is the default.
            list_entry(state, "Choices");
            let Some(properties) = properties else {
                return Ok(());
            };
            if properties.get("Default") == Some(&Value::Bool(true)) {
                state.insert("Default".into(), next);
            } else if let Some(choices) = list_entry(state, "Choices") {
                let mut choice = Map::new();
                if let Some(expression) = properties.get("Expression") {
                    choice.insert("Expression".into(), expression.clone());
                }
                choice.insert("Next".into(), next);
                choices.push(Value::Object(choice));
            }
        }
        _ => {
            state.insert("Next".into(), next);
        }
    }

    Ok(())
}

fn list_entry<'a>(state: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    state
        .entry(key)
        .or_insert_with(|| Value::Array(Vec::new()))
        .as_array_mut()
}

/// Returns the task node that a `Catch` node overlaps.
fn overlapped_task<'a, 'b>(
    catch: &JsonObject<'b>,
    nodes: &'a [JsonObject<'b>],
) -> Result<&'a JsonObject<'b>, Rejection> {
    let (x, y, width, height) = node_bounds(catch)?;

    for node in nodes {
        if !matches!(node.text("stateType")?, Some("ServiceTask" | "ScriptTask")) {
            continue;
        }
        let (other_x, other_y, other_width, other_height) = node_bounds(node)?;
        if (x - other_x).abs() < (width + other_width) / 2.0
            && (y - other_y).abs() < (height + other_height) / 2.0
        {
            return Ok(node);
        }
    }

    Err(diagram_error(
        catch,
        "the Catch node does not overlap a ServiceTask or ScriptTask",
    ))
}

/// Returns the center, width and height of a node. The size is written as `110*48`.
fn node_bounds(node: &JsonObject<'_>) -> Result<(f64, f64, f64, f64), Rejection> {
    let coordinate = |key: &'static str| {
        node.get(key)
            .and_then(Value::as_f64)
            .ok_or_else(|| (node.path.clone(), Fault::Missing(key)))
    };

    let size = node.required_text("size")?;
    let (width, height) = size
        .split_once('*')
        .and_then(|(width, height)| Some((width.trim().parse().ok()?, height.trim().parse().ok()?)))
        .ok_or_else(|| {
            let value = size.into();
            let expected = "a size such as `110*48`";
            (node.path.key("size"), Fault::Value { value, expected })
        })?;

    Ok((coordinate("x")?, coordinate("y")?, width, height))
}

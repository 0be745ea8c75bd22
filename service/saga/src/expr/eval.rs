//! Expression evaluation, following the Spring Expression Language (SpEL) without Java's type
//! system. Integer overflow is an error, as is a result that JSON cannot represent.

use std::borrow::Cow;
use std::cell::Cell;

use regex_lite::Regex;
use serde_json::{Number, Value};
use smallvec::SmallVec;

use super::arithmetic::{
    Num, apply_arithmetic, compare_values, float_value, integer_value, read_number, values_equal,
};
use super::java;
use super::node::{Method, Node, Operator, SelectionKind};
use super::vars::Root;
use super::{Dialect, Language, RESULT_BYTES_MAX, STEPS_MAX, cel};

/// Reason why an expression cannot be evaluated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The value has no such property.
    #[error("property or field `{0}` cannot be found")]
    NoProperty(String),
    /// The variable is not defined.
    #[error("no such variable: {0}")]
    NoVariable(String),
    /// An index, property, method or other operation was applied to null.
    #[error("{0} cannot be applied to null")]
    OfNull(&'static str),
    /// The map has no such key, which is an error in CEL.
    #[error("no such key")]
    NoEntry,
    /// The index (first field) is out of bounds for the length (second field).
    #[error("index {0} is out of bounds for length {1}")]
    Beyond(i64, usize),
    /// An operation was applied to a value of the wrong type.
    #[error("{0} cannot be applied to {1}")]
    Type(&'static str, &'static str),
    /// A division by zero.
    #[error("division by zero")]
    DivisionByZero,
    /// The result is a number that JSON cannot represent.
    #[error("the number is too large")]
    TooLarge,
    /// Evaluation took more than [`STEPS_MAX`] steps.
    #[error("evaluation exceeded the limit of {STEPS_MAX} steps")]
    TooManySteps,
    /// The result is a string longer than [`RESULT_BYTES_MAX`].
    #[error("the resulting string exceeds {RESULT_BYTES_MAX} bytes")]
    TooLong,
}

pub(super) fn evaluate_expression<'a>(
    node: &'a Node,
    root: Root<'a>,
    language: Language,
) -> EvalResult<'a> {
    let steps = Cell::new(0);
    Scope {
        root,
        this: None,
        names: match language.dialect {
            Dialect::Spring => NameResolution::Properties,
            Dialect::Cel => NameResolution::Members,
        },
        has_java: language.has_java,
        steps: &steps,
    }
    .eval(node)
}

/// Rule for resolving a bare name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NameResolution {
    /// Names are properties of `#this`.
    Properties,
    /// Names are entries of the root.
    Variables,
    /// Names are entries of the root, with CEL's stricter rules.
    Members,
}

#[derive(Clone, Copy)]
pub(super) struct Scope<'a, 's> {
    pub root: Root<'a>,
    pub this: Option<&'a Value>,
    pub names: NameResolution,
    /// Whether tagged Java values are interpreted. See [`super::Language`].
    pub has_java: bool,
    pub steps: &'s Cell<u32>,
}

pub(super) type EvalResult<'a> = Result<Cow<'a, Value>, EvalError>;

const NULL: &Value = &Value::Null;

impl<'a> Scope<'a, '_> {
    /// Evaluates a node. Every node counts against the limit on steps.
    pub fn eval(self, node: &'a Node) -> EvalResult<'a> {
        self.charge_steps(1)?;
        match node {
            Node::Literal(value) => Ok(Cow::Borrowed(value)),
            Node::Root => self.whole_root(),
            Node::This => self
                .this
                .map_or_else(|| self.whole_root(), |this| Ok(Cow::Borrowed(this))),
            Node::Name(name) => self.eval_name(name),
            Node::Property {
                of: target,
                name,
                safe,
            } => {
                if self.is_root(target) && self.names == NameResolution::Members {
                    let entry = self.root_entry(name)?.map(Cow::Borrowed);
                    return entry.ok_or_else(|| EvalError::NoProperty(name.to_string()));
                }
                // Saga variables are map entries, not properties, however the root is written.
                if self.is_root(target) && matches!(self.root, Root::Vars { .. }) {
                    return Err(EvalError::NoProperty(name.to_string()));
                }
                match self.eval(target)? {
                    target if target.is_null() && *safe => Ok(Cow::Borrowed(NULL)),
                    target => self.eval_property(target, name),
                }
            }
            Node::Index { of: target, index } => self.eval_index(target, index),
            Node::Call {
                of: target,
                method,
                arguments,
                safe,
            } => self.eval_method_call(target, *method, arguments, *safe),
            Node::Select {
                of: target,
                predicate,
                which,
            } => self.eval_selection(&*self.eval(target)?, predicate, *which),
            Node::Project {
                of: target,
                expression,
            } => self.eval_projection(&*self.eval(target)?, expression),
            Node::Matches {
                of: target,
                pattern,
            } => self.eval_matches(target, pattern),
            Node::Elvis(parts) => self.eval_elvis(parts),
            Node::List(parts) => self.eval_list(parts),
            Node::Has { of: target, name } => self.eval_has(target, name),
            Node::Not(node) => Ok(Cow::Owned(
                (!self.to_condition_result(&*self.eval(node)?)?).into(),
            )),
            Node::Minus(node) => match read_number(&*self.eval(node)?, self.has_java) {
                Some(Num::Whole(number)) => integer_value(-number),
                Some(Num::Real(number)) => float_value(-number),
                Some(Num::Decimal(number)) => number.negated(),
                None => Err(EvalError::Type("-", "a non-numeric value")),
            },
            Node::Binary(operator, left, right) => self.eval_binary(*operator, left, right),
            Node::Either(parts) => {
                let [condition, then, otherwise] = &**parts;
                self.eval(if self.to_condition_result(&*self.eval(condition)?)? {
                    then
                } else {
                    otherwise
                })
            }
        }
    }

    /// Evaluates `target.method(arguments)`. With `safe`, as in `target?.method()`, a null target
    /// gives null.
    fn eval_method_call(
        self,
        target: &'a Node,
        method: Method,
        arguments: &'a [Node],
        safe: bool,
    ) -> EvalResult<'a> {
        let target = self.eval(target)?;

        if target.is_null() {
            return if safe {
                Ok(Cow::Borrowed(NULL))
            } else {
                Err(EvalError::OfNull("a method call"))
            };
        }

        // CEL's `size` of a string counts its code points.
        if let (NameResolution::Members, Method::Size, Value::String(text)) =
            (self.names, method, &*target)
        {
            self.charge_steps(traversal_cost(&target))?;
            return Ok(Cow::Owned(text.chars().count().into()));
        }

        let arguments: Result<SmallVec<[_; 1]>, _> = arguments
            .iter()
            .map(|argument| self.eval(argument))
            .collect();
        let arguments = arguments?;

        // A method that walks its whole target costs more steps.
        self.charge_steps(match method {
            Method::Contains | Method::Equals | Method::ToString | Method::CompareTo => {
                traversal_cost(&target)
            }
            _ if self.has_java => java::lookup_cost(&target),
            _ => 1,
        })?;

        if self.has_java
            && let Some(result) = java::call_java_method(&target, method, &arguments)
        {
            return result;
        }

        let argument = arguments.first().map_or(NULL, |argument| &**argument);
        call_json_method(target, method, argument, self.has_java)
    }

    fn eval_matches(self, target: &'a Node, pattern: &Regex) -> EvalResult<'a> {
        match &*self.eval(target)? {
            Value::Null => Err(EvalError::OfNull("a pattern")),
            value => {
                let text = java::to_java_string(value)
                    .ok_or(EvalError::Type("matches", type_name(value)))?;
                // The cost is higher than one pass, because each character may be tested by several
                // parts of the pattern.
                self.charge_steps(text.len().saturating_mul(4))?;
                Ok(Cow::Owned(pattern.is_match(&text).into()))
            }
        }
    }

    fn eval_elvis(self, parts: &'a [Node; 2]) -> EvalResult<'a> {
        match self.eval(&parts[0])? {
            value if value.is_null() || value.as_str() == Some("") => self.eval(&parts[1]),
            value => Ok(value),
        }
    }

    /// Charges `steps` to the evaluation budget, which bounds the run time for any input.
    pub fn charge_steps(self, steps: usize) -> Result<(), EvalError> {
        let spent = usize::try_from(self.steps.get())
            .unwrap_or(usize::MAX)
            .saturating_add(steps);
        match u32::try_from(spent) {
            Ok(spent) if spent <= STEPS_MAX => {
                self.steps.set(spent);
                Ok(())
            }
            _ => Err(EvalError::TooManySteps),
        }
    }

    /// Converts a value to the boolean result of a condition.
    pub fn to_condition_result(self, value: &Value) -> Result<bool, EvalError> {
        match value {
            Value::Bool(_) => to_boolean(value),
            other if self.names == NameResolution::Members => {
                Err(EvalError::Type("a condition", type_name(other)))
            }
            other => to_boolean(other),
        }
    }

    pub fn is_root(self, node: &Node) -> bool {
        matches!(node, Node::Root) || matches!(node, Node::This) && self.this.is_none()
    }

    fn whole_root(self) -> EvalResult<'a> {
        match self.root {
            Root::Value(value) => Ok(Cow::Borrowed(value)),
            Root::Vars { vars, over } => {
                for (_, value) in vars.iter() {
                    self.charge_steps(traversal_cost(value))?;
                }

                let mut map = vars.to_map();
                map.extend(
                    over.iter()
                        .map(|(name, value)| (name.to_string(), Value::clone(value))),
                );
                Ok(Cow::Owned(Value::Object(map)))
            }
        }
    }

    /// Returns an entry of the root.
    pub fn root_entry(self, key: &str) -> Result<Option<&'a Value>, EvalError> {
        match self.root {
            Root::Vars { vars, over } => Ok(over
                .iter()
                .find(|(name, _)| **name == *key)
                .map(|(_, value)| &**value)
                .or_else(|| vars.get(key))),
            Root::Value(Value::Object(map)) => Ok(map.get(key)),
            Root::Value(Value::Null) => Err(EvalError::OfNull("an index")),
            Root::Value(other) => Err(EvalError::Type("an index", type_name(other))),
        }
    }

    fn eval_name(self, name: &str) -> EvalResult<'a> {
        match (self.names, self.this, self.root) {
            (NameResolution::Variables | NameResolution::Members, ..) => self
                .root_entry(name)?
                .map(Cow::Borrowed)
                .ok_or_else(|| EvalError::NoVariable(name.into())),
            (_, Some(this), _) => self.eval_property(Cow::Borrowed(this), name),
            (_, None, Root::Value(value)) => self.eval_property(Cow::Borrowed(value), name),
            (_, None, Root::Vars { .. }) => Err(EvalError::NoProperty(name.into())),
        }
    }

    fn eval_property(self, target: Cow<'a, Value>, name: &str) -> EvalResult<'a> {
        if !self.has_java {
            return json_property(target, name);
        }
        self.charge_steps(java::lookup_cost(&target))?;
        java::read_property(target, name)
    }

    /// Evaluates `target[index]`. In SpEL, a bare name as the index of a map is its key, and a
    /// missing entry is null. In CEL, a missing entry is an error.
    fn eval_index(self, target: &'a Node, index: &'a Node) -> EvalResult<'a> {
        let is_map = match self.root {
            Root::Vars { .. } => true,
            // Tagged Java maps and objects are handled below.
            Root::Value(value @ Value::Object(_)) => !self.has_java || java::is_plain_map(value),
            Root::Value(_) => false,
        };
        if self.is_root(target) && is_map {
            return self.index_root(index);
        }

        let target = self.eval(target)?;
        if self.has_java {
            self.index_java_value(target, index)
        } else {
            self.index_json_value(target, index)
        }
    }

    /// Looks up an entry of the root directly, without building an object of all variables.
    fn index_root(self, index: &'a Node) -> EvalResult<'a> {
        let entry = match index {
            Node::Name(key) if self.names == NameResolution::Properties => self.root_entry(key)?,
            index => match &*self.eval(index)? {
                Value::String(key) => self.root_entry(key)?,
                Value::Number(key) => self.root_entry(&key.to_string())?,
                other => return Err(EvalError::Type("a map index", type_name(other))),
            },
        };
        if entry.is_none() && self.names == NameResolution::Members {
            return Err(EvalError::NoEntry);
        }
        Ok(Cow::Borrowed(entry.unwrap_or(NULL)))
    }

    /// Indexes a value that may be a tagged Java value.
    fn index_java_value(self, target: Cow<'a, Value>, index: &'a Node) -> EvalResult<'a> {
        if target.is_null() {
            return Err(EvalError::OfNull("an index"));
        }

        let name;
        let index = match index {
            Node::Name(key) if self.names == NameResolution::Properties && target.is_object() => {
                name = Value::from(&**key);
                Cow::Borrowed(&name)
            }
            index => self.eval(index)?,
        };

        if let (Value::Object(map), Value::String(key), NameResolution::Members) =
            (&*target, &*index, self.names)
            && !map.contains_key(key)
            && java::tagged_map_entries(&target).is_none()
        {
            return Err(EvalError::NoEntry);
        }

        self.charge_steps(java::lookup_cost(&target))?;
        java::index_value(target, &index)
    }

    /// Indexes a plain JSON value.
    fn index_json_value(self, target: Cow<'a, Value>, index: &'a Node) -> EvalResult<'a> {
        if let (Value::Object(_), Node::Name(key), NameResolution::Properties) =
            (&*target, index, self.names)
        {
            return Ok(take_part(target, |target| target.get(&**key)));
        }
        if target.is_null() {
            return Err(EvalError::OfNull("an index"));
        }

        let index = self.eval(index)?;
        match (&*target, &*index) {
            (Value::Object(map), Value::String(key))
                if self.names == NameResolution::Members && !map.contains_key(key) =>
            {
                Err(EvalError::NoEntry)
            }
            (Value::Object(_), Value::String(key)) => {
                Ok(take_part(target, |target| target.get(key)))
            }
            (Value::Object(_), Value::Number(key)) => {
                let key = key.to_string();
                Ok(take_part(target, |target| target.get(&key)))
            }
            (Value::Array(list), Value::Number(position)) => {
                let position = list_index(list, position)?;
                Ok(take_part(target, |target| target.get(position)))
            }
            (other, _) => Err(EvalError::Type("this index", type_name(other))),
        }
    }

    /// Evaluates `node` with `#this` bound to `value`, and passes the result to `map_result`.
    fn eval_with_this<T>(
        self,
        value: &Value,
        node: &Node,
        map_result: impl FnOnce(&Value) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        let scope = Scope {
            root: self.root,
            this: Some(value),
            names: self.names,
            has_java: self.has_java,
            steps: self.steps,
        };
        map_result(&*scope.eval(node)?)
    }

    fn eval_projection(self, target: &Value, expression: &Node) -> EvalResult<'a> {
        let projected = |value: &Value| {
            self.eval_with_this(value, expression, |projected| {
                self.charge_steps(traversal_cost(projected))?;
                Ok(projected.clone())
            })
        };

        let entry = |key: &Value, value: &Value| {
            projected(&serde_json::json!({"key": key, "value": value}))
        };

        let projected: Result<Vec<Value>, EvalError> = match target {
            Value::Null => return Err(EvalError::OfNull("a projection")),
            Value::Array(list) => list.iter().map(projected).collect(),
            target if java::tagged_map_entries(target).is_some() => {
                let pairs = java::tagged_map_entries(target).into_iter().flatten();
                pairs.map(|pair| entry(&pair[0], &pair[1])).collect()
            }
            Value::Object(map) if !java::is_object(target) => map
                .iter()
                .map(|(key, value)| entry(&key.as_str().into(), value))
                .collect(),
            other => return Err(EvalError::Type("a projection", type_name(other))),
        };
        Ok(Cow::Owned(projected?.into()))
    }

    /// Evaluates a selection: all elements or entries of `target` that match `predicate`, or only
    /// the first or the last.
    fn eval_selection(
        self,
        target: &Value,
        predicate: &Node,
        which: SelectionKind,
    ) -> EvalResult<'a> {
        if which != SelectionKind::All {
            // As in SpEL, the result is null if no element matches.
            let mut kept = match self
                .eval_selection(target, predicate, SelectionKind::All)?
                .into_owned()
            {
                Value::Array(kept) => kept,
                other => {
                    return Err(EvalError::Type(
                        "selection of the first or last element",
                        type_name(&other),
                    ));
                }
            };

            let selected = match which {
                SelectionKind::First => (!kept.is_empty()).then(|| kept.swap_remove(0)),
                _ => kept.pop(),
            };
            return Ok(Cow::Owned(selected.unwrap_or_default()));
        }

        let is_match = |value: &Value| {
            self.eval_with_this(value, predicate, |result| match result {
                Value::Bool(holds) => Ok(*holds),
                other => Err(EvalError::Type("a selection", type_name(other))),
            })
        };

        match target {
            Value::Array(list) => {
                let mut kept = Vec::new();
                for value in list {
                    if is_match(value)? {
                        self.charge_steps(traversal_cost(value))?;
                        kept.push(value.clone());
                    }
                }
                Ok(Cow::Owned(kept.into()))
            }
            target if self.has_java && java::tagged_map_entries(target).is_some() => {
                let mut kept = Vec::new();
                for pair in java::tagged_map_entries(target).into_iter().flatten() {
                    self.charge_steps(traversal_cost(pair))?;
                    if is_match(&serde_json::json!({"key": pair[0], "value": pair[1]}))? {
                        kept.push(pair.clone());
                    }
                }
                Ok(Cow::Owned(serde_json::json!({ "$map": kept })))
            }
            Value::Object(map) => {
                let mut kept = serde_json::Map::new();
                for (key, value) in map {
                    // The predicate sees a `key` and a `value`, as with Java's `Map.Entry`.
                    let entry = serde_json::json!({"key": key, "value": value});
                    self.charge_steps(traversal_cost(value))?;
                    if is_match(&entry)? {
                        kept.insert(key.clone(), value.clone());
                    }
                }
                Ok(Cow::Owned(kept.into()))
            }
            Value::Null => Err(EvalError::OfNull("a selection")),
            other => Err(EvalError::Type("a selection", type_name(other))),
        }
    }

    fn eval_binary(self, operator: Operator, left: &'a Node, right: &'a Node) -> EvalResult<'a> {
        if self.names == NameResolution::Members && matches!(operator, Operator::Or | Operator::And)
        {
            return self.eval_cel_logic(operator, left, right);
        }

        let left = self.eval(left)?;
        match operator {
            Operator::Or if to_boolean(&left)? => return Ok(Cow::Owned(true.into())),
            Operator::And if !to_boolean(&left)? => return Ok(Cow::Owned(false.into())),
            Operator::Or | Operator::And => {
                return Ok(Cow::Owned(to_boolean(&*self.eval(right)?)?.into()));
            }
            _ => {}
        }

        let right = self.eval(right)?;
        // Comparison and concatenation traverse the whole value, so charge for its size.
        self.charge_steps(traversal_cost(&left).saturating_add(traversal_cost(&right)))?;
        if self.names == NameResolution::Members {
            cel::check_operand_types(operator, &left, &right)?;
        }

        let result = match operator {
            Operator::Equal => values_equal(&left, &right, self.has_java),
            Operator::Unequal => !values_equal(&left, &right, self.has_java),
            Operator::Less => compare_values(&left, &right, self.has_java)?.is_lt(),
            Operator::LessOrEqual => compare_values(&left, &right, self.has_java)?.is_le(),
            Operator::Greater => compare_values(&left, &right, self.has_java)?.is_gt(),
            Operator::GreaterOrEqual => compare_values(&left, &right, self.has_java)?.is_ge(),
            Operator::In => cel::is_in(&left, &right, self.has_java)?,
            arithmetic => return apply_arithmetic(arithmetic, &left, &right, self.has_java),
        };
        Ok(Cow::Owned(result.into()))
    }
}

/// Converts a number to a list index and checks its bounds.
pub(super) fn list_index(list: &[Value], index: &Number) -> Result<usize, EvalError> {
    let position = index
        .as_i64()
        .ok_or(EvalError::Type("an index", "a floating-point number"))?;
    let checked = usize::try_from(position)
        .ok()
        .filter(|position| *position < list.len());
    checked.ok_or(EvalError::Beyond(position, list.len()))
}

/// Returns a part of a value. A borrowed value is not copied.
pub(super) fn take_part<'a>(
    target: Cow<'a, Value>,
    part: impl Fn(&Value) -> Option<&Value>,
) -> Cow<'a, Value> {
    match target {
        Cow::Borrowed(target) => Cow::Borrowed(part(target).unwrap_or(NULL)),
        Cow::Owned(target) => Cow::Owned(part(&target).cloned().unwrap_or(Value::Null)),
    }
}

fn json_property<'a>(target: Cow<'a, Value>, name: &str) -> EvalResult<'a> {
    match &*target {
        Value::Object(map) if map.contains_key(name) => {
            Ok(take_part(target, |target| target.get(name)))
        }
        Value::Null => Err(EvalError::OfNull("a property access")),
        _ => Err(EvalError::NoProperty(name.into())),
    }
}

/// Calls a method of Java's `List`, `Map` or `String` on the corresponding JSON value.
fn call_json_method<'a>(
    target: Cow<'a, Value>,
    method: Method,
    argument: &Value,
    has_java: bool,
) -> EvalResult<'a> {
    let result = match (method, &*target, argument) {
        (Method::Size, Value::Array(list), _) => list.len().into(),
        (Method::Size, Value::Object(map), _) => map.len().into(),
        (Method::EndsWith, Value::String(text), Value::String(end)) => {
            text.ends_with(end.as_str()).into()
        }
        (Method::Length, Value::String(text), _) => text.encode_utf16().count().into(),
        (Method::IsEmpty, Value::Array(list), _) => list.is_empty().into(),
        (Method::IsEmpty, Value::Object(map), _) => map.is_empty().into(),
        (Method::IsEmpty, Value::String(text), _) => text.is_empty().into(),
        (Method::Contains, Value::Array(list), item) => list
            .iter()
            .any(|other| values_equal(other, item, has_java))
            .into(),
        (Method::Contains, Value::String(text), Value::String(part)) => {
            text.contains(part.as_str()).into()
        }
        (Method::ContainsKey, Value::Object(map), Value::String(key)) => {
            map.contains_key(key).into()
        }
        (Method::StartsWith, Value::String(text), Value::String(start)) => {
            text.starts_with(start.as_str()).into()
        }
        (Method::Equals, item, other) => values_equal(item, other, has_java).into(),
        (Method::Get, Value::Object(_), Value::String(key)) => {
            let key = key.clone();
            return Ok(take_part(target, |target| target.get(&key)));
        }
        (Method::Get, Value::Array(list), Value::Number(position)) => {
            let position = position.as_i64().unwrap_or(-1);
            return match usize::try_from(position)
                .ok()
                .filter(|position| *position < list.len())
            {
                Some(position) => Ok(take_part(target, |target| target.get(position))),
                None => Err(EvalError::Beyond(position, list.len())),
            };
        }
        (_, other, _) => return Err(EvalError::Type("this method", type_name(other))),
    };

    Ok(Cow::Owned(result))
}

/// Returns the cost of traversing a value, in evaluation steps.
pub(super) fn traversal_cost(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / 64,
        Value::Array(list) => 1 + list.iter().map(traversal_cost).sum::<usize>(),
        Value::Object(map) => {
            let keys = map.keys().map(|key| key.len() / 64).sum::<usize>();
            1 + keys + map.values().map(traversal_cost).sum::<usize>()
        }
        _ => 1,
    }
}

pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Converts a value to a boolean. Like Spring, it also accepts strings such as `yes` and `off`.
fn to_boolean(value: &Value) -> Result<bool, EvalError> {
    match value {
        Value::Bool(truth) => Ok(*truth),
        Value::String(text) if matches!(text.as_str(), "true" | "on" | "yes" | "1") => Ok(true),
        Value::String(text) if matches!(text.as_str(), "false" | "off" | "no" | "0") => Ok(false),
        other => Err(EvalError::Type("a condition", type_name(other))),
    }
}

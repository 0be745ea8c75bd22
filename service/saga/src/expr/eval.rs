//! Expression evaluation, following the Spring Expression Language (SpEL) without Java's type
//! system. Integer overflow is an error, as is a result that JSON cannot represent.

use std::borrow::Cow;
use std::cell::Cell;

use regex_lite::Regex;
use serde_json::{Number, Value};
use smallvec::SmallVec;

use super::arithmetic::{Num, calculate, equal, number, order, real, whole};
use super::java;
use super::node::{Method, Node, Operator, Which};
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

pub(super) fn eval<'a>(node: &'a Node, root: Root<'a>, language: Language) -> Result2<'a> {
    let steps = Cell::new(0);
    Scope {
        root,
        this: None,
        names: match language.dialect {
            Dialect::Spring => Names::Properties,
            Dialect::Cel => Names::Members,
        },
        has_java: language.has_java,
        steps: &steps,
    }
    .eval(node)
}

/// Rule for resolving a bare name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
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
    pub names: Names,
    /// Whether tagged Java values are interpreted. See [`super::Language`].
    pub has_java: bool,
    pub steps: &'s Cell<u32>,
}

pub(super) type Result2<'a> = Result<Cow<'a, Value>, EvalError>;

const NULL: &Value = &Value::Null;

impl<'a> Scope<'a, '_> {
    pub fn eval(self, node: &'a Node) -> Result2<'a> {
        self.spend(1)?;
        match node {
            Node::Literal(value) => Ok(Cow::Borrowed(value)),
            Node::Root => self.whole_root(),
            Node::This => self
                .this
                .map_or_else(|| self.whole_root(), |this| Ok(Cow::Borrowed(this))),
            Node::Name(name) => self.name(name),
            Node::Property { of, name, safe } => {
                if self.is_root(of) && self.names == Names::Members {
                    let found = self.entry(name)?.map(Cow::Borrowed);
                    return found.ok_or_else(|| EvalError::NoProperty(name.to_string()));
                }
                // Saga variables are map entries, not properties, however the root is written.
                if self.is_root(of) && matches!(self.root, Root::Vars { .. }) {
                    return Err(EvalError::NoProperty(name.to_string()));
                }
                match self.eval(of)? {
                    of if of.is_null() && *safe => Ok(Cow::Borrowed(NULL)),
                    of => self.property(of, name),
                }
            }
            Node::Index { of, index } => self.index(of, index),
            Node::Call {
                of,
                method,
                arguments,
                safe,
            } => self.called(of, *method, arguments, *safe),
            Node::Select {
                of,
                predicate,
                which,
            } => self.select(&*self.eval(of)?, predicate, *which),
            Node::Project { of, expression } => self.project(&*self.eval(of)?, expression),
            Node::Matches { of, pattern } => self.matches(of, pattern),
            Node::Elvis(parts) => self.elvis(parts),
            Node::List(parts) => self.list(parts),
            Node::Has { of, name } => self.has(of, name),
            Node::Not(node) => Ok(Cow::Owned((!self.truth(&*self.eval(node)?)?).into())),
            Node::Minus(node) => match number(&*self.eval(node)?, self.has_java) {
                Some(Num::Whole(number)) => whole(-number),
                Some(Num::Real(number)) => real(-number),
                Some(Num::Decimal(number)) => number.negated(),
                None => Err(EvalError::Type("-", "a non-numeric value")),
            },
            Node::Binary(operator, left, right) => self.binary(*operator, left, right),
            Node::Either(parts) => {
                let [condition, then, otherwise] = &**parts;
                self.eval(if self.truth(&*self.eval(condition)?)? {
                    then
                } else {
                    otherwise
                })
            }
        }
    }

    fn called(
        self,
        of: &'a Node,
        method: Method,
        arguments: &'a [Node],
        safe: bool,
    ) -> Result2<'a> {
        let of = self.eval(of)?;
        if of.is_null() {
            return if safe {
                Ok(Cow::Borrowed(NULL))
            } else {
                Err(EvalError::OfNull("a method call"))
            };
        }
        if let (Names::Members, Method::Size, Value::String(text)) = (self.names, method, &*of) {
            self.spend(weight(&of))?;
            return Ok(Cow::Owned(text.chars().count().into()));
        }
        let arguments: Result<SmallVec<[_; 1]>, _> =
            arguments.iter().map(|one| self.eval(one)).collect();
        let arguments = arguments?;
        self.spend(match method {
            Method::Contains | Method::Equals | Method::ToString | Method::CompareTo => weight(&of),
            _ if self.has_java => java::cost(&of),
            _ => 1,
        })?;
        if self.has_java
            && let Some(answer) = java::call(&of, method, &arguments)
        {
            return answer;
        }
        let argument = arguments.first().map_or(NULL, |argument| &**argument);
        call(of, method, argument, self.has_java)
    }

    fn matches(self, of: &'a Node, pattern: &Regex) -> Result2<'a> {
        match &*self.eval(of)? {
            Value::Null => Err(EvalError::OfNull("a pattern")),
            value => {
                let text = java::text(value).ok_or(EvalError::Type("matches", kind(value)))?;
                // The cost is higher than one pass, because each character may be tested by several
                // parts of the pattern.
                self.spend(text.len().saturating_mul(4))?;
                Ok(Cow::Owned(pattern.is_match(&text).into()))
            }
        }
    }

    fn elvis(self, parts: &'a [Node; 2]) -> Result2<'a> {
        match self.eval(&parts[0])? {
            value if value.is_null() || value.as_str() == Some("") => self.eval(&parts[1]),
            value => Ok(value),
        }
    }

    /// Charges `steps` to the evaluation budget, which bounds the run time for any input.
    pub fn spend(self, steps: usize) -> Result<(), EvalError> {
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
    pub fn truth(self, value: &Value) -> Result<bool, EvalError> {
        match value {
            Value::Bool(_) => truth(value),
            other if self.names == Names::Members => {
                Err(EvalError::Type("a condition", kind(other)))
            }
            other => truth(other),
        }
    }

    pub fn is_root(self, node: &Node) -> bool {
        matches!(node, Node::Root) || matches!(node, Node::This) && self.this.is_none()
    }

    fn whole_root(self) -> Result2<'a> {
        match self.root {
            Root::Value(value) => Ok(Cow::Borrowed(value)),
            Root::Vars { vars, over } => {
                for (_, value) in vars.iter() {
                    self.spend(weight(value))?;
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
    pub fn entry(self, key: &str) -> Result<Option<&'a Value>, EvalError> {
        match self.root {
            Root::Vars { vars, over } => Ok(over
                .iter()
                .find(|(name, _)| **name == *key)
                .map(|(_, value)| &**value)
                .or_else(|| vars.get(key))),
            Root::Value(Value::Object(map)) => Ok(map.get(key)),
            Root::Value(Value::Null) => Err(EvalError::OfNull("an index")),
            Root::Value(other) => Err(EvalError::Type("an index", kind(other))),
        }
    }

    fn name(self, name: &str) -> Result2<'a> {
        match (self.names, self.this, self.root) {
            (Names::Variables | Names::Members, ..) => self
                .entry(name)?
                .map(Cow::Borrowed)
                .ok_or_else(|| EvalError::NoVariable(name.into())),
            (_, Some(this), _) => self.property(Cow::Borrowed(this), name),
            (_, None, Root::Value(value)) => self.property(Cow::Borrowed(value), name),
            (_, None, Root::Vars { .. }) => Err(EvalError::NoProperty(name.into())),
        }
    }

    fn property(self, of: Cow<'a, Value>, name: &str) -> Result2<'a> {
        if !self.has_java {
            return property(of, name);
        }
        self.spend(java::cost(&of))?;
        java::property(of, name)
    }

    fn index(self, of: &'a Node, index: &'a Node) -> Result2<'a> {
        let is_map = match self.root {
            Root::Vars { .. } => true,
            // Tagged Java maps and objects are handled below.
            Root::Value(value @ Value::Object(_)) => !self.has_java || java::is_plain_map(value),
            Root::Value(_) => false,
        };
        if self.is_root(of) && is_map {
            // Look up the entry directly, without building an object of all variables.
            let found = match index {
                Node::Name(key) if self.names == Names::Properties => self.entry(key)?,
                index => match &*self.eval(index)? {
                    Value::String(key) => self.entry(key)?,
                    Value::Number(key) => self.entry(&key.to_string())?,
                    other => return Err(EvalError::Type("a map index", kind(other))),
                },
            };
            if found.is_none() && self.names == Names::Members {
                return Err(EvalError::NoEntry);
            }
            return Ok(Cow::Borrowed(found.unwrap_or(NULL)));
        }
        let of = self.eval(of)?;
        if self.has_java {
            if of.is_null() {
                return Err(EvalError::OfNull("an index"));
            }
            let name;
            let index = match index {
                Node::Name(key) if self.names == Names::Properties && of.is_object() => {
                    name = Value::from(&**key);
                    Cow::Borrowed(&name)
                }
                index => self.eval(index)?,
            };
            if let (Value::Object(map), Value::String(key), Names::Members) =
                (&*of, &*index, self.names)
                && !map.contains_key(key)
                && java::pairs(&of).is_none()
            {
                return Err(EvalError::NoEntry);
            }
            self.spend(java::cost(&of))?;
            return java::at(of, &index);
        }
        if let (Value::Object(_), Node::Name(key), Names::Properties) = (&*of, index, self.names) {
            return Ok(take(of, |of| of.get(&**key)));
        }
        if of.is_null() {
            return Err(EvalError::OfNull("an index"));
        }
        let index = self.eval(index)?;
        match (&*of, &*index) {
            (Value::Object(map), Value::String(key))
                if self.names == Names::Members && !map.contains_key(key) =>
            {
                Err(EvalError::NoEntry)
            }
            (Value::Object(_), Value::String(key)) => Ok(take(of, |of| of.get(key))),
            (Value::Object(_), Value::Number(key)) => {
                let key = key.to_string();
                Ok(take(of, |of| of.get(&key)))
            }
            (Value::Array(list), Value::Number(at)) => {
                let at = place(list, at)?;
                Ok(take(of, |of| of.get(at)))
            }
            (other, _) => Err(EvalError::Type("this index", kind(other))),
        }
    }

    /// Evaluates `node` with `#this` bound to `value`, and passes the result to `then`.
    fn about<T>(
        self,
        value: &Value,
        node: &Node,
        then: impl FnOnce(&Value) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        let scope = Scope {
            root: self.root,
            this: Some(value),
            names: self.names,
            has_java: self.has_java,
            steps: self.steps,
        };
        then(&*scope.eval(node)?)
    }

    fn project(self, of: &Value, expression: &Node) -> Result2<'a> {
        let made = |value: &Value| {
            self.about(value, expression, |made| {
                self.spend(weight(made))?;
                Ok(made.clone())
            })
        };
        let entry =
            |key: &Value, value: &Value| made(&serde_json::json!({"key": key, "value": value}));
        let made: Result<Vec<Value>, EvalError> = match of {
            Value::Null => return Err(EvalError::OfNull("a projection")),
            Value::Array(list) => list.iter().map(made).collect(),
            of if java::pairs(of).is_some() => {
                let pairs = java::pairs(of).into_iter().flatten();
                pairs.map(|pair| entry(&pair[0], &pair[1])).collect()
            }
            Value::Object(map) if !java::is_object(of) => map
                .iter()
                .map(|(key, value)| entry(&key.as_str().into(), value))
                .collect(),
            other => return Err(EvalError::Type("a projection", kind(other))),
        };
        Ok(Cow::Owned(made?.into()))
    }

    fn select(self, of: &Value, predicate: &Node, which: Which) -> Result2<'a> {
        if which != Which::All {
            // As in SpEL, the result is null if no element matches.
            let mut kept = match self.select(of, predicate, Which::All)?.into_owned() {
                Value::Array(kept) => kept,
                other => {
                    return Err(EvalError::Type(
                        "selection of the first or last element",
                        kind(&other),
                    ));
                }
            };
            let one = match which {
                Which::First => (!kept.is_empty()).then(|| kept.swap_remove(0)),
                _ => kept.pop(),
            };
            return Ok(Cow::Owned(one.unwrap_or_default()));
        }
        let keep = |value: &Value| {
            self.about(value, predicate, |kept| match kept {
                Value::Bool(keep) => Ok(*keep),
                other => Err(EvalError::Type("a selection", kind(other))),
            })
        };
        match of {
            Value::Array(list) => {
                let mut kept = Vec::new();
                for value in list {
                    if keep(value)? {
                        self.spend(weight(value))?;
                        kept.push(value.clone());
                    }
                }
                Ok(Cow::Owned(kept.into()))
            }
            of if self.has_java && java::pairs(of).is_some() => {
                let mut kept = Vec::new();
                for pair in java::pairs(of).into_iter().flatten() {
                    self.spend(weight(pair))?;
                    if keep(&serde_json::json!({"key": pair[0], "value": pair[1]}))? {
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
                    self.spend(weight(value))?;
                    if keep(&entry)? {
                        kept.insert(key.clone(), value.clone());
                    }
                }
                Ok(Cow::Owned(kept.into()))
            }
            Value::Null => Err(EvalError::OfNull("a selection")),
            other => Err(EvalError::Type("a selection", kind(other))),
        }
    }

    fn binary(self, operator: Operator, left: &'a Node, right: &'a Node) -> Result2<'a> {
        if self.names == Names::Members && matches!(operator, Operator::Or | Operator::And) {
            return self.either_side(operator, left, right);
        }
        let left = self.eval(left)?;
        match operator {
            Operator::Or if truth(&left)? => return Ok(Cow::Owned(true.into())),
            Operator::And if !truth(&left)? => return Ok(Cow::Owned(false.into())),
            Operator::Or | Operator::And => {
                return Ok(Cow::Owned(truth(&*self.eval(right)?)?.into()));
            }
            _ => {}
        }
        let right = self.eval(right)?;
        // Comparison and concatenation traverse the whole value, so charge for its size.
        self.spend(weight(&left).saturating_add(weight(&right)))?;
        if self.names == Names::Members {
            cel::check(operator, &left, &right)?;
        }
        let answer = match operator {
            Operator::Equal => equal(&left, &right, self.has_java),
            Operator::Unequal => !equal(&left, &right, self.has_java),
            Operator::Less => order(&left, &right, self.has_java)?.is_lt(),
            Operator::LessOrEqual => order(&left, &right, self.has_java)?.is_le(),
            Operator::Greater => order(&left, &right, self.has_java)?.is_gt(),
            Operator::GreaterOrEqual => order(&left, &right, self.has_java)?.is_ge(),
            Operator::In => cel::is_in(&left, &right, self.has_java)?,
            arithmetic => return calculate(arithmetic, &left, &right, self.has_java),
        };
        Ok(Cow::Owned(answer.into()))
    }
}

/// Converts a number to a list index and checks its bounds.
pub(super) fn place(list: &[Value], index: &Number) -> Result<usize, EvalError> {
    let at = index
        .as_i64()
        .ok_or(EvalError::Type("an index", "a floating-point number"))?;
    let place = usize::try_from(at).ok().filter(|at| *at < list.len());
    place.ok_or(EvalError::Beyond(at, list.len()))
}

/// Returns a part of a value. A borrowed value is not copied.
pub(super) fn take<'a>(
    of: Cow<'a, Value>,
    part: impl Fn(&Value) -> Option<&Value>,
) -> Cow<'a, Value> {
    match of {
        Cow::Borrowed(of) => Cow::Borrowed(part(of).unwrap_or(NULL)),
        Cow::Owned(of) => Cow::Owned(part(&of).cloned().unwrap_or(Value::Null)),
    }
}

fn property<'a>(of: Cow<'a, Value>, name: &str) -> Result2<'a> {
    match &*of {
        Value::Object(map) if map.contains_key(name) => Ok(take(of, |of| of.get(name))),
        Value::Null => Err(EvalError::OfNull("a property access")),
        _ => Err(EvalError::NoProperty(name.into())),
    }
}

fn call<'a>(of: Cow<'a, Value>, method: Method, argument: &Value, has_java: bool) -> Result2<'a> {
    let answer = match (method, &*of, argument) {
        (Method::Size, Value::Array(list), _) => list.len().into(),
        (Method::Size, Value::Object(map), _) => map.len().into(),
        (Method::EndsWith, Value::String(text), Value::String(end)) => {
            text.ends_with(end.as_str()).into()
        }
        (Method::Length, Value::String(text), _) => text.encode_utf16().count().into(),
        (Method::IsEmpty, Value::Array(list), _) => list.is_empty().into(),
        (Method::IsEmpty, Value::Object(map), _) => map.is_empty().into(),
        (Method::IsEmpty, Value::String(text), _) => text.is_empty().into(),
        (Method::Contains, Value::Array(list), one) => {
            list.iter().any(|other| equal(other, one, has_java)).into()
        }
        (Method::Contains, Value::String(text), Value::String(part)) => {
            text.contains(part.as_str()).into()
        }
        (Method::ContainsKey, Value::Object(map), Value::String(key)) => {
            map.contains_key(key).into()
        }
        (Method::StartsWith, Value::String(text), Value::String(start)) => {
            text.starts_with(start.as_str()).into()
        }
        (Method::Equals, one, other) => equal(one, other, has_java).into(),
        (Method::Get, Value::Object(_), Value::String(key)) => {
            let key = key.clone();
            return Ok(take(of, |of| of.get(&key)));
        }
        (Method::Get, Value::Array(list), Value::Number(at)) => {
            let at = at.as_i64().unwrap_or(-1);
            return match usize::try_from(at).ok().filter(|at| *at < list.len()) {
                Some(at) => Ok(take(of, |of| of.get(at))),
                None => Err(EvalError::Beyond(at, list.len())),
            };
        }
        (_, other, _) => return Err(EvalError::Type("this method", kind(other))),
    };
    Ok(Cow::Owned(answer))
}

/// Returns the cost of traversing a value, in evaluation steps.
pub(super) fn weight(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / 64,
        Value::Array(list) => 1 + list.iter().map(weight).sum::<usize>(),
        Value::Object(map) => {
            let keys = map.keys().map(|key| key.len() / 64).sum::<usize>();
            1 + keys + map.values().map(weight).sum::<usize>()
        }
        _ => 1,
    }
}

pub(super) fn kind(value: &Value) -> &'static str {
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
fn truth(value: &Value) -> Result<bool, EvalError> {
    match value {
        Value::Bool(truth) => Ok(*truth),
        Value::String(text) if matches!(text.as_str(), "true" | "on" | "yes" | "1") => Ok(true),
        Value::String(text) if matches!(text.as_str(), "false" | "off" | "no" | "0") => Ok(false),
        other => Err(EvalError::Type("a condition", kind(other))),
    }
}

//! Saga variables and the root object of expressions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A name and its value.
pub type Variable = (Arc<str>, Arc<Value>);

/// The variables of a saga, in insertion order. Lookups are linear, because there are few. Values
/// may be shared with the history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Vars(Vec<Variable>);

/// Extra capacity reserved beyond a saga's initial variables.
const SPARE_CAPACITY: usize = 4;

impl Vars {
    /// Returns the value of a variable.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.get_shared(name).map(|value| &**value)
    }

    pub(crate) fn get_shared(&self, name: &str) -> Option<&Arc<Value>> {
        let mut entries = self.0.iter();
        entries
            .find(|(existing, _)| **existing == *name)
            .map(|(_, value)| value)
    }

    /// Sets a variable. Null removes it, because Seata's maps cannot hold null.
    pub fn set(&mut self, name: &Arc<str>, value: impl Into<Arc<Value>>) {
        let value = value.into();
        let existing = self.0.iter_mut().find(|(existing, _)| existing == name);
        match (existing, value.is_null()) {
            (Some(existing), false) => existing.1 = value,
            (None, false) => self.0.push((Arc::clone(name), value)),
            (Some(_), true) => self.0.retain(|(existing, _)| existing != name),
            (None, true) => {}
        }
    }

    /// Defines a variable as null unless it already exists.
    pub(crate) fn define_if_absent(&mut self, name: &str) {
        if self.get(name).is_none() {
            self.0.push((name.into(), Value::Null.into()));
        }
    }

    /// Sets one variable for each entry of an object.
    pub fn extend(&mut self, values: Map<String, Value>) {
        for (name, value) in values {
            self.set(&name.into(), value);
        }
    }

    /// Returns the number of variables.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no variables.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the names and values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns the variables as a JSON object.
    #[must_use]
    pub fn to_map(&self) -> Map<String, Value> {
        self.0
            .iter()
            .map(|(name, value)| (name.to_string(), Value::clone(value)))
            .collect()
    }
}

/// Entries whose value is null are omitted.
impl From<Map<String, Value>> for Vars {
    fn from(values: Map<String, Value>) -> Self {
        // Most sagas add a few variables while they run.
        let mut vars = Vec::with_capacity(values.len() + SPARE_CAPACITY);
        let non_null = values.into_iter().filter(|(_, value)| !value.is_null());
        vars.extend(non_null.map(|(name, value)| (name.into(), value.into())));
        Self(vars)
    }
}

/// The last value of a name wins. The name strings can be shared among many sagas.
impl FromIterator<Variable> for Vars {
    fn from_iter<I: IntoIterator<Item = Variable>>(variables: I) -> Self {
        let mut vars = Self::default();
        for (name, value) in variables {
            vars.set(&name, value);
        }
        vars
    }
}

/// Serializes variables as one JSON object.
pub(crate) mod as_object {
    use serde::{Deserialize as _, Deserializer, Serializer};
    use serde_json::{Map, Value};

    use super::Vars;

    pub(crate) fn serialize<S: Serializer>(vars: &Vars, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(vars.iter())
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Vars, D::Error> {
        Map::<String, Value>::deserialize(deserializer).map(Vars::from)
    }
}

/// Root object of an expression (`#root`).
#[derive(Clone, Copy, Debug)]
pub enum Root<'a> {
    /// A saga's variables, overlaid by those of a loop. Like a Java map, they have entries but no
    /// properties.
    Vars {
        /// Variables of the saga.
        vars: &'a Vars,
        /// Variables of the loop, which take precedence.
        over: &'a [Variable],
    },
    /// A single value, such as the result of a participant call.
    Value(&'a Value),
}

impl<'a> Root<'a> {
    /// Creates a root from a saga's variables, without loop variables.
    #[must_use]
    pub fn vars(vars: &'a Vars) -> Self {
        Self::Vars { vars, over: &[] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Holder(#[serde(with = "as_object")] Vars);

    #[test]
    fn variables_serialize_as_one_object_without_nulls() {
        let read = |text: &str| serde_json::from_str::<Holder>(text).unwrap();
        let parsed = read(r#"{"b": 1, "n": null, "a": {"n": null}, "b": 2}"#);

        let variables = [("b", 1.into()), ("n", Value::Null), ("b", 2.into())];
        let mut expected: Vars = variables
            .map(|(name, value)| (name.into(), Arc::new(value)))
            .into_iter()
            .collect();
        assert_eq!(expected.len(), 1);

        expected.set(&"a".into(), serde_json::json!({"n": null}));
        assert_eq!(parsed, Holder(expected));

        let text = serde_json::to_string(&parsed).unwrap();
        assert_eq!(text, r#"{"b":2,"a":{"n":null}}"#);
        assert_eq!(read(&text), parsed);
    }
}

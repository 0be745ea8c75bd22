//! Type information about an application's classes: field types, enum constants and interface
//! methods. `diwan saga types` extracts it from the application's jar.

pub(crate) mod class;
mod constants;
pub(crate) mod initialisers;
pub(crate) mod jar;
pub(crate) mod signature;

use std::collections::{BTreeMap, HashSet};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use class::ClassDeclaration;
pub use jar::JarError;

/// An application's classes, by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Types {
    classes: BTreeMap<String, Class>,
    /// Field types learned from a server's errors, keyed by `class.field`.
    #[serde(skip)]
    learnt: Mutex<BTreeMap<String, &'static str>>,
}

/// Maximum number of learned field types.
const LEARNED_TYPES_MAX: usize = 10_000;
/// Fragments of Java Hessian's type mismatch errors, each with the type that the field needs
/// (`sofastack/sofa-hessian:src/main/java/com/caucho/hessian/io`).
const TYPES_BY_ERROR_FRAGMENT: [(&str, &str); 7] = [
    ("StringValueDeserializer", "java.math.BigDecimal"),
    ("EnumDeserializer", "java.lang.Enum"),
    ("expected date", "java.util.Date"),
    ("expected long", "long"),
    ("expected int", "int"),
    ("expected double", "double"),
    ("expected boolean", "boolean"),
];

/// Type information about one class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Class {
    #[serde(skip_serializing_if = "Option::is_none")]
    extends: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, String>,
    /// The fields that the constructor assigns, each with its constant or else with null.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    initial_values: BTreeMap<String, Json>,
    /// Constant names, if the class is an enum.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    constants: Vec<String>,
    /// Parameter types of each overload by method name, if the class is an interface.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    methods: BTreeMap<String, Vec<Vec<String>>>,
}

impl From<ClassDeclaration> for Class {
    fn from(declaration: ClassDeclaration) -> Self {
        let mut methods: BTreeMap<String, Vec<Vec<String>>> = BTreeMap::new();
        for method in declaration.methods {
            methods
                .entry(method.name)
                .or_default()
                .push(method.parameters.iter().map(ToString::to_string).collect());
        }

        let initial_values = declaration.initial_values.iter().map(|(name, initial)| {
            let field = declaration.fields.iter().find(|(field, _)| field == name);
            let constant = field.and_then(|(_, declared)| initial.to_json(&declared.raw_name()));
            (name.clone(), constant.unwrap_or_default())
        });

        Self {
            initial_values: initial_values.collect(),
            extends: declaration
                .extends
                .map(|parent| parent.raw_name())
                .filter(|parent| is_relevant_superclass(parent)),
            fields: declaration
                .fields
                .into_iter()
                .map(|(name, declared)| (name, declared.to_string()))
                .collect(),
            constants: declaration.constants,
            methods,
        }
    }
}

/// Returns whether a superclass can add fields, or can decide which rules match an exception.
fn is_relevant_superclass(parent: &str) -> bool {
    let suffixes = ["Exception", "Error", "Throwable"];
    !parent.starts_with("java.") || suffixes.iter().any(|suffix| parent.ends_with(suffix))
}

/// Returns a type's name without its type arguments.
pub fn raw_type_name(type_name: &str) -> &str {
    type_name
        .split_once('<')
        .map_or(type_name, |(raw, _)| raw)
        .trim()
}

/// Returns the type argument at `index`, such as `V` in `Map<K,V>` for index 1.
pub fn type_argument(type_name: &str, index: usize) -> Option<&str> {
    let inner = type_name.split_once('<')?.1.strip_suffix('>')?;
    let mut depth = 0_usize;
    let mut start = 0;
    let mut argument_index = 0;
    for (offset, character) in inner.char_indices().chain([(inner.len(), ',')]) {
        match character {
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            ',' if depth == 0 && argument_index == index => {
                return Some(inner[start..offset].trim());
            }
            ',' if depth == 0 => (argument_index, start) = (argument_index + 1, offset + 1),
            _ => {}
        }
    }
    None
}

/// Maximum depth of inheritance that is followed.
const PARENTS_MAX: usize = 64;

impl Types {
    /// Adds the classes of a jar that are in one of `packages`, or all classes if it is empty.
    pub fn add_jar(&mut self, jar: &[u8], packages: &[String]) -> Result<(), JarError> {
        let add = &mut |declaration: ClassDeclaration| {
            let name = declaration.name.clone();
            let class = Class::from(declaration);
            let is_wanted = packages.is_empty()
                || packages
                    .iter()
                    .any(|package| name.starts_with(package.as_str()));
            if is_wanted && class != Class::default() {
                // If a class occurs several times, the first one wins, as in a class loader.
                self.classes.entry(name).or_insert(class);
            }
        };
        jar::for_each_class(jar, add)
    }

    pub fn class_count(&self) -> usize {
        self.classes.len()
    }

    /// Returns a class followed by its superclasses.
    fn lineage(&self, name: &str) -> impl Iterator<Item = &Class> {
        let first = self.classes.get(name);
        let next = |class: &&Class| self.classes.get(class.extends.as_deref()?);
        std::iter::successors(first, next).take(PARENTS_MAX)
    }

    /// Returns the names of a class's superclasses.
    pub fn parents(&self, class: &str) -> impl Iterator<Item = &str> {
        self.lineage(class)
            .filter_map(|class| class.extends.as_deref())
    }

    /// Returns each class that has a known superclass, with that superclass.
    pub fn superclasses(&self) -> impl Iterator<Item = (&str, &str)> {
        let classes = self.classes.iter();
        classes.filter_map(|(name, class)| Some((name.as_str(), class.extends.as_deref()?)))
    }

    /// Returns the type of a field, if it is known.
    pub fn field_type(&self, class: &str, name: &str) -> Option<&str> {
        let declared = self.lineage(class).find_map(|class| class.fields.get(name));
        let learnt = || {
            let learnt = self.learnt.lock();
            learnt.get(&format!("{class}.{name}")).copied()
        };
        declared.map(String::as_str).or_else(learnt)
    }

    /// Returns the constants with which Java initialises the fields of a class.
    pub(crate) fn initial_values(&self, class: &str) -> BTreeMap<&str, &Json> {
        let mut values = BTreeMap::new();
        for (name, value) in self.lineage(class).flat_map(|class| &class.initial_values) {
            // The constructor of a subclass runs last.
            values.entry(name.as_str()).or_insert(value);
        }

        // Every static field is stored as `$enum`, because only its own class shows whether it is one.
        let is_constant = |name: &str| {
            let (class, name) = name.rsplit_once('.').unwrap_or_default();
            self.enum_constants(class)
                .is_some_and(|constants| constants.iter().any(|constant| constant == name))
        };
        values
            .retain(|_, value| !value.is_null() && value["$enum"].as_str().is_none_or(is_constant));
        values
    }

    /// Warns once that a list of objects is sent as a list of maps, because the field's type is
    /// unknown.
    ///
    /// The server accepts the maps, but the application fails later when it uses them.
    pub fn warn_about_untyped_list(&self, class: &str, field: &str) {
        let mut learnt = self.learnt.lock();
        let name = format!("{class}.{field}");
        if learnt.len() < LEARNED_TYPES_MAX && !learnt.contains_key(&name) {
            tracing::warn!(
                field = name,
                "sending the objects in this list as maps because their class is unknown; add \
                 `$class`, or provide a types file from `diwan saga types`"
            );
            learnt.insert(name, "java.lang.Object");
        }
    }

    /// Learns a field's type from a server's deserialization error, and returns whether the
    /// information is new.
    ///
    /// After such an error the server has not executed the call.
    pub fn learn_from_error(&self, server_error: &str) -> bool {
        let Some((_, details)) = server_error.split_once("DeserializationException: ") else {
            return false;
        };
        let Some((field, reason)) = details.split_once(": ") else {
            return false;
        };

        let matching_rule = TYPES_BY_ERROR_FRAGMENT
            .iter()
            .find(|(fragment, _)| reason.contains(fragment));
        let Some((_, field_type)) = matching_rule.filter(|_| !field.contains(' ')) else {
            return false;
        };

        let mut learnt = self.learnt.lock();
        learnt.len() < LEARNED_TYPES_MAX
            && learnt.insert(field.to_owned(), field_type) != Some(*field_type)
    }

    /// Returns the constants of an enum.
    pub fn enum_constants(&self, class: &str) -> Option<&[String]> {
        let class = self.classes.get(class)?;
        (!class.constants.is_empty()).then_some(&class.constants)
    }

    /// Returns whether `class` is a known class that has fields.
    pub fn is_object(&self, class: &str) -> bool {
        let mut lineage = self.lineage(class);
        lineage.any(|class| !class.fields.is_empty())
    }

    /// Returns the parameter types of each overload of a method.
    pub fn overloads(&self, interface: &str, name: &str) -> Vec<&[String]> {
        let methods = self
            .classes
            .get(interface)
            .and_then(|class| class.methods.get(name));
        let overloads = methods.into_iter().flatten().map(Vec::as_slice);
        let mut seen = HashSet::new();
        overloads.filter(|types| seen.insert(*types)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    #[test]
    fn omitted_fields_get_the_constants_of_their_initialisers() {
        let types: Types = serde_json::from_value(json!({"classes": {
            "x.Order": {"constants": ["UP"]},
            "x.Page": {"initial_values": {"size": 20, "index": 1, "limit": 9,
                "order": {"$enum": "x.Order.UP"}, "fee": {"$enum": "x.Money.ZERO"}}},
            "x.Query": {"extends": "x.Page", "initial_values": {"limit": null}},
        }}))
        .unwrap();

        let (value, _) = crate::to_value(&json!({"index": null}), Some("x.Query"), &types).unwrap();
        let sent = crate::to_plain_json(&crate::from_value(&value));
        assert_eq!(sent, r#"{"index":null,"order":{"name":"UP"},"size":20}"#);
    }

    #[test]
    fn nested_type_arguments_are_extracted() {
        let map = "java.util.Map<java.lang.String,java.util.List<com.x.Line>>";
        assert_eq!(raw_type_name(map), "java.util.Map");
        assert_eq!(type_argument(map, 0), Some("java.lang.String"));
        assert_eq!(type_argument(map, 1), Some("java.util.List<com.x.Line>"));
        assert_eq!(
            (type_argument(map, 2), type_argument("int", 0)),
            (None, None)
        );
    }
}

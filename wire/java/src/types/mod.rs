//! What is known of an application's classes: the types of fields, the constants of enums, the methods of interfaces. `diwan saga types` reads it
//! from the application's jar.

mod class;
mod jar;

use std::collections::{BTreeMap, HashSet};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

pub use jar::JarError;

/// Classes by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Types {
    classes: BTreeMap<String, Class>,
    /// `class.field`, and the type that a server wanted there.
    #[serde(skip)]
    learnt: Mutex<BTreeMap<String, &'static str>>,
}

/// Fields that are remembered.
const LEARNT_MAX: usize = 10_000;
/// What Java's Hessian says of a value that does not fit a field, and what would
/// (`sofastack/sofa-hessian:src/main/java/com/caucho/hessian/io`).
const WANTED: [(&str, &str); 7] = [
    ("StringValueDeserializer", "java.math.BigDecimal"),
    ("EnumDeserializer", "java.lang.Enum"),
    ("expected date", "java.util.Date"),
    ("expected long", "long"),
    ("expected int", "int"),
    ("expected double", "double"),
    ("expected boolean", "boolean"),
];

/// What is known of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Class {
    #[serde(skip_serializing_if = "Option::is_none")]
    extends: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<String, String>,
    /// Of an enum.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    constants: Vec<String>,
    /// Of an interface: the types of the arguments of each method of a name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    methods: BTreeMap<String, Vec<Vec<String>>>,
}

/// A type without the types in it.
pub fn raw(of: &str) -> &str {
    of.split_once('<').map_or(of, |(raw, _)| raw).trim()
}

/// The type at a place between the angle brackets.
pub fn of_type(of: &str, index: usize) -> Option<&str> {
    let inner = of.split_once('<')?.1.strip_suffix('>')?;
    let (mut depth, mut start, mut place) = (0_usize, 0, 0);
    for (at, c) in inner.char_indices().chain([(inner.len(), ',')]) {
        match c {
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            ',' if depth == 0 && place == index => return Some(inner[start..at].trim()),
            ',' if depth == 0 => (place, start) = (place + 1, at + 1),
            _ => {}
        }
    }
    None
}

/// Classes do not extend each other deeper.
const PARENTS_MAX: usize = 64;

impl Types {
    /// Adds the classes of a jar that are in one of the packages, or all.
    pub fn add_jar(&mut self, jar: &[u8], packages: &[String]) -> Result<(), JarError> {
        let add = &mut |name: &str, bytes: &[u8]| {
            let (name, class) =
                class::read(bytes).ok_or_else(|| JarError::NotAClass(name.to_owned()))?;
            let is_wanted =
                packages.is_empty() || packages.iter().any(|of| name.starts_with(of.as_str()));
            if is_wanted && class != Class::default() {
                // Of several the first one is loaded.
                self.classes.entry(name).or_insert(class);
            }
            Ok(())
        };
        jar::classes(jar, add)
    }

    pub fn class_count(&self) -> usize {
        self.classes.len()
    }

    /// A class and those that it extends.
    fn lineage(&self, name: &str) -> impl Iterator<Item = &Class> {
        let first = self.classes.get(name);
        let next = |class: &&Class| self.classes.get(class.extends.as_deref()?);
        std::iter::successors(first, next).take(PARENTS_MAX)
    }

    /// What a class extends.
    pub fn parents(&self, class: &str) -> impl Iterator<Item = &str> {
        self.lineage(class)
            .filter_map(|class| class.extends.as_deref())
    }

    /// The type of a field, if it is known.
    pub fn field(&self, class: &str, name: &str) -> Option<&str> {
        let of = self.lineage(class).find_map(|class| class.fields.get(name));
        let learnt = || {
            let learnt = self.learnt.lock().unwrap_or_else(PoisonError::into_inner);
            learnt.get(&format!("{class}.{name}")).copied()
        };
        of.map(String::as_str).or_else(learnt)
    }

    /// A list of objects goes into a field of which nothing is known: a server takes maps there, and its program stumbles over them later.
    pub fn warn_of_maps(&self, class: &str, field: &str) {
        let mut learnt = self.learnt.lock().unwrap_or_else(PoisonError::into_inner);
        let name = format!("{class}.{field}");
        if learnt.len() < LEARNT_MAX && !learnt.contains_key(&name) {
            tracing::warn!(
                field = name,
                "the objects of this list are sent as maps: their class says a file that `diwan saga types` writes, or `$class`"
            );
            learnt.insert(name, "java.lang.Object");
        }
    }

    /// Learns from a server that could not read an argument, and has carried nothing out, which type a field has. Whether that is new.
    pub fn learn(&self, refusal: &str) -> bool {
        let Some((_, said)) = refusal.split_once("DeserializationException: ") else {
            return false;
        };
        let Some((field, why)) = said.split_once(": ") else {
            return false;
        };
        let wanted = WANTED.iter().find(|(what, _)| why.contains(what));
        let Some((_, of)) = wanted.filter(|_| !field.contains(' ')) else {
            return false;
        };
        let mut learnt = self.learnt.lock().unwrap_or_else(PoisonError::into_inner);
        learnt.len() < LEARNT_MAX && learnt.insert(field.to_owned(), of) != Some(*of)
    }

    /// The constants of an enum.
    pub fn constants(&self, class: &str) -> Option<&[String]> {
        let class = self.classes.get(class)?;
        (!class.constants.is_empty()).then_some(&class.constants)
    }

    /// Whether it is a known class whose objects have fields.
    pub fn is_object(&self, class: &str) -> bool {
        let mut lineage = self.lineage(class);
        lineage.any(|class| !class.fields.is_empty())
    }

    /// The arguments' types of the methods with this name.
    pub fn methods(&self, interface: &str, name: &str) -> Vec<&[String]> {
        let methods = self
            .classes
            .get(interface)
            .and_then(|of| of.methods.get(name));
        let all = methods.into_iter().flatten().map(Vec::as_slice);
        let mut seen = HashSet::new();
        all.filter(|types| seen.insert(*types)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_within_types() {
        let map = "java.util.Map<java.lang.String,java.util.List<com.x.Line>>";
        assert_eq!(raw(map), "java.util.Map");
        assert_eq!(of_type(map, 0), Some("java.lang.String"));
        assert_eq!(of_type(map, 1), Some("java.util.List<com.x.Line>"));
        assert_eq!((of_type(map, 2), of_type("int", 0)), (None, None));
    }
}

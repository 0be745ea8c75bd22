//! The Rust type for each Java type.

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_hessian::{array_of, element_of};

use super::classes::{ClassHierarchy, RustShape, is_jdk_collection, is_jdk_map};
use super::names::{IdentifierScope, pascal_case};
use crate::types::signature::{JavaTypeRef, OBJECT};

const PRIMITIVES: [(&str, &str, &str); 8] = [
    ("boolean", "java.lang.Boolean", "bool"),
    ("byte", "java.lang.Byte", "i8"),
    ("short", "java.lang.Short", "i16"),
    ("int", "java.lang.Integer", "i32"),
    ("long", "java.lang.Long", "i64"),
    ("float", "java.lang.Float", "f32"),
    ("double", "java.lang.Double", "f64"),
    ("char", "java.lang.Character", "char"),
];
/// The JDK's classes that `diwan::hessian` has under the same name.
const SAME_NAME_CLASSES: &str = "java.math.BigDecimal java.math.BigInteger java.util.Date java.util.Locale java.time.Duration \
    java.time.Instant java.time.LocalDate java.time.LocalDateTime java.time.LocalTime java.time.MonthDay \
    java.time.OffsetDateTime java.time.OffsetTime java.time.Period java.time.Year java.time.YearMonth java.time.ZoneId \
    java.time.ZoneOffset java.time.ZonedDateTime";
/// Declared types that admit values of any class, so that a dynamic value needs no warning.
const UNRESTRICTED_CLASSES: [&str; 3] = [OBJECT, "java.io.Serializable", "java.lang.Comparable"];
/// Names that the generated code uses for other purposes.
const RESERVED_NAMES: &str =
    "Box Clone Debug Default Err Hessian None Ok Option Result S Self Send Some String Sync T Vec";
pub(super) const DYNAMIC_VALUE_TYPE: &str = "hessian::Value<'static>";

/// A Rust type without `Option`.
struct MappedType {
    rust: String,
    /// The Java type that the Rust type puts into a signature.
    java: String,
}

fn mapped_type(rust: impl Into<String>, java: &str) -> MappedType {
    MappedType {
        rust: rust.into(),
        java: java.to_owned(),
    }
}

/// The purpose of a generated type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefinitionRole {
    /// The values of exactly one class.
    Exact,
    /// The values of a class and its subclasses.
    Choice,
    Exception,
    /// A parameter whose declared class differs from that of its Rust type.
    Wrapper,
}

/// A type that the generated code defines.
#[derive(Clone)]
pub(super) struct Definition {
    pub(super) class: String,
    pub(super) role: DefinitionRole,
    pub(super) name: String,
}

pub(super) struct RustTypes<'a> {
    pub(super) classes: ClassHierarchy<'a>,
    scope: IdentifierScope,
    /// The types to define, in the order of their first use.
    pub(super) definitions: Vec<Definition>,
    /// The Rust name of each type variable.
    variables: BTreeMap<String, String>,
    linked: BTreeMap<String, bool>,
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> RustTypes<'a> {
    pub(super) fn new(classes: ClassHierarchy<'a>) -> Self {
        Self {
            classes,
            scope: IdentifierScope::new(RESERVED_NAMES),
            definitions: Vec::new(),
            variables: BTreeMap::from([("T".to_owned(), "T".to_owned())]),
            linked: BTreeMap::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Returns the name of a service's trait, and reserves the names that its macro generates.
    pub(super) fn claim_service(&mut self, interface: &str) -> String {
        let name = self.scope.claim_unique_name(simple_name(interface));
        for suffix in ["Server", "Client", "Methods"] {
            self.scope.claim_unique_name(format!("{name}{suffix}"));
        }
        name
    }

    pub(super) fn define_type(&mut self, class: &str, role: DefinitionRole) -> String {
        let is_same = |existing: &&Definition| existing.class == class && existing.role == role;
        if let Some(existing) = self.definitions.iter().find(is_same) {
            return existing.name.clone();
        }

        let name = simple_name(class);
        let prefix = match role {
            DefinitionRole::Wrapper => "As",
            DefinitionRole::Choice => "Any",
            _ if RESERVED_NAMES.split(' ').any(|reserved| reserved == name) => "Java",
            _ => "",
        };
        let name = self.scope.claim_unique_name(format!("{prefix}{name}"));

        self.definitions.push(Definition {
            class: class.to_owned(),
            role,
            name: name.clone(),
        });
        name
    }

    /// Returns the name of a type variable, which hides no generated type.
    pub(super) fn type_variable_name(&mut self, java: &str) -> String {
        let claim = || self.scope.claim_unique_name(pascal_case(java));
        self.variables
            .entry(java.to_owned())
            .or_insert_with(claim)
            .clone()
    }

    /// Returns the type parameters of a class that its choice has, with their positions.
    pub(super) fn choice_parameters(
        &self,
        class: &str,
        variants: &[String],
    ) -> Vec<(usize, JavaTypeRef)> {
        let variants: Vec<JavaTypeRef> = variants
            .iter()
            .map(|candidate| self.classes.as_subtype(candidate, class))
            .collect();
        let is_used = |parameter: &JavaTypeRef| {
            variants
                .iter()
                .any(|candidate| candidate.arguments().contains(parameter))
        };

        let parameters = self.classes.generic_type(class).arguments().to_vec();
        parameters
            .into_iter()
            .enumerate()
            .filter(|(_, candidate)| is_used(candidate))
            .collect()
    }

    pub(super) fn with_arguments(&mut self, name: String, arguments: &[JavaTypeRef]) -> String {
        if arguments.is_empty() {
            return name;
        }
        let arguments: Vec<String> = arguments
            .iter()
            .map(|argument| self.map_type(argument).rust)
            .collect();
        format!("{name}<{}>", arguments.join(", "))
    }

    /// Returns the type of the values whose class is exactly that of `declared`.
    pub(super) fn exact_type(&mut self, declared: &JavaTypeRef) -> String {
        let class = declared.raw_name();
        let count = self.classes.generic_type(&class).arguments().len();
        let arguments: Vec<JavaTypeRef> =
            (0..count).map(|index| declared.argument(index)).collect();
        let name = self.define_type(&class, DefinitionRole::Exact);
        let rust = self.with_arguments(name, &arguments);

        let is_linked = self.linked.entry(class.clone());
        match (
            *is_linked.or_insert_with(|| self.classes.is_on_direct_cycle(&class)),
            count,
        ) {
            (false, _) => rust,
            (true, 0) => format!("hessian::Shared<{rust}>"),
            // `Shared` would need bounds on the type parameters of every struct around it.
            (true, _) => format!("Box<{rust}>"),
        }
    }

    /// Returns the type of a JDK collection's items or values, which may be null.
    pub(super) fn item_type(&mut self, declared: &JavaTypeRef) -> String {
        match self.nullable_type(declared) {
            item if item == format!("Option<{DYNAMIC_VALUE_TYPE}>") => {
                DYNAMIC_VALUE_TYPE.to_owned()
            }
            item => item,
        }
    }

    /// Maps a primitive or a JDK class that has a built-in Rust equivalent. Returns `None` for any
    /// other class.
    fn map_jdk_type(&mut self, declared: &JavaTypeRef, class: &str) -> Option<MappedType> {
        let matches_class =
            |(primitive, boxed, _): &&(&str, &str, &str)| [*primitive, *boxed].contains(&class);
        if let Some((.., rust)) = PRIMITIVES.iter().find(matches_class) {
            return Some(mapped_type(*rust, class));
        }

        Some(match class {
            "java.lang.String" | "java.lang.CharSequence" | "[C" => {
                mapped_type("String", "java.lang.String")
            }
            "java.lang.Void" => mapped_type("()", class),
            "[B" => mapped_type("hessian::Bytes", class),
            "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time" => {
                mapped_type(format!("hessian::Sql{}", simple_name(class)), class)
            }
            _ if SAME_NAME_CLASSES
                .split_whitespace()
                .any(|name| name == class) =>
            {
                mapped_type(format!("hessian::{}", simple_name(class)), class)
            }
            _ if is_jdk_collection(class) => {
                let item = self.item_type(&declared.argument(0));
                if class.ends_with("Set") {
                    mapped_type(format!("hessian::OrderedSet<{item}>"), "java.util.Set")
                } else {
                    mapped_type(format!("Vec<{item}>"), "java.util.List")
                }
            }
            _ if is_jdk_map(class) => {
                let key = self.map_type(&declared.argument(0)).rust;
                let value = self.item_type(&declared.argument(1));
                mapped_type(
                    format!("hessian::OrderedMap<{key}, {value}>"),
                    "java.util.Map",
                )
            }
            _ => return None,
        })
    }

    /// Maps a declared Java type to Rust, and schedules the definition of the types that this
    /// needs.
    fn map_type(&mut self, declared: &JavaTypeRef) -> MappedType {
        let class = declared.raw_name();
        if let Some(mapped) = self.map_jdk_type(declared, &class) {
            return mapped;
        }

        match declared {
            JavaTypeRef::Variable(name) => {
                return mapped_type(self.type_variable_name(name), OBJECT);
            }
            JavaTypeRef::Array(element) => {
                let item = self.item_type(element);
                // The class of a generic array is not known, so Java builds it from a list.
                if has_variable(element) {
                    return mapped_type(format!("Vec<{item}>"), "java.util.List");
                }
                let java = array_of(&self.map_type(element).java);
                return mapped_type(format!("hessian::JavaArray<{item}>"), &java);
            }
            JavaTypeRef::Class(..) => {}
        }

        match self.classes.shape(&class) {
            RustShape::Choice(variants) => {
                let parameters = self.choice_parameters(&class, &variants);
                let arguments: Vec<JavaTypeRef> = parameters
                    .iter()
                    .map(|parameter| declared.argument(parameter.0))
                    .collect();
                let name = self.define_type(&class, DefinitionRole::Choice);
                mapped_type(self.with_arguments(name, &arguments), &class)
            }
            RustShape::Dynamic(reason) => {
                if !UNRESTRICTED_CLASSES.contains(&&*class) {
                    self.warnings
                        .insert(format!("{class} is a dynamic Value, because {reason}"));
                }
                mapped_type(DYNAMIC_VALUE_TYPE, OBJECT)
            }
            _ => mapped_type(self.exact_type(declared), &class),
        }
    }

    pub(super) fn non_null_type(&mut self, declared: &JavaTypeRef) -> String {
        self.map_type(declared).rust
    }

    /// Returns the type of a result or a field, in which a reference may be null.
    pub(super) fn nullable_type(&mut self, declared: &JavaTypeRef) -> String {
        let rust = self.map_type(declared).rust;
        if is_primitive(declared) {
            rust
        } else {
            format!("Option<{rust}>")
        }
    }

    /// Returns the type of a parameter. A Java provider finds the method only by its exact types.
    pub(super) fn parameter_type(&mut self, declared: &JavaTypeRef, erased: &str) -> String {
        let rust = self.nullable_type(declared);
        if self.map_type(declared).java == erased {
            rust
        } else {
            format!(
                "{}<{rust}>",
                self.define_type(erased, DefinitionRole::Wrapper)
            )
        }
    }

    pub(super) fn stream_type(&mut self, item: &JavaTypeRef) -> String {
        format!("diwan::rpc::Streaming<{}>", self.nullable_type(item))
    }

    /// Returns the error type of a method that declares `exceptions`.
    pub(super) fn exception_type(&mut self, exceptions: &[String]) -> String {
        for exception in exceptions {
            let root = self.classes.lineage(JavaTypeRef::class(exception)).pop();
            self.warn_if_missing(
                &root
                    .map(|supertype| supertype.declared.raw_name())
                    .unwrap_or_default(),
                "fields",
            );
        }

        match exceptions {
            [only_exception]
                if self.classes.get(only_exception).is_some()
                    && !self.classes.has_subtypes(only_exception) =>
            {
                self.define_type(only_exception, DefinitionRole::Exception)
            }
            _ => "hessian::Throwable".to_owned(),
        }
    }

    /// Reports that the `members` of a class are left out, if it is in neither the jars nor the JDK.
    pub(super) fn warn_if_missing(&mut self, class: &str, members: &str) {
        if self.classes.get(class).is_none() && !super::classes::is_jdk_class(class) {
            let warning =
                format!("the {members} of {class} are left out, because it is not in the jars");
            self.warnings.insert(warning);
        }
    }
}

pub(super) fn is_primitive(declared: &JavaTypeRef) -> bool {
    PRIMITIVES
        .iter()
        .any(|(primitive, ..)| *primitive == declared.raw_name())
}

fn has_variable(declared: &JavaTypeRef) -> bool {
    match declared {
        JavaTypeRef::Array(element) => has_variable(element),
        _ => matches!(declared, JavaTypeRef::Variable(_)),
    }
}

pub(super) fn simple_name(class: &str) -> String {
    let mut element = class;
    let mut suffix = String::new();
    while let Some(inner) = element_of(element) {
        element = inner;
        suffix += "Array";
    }
    pascal_case(element.rsplit(['.', '$']).next().unwrap_or_default()) + &suffix
}

//! The Rust type for each Java type.

use std::collections::{BTreeMap, BTreeSet};

use diwan_hessian::{array_of, element_of};

use super::classes::{Classes, Shape, is_jdk_collection, is_jdk_map};
use super::names::{Scope, pascal_case};
use crate::types::signature::{OBJECT, Type};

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
const SAME_NAME: &str = "java.math.BigDecimal java.math.BigInteger java.util.Date java.util.Locale java.time.Duration \
    java.time.Instant java.time.LocalDate java.time.LocalDateTime java.time.LocalTime java.time.MonthDay \
    java.time.OffsetDateTime java.time.OffsetTime java.time.Period java.time.Year java.time.YearMonth java.time.ZoneId \
    java.time.ZoneOffset java.time.ZonedDateTime";
/// Declared types that admit values of any class, so that a dynamic value needs no warning.
const ANY_CLASS: [&str; 3] = [OBJECT, "java.io.Serializable", "java.lang.Comparable"];
/// Names that the generated code uses for other purposes.
const RESERVED: &str =
    "Box Clone Debug Default Err Hessian None Ok Option Result S Self Send Some String Sync T Vec";
pub(super) const VALUE: &str = "hessian::Value<'static>";

/// A Rust type without `Option`.
struct Mapped {
    rust: String,
    /// The Java type that the Rust type puts into a signature.
    java: String,
}

fn mapped(rust: impl Into<String>, java: &str) -> Mapped {
    Mapped {
        rust: rust.into(),
        java: java.to_owned(),
    }
}

/// The purpose of a generated type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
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
    pub(super) role: Role,
    pub(super) name: String,
}

pub(super) struct RustTypes<'a> {
    pub(super) classes: Classes<'a>,
    scope: Scope,
    /// The types to define, in the order of their first use.
    pub(super) definitions: Vec<Definition>,
    /// The Rust name of each type variable.
    variables: BTreeMap<String, String>,
    linked: BTreeMap<String, bool>,
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> RustTypes<'a> {
    pub(super) fn new(classes: Classes<'a>) -> Self {
        Self {
            classes,
            scope: Scope::new(RESERVED),
            definitions: Vec::new(),
            variables: BTreeMap::from([("T".to_owned(), "T".to_owned())]),
            linked: BTreeMap::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Returns the name of a service's trait, and reserves the names that its macro generates.
    pub(super) fn claim_service(&mut self, interface: &str) -> String {
        let name = self.scope.claim(simple_name(interface));
        for suffix in ["Server", "Client", "Methods"] {
            self.scope.claim(format!("{name}{suffix}"));
        }
        name
    }

    pub(super) fn define(&mut self, class: &str, role: Role) -> String {
        let is_same = |known: &&Definition| known.class == class && known.role == role;
        if let Some(known) = self.definitions.iter().find(is_same) {
            return known.name.clone();
        }

        let name = simple_name(class);
        let prefix = match role {
            Role::Wrapper => "As",
            Role::Choice => "Any",
            _ if RESERVED.split(' ').any(|reserved| reserved == name) => "Java",
            _ => "",
        };
        let name = self.scope.claim(format!("{prefix}{name}"));
        self.definitions.push(Definition {
            class: class.to_owned(),
            role,
            name: name.clone(),
        });
        name
    }

    /// Returns the name of a type variable, which hides no generated type.
    pub(super) fn variable(&mut self, java: &str) -> String {
        let claim = || self.scope.claim(pascal_case(java));
        self.variables
            .entry(java.to_owned())
            .or_insert_with(claim)
            .clone()
    }

    /// Returns the type parameters of a class that its choice has, with their positions.
    pub(super) fn choice_parameters(&self, class: &str, variants: &[String]) -> Vec<(usize, Type)> {
        let variants: Vec<Type> = variants
            .iter()
            .map(|it| self.classes.as_subtype(it, class))
            .collect();
        let is_used =
            |parameter: &Type| variants.iter().any(|it| it.arguments().contains(parameter));

        let parameters = self.classes.generic_type(class).arguments().to_vec();
        parameters
            .into_iter()
            .enumerate()
            .filter(|(_, it)| is_used(it))
            .collect()
    }

    pub(super) fn with_arguments(&mut self, name: String, arguments: &[Type]) -> String {
        if arguments.is_empty() {
            return name;
        }
        let arguments: Vec<String> = arguments.iter().map(|it| self.map(it).rust).collect();
        format!("{name}<{}>", arguments.join(", "))
    }

    /// Returns the type of the values whose class is exactly that of `declared`.
    pub(super) fn exact(&mut self, declared: &Type) -> String {
        let class = declared.raw();
        let count = self.classes.generic_type(&class).arguments().len();
        let arguments: Vec<Type> = (0..count).map(|index| declared.argument(index)).collect();
        let name = self.define(&class, Role::Exact);
        let rust = self.with_arguments(name, &arguments);

        let is_linked = self.linked.entry(class.clone());
        match (
            *is_linked.or_insert_with(|| self.classes.is_linked(&class)),
            count,
        ) {
            (false, _) => rust,
            (true, 0) => format!("hessian::Shared<{rust}>"),
            // `Shared` would need bounds on the type parameters of every struct around it.
            (true, _) => format!("Box<{rust}>"),
        }
    }

    /// Returns the type of a JDK collection's items or values, which may be null.
    pub(super) fn item(&mut self, declared: &Type) -> String {
        match self.nullable(declared) {
            item if item == format!("Option<{VALUE}>") => VALUE.to_owned(),
            item => item,
        }
    }

    fn map_jdk(&mut self, declared: &Type, class: &str) -> Option<Mapped> {
        let is_this =
            |(primitive, boxed, _): &&(&str, &str, &str)| [*primitive, *boxed].contains(&class);
        if let Some((.., rust)) = PRIMITIVES.iter().find(is_this) {
            return Some(mapped(*rust, class));
        }

        Some(match class {
            "java.lang.String" | "java.lang.CharSequence" | "[C" => {
                mapped("String", "java.lang.String")
            }
            "java.lang.Void" => mapped("()", class),
            "[B" => mapped("hessian::Bytes", class),
            "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time" => {
                mapped(format!("hessian::Sql{}", simple_name(class)), class)
            }
            _ if SAME_NAME.split_whitespace().any(|known| known == class) => {
                mapped(format!("hessian::{}", simple_name(class)), class)
            }
            _ if is_jdk_collection(class) => {
                let item = self.item(&declared.argument(0));
                if class.ends_with("Set") {
                    mapped(format!("hessian::OrderedSet<{item}>"), "java.util.Set")
                } else {
                    mapped(format!("Vec<{item}>"), "java.util.List")
                }
            }
            _ if is_jdk_map(class) => {
                let key = self.map(&declared.argument(0)).rust;
                let value = self.item(&declared.argument(1));
                mapped(
                    format!("hessian::OrderedMap<{key}, {value}>"),
                    "java.util.Map",
                )
            }
            _ => return None,
        })
    }

    fn map(&mut self, declared: &Type) -> Mapped {
        let class = declared.raw();
        if let Some(mapped) = self.map_jdk(declared, &class) {
            return mapped;
        }

        match declared {
            Type::Variable(name) => return mapped(self.variable(name), OBJECT),
            Type::Array(element) => {
                let item = self.item(element);
                // The class of a generic array is not known, so Java builds it from a list.
                if has_variable(element) {
                    return mapped(format!("Vec<{item}>"), "java.util.List");
                }
                let java = array_of(&self.map(element).java);
                return mapped(format!("hessian::JavaArray<{item}>"), &java);
            }
            Type::Class(..) => {}
        }

        match self.classes.shape(&class) {
            Shape::Choice(variants) => {
                let parameters = self.choice_parameters(&class, &variants);
                let arguments: Vec<Type> = parameters
                    .iter()
                    .map(|it| declared.argument(it.0))
                    .collect();
                let name = self.define(&class, Role::Choice);
                mapped(self.with_arguments(name, &arguments), &class)
            }
            Shape::Dynamic(reason) => {
                if !ANY_CLASS.contains(&&*class) {
                    self.warnings
                        .insert(format!("{class} is a dynamic Value, because {reason}"));
                }
                mapped(VALUE, OBJECT)
            }
            _ => mapped(self.exact(declared), &class),
        }
    }

    pub(super) fn non_null(&mut self, declared: &Type) -> String {
        self.map(declared).rust
    }

    /// Returns the type of a result or a field, in which a reference may be null.
    pub(super) fn nullable(&mut self, declared: &Type) -> String {
        let rust = self.map(declared).rust;
        if is_primitive(declared) {
            rust
        } else {
            format!("Option<{rust}>")
        }
    }

    /// Returns the type of a parameter. A Java provider finds the method only by its exact types.
    pub(super) fn parameter(&mut self, declared: &Type, erased: &str) -> String {
        let rust = self.nullable(declared);
        if self.map(declared).java == erased {
            rust
        } else {
            format!("{}<{rust}>", self.define(erased, Role::Wrapper))
        }
    }

    pub(super) fn stream(&mut self, item: &Type) -> String {
        format!("diwan::rpc::Streaming<{}>", self.nullable(item))
    }

    /// Returns the error type of a method that declares `exceptions`.
    pub(super) fn exception(&mut self, exceptions: &[String]) -> String {
        for exception in exceptions {
            let root = self.classes.lineage(Type::class(exception)).pop();
            self.warn_if_missing(
                &root.map(|it| it.declared.raw()).unwrap_or_default(),
                "fields",
            );
        }

        match exceptions {
            [only] if self.classes.get(only).is_some() && !self.classes.has_subtypes(only) => {
                self.define(only, Role::Exception)
            }
            _ => "hessian::Throwable".to_owned(),
        }
    }

    /// Reports that the `members` of a class are left out, if it is in neither the jars nor the JDK.
    pub(super) fn warn_if_missing(&mut self, class: &str, members: &str) {
        if self.classes.get(class).is_none() && !super::classes::is_of_jdk(class) {
            let warning =
                format!("the {members} of {class} are left out, because it is not in the jars");
            self.warnings.insert(warning);
        }
    }
}

pub(super) fn is_primitive(declared: &Type) -> bool {
    PRIMITIVES
        .iter()
        .any(|(primitive, ..)| *primitive == declared.raw())
}

fn has_variable(declared: &Type) -> bool {
    match declared {
        Type::Array(element) => has_variable(element),
        _ => matches!(declared, Type::Variable(_)),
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

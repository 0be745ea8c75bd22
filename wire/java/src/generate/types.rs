//! The Rust type for each Java type, and the definitions of the application's classes.

use std::collections::{BTreeMap, BTreeSet};

use diwan_hessian::element_of;

use super::names::{Scope, derived_constant, derived_member, pascal_case, snake_case};
use crate::types::class::Declaration;
use crate::types::{of_type, raw};

const OBJECT: &str = "java.lang.Object";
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
/// Names that the generated code uses for other purposes.
const RESERVED: &str = "Box Clone Debug Default Err HashMap HashSet Hessian None Ok Option Result S Self Send Some String Sync T Vec";
/// Maximum depth of inheritance and of array dimensions that is followed.
const DEPTH_MAX: usize = 64;

/// The definition of a type that only changes the Java type in a method's signature.
const WRAPPER: &str = r#"
/// A parameter that Java declares as `CLASS`.
#[derive(Clone, Debug, PartialEq)]
pub struct NAME<T>(pub T);

impl<T> hessian::JavaType for NAME<T> {
    fn java_type() -> std::borrow::Cow<'static, str> {
        "CLASS".into()
    }
}

impl<T: hessian::Encode> hessian::Encode for NAME<T> {
    fn encode(&self, encoder: &mut hessian::Encoder<'_>) {
        self.0.encode(encoder);
    }
}

impl<'de, T: hessian::Decode<'de>> hessian::Decode<'de> for NAME<T> {
    fn decode(decoder: &mut hessian::Decoder<'de>) -> hessian::Result<Self> {
        T::decode(decoder).map(Self)
    }
}
"#;

/// A Rust type without `Option`.
struct Mapped {
    rust: String,
    /// The Java type that the Rust type puts into a signature.
    java: String,
    is_hashable: bool,
}

fn mapped(rust: impl Into<String>, java: &str, is_hashable: bool) -> Mapped {
    Mapped {
        rust: rust.into(),
        java: java.to_owned(),
        is_hashable,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Value,
    Exception,
    Wrapper,
}

pub(super) struct RustTypes<'a> {
    classes: &'a BTreeMap<String, Declaration>,
    /// The classes that have subclasses.
    extended: BTreeSet<&'a str>,
    scope: Scope,
    /// The Java class, role and Rust name of each type to define, in the order of their first use.
    defined: Vec<(String, Role, String)>,
}

impl<'a> RustTypes<'a> {
    pub(super) fn new(classes: &'a BTreeMap<String, Declaration>) -> Self {
        Self {
            classes,
            extended: classes
                .values()
                .filter_map(|class| class.extends.as_deref())
                .collect(),
            scope: Scope::new(RESERVED),
            defined: Vec::new(),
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

    fn define(&mut self, class: &str, role: Role) -> String {
        if let Some((.., name)) = self
            .defined
            .iter()
            .find(|(known, as_role, _)| known == class && *as_role == role)
        {
            return name.clone();
        }
        let name = simple_name(class);
        let is_reserved = RESERVED.split(' ').any(|reserved| reserved == name);
        let prefix = match role {
            Role::Wrapper => "As",
            _ if is_reserved => "Java",
            _ => "",
        };
        let name = self.scope.claim(format!("{prefix}{name}"));
        self.defined.push((class.to_owned(), role, name.clone()));
        name
    }

    /// Returns a class followed by its superclasses, as far as the jars have them.
    fn lineage(&self, class: &str) -> impl Iterator<Item = &'a Declaration> + use<'a> {
        let classes = self.classes;
        std::iter::successors(classes.get(class), move |class| {
            classes.get(class.extends.as_deref()?)
        })
        .take(DEPTH_MAX)
    }

    /// Returns whether a class becomes a struct wherever it is used. A value of any other class may
    /// have fields that its declaration does not show.
    fn is_struct(&self, class: &str) -> bool {
        let has_known_root = |root: &Declaration| {
            matches!(root.extends.as_deref(), Some(OBJECT | "java.lang.Record"))
        };
        self.classes
            .get(class)
            .is_some_and(|class| !class.is_abstract)
            && !self.extended.contains(class)
            && self.lineage(class).last().is_some_and(has_known_root)
    }

    fn map(&mut self, of: &str, depth: usize) -> Mapped {
        let class = raw(of);
        if let Some((.., rust)) = PRIMITIVES
            .iter()
            .find(|(primitive, boxed, _)| [*primitive, *boxed].contains(&class))
        {
            return mapped(*rust, class, !rust.starts_with('f'));
        }
        let mut argument = |index| self.map(of_type(of, index).unwrap_or(OBJECT), depth + 1);
        let is_jdk = |suffixes: &[&str]| {
            class.starts_with("java.") && suffixes.iter().any(|suffix| class.ends_with(suffix))
        };
        match class {
            "java.lang.String" | "java.lang.CharSequence" | "[C" => {
                return mapped("String", "java.lang.String", true);
            }
            "[B" => return mapped("hessian::Bytes", class, false),
            "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time" => {
                return mapped("hessian::Date", "java.util.Date", true);
            }
            _ if SAME_NAME.split_whitespace().any(|known| known == class) => {
                return mapped(
                    format!("hessian::{}", class.rsplit('.').next().unwrap_or_default()),
                    class,
                    false,
                );
            }
            _ if is_jdk(&["List", "Collection", "Iterable", "Queue", "Deque", "Set"])
                && class != "java.util.BitSet" =>
            {
                let item = argument(0);
                return if class.ends_with(".Set") && item.is_hashable {
                    mapped(format!("HashSet<{}>", item.rust), class, false)
                } else {
                    mapped(format!("Vec<{}>", item.rust), "java.util.List", false)
                };
            }
            _ if is_jdk(&["Map"]) => {
                let (key, value) = (argument(0), argument(1));
                let map = if key.is_hashable {
                    "HashMap"
                } else {
                    "hessian::JavaMap"
                };
                return mapped(
                    format!("{map}<{}, {}>", key.rust, value.rust),
                    "java.util.Map",
                    false,
                );
            }
            _ => {}
        }
        if let Some(element) = element_of(class).filter(|_| depth < DEPTH_MAX) {
            let item = self.map(element, depth + 1);
            // An array of a boxed type is another type than an array of the primitive.
            let is_boxed = PRIMITIVES.iter().any(|(_, boxed, _)| *boxed == element);
            let rust = if is_boxed {
                format!("Option<{}>", item.rust)
            } else {
                item.rust
            };
            return mapped(
                format!("hessian::JavaArray<{rust}>"),
                &diwan_hessian::array_of(&item.java),
                false,
            );
        }
        let is_enum = self
            .classes
            .get(class)
            .is_some_and(|class| !class.constants.is_empty());
        if is_enum || self.is_struct(class) {
            return mapped(self.define(class, Role::Value), class, is_enum);
        }
        mapped("hessian::Value<'static>", OBJECT, false)
    }

    /// Returns the type of a result or a field, in which a reference may be null.
    pub(super) fn nullable(&mut self, of: &str) -> String {
        let rust = self.map(of, 0).rust;
        let is_primitive = PRIMITIVES.iter().any(|(primitive, ..)| *primitive == of);
        if is_primitive {
            rust
        } else {
            format!("Option<{rust}>")
        }
    }

    /// Returns the type of a parameter. A Java provider finds the method only by its exact types.
    pub(super) fn parameter(&mut self, of: &str, erased: &str) -> String {
        let rust = self.nullable(of);
        if self.map(of, 0).java == erased {
            rust
        } else {
            format!("{}<{rust}>", self.define(erased, Role::Wrapper))
        }
    }

    pub(super) fn stream(&mut self, item: &str) -> String {
        format!("diwan::rpc::Streaming<{}>", self.nullable(item))
    }

    /// Returns the error type of a method that declares `exceptions`.
    pub(super) fn exception(&mut self, exceptions: &[String]) -> String {
        match exceptions {
            [only] if self.classes.contains_key(only) && !self.extended.contains(only.as_str()) => {
                self.define(only, Role::Exception)
            }
            _ => "hessian::Throwable".to_owned(),
        }
    }

    /// Returns whether a value of the class `from` contains one of `to` without a collection between.
    fn contains(&self, from: &str, to: &str) -> bool {
        let (mut open, mut seen) = (vec![from], BTreeSet::new());
        while let Some(class) = open.pop() {
            if self.is_struct(class) && seen.insert(class) {
                open.extend(
                    self.lineage(class)
                        .flat_map(|class| &class.fields)
                        .map(|(_, of)| raw(of)),
                );
            }
        }
        seen.contains(to)
    }

    /// Writes the fields of a class, including those that it inherits.
    fn write_fields(&mut self, class: &str, mut scope: Scope) -> String {
        let (mut text, mut seen) = (String::new(), BTreeSet::new());
        let fields = self.lineage(class).flat_map(|class| &class.fields);
        // Hessian cannot tell a field from the inherited one that it hides.
        for (java, of) in fields.filter(|(name, _)| seen.insert(name)) {
            if !java.is_ascii() {
                text += &format!("    // Left out: the name {java:?} is not ASCII.\n");
                continue;
            }
            let name = scope.claim(snake_case(java));
            if derived_member(&name) != *java {
                text += &format!("    #[hessian(rename = {java:?})]\n");
            }
            let rust = if self.contains(raw(of), class) {
                format!("Option<Box<{}>>", self.map(of, 0).rust)
            } else {
                self.nullable(of)
            };
            text += &format!("    pub {name}: {rust},\n");
        }
        text
    }

    fn write(&mut self, class: &str, role: Role, name: &str) -> String {
        let constants = self
            .classes
            .get(class)
            .map_or(&[][..], |class| &class.constants);
        let head = |traits: &str, more: &str| {
            format!("\n#[derive({traits}, diwan::Hessian)]\n#[hessian(class = {class:?}{more})]\n")
        };
        let plain = "Clone, Debug, Default, PartialEq";
        match role {
            Role::Wrapper => WRAPPER
                .replace("NAME", name)
                .replace("CLASS", &class.escape_debug().to_string()),
            Role::Exception => format!(
                "{}pub struct {name} {{\n    #[hessian(message)]\n    pub detail_message: Option<String>,\n{}}}\n\n\
                 impl std::fmt::Display for {name} {{\n    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{\n        \
                 f.write_str(self.detail_message.as_deref().unwrap_or({name:?}))\n    }}\n}}\n",
                head(plain, ", throwable"),
                self.write_fields(class, Scope::new("detail_message")),
            ),
            Role::Value if constants.is_empty() => format!(
                "{}pub struct {name} {{\n{}}}\n",
                head(plain, ""),
                self.write_fields(class, Scope::new(""))
            ),
            Role::Value => {
                let mut scope = Scope::new("Self");
                let variants = constants.iter().map(|java| {
                    let name = scope.claim(pascal_case(java));
                    let renamed = (derived_constant(&name) != *java)
                        .then(|| format!("    #[hessian(rename = {java:?})]\n"));
                    format!("{}    {name},\n", renamed.unwrap_or_default())
                });
                format!(
                    "{}pub enum {name} {{\n{}}}\n",
                    head("Clone, Copy, Debug, PartialEq, Eq, Hash", ""),
                    variants.collect::<String>()
                )
            }
        }
    }

    /// Returns the definitions of all types that were used and that those use.
    pub(super) fn finish(mut self) -> String {
        let (mut text, mut next) = (String::new(), 0);
        while let Some((class, role, name)) = self.defined.get(next).cloned() {
            text += &self.write(&class, role, &name);
            next += 1;
        }
        text
    }
}

fn simple_name(class: &str) -> String {
    let (mut element, mut suffix) = (class, String::new());
    while let Some(inner) = element_of(element) {
        (element, suffix) = (inner, suffix + "Array");
    }
    pascal_case(element.rsplit(['.', '$']).next().unwrap_or_default()) + &suffix
}

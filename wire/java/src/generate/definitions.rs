//! Writes the definitions of the application's classes.

use super::classes::{Shape, is_jdk_map};
use super::mapping::{Definition, Role, RustTypes, VALUE, is_primitive, simple_name};
use super::names::{Scope, derived_constant, derived_member, pascal_case, snake_case};
use crate::types::initialisers::Initial;
use crate::types::signature::Type;

/// A type that gives a value another Java class. The upper-case words are placeholders.
const NEWTYPE: &str = r#"
/// ABOUT
#[derive(Clone, Debug, PartialEq)]
pub struct NAME(pub INNER);

implPLAIN hessian::JavaType for NAME {
    fn java_type() -> std::borrow::Cow<'static, str> {
        CLASS.into()
    }
}

impl<ENCODING> hessian::Encode for NAME {
    fn encode(&self, encoder: &mut hessian::Encoder<'_>) {
        BODY
    }
}

impl<'de, DECODING> hessian::Decode<'de> for NAME {
    fn decode(decoder: &mut hessian::Decoder<'de>) -> hessian::Result<Self> {
        hessian::Decode::decode(decoder).map(Self)
    }
}
"#;

/// A field of a generated struct.
struct Field {
    name: String,
    rust: String,
    /// The content of its `hessian` attribute.
    attribute: Option<String>,
    /// The expression for the value that Java's constructor sets, if that is not zero or null.
    initial: Option<String>,
}

fn format_generics(parameters: &[String]) -> String {
    if parameters.is_empty() {
        String::new()
    } else {
        format!("<{}>", parameters.join(", "))
    }
}

fn has_word(rust: &str, word: &str) -> bool {
    rust.split(['<', '>', ',', ' ']).any(|part| part == word)
}

fn format_attributes(class: &str, traits: &str, options: &str) -> String {
    format!("\n#[derive({traits}, diwan::Hessian)]\n#[hessian(class = {class:?}{options})]\n")
}

/// Fills in [`NEWTYPE`]. A value is never searched for further placeholders.
fn format_newtype(name: &str, parameters: &[String], values: [(&str, String); 4]) -> String {
    let bounded = |bound: &str| {
        let bounded: Vec<String> = parameters
            .iter()
            .map(|it| format!("{it}: {bound}"))
            .collect();
        bounded.join(", ")
    };
    let own = [
        ("NAME", format!("{name}{}", format_generics(parameters))),
        ("PLAIN", format_generics(parameters)),
        ("ENCODING", bounded("hessian::Encode")),
        (
            "DECODING",
            bounded("hessian::Encode + hessian::Decode<'de>"),
        ),
    ];

    let mut text = String::new();
    let mut rest = NEWTYPE;
    while let Some(first) = rest.chars().next() {
        let found = own
            .iter()
            .chain(&values)
            .find(|(placeholder, _)| rest.starts_with(placeholder));
        match found {
            Some((_, value)) => text += value,
            None => text.push(first),
        }
        rest = &rest[found.map_or(1, |(placeholder, _)| placeholder.len())..];
    }
    text.replace("impl<>", "impl").replace("'de, >", "'de>")
}

/// Returns the variant of each constant of an enum.
fn variants_of(constants: &[String]) -> Vec<String> {
    let mut scope = Scope::new("Self");
    constants
        .iter()
        .map(|java| scope.claim(pascal_case(java)))
        .collect()
}

impl RustTypes<'_> {
    /// Returns the definitions of all types that were used and that those use.
    pub(super) fn write_definitions(&mut self) -> String {
        let mut text = String::new();
        let mut next = 0;
        while let Some(definition) = self.definitions.get(next).cloned() {
            text += &self.write(&definition);
            next += 1;
        }
        text
    }

    fn write(&mut self, Definition { class, role, name }: &Definition) -> String {
        match (
            role,
            self.classes.exact_shape(class),
            self.classes.shape(class),
        ) {
            (Role::Wrapper, ..) => {
                let about = format!(
                    "A parameter that Java declares as `{}`.",
                    class.escape_debug()
                );
                let values = [
                    ("ABOUT", about),
                    ("INNER", "T".to_owned()),
                    ("CLASS", format!("{class:?}")),
                    ("BODY", "self.0.encode(encoder);".to_owned()),
                ];
                format_newtype(name, &["T".to_owned()], values)
            }
            (Role::Exception, ..) => self.write_exception(class, name),
            (Role::Choice, _, Shape::Choice(variants)) => self.write_choice(class, name, &variants),
            (_, Shape::Constants, _) => self.write_constants(class, name),
            (_, Shape::Collection(parent), _) => self.write_collection(class, name, &parent),
            _ => {
                let fields = self.fields(class, Scope::new("unused_types"));
                self.write_struct(class, name, fields, "")
            }
        }
    }

    fn parameters(&mut self, class: &str) -> Vec<String> {
        let parameters = self
            .classes
            .get(class)
            .into_iter()
            .flat_map(|it| &it.type_parameters);
        parameters
            .map(|parameter| self.variable(parameter))
            .collect()
    }

    fn write_constants(&self, class: &str, name: &str) -> String {
        let constants = self.classes.get(class).map_or(&[][..], |it| &it.constants);
        let mut text = format_attributes(class, "Clone, Copy, Debug, PartialEq, Eq, Hash", "");

        text += &format!("pub enum {name} {{\n");
        for (java, variant) in constants.iter().zip(variants_of(constants)) {
            if derived_constant(&variant) != *java {
                text += &format!("    #[hessian(rename = {java:?})]\n");
            }
            text += &format!("    {variant},\n");
        }
        text + "}\n"
    }

    fn write_choice(&mut self, class: &str, name: &str, variants: &[String]) -> String {
        let parameters = self.choice_parameters(class, variants);
        let parameters: Vec<Type> = parameters
            .into_iter()
            .map(|(_, parameter)| parameter)
            .collect();
        let mut text = format_attributes(class, "Clone, Debug, PartialEq", "");
        text += "#[allow(clippy::large_enum_variant)]\n";
        text += &format!(
            "pub enum {} {{\n",
            self.with_arguments(name.to_owned(), &parameters)
        );

        let mut scope = Scope::new("Self Other");
        for variant in variants {
            let rust = self.exact(&self.classes.as_subtype(variant, class));
            text += &format!("    {}({rust}),\n", scope.claim(simple_name(variant)));
        }
        text + &format!(
            "    /// A class that was not in the jars.\n    #[hessian(other)]\n    Other({VALUE}),\n}}\n"
        )
    }

    fn write_collection(&mut self, class: &str, name: &str, parent: &Type) -> String {
        let parameters = self.parameters(class);
        let (inner, body) = if is_jdk_map(&parent.raw()) {
            (
                self.non_null(parent),
                format!("self.0.encode_as(Some({class:?}), encoder);"),
            )
        } else {
            let body = format!(
                "encoder.list_begin(Some({class:?}), self.0.len());\n        \
                 self.0.iter().for_each(|item| encoder.value(item));\n        encoder.list_end();"
            );
            (format!("Vec<{}>", self.item(&parent.argument(0))), body)
        };

        let values = [
            (
                "ABOUT",
                format!("A `{}`. Java sends only its items.", class.escape_debug()),
            ),
            ("INNER", inner),
            ("CLASS", format!("{class:?}")),
            ("BODY", body),
        ];
        format_newtype(name, &parameters, values)
    }

    fn write_exception(&mut self, class: &str, name: &str) -> String {
        let message = Field {
            name: "detail_message".to_owned(),
            rust: "Option<String>".to_owned(),
            attribute: Some("message".to_owned()),
            initial: None,
        };
        let mut fields = vec![message];
        fields.extend(self.fields(class, Scope::new("detail_message")));

        self.write_struct(class, name, fields, ", throwable")
            + &format!(
                "\nimpl std::fmt::Display for {name} {{\n    \
                 fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{\n        \
                 f.write_str(self.detail_message.as_deref().unwrap_or({name:?}))\n    }}\n}}\n"
            )
    }

    fn write_struct(
        &mut self,
        class: &str,
        name: &str,
        mut fields: Vec<Field>,
        options: &str,
    ) -> String {
        let parameters = self.parameters(class);
        let generics = format_generics(&parameters);

        // Rust rejects a type parameter that no field uses, or only a field of the same type.
        let is_used = |parameter: &&String| {
            fields
                .iter()
                .any(|it| has_word(&it.rust, parameter) && !has_word(&it.rust, name))
        };
        let unused: String = parameters
            .iter()
            .filter(|it| !is_used(it))
            .map(|it| format!("{it},"))
            .collect();
        fields.extend((!unused.is_empty()).then(|| Field {
            name: "unused_types".to_owned(),
            rust: format!("std::marker::PhantomData<({unused})>"),
            attribute: Some("skip".to_owned()),
            initial: None,
        }));

        // The derive would require `Default` of the type parameters.
        let has_initial = fields.iter().any(|field| field.initial.is_some());
        let derives_default = !has_initial && parameters.is_empty();
        let traits = if derives_default {
            "Clone, Debug, Default, PartialEq"
        } else {
            "Clone, Debug, PartialEq"
        };
        let options = format!("{options}{}", if has_initial { ", default" } else { "" });

        let mut text = format_attributes(class, traits, &options)
            + &format!("pub struct {name}{generics} {{\n");
        for field in &fields {
            if let Some(attribute) = &field.attribute {
                text += &format!("    #[hessian({attribute})]\n");
            }
            text += &format!("    pub {}: {},\n", field.name, field.rust);
        }
        text += "}\n";
        if derives_default {
            return text;
        }

        text += &format!(
            "\nimpl{generics} Default for {name}{generics} {{\n    fn default() -> Self {{\n        Self {{\n"
        );
        for field in &fields {
            let initial = field.initial.as_deref().unwrap_or("Default::default()");
            text += &format!("            {}: {initial},\n", field.name);
        }
        text + "        }\n    }\n}\n"
    }

    /// Returns the fields of a class, including those that it inherits.
    fn fields(&mut self, class: &str, mut scope: Scope) -> Vec<Field> {
        let mut fields = Vec::new();
        for (java, declared) in self.classes.fields(class) {
            if !java.is_ascii() {
                self.warnings.insert(format!(
                    "{class}.{java} is left out, because its name is not ASCII"
                ));
                continue;
            }

            let name = scope.claim(snake_case(java));
            fields.push(Field {
                attribute: (derived_member(&name) != java).then(|| format!("rename = {java:?}")),
                name,
                rust: self.nullable(&declared),
                initial: self.initial_value(class, java, &declared),
            });
        }
        fields
    }

    fn initial_value(&mut self, class: &str, field: &str, declared: &Type) -> Option<String> {
        let lineage = self.classes.lineage(Type::class(class));
        let initial = lineage
            .iter()
            .find_map(|it| it.declaration?.initial_values.get(field))?;
        if *initial == Initial::Null {
            return None;
        }

        let Some(value) = self.expression(initial, declared) else {
            let warning = format!(
                "{class}.{field} is zero or None by default, because Java computes its initial value"
            );
            self.warnings.insert(warning);
            return None;
        };
        if is_primitive(declared) {
            Some(value).filter(|value| !["0", "0.0", "false"].contains(&&**value))
        } else {
            Some(format!("Some({value})"))
        }
    }

    fn expression(&mut self, initial: &Initial, declared: &Type) -> Option<String> {
        let rust = self.non_null(declared);
        let is_collection = ["Vec<", "hessian::Ordered"]
            .iter()
            .any(|kind| rust.starts_with(kind));

        Some(match (initial, &*rust) {
            (Initial::Integer(number), "bool") => (*number != 0).to_string(),
            (Initial::Integer(number), "char") => format!("{:?}", char::from_u32(*number as u32)?),
            (Initial::Integer(number), "i8" | "i16" | "i32" | "i64") => number.to_string(),
            (Initial::Real(number), "f32") if number.is_finite() => format!("{:?}", *number as f32),
            (Initial::Real(number), "f64") if number.is_finite() => format!("{number:?}"),
            (Initial::Text(text), "String") => format!("{text:?}.to_owned()"),
            (Initial::EmptyCollection, _) if is_collection => "Default::default()".to_owned(),
            (Initial::Static(class, name), _) if *class == declared.raw() => {
                match (&**class, &**name) {
                    ("java.lang.Boolean", "TRUE" | "FALSE") => name.to_lowercase(),
                    ("java.math.BigDecimal" | "java.math.BigInteger", "ZERO") => {
                        "Default::default()".to_owned()
                    }
                    _ => {
                        let constants = &self.classes.get(class)?.constants;
                        let index = constants.iter().position(|constant| constant == name)?;
                        format!("{rust}::{}", variants_of(constants)[index])
                    }
                }
            }
            _ => return None,
        })
    }
}

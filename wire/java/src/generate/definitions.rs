//! Writes the definitions of the application's classes.

use super::classes::{RustShape, is_jdk_map};
use super::mapping::{
    DYNAMIC_VALUE_TYPE, Definition, DefinitionRole, RustTypes, is_primitive, simple_name,
};
use super::names::{
    IdentifierScope, derived_constant_name, derived_member_name, pascal_case, snake_case,
};
use crate::types::initialisers::InitialValue;
use crate::types::signature::JavaTypeRef;

/// A type that gives a value another Java class. The upper-case words are placeholders.
const NEWTYPE_TEMPLATE: &str = r#"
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
struct StructField {
    name: String,
    rust_type: String,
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

fn has_word(rust_type: &str, word: &str) -> bool {
    rust_type
        .split(['<', '>', ',', ' '])
        .any(|part| part == word)
}

fn format_attributes(class: &str, traits: &str, options: &str) -> String {
    format!("\n#[derive({traits}, diwan::Hessian)]\n#[hessian(class = {class:?}{options})]\n")
}

/// Fills in [`NEWTYPE_TEMPLATE`]. A value is never searched for further placeholders.
fn format_newtype(name: &str, parameters: &[String], values: [(&str, String); 4]) -> String {
    let bounded = |bound: &str| {
        let bounded: Vec<String> = parameters
            .iter()
            .map(|parameter| format!("{parameter}: {bound}"))
            .collect();
        bounded.join(", ")
    };
    let generic_values = [
        ("NAME", format!("{name}{}", format_generics(parameters))),
        ("PLAIN", format_generics(parameters)),
        ("ENCODING", bounded("hessian::Encode")),
        (
            "DECODING",
            bounded("hessian::Encode + hessian::Decode<'de>"),
        ),
    ];

    let mut text = String::new();
    let mut rest = NEWTYPE_TEMPLATE;
    while let Some(first) = rest.chars().next() {
        let matched_placeholder = generic_values
            .iter()
            .chain(&values)
            .find(|(placeholder, _)| rest.starts_with(placeholder));
        match matched_placeholder {
            Some((_, value)) => text += value,
            None => text.push(first),
        }
        rest = &rest[matched_placeholder.map_or(1, |(placeholder, _)| placeholder.len())..];
    }
    text.replace("impl<>", "impl").replace("'de, >", "'de>")
}

/// Returns the variant of each constant of an enum.
fn variant_names(constants: &[String]) -> Vec<String> {
    let mut scope = IdentifierScope::new("Self");
    constants
        .iter()
        .map(|java_name| scope.claim_unique_name(pascal_case(java_name)))
        .collect()
}

impl RustTypes<'_> {
    /// Returns the definitions of all types that were used and that those use.
    pub(super) fn write_definitions(&mut self) -> String {
        let mut text = String::new();
        let mut index = 0;
        while let Some(definition) = self.definitions.get(index).cloned() {
            text += &self.write_definition(&definition);
            index += 1;
        }
        text
    }

    fn write_definition(&mut self, Definition { class, role, name }: &Definition) -> String {
        match (
            role,
            self.classes.exact_shape(class),
            self.classes.shape(class),
        ) {
            (DefinitionRole::Wrapper, ..) => {
                let doc_comment = format!(
                    "A parameter that Java declares as `{}`.",
                    class.escape_debug()
                );
                let values = [
                    ("ABOUT", doc_comment),
                    ("INNER", "T".to_owned()),
                    ("CLASS", format!("{class:?}")),
                    ("BODY", "self.0.encode(encoder);".to_owned()),
                ];
                format_newtype(name, &["T".to_owned()], values)
            }
            (DefinitionRole::Exception, ..) => self.write_exception(class, name),
            (DefinitionRole::Choice, _, RustShape::Choice(variants)) => {
                self.write_choice(class, name, &variants)
            }
            (_, RustShape::Constants, _) => self.write_constants(class, name),
            (_, RustShape::Collection(parent), _) => self.write_collection(class, name, &parent),
            _ => {
                let fields = self.struct_fields(class, IdentifierScope::new("unused_types"));
                self.write_struct(class, name, fields, "")
            }
        }
    }

    fn type_parameter_names(&mut self, class: &str) -> Vec<String> {
        let parameters = self
            .classes
            .get(class)
            .into_iter()
            .flat_map(|declaration| &declaration.type_parameters);
        parameters
            .map(|parameter| self.type_variable_name(parameter))
            .collect()
    }

    fn write_constants(&self, class: &str, name: &str) -> String {
        let constants = self
            .classes
            .get(class)
            .map_or(&[][..], |declaration| &declaration.constants);
        let mut text = format_attributes(class, "Clone, Copy, Debug, PartialEq, Eq, Hash", "");

        text += &format!("pub enum {name} {{\n");
        for (java_name, variant) in constants.iter().zip(variant_names(constants)) {
            if derived_constant_name(&variant) != *java_name {
                text += &format!("    #[hessian(rename = {java_name:?})]\n");
            }
            text += &format!("    {variant},\n");
        }
        text + "}\n"
    }

    fn write_choice(&mut self, class: &str, name: &str, variants: &[String]) -> String {
        let parameters = self.choice_parameters(class, variants);
        let parameters: Vec<JavaTypeRef> = parameters
            .into_iter()
            .map(|(_, parameter)| parameter)
            .collect();

        let mut text = format_attributes(class, "Clone, Debug, PartialEq", "");
        text += "#[allow(clippy::large_enum_variant)]\n";
        text += &format!(
            "pub enum {} {{\n",
            self.with_arguments(name.to_owned(), &parameters)
        );

        let mut scope = IdentifierScope::new("Self Other");
        for variant in variants {
            let rust_type = self.exact_type(&self.classes.as_subtype(variant, class));
            text += &format!(
                "    {}({rust_type}),\n",
                scope.claim_unique_name(simple_name(variant))
            );
        }

        text + &format!(
            "    /// A class that was not in the jars.\n    #[hessian(other)]\n    Other({DYNAMIC_VALUE_TYPE}),\n}}\n"
        )
    }

    fn write_collection(&mut self, class: &str, name: &str, parent: &JavaTypeRef) -> String {
        let parameters = self.type_parameter_names(class);
        let (inner, body) = if is_jdk_map(&parent.raw_name()) {
            (
                self.non_null_type(parent),
                format!("self.0.encode_as(Some({class:?}), encoder);"),
            )
        } else {
            let body = format!(
                "encoder.list_begin(Some({class:?}), self.0.len());\n        \
                 self.0.iter().for_each(|item| encoder.value(item));\n        encoder.list_end();"
            );
            (
                format!("Vec<{}>", self.item_type(&parent.argument(0))),
                body,
            )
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
        let message = StructField {
            name: "detail_message".to_owned(),
            rust_type: "Option<String>".to_owned(),
            attribute: Some("message".to_owned()),
            initial: None,
        };
        let mut fields = vec![message];
        fields.extend(self.struct_fields(class, IdentifierScope::new("detail_message")));

        self.write_struct(class, name, fields, ", throwable")
            + &format!(
                "\nimpl std::fmt::Display for {name} {{\n    \
                 fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{\n        \
                 f.write_str(self.detail_message.as_deref().unwrap_or({name:?}))\n    }}\n}}\n"
            )
    }

    /// Returns the source of the Rust struct `name` for a Java class, with its `Default`. `options`
    /// are added to its `#[hessian]` attribute.
    fn write_struct(
        &mut self,
        class: &str,
        name: &str,
        mut fields: Vec<StructField>,
        options: &str,
    ) -> String {
        let parameters = self.type_parameter_names(class);
        let generics = format_generics(&parameters);

        // Rust rejects a type parameter that no field uses, or only a field of the same type.
        let is_used = |parameter: &&String| {
            fields.iter().any(|item| {
                has_word(&item.rust_type, parameter) && !has_word(&item.rust_type, name)
            })
        };
        let unused: String = parameters
            .iter()
            .filter(|item| !is_used(item))
            .map(|item| format!("{item},"))
            .collect();
        fields.extend((!unused.is_empty()).then(|| StructField {
            name: "unused_types".to_owned(),
            rust_type: format!("std::marker::PhantomData<({unused})>"),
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
            text += &format!("    pub {}: {},\n", field.name, field.rust_type);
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
    fn struct_fields(&mut self, class: &str, mut scope: IdentifierScope) -> Vec<StructField> {
        let mut fields = Vec::new();
        for (java_name, declared) in self.classes.fields(class) {
            if !java_name.is_ascii() {
                self.warnings.insert(format!(
                    "{class}.{java_name} is left out, because its name is not ASCII"
                ));
                continue;
            }

            let name = scope.claim_unique_name(snake_case(java_name));
            fields.push(StructField {
                attribute: (derived_member_name(&name) != java_name)
                    .then(|| format!("rename = {java_name:?}")),
                name,
                rust_type: self.nullable_type(&declared),
                initial: self.initial_value(class, java_name, &declared),
            });
        }
        fields
    }

    fn initial_value(
        &mut self,
        class: &str,
        field: &str,
        declared: &JavaTypeRef,
    ) -> Option<String> {
        let lineage = self.classes.lineage(JavaTypeRef::class(class));
        let initial = lineage
            .iter()
            .find_map(|ancestor| ancestor.declaration?.initial_values.get(field))?;
        if *initial == InitialValue::Null {
            return None;
        }

        let Some(value) = self.initial_value_expression(initial, declared) else {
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

    fn initial_value_expression(
        &mut self,
        initial: &InitialValue,
        declared: &JavaTypeRef,
    ) -> Option<String> {
        let rust_type = self.non_null_type(declared);
        let is_collection = ["Vec<", "hessian::Ordered"]
            .iter()
            .any(|kind| rust_type.starts_with(kind));

        Some(match (initial, &*rust_type) {
            (InitialValue::Integer(number), "bool") => (*number != 0).to_string(),
            (InitialValue::Integer(number), "char") => {
                format!("{:?}", char::from_u32(*number as u32)?)
            }
            (InitialValue::Integer(number), "i8" | "i16" | "i32" | "i64") => number.to_string(),
            (InitialValue::Real(number), "f32") if number.is_finite() => {
                format!("{:?}", *number as f32)
            }
            (InitialValue::Real(number), "f64") if number.is_finite() => format!("{number:?}"),
            (InitialValue::Text(text), "String") => format!("{text:?}.to_owned()"),
            (InitialValue::EmptyCollection, _) if is_collection => "Default::default()".to_owned(),
            (InitialValue::Static(class, name), _) if *class == declared.raw_name() => {
                match (&**class, &**name) {
                    ("java.lang.Boolean", "TRUE" | "FALSE") => name.to_lowercase(),
                    ("java.math.BigDecimal" | "java.math.BigInteger", "ZERO") => {
                        "Default::default()".to_owned()
                    }
                    _ => {
                        let constants = &self.classes.get(class)?.constants;
                        let index = constants.iter().position(|constant| constant == name)?;
                        format!("{rust_type}::{}", variant_names(constants)[index])
                    }
                }
            }
            _ => return None,
        })
    }
}

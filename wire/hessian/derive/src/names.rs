//! Conversion of Rust names to Java names, and classification of field types for Java's field
//! order.

use syn::{Error, GenericArgument, Ident, LitStr, PathArguments, Result, Type};

/// Converts `order_id` to `orderId`.
pub(crate) fn to_camel_case(ident: &Ident) -> String {
    let ident = ident.to_string();
    let mut words = ident
        .trim_start_matches("r#")
        .split('_')
        .filter(|word| !word.is_empty());

    let mut name = words.next().unwrap_or_default().to_string();
    for word in words {
        let mut chars = word.chars();
        name.extend(chars.next().into_iter().flat_map(char::to_uppercase));
        name.push_str(chars.as_str());
    }

    name
}

/// Converts `DarkRed` to `DARK_RED`.
pub(crate) fn to_constant_case(ident: &Ident) -> String {
    let ident = ident.to_string();
    let mut name = String::new();
    for c in ident.trim_start_matches("r#").chars() {
        if c.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.extend(c.to_uppercase());
    }
    name
}

/// Validates a Java name. It must be ASCII, because derived code compares and writes names as byte
/// constants.
pub(crate) fn validate_java_name(name: &LitStr) -> Result<String> {
    let text = name.value();
    if text.is_empty() || !text.is_ascii() {
        return Err(Error::new_spanned(
            name,
            "a Java name must be non-empty and ASCII",
        ));
    }
    Ok(text)
}

/// Returns whether Java serializes a field of this type in the first group, which contains
/// primitives and `java.lang` types (`sofastack/sofa-hessian@3.x:JavaSerializer.introspect`).
///
/// Only the type's name is inspected, so type aliases are not resolved.
pub(crate) fn is_simple_java_type(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => is_simple_java_type(&reference.elem),
        Type::Group(group) => is_simple_java_type(&group.elem),
        Type::Paren(paren) => is_simple_java_type(&paren.elem),
        Type::Path(path) => {
            let Some(last) = path.path.segments.last() else {
                return false;
            };
            match last.ident.to_string().as_str() {
                "bool" | "i8" | "i16" | "i32" | "i64" | "f32" | "f64" | "char" | "String"
                | "str" => true,
                "Throwable" | "JavaClass" | "StackFrame" => true,
                "Option" | "Box" | "Arc" | "Cow" | "Shared" => {
                    first_type_argument(&last.arguments).is_some_and(is_simple_java_type)
                }
                _ => false,
            }
        }
        _ => false,
    }
}

fn first_type_argument(arguments: &PathArguments) -> Option<&Type> {
    let PathArguments::AngleBracketed(arguments) = arguments else {
        return None;
    };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    })
}

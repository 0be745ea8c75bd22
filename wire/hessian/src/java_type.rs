//! Java type names of Rust types, as used in method signatures.

use std::borrow::Cow;

/// Provides the name of the Java type that a Rust type represents.
///
/// SOFARPC sends these names as the `methodArgSigs` of a request
/// (`sofastack/sofa-rpc:core-impl/codec-api/.../SofaRequest`), for example `int`, `java.lang.String` or `java.util.List`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no Java counterpart",
    note = "add `#[derive(diwan::Hessian)]` and `#[hessian(class = \"..\")]` to your own types"
)]
pub trait JavaType {
    /// Returns the Java type name, such as `int`, `java.util.List`, `[Ljava.lang.String;` or
    /// `com.diwan.bench.Order`.
    fn java_type() -> Cow<'static, str>;

    /// Returns the name of the boxed type, such as `java.lang.Integer` for `int`. `Option<T>` uses
    /// this name.
    fn java_boxed() -> Cow<'static, str> {
        Self::java_type()
    }
}

/// Returns the Java type name of an array of `element`: `[I` for `int`, `[Ljava.lang.String;` for
/// `java.lang.String`, `[[I` for `[I` (`sofastack/sofa-rpc:core/common/.../ClassTypeUtils.java`).
pub fn array_of(element: &str) -> String {
    match element {
        "boolean" => "[Z".into(),
        "byte" => "[B".into(),
        "char" => "[C".into(),
        "short" => "[S".into(),
        "int" => "[I".into(),
        "long" => "[J".into(),
        "float" => "[F".into(),
        "double" => "[D".into(),
        nested if nested.starts_with('[') => format!("[{nested}"),
        class => format!("[L{class};"),
    }
}

/// Returns the element type of an array type, or `None` if the type is not an array.
///
/// This is the inverse of [`array_of`]: it returns `int` for `[I`, and `[I` for `[[I`.
pub fn element_of(array: &str) -> Option<&str> {
    Some(match array.strip_prefix('[')? {
        "Z" => "boolean",
        "B" => "byte",
        "C" => "char",
        "S" => "short",
        "I" => "int",
        "J" => "long",
        "F" => "float",
        "D" => "double",
        other => other
            .strip_prefix('L')
            .and_then(|class| class.strip_suffix(';'))
            .unwrap_or(other),
    })
}

/// Returns the Hessian class name of an array of `element`, such as `[int`, `[string`, `[com.x.Y`
/// or `[[int` (`ArraySerializer.getArrayType`, `BasicSerializer`).
pub fn array_class(element: &str) -> String {
    match element {
        "java.lang.String" => "[string".into(),
        "java.lang.Object" => "[object".into(),
        "java.util.Date" => "[date".into(),
        other => match element_of(other) {
            Some(inner) => format!("[{}", array_class(inner)),
            None => format!("[{other}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_type_and_class_names_match_java() {
        for (element, array, class) in [
            ("boolean", "[Z", "[boolean"),
            ("short", "[S", "[short"),
            ("int", "[I", "[int"),
            ("long", "[J", "[long"),
            ("float", "[F", "[float"),
            ("double", "[D", "[double"),
            ("java.lang.String", "[Ljava.lang.String;", "[string"),
            ("java.lang.Object", "[Ljava.lang.Object;", "[object"),
            ("java.util.Date", "[Ljava.util.Date;", "[date"),
            ("com.x.Y", "[Lcom.x.Y;", "[com.x.Y"),
            ("[I", "[[I", "[[int"),
            ("[Ljava.lang.String;", "[[Ljava.lang.String;", "[[string"),
            ("[[Lcom.x.Y;", "[[[Lcom.x.Y;", "[[[com.x.Y"),
        ] {
            assert_eq!(array_of(element), array);
            assert_eq!(element_of(array), Some(element));
            assert_eq!(array_class(element), class);
        }

        assert_eq!(element_of("com.x.Y"), None);
    }
}

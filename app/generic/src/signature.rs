//! Service names and method signatures as users write them.

use diwan_app_rpc::{Binding, ConsumerOptions, NO_VERSION};
use diwan_wire_hessian::array_of;

/// A method's parameter list lacks its closing parenthesis.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} has no closing parenthesis")]
pub struct UnclosedSignature(String);

/// Parses `interface[:version[:group]]` into the interface and the options that select the service.
/// Without a version, a Bolt service has SOFARPC's default, and any other service has none.
pub fn parse_service(name: &str, binding: Binding) -> (&str, ConsumerOptions) {
    let mut parts = name.splitn(3, ':');
    let interface = parts.next().unwrap_or_default();

    let default_version = if binding == Binding::Bolt {
        "1.0"
    } else {
        NO_VERSION
    };
    let options = ConsumerOptions {
        version: parts
            .next()
            .filter(|version| !version.is_empty())
            .unwrap_or(default_version)
            .to_owned(),
        unique_id: parts.next().unwrap_or_default().to_owned(),
        ..ConsumerOptions::default()
    };
    (interface, options)
}

/// Parses `say` or `say(java.lang.String,int)` into the name and the parameter types.
///
/// # Errors
///
/// Fails if the list of types is not closed.
pub fn parse_method(text: &str) -> Result<(&str, Option<Vec<String>>), UnclosedSignature> {
    let Some((name, rest)) = text.split_once('(') else {
        return Ok((text, None));
    };

    let types = rest
        .strip_suffix(')')
        .ok_or_else(|| UnclosedSignature(text.to_owned()))?;
    let types = types
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(java_name)
        .collect();
    Ok((name, Some(types)))
}

/// Converts a type as written in Java source to its name in SOFARPC: `String[]` becomes
/// `[Ljava.lang.String;`.
fn java_name(name: &str) -> String {
    if let Some(element) = name.strip_suffix("[]") {
        return array_of(&java_name(element));
    }
    match name {
        "String" => "java.lang.String".into(),
        "List" => "java.util.List".into(),
        "Map" => "java.util.Map".into(),
        other => other.into(),
    }
}

//! Writes the methods of a service's trait.

use std::collections::BTreeSet;

use super::mapping::RustTypes;
use super::names::{IdentifierScope, derived_member_name, snake_case};
use crate::types::class::Method;
use crate::types::signature::{Bindings, JavaTypeRef};

/// `#[diwan::service]` supports this many parameters.
const PARAMETERS_MAX: usize = 10;

/// Writes the methods of an interface, followed by those that it inherits.
pub(super) fn write_interface_methods(interface: &str, types: &mut RustTypes<'_>) -> String {
    // The generated client has these methods of its own.
    let mut scope = IdentifierScope::new("with over direct discovered clone");
    let mut seen = BTreeSet::new();
    let mut text = String::new();

    for supertype in types.classes.supertypes(JavaTypeRef::class(interface)) {
        types.warn_if_missing(&supertype.declared.raw_name(), "methods");

        let methods = supertype
            .declaration
            .iter()
            .flat_map(|declaration| &declaration.methods);
        for method in methods.filter(|method| seen.insert((&method.name, &method.erased))) {
            match write_method(
                &resolve_variables(method, &supertype.bindings),
                &mut scope,
                types,
            ) {
                Ok(line) => text += &line,
                Err(reason) => {
                    let warning =
                        format!("the method {} is left out, because {reason}", method.name);
                    types.warnings.insert(warning);
                }
            }
        }
    }
    text
}

/// Replaces the type variables of a method. Its own ones become their bounds.
fn resolve_variables(method: &Method, inherited: &Bindings) -> Method {
    let mut bindings = inherited.clone();
    let method_parameters = method.type_parameters.iter();
    bindings
        .extend(method_parameters.map(|(name, bound)| (name.clone(), bound.substitute(inherited))));

    let result = method
        .result
        .as_ref()
        .map(|result| result.substitute(&bindings));
    let result = result.map(|result| match &*result.raw_name() {
        "java.util.concurrent.CompletableFuture" => result.argument(0),
        _ => result,
    });
    Method {
        parameters: method
            .parameters
            .iter()
            .map(|parameter| parameter.substitute(&bindings))
            .collect(),
        result: result.filter(|result| result.raw_name() != "java.lang.Void"),
        ..method.clone()
    }
}

/// Returns the item type of Dubbo's, SOFARPC's or gRPC's stream observer.
fn stream_observer_item_type(declared: &JavaTypeRef) -> Option<JavaTypeRef> {
    let is_observer = declared.raw_name().ends_with("StreamObserver");
    is_observer.then(|| declared.argument(0))
}

/// Writes one method. The error is the reason why it has no Rust form.
fn write_method(
    method: &Method,
    scope: &mut IdentifierScope,
    types: &mut RustTypes<'_>,
) -> Result<String, &'static str> {
    let count = method.parameters.len();
    if count > PARAMETERS_MAX || count != method.erased.len() {
        return Err("it has more than ten parameters");
    }

    let mut names = IdentifierScope::new("service");
    let mut parameter = |index: usize, types: &mut RustTypes<'_>| {
        let name = method
            .names
            .get(index)
            .map_or_else(|| format!("arg{index}"), |name| snake_case(name));
        let rust = types.parameter_type(&method.parameters[index], &method.erased[index]);
        format!(", {}: {rust}", names.claim_unique_name(name))
    };

    // A streaming method takes an observer for its responses as its last parameter. If it also
    // streams its requests, it returns an observer for those.
    let requests = method.result.as_ref().and_then(stream_observer_item_type);
    let responses = method.parameters.last().and_then(stream_observer_item_type);
    let (parameters, value) = match (requests, responses, count) {
        (Some(request), Some(response), 1) => (
            format!(", requests: {}", types.stream_type(&request)),
            types.stream_type(&response),
        ),
        (None, Some(response), 2) => (parameter(0, types), types.stream_type(&response)),
        (None, None, _) => (
            (0..count).map(|index| parameter(index, types)).collect(),
            method
                .result
                .as_ref()
                .map_or_else(|| "()".to_owned(), |result| types.nullable_type(result)),
        ),
        _ => return Err("it has a stream observer and not exactly one request"),
    };

    let exception = types.exception_type(&method.exceptions);
    let name = scope.claim_unique_name(snake_case(&method.name));
    let rename_attribute = (derived_member_name(&name) != method.name)
        .then(|| format!("    #[rpc(name = {:?})]\n", method.name));
    Ok(format!(
        "{}    async fn {name}(&self{parameters}) -> Result<{value}, {exception}>;\n",
        rename_attribute.unwrap_or_default()
    ))
}

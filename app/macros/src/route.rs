//! Validation of `#[rpc(http = "...")]`.

use syn::{Error, LitStr, Result};

const VERBS: [&str; 5] = ["GET", "POST", "PUT", "DELETE", "PATCH"];

/// Checks the route of a method with the given parameters.
pub(crate) fn validate_route(route: &LitStr, parameters: &[String]) -> Result<()> {
    let text = route.value();
    let uri = text
        .split_once(" /")
        .filter(|(verb, _)| VERBS.contains(verb));
    let (verb, uri) = uri.ok_or_else(|| {
        Error::new_spanned(
            route,
            "expected an HTTP method and a path, such as \"GET /orders/{id}\"",
        )
    })?;

    let mut unused: Vec<&String> = parameters.iter().collect();
    for part in uri
        .split(['/', '?', '&', '='])
        .filter(|part| part.contains(['{', '}']))
    {
        let name = part
            .strip_prefix('{')
            .and_then(|rest| rest.strip_suffix('}'));
        let name = name
            .filter(|name| parameters.iter().any(|parameter| parameter == name))
            .ok_or_else(|| {
                Error::new_spanned(
                    route,
                    format!("`{part}` is not the name of a parameter in braces"),
                )
            })?;
        unused.retain(|candidate| *candidate != name);
    }

    match unused[usize::from(verb != "GET").min(unused.len())..] {
        [] => Ok(()),
        [name, ..] => Err(Error::new_spanned(
            route,
            format!(
                "the parameter `{name}` must appear in the route, because it cannot be the body"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use proc_macro2::Span;
    use syn::LitStr;

    use super::validate_route;

    #[test]
    fn each_parameter_must_be_in_the_route_or_the_body() {
        let parameters = ["id".to_owned(), "order".to_owned()];
        for (route, expected_error) in [
            ("PUT /orders/{id}", ""),
            ("GET /orders?id={id}&o={order}", ""),
            ("GET /orders/{id}", "`order` must appear"),
            ("POST /orders", "`order` must appear"),
            ("PUT /orders/x{id}", "`x{id}` is not"),
            ("/orders", "expected an HTTP method"),
        ] {
            let result = validate_route(&LitStr::new(route, Span::call_site()), &parameters);
            let error = result
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(
                error.contains(expected_error) && error.is_empty() == expected_error.is_empty(),
                "{route}: {error}"
            );
        }
    }
}

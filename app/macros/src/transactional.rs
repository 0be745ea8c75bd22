use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::parse::Parser;
use syn::{Error, Expr, ItemFn, LitInt, LitStr, Result, ReturnType, Type};

/// Accepted values of `propagation`, with the matching enum variants.
const PROPAGATIONS: [(&str, &str); 6] = [
    ("required", "Required"),
    ("requires_new", "RequiresNew"),
    ("supports", "Supports"),
    ("not_supported", "NotSupported"),
    ("never", "Never"),
    ("mandatory", "Mandatory"),
];
/// Maximum transaction timeout. The Seata protocol encodes timeouts as an `i32`.
const TIMEOUT_MS_MAX: u64 = i32::MAX as u64;

/// Parsed arguments of `#[diwan::transactional(...)]`.
#[derive(Default)]
struct Arguments {
    name: Option<String>,
    timeout_ms: Option<u64>,
    propagation: Option<Ident>,
    client: Option<Expr>,
}

impl Arguments {
    fn parse(tokens: TokenStream) -> Result<Self> {
        let mut arguments = Self::default();

        let parser = syn::meta::parser(|meta| {
            if meta.path.is_ident("name") {
                arguments.name = Some(meta.value()?.parse::<LitStr>()?.value());
            } else if meta.path.is_ident("timeout_ms") {
                let literal = meta.value()?.parse::<LitInt>()?;
                let timeout_ms: u64 = literal.base10_parse()?;
                if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
                    let message =
                        format!("the timeout must be between 1 and {TIMEOUT_MS_MAX} milliseconds");
                    return Err(Error::new_spanned(literal, message));
                }
                arguments.timeout_ms = Some(timeout_ms);
            } else if meta.path.is_ident("propagation") {
                arguments.propagation = Some(parse_propagation(&meta.value()?.parse::<LitStr>()?)?);
            } else if meta.path.is_ident("client") {
                arguments.client = Some(meta.value()?.parse()?);
            } else {
                return Err(meta.error("expected `name`, `timeout_ms`, `propagation` or `client`"));
            }
            Ok(())
        });

        parser.parse2(tokens)?;
        Ok(arguments)
    }
}

fn parse_propagation(literal: &LitStr) -> Result<Ident> {
    let text = literal.value();
    let mut propagations = PROPAGATIONS.into_iter();
    match propagations.find(|(name, _)| *name == text) {
        Some((_, variant)) => Ok(Ident::new(variant, Span::call_site())),
        None => {
            let names: Vec<String> = PROPAGATIONS
                .iter()
                .map(|(name, _)| format!("`{name}`"))
                .collect();
            let message = format!("expected one of {}", names.join(", "));
            Err(Error::new_spanned(literal, message))
        }
    }
}

/// Expands `#[diwan::transactional]`, which runs the function's body in a global transaction.
pub(crate) fn expand_transactional(arguments: TokenStream, item: ItemFn) -> Result<TokenStream> {
    let arguments = Arguments::parse(arguments)?;

    if item.sig.asyncness.is_none() {
        return Err(Error::new_spanned(
            item.sig.fn_token,
            "a transactional function must be an `async fn`, because it waits for the coordinator",
        ));
    }

    let output = match &item.sig.output {
        ReturnType::Type(_, output) if is_result(output) => output,
        other => {
            let message =
                "a transactional function must return a `Result`: `Ok` commits, `Err` rolls back";
            return Err(match other {
                ReturnType::Default => Error::new_spanned(&item.sig.ident, message),
                ReturnType::Type(_, output) => Error::new_spanned(output, message),
            });
        }
    };

    // An option that is not given expands to nothing, and so keeps its default.
    let name = arguments.name.unwrap_or_else(|| item.sig.ident.to_string());
    let timeout = arguments
        .timeout_ms
        .map(|timeout_ms| quote!(timeout: ::core::time::Duration::from_millis(#timeout_ms),));
    let propagation = arguments
        .propagation
        .map(|variant| quote!(propagation: ::diwan::tx::Propagation::#variant,));
    let client = match arguments.client {
        Some(client) => quote!(::core::clone::Clone::clone(&#client)),
        None => quote!(::diwan::tx::TxClient::installed()?),
    };

    let attributes = &item.attrs;
    let visibility = &item.vis;
    let signature = &item.sig;
    let body = &item.block;
    Ok(quote! {
        #(#attributes)*
        #visibility #signature {
            let __client: ::diwan::tx::TxClient = #client;
            let __transactional = ::diwan::tx::Transactional {
                #timeout
                #propagation
                ..::diwan::tx::Transactional::new(#name)
            };
            ::diwan::tx::Transactional::run(&__transactional, &__client, async {
                // Fixes the block's output type, so that `?` can infer its error conversion.
                #[allow(unreachable_code, clippy::diverging_sub_expression)]
                if let ::core::option::Option::Some(__output) = ::core::option::Option::None::<#output> {
                    return __output;
                }
                #body
            })
            .await
        }
    })
}

/// Returns true if the type's name ends in `Result`, such as `io::Result` or `BankResult`.
pub(crate) fn is_result(output: &Type) -> bool {
    match output {
        Type::Path(path) => {
            let last = path.path.segments.last();
            last.is_some_and(|segment| segment.ident.to_string().ends_with("Result"))
        }
        Type::Paren(inner) => is_result(&inner.elem),
        Type::Group(inner) => is_result(&inner.elem),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use syn::parse_quote;

    use super::*;

    fn expansion_error(arguments: TokenStream, item: ItemFn) -> String {
        expand_transactional(arguments, item)
            .err()
            .map_or_else(String::new, |error| error.to_string())
    }

    #[test]
    fn invalid_uses_get_specific_compile_errors() {
        let good: ItemFn = parse_quote!(
            async fn f() -> Result<(), E> {
                Ok(())
            }
        );

        // An empty message means that the expansion succeeds.
        let cases: [(TokenStream, ItemFn, &str); 8] = [
            (
                quote!(
                    name = "x",
                    timeout_ms = 5,
                    propagation = "never",
                    client = self.tx
                ),
                good.clone(),
                "",
            ),
            (
                quote!(),
                parse_quote!(
                    async fn f() -> std::io::Result<()> {
                        Ok(())
                    }
                ),
                "",
            ),
            (
                quote!(),
                parse_quote!(
                    fn f() -> Result<(), E> {
                        Ok(())
                    }
                ),
                "a transactional function must be an `async fn`, because it waits for the coordinator",
            ),
            (
                quote!(),
                parse_quote!(
                    async fn f() {}
                ),
                "a transactional function must return a `Result`: `Ok` commits, `Err` rolls back",
            ),
            (
                quote!(),
                parse_quote!(
                    async fn f() -> Option<()> {
                        None
                    }
                ),
                "a transactional function must return a `Result`: `Ok` commits, `Err` rolls back",
            ),
            (
                quote!(timeout = 5),
                good.clone(),
                "expected `name`, `timeout_ms`, `propagation` or `client`",
            ),
            (
                quote!(timeout_ms = 0),
                good.clone(),
                "the timeout must be between 1 and 2147483647 milliseconds",
            ),
            (
                quote!(propagation = "nested"),
                good,
                "expected one of `required`, `requires_new`, `supports`, `not_supported`, `never`, `mandatory`",
            ),
        ];

        for (arguments, item, expected) in cases {
            let text = arguments.to_string();
            assert_eq!(expansion_error(arguments, item), expected, "{text}");
        }
    }
}

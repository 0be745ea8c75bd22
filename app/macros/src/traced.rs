use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, ItemFn, LitStr, Result, ReturnType};

use crate::guarded;
use crate::transactional::is_result;

/// Expands `#[diwan::traced]`, which records a span for each call. The span counts as failed if the
/// function returns `Err`.
pub(crate) fn expand_traced(arguments: TokenStream, mut item: ItemFn) -> Result<TokenStream> {
    let name = span_name(arguments, &item)?;
    // If the function is also guarded, one expansion does both.
    if let Some(resource) = guarded::take_attribute(&mut item, "guarded") {
        return guarded::expand_with_span(resource, Some(name), item);
    }

    let attributes = &item.attrs;
    let visibility = &item.vis;
    let signature = &item.sig;
    let body = &item.block;
    let (output, has_failed) = match &item.sig.output {
        ReturnType::Default => (quote!(()), quote!(|_| false)),
        ReturnType::Type(_, output) if is_result(output) => (
            quote!(#output),
            quote!(|__output: &#output| ::core::result::Result::is_err(__output)),
        ),
        ReturnType::Type(_, output) => (quote!(#output), quote!(|_| false)),
    };

    let run = match item.sig.asyncness {
        Some(_) => quote! {
            __OPERATION
                .run(
                    async {
                        // Fixes the block's output type, so that `?` can infer its error
                        // conversion.
                        #[allow(unreachable_code, clippy::diverging_sub_expression)]
                        if let ::core::option::Option::Some(__output) = ::core::option::Option::None::<#output> {
                            return __output;
                        }
                        #body
                    },
                    #has_failed,
                )
                .await
        },
        None => quote!(__OPERATION.run_blocking(|| -> #output { #body }, #has_failed)),
    };

    Ok(quote! {
        #(#attributes)*
        #visibility #signature {
            static __OPERATION: ::diwan::trace::Operation = ::diwan::trace::Operation::new(#name);
            #run
        }
    })
}

/// Returns the span name: the attribute's argument, or else the function name.
pub(crate) fn span_name(arguments: TokenStream, item: &ItemFn) -> Result<String> {
    if arguments.is_empty() {
        return Ok(item.sig.ident.to_string());
    }
    let literal = syn::parse2::<LitStr>(arguments).map_err(|error| {
        let message = "expected the span name as a string literal: `#[diwan::traced(\"pay\")]`";
        Error::new(error.span(), message)
    })?;
    Ok(literal.value())
}

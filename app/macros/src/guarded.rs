use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Error, ItemFn, LitStr, Meta, Result, ReturnType};

use crate::traced;

pub(crate) fn expand_guarded(arguments: TokenStream, mut item: ItemFn) -> Result<TokenStream> {
    let span = take_attribute(&mut item, "traced")
        .map(|arguments| traced::span_name(arguments, &item))
        .transpose()?;
    expand_with_span(arguments, span, item)
}

/// Removes the attribute `name` from the function and returns its arguments. This lets `guarded`
/// and `traced` share one record per call.
pub(crate) fn take_attribute(item: &mut ItemFn, name: &str) -> Option<TokenStream> {
    let has_name = |attribute: &Attribute| {
        let path = &attribute.path().segments;
        let is_diwan_path = path.len() == 1 || path.len() == 2 && path[0].ident == "diwan";
        is_diwan_path && path.last().is_some_and(|last| last.ident == name)
    };
    let index = item.attrs.iter().position(has_name)?;
    Some(match item.attrs.remove(index).meta {
        Meta::List(list) => list.tokens,
        Meta::Path(_) | Meta::NameValue(_) => TokenStream::new(),
    })
}

/// Expands a guarded function. If `span` is given, each call is also traced under that name.
pub(crate) fn expand_with_span(
    arguments: TokenStream,
    span: Option<String>,
    item: ItemFn,
) -> Result<TokenStream> {
    let name: LitStr = syn::parse2(arguments).map_err(|error| {
        Error::new(
            error.span(),
            "expected the resource name as a string literal: `#[diwan::guarded(\"pay\")]`",
        )
    })?;

    let ReturnType::Type(_, output) = &item.sig.output else {
        let message = "a guarded function must return a `Result` whose error implements `From<diwan::guard::Blocked>`";
        return Err(Error::new_spanned(&item.sig.ident, message));
    };

    let attributes = &item.attrs;
    let visibility = &item.vis;
    let signature = &item.sig;
    let body = &item.block;
    // Wrap the body in a future or a closure, so that the guard also sees an early `return` or `?`.
    let work = match item.sig.asyncness {
        Some(_) => quote! {
            async {
                // Fixes the block's output type, so that `?` can infer its error conversion.
                #[allow(unreachable_code, clippy::diverging_sub_expression)]
                if let ::core::option::Option::Some(__output) = ::core::option::Option::None::<#output> {
                    return __output;
                }
                #body
            }
        },
        None => quote!(|| -> #output { #body }),
    };

    let resource = quote!(__RESOURCE.get_or_init(__resource));
    let run = match (item.sig.asyncness, &span) {
        (Some(_), None) => quote!(::diwan::guard::run(#resource, #work).await),
        (None, None) => quote!(::diwan::guard::run_blocking(#resource, #work)),
        (Some(_), Some(_)) => {
            quote!(::diwan::guard::run_traced(#resource, &__OPERATION, #work).await)
        }
        (None, Some(_)) => {
            quote!(::diwan::guard::run_traced_blocking(#resource, &__OPERATION, #work))
        }
    };

    let operation = span.map(|name| {
        quote!(static __OPERATION: ::diwan::trace::Operation = ::diwan::trace::Operation::new(#name);)
    });

    Ok(quote! {
        #(#attributes)*
        #visibility #signature {
            static __RESOURCE: ::std::sync::OnceLock<::diwan::guard::Resource> = ::std::sync::OnceLock::new();
            #operation
            let __resource = || ::diwan::guard::Guard::global().resource(#name);
            #run
        }
    })
}

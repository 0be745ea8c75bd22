//! Expands `#[diwan::job]`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ItemFn, LitStr, Result, Visibility};

/// Expands `#[diwan::job]`. The function is replaced by one of the same name, which takes all
/// parameters except the `Run` and returns a `Handler`. Each run calls the original function with
/// clones of those arguments.
pub(crate) fn expand_job(arguments: TokenStream, mut item: ItemFn) -> Result<TokenStream> {
    let function = item.sig.ident.clone();
    let name = if arguments.is_empty() {
        function.to_string()
    } else {
        let message =
            "expected the handler's name as a string literal: `#[diwan::job(\"settle\")]`";
        let name = syn::parse2::<LitStr>(arguments);
        name.map_err(|error| Error::new(error.span(), message))?
            .value()
    };

    if !matches!(item.sig.inputs.first(), Some(FnArg::Typed(_)))
        || !item.sig.generics.params.is_empty()
    {
        let message =
            "a handler is a function without generics whose first parameter is a `diwan::job::Run`";
        return Err(Error::new_spanned(&item.sig, message));
    }

    let types = item
        .sig
        .inputs
        .iter()
        .skip(1)
        .filter_map(|input| match input {
            FnArg::Typed(input) => Some(input.ty.clone()),
            FnArg::Receiver(_) => None,
        });
    let types = Vec::from_iter(types);
    let values = Vec::from_iter((0..types.len()).map(|index| format_ident!("value_{index}")));

    let constructor = if item.sig.asyncness.is_some() {
        quote!(new)
    } else {
        quote!(blocking)
    };
    // The original function is nested in the new one, which takes over its visibility and
    // documentation.
    let visibility = std::mem::replace(&mut item.vis, Visibility::Inherited);
    let documentation = Vec::from_iter(
        item.attrs
            .extract_if(.., |attribute| attribute.path().is_ident("doc")),
    );

    Ok(quote! {
        #(#documentation)*
        #visibility fn #function(#(#values: #types),*) -> ::diwan::job::Handler {
            #item
            ::diwan::job::Handler::#constructor(#name, move |run| {
                #function(run, #(::core::clone::Clone::clone(&#values)),*)
            })
        }
    })
}

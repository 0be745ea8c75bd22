//! Expands `#[diwan::job]`.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Error, FnArg, ItemFn, LitStr, Result, Visibility};

pub(crate) fn expand(arguments: TokenStream, mut item: ItemFn) -> Result<TokenStream> {
    let function = item.sig.ident.clone();
    let name = if arguments.is_empty() {
        function.to_string()
    } else {
        let problem =
            "expected the handler's name as a string literal: `#[diwan::job(\"settle\")]`";
        let name = syn::parse2::<LitStr>(arguments);
        name.map_err(|error| Error::new(error.span(), problem))?
            .value()
    };
    if !matches!(item.sig.inputs.first(), Some(FnArg::Typed(_)))
        || !item.sig.generics.params.is_empty()
    {
        let problem =
            "a handler is a function without generics whose first parameter is a `diwan::job::Run`";
        return Err(Error::new_spanned(&item.sig, problem));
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
    let visibility = std::mem::replace(&mut item.vis, Visibility::Inherited);
    let documentation = Vec::from_iter(item.attrs.extract_if(.., |it| it.path().is_ident("doc")));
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

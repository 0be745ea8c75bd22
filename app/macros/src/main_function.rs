//! Expansion of `#[diwan::main]`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, ItemFn, Result};

pub(crate) fn expand_main(arguments: TokenStream, item: ItemFn) -> Result<TokenStream> {
    if !arguments.is_empty() {
        return Err(Error::new_spanned(
            arguments,
            "`#[diwan::main]` takes no arguments: settings are read from settings.toml",
        ));
    }

    let signature = &item.sig;
    if signature.asyncness.is_none() || signature.inputs.len() != 1 {
        let message = "expected `async fn main(app: App<Settings>) -> Result<App>`";
        return Err(Error::new_spanned(signature, message));
    }

    let name = &signature.ident;
    Ok(quote! {
        fn main() -> ::std::process::ExitCode {
            #item
            ::diwan::boot::run(env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"), #name)
        }
    })
}

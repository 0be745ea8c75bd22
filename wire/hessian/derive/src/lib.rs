//! `#[derive(Hessian)]`, which implements `Encode`, `Decode` and `JavaType` for Rust types that
//! represent Java classes.

#![warn(missing_docs)]

mod attributes;
mod enums;
mod names;
mod structs;

use proc_macro::TokenStream;
use syn::{Data, DeriveInput, Error, parse_macro_input, parse_quote};

/// Maps a struct or enum to a Java class.
///
/// # Structs
///
/// `#[hessian(class = "com.x.Order")]` maps fields by name, so `order_id` becomes `orderId`.
/// Declare the fields in the same order as the Java class. They are written in Java's order, with
/// primitive and `java.lang` types first. When decoding, a missing field gets its type's default,
/// and an unknown field is skipped.
///
/// Field attributes:
///
/// - `rename = "x"` sets the Java name.
/// - `skip` leaves the field off the wire.
/// - `default` uses `Default::default()` if the field is missing.
/// - `extends` marks the field as the superclass, whose fields are flattened into this class.
///
/// # Exceptions
///
/// With `#[hessian(class = "com.x.Query", default)]`, a missing field gets its value from the
/// struct's `Default`, as it does from a Java initialiser.
///
/// `#[hessian(class = "com.x.OrderException", throwable)]` maps a struct to an exception. The field
/// attributes `message`, `cause` and `stack` mark the corresponding fields of `Throwable`. Without
/// a `message` field, the `Display` output is sent.
///
/// # Enums
///
/// An enum of unit variants with `#[hessian(class = "com.x.Color")]` maps to a Java enum. `DarkRed`
/// becomes `DARK_RED`, unless it has a `rename` attribute.
///
/// An enum of single-field variants maps to an interface or superclass. The object's class name
/// selects the variant. A variant marked `#[hessian(other)]` receives all other classes.
///
/// # Crate path
///
/// `crate = "path"` sets the path of the runtime crate if it is not `::diwan_hessian`.
#[proc_macro_derive(Hessian, attributes(hessian))]
pub fn derive_hessian(input: TokenStream) -> TokenStream {
    expand_derive(parse_macro_input!(input as DeriveInput))
}

/// Variant of the `Hessian` derive that refers to the runtime crate as `::diwan::hessian`. The
/// `diwan` facade crate exports it as `Hessian`.
#[proc_macro_derive(FacadeHessian, attributes(hessian))]
pub fn derive_facade_hessian(input: TokenStream) -> TokenStream {
    let mut input = parse_macro_input!(input as DeriveInput);
    // Insert it first, so that an explicit `crate` attribute on the type overrides it.
    input
        .attrs
        .insert(0, parse_quote!(#[hessian(crate = "::diwan::hessian")]));
    expand_derive(input)
}

fn expand_derive(input: DeriveInput) -> TokenStream {
    let expansion = match &input.data {
        Data::Struct(data) => structs::derive_struct(&input, data),
        Data::Enum(data) => enums::derive_enum(&input, data),
        Data::Union(_) => Err(Error::new_spanned(
            &input,
            "Hessian cannot be derived for a union",
        )),
    };
    expansion.unwrap_or_else(Error::into_compile_error).into()
}

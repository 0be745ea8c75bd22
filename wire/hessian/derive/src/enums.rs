//! Derive for enums, which map to Java enums or to the implementations of an interface or
//! superclass.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    DataEnum, DeriveInput, Error, Fields, Generics, Ident, Result, Type, Variant, parse_quote,
};

use crate::attributes::{MemberAttributes, TypeAttributes};
use crate::names;
use crate::structs::{with_bound, with_decode_bounds};

pub(crate) fn derive_enum(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    if data
        .variants
        .iter()
        .all(|variant| matches!(variant.fields, Fields::Unit))
    {
        derive_java_enum(input, data)
    } else {
        derive_class_dispatch(input, data)
    }
}

/// Derives a Java enum from unit variants. Each constant is an object with one field, `name`
/// (`EnumSerializer`).
fn derive_java_enum(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    let attributes = TypeAttributes::parse(input)?;
    let class = attributes.required_class(input)?;
    let ident = &input.ident;
    let krate = &attributes.krate;
    let variants: Vec<&Ident> = data.variants.iter().map(|variant| &variant.ident).collect();

    let mut constant_names = Vec::new();
    for variant in &data.variants {
        let attributes = MemberAttributes::parse(&variant.attrs)?;
        constant_names.push(
            attributes
                .rename
                .unwrap_or_else(|| names::to_constant_case(&variant.ident)),
        );
    }

    // Each use in `quote!` consumes its own iterator.
    let numbers = 0..variants.len();
    let indices = numbers.clone();
    Ok(quote! {
        #[doc(hidden)]
        #[allow(missing_docs, unreachable_pub, clippy::all, unused)]
        const _: () = {
            use #krate::derive_support as __support;
            use #krate as __hessian;
            const NAME: &str = #class;
            const FIELDS: &[&str] = &["name"];
            const DRAFT: [u8; __support::definition_len(true, NAME, FIELDS)] =
                __support::definition(true, NAME, FIELDS);
            const LAST: [u8; __support::definition_len(false, NAME, FIELDS)] =
                __support::definition(false, NAME, FIELDS);
            static TYPED: __support::Typed = __support::Typed {
                class: __support::Class { name: NAME, fields: FIELDS },
                draft: &DRAFT,
                last: &LAST,
            };
            const CONSTANTS: &[(&str, usize)] = &[#((#constant_names, #numbers)),*];
            impl __hessian::Encode for #ident {
                fn encode(&self, e: &mut __hessian::Encoder<'_>) {
                    let name = match self {
                        #(Self::#variants => #constant_names,)*
                    };
                    __support::write_constant(e, &TYPED, name);
                }
            }
            impl<'de> __hessian::Decode<'de> for #ident {
                fn decode(d: &mut __hessian::Decoder<'de>) -> __hessian::Result<Self> {
                    match __support::read_constant(d, &TYPED, CONSTANTS)? {
                        #(#indices => ::std::result::Result::Ok(Self::#variants),)*
                        _ => ::std::unreachable!("the index comes from CONSTANTS"),
                    }
                }
            }
            impl __hessian::JavaType for #ident {
                fn java_type() -> ::std::borrow::Cow<'static, str> {
                    ::std::borrow::Cow::Borrowed(#class)
                }
            }
            impl __support::Accepts for #ident {
                fn accepts(class: &str) -> bool {
                    __support::accepts_constant(class, #class)
                }
            }
        };
    })
}

/// Derives dispatch over single-field variants. The object's class name selects the variant.
fn derive_class_dispatch(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    let attributes = TypeAttributes::parse(input)?;
    let class = attributes
        .class
        .clone()
        .unwrap_or_else(|| "java.lang.Object".into());
    let ident = &input.ident;
    let krate = &attributes.krate;

    // The variant marked `other` receives every class that no other variant accepts.
    let mut variants: Vec<&Ident> = Vec::new();
    let mut types: Vec<&Type> = Vec::new();
    let mut fallback_variant: Option<(&Ident, &Type)> = None;
    for variant in &data.variants {
        let ty = single_field_type(variant)?;
        if MemberAttributes::parse(&variant.attrs)?.other {
            if fallback_variant.replace((&variant.ident, ty)).is_some() {
                return Err(Error::new_spanned(
                    variant,
                    "only one variant can have #[hessian(other)]",
                ));
            }
        } else {
            variants.push(&variant.ident);
            types.push(ty);
        }
    }

    let all_variants = data.variants.iter().map(|variant| &variant.ident);
    let decode_fallback = match fallback_variant {
        Some((variant, _)) => quote!(__hessian::Decode::decode(d).map(Self::#variant)),
        None => quote!(::std::result::Result::Err(
            __support::other_class(d, #class, class.map(::std::borrow::Cow::into_owned))
        )),
    };
    let accepts_other = fallback_variant.is_some();

    // Each generated impl needs its own bounds.
    let generics_for_encode = with_bound(&input.generics, &quote!(__hessian::Encode));
    let (encode_generics, _, encode_where) = generics_for_encode.split_for_impl();
    let generics_for_decode = with_accepts_bounds(with_decode_bounds(&generics_for_encode), &types);
    let (decode_generics, _, decode_where) = generics_for_decode.split_for_impl();
    let generics_for_accepts = with_accepts_bounds(input.generics.clone(), &types);
    let (accept_generics, _, accept_where) = generics_for_accepts.split_for_impl();
    let (impl_generics, type_generics, where_clause) = input.generics.split_for_impl();

    Ok(quote! {
        #[doc(hidden)]
        #[allow(missing_docs, unreachable_pub, clippy::all, unused)]
        const _: () = {
            use #krate::derive_support as __support;
            use #krate as __hessian;
            impl #encode_generics __hessian::Encode for #ident #type_generics #encode_where {
                fn encode(&self, e: &mut __hessian::Encoder<'_>) {
                    match self {
                        #(Self::#all_variants(value) => __hessian::Encode::encode(value, e),)*
                    }
                }
            }
            impl #decode_generics __hessian::Decode<'de> for #ident #type_generics #decode_where {
                fn decode(d: &mut __hessian::Decoder<'de>) -> __hessian::Result<Self> {
                    let class = __support::class_or_declared(d, #class)?;
                    if let ::std::option::Option::Some(class) = &class {
                        #(if <#types as __support::Accepts>::accepts(class) {
                            return __hessian::Decode::decode(d).map(Self::#variants);
                        })*
                    }
                    #decode_fallback
                }
            }
            impl #impl_generics __hessian::JavaType for #ident #type_generics #where_clause {
                fn java_type() -> ::std::borrow::Cow<'static, str> {
                    ::std::borrow::Cow::Borrowed(#class)
                }
            }
            impl #accept_generics __support::Accepts for #ident #type_generics #accept_where {
                fn accepts(class: &str) -> bool {
                    #accepts_other #(|| <#types as __support::Accepts>::accepts(class))*
                }
            }
        };
    })
}

/// Adds the bound `Accepts` to the type parameters that select a variant, such as `T` and `Box<T>`.
fn with_accepts_bounds(mut generics: Generics, variants: &[&Type]) -> Generics {
    if generics.type_params().next().is_some() {
        let predicates = &mut generics.make_where_clause().predicates;
        for variant in variants {
            predicates.push(parse_quote!(#variant: __support::Accepts));
        }
    }
    generics
}

fn single_field_type(variant: &Variant) -> Result<&Type> {
    match &variant.fields {
        Fields::Unnamed(fields) if fields.unnamed.len() == 1 => Ok(&fields.unnamed[0].ty),
        _ => Err(Error::new_spanned(
            variant,
            "each variant must have exactly one unnamed field, such as Circle(Circle)",
        )),
    }
}

//! Parsing of `#[hessian(..)]` attributes on types, fields and variants.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, DeriveInput, Error, LitStr, Path, Result};

use crate::names;

/// The `#[hessian(..)]` attributes of a type.
pub(crate) struct TypeAttributes {
    pub(crate) class: Option<String>,
    pub(crate) throwable: bool,
    /// Whether omitted fields get their values from the struct's `Default`.
    pub(crate) default: bool,
    /// Path of the runtime crate.
    pub(crate) krate: TokenStream,
}

impl TypeAttributes {
    pub(crate) fn parse(input: &DeriveInput) -> Result<Self> {
        let mut parsed = TypeAttributes {
            class: None,
            throwable: false,
            default: false,
            krate: quote!(::diwan_wire_hessian),
        };

        for_each_hessian_attribute(&input.attrs, |meta| {
            if meta.path.is_ident("class") {
                parsed.class = Some(names::validate_java_name(
                    &meta.value()?.parse::<LitStr>()?,
                )?);
            } else if meta.path.is_ident("throwable") {
                parsed.throwable = true;
            } else if meta.path.is_ident("default") {
                parsed.default = true;
            } else if meta.path.is_ident("crate") {
                let path: Path = meta.value()?.parse::<LitStr>()?.parse()?;
                parsed.krate = quote!(#path);
            } else {
                return Err(meta.error("expected class, throwable, default or crate"));
            }
            Ok(())
        })?;

        Ok(parsed)
    }

    /// Returns the Java class name, or an error if the `class` attribute is missing.
    pub(crate) fn required_class(&self, input: &DeriveInput) -> Result<String> {
        let missing_error = || {
            Error::new_spanned(
                &input.ident,
                "missing Java class name; add #[hessian(class = \"com.x.Y\")]",
            )
        };
        self.class.clone().ok_or_else(missing_error)
    }
}

/// The `#[hessian(..)]` attributes of a field or variant.
#[derive(Default)]
pub(crate) struct MemberAttributes {
    pub(crate) rename: Option<String>,
    pub(crate) skip: bool,
    pub(crate) default: bool,
    pub(crate) extends: bool,
    pub(crate) message: bool,
    pub(crate) cause: bool,
    pub(crate) stack: bool,
    pub(crate) other: bool,
}

impl MemberAttributes {
    pub(crate) fn parse(attributes: &[Attribute]) -> Result<Self> {
        let mut parsed = MemberAttributes::default();
        for_each_hessian_attribute(attributes, |meta| {
            if meta.path.is_ident("rename") {
                parsed.rename = Some(names::validate_java_name(
                    &meta.value()?.parse::<LitStr>()?,
                )?);
                return Ok(());
            }

            let flags = [
                ("skip", &mut parsed.skip),
                ("default", &mut parsed.default),
                ("extends", &mut parsed.extends),
                ("message", &mut parsed.message),
                ("cause", &mut parsed.cause),
                ("stack", &mut parsed.stack),
                ("other", &mut parsed.other),
            ];
            for (name, flag) in flags {
                if meta.path.is_ident(name) {
                    *flag = true;
                    return Ok(());
                }
            }

            Err(meta
                .error("expected rename, skip, default, extends, message, cause, stack or other"))
        })?;

        Ok(parsed)
    }
}

fn for_each_hessian_attribute(
    attributes: &[Attribute],
    mut visit: impl FnMut(syn::meta::ParseNestedMeta<'_>) -> Result<()>,
) -> Result<()> {
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("hessian"))
    {
        attribute.parse_nested_meta(&mut visit)?;
    }
    Ok(())
}

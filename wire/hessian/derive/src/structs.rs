//! Derive for structs, which map to Java classes with fields.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{
    DataStruct, DeriveInput, Error, Fields, GenericParam, Generics, Ident, Lifetime, Result, Type,
    parse_quote,
};

use crate::attributes::{MemberAttributes, TypeAttributes};
use crate::names;

/// A serialized field.
struct SerializedField<'f> {
    ident: &'f Ident,
    ty: &'f Type,
    name: String,
    default: bool,
    simple: bool,
}

/// The fields of a struct, grouped by purpose.
struct StructFields<'f> {
    /// Serialized fields in Java's order, with primitive and `java.lang` types first.
    fields: Vec<SerializedField<'f>>,
    simple: usize,
    skipped: Vec<&'f Ident>,
    parent: Option<(&'f Ident, &'f Type)>,
    message: Option<(&'f Ident, &'f Type)>,
    cause: Option<&'f Ident>,
    stack: Option<&'f Ident>,
}

pub(crate) fn derive_struct(input: &DeriveInput, data: &DataStruct) -> Result<TokenStream> {
    let attributes = TypeAttributes::parse(input)?;
    let class = attributes.required_class(input)?;
    let members = classify_fields(input, data, attributes.throwable)?;
    let krate = &attributes.krate;
    let ident = &input.ident;

    let description = generate_class_constants(&members, &class, attributes.throwable);
    let slots = generate_slots_struct(input, &members, attributes.throwable);
    let encode = generate_encode_impls(input, &members, attributes.throwable);
    let decode = generate_decode_impls(input, &members, &class, &attributes);

    let (impl_generics, type_generics, where_clause) = input.generics.split_for_impl();
    Ok(quote! {
        #[doc(hidden)]
        #[allow(missing_docs, unreachable_pub, non_camel_case_types, clippy::all, unused)]
        const _: () = {
            use #krate::derive_support as __support;
            use #krate as __hessian;
            #description
            #slots
            #encode
            #decode
            impl #impl_generics __hessian::JavaType for #ident #type_generics #where_clause {
                fn java_type() -> ::std::borrow::Cow<'static, str> {
                    ::std::borrow::Cow::Borrowed(#class)
                }
            }
            impl #impl_generics __support::Accepts for #ident #type_generics #where_clause {
                fn accepts(class: &str) -> bool {
                    class == #class
                }
            }
        };
    })
}

/// Sorts a struct's fields by their role: serialized, skipped, the parent class, or a part of a
/// `Throwable`. Simple serialized fields come before compound ones, as Java writes them.
fn classify_fields<'f>(
    input: &DeriveInput,
    data: &'f DataStruct,
    throwable: bool,
) -> Result<StructFields<'f>> {
    let named_fields = match &data.fields {
        Fields::Named(fields) => Some(&fields.named),
        Fields::Unit => None,
        Fields::Unnamed(_) => {
            return Err(Error::new_spanned(
                &input.ident,
                "tuple structs are not supported, because Java fields need names",
            ));
        }
    };

    let mut members = StructFields {
        fields: Vec::new(),
        simple: 0,
        skipped: Vec::new(),
        parent: None,
        message: None,
        cause: None,
        stack: None,
    };

    for field in named_fields.into_iter().flatten() {
        let Some(ident) = &field.ident else { continue };
        let attributes = MemberAttributes::parse(&field.attrs)?;
        let is_throwable_field = attributes.message || attributes.cause || attributes.stack;
        if is_throwable_field && !throwable {
            return Err(Error::new_spanned(
                ident,
                "message, cause and stack require #[hessian(class = .., throwable)]",
            ));
        }

        if attributes.skip {
            members.skipped.push(ident);
        } else if attributes.extends {
            if members.parent.replace((ident, &field.ty)).is_some() {
                return Err(Error::new_spanned(
                    ident,
                    "only one field can have #[hessian(extends)]",
                ));
            }
        } else if attributes.message {
            members.message = Some((ident, &field.ty));
        } else if attributes.cause {
            members.cause = Some(ident);
        } else if attributes.stack {
            members.stack = Some(ident);
        } else {
            let name = attributes
                .rename
                .unwrap_or_else(|| names::to_camel_case(ident));
            if !name.is_ascii() {
                return Err(Error::new_spanned(
                    ident,
                    "a Java field name must be ASCII; use #[hessian(rename = ..)]",
                ));
            }
            let simple = names::is_simple_java_type(&field.ty);
            members.fields.push(SerializedField {
                ident,
                ty: &field.ty,
                name,
                default: attributes.default,
                simple,
            });
        }
    }

    if throwable && members.parent.is_some() && count_throwable_fields(&members) > 0 {
        return Err(Error::new_spanned(
            &input.ident,
            "message, cause and stack must be declared in the base throwable, not in a subclass",
        ));
    }

    // The sort is stable, so each group keeps the order of declaration.
    members.fields.sort_by_key(|field| !field.simple);
    members.simple = members.fields.iter().filter(|field| field.simple).count();
    Ok(members)
}

fn count_throwable_fields(members: &StructFields<'_>) -> usize {
    usize::from(members.message.is_some())
        + usize::from(members.cause.is_some())
        + usize::from(members.stack.is_some())
}

/// Returns whether the struct holds the fields of `java.lang.Throwable` itself, rather than
/// inheriting them.
fn is_base_throwable(members: &StructFields<'_>, throwable: bool) -> bool {
    throwable && members.parent.is_none()
}

/// Generates the constants: the field names of each group, and the class with its encoded
/// definition.
fn generate_class_constants(
    members: &StructFields<'_>,
    class: &str,
    throwable: bool,
) -> TokenStream {
    let (simple, compound) = members.fields.split_at(members.simple);
    let mut simple: Vec<&str> = simple.iter().map(|field| field.name.as_str()).collect();
    let mut compound: Vec<&str> = compound.iter().map(|field| field.name.as_str()).collect();
    let own: Vec<&str> = members
        .fields
        .iter()
        .map(|field| field.name.as_str())
        .collect();

    // The class that directly represents a `Throwable` also has that class's own fields.
    if is_base_throwable(members, throwable) {
        simple.extend(["detailMessage", "cause"]);
        compound.extend(["stackTrace", "suppressedExceptions"]);
    }

    // In each group, the inherited fields follow the struct's own.
    let groups = match members.parent {
        None => quote! {
            const SIMPLE: &[&str] = &[#(#simple),*];
            const COMPOUND: &[&str] = &[#(#compound),*];
        },
        Some((_, parent)) => quote! {
            const OWN_SIMPLE: &[&str] = &[#(#simple),*];
            const OWN_COMPOUND: &[&str] = &[#(#compound),*];
            const SIMPLE: &[&str] = &__support::concat_names::<
                { OWN_SIMPLE.len() + <#parent as __support::Fields>::SIMPLE.len() },
            >(&[OWN_SIMPLE, <#parent as __support::Fields>::SIMPLE]);
            const COMPOUND: &[&str] = &__support::concat_names::<
                { OWN_COMPOUND.len() + <#parent as __support::Fields>::COMPOUND.len() },
            >(&[OWN_COMPOUND, <#parent as __support::Fields>::COMPOUND]);
        },
    };

    quote! {
        #groups
        /// The struct's own fields, excluding inherited ones, in slot order.
        const OWN: &[&str] = &[#(#own),*];
        const NAME: &str = #class;
        const FIELDS: &[&str] =
            &__support::concat_names::<{ SIMPLE.len() + COMPOUND.len() }>(&[SIMPLE, COMPOUND]);
        const DRAFT: [u8; __support::definition_len(true, NAME, FIELDS)] =
            __support::definition(true, NAME, FIELDS);
        const LAST: [u8; __support::definition_len(false, NAME, FIELDS)] =
            __support::definition(false, NAME, FIELDS);
        static TYPED: __support::Typed = __support::Typed {
            class: __support::Class { name: NAME, fields: FIELDS },
            draft: &DRAFT,
            last: &LAST,
        };
    }
}

/// Generates the struct of optional fields that is filled while an object is decoded by field name.
fn generate_slots_struct(
    input: &DeriveInput,
    members: &StructFields<'_>,
    throwable: bool,
) -> TokenStream {
    let generics = &input.generics;
    let (impl_generics, type_generics, where_clause) = generics.split_for_impl();
    let idents: Vec<_> = members.fields.iter().map(|field| field.ident).collect();
    let types = members.fields.iter().map(|field| field.ty);

    let parent = members
        .parent
        .map(|(_, ty)| quote!(__parent: <#ty as __support::Fields>::Slots,));
    let parent_default = members
        .parent
        .map(|_| quote!(__parent: ::std::default::Default::default(),));

    let mut throwable_fields = TokenStream::new();
    let mut throwable_defaults = TokenStream::new();
    if is_base_throwable(members, throwable) {
        throwable_fields = quote! {
            __message: ::std::option::Option<::std::string::String>,
            __cause: ::std::option::Option<::std::boxed::Box<__hessian::Throwable>>,
            __stack: ::std::vec::Vec<__hessian::StackFrame>,
        };
        throwable_defaults = quote! {
            __message: ::std::option::Option::None,
            __cause: ::std::option::Option::None,
            __stack: ::std::vec::Vec::new(),
        };
    }

    let phantom = phantom_type(generics);
    let slot_idents: Vec<_> = idents.iter().map(|ident| slot_ident(ident)).collect();
    quote! {
        pub struct __Slots #impl_generics #where_clause {
            #(#slot_idents: ::std::option::Option<#types>,)*
            #parent
            #throwable_fields
            __phantom: ::std::marker::PhantomData<#phantom>,
        }
        impl #impl_generics ::std::default::Default for __Slots #type_generics #where_clause {
            fn default() -> Self {
                __Slots {
                    #(#slot_idents: ::std::option::Option::None,)*
                    #parent_default
                    #throwable_defaults
                    __phantom: ::std::marker::PhantomData,
                }
            }
        }
    }
}

fn slot_ident(ident: &Ident) -> Ident {
    format_ident!("slot_{}", ident)
}

/// Returns a type that uses every generic parameter, for `PhantomData`.
fn phantom_type(generics: &Generics) -> TokenStream {
    let parts = generics.params.iter().filter_map(|param| match param {
        GenericParam::Type(param) => {
            let ident = &param.ident;
            Some(quote!(#ident))
        }
        GenericParam::Lifetime(param) => {
            let lifetime = &param.lifetime;
            Some(quote!(&#lifetime ()))
        }
        GenericParam::Const(_) => None,
    });
    quote!((#(#parts,)*))
}

/// Returns the generics with `bound` added to every type parameter.
pub(crate) fn with_bound(generics: &Generics, bound: &TokenStream) -> Generics {
    let mut generics = generics.clone();
    for param in &mut generics.params {
        if let GenericParam::Type(param) = param {
            param.bounds.push(parse_quote!(#bound));
        }
    }
    generics
}

/// Returns the generics of a `Decode` impl: `'de` outlives every lifetime, and every type parameter
/// implements `Decode`.
pub(crate) fn with_decode_bounds(generics: &Generics) -> Generics {
    let mut bounded = with_bound(generics, &quote!(__hessian::Decode<'de>));
    let lifetimes: Vec<Lifetime> = generics
        .lifetimes()
        .map(|param| param.lifetime.clone())
        .collect();
    bounded.params.insert(0, parse_quote!('de #(: #lifetimes)*));
    if lifetimes.len() > 1 {
        bounded.params[0] = parse_quote!('de: #(#lifetimes)+*);
    }
    bounded
}

/// Generates `Fields` and `Encode`. The simple and the compound fields are written separately, so
/// that a subclass can interleave its own with them.
fn generate_encode_impls(
    input: &DeriveInput,
    members: &StructFields<'_>,
    throwable: bool,
) -> TokenStream {
    let ident = &input.ident;
    let generics = with_bound(&input.generics, &quote!(__hessian::Encode));
    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, type_generics, _) = input.generics.split_for_impl();

    let (simple, compound) = members.fields.split_at(members.simple);
    let simple = simple.iter().map(|field| field.ident);
    let compound = compound.iter().map(|field| field.ident);
    // Each group ends with the parent's fields, or with those of `Throwable` itself.
    let (mut last_simple, mut last_compound) = match members.parent {
        Some((parent, _)) => (
            quote!(__support::Fields::encode_simple(&self.#parent, e, number);),
            quote!(__support::Fields::encode_compound(&self.#parent, e);),
        ),
        None => (TokenStream::new(), TokenStream::new()),
    };

    if is_base_throwable(members, throwable) {
        let message = match members.message {
            Some((message, _)) => {
                quote!(::std::convert::Into::into(::std::clone::Clone::clone(&self.#message)))
            }
            None => quote!(::std::option::Option::Some(
                ::std::string::ToString::to_string(self)
            )),
        };
        let cause = match members.cause {
            Some(cause) => quote!(self.#cause.as_deref()),
            None => quote!(::std::option::Option::None),
        };
        let stack = match members.stack {
            Some(stack) => quote!(&self.#stack),
            None => quote!(&[]),
        };
        last_simple = quote! {
            let message: ::std::option::Option<::std::string::String> = #message;
            __support::write_head(e, number, message.as_deref(), #cause);
        };
        last_compound = quote!(__support::write_tail(e, #stack, &[]););
    }

    quote! {
        impl #impl_generics __support::Fields for #ident #type_generics #where_clause {
            const SIMPLE: &'static [&'static str] = SIMPLE;
            const COMPOUND: &'static [&'static str] = COMPOUND;
            type Slots = __Slots #type_generics;

            #[inline]
            fn encode_simple(&self, e: &mut __hessian::Encoder<'_>, number: u32) {
                #(__hessian::Encode::encode(&self.#simple, e);)*
                #last_simple
            }

            #[inline]
            fn encode_compound(&self, e: &mut __hessian::Encoder<'_>) {
                #(__hessian::Encode::encode(&self.#compound, e);)*
                #last_compound
            }
        }

        impl #impl_generics __hessian::Encode for #ident #type_generics #where_clause {
            fn encode(&self, e: &mut __hessian::Encoder<'_>) {
                let number = __support::next_number(e);
                e.object_of(&TYPED);
                __support::Fields::encode_simple(self, e, number);
                __support::Fields::encode_compound(self, e);
            }
        }
    }
}

/// Generates `ReadFields` and `Decode`. A value is read from an object or a map by field name, or
/// by position if its class definition matches exactly.
fn generate_decode_impls(
    input: &DeriveInput,
    members: &StructFields<'_>,
    class: &str,
    attributes: &TypeAttributes,
) -> TokenStream {
    let ident = &input.ident;
    let throwable = attributes.throwable;
    let mut generics = with_decode_bounds(&input.generics);
    // Decoding uses the `Fields` trait, whose impl requires `Encode`.
    for param in &mut generics.params {
        if let GenericParam::Type(param) = param {
            param.bounds.push(parse_quote!(__hessian::Encode));
        }
    }

    let (impl_generics, _, where_clause) = generics.split_for_impl();
    let (_, type_generics, _) = input.generics.split_for_impl();
    let read_field = generate_read_field(members, throwable);
    let finish = generate_finish(members, class, attributes.default);
    let exact = generate_exact_match_path(members, throwable);

    quote! {
        impl #impl_generics __support::ReadFields<'de> for #ident #type_generics #where_clause {
            fn read_field(
                slots: &mut Self::Slots,
                name: &[u8],
                guess: &mut usize,
                d: &mut __hessian::Decoder<'de>,
                number: u32,
            ) -> __hessian::Result<bool> {
                #read_field
            }

            fn finish(slots: Self::Slots, d: &__hessian::Decoder<'de>) -> __hessian::Result<Self> {
                #finish
            }
        }

        impl #impl_generics __hessian::Decode<'de> for #ident #type_generics #where_clause {
            fn decode(d: &mut __hessian::Decoder<'de>) -> __hessian::Result<Self> {
                let offset = d.position();
                match d.object_or_map(&TYPED)? {
                    ::std::option::Option::Some(__support::Found::Object(head, exact)) => {
                        #exact
                        __support::read_fields(d, head)
                    }
                    ::std::option::Option::Some(__support::Found::Map(head)) => {
                        __support::read_entries(d, head)
                    }
                    ::std::option::Option::None => {
                        ::std::result::Result::Err(__support::null(offset, #class))
                    }
                }
            }
        }
    }
}

/// Generates the fast path for a class definition that matches the struct exactly. It reads the
/// fields in order, without name lookups.
fn generate_exact_match_path(members: &StructFields<'_>, throwable: bool) -> TokenStream {
    if members.parent.is_some() || throwable {
        return TokenStream::new();
    }

    let idents: Vec<_> = members.fields.iter().map(|field| field.ident).collect();
    let prefixed: Vec<_> = idents.iter().map(|ident| slot_ident(ident)).collect();
    let skipped = &members.skipped;
    quote! {
        if exact {
            #(let #prefixed = __hessian::Decode::decode(d)?;)*
            d.object_end(head)?;
            return ::std::result::Result::Ok(Self {
                #(#idents: #prefixed,)*
                #(#skipped: ::std::default::Default::default(),)*
            });
        }
    }
}

fn generate_read_field(members: &StructFields<'_>, throwable: bool) -> TokenStream {
    let indices = 0..members.fields.len();
    let prefixed = members.fields.iter().map(|field| slot_ident(field.ident));
    let rest = match members.parent {
        Some((_, parent)) => quote! {
            <#parent as __support::ReadFields<'de>>::read_field(&mut slots.__parent, name, guess, d, number)
        },
        None if throwable => quote! {
            match name {
                b"detailMessage" => slots.__message = __hessian::Decode::decode(d)?,
                b"cause" => slots.__cause = __support::read_cause(d, number)?,
                b"stackTrace" => slots.__stack = __hessian::Decode::decode(d)?,
                _ => return ::std::result::Result::Ok(false),
            }
            ::std::result::Result::Ok(true)
        },
        None => quote!(::std::result::Result::Ok(false)),
    };

    // A superclass may have a field of the same name. SOFA Hessian sends it second, so it is passed
    // on to the parent. Dubbo sends it first.
    let replaces = match members.parent {
        Some(_) => quote!(false),
        None => quote!(__support::last_field_wins(d)),
    };

    quote! {
        match __support::find(OWN, name, guess) {
            #(::std::option::Option::Some(#indices) if slots.#prefixed.is_none() || #replaces => {
                slots.#prefixed = ::std::option::Option::Some(__hessian::Decode::decode(d)?);
                return ::std::result::Result::Ok(true);
            })*
            _ => {}
        }
        #rest
    }
}

/// Generates the expression that builds the struct from its slots. A missing field takes its value
/// from the struct's `Default` if `has_defaults` applies, and otherwise from its own default or
/// fallback.
fn generate_finish(members: &StructFields<'_>, class: &str, has_defaults: bool) -> TokenStream {
    let fields = members.fields.iter().map(|field| {
        let ident = field.ident;
        let ty = field.ty;
        let name = &field.name;
        let slot = slot_ident(field.ident);
        let missing = if field.default {
            quote!(::std::default::Default::default())
        } else {
            quote! {
                __support::missing(d, || {
                    #[allow(unused_imports)]
                    use __support::{AbsentDefault as _, AbsentNone as _};
                    (&__support::Absent::<#ty>::new()).fallback()
                }, #class, #name)?
            }
        };

        let default = has_defaults.then(|| {
            quote! {
                ::std::option::Option::None if __support::applies_defaults(d) => {
                    <Self as ::std::default::Default>::default().#ident
                }
            }
        });

        quote! {
            #ident: match slots.#slot {
                ::std::option::Option::Some(value) => value,
                #default
                ::std::option::Option::None => #missing,
            },
        }
    });

    let skipped = &members.skipped;
    let parent = members.parent.map(|(ident, ty)| {
        quote!(#ident: <#ty as __support::ReadFields<'de>>::finish(slots.__parent, d)?,)
    });
    let message = members.message.map(|(ident, ty)| {
        if names::is_simple_java_type(ty) && quote!(#ty).to_string().starts_with("Option") {
            quote!(#ident: slots.__message,)
        } else {
            quote!(#ident: slots.__message.unwrap_or_default().into(),)
        }
    });
    let cause = members.cause.map(|ident| quote!(#ident: slots.__cause,));
    let stack = members.stack.map(|ident| quote!(#ident: slots.__stack,));

    quote! {
        ::std::result::Result::Ok(Self {
            #(#fields)*
            #(#skipped: ::std::default::Default::default(),)*
            #parent
            #message
            #cause
            #stack
        })
    }
}

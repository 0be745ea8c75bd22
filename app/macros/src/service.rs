use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::parse::Parser;
use syn::{Error, Ident, ItemTrait, LitStr, Result, TraitItem, parse_quote};

use crate::method::Method;

const CODECS: [&str; 4] = ["hessian", "fastjson2", "json", "protobuf"];

/// Parsed arguments of `#[diwan::service(...)]`.
struct Arguments {
    interface: String,
    version: String,
    codecs: Vec<Ident>,
}

impl Arguments {
    /// Parses the arguments of `#[diwan::service]`. Only `interface` is required.
    fn parse(tokens: TokenStream) -> Result<Self> {
        let mut interface = None;
        let mut version = "1.0".to_owned();
        let mut codecs = Vec::new();

        let parser = syn::meta::parser(|meta| {
            if meta.path.is_ident("interface") {
                interface = Some(meta.value()?.parse::<LitStr>()?.value());
            } else if meta.path.is_ident("version") {
                version = meta.value()?.parse::<LitStr>()?.value();
            } else if meta.path.is_ident("codecs") {
                meta.parse_nested_meta(|codec| {
                    let ident = codec.path.require_ident()?.clone();
                    if !CODECS.iter().any(|supported| ident == supported) {
                        return Err(
                            codec.error("expected `hessian`, `fastjson2`, `json` or `protobuf`")
                        );
                    }
                    codecs.push(ident);
                    Ok(())
                })?;
            } else {
                return Err(meta.error("expected `interface`, `version` or `codecs(...)`"));
            }
            Ok(())
        });
        parser.parse2(tokens)?;

        if codecs.is_empty() {
            codecs.push(Ident::new("hessian", Span::call_site()));
        }
        if has_codec(&codecs, "fastjson2") && !has_codec(&codecs, "hessian") {
            let message = "the codec `fastjson2` needs `hessian`";
            return Err(Error::new(Span::call_site(), message));
        }

        let interface = interface.ok_or_else(|| {
            Error::new(
                Span::call_site(),
                "missing the Java interface name, such as `interface = \"com.x.Hello\"`",
            )
        })?;
        Ok(Self {
            interface,
            version,
            codecs,
        })
    }
}

pub(crate) fn has_codec(codecs: &[Ident], name: &str) -> bool {
    codecs.iter().any(|codec| codec == name)
}

/// Expands `#[diwan::service]` into the trait, a server type that wraps an implementation of it,
/// and a typed client.
pub(crate) fn expand_service(arguments: TokenStream, mut item: ItemTrait) -> Result<TokenStream> {
    let arguments = Arguments::parse(arguments)?;

    if !item.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &item.generics,
            "a service cannot be generic",
        ));
    }

    let methods = item
        .items
        .iter_mut()
        .map(|member| match member {
            TraitItem::Fn(function) => Method::parse_and_rewrite(function),
            other => Err(Error::new_spanned(
                other,
                "a service trait can only contain methods",
            )),
        })
        .collect::<Result<Vec<_>>>()?;

    item.supertraits.push(parse_quote!(::core::marker::Send));
    item.supertraits.push(parse_quote!(::core::marker::Sync));
    item.supertraits.push(parse_quote!('static));

    let server = generate_server(&item, &arguments, &methods);
    let client = generate_client(&item, &arguments, &methods);
    Ok(quote! {
        #item
        #server
        #client
    })
}

/// Returns the name of the private type that holds the client's methods and the codec functions.
fn method_table_name(item: &ItemTrait) -> Ident {
    format_ident!("{}Methods", item.ident)
}

/// Generates the server type, which implements `Service` for any implementation of the trait.
fn generate_server(item: &ItemTrait, arguments: &Arguments, methods: &[Method]) -> TokenStream {
    let Arguments {
        interface,
        version,
        codecs,
    } = arguments;
    let visibility = &item.vis;
    let name = &item.ident;
    let server = format_ident!("{name}Server");
    let table = method_table_name(item);

    let descriptors = methods.iter().map(|method| method.descriptor(&table));
    let workers = methods.iter().map(|method| method.worker(&table, codecs));
    let has_fastjson2 = has_codec(codecs, "fastjson2");
    let server_about =
        format!("Serves `{interface}:{version}` with an implementation of [`{name}`].");

    quote! {
        #[doc = #server_about]
        #visibility struct #server<S>(::std::sync::Arc<S>);

        impl<S: #name> #server<S> {
            /// Creates the service from an implementation.
            pub fn new(service: S) -> Self {
                Self(::std::sync::Arc::new(service))
            }

            /// Creates the service from a shared implementation.
            pub fn shared(service: ::std::sync::Arc<S>) -> Self {
                Self(service)
            }
        }

        impl<S: #name> ::diwan::rpc::Service for #server<S> {
            fn descriptor(&self) -> ::diwan::rpc::server::ServiceDescriptor {
                ::diwan::rpc::server::ServiceDescriptor {
                    interface: #interface,
                    version: #version,
                    methods: ::std::vec![#(#descriptors),*],
                }
            }

            fn worker(&self) -> ::std::vec::Vec<::std::rc::Rc<dyn ::diwan::rpc::server::MethodWorker>> {
                ::std::vec![#(#workers),*]
            }

            fn has_fastjson2(&self) -> bool {
                #has_fastjson2
            }
        }
    }
}

/// Generates the typed client and the method table.
fn generate_client(item: &ItemTrait, arguments: &Arguments, methods: &[Method]) -> TokenStream {
    let Arguments {
        interface,
        version,
        codecs,
    } = arguments;
    let visibility = &item.vis;
    let name = &item.ident;
    let client = format_ident!("{name}Client");
    let table = method_table_name(item);

    let fields = methods.iter().map(Method::client_field);
    let values = methods.iter().map(|method| method.client_value(&table));
    let tables = methods.iter().map(|method| method.codec_function(codecs));
    let calls = methods.iter().map(Method::client_method);
    let client_about = format!("Calls `{interface}:{version}`.");

    quote! {
        #[doc = #client_about]
        #[derive(Clone)]
        #visibility struct #client {
            consumer: ::diwan::rpc::Consumer,
            methods: ::std::sync::Arc<#table>,
            options: ::diwan::rpc::client::CallOptions,
        }

        struct #table {
            #(#fields,)*
        }

        #[allow(clippy::type_complexity)]
        impl #table {
            #(#tables)*
        }

        impl ::diwan::rpc::ServiceClient for #client {
            const INTERFACE: &'static str = #interface;
            const VERSION: &'static str = #version;

            fn over(consumer: ::diwan::rpc::Consumer) -> Self {
                let methods = ::std::sync::Arc::new(#table { #(#values,)* });
                Self { consumer, methods, options: ::core::default::Default::default() }
            }
        }

        // The Java interface determines the number of parameters.
        #[allow(clippy::too_many_arguments)]
        impl #client {
            /// Returns a clone of this client that uses `options` for its calls.
            pub fn with(&self, options: ::diwan::rpc::client::CallOptions) -> Self {
                Self { options, ..self.clone() }
            }

            #(#calls)*
        }
    }
}

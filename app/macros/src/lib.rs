//! `#[diwan::service]`: from a trait of async functions to the server's dispatcher and a typed client.
//! `#[diwan::transactional]`: an async function as a distributed transaction.
//! `#[diwan::guarded]`: a function that rules limit.
//! `#[diwan::traced]`: a function that is a span.
//! `#[diwan::main]`: a program of a function that says what an application offers.

#![warn(missing_docs)]

mod guarded;
mod main_function;
mod method;
mod service;
mod traced;
mod transactional;

use proc_macro::TokenStream;
use syn::{ItemFn, ItemTrait, parse_macro_input};

/// Makes a SOFARPC service of a trait.
///
/// ```text
/// #[diwan::service(interface = "com.x.Hello", version = "1.0")]
/// pub trait Hello {
///     async fn say(&self, name: String) -> String;
///     async fn pay(&self, cents: i64) -> Result<i64, PaymentException>;
///     #[rpc(oneway)]
///     async fn note(&self, text: String);
///     /// Not async: runs on the pool for blocking work.
///     fn digest(&self, bytes: Bytes) -> String;
/// }
/// ```
///
/// For a trait `Hello` this makes `HelloServer<S>`, to be published by a server, and `HelloClient`. A method's Java
/// name is its name in camel case unless `#[rpc(name = "...")]` says otherwise; `Result<T, E>` declares the exception
/// `E`. `codecs(hessian, json, protobuf)` tells which codecs the service speaks (Hessian alone if it is not given);
/// the client speaks the first.
#[proc_macro_attribute]
pub fn service(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemTrait);
    service::expand(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Guards a function by the rules of a resource. It returns a `Result`, whose error is made from `diwan::guard::Refused` where a rule does
/// not let it begin; an `Err` counts as a failure for circuit breakers.
///
/// ```text
/// #[diwan::guarded("pay")]
/// async fn pay(cents: i64) -> Result<(), PaymentError> { ... }
/// ```
#[proc_macro_attribute]
pub fn guarded(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    guarded::expand(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Makes each call of a function a span, named after it or as is said. Calls that it makes are below it; an `Err` says that it has failed.
///
/// ```text
/// #[diwan::traced]
/// async fn book(amount: i64) -> Result<(), BookingError> {
///     diwan::trace::set("amount", amount);
///     ...
/// }
/// ```
#[proc_macro_attribute]
pub fn traced(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    traced::expand(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Makes a distributed transaction of an async function that returns a `Result`: `Ok` commits, `Err` rolls back.
///
/// ```text
/// #[diwan::transactional(name = "transfer", timeout_ms = 10_000)]
/// async fn transfer(from: &str, to: &str, cents: i64) -> Result<(), TransferError> { ... }
/// ```
///
/// If it is called in a transaction it takes part, and whoever has begun that one decides; `propagation = "..."` with `required`,
/// `requires_new`, `supports`, `not_supported`, `never` or `mandatory` says otherwise. Without `name` it is the function's, without
/// `timeout_ms` a minute. `client = expression` is the `TxClient`, the one that was installed if it is not given. The error type is made from
/// `diwan::tx::TransactionError` where the transaction itself fails.
#[proc_macro_attribute]
pub fn transactional(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    transactional::expand(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Makes a program of a function from an application's settings to what it offers. It starts and stops as `diwan::boot` describes.
///
/// ```text
/// #[diwan::main]
/// async fn main(app: App<Settings>) -> Result<App> {
///     let db = Db::open(&app.settings.db).await?;
///     Ok(app.check(db.clone()).serve(HelloServer::new(Polite { db })))
/// }
/// ```
///
/// It is no more than `fn main() -> ExitCode { diwan::boot::run(name, version, function) }`.
#[proc_macro_attribute]
pub fn main(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    main_function::expand(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

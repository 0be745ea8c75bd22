//! Attribute macros of the Diwan SDK.
//!
//! - `#[diwan::service]` generates a server dispatcher and a typed client from a trait.
//! - `#[diwan::transactional]` runs an async function in a distributed transaction.
//! - `#[diwan::guarded]` applies rate limits and circuit breakers to a function.
//! - `#[diwan::traced]` records each call of a function as a span.
//! - `#[diwan::job]` makes a function the handler of scheduled jobs.
//! - `#[diwan::main]` generates `main` from an application's start function.

#![warn(missing_docs)]

mod guarded;
mod job;
mod main_function;
mod method;
mod route;
mod service;
mod traced;
mod transactional;

use proc_macro::TokenStream;
use syn::{ItemFn, ItemTrait, parse_macro_input};

/// Defines an RPC service from a trait.
///
/// For a trait `Hello`, this generates `HelloServer<S>`, which a server publishes, and
/// `HelloClient`.
///
/// A method's Java name is its Rust name in camel case, unless `#[rpc(name = "...")]` overrides it.
/// A return type of `Result<T, E>` declares the exception `E`.
///
/// A method whose only parameter or whose result is a `Streaming<T>` is a streaming method of
/// Triple. `#[rpc(http = "GET /orders/{id}")]` gives a method its own route in the REST binding.
///
/// `codecs(hessian, fastjson2, json, protobuf)` lists the codecs that the service supports. The
/// default is Hessian only. The client uses the first codec in the list.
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
#[proc_macro_attribute]
pub fn service(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemTrait);
    service::expand_service(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Applies the rules of the named resource to a function.
///
/// The function must return a `Result`. If a rule blocks the call, the error is converted from
/// `diwan::guard::Blocked`. An `Err` from the function counts as a failure for circuit breakers.
///
/// ```text
/// #[diwan::guarded("pay")]
/// async fn pay(cents: i64) -> Result<(), PaymentError> { ... }
/// ```
#[proc_macro_attribute]
pub fn guarded(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    guarded::expand_guarded(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Records each call of a function as a span.
///
/// The span is named after the function, unless a name is given. Calls that the function makes
/// become child spans. An `Err` result marks the span as failed.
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
    traced::expand_traced(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Runs an async function in a distributed transaction. The function must return a `Result`: `Ok`
/// commits and `Err` rolls back.
///
/// By default, a call inside an existing transaction joins it, and the initiator of that
/// transaction decides the outcome. If the transaction itself fails, the function's error is
/// converted from `diwan::tx::TransactionError`.
///
/// # Arguments
///
/// - `name`: transaction name. Defaults to the function name.
/// - `timeout_ms`: transaction timeout. Defaults to one minute.
/// - `propagation = "..."`: `required` (the default), `requires_new`, `supports`, `not_supported`,
///   `never` or `mandatory`.
/// - `client = expression`: the `TxClient` to use. Defaults to the installed client.
///
/// ```text
/// #[diwan::transactional(name = "transfer", timeout_ms = 10_000)]
/// async fn transfer(from: &str, to: &str, cents: i64) -> Result<(), TransferError> { ... }
/// ```
#[proc_macro_attribute]
pub fn transactional(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    transactional::expand_transactional(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Makes a function the handler of scheduled jobs. It has the function's name, unless one is given.
///
/// The first parameter is the `diwan::job::Run`. The macro replaces the function with one that takes
/// the other parameters and returns a `diwan::job::Handler`. Each run receives clones of them. A
/// function that is not async runs on a thread for blocking work.
///
/// ```text
/// #[diwan::job("settle")]
/// async fn settle(run: Run, db: Db) -> Result<String, DbError> { ... }
///
/// Executor::builder("bank").handler(settle(db)).start().await?
/// ```
#[proc_macro_attribute]
pub fn job(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    job::expand_job(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

/// Generates `main` from an application's start function, which receives the settings and returns
/// the services. See `diwan::boot` for the startup and shutdown sequence.
///
/// The expansion is `fn main() -> ExitCode { diwan::boot::run(name, version, function) }`.
///
/// ```text
/// #[diwan::main]
/// async fn main(app: App<Settings>) -> Result<App> {
///     let db = Db::open(&app.settings.db).await?;
///     Ok(app.check(db.clone()).serve(HelloServer::new(Polite { db })))
/// }
/// ```
#[proc_macro_attribute]
pub fn main(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let item = parse_macro_input!(item as ItemFn);
    main_function::expand_main(arguments.into(), item)
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

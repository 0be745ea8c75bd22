//! The `proxywasm` filter, which runs WebAssembly modules written for the proxy-wasm ABI
//! (`proxy-wasm/spec:abi-versions/v0.2.1/README.md`).
//!
//! A [`Plugin`] is a compiled module with its configuration. Each worker runs one `instance` of it,
//! in which every request has a [`Stream`]. The `sandbox` executes the module and undoes a callback
//! that traps. `abi` and `wasi` are the functions that the module imports, and `host` is their state.

mod abi;
mod fuel;
mod globals;
mod host;
mod http;
mod instance;
mod plugin;
mod properties;
mod sandbox;
mod shared;
mod stream;
mod wasi;

pub(crate) use abi::fuzz_inputs;
pub(crate) use host::Side;
pub(crate) use http::{filter_request, filter_response};
pub(crate) use instance::Instances;
pub(crate) use plugin::{Plugin, Plugins};
pub(crate) use shared::write_metrics;
pub(crate) use stream::Stream;

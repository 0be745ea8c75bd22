//! Diwan's implementation of the interop test services and their clients. `interop/java` is the
//! specification, and `interop/README.md` lists the tested pairs.
//!
//! [`Kitchen`] covers every Hessian type, [`PbKitchen`] uses protocol buffers, and [`Greeting`] is
//! the request for Bolt without SOFARPC. Start reading at [`cases`], which tests any server of
//! these services.

pub mod bindings;
pub mod cases;
mod dates;
mod everything;
mod greeting;
mod kitchen;
mod menu;
mod node;
mod numbers;
mod protobuf;

pub mod samples;
mod server;
mod service;
#[cfg(test)]
mod tests;

pub use everything::{Everything, Times};
pub use greeting::{Greeter, Greeting, GreetingCalls};
pub use kitchen::{Kitchen, KitchenClient, KitchenServer};
pub use menu::{Dish, Drawer, Item, KitchenException, Knife, LinkedList, Pan, Spice, Tag, Tool};
pub use node::{Node, build_ring, count_reachable, graph_text, swap_peers};
pub use protobuf::{Cook, Heat, NotCooked, PbKitchen, PbKitchenClient, PbKitchenServer, PbService};
pub use server::{serve_until_terminated, server_builder};
pub use service::KitchenService;

/// An error that is only printed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

//! Authentication and authorisation for every port of a node.

mod allow_list;
mod secret;

pub use allow_list::{AllowList, InvalidNetwork};
pub use secret::{constant_time_eq, random_bytes, random_token};

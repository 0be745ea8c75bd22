//! The replicated state machine that stores all configurations.

mod command;
mod configs;
mod entry;
mod key;
mod release;
mod snapshot;

pub use command::{Command, CommandResult, Publish, Rejection};
pub use configs::{Configs, Item, RELEASES_KEPT};
pub use key::{Key, KeyError};
pub use release::{About, Audience, Client, Deletion, GrayRelease, Release, md5_of};

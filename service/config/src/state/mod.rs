//! The replicated state machine that stores all configurations.

mod approvals;
mod batch;
mod command;
mod configs;
mod entry;
mod import;
mod key;
mod locks;
mod placeholder;
mod proposal;
mod release;
mod secrets;
mod self_description;
mod snapshot;

pub use approvals::{Announcement, Approvals};
pub use command::{Command, CommandResult, Publish, Rejection};
pub use configs::{Configs, GRAYS_MAX, Item, RELEASES_KEPT};
pub use import::{Import, PastRelease};
pub use key::{Key, KeyError};
pub use locks::{LockChange, LockHolder};
pub use placeholder::{
    InvalidPlaceholder, has_placeholder, is_secret_name, placeholder_names, replace_placeholders,
};
pub use proposal::{Comment, Decision, Proposal, ProposedChange};
pub use release::{About, Audience, Client, Deletion, GrayRelease, KeptMetadata, Release, md5_of};
pub use secrets::{Ciphertext, Secret, SecretChange, SecretRejection, Secrets};
pub use self_description::ai_groups;

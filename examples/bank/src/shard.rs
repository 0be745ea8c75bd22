//! Account ranges, and the registry client that finds the service for each range.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use diwan::rpc::SetupError;
use diwan::rpc::registry::{RegistryClient, RegistryOptions, Servers};

/// A half-open range of account numbers, such as `0..500`. One account service stores a range at a
/// time, and uses it as its unique ID in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    from: u32,
    to: u32,
}

impl Shard {
    /// Creates the range `from..to`.
    pub fn new(from: u32, to: u32) -> Self {
        Self { from, to }
    }

    pub(crate) fn range(self) -> Range<u32> {
        self.from..self.to
    }

    /// Returns the unique ID of the shard's service, such as `0-500`.
    pub(crate) fn unique_id(self) -> String {
        format!("{}-{}", self.from, self.to)
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.from, self.to)
    }
}

/// Error from parsing a [`Shard`].
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not of the form 0..500")]
pub struct ParseShardError {
    text: String,
}

impl FromStr for Shard {
    type Err = ParseShardError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (from, to) = text.split_once("..")?;
            let from = from.parse().ok()?;
            let to = to.parse().ok()?;
            (from < to).then_some(Self { from, to })
        };
        parse().ok_or_else(|| ParseShardError {
            text: text.to_owned(),
        })
    }
}

/// Starts a registry client that fetches the server list from `addresses`.
pub(crate) fn start_registry_client(
    app: &str,
    addresses: &[String],
) -> Result<RegistryClient, SetupError> {
    RegistryClient::start(RegistryOptions {
        app: Some(app.to_owned()),
        ..RegistryOptions::new(Servers::Ask(addresses.to_vec()))
    })
}

//! Options that several commands share.

use clap::{Arg, Args};
use diwan_app_admin_client::{Address, AddressError};
use diwan_wire_admin::ListQuery;

pub(crate) const DEFAULT_ADMIN: &str = "127.0.0.1:8790";

/// The options that select a node and the output format.
#[derive(Args)]
#[command(next_display_order = 100)]
pub(crate) struct Node {
    /// Admin API of the node: HOST, HOST:PORT or a URL; https:// logs in with $DIWAN_USER and $DIWAN_PASSWORD
    #[arg(long, value_name = "ADDRESS", global = true)]
    #[arg(default_value = DEFAULT_ADMIN, value_parser = parse_admin_address)]
    pub(crate) admin: Address,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Maximum time to wait for each response
    #[arg(long, alias = "timeout-ms", value_name = "DURATION", global = true)]
    #[arg(default_value = "10s", value_parser = diwan_core_terminal::time::parse_millis)]
    pub(crate) request_timeout: u64,
}

pub(crate) fn parse_admin_address(text: &str) -> Result<Address, AddressError> {
    Address::parse(text, 8790)
}

/// The options that select the entries of a list.
#[derive(Args)]
pub(crate) struct Filter {
    /// List only entries whose name contains this string
    #[arg(long, alias = "contains", value_name = "TEXT")]
    pub(crate) filter: Option<String>,
    /// Maximum number of entries
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
}

impl Filter {
    pub(crate) fn query(&self) -> ListQuery {
        ListQuery::new(self.filter.as_deref().unwrap_or_default(), self.limit)
    }
}

/// Returns a function for `mut_arg` that gives a shared option a default in one command.
pub(crate) fn with_default(value: &'static str) -> impl FnOnce(Arg) -> Arg {
    move |argument| argument.default_value(value)
}

/// Returns a function for `mut_arg` that describes a shared option in one command.
pub(crate) fn with_help(text: &'static str) -> impl FnOnce(Arg) -> Arg {
    move |argument| argument.help(text)
}

/// The subcommand of an object that can only be listed.
#[derive(clap::Subcommand)]
pub(crate) enum List {
    /// Print the list
    List(Filter),
}

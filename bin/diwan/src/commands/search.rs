//! `diwan search`: finds objects of all roles by name or ID.

use std::process::ExitCode;

use clap::Args;
use diwan_core_terminal::columns;
use diwan_wire_admin::overview::{SearchQuery, SearchResults};

use super::{Result, RunCommand};
use crate::options::Node;

#[derive(Args)]
pub(super) struct Search {
    /// Part of a name, or a whole ID or message key
    text: String,
    /// Maximum number of results of each kind
    #[arg(long, value_name = "N", default_value_t = 5)]
    limit: usize,
    #[command(flatten)]
    node: Node,
}

impl RunCommand for Search {
    const ABOUT: &'static str =
        "Find a configuration, service, job, message or trace by name or ID";

    fn run(self) -> Result<ExitCode> {
        let query = SearchQuery {
            q: self.text,
            limit: Some(self.limit),
        };
        let request = self.node.api("/search").get(&[]).query(&query);
        request.print(|results: SearchResults| {
            results
                .warnings
                .iter()
                .for_each(|warning| eprintln!("note: {warning}"));
            columns!(for hit in results.hits;
                "KIND" => format!("{:?}", hit.kind).to_lowercase(), "NAME" => hit.name,
                "ID" => hit.id)
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

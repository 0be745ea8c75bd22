//! Lists the public API of the released crates, and compares it with the recorded listings.
//!
//! [`workspace`] runs rustdoc, [`graph`] joins its output for all crates, [`names`] finds the paths
//! by which programs reach each item, [`render`] writes the lines, and [`listing`] compares them.

mod graph;
mod listing;
mod names;
mod render;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::graph::Graph;
use crate::listing::Listing;
use crate::names::Names;
use crate::workspace::Workspace;

/// Prints the recorded lines that no longer hold, and exits with 1 if there are any.
#[derive(Parser)]
struct Arguments {
    /// Directory of the recorded listings
    listings: PathBuf,
    /// Root of the source tree
    #[arg(long, default_value = ".")]
    workspace: PathBuf,
    /// Directory for rustdoc's build
    #[arg(long, default_value = "target/api")]
    target_dir: PathBuf,
    /// Replace the listings with the current API, unless that would hide a break
    #[arg(long)]
    record: bool,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{path}: {source}")]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{command} failed: {message}")]
    Command { command: String, message: String },
    #[error(
        "rustdoc wrote format {0}, but the listings need format {expected}; use the Rust version \
         that Cargo.toml names, or update the crate public-api",
        expected = rustdoc_types::FORMAT_VERSION
    )]
    RustdocFormat(u64),
    #[error("{0} has no listings")]
    NoListings(PathBuf),
    #[error("unexpected JSON from Cargo or rustdoc: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    PublicApi(#[from] public_api::Error),
}

impl Error {
    fn for_file(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        |source| Self::File { path, source }
    }
}

/// Returns the API of a workspace. Items keep the names that they have in `recorded`.
fn list_api(workspace: &Workspace, graph: &Graph, recorded: &Listing) -> Result<Listing, Error> {
    let names = Names::find(graph, &workspace.released_crates(), &recorded.paths());

    let mut listing = render::render_items(graph, &names)?;
    workspace.list_manifests(&mut listing);
    Ok(listing)
}

fn check_listings(arguments: &Arguments) -> Result<bool, Error> {
    let recorded = Listing::read(&arguments.listings)?;
    if recorded.len() == 0 && !arguments.record {
        return Err(Error::NoListings(arguments.listings.clone()));
    }

    let workspace = Workspace::read(&arguments.workspace, &arguments.target_dir)?;
    let graph = Graph::join(workspace.document()?)?;
    let current = list_api(&workspace, &graph, &recorded)?;
    let violations = recorded.violations_by(&current);
    for violation in &violations {
        println!("{violation}");
    }
    if !violations.is_empty() {
        return Ok(false);
    }

    if arguments.record {
        list_api(&workspace, &graph, &Listing::default())?.write(&arguments.listings)?;
    }
    let added = current.len() - recorded.len();
    println!("{} released lines hold, {added} are new", recorded.len());
    Ok(true)
}

fn main() -> ExitCode {
    match check_listings(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

//! `diwan metrics delete`.

use std::process::ExitCode;

use clap::Args;
use diwan_core_terminal::{columns, replace_control_chars};
use diwan_wire_admin::metrics::{DeletedSeries, SeriesDeletion};

use crate::api::Api;
use crate::commands::Result;

#[derive(Args)]
pub(super) struct Delete {
    /// PromQL selector, such as 'requests_total{job="search"}'
    selector: String,
    /// Delete the series; without this option, they are only counted
    #[arg(long)]
    yes: bool,
}

impl Delete {
    pub(super) fn run(self, api: Api<'_>) -> Result<ExitCode> {
        let deletion = SeriesDeletion {
            selector: self.selector,
            dry_run: !self.yes,
        };

        let format_result = |result: &DeletedSeries| {
            let mut text =
                columns!(for (node, count) in &result.series; "NODE" => node, "SERIES" => *count);
            for error in &result.errors {
                text += &format!("error: {}\n", replace_control_chars(error));
            }
            text + match (self.yes, result.errors.is_empty()) {
                (false, _) => "Nothing was deleted. Add --yes to delete these series.\n",
                (true, true) => "Deleted these series.\n",
                (true, false) => "Some nodes may still have the series. Repeat the command.\n",
            }
        };

        let request = api.post(&["series", "delete"]).json(&deletion);
        let result = request.print_and_return(format_result)?;
        Ok(crate::exit_code(result.errors.is_empty()))
    }
}

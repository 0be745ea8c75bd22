//! `diwan metrics config` and `diwan metrics targets`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use diwan_core_terminal::{columns, format_count, read_text, replace_control_chars};
use diwan_wire_admin::metrics::{
    IgnoredKey, PrometheusFileSummary, PrometheusFileText, ScrapeTargetList,
};
use serde_json::json;

use super::rules::print_warnings;
use crate::api::Api;
use crate::commands::Result;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Validate a file without a node, and name the keys that have no effect
    Check {
        /// YAML file in the format of Prometheus, or - for standard input
        file: PathBuf,
    },
    /// Store a file in the cluster, and apply it on all nodes
    Put {
        /// YAML file in the format of Prometheus, or - for standard input
        file: PathBuf,
    },
    /// Print the stored file, including its credentials
    Get,
    /// Delete the stored file, and stop scraping its targets
    Delete,
}

fn read_prometheus_file(file: &Path) -> Result<(String, PrometheusFileSummary)> {
    let text = read_text(file)?;
    let summary = diwan_service_metrics::check_prometheus_file(&text)
        .map_err(|error| format!("{}: {error}", file.display()))?;
    Ok((text, summary))
}

fn format_summary(heading: &str, summary: &PrometheusFileSummary) -> String {
    let mut text = format!("{heading} {}\n", format_count(summary.jobs.len(), "job"));
    for IgnoredKey { line, key, advice } in &summary.ignored_keys {
        text += &format!(
            "line {line}: `{}` has no effect: {advice}\n",
            replace_control_chars(key)
        );
    }
    text
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::Check { file } => {
                let (_, summary) = read_prometheus_file(&file)?;
                let heading = format!("{} is valid and has", file.display());
                api.node
                    .print(&json!(summary), || format_summary(&heading, &summary));
                Ok(())
            }
            Self::Put { file } => {
                let (text, _) = read_prometheus_file(&file)?;
                let request = api.put(&["config"]).json(&PrometheusFileText { text });
                request.print(|summary| format_summary("Stored prometheus.yml with", &summary))
            }
            Self::Get => api
                .get(&["config"])
                .print(|file: PrometheusFileText| file.text.replace("\r\n", "\n")),
            Self::Delete => api
                .delete(&["config"])
                .print_confirmation("Deleted prometheus.yml".to_owned()),
        }
    }
}

pub(super) fn format_targets(ScrapeTargetList { targets, warnings }: ScrapeTargetList) -> String {
    print_warnings(&warnings);
    columns!(for target in &targets;
        "JOB" => target.labels.get("job").cloned(), "INSTANCE" => target.labels.get("instance").cloned(),
        "URL" => &target.url, "HEALTH" => &target.health, "NODE" => &target.node, "ERROR" => &target.error)
}

//! `diwan metrics rules` and `diwan metrics alerts`.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use diwan_core_terminal::time::format_time;
use diwan_core_terminal::{
    ask_confirmation, columns, format_count, read_text, replace_control_chars,
};
use diwan_service_metrics::rules::{check_rule_file, rule_names};
use diwan_wire_admin::alerts::{ActiveAlert, AlertList, RuleFile, RuleKind, RuleList, RuleStatus};
use serde_json::json;

use crate::api::Api;
use crate::commands::Result;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the rules with their state and their last error
    List,
    /// Print a rule file; `builtin` has the built-in alerts
    Get {
        /// Name of the rule file
        name: String,
    },
    /// Create or replace a rule file
    Put {
        /// YAML file in the format of Prometheus, or - for standard input
        file: PathBuf,
        /// Name under which the file is stored; the default is its name without the extension
        #[arg(long)]
        name: Option<String>,
        /// Do not ask for confirmation before replacing a file of which no rule would remain
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete a rule file, and resolve its alerts
    Delete {
        /// Name of the rule file
        name: String,
    },
    /// Validate rule files without a node
    Check {
        /// YAML files in the format of Prometheus
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Disable a built-in alert
    Disable {
        /// Name of the alert
        alert: String,
    },
    /// Enable a built-in alert again
    Enable {
        /// Name of the alert
        alert: String,
    },
}

/// Reads and validates a rule file. Returns its text and the number of its rules.
fn read_rule_file(file: &Path) -> Result<(String, usize)> {
    let text = read_text(file)?;
    let count = check_rule_file(&text).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok((text, count))
}

/// Writes the text of a rule file to a new file in the temporary directory, and returns its path.
fn save_copy(name: &str, text: &str) -> io::Result<PathBuf> {
    let file_name = format!("diwan-rules-{name}-{}.yml", diwan_core_clock::unix_ms());
    let path = std::env::temp_dir().join(file_name);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    file.write_all(text.as_bytes())?;
    Ok(path)
}

/// Preserves the text of a rule file that is about to be replaced, and returns how to restore it.
fn preserve_rule_file(name: &str, text: &str) -> String {
    match save_copy(name, text) {
        Ok(path) => format!(
            "to restore the previous file, run `diwan metrics rules put {} --name {name}`",
            path.display()
        ),
        Err(error) => {
            text.lines()
                .for_each(|line| eprintln!("{}", replace_control_chars(line)));
            format!("the previous file is printed above, because it cannot be saved: {error}")
        }
    }
}

/// Stores a rule file. If that removes rules, it warns of them and keeps the previous text. The
/// files of two teams often have the same name, such as `alerts.yml`.
fn put_rule_file(api: Api<'_>, name: &str, file: &Path, is_confirmed: bool) -> Result {
    let (text, count) = read_rule_file(file)?;
    let previous: Option<RuleFile> = api.get(&["rules", name]).fetch_if_exists()?;
    let previous_text = previous.map(|it| it.text).unwrap_or_default();
    let previous_names = rule_names(&previous_text);
    let removed = Vec::from_iter(&previous_names - &rule_names(&text));

    let mut warnings = Vec::new();
    if !removed.is_empty() {
        let list = removed.join(", ");
        let advice = "to keep two files, store one with --name";
        let question =
            format!("This removes all rules of the stored file {name}: {list}. Continue?");
        if removed.len() == previous_names.len() && !is_confirmed && !ask_confirmation(&question)? {
            return Err(format!("cancelled; {advice}").into());
        }

        warnings.push(format!(
            "removed {list}, which the previous file {name} had; {advice}"
        ));
        warnings.push(preserve_rule_file(name, &previous_text));
    }

    let request = api.put(&["rules", name]).json(&RuleFile { text });
    request.print_confirmation(format!(
        "Stored the rule file {name} with {}",
        format_count(count, "rule")
    ))?;
    print_warnings(&warnings);
    Ok(())
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List => api.get(&["rules"]).print(format_rules),
            Self::Get { name } => api
                .get(&["rules", &name])
                .print(|file: RuleFile| file.text.replace("\r\n", "\n")),
            Self::Put { file, name, yes } => {
                let stem = file
                    .file_stem()
                    .and_then(|stem_text| stem_text.to_str())
                    .filter(|stem_text| *stem_text != "-");
                let name = name
                    .as_deref()
                    .or(stem)
                    .ok_or("specify the name of the rule file with --name")?;

                put_rule_file(api, name, &file, yes)
            }
            Self::Delete { name } => api
                .delete(&["rules", &name])
                .print_confirmation(format!("Deleted the rule file {name}")),
            Self::Check { files } => {
                let counts = files
                    .iter()
                    .map(|file| Ok((file.display().to_string(), read_rule_file(file)?.1)));
                let counts: std::collections::BTreeMap<_, _> = counts.collect::<Result<_>>()?;

                let line = |(file, count)| format!("{file}: {}\n", format_count(count, "rule"));
                api.node
                    .print(&json!(counts), || counts.iter().map(line).collect());
                Ok(())
            }
            Self::Disable { alert } => api
                .put(&["disabled-alerts", &alert])
                .print_confirmation(format!("Disabled the built-in alert {alert}")),
            Self::Enable { alert } => api
                .delete(&["disabled-alerts", &alert])
                .print_confirmation(format!("Enabled the built-in alert {alert}")),
        }
    }
}

pub(super) fn print_warnings(warnings: &[String]) {
    warnings
        .iter()
        .for_each(|warning| eprintln!("warning: {}", replace_control_chars(warning)));
}

fn format_rules(
    RuleList {
        groups,
        disabled,
        warnings,
        ..
    }: RuleList,
) -> String {
    print_warnings(&warnings);

    let state = |rule: &RuleStatus| {
        if rule.kind == RuleKind::Recording {
            "recording"
        } else {
            rule.state()
        }
    };

    let rows = groups
        .iter()
        .flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
    let mut text = columns!(for (group, rule) in rows;
        "FILE" => group.file, "GROUP" => group.name, "RULE" => rule.name, "STATE" => state(rule),
        "ALERTS" => rule.alerts.len(), "ERROR" => rule.evaluation.as_ref().and_then(|evaluation| evaluation.error.clone()));

    if !disabled.is_empty() {
        text += &format!("\nDisabled: {}\n", disabled.join(", "));
    }
    text
}

/// Returns the state of an alert, with the reason why it sends no notification.
fn describe_state(alert: &ActiveAlert) -> String {
    let state = alert.state();
    match alert.silenced_by.first() {
        Some(id) => format!("{state} (silence {id})"),
        None if alert.withheld => format!("{state} (a node is missing)"),
        None => state.to_owned(),
    }
}

pub(super) fn format_alerts(
    AlertList {
        alerts, warnings, ..
    }: AlertList,
) -> String {
    print_warnings(&warnings);
    if alerts.is_empty() {
        return "No alert is pending or firing\n".to_owned();
    }

    let rows = alerts.into_iter().map(|mut alert| {
        let name = alert.labels.remove("alertname");
        let labels = Vec::from_iter(
            alert
                .labels
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        (name, labels.join(" "), alert)
    });

    columns!(for (name, labels, alert) in rows;
        "ALERT" => name, "STATE" => describe_state(&alert), "SINCE" => format_time(alert.active_ms as u64),
        "LABELS" => labels, "SUMMARY" => alert.annotations.get("summary").cloned())
}

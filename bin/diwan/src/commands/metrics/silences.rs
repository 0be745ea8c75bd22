//! `diwan metrics silences`.

use clap::Subcommand;
use diwan_core_terminal::columns;
use diwan_core_terminal::time::{format_time, parse_millis};
use diwan_wire_admin::alerts::{NewSilence, Silence, SilenceList};

use crate::api::Api;
use crate::commands::Result;

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the silences, including those that have recently expired
    List,
    /// Create a silence
    Add {
        /// Labels of the alerts to silence, as in 'alertname="DiskFull",instance=~"db-.*"'
        #[arg(value_name = "MATCHERS")]
        selector: String,
        /// Length of the silence
        #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = parse_millis)]
        duration: u64,
        /// Start after this time instead of now, such as 30m
        #[arg(long = "in", value_name = "DURATION", value_parser = parse_millis)]
        delay: Option<u64>,
        /// Reason for the silence
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
    /// End and delete a silence
    Delete {
        /// ID of the silence
        id: u64,
    },
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        match self {
            Self::List => api.get(&["silences"]).print(format_silences),
            Self::Add {
                selector,
                duration,
                delay,
                comment,
            } => {
                let start_time =
                    |delay_ms| diwan_core_clock::unix_ms().saturating_add(delay_ms) as i64;
                let silence = NewSilence {
                    selector,
                    starts_ms: delay.map(start_time),
                    duration_ms: duration,
                    comment: comment.unwrap_or_default(),
                };
                api.post(&["silences"])
                    .json(&silence)
                    .print(|silence: Silence| {
                        let end = format_time(silence.ends_ms as u64);
                        format!("Created the silence {}, which ends at {end}\n", silence.id)
                    })
            }
            Self::Delete { id } => api
                .delete(&["silences", &id.to_string()])
                .print_confirmation(format!("Deleted the silence {id}")),
        }
    }
}

fn format_silences(SilenceList { silences, now_ms }: SilenceList) -> String {
    if silences.is_empty() {
        return "There are no silences\n".to_owned();
    }
    columns!(for silence in silences;
        "ID" => silence.id, "STATE" => silence.state(now_ms), "MATCH" => &silence.selector,
        "STARTS" => format_time(silence.starts_ms as u64), "ENDS" => format_time(silence.ends_ms as u64),
        "BY" => &silence.created_by, "COMMENT" => &silence.comment)
}

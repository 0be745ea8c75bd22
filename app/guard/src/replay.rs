//! Files of timelines: building them from recorded calls, and playing them.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead};

use serde_json::Value as Json;

use crate::timeline::{Step, Timeline, TimelineError};

/// The calls of one resource that several processes have recorded.
#[derive(Debug, Default)]
pub struct Recording {
    /// The calls and the number of missed calls, by application and process.
    processes: BTreeMap<(String, String), (Vec<Step>, u64)>,
}

impl Recording {
    /// Adds a batch of calls, and the number of calls that did not fit into the process's buffer.
    ///
    /// # Errors
    ///
    /// Fails if a call is not a valid [`Step`].
    pub fn add(
        &mut self,
        app: String,
        process: String,
        calls: Vec<Json>,
        missed: u64,
    ) -> serde_json::Result<()> {
        let (all_calls, all_missed) = self.processes.entry((app, process)).or_default();
        all_calls.extend(serde_json::from_value::<Vec<Step>>(calls.into())?);
        *all_missed += missed;
        Ok(())
    }

    /// Returns one timeline for each process. `rules` returns the rules of an application.
    pub fn into_timelines(
        self,
        resource: &str,
        rules: impl Fn(&str) -> Json,
    ) -> impl Iterator<Item = Timeline> {
        let processes = self.processes.into_iter();
        processes.map(move |((app, process), (mut calls, _))| {
            calls.sort_by_key(|call| call.at);
            let epoch_ms = calls.first().map_or(0, |call| call.at);
            calls.iter_mut().for_each(|call| call.at -= epoch_ms);
            Timeline {
                name: format!("{resource} {app} {process}"),
                epoch_ms,
                rules: rules(&app),
                script: calls,
                expect: None,
            }
        })
    }
}

/// Formats a summary, with a further line for each process that missed calls.
impl fmt::Display for Recording {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pluralize = |count: usize, noun: &str| match count {
            1 => format!("1 {noun}"),
            _ => format!("{count} {noun}s"),
        };

        let calls = self.processes.values().map(|(calls, _)| calls.len()).sum();
        let instances = pluralize(self.processes.len(), "instance");
        writeln!(
            out,
            "Recorded {} from {instances}.",
            pluralize(calls, "call")
        )?;

        for ((app, process), (_, missed)) in &self.processes {
            if *missed > 0 {
                let reason = "because the buffer was full";
                writeln!(
                    out,
                    "{app} {process}: {missed} calls were not recorded, {reason}"
                )?;
            }
        }
        Ok(())
    }
}

/// The reason why a line of a file cannot be played. Each variant starts with the line number.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The line cannot be read.
    #[error("{0}: {1}")]
    Io(usize, io::Error),
    /// The line is not a valid timeline.
    #[error("{0}: {1}")]
    Timeline(usize, TimelineError),
}

impl Timeline {
    /// Plays a file with one timeline per line, and returns the name and the decisions of each.
    /// `rules` replaces the rules with which each timeline starts.
    pub fn play_lines(
        file: impl BufRead,
        rules: Option<&Json>,
    ) -> impl Iterator<Item = Result<(String, String), ReplayError>> {
        let play = move |text: &str| {
            let mut timeline = Self::parse(text)?;
            if let Some(rules) = rules {
                timeline.rules = rules.clone();
            }
            let decisions = timeline.play()?;
            Ok((timeline.name, decisions))
        };

        (1..).zip(file.lines()).filter_map(move |(line, text)| {
            let text = match &text {
                Ok(text) => text.trim_start_matches('\u{feff}'),
                Err(_) => return text.err().map(|error| Err(ReplayError::Io(line, error))),
            };
            let played = (!text.trim().is_empty()).then(|| play(text))?;
            Some(played.map_err(|error| ReplayError::Timeline(line, error)))
        })
    }
}

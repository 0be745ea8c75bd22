//! The checks that decide the verdict, and the detailed report that `--verbose` prints.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::drive::{LineOutcome, Outage, Outcome, RunResults};
use super::limit::LOWERED_LIMIT;
use super::notices::NotificationCounts;
use super::overload::OverloadResult;
use super::verify::{Books, find_differences};
use super::{Mode, Verdict};
use crate::transfers_file::Line;

/// At least this share of the valid transfers must be done.
const DONE_PERCENT_MIN: usize = 97;
/// Maximum number of rejected lines to list individually. If there are more, they are counted by
/// reason.
const REJECTIONS_SHOWN: usize = 20;
/// Maximum number of differences to print.
const DIFFERENCES_SHOWN: usize = 10;

/// The measurements of one run.
pub(super) struct Report {
    lines: usize,
    valid: usize,
    pub(super) done: usize,
    rejected: BTreeMap<String, (usize, usize)>,
    unknown: usize,
    accounted: usize,
    latencies: Vec<Duration>,
    transfers_duration: Duration,
    pub(super) service: Outage,
    pub(super) node: Outage,
    pub(super) mode: Mode,
    pub(super) nodes: usize,
    overload: Option<OverloadResult>,
    /// Number of transfers that the lowered limit rejected, if the limit was lowered.
    over_limit: Option<usize>,
    /// Number of transactions that are still open.
    open: Option<usize>,
    notices: Option<NotificationCounts>,
    pub(super) before: i64,
    pub(super) after: i64,
    differences: Vec<String>,
    pub(super) duration: Duration,
    /// Line number and reason of each rejected line.
    rejected_lines: Vec<(usize, String)>,
    /// Whether the user supplied the file. If so, no minimum completion rate applies.
    pub(super) is_user_file: bool,
}

impl Report {
    /// Summarizes a run, and compares the books before and after it with the transfers' outcomes.
    pub(super) fn new(
        lines: &[Line],
        results: &RunResults,
        before: &Books,
        after: &Books,
        (open, notices): (Option<usize>, Option<NotificationCounts>),
        duration: Duration,
        is_user_file: bool,
    ) -> Self {
        let outcomes = &results.outcomes;
        // For each kind of rejection: its count, and the first line that it occurred in.
        let mut rejected: BTreeMap<String, (usize, usize)> = BTreeMap::new();
        let mut rejected_lines = Vec::new();
        for LineOutcome {
            number, outcome, ..
        } in outcomes
        {
            if let Outcome::Rejected(reason) | Outcome::BadLine(reason) = outcome {
                rejected
                    .entry(generalize_reason(reason))
                    .or_insert((0, *number))
                    .0 += 1;
                rejected_lines.push((*number, reason.clone()));
            }
        }

        let count = |outcome_name: &str| {
            outcomes
                .iter()
                .filter(|line| line.outcome.column_value() == outcome_name)
                .count()
        };
        let mut latencies: Vec<Duration> = outcomes
            .iter()
            .filter(|line| line.outcome == Outcome::Done)
            .map(|line| line.duration)
            .collect();
        latencies.sort_unstable();

        Self {
            lines: lines.len(),
            valid: lines.iter().filter(|line| line.content.is_ok()).count(),
            done: count("done"),
            rejected,
            unknown: count("unknown"),
            accounted: outcomes.len(),
            latencies,
            transfers_duration: results.duration,
            service: results.service,
            node: results.node,
            mode: results.mode,
            nodes: results.nodes,
            overload: results.overload,
            over_limit: results.limit_lowered.then(|| {
                let rejected_lines = outcomes.iter().filter(|line| match &line.outcome {
                    Outcome::Rejected(reason) => {
                        reason.contains(&format!("limit of {LOWERED_LIMIT}"))
                    }
                    _ => false,
                });
                rejected_lines.count()
            }),
            open,
            notices,
            before: before.total_cents(),
            after: after.total_cents(),
            differences: find_differences(outcomes, before, after),
            duration,
            rejected_lines,
            is_user_file,
        }
    }

    /// Returns the result and the description of each check.
    fn checks(&self) -> Vec<(bool, String)> {
        let mut conditions = vec![
            (
                self.before == self.after,
                "the sum of all balances is unchanged".into(),
            ),
            (
                self.differences.is_empty(),
                "after a restart from disk, every balance and booking matches the result file"
                    .into(),
            ),
            (
                self.accounted == self.lines,
                format!(
                    "{} of {} lines are accounted for",
                    self.accounted, self.lines
                ),
            ),
        ];

        conditions.extend(self.overload.iter().flat_map(OverloadResult::checks));
        if let Some(open) = self.open {
            conditions.push((
                open == 0,
                format!("{open} transactions are left open at the node"),
            ));
        }

        if let Some(count) = self.notices {
            // A transfer with an unknown outcome may also have a notification.
            let holds = !count.differ || self.unknown > 0 && count.notices >= count.transfers;
            let NotificationCounts {
                notices, transfers, ..
            } = count;
            let text = format!(
                "the message queue delivered {notices} notifications for {transfers} completed transfers"
            );
            conditions.push((holds, text));
        }

        // The remaining checks depend on the content of the built-in transfers.
        if self.is_user_file {
            let unknown = format!("{} transfers have an unknown outcome", self.unknown);
            conditions.push((self.unknown == 0, unknown));
            return conditions;
        }

        if let Some(rejected_count) = self.over_limit {
            let text = format!(
                "a rollout lowered the limit for one transfer to {LOWERED_LIMIT} under load: it rejected {rejected_count} transfers"
            );
            conditions.push((rejected_count > 0, text));
        }

        let share = (self.done * 100).checked_div(self.valid).unwrap_or(100);
        let share_text =
            format!("{share}% of the valid transfers completed (minimum {DONE_PERCENT_MIN}%)");
        conditions.push((share >= DONE_PERCENT_MIN, share_text));

        for (process_name, outage) in [("service", self.service), ("node", self.node)] {
            let count = outage.in_flight_count;
            let in_flight_text =
                format!("{count} transfers were in flight when the {process_name} was killed");
            conditions.push((count > 0, in_flight_text));
        }
        conditions
    }

    pub(super) fn verdict(&self) -> Verdict {
        let holds = self.checks().iter().all(|(holds, _)| *holds);
        if holds {
            Verdict::Passed
        } else {
            Verdict::Failed
        }
    }

    pub(super) fn rejected_count(&self) -> usize {
        self.rejected.values().map(|(count, _)| count).sum()
    }

    /// Lists the rejected lines, or counts them by reason if there are many.
    pub(super) fn rejections(&self) -> String {
        let mut text = format!("rejected        {}\n", self.rejected_count());
        if self.rejected_lines.len() <= REJECTIONS_SHOWN {
            for (line, reason) in &self.rejected_lines {
                text += &format!("  line {line}: {reason}\n");
            }
        } else {
            for (reason, (count, line)) in &self.rejected {
                text += &format!("  {count:>5}  {reason} (first in line {line})\n");
            }
        }
        text
    }

    fn percentile(&self, percent: usize) -> f64 {
        let index =
            (self.latencies.len() * percent / 100).min(self.latencies.len().saturating_sub(1));
        self.latencies
            .get(index)
            .map_or(0.0, |latency| latency.as_secs_f64() * 1e3)
    }
}

/// Removes the names and numbers from a rejection reason, so that reasons can be grouped.
fn generalize_reason(reason: &str) -> String {
    let is_specific = |word: &str| {
        let digits = word.trim_end_matches([',', '.']).trim_start_matches('A');
        !digits.is_empty()
            && digits.len() > 2
            && digits
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'-')
    };

    let reason = reason.split(", in line").next().unwrap_or_default();
    let words: Vec<&str> = reason
        .split(' ')
        .map(|word| if is_specific(word) { "\u{2026}" } else { word })
        .collect();
    words.join(" ")
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_second = self.done as f64 / self.transfers_duration.as_secs_f64().max(0.001);
        writeln!(f)?;
        writeln!(
            f,
            "transfers done  {} of {} lines, {per_second:.0}/s",
            self.done, self.lines
        )?;
        f.write_str(&self.rejections())?;

        if self.unknown > 0 {
            writeln!(f, "unknown         {}", self.unknown)?;
        }
        writeln!(
            f,
            "downtime        account service {} ms, node {} ms",
            self.service.downtime.as_millis(),
            self.node.downtime.as_millis()
        )?;
        writeln!(
            f,
            "latency         p50 {:.1} ms, p99 {:.1} ms; every response follows an fsync",
            self.percentile(50),
            self.percentile(99)
        )?;

        writeln!(f)?;
        for (holds, condition) in self.checks() {
            writeln!(
                f,
                "{}  {condition}",
                if holds { "ok    " } else { "FAILED" }
            )?;
        }

        for difference in self.differences.iter().take(DIFFERENCES_SHOWN) {
            writeln!(f, "         {difference}")?;
        }
        if self.differences.len() > DIFFERENCES_SHOWN {
            writeln!(
                f,
                "         and {} more",
                self.differences.len() - DIFFERENCES_SHOWN
            )?;
        }
        Ok(())
    }
}

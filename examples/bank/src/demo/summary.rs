//! The short summary that ends the demo's output.

use std::fmt;
use std::path::Path;

use super::report::Report;
use super::{Verdict, describe_killed_node};
use crate::money::Cents;

/// States what ran, what was killed, and whether money was lost.
pub(super) struct Summary<'a> {
    pub(super) report: &'a Report,
    pub(super) result_file: &'a Path,
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let report = self.report;
        let done = report.done;
        let mode = report.mode.name();
        writeln!(f, "\nRan      {done} transfers completed as {mode}.")?;
        let rejected = report.rejected_count();
        if rejected > 0 && report.is_user_file {
            writeln!(f, "         {rejected} were rejected.")?;
        } else if rejected > 0 {
            writeln!(
                f,
                "         {rejected} were rejected: the input contains invalid transfers on purpose."
            )?;
        }

        // A very short file finishes before the demo reaches the points at which it kills.
        let node = describe_killed_node(report.nodes);
        let outages = [(report.service, "an account service"), (report.node, &node)];
        let killed = outages
            .iter()
            .filter(|(outage, _)| !outage.downtime.is_zero());
        // Only the first line has the label.
        for (label, (outage, name)) in ["Killed", ""].iter().zip(killed) {
            writeln!(
                f,
                "{label:8} {name}, with {} transfers in flight",
                outage.in_flight_count
            )?;
        }

        let before = Cents(report.before);
        let after = Cents(report.after);
        writeln!(f, "Money    {before} CNY before, {after} CNY after")?;
        writeln!(f, "Results  {}", self.result_file.display())?;
        let seconds = report.duration.as_secs_f64();
        match report.verdict() {
            Verdict::Passed => writeln!(
                f,
                "\nNo money was lost. All checks passed in {seconds:.0} s."
            ),
            Verdict::Failed => {
                writeln!(f, "\nTHE DEMO FAILED. See the checks marked FAILED above.")
            }
        }
    }
}

/// Suggests further commands. `diwan` is the name by which the user started the binary.
pub(super) fn next_steps(diwan: &str) -> String {
    format!(
        "
Try next:
  {diwan} demo --verbose   show every check
  {diwan} demo --nodes 3   kill the leader of a three-node cluster
  {diwan} demo --keep      keep the bank running and explore it in the web console
  {diwan} server --dev     start a node for your own applications
"
    )
}

//! Dynamic rule sources: a watched file, or a Diwan node, which also receives the application's
//! statistics.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use diwan_core_http::client::{Limits, Origin, send_blocking};
use diwan_core_http::{Request, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::guard::{Guard, GuardState, Report};
use crate::record::Recorded;
use crate::rule::Rules;
use crate::tokens;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The response contains all rules of the application, so it can be large.
const LIMITS: Limits =
    Limits::new(Duration::from_secs(6), 64 << 20).with_connect_timeout(Duration::from_secs(3));
/// Maximum number of resources in one report. Those with the most calls are sent.
const REPORTED_RESOURCES_MAX: usize = 1_000;

/// Report that an application sends to a node once per second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Message {
    /// Application name.
    pub app: String,
    /// Process ID, which distinguishes instances of the same application.
    pub process: u32,
    /// Revision of the rules that the application last received from the node.
    pub revision: u64,
    /// Statistics of each resource since the previous report.
    pub resources: Vec<ResourceFigures>,
    /// Individual calls that the node asked the application to record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<Recorded>,
}

/// Statistics of one resource over one second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceFigures {
    /// Resource name.
    pub resource: String,
    /// Number of calls that passed.
    pub pass: u64,
    /// Number of calls that were blocked.
    pub refused: u64,
    /// Number of calls that failed.
    pub errors: u64,
    /// Number of calls that shadow rules would have blocked.
    pub shadowed: u64,
    /// Number of calls that were queued before they started, including those still queued.
    #[serde(default)]
    pub waiting: u64,
    /// Number of calls in flight.
    pub threads: u64,
    /// 99th percentile of the response time, in microseconds.
    pub p99_us: Option<u64>,
    /// State of each circuit breaker of the resource.
    pub breakers: Vec<crate::BreakerState>,
    /// Description of the rule that would block a call now, if any.
    pub why: Option<String>,
}

/// A node's response to a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeResponse {
    /// Current revision of the application's rules.
    pub revision: u64,
    /// All rules of the application. Present only if they differ from the reported revision.
    pub rules: Option<Json>,
    /// Resources whose calls the application should record.
    #[serde(default)]
    pub record: Vec<String>,
    /// Address of the token server for cluster flow rules.
    #[serde(default)]
    pub tokens: Option<String>,
}

impl Guard {
    /// Loads rules from a file and reloads them whenever it changes. If a later version of the file
    /// is invalid, the error is logged and the current rules stay in effect.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read initially or contains invalid rules.
    pub fn watch_file(&self, file: impl Into<PathBuf>) -> io::Result<()> {
        self.enable_host_monitoring();

        let file = file.into();
        let apply_text = |guard: &Self, text: &str| -> io::Result<()> {
            guard.set_rules(Rules::parse(text).map_err(io::Error::other)?);
            Ok(())
        };

        let mut loaded_text = std::fs::read_to_string(&file)?;
        apply_text(self, &loaded_text)?;

        let guard = self.downgrade();
        thread::Builder::new()
            .name("guard-file".into())
            .spawn(move || {
                while let Some(guard) = upgrade_after_interval(&guard) {
                    let Ok(text) = std::fs::read_to_string(&file) else {
                        continue;
                    };
                    if text != loaded_text {
                        match apply_text(&guard, &text) {
                            Ok(()) => tracing::info!(file = %file.display(), "reloaded the guard rules"),
                            Err(error) => {
                                tracing::error!(file = %file.display(), %error, "invalid rules file; keeping the current rules");
                            }
                        }
                        loaded_text = text;
                    }
                }
            })?;

        Ok(())
    }

    /// Uses the token server at `server` (`HOST:PORT`) for cluster flow rules, with `app` as the
    /// namespace. An application that [connects](Self::connect) to a node gets the token server's
    /// address from that node.
    ///
    /// # Errors
    ///
    /// Fails if the background thread cannot be spawned.
    pub fn share_limits(&self, server: &str, app: &str) -> io::Result<()> {
        tokens::use_token_server(server, app)
    }

    /// Fetches the rules of `app` from a node and reports resource statistics to it once per
    /// second. `node` is the `HOST:PORT` of the node's command center. While the node is
    /// unreachable, the last rules stay in effect.
    ///
    /// # Errors
    ///
    /// Fails if the background thread cannot be spawned.
    pub fn connect(&self, node: impl Into<String>, app: impl Into<String>) -> io::Result<()> {
        self.enable_host_monitoring();

        let node = node.into();
        let guard = self.downgrade();
        let message = Message {
            app: app.into(),
            process: std::process::id(),
            ..Message::default()
        };

        thread::Builder::new()
            .name("guard-node".into())
            .spawn(move || Self::report_periodically(&guard, &node, message))?;
        Ok(())
    }

    /// Exchanges statistics for rules with `node`, until the guard is dropped.
    fn report_periodically(guard: &Weak<GuardState>, node: &str, mut message: Message) {
        let mut previous_totals = HashMap::new();
        let mut has_warned = false;
        let mut kinds = Rules::default();

        while let Some(guard) = upgrade_after_interval(guard) {
            message.resources = guard.figures_since(&mut previous_totals);
            // Recorded calls stay in the message until a report succeeds.
            if message.recorded.is_empty() {
                message.recorded = guard.take_recorded();
            }

            match send_report(node, &message) {
                Ok(response) => {
                    has_warned = false;
                    message.revision = response.revision;
                    message.recorded.clear();
                    guard.record(&response.record);

                    if let Some(tokens) = response.tokens
                        && let Err(error) = tokens::use_token_server(&tokens, &message.app)
                    {
                        tracing::error!(%error, "failed to start the token client; cluster flow rules fall \
                                     back to local limits");
                    }
                    if let Some(rules) = response.rules {
                        guard.apply_node_rules(&rules, &mut kinds);
                    }
                }
                // Warn only once per outage.
                Err(error) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(node, %error, "failed to fetch rules from the node; keeping the current rules");
                }
                Err(_) => {}
            }
        }
    }

    /// Applies the node's rules. `kinds` has an empty list for each kind that the node sent last
    /// time, so that a kind that it no longer sends is removed.
    fn apply_node_rules(&self, rules: &Json, kinds: &mut Rules) {
        match Rules::from_json(rules) {
            Ok((rules, skipped)) => {
                for error in skipped {
                    tracing::error!(%error, "skipped an invalid rule from the node");
                }
                let mut changes = std::mem::replace(kinds, rules.with_empty_lists());
                changes.replace(rules);
                self.set_rules(changes);
            }
            Err(error) => {
                tracing::error!(%error, "received invalid rules from the node; keeping the current rules")
            }
        }
    }

    /// Returns each resource's statistics since the previous call. `previous_totals` holds the
    /// previous totals.
    fn figures_since(
        &self,
        previous_totals: &mut HashMap<Arc<str>, Report>,
    ) -> Vec<ResourceFigures> {
        let mut active_resources = Vec::new();
        for report in self.report() {
            let before = previous_totals.get(&report.resource);
            let increase =
                |counter: fn(&Report) -> u64| counter(&report) - before.map_or(0, counter);
            let times = match before {
                Some(before) => report.times.since(&before.times),
                None => report.times.clone(),
            };

            let figures = ResourceFigures {
                resource: report.resource.to_string(),
                pass: increase(|report| report.figures.pass),
                refused: increase(|report| report.figures.refused),
                errors: increase(|report| report.figures.errors),
                shadowed: increase(|report| report.shadowed),
                waiting: increase(|report| report.waited),
                threads: report.threads,
                p99_us: times.within_us(0.99),
                breakers: report.breakers.clone(),
                why: None,
            };

            let calls = figures.pass + figures.refused + figures.waiting + figures.threads;
            if calls > 0 || !figures.breakers.is_empty() {
                active_resources.push(figures);
            }

            // Store the new totals only if they have changed.
            let is_same = |before: &Report| {
                before.figures == report.figures && before.waited == report.waited
            };
            if !before.is_some_and(is_same) {
                previous_totals.insert(report.resource.clone(), report);
            }
        }

        // Report only the busiest resources.
        active_resources
            .sort_unstable_by_key(|figures| std::cmp::Reverse(figures.pass + figures.refused));
        active_resources.truncate(REPORTED_RESOURCES_MAX);

        // Add an explanation for each resource that may be blocking calls.
        for figures in active_resources
            .iter_mut()
            .filter(|figures| figures.refused > 0 || !figures.breakers.is_empty())
        {
            figures.why = self
                .resource(&figures.resource)
                .explain(diwan_core_call::now_ns());
        }
        active_resources
    }
}

/// Sleeps for one period, then returns the guard unless it has been dropped.
pub(crate) fn upgrade_after_interval(guard: &Weak<GuardState>) -> Option<Guard> {
    thread::sleep(POLL_INTERVAL);
    guard.upgrade().map(Guard)
}

fn send_report(node: &str, message: &Message) -> io::Result<NodeResponse> {
    let body = serde_json::to_vec(message)?;
    let request = Request::post("/guard/report").header(header::CONTENT_TYPE, "application/json");
    let response = send_blocking(&Origin::plain(node), request, body.into(), LIMITS)?;
    if response.status() != StatusCode::OK {
        return Err(io::Error::other(String::from_utf8_lossy(response.body())));
    }
    Ok(serde_json::from_slice(response.body())?)
}

/// The released name of [`NodeResponse`].
#[deprecated = "renamed to `NodeResponse`"]
pub type Answer = NodeResponse;

//! Rules from outside: out of a file that is watched, or from a node, which gets the program's figures in return.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use diwan_http::client::{Limits, Origin, send_blocking};
use diwan_http::{Request, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::guard::{Guard, Report, Shared};
use crate::record::Recorded;
use crate::rule::Rules;
use crate::tokens;

const PERIOD: Duration = Duration::from_secs(1);
/// The response contains all rules of the application, so it can be large.
const LIMITS: Limits =
    Limits::new(Duration::from_secs(6), 64 << 20).with_connect_timeout(Duration::from_secs(3));
/// Resources that are told of in one message: those with the most calls.
const RESOURCES_TOLD: usize = 1_000;

/// What a program tells a node once a second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Message {
    /// The program's name.
    pub app: String,
    /// Tells programs of one name apart.
    pub process: u32,
    /// Its rules' revision at the node.
    pub revision: u64,
    /// What its resources did since the last message.
    pub resources: Vec<ResourceFigures>,
    /// Calls that the node wants to see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<Recorded>,
}

/// What a resource did in a second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceFigures {
    /// Its name.
    pub resource: String,
    /// Calls that passed.
    pub pass: u64,
    /// Calls that were refused.
    pub refused: u64,
    /// Calls that failed.
    pub errors: u64,
    /// Calls that rules would have refused which only count them.
    pub shadowed: u64,
    /// Calls that had to wait before they began, or do so still.
    #[serde(default)]
    pub waiting: u64,
    /// Calls under way.
    pub threads: u64,
    /// Within which 99 of 100 ended, in microseconds.
    pub p99_us: Option<u64>,
    /// What its circuit breakers do.
    pub breakers: Vec<crate::BreakerState>,
    /// What would refuse a call now.
    pub why: Option<String>,
}

/// What the node answers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeResponse {
    /// The revision of the program's rules.
    pub revision: u64,
    /// All of them, if they are others than the program has.
    pub rules: Option<Json>,
    /// Resources whose calls it wants to see.
    #[serde(default)]
    pub record: Vec<String>,
    /// Where there are tokens for limits of the whole cluster.
    #[serde(default)]
    pub tokens: Option<String>,
}

impl Guard {
    /// Takes the rules of a file, now and whenever it changes. A file that cannot be used later changes nothing, and is told in the log.
    /// # Errors
    /// It cannot be read now, or has no rules.
    pub fn watch_file(&self, file: impl Into<PathBuf>) -> io::Result<()> {
        self.go_live();
        let file = file.into();
        let take = |guard: &Self, text: &str| -> io::Result<()> {
            guard.set_rules(Rules::parse(text).map_err(io::Error::other)?);
            Ok(())
        };
        let mut known = std::fs::read_to_string(&file)?;
        take(self, &known)?;
        let guard = self.weak();
        thread::Builder::new()
            .name("guard-file".into())
            .spawn(move || {
                while let Some(guard) = again(&guard) {
                    let Ok(text) = std::fs::read_to_string(&file) else {
                        continue;
                    };
                    if text != known {
                        match take(&guard, &text) {
                            Ok(()) => tracing::info!(file = %file.display(), "rules have changed"),
                            Err(error) => {
                                tracing::error!(file = %file.display(), %error, "the rules stay as they were");
                            }
                        }
                        known = text;
                    }
                }
            })?;
        Ok(())
    }

    /// Limits of the whole cluster are those of this token server from now on, `HOST:PORT`, where the program is one of `app`. Programs that
    /// [connect](Self::connect) to a node are told of one.
    /// # Errors
    /// There is no thread for it.
    pub fn share_limits(&self, server: &str, app: &str) -> io::Result<()> {
        tokens::connect(server, app)
    }

    /// Takes the rules of `app` from a node, `HOST:PORT` of its command centre, and tells it once a second what its resources do. While no node
    /// answers, the last rules hold.
    /// # Errors
    /// There is no thread for it.
    pub fn connect(&self, node: impl Into<String>, app: impl Into<String>) -> io::Result<()> {
        self.go_live();
        let (node, guard) = (node.into(), self.weak());
        let mut message = Message {
            app: app.into(),
            process: std::process::id(),
            ..Message::default()
        };
        thread::Builder::new()
            .name("guard-node".into())
            .spawn(move || {
                let mut known = HashMap::new();
                let mut is_told = false;
                while let Some(guard) = again(&guard) {
                    message.resources = guard.figures(&mut known);
                    if message.recorded.is_empty() {
                        message.recorded = guard.take_recorded();
                    }
                    match exchange(&node, &message) {
                        Ok(answer) => {
                            is_told = false;
                            message.revision = answer.revision;
                            message.recorded.clear();
                            guard.record(&answer.record);
                            if let Some(tokens) = answer.tokens
                                && let Err(error) = tokens::connect(&tokens, &message.app)
                            {
                                tracing::error!(%error, "limits of the cluster are kept here alone");
                            }
                            if let Some(rules) = answer.rules {
                                guard.take(&rules);
                            }
                        }
                        Err(error) if !is_told => {
                            is_told = true;
                            tracing::warn!(node, %error, "no rules from this node now");
                        }
                        Err(_) => {}
                    }
                }
            })?;
        Ok(())
    }

    fn take(&self, rules: &Json) {
        match Rules::from_json(rules) {
            Ok((rules, skipped)) => {
                for error in skipped {
                    tracing::error!(%error, "a rule is left out");
                }
                self.set_rules(rules);
            }
            Err(error) => tracing::error!(%error, "the rules stay as they were"),
        }
    }

    /// What the resources did since the last time.
    fn figures(&self, known: &mut HashMap<Arc<str>, Report>) -> Vec<ResourceFigures> {
        let mut told = Vec::new();
        for report in self.report() {
            let before = known.get(&report.resource);
            let since = |of: fn(&Report) -> u64| of(&report) - before.map_or(0, of);
            let times = match before {
                Some(before) => report.times.since(&before.times),
                None => report.times.clone(),
            };
            let one = ResourceFigures {
                resource: report.resource.to_string(),
                pass: since(|report| report.figures.pass),
                refused: since(|report| report.figures.refused),
                errors: since(|report| report.figures.errors),
                shadowed: since(|report| report.shadowed),
                waiting: since(|report| report.waited),
                threads: report.threads,
                p99_us: times.within_us(0.99),
                breakers: report.breakers.clone(),
                why: None,
            };
            if one.pass + one.refused + one.waiting + one.threads > 0 || !one.breakers.is_empty() {
                told.push(one);
            }
            let is_same = |before: &Report| {
                before.figures == report.figures && before.waited == report.waited
            };
            if !before.is_some_and(is_same) {
                known.insert(report.resource.clone(), report);
            }
        }
        told.sort_unstable_by_key(|one| std::cmp::Reverse(one.pass + one.refused));
        told.truncate(RESOURCES_TOLD);
        for one in told
            .iter_mut()
            .filter(|one| one.refused > 0 || !one.breakers.is_empty())
        {
            one.why = self.resource(&one.resource).explain(diwan_call::now_ns());
        }
        told
    }
}

/// Waits a moment; the guard, if anybody still has it.
pub(crate) fn again(guard: &Weak<Shared>) -> Option<Guard> {
    thread::sleep(PERIOD);
    guard.upgrade().map(Guard)
}

fn exchange(node: &str, message: &Message) -> io::Result<NodeResponse> {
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

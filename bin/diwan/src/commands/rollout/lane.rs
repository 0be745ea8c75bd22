//! `diwan lane`: tries a new version on chosen requests.

use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use diwan_core_terminal::columns;
use diwan_wire_admin::Reason;
use diwan_wire_admin::lanes::{
    self, DeleteLaneQuery, EntrySource, LaneEntry, LaneList, LaneStatus, LaneTrafficSummary,
    SaveLaneQuery,
};

use super::{format_warnings, send_with_confirmation};
use crate::Result;
use crate::api::Request;
use crate::commands::RunCommand;
use crate::options::{Filter, Node};

#[derive(Args)]
pub(in crate::commands) struct Lane {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a lane; do this before its members start
    Create(Definition),
    /// Replace the whole definition of an active lane
    Put(Definition),
    /// List the lanes
    List(Filter),
    /// Show a lane's members, and compare its errors and latency with the base
    #[command(alias = "get")]
    Status(LaneName),
    /// Make a lane's members part of the base
    Promote(LaneName),
    /// Stop all work of a lane's members
    Abort(LaneName),
    /// Delete a lane
    Delete {
        #[command(flatten)]
        lane: LaneName,
        /// Delete it without asking, although its running members then receive the base's traffic and configuration
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
struct LaneName {
    /// Name of the lane
    name: String,
}

#[derive(Args)]
#[command(group(ArgGroup::new("source").args(["header", "cookie", "claim"])))]
struct Definition {
    /// Name of the lane: lower-case letters, digits and hyphens
    name: String,
    /// Members: ADDRESS, ADDRESS:PORT, a network, or labels as NAME=VALUE,...; may be repeated
    #[arg(long = "member", value_name = "SELECTOR", required = true)]
    members: Vec<String>,
    /// Send the requests with these values of a header into the lane
    #[arg(long, value_name = "NAME[=VALUE,...]")]
    header: Option<String>,
    /// Send the requests with these values of a cookie into the lane
    #[arg(long, value_name = "NAME[=VALUE,...]")]
    cookie: Option<String>,
    /// Send the requests with these values of a verified token's claim into the lane
    #[arg(long, value_name = "NAME[=VALUE,...]")]
    claim: Option<String>,
    /// Send a stable share of the header's, cookie's or claim's values, or else of the client addresses
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: Option<u8>,
    /// Fail a call that no member can serve, instead of sending it to the base
    #[arg(long)]
    strict: bool,
    /// ID or name of a job that runs on the lane's executors; may be repeated
    #[arg(long = "job", value_name = "JOB")]
    jobs: Vec<String>,
    /// Let the members share the queues with the base's consumers
    #[arg(long)]
    share_queues: bool,
    /// Abort the lane as soon as this PromQL expression has a result
    #[arg(long, value_name = "PROMQL")]
    abort_when: Option<String>,
    /// Save it without asking, although the base then has no instance of a service
    #[arg(long)]
    force: bool,
}

impl Definition {
    /// Sends the definition in the request that `create_request` returns.
    fn save<'a>(self, create_request: impl Fn() -> Request<'a>, confirmation: &str) -> Result<()> {
        let force = self.force;
        let lane = self.into_lane();
        send_with_confirmation(force, Reason::LastInstance, |force| {
            let request = create_request().query(&SaveLaneQuery { force });
            request
                .json(&lane)
                .print_confirmation(confirmation.to_owned())
        })
    }

    fn into_lane(self) -> lanes::Lane {
        let rules = [
            (EntrySource::Header, self.header),
            (EntrySource::Cookie, self.cookie),
            (EntrySource::Claim, self.claim),
            (EntrySource::Address, self.percent.map(|_| String::new())),
        ];
        let entry = rules.into_iter().find_map(|(source, rule)| {
            let rule = rule?;
            let (name, values) = match rule.split_once('=') {
                Some((name, values)) => (
                    name,
                    values.split(',').map(|it| it.trim().to_owned()).collect(),
                ),
                None => (&*rule, Vec::new()),
            };
            Some(LaneEntry {
                source,
                name: name.trim().to_owned(),
                values,
                percent: self.percent.unwrap_or(0),
            })
        });

        lanes::Lane {
            name: self.name,
            members: self.members,
            entry,
            is_strict: self.strict,
            jobs: self.jobs,
            shares_queues: self.share_queues,
            abort_when: self.abort_when,
        }
    }
}

impl RunCommand for Lane {
    const ABOUT: &'static str = "Send chosen requests to the instances of a new version";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/lanes");
        match self.command {
            Command::Create(definition) => {
                let line = format!("created the lane {}", definition.name);
                definition.save(|| api.post(&[]), &line)?;
            }
            Command::Put(definition) => {
                let name = definition.name.clone();
                definition.save(|| api.put(&[&name]), &format!("changed the lane {name}"))?;
            }
            Command::List(filter) => api.get(&[]).query(&filter.query()).print(format_list)?,
            Command::Status(LaneName { name }) => api.get(&[&name]).print(format_status)?,
            Command::Promote(LaneName { name }) => {
                let line = format!(
                    "promoted the lane {name}; promote its gray configurations before you delete it"
                );
                api.post(&[&name, "promote"]).print_confirmation(line)?;
            }
            Command::Abort(LaneName { name }) => {
                let line =
                    format!("aborted the lane {name}; stop its members before you delete it");
                api.post(&[&name, "abort"]).print_confirmation(line)?;
            }
            Command::Delete { lane, force } => {
                send_with_confirmation(force, Reason::LaneHasMembers, |force| {
                    let request = api.delete(&[&lane.name]).query(&DeleteLaneQuery { force });
                    request.print_confirmation(format!("deleted the lane {}", lane.name))
                })?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn describe_entry(entry: Option<&LaneEntry>) -> String {
    let Some(entry) = entry else {
        return "-".to_owned();
    };
    let source = match entry.source {
        EntrySource::Header => format!("header {}", entry.name),
        EntrySource::Cookie => format!("cookie {}", entry.name),
        EntrySource::Claim => format!("claim {}", entry.name),
        EntrySource::Address => "client address".to_owned(),
    };

    let mut selection = entry.values.clone();
    selection.extend((entry.percent > 0).then(|| format!("{} %", entry.percent)));
    format!("{source}: {}", selection.join(", "))
}

fn format_list(list: LaneList) -> String {
    columns!(for record in list.lanes;
        "LANE" => record.lane.name, "STATE" => record.state.as_str(),
        "MODE" => if record.lane.is_strict { "strict" } else { "fallback" },
        "ENTRY" => describe_entry(record.lane.entry.as_ref()),
        "MEMBERS" => record.lane.members.join("; "))
}

fn format_status(status: LaneStatus) -> String {
    let lane = &status.record.lane;
    let mut text = format!(
        "The lane {} is {}\n",
        lane.name,
        status.record.state.as_str()
    );
    for (title, value) in [
        (
            "Reason",
            status.record.abort_reason.clone().unwrap_or_default(),
        ),
        ("Entry", describe_entry(lane.entry.as_ref())),
        ("Members", lane.members.join("; ")),
        ("Running", status.instances.join(", ")),
        ("Jobs", lane.jobs.join(", ")),
        ("Aborts when", lane.abort_when.clone().unwrap_or_default()),
    ] {
        text.extend((!value.is_empty()).then(|| format!("{title}: {value}\n")));
    }

    let bound = |ms: Option<u64>| ms.map_or("-".to_owned(), |ms| format!("<= {ms} ms"));
    let rows = [
        (&*lane.name, &status.traffic),
        ("base", &status.base_traffic),
    ];
    let table = columns!(for row in rows;
        "LAST MINUTE" => row.0, "REQUESTS" => row.1.requests, "ERRORS" => describe_errors(row.1),
        "P50" => bound(row.1.p50_ms), "P99" => bound(row.1.p99_ms), "FALLBACKS" => row.1.fallbacks);
    format!("{text}\n{table}{}", format_warnings(&status.warnings))
}

fn describe_errors(traffic: &LaneTrafficSummary) -> String {
    let percent = traffic.errors as f64 * 100.0 / traffic.requests.max(1) as f64;
    format!("{} ({percent:.1} %)", traffic.errors)
}

//! `diwan registry`: inspects and controls the service registry.

use std::error::Error;
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use diwan_admin::ListQuery;
use diwan_admin::registry::{
    AddKey, ByNode, ClientQuery, DiffQuery, DifferenceList, GuardRelease, InstanceList, KeyQuery,
    NodeLists, NodeResult, OfflineList, PushSwitch, PushView, RegistryKeyList, RegistryNodes,
    ServiceList, ServiceQuery, ServiceView, SubscriberView, SwitchPosition, SwitchQuery,
};

use crate::commands::Operate;
use crate::operator::{Cell, Node, columns, with_more};

const HELP: &str = "\
Examples:
  diwan registry services --contains com.x                 what is published, and how many subscribe to it
  diwan registry instances com.x.Hello:1.0                 who publishes it: address, cell, node
  diwan registry subscribers com.x.Hello:1.0               who wants to know it, at all nodes
  diwan registry push-history com.x.Hello:1.0              the last versions: to how many, how many acknowledged, how long
  diwan registry nodes                                     whether nodes know the same, and how far each is behind
  diwan registry diff 10.0.0.1:8701 10.0.0.2:8701          what two nodes do not show alike
  diwan registry switch close                              no pushes any more, anywhere, until `switch open`
  diwan registry offline 10.0.0.7                          what the client at 10.0.0.7 publishes is shown no more
  diwan registry keys add shop < secret                    clients must sign what they register, with this key or another one
  diwan registry guard list                                instances that the shrink guard holds back
  diwan registry guard release com.x.Hello:1.0             let them go
  diwan registry services --json | jq .services

SERVICE is dataId#@#instanceId#@#group, or the dataId alone where that is clear; SOFARPC's @DEFAULT may be left out.

Exit codes: 0 done, 1 refused or not answered, 2 command line; of `diff`: 1 if the nodes differ.";

#[derive(Args)]
pub(crate) struct RegistryArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 10_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: RegistryCommand,
}

#[derive(Subcommand)]
enum RegistryCommand {
    /// List services
    Services {
        /// Only those whose names contain this
        #[arg(long, default_value = "")]
        contains: String,
        /// At most so many
        #[arg(long, default_value_t = 1000)]
        limit: usize,
    },
    /// Who publishes a service
    Instances { service: String },
    /// Who wants to know a service
    Subscribers { service: String },
    /// What was pushed of a service lately
    PushHistory { service: String },
    /// The nodes, what each has, and whether they know the same
    Nodes,
    /// What two nodes do not show alike
    Diff { one: String, other: String },
    /// Stop all pushes, let them go again, or ask which it is
    Switch { position: Position },
    /// What clients at an address publish is shown no more, until `online`; without an address: list them
    Offline { ip: Option<IpAddr> },
    /// Clients at an address publish again
    Online { ip: IpAddr },
    /// Keys with which clients sign what they register
    #[command(subcommand)]
    Keys(Keys),
    /// Instances that vanished in large numbers and are held back
    #[command(subcommand)]
    Guard(Guard),
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Position {
    /// Pushes go out
    Open,
    /// Nothing is pushed; everything else goes on
    Close,
    /// Which it is
    Status,
}

#[derive(Subcommand)]
enum Keys {
    /// List their names
    List,
    /// Add one, or change its secret, which is read from standard input; with the first one, clients must sign
    Add { key: String },
    /// Remove one: whoever signs with it is refused; after the last one nobody has to sign
    Remove { key: String },
}

#[derive(Subcommand)]
enum Guard {
    /// List the services
    List,
    /// Let go of what is held back of a service, at all nodes
    Release { service: String },
}

impl Operate for RegistryArguments {
    const ABOUT: &'static str = "Look into the service registry: services, instances, pushes, nodes; stop pushes, take clients out";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        use RegistryCommand as Command;
        let api = self.node.api("/registry/v1", self.timeout_ms);
        let of = |service: &String| ServiceQuery {
            service: service.clone(),
        };
        let get = |route, service| api.get(&[route]).query(&of(service));
        let set = |push| api.post(&["switch"]).query(&SwitchQuery { push });
        let client = |route, ip| api.post(&[route]).query(&ClientQuery { ip });
        match &self.command {
            Command::Services { contains, limit } => {
                let query = ListQuery::new(contains, Some(*limit));
                api.get(&["services"]).query(&query).print(services)
            }
            Command::Instances { service } => get("instances", service).print(instances),
            Command::Subscribers { service } => get("subscribers", service).print(subscribers),
            Command::PushHistory { service } => get("push-history", service).print(push_history),
            Command::Nodes => api.get(&["nodes"]).print(nodes),
            Command::Diff { one, other } => {
                let (one, other) = (one.clone(), other.clone());
                let request = api.get(&["diff"]).query(&DiffQuery { one, other });
                let differs = !request.print_and_return(diff)?.slots.is_empty();
                return Ok(ExitCode::from(u8::from(differs)));
            }
            Command::Switch { position } => match position {
                Position::Open => set(SwitchPosition::Open).print(switch),
                Position::Close => set(SwitchPosition::Close).print(switch),
                Position::Status => api.get(&["switch"]).print(switch),
            },
            Command::Offline { ip: None } => api.get(&["offline"]).print(offline),
            Command::Offline { ip: Some(ip) } => client("offline", *ip).print(offline),
            Command::Online { ip } => client("online", *ip).print(offline),
            Command::Keys(Keys::List) => api.get(&["keys"]).print(keys),
            Command::Keys(Keys::Add { key }) => {
                let secret = std::io::read_to_string(std::io::stdin())?.trim().to_owned();
                let (done, key) = (format!("{key} is known"), key.clone());
                let request = api.post(&["keys"]).json(&AddKey { key, secret });
                request.confirm(&done)
            }
            Command::Keys(Keys::Remove { key }) => {
                let request = api.delete(&["keys"]).query(&KeyQuery { key: key.clone() });
                request.confirm(&format!("{key} is not known any more"))
            }
            Command::Guard(Guard::List) => api.get(&["guard"]).print(guarded),
            Command::Guard(Guard::Release { service }) => {
                let request = api.post(&["guard", "release"]).query(&of(service));
                request.print(released)
            }
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Leaves out the default tenant, which nearly every service has.
fn short(name: &str) -> String {
    let mut parts = name.splitn(3, "#@#");
    match (parts.next(), parts.next(), parts.next()) {
        (Some(data_id), Some("DEFAULT_INSTANCE_ID"), Some(group)) => format!("{data_id} {group}"),
        _ => name.to_owned(),
    }
}

fn services(list: ServiceList) -> String {
    if list.services.is_empty() {
        return "no services\n".into();
    }
    let table = columns!(for one in list.services;
        "SERVICE" => short(&one.service), "INSTANCES" => one.instances,
        "SUBSCRIBERS HERE" => one.subscribers, "WATCHERS HERE" => one.watchers,
        "HELD" => one.held, "SLOT" => one.slot, "VERSION" => one.version);
    with_more(table, list.more)
}

fn instances(list: InstanceList) -> String {
    if list.instances.is_empty() {
        return format!("{} has no instances\n", short(&list.service));
    }
    columns!(for one in list.instances;
        "DATA" => one.data.iter().map(Cell::cell).collect::<Vec<_>>().join(" "),
        "NODE" => one.node, "CLIENT" => one.address, "CELL" => one.cell, "STATE" => one.state,
        "VERSION" => one.version, "REGISTRATION" => one.regist_id)
}

/// Returns the results of the nodes that responded, and a line for each of the others.
fn split<T>(nodes: &ByNode<T>) -> (Vec<(&str, &T)>, String) {
    let (mut results, mut failures) = (Vec::new(), String::new());
    for (node, result) in nodes {
        match result {
            NodeResult::Ok(result) => results.push((node.as_str(), result)),
            NodeResult::Failed { error } => {
                failures += &format!("{node} did not answer: {error}\n")
            }
        }
    }
    (results, failures)
}

/// Like [`split`], with one row for each entry of a node's list.
fn flatten<T>(nodes: &ByNode<Vec<T>>) -> (Vec<(&str, &T)>, String) {
    let (lists, failures) = split(nodes);
    let rows = lists
        .into_iter()
        .flat_map(|(node, list)| list.iter().map(move |one| (node, one)));
    (rows.collect(), failures)
}

fn subscribers(list: NodeLists<SubscriberView>) -> String {
    let (rows, failures) = flatten(&list.nodes);
    if rows.is_empty() {
        let service = short(&list.service.cell());
        return format!("{service} has no subscribers\n{failures}");
    }
    let table = columns!(for (node, one) in rows;
        "NODE" => node, "CLIENT" => one.address, "CELL" => one.cell, "SCOPE" => one.scope,
        "NEWEST" => one.state, "REGISTRATION" => one.regist_id);
    table + &failures
}

fn push_history(list: NodeLists<PushView>) -> String {
    let (rows, failures) = flatten(&list.nodes);
    if rows.is_empty() {
        let service = short(&list.service.cell());
        return format!("nothing of {service} was pushed lately\n{failures}");
    }
    let table = columns!(for (node, one) in rows;
        "NODE" => node, "VERSION" => one.version, "AT (UTC)" => time_of_day(one.unix_ms),
        "RECEIVERS" => one.receivers, "ACKNOWLEDGED" => one.acknowledged,
        "ALL AFTER MS" => one.acknowledged_ms);
    table + &failures
}

fn time_of_day(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms as i64).unwrap_or_default();
    time.strftime("%T%.3f").to_string()
}

fn nodes(list: RegistryNodes) -> String {
    let (nodes, failures) = split(&list.nodes);
    let mut text = columns!(for (name, counts) in nodes.iter().map(|(name, it)| (name, it.counts));
        "NODE" => name, "SERVING" => counts.serving, "CLIENTS" => counts.connections,
        "PUBLISHERS" => counts.publishers, "SUBSCRIBERS" => counts.subscribers,
        "SERVICES" => counts.services, "INSTANCES" => counts.instances, "HELD" => counts.held,
        "SLOW" => counts.slow_clients, "PUSHES" => counts.pushes, "RETRIES" => counts.retries);
    let peers = nodes
        .iter()
        .flat_map(|(name, node)| node.nodes.iter().map(move |peer| (name, peer)));
    if peers.clone().next().is_some() {
        text.push('\n');
        text += &columns!(for (name, peer) in peers;
            "NODE" => name, "SEES" => peer.node, "SERVING" => peer.serving,
            "SYNCED" => peer.synced, "BEHIND" => peer.behind, "CLOCK AHEAD MS" => peer.ahead_ms);
    }
    text + &failures
}

fn diff(list: &DifferenceList) -> String {
    let slots = list.slots.len();
    if slots == 0 {
        return "no difference\n".into();
    }
    let summary = format!("{slots} of 256 slots differ");
    if list.differences.is_empty() {
        return format!("{summary} in what is not shown to clients, or did a moment ago\n");
    }
    let table = columns!(for one in &list.differences;
        "SERVICE" => short(&one.service), "REGISTRATION" => one.regist_id,
        "DIFFERENCE" => one.difference);
    format!("{table}\n{summary}; what changes just now differs for a moment\n")
}

fn switch(switch: PushSwitch) -> String {
    let open_to: Vec<String> = switch.open_to.iter().flatten().map(Cell::cell).collect();
    if switch.push == "open" {
        "open: pushes go out\n".into()
    } else if open_to.is_empty() {
        "closed: nothing is pushed\n".into()
    } else {
        format!("closed: pushes go to {} only\n", open_to.join(", "))
    }
}

fn offline(list: OfflineList) -> String {
    if list.offline.is_empty() {
        return "no clients are offline\n".into();
    }
    format!("offline: {}\n", list.offline.join(", "))
}

fn keys(list: RegistryKeyList) -> String {
    if list.keys.is_empty() {
        return "no access keys in the log\n".into();
    }
    list.keys.join("\n") + "\n"
}

fn guarded(list: NodeLists<ServiceView>) -> String {
    let (rows, failures) = flatten(&list.nodes);
    if rows.is_empty() {
        return format!("nothing is held back\n{failures}");
    }
    let table = columns!(for (node, one) in rows;
        "NODE" => node, "SERVICE" => short(&one.service), "HELD" => one.held,
        "INSTANCES" => one.instances, "LETS GO IN MS" => one.guard_ms);
    table + &failures
}

fn released(release: GuardRelease) -> String {
    let lines = release.released.iter().map(|(node, result)| match result {
        NodeResult::Ok(true) => format!("{node}: let go\n"),
        NodeResult::Ok(false) => format!("{node}: held nothing\n"),
        NodeResult::Failed { error } => format!("{node}: {error}\n"),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_respond_is_reported_below_the_table() {
        let response = r#"{"service": "s", "nodes": {"n2": {"error": "timeout"},
            "n1": [{"version": 7, "unix_ms": 86399123, "receivers": 3, "acknowledged": 3}]}}"#;
        assert_eq!(
            push_history(serde_json::from_str(response).unwrap()),
            "NODE  VERSION  AT (UTC)      RECEIVERS  ACKNOWLEDGED  ALL AFTER MS\n\
             n1          7  23:59:59.123          3             3             -\n\
             n2 did not answer: timeout\n"
        );
    }
}

//! `diwan registry`: inspects and controls the service registry.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use diwan_core_terminal::time::format_time;
use diwan_core_terminal::{TableCell, columns, read_password};
use diwan_wire_admin::ListQuery;
use diwan_wire_admin::catalog::{EditEndpoint, EndpointQuery};
use diwan_wire_admin::registry::{
    AddKey, ByNode, ClientQuery, DiffQuery, DifferenceList, GuardRelease, InstanceList, KeyQuery,
    NodeLists, NodeResult, OfflineList, PushSwitch, PushView, RegistryKeyList, RegistryNodes,
    ServiceList, ServiceQuery, ServiceView, SubscriberView, SwitchPosition, SwitchQuery,
};

use super::{Result, RunCommand};
use crate::api::{Api, Request};
use crate::options::{Filter, Node, with_default, with_help};

#[derive(Args)]
pub(super) struct Registry {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List services with their numbers of instances and subscribers
    #[command(alias = "services", mut_arg("limit", with_default("1000")))]
    List {
        /// List only this Nacos namespace or SOFARegistry instance ID
        #[arg(long)]
        namespace: Option<String>,
        #[command(flatten)]
        filter: Filter,
    },
    /// List the instances of a service
    #[command(alias = "instances")]
    #[command(mut_arg(
        "filter",
        with_help("List only instances whose data or ID contains this string")
    ))]
    Get {
        #[command(flatten)]
        service: Service,
        #[command(flatten)]
        filter: Filter,
    },
    /// Disable or enable one instance, or change its weight or metadata
    Edit(Edit),
    /// List the subscribers of a service on all nodes
    Subscribers(Service),
    /// List the recent pushes of a service, and how quickly subscribers acknowledged them
    PushHistory(Service),
    /// Show each node's counts and its replication lag
    Nodes,
    /// List the instances on which two nodes disagree
    Diff {
        /// Name of the first node, as IP:PORT
        one: String,
        /// Name of the second node, as IP:PORT
        other: String,
    },
    /// Stop or resume the pushes to all subscribers
    Switch {
        /// New position of the push switch, or `status` to print it
        position: Position,
    },
    /// Take all instances at an IP address out of service, until `online`
    Offline {
        /// IP address of the clients; without it, the addresses that are offline are listed
        ip: Option<IpAddr>,
    },
    /// Put the instances at an IP address back into service
    Online {
        /// IP address of the clients
        ip: IpAddr,
    },
    /// Manage the access keys with which SOFARegistry clients sign their registrations
    #[command(subcommand, alias = "keys")]
    Key(Key),
    /// Manage shrink protection, which keeps instances listed when too many vanish together
    #[command(subcommand, alias = "guard")]
    Protection(Protection),
}

#[derive(Args)]
struct Service {
    /// Service name, or DATA-ID#@#NAMESPACE#@#GROUP if the name alone is ambiguous
    service: String,
    /// Nacos namespace or SOFARegistry instance ID of the service
    #[arg(long)]
    namespace: Option<String>,
}

#[derive(Args)]
struct Edit {
    #[command(flatten)]
    service: Service,
    /// Address of the instance
    #[arg(value_name = "HOST:PORT")]
    address: String,
    /// Cluster of the instance, if the address is in several clusters
    #[arg(long)]
    cluster: Option<String>,
    /// Whether clients may call the instance
    #[arg(long, value_name = "BOOL")]
    enabled: Option<bool>,
    /// Weight, from 0 to 10000
    #[arg(long)]
    weight: Option<f64>,
    /// Metadata that overrides the registered keys and replaces earlier edits; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    metadata: Vec<String>,
    /// Discard all earlier edits of the instance
    #[arg(long)]
    reset: bool,
}

impl Edit {
    /// Overrides the state, weight or metadata of one instance, or resets the overrides.
    fn run(self, api: Api<'_>) -> Result {
        let Self {
            address,
            enabled,
            weight,
            reset,
            ..
        } = self;
        // The brackets of an IPv6 address are not part of the instance's IP.
        let (ip, port) = address
            .rsplit_once(':')
            .and_then(|(ip, port)| {
                Some((ip.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
            })
            .ok_or("the address must be HOST:PORT")?;

        let pairs = self.metadata.iter().map(|pair| {
            let (key, value) = pair.split_once('=').ok_or("--metadata must be KEY=VALUE")?;
            Ok((key.to_owned(), value.to_owned()))
        });
        let metadata = (!self.metadata.is_empty())
            .then(|| pairs.collect::<Result<_>>())
            .transpose()?;

        if enabled.is_none() && weight.is_none() && metadata.is_none() && !reset {
            return Err("give at least one of --enabled, --weight, --metadata and --reset".into());
        }

        let request = api
            .put(&["endpoints"])
            .query(&self.service.query(api)?)
            .query(&EndpointQuery {
                ip,
                port,
                cluster: self.cluster,
            });
        request
            .json(&EditEndpoint {
                enabled,
                weight,
                metadata,
                reset,
            })
            .print_confirmation(format!("Updated instance {address}."))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Position {
    /// Resume pushes
    Open,
    /// Stop pushes; registration continues to work
    Close,
    /// Print whether pushes are enabled
    Status,
}

#[derive(Subcommand)]
enum Key {
    /// List the access keys
    List,
    /// Store an access key with the secret on standard input; once one exists, clients must sign
    #[command(alias = "add")]
    Put {
        /// Access key
        key: String,
    },
    /// Delete an access key; after the last one is deleted, clients no longer need to sign
    #[command(aliases = ["remove", "rm"])]
    Delete {
        /// Access key
        key: String,
    },
}

#[derive(Subcommand)]
enum Protection {
    /// List the services whose vanished instances are still listed
    List,
    /// Remove the vanished instances of a service now, on all nodes
    Release(Service),
}

/// Requests the services whose name contains `filter`, optionally only those of one namespace.
fn list_services_request<'a>(
    api: Api<'a>,
    namespace: Option<String>,
    filter: ListQuery,
) -> Request<'a> {
    let request = api.get(&["services"]);
    let Some(namespace) = namespace else {
        return request.query(&filter);
    };

    let request = request.query(&ListQuery::new(&filter.contains, Some(usize::MAX)));
    request.select("services", filter.limit, move |service| {
        let service_namespace = service["service"]
            .as_str()
            .and_then(|name| name.split("#@#").nth(1));
        // SOFARegistry has its own name for the namespace that Nacos calls `public`.
        service_namespace == Some(&namespace)
            || namespace == "public" && service_namespace == Some("DEFAULT_INSTANCE_ID")
    })
}

impl Service {
    fn query(self, api: Api<'_>) -> Result<ServiceQuery> {
        let Self { service, namespace } = self;
        let Some(namespace) = namespace else {
            return Ok(ServiceQuery { service });
        };

        let found: ServiceList =
            list_services_request(api, Some(namespace.clone()), ListQuery::new(&service, None))
                .fetch()?;
        let mut names = Vec::from_iter(found.services.into_iter().map(|entry| entry.service));
        // The rest of the name is the namespace and group, or SOFARPC's `@DEFAULT`.
        let is_rest = |rest: &str| rest.is_empty() || rest.starts_with(['#', '@']);
        names.retain(|name| name.strip_prefix(&service).is_some_and(is_rest));

        match &names[..] {
            [name] => Ok(ServiceQuery {
                service: name.clone(),
            }),
            [] => Err(format!("namespace {namespace} has no service {service}").into()),
            _ => Err(format!("{service} is ambiguous; use one of {}", names.join(", ")).into()),
        }
    }
}

impl RunCommand for Registry {
    const ABOUT: &'static str =
        "Inspect services, instances and subscribers; take instances offline";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/registry/v1");
        let get_for_service = |route, service: Service| {
            service
                .query(api)
                .map(|query| api.get(&[route]).query(&query))
        };
        let set_switch = |push| api.post(&["switch"]).query(&SwitchQuery { push });
        let post_for_client = |route, ip| api.post(&[route]).query(&ClientQuery { ip });

        match self.command {
            Command::List { namespace, filter } => {
                list_services_request(api, namespace, filter.query()).print(format_services)
            }
            Command::Get { service, filter } => get_for_service("instances", service)?
                .query(&filter.query())
                .print(format_instances),
            Command::Edit(edit) => edit.run(api),
            Command::Subscribers(service) => {
                get_for_service("subscribers", service)?.print(format_subscribers)
            }
            Command::PushHistory(service) => {
                get_for_service("push-history", service)?.print(format_push_history)
            }
            Command::Nodes => api.get(&["nodes"]).print(format_nodes),
            Command::Diff { one, other } => {
                let request = api.get(&["diff"]).query(&DiffQuery { one, other });
                return Ok(crate::exit_code(
                    request
                        .print_and_return(format_differences)?
                        .slots
                        .is_empty(),
                ));
            }
            Command::Switch { position } => match position {
                Position::Open => set_switch(SwitchPosition::Open).print(format_push_switch),
                Position::Close => set_switch(SwitchPosition::Close).print(format_push_switch),
                Position::Status => api.get(&["switch"]).print(format_push_switch),
            },
            Command::Offline { ip: None } => api.get(&["offline"]).print(format_offline_clients),
            Command::Offline { ip: Some(ip) } => {
                post_for_client("offline", ip).print(format_offline_clients)
            }
            Command::Online { ip } => post_for_client("online", ip)
                .print(|list| format!("{ip} is online.\n{}", format_offline_clients(list))),
            Command::Key(Key::List) => api.get(&["keys"]).print(format_keys),
            Command::Key(Key::Put { key }) => {
                let confirmation = format!("Saved access key {key}.");
                let secret = read_password("secret")?;
                api.post(&["keys"])
                    .json(&AddKey {
                        key,
                        secret: secret.trim().to_owned(),
                    })
                    .print_confirmation(confirmation)
            }
            Command::Key(Key::Delete { key }) => {
                let confirmation = format!("Deleted access key {key}.");
                api.delete(&["keys"])
                    .query(&KeyQuery { key })
                    .print_confirmation(confirmation)
            }
            Command::Protection(Protection::List) => {
                api.get(&["guard"]).print(format_protected_services)
            }
            Command::Protection(Protection::Release(service)) => api
                .post(&["guard", "release"])
                .query(&service.query(api)?)
                .print(format_release),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Leaves out the default tenant, which nearly every service has.
fn short_service_name(name: &str) -> String {
    let mut parts = name.splitn(3, "#@#");
    match (parts.next(), parts.next(), parts.next()) {
        (Some(data_id), Some("DEFAULT_INSTANCE_ID"), Some(group)) => format!("{data_id} {group}"),
        _ => name.to_owned(),
    }
}

fn format_services(list: ServiceList) -> String {
    if list.services.is_empty() {
        return "no services\n".into();
    }
    columns!(for entry in list.services;
        "SERVICE" => short_service_name(&entry.service), "INSTANCES" => entry.instances,
        "SUBSCRIBERS HERE" => entry.subscribers, "WATCHERS HERE" => entry.watchers,
        "PROTECTED" => entry.held, "SLOT" => entry.slot, "VERSION" => entry.version)
}

fn format_instances(list: InstanceList) -> String {
    if list.instances.is_empty() {
        return format!("{} has no instances\n", short_service_name(&list.service));
    }
    columns!(for instance in list.instances;
        "DATA" => instance.data.iter().map(TableCell::cell).collect::<Vec<_>>().join(" "),
        "NODE" => instance.node, "CLIENT" => instance.address, "CELL" => instance.cell, "STATE" => instance.state,
        "VERSION" => instance.version, "REGISTRATION" => instance.regist_id)
}

/// Returns the results of the nodes that responded, and a line for each of the others.
fn split_node_results<T>(nodes: &ByNode<T>) -> (Vec<(&str, &T)>, String) {
    let mut results = Vec::new();
    let mut failures = String::new();
    for (node, result) in nodes {
        match result {
            NodeResult::Ok(result) => results.push((node.as_str(), result)),
            NodeResult::Failed { error } => {
                failures += &format!("{node} did not respond: {error}\n")
            }
        }
    }
    (results, failures)
}

/// Like [`split_node_results`], with one row for each entry of a node's list.
fn flatten_node_results<T>(nodes: &ByNode<Vec<T>>) -> (Vec<(&str, &T)>, String) {
    let (lists, failures) = split_node_results(nodes);
    let rows = lists
        .into_iter()
        .flat_map(|(node, list)| list.iter().map(move |entry| (node, entry)));
    (rows.collect(), failures)
}

fn format_subscribers(list: NodeLists<SubscriberView>) -> String {
    let (rows, failures) = flatten_node_results(&list.nodes);
    if rows.is_empty() {
        let service = short_service_name(&list.service.cell());
        return format!("{service} has no subscribers\n{failures}");
    }
    let table = columns!(for (node, subscriber) in rows;
        "NODE" => node, "CLIENT" => subscriber.address, "CELL" => subscriber.cell, "SCOPE" => subscriber.scope,
        "LAST PUSH" => subscriber.state, "REGISTRATION" => subscriber.regist_id);
    table + &failures
}

fn format_push_history(list: NodeLists<PushView>) -> String {
    let (rows, failures) = flatten_node_results(&list.nodes);
    if rows.is_empty() {
        let service = short_service_name(&list.service.cell());
        return format!("{service} has no recent pushes\n{failures}");
    }
    let table = columns!(for (node, push) in rows;
        "NODE" => node, "VERSION" => push.version, "TIME" => format_time(push.unix_ms),
        "RECEIVERS" => push.receivers, "ACKNOWLEDGED" => push.acknowledged,
        "DURATION MS" => push.acknowledged_ms);
    table + &failures
}

fn format_nodes(list: RegistryNodes) -> String {
    let (nodes, failures) = split_node_results(&list.nodes);
    let mut text = columns!(for (name, counts) in nodes.iter().map(|(name, node)| (name, node.counts));
        "NODE" => name, "SERVING" => counts.serving, "CLIENTS" => counts.connections,
        "PUBLISHERS" => counts.publishers, "SUBSCRIBERS" => counts.subscribers,
        "SERVICES" => counts.services, "INSTANCES" => counts.instances, "PROTECTED" => counts.held,
        "SLOW" => counts.slow_clients, "PUSHES" => counts.pushes, "RETRIES" => counts.retries);

    let peers = nodes
        .iter()
        .flat_map(|(name, node)| node.nodes.iter().map(move |peer| (name, peer)));
    if peers.clone().next().is_some() {
        text.push('\n');
        text += &columns!(for (name, peer) in peers;
            "NODE" => name, "PEER" => peer.node, "SERVING" => peer.serving,
            "SYNCED" => peer.synced, "LAG" => peer.behind, "CLOCK AHEAD MS" => peer.ahead_ms);
    }
    text + &failures
}

fn format_differences(list: &DifferenceList) -> String {
    let slots = list.slots.len();
    if slots == 0 {
        return "no difference\n".into();
    }

    let summary = format!("{slots} of 256 slots differ");
    if list.differences.is_empty() {
        return format!(
            "{summary} only in data that clients do not see, or the difference has just disappeared\n"
        );
    }

    let table = columns!(for entry in &list.differences;
        "SERVICE" => short_service_name(&entry.service), "REGISTRATION" => entry.regist_id,
        "DIFFERENCE" => entry.difference);
    format!("{table}\n{summary}; changes in progress can cause a brief difference\n")
}

fn format_push_switch(switch: PushSwitch) -> String {
    let open_to: Vec<String> = switch
        .open_to
        .iter()
        .flatten()
        .map(TableCell::cell)
        .collect();
    if switch.push == "open" {
        "open: pushes are enabled\n".into()
    } else if open_to.is_empty() {
        "closed: pushes are stopped\n".into()
    } else {
        format!("closed: pushes go to {} only\n", open_to.join(", "))
    }
}

fn format_offline_clients(list: OfflineList) -> String {
    if list.offline.is_empty() {
        return "no clients are offline\n".into();
    }
    format!("offline: {}\n", list.offline.join(", "))
}

fn format_keys(list: RegistryKeyList) -> String {
    if list.keys.is_empty() {
        return "no access keys are stored\n".into();
    }
    list.keys.join("\n") + "\n"
}

fn format_protected_services(list: NodeLists<ServiceView>) -> String {
    let (rows, failures) = flatten_node_results(&list.nodes);
    if rows.is_empty() {
        return format!("no service is under shrink protection\n{failures}");
    }
    let table = columns!(for (node, entry) in rows;
        "NODE" => node, "SERVICE" => short_service_name(&entry.service), "PROTECTED" => entry.held,
        "INSTANCES" => entry.instances, "EXPIRES IN MS" => entry.guard_ms);
    table + &failures
}

fn format_release(release: GuardRelease) -> String {
    let lines = release.released.iter().map(|(node, result)| match result {
        NodeResult::Ok(true) => format!("{node}: released\n"),
        NodeResult::Ok(false) => format!("{node}: the service was not protected\n"),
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
            format_push_history(serde_json::from_str(response).unwrap()),
            "NODE  VERSION  TIME                      RECEIVERS  ACKNOWLEDGED  DURATION MS\n\
             n1          7  1970-01-01T23:59:59.123Z          3             3            -\n\
             n2 did not respond: timeout\n"
        );
    }
}

//! `!READWRITE_SPLITTING`: a primary and its replicas.
//! Source: apache/shardingsphere:features/readwrite-splitting/core/.../yaml/config

use diwan_core_document::{Node, Value};

use super::reader::scalar_text;

/// A primary and the replicas that may serve its reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Name by which rules refer to the group.
    pub name: String,
    /// Name of the data source for writes.
    pub primary: String,
    /// Names of the data sources for reads.
    pub replicas: Vec<String>,
    /// Routing of reads inside a transaction.
    pub in_transaction: InTransaction,
    /// Algorithm that selects a replica.
    pub balancer: LoadBalancer,
    /// Whether the only writable member becomes the primary.
    pub follows_primary: bool,
}

impl Group {
    fn members(&self) -> impl Iterator<Item = &String> {
        self.replicas.iter().chain([&self.primary])
    }

    /// Returns whether a member of one group could become the primary of the other.
    pub(super) fn competes_with(&self, other: &Self) -> bool {
        let is_shared = |name: &String| other.members().any(|member| member == name);
        (self.follows_primary || other.follows_primary) && self.members().any(is_shared)
    }
}

/// Returns whether a group has the keys of a release before 5.4. Those read from the primary in a
/// transaction, unless the type of the load balancer has a prefix that selects replicas.
fn defaults_to_primary(rule: &Node, group: &Node) -> bool {
    let has_old_keys = ["staticStrategy", "props", "primaryDataSourceName"]
        .iter()
        .any(|key| group.get(key).is_some());
    let name = group
        .get("loadBalancerName")
        .map(scalar_text)
        .unwrap_or_default();
    let kind = rule
        .get("loadBalancers")
        .and_then(|balancers| balancers.get(&name)?.get("type"));
    let kind = kind
        .map(scalar_text)
        .unwrap_or_default()
        .to_ascii_uppercase();

    has_old_keys && !kind.starts_with("TRANSACTION_") && !kind.starts_with("FIXED_REPLICA_")
}

/// Routing of reads inside a transaction that has not written yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InTransaction {
    /// Reads use the primary.
    Primary,
    /// Reads use the same replica until the transaction ends.
    Replica,
}

/// Algorithm that selects a replica for a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadBalancer {
    /// Selects the replicas in turn.
    RoundRobin,
    /// Selects a replica uniformly at random.
    Random,
    /// Selects a replica at random by weight. The weights are in the order of the replicas.
    Weighted(Vec<u32>),
}

/// Parses one `!READWRITE_SPLITTING` rule. Calls `report_error` with the line and message of each
/// error.
pub(super) fn read_groups(rule: &Node, report_error: &mut impl FnMut(u32, String)) -> Vec<Group> {
    let node = rule
        .get("dataSourceGroups")
        .or_else(|| rule.get("dataSources"));
    let Some(Value::Map(entries)) = node.map(|node| &node.value) else {
        report_error(
            rule.line,
            "!READWRITE_SPLITTING: dataSourceGroups is missing".into(),
        );
        return Vec::new();
    };

    let mut groups = Vec::new();
    for entry in entries {
        let mut report_group_error = |text: String| {
            report_error(
                entry.line,
                format!("dataSourceGroups.{}: {text}", entry.key),
            );
        };
        groups.extend(read_group(
            rule,
            &entry.key,
            &entry.node,
            &mut report_group_error,
        ));
    }
    groups
}

/// Parses one entry of `dataSourceGroups`. Returns `None` after an error that makes it unusable.
fn read_group(
    rule: &Node,
    name: &str,
    group: &Node,
    report_error: &mut impl FnMut(String),
) -> Option<Group> {
    let field_text = |key: &str| group.get(key).map(scalar_text).unwrap_or_default();

    let (primary, replicas) = read_member_names(group);
    if primary.is_empty() || replicas.is_empty() {
        report_error("writeDataSourceName and readDataSourceNames are required; the discovery of servers is not supported".into());
        return None;
    }

    let in_transaction = match &*field_text("transactionalReadQueryStrategy") {
        "PRIMARY" => InTransaction::Primary,
        "" if defaults_to_primary(rule, group) => InTransaction::Primary,
        // With DYNAMIC, ShardingSphere's default, each read of a transaction may see a
        // different snapshot. Diwan always keeps one replica for the whole transaction.
        "" | "DYNAMIC" | "FIXED" => InTransaction::Replica,
        other => {
            report_error(format!("unknown transactionalReadQueryStrategy {other}"));
            return None;
        }
    };

    let balancer = match &*field_text("loadBalancerName") {
        "" => LoadBalancer::RoundRobin,
        balancer_name => read_load_balancer(rule, balancer_name, &replicas, report_error)?,
    };

    let follows_primary = match &*field_text("followPrimary") {
        "true" => true,
        "" | "false" => false,
        other => {
            report_error(format!("followPrimary must be true or false, not {other}"));
            return None;
        }
    };

    Some(Group {
        name: name.to_owned(),
        primary,
        replicas,
        in_transaction,
        balancer,
        follows_primary,
    })
}

/// Returns the names of a group's primary and of its replicas. Missing ones are empty.
fn read_member_names(group: &Node) -> (String, Vec<String>) {
    // The names are in `props` in 5.1, and in `staticStrategy` in 5.2 and 5.3.
    let holders = [Some(group), group.get("staticStrategy"), group.get("props")];
    let find = |keys: [&str; 3]| {
        holders
            .iter()
            .flatten()
            .find_map(|node| keys.iter().find_map(|key| node.get(key)))
    };

    // The replicas are either a comma-separated string or a list.
    let replicas: Vec<String> = match find([
        "readDataSourceNames",
        "read-data-source-names",
        "replicaDataSourceNames",
    ]) {
        Some(Node {
            value: Value::Text(names),
            ..
        }) => names
            .split(',')
            .map(|name| name.trim().to_owned())
            .collect(),
        node => node
            .map(Node::items)
            .unwrap_or_default()
            .iter()
            .map(scalar_text)
            .collect(),
    };

    let primary = find([
        "writeDataSourceName",
        "write-data-source-name",
        "primaryDataSourceName",
    ])
    .map(scalar_text)
    .unwrap_or_default();
    (primary, replicas)
}

/// Parses the entry `name` of the rule's `loadBalancers`. Returns `None` if it is unknown.
fn read_load_balancer(
    rule: &Node,
    name: &str,
    replicas: &[String],
    report_error: &mut impl FnMut(String),
) -> Option<LoadBalancer> {
    let node = rule
        .get("loadBalancers")
        .and_then(|balancers| balancers.get(name));
    let kind = node.and_then(|node| node.get("type")).map(scalar_text);
    let props = node.and_then(|node| node.get("props"));

    // Before 5.4, a prefix of the type selected the routing of reads in a transaction.
    let kind = kind.unwrap_or_default().to_ascii_uppercase();
    match kind
        .trim_start_matches("TRANSACTION_")
        .trim_start_matches("FIXED_REPLICA_")
    {
        "ROUND_ROBIN" => Some(LoadBalancer::RoundRobin),
        "RANDOM" => Some(LoadBalancer::Random),
        "WEIGHT" => {
            let weight = |name: &String| {
                let text = props.and_then(|props| props.get(name)).map(scalar_text);
                text.and_then(|text| text.parse::<f64>().ok())
                    .map_or(0, |weight| weight.ceil() as u32)
            };
            let weights: Vec<u32> = replicas.iter().map(weight).collect();
            if weights.iter().all(|weight| *weight == 0) {
                report_error(format!("loadBalancers.{name}.props has no weight"));
            }
            Some(LoadBalancer::Weighted(weights))
        }
        // A rule without any `loadBalancers` may still name one.
        "" if node.is_none() && rule.get("loadBalancers").is_none() => {
            Some(LoadBalancer::RoundRobin)
        }
        _ => {
            report_error(format!("unknown load balancer {name}"));
            None
        }
    }
}

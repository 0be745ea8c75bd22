//! `!READWRITE_SPLITTING`: a primary and its replicas.
//! Source: apache/shardingsphere:features/readwrite-splitting/core/.../yaml/config

use diwan_document::{Node, Value};

use super::reader::text_of;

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

/// Parses one `!READWRITE_SPLITTING` rule. Calls `problem` with the line and message of each error.
pub(super) fn read_groups(rule: &Node, problem: &mut impl FnMut(u32, String)) -> Vec<Group> {
    let node = rule
        .get("dataSourceGroups")
        .or_else(|| rule.get("dataSources"));
    let Some(Value::Map(entries)) = node.map(|node| &node.value) else {
        problem(
            rule.line,
            "!READWRITE_SPLITTING: dataSourceGroups is missing".into(),
        );
        return Vec::new();
    };
    let mut groups = Vec::new();
    for entry in entries {
        let text = |key: &str| entry.node.get(key).map(text_of).unwrap_or_default();
        let mut wrong = |text: String| {
            problem(
                entry.line,
                format!("dataSourceGroups.{}: {text}", entry.key),
            );
        };
        let replicas: Vec<String> = match entry.node.get("readDataSourceNames") {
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
                .map(text_of)
                .collect(),
        };
        let primary = text("writeDataSourceName");
        if primary.is_empty() || replicas.is_empty() {
            wrong("writeDataSourceName and readDataSourceNames are required".into());
            continue;
        }
        let in_transaction = match &*text("transactionalReadQueryStrategy") {
            "PRIMARY" => InTransaction::Primary,
            // With DYNAMIC, ShardingSphere's default, each read of a transaction may see a
            // different snapshot. Diwan always keeps one replica for the whole transaction.
            "" | "DYNAMIC" | "FIXED" => InTransaction::Replica,
            other => {
                wrong(format!("unknown transactionalReadQueryStrategy {other}"));
                continue;
            }
        };
        let balancer = match &*text("loadBalancerName") {
            "" => LoadBalancer::RoundRobin,
            name => {
                let node = rule.get("loadBalancers").and_then(|all| all.get(name));
                let kind = node.and_then(|node| node.get("type")).map(text_of);
                let props = node.and_then(|node| node.get("props"));
                match kind.as_deref() {
                    Some("ROUND_ROBIN") => LoadBalancer::RoundRobin,
                    Some("RANDOM") => LoadBalancer::Random,
                    Some("WEIGHT") => {
                        let weight = |name: &String| {
                            let text = props.and_then(|props| props.get(name)).map(text_of);
                            text.and_then(|text| text.parse().ok()).unwrap_or(0)
                        };
                        let weights: Vec<u32> = replicas.iter().map(weight).collect();
                        if weights.iter().all(|weight| *weight == 0) {
                            wrong(format!("loadBalancers.{name}.props has no weight"));
                        }
                        LoadBalancer::Weighted(weights)
                    }
                    _ => {
                        wrong(format!("unknown load balancer {name}"));
                        continue;
                    }
                }
            }
        };
        groups.push(Group {
            name: entry.key.clone(),
            primary,
            replicas,
            in_transaction,
            balancer,
        });
    }
    groups
}

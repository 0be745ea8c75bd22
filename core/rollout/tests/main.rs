//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod drains;
mod instances;
mod lanes;
mod spread;
mod starter;

use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection, ProcessHint};

/// Parses `HOST[:PORT] [NAME=VALUE]...` as a registration.
fn parse_registration(text: &str) -> InstanceConnection {
    let mut words = text.split(' ');
    let address = words.next().unwrap();
    let (host, port) = address.split_once(':').unwrap_or((address, ""));
    let labels = words.map(|word| word.split_once('=').unwrap());

    InstanceConnection {
        name: "orders".to_owned(),
        host: host.to_owned(),
        port: port.parse().ok(),
        labels: labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        process_hint: Some(ProcessHint {
            fact: "port".to_owned(),
            value: port.to_owned(),
        }),
        is_available: true,
        ..InstanceConnection::default()
    }
}

fn parse_client(kind: ConnectionKind, text: &str) -> InstanceConnection {
    InstanceConnection {
        kind,
        process_hint: None,
        ..parse_registration(text)
    }
}

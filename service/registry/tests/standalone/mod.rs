//! A standalone test registry that runs in virtual time.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "support of tests; each file uses its part"
)]

use std::time::Duration;

use diwan_service_registry::state::{
    Config, ConnectionId, Now, OutgoingPush, Publication, PushContent, RegistId, Registry,
    ServiceName, Subscription,
};
use diwan_wire_registry::{DataBox, Scope, Version};

/// A standalone registry with ten connections.
pub struct RegistryHarness {
    pub registry: Registry,
    pub now: Now,
    pub sent: Vec<OutgoingPush>,
}

pub const CELL: &str = "DEFAULT_ZONE";

pub fn service_name(data_id: &str) -> ServiceName {
    ServiceName::new(data_id, None, None)
}

impl RegistryHarness {
    pub fn new() -> Self {
        let mut harness = Self {
            registry: Registry::new(Config::default()),
            now: Now {
                monotonic: Duration::from_secs(100),
                unix_ms: 1_800_000_000_000,
            },
            sent: Vec::new(),
        };

        for connection in 0..10 {
            harness.registry.add_connection(ConnectionId(connection));
        }
        harness
    }

    pub fn publish(&mut self, connection: u64, id: &str, data: &str, version: i64) {
        let publication = Publication {
            service: service_name("s"),
            id: RegistId::new(id),
            data: vec![DataBox {
                data: Some(data.into()),
            }],
            cell: CELL.into(),
            version,
            timestamp: 0,
        };

        let result = self
            .registry
            .publish(ConnectionId(connection), publication, self.now);
        result.unwrap();
    }

    pub fn subscribe(&mut self, connection: u64, scope: Scope, cell: &str) {
        let subscription = Subscription {
            service: service_name("s"),
            id: RegistId::new(&format!("sub-{connection}-{cell}")),
            scope,
            cell: cell.into(),
        };
        let result = self
            .registry
            .subscribe(ConnectionId(connection), subscription, self.now);
        result.unwrap();
    }

    /// Advances the time while connected clients acknowledge. Returns the millisecond, connection
    /// and instances of each push.
    pub fn run(&mut self, millis: u64) -> Vec<(u64, u64, Vec<String>)> {
        let mut pushes = Vec::new();
        for elapsed_ms in 0..=millis {
            self.registry.advance(self.now);
            loop {
                let outgoing = self.registry.take_outgoing_pushes(self.now);
                if outgoing.is_empty() {
                    break;
                }
                for push in outgoing {
                    pushes.push((elapsed_ms, push.connection.0, pushed_addresses(&push)));
                    self.registry
                        .acknowledge_push(push.connection, push.push, true, self.now);
                    self.sent.push(push);
                }
            }

            if elapsed_ms < millis {
                self.advance_clock(1);
            }
        }

        pushes
    }

    pub fn advance_clock(&mut self, millis: u64) {
        self.now.monotonic += Duration::from_millis(millis);
        self.now.unix_ms += millis;
    }
}

pub fn pushed_addresses(push: &OutgoingPush) -> Vec<String> {
    let PushContent::Instances { instances, .. } = &push.content else {
        return Vec::new();
    };
    let boxes = instances.zones().values().flatten();
    boxes.map(|item| item.data.clone().unwrap()).collect()
}

pub fn pushed_version(push: &OutgoingPush) -> Version {
    match &push.content {
        PushContent::Instances { version, .. } => *version,
        PushContent::Setting(setting) => setting.version,
    }
}

pub fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(ToString::to_string).collect()
}

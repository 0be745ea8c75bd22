//! All integration tests of this crate are in one binary, so that they are linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod access;
mod admin_api;
mod alerts;
mod backup;
mod call;
mod clocks;
mod cluster;
mod config;
mod console;
mod conventions;
mod demo;
mod docs;
#[allow(dead_code, reason = "other tests use more of it")]
#[path = "../../../storage/external-runtime/tests/support/mod.rs"]
mod engines;
#[path = "../../../core/net/tests/support/free_port.rs"]
mod free_port;
mod full_disk;
mod generate;
mod guard;
mod guard_rules;
mod job;
mod layers;
mod limits;
mod log;
mod metrics;
mod migrate;
mod mq;
mod mq_compatibility;
mod mq_delivery;
mod mq_federation;
mod mq_groups;
mod mq_grpc;
mod mq_sealing;
mod mq_segments;
mod nacos_import;
mod node_port;
mod observe;
mod operations;
mod recovery;
mod reference;
mod registry;
mod saga;
mod saga_bindings;
mod server;
mod start;
mod support;
mod tls;
mod tx;
mod tx_client;
mod upgrade;
mod whole_node;

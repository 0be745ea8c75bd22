#![allow(clippy::unwrap_used, reason = "tests")]
//! Tests of mutual TLS between nodes, with generated certificates.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use diwan_core_net::ClientTls;
use diwan_core_net::bolt::ClientOptions;
use diwan_storage_runtime::{CliClient, NodeTls};
use diwan_testkit::{eventually_async, wait_timeout};
use diwan_wire_jraft::{GetLeaderRequest, Message};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use crate::support::*;

/// Writes a CA and a certificate for `name` signed by it to files.
fn write_certificates(directory: &Path, name: &str) -> (PathBuf, PathBuf, PathBuf) {
    std::fs::create_dir_all(directory).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let write = |name: &str, pem: String| {
        let path = directory.join(name);
        std::fs::write(&path, pem).unwrap();
        path
    };

    let ca = write("ca.pem", params.self_signed(&key).unwrap().pem());
    let issuer = Issuer::new(params, key);

    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec![name.into()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let chain = write("node.pem", certificate.pem());
    (chain, write("node.key", key.serialize_pem()), ca)
}

#[tokio::test]
async fn mutual_tls_admits_only_certificates_of_the_cluster_ca() {
    let directory = tempfile::tempdir().unwrap();
    let (chain, key, ca) = write_certificates(&directory.path().join("ours"), "127.0.0.1");
    let tls = NodeTls::from_files(&chain, &key, &ca, true).unwrap();

    // Members and operators with the cluster's certificate can connect.
    let ids = free_peer_ids("127.0.0.1", 3);
    let nodes: Vec<TestNode> = ids
        .iter()
        .map(|id| {
            TestNode::start(id, vec![counter_group("g", &ids)], |options| {
                options.tls = Some(tls.clone());
                options.token = cluster_token("the secret of these nodes");
            })
        })
        .collect();

    assert_eq!(commit_on_any(&nodes, "g").await, 1);
    for node in &nodes {
        node.wait_for_metrics("every member has it", |metrics| {
            metrics.groups[0].status.applied >= 2
        })
        .await;
    }

    let mut operator = CliClient::new(
        wait_timeout(),
        cluster_token("the secret of these nodes"),
        Some(&tls),
    )
    .unwrap();
    operator.leader("g", &ids).await.unwrap();

    let (stats, _) = nodes[0].handle.connections().unwrap();
    let tls_failures = |stats: &diwan_core_net::Stats| stats.tls_failed.load(Relaxed);
    let failures_at_start = tls_failures(&stats);

    // Three clients cannot: one without TLS, one without a certificate, and one that trusts another
    // CA.
    let (_, _, other_ca) = write_certificates(&directory.path().join("theirs"), "127.0.0.1");
    let without_certificate = ClientTls::from_files(&ca, "127.0.0.1", None).unwrap();
    let from_other_ca = ClientTls::from_files(&other_ca, "127.0.0.1", None).unwrap();

    for tls in [None, Some(without_certificate), Some(from_other_ca)] {
        let failures_before = tls_failures(&stats);
        let options = ClientOptions {
            tls,
            ..ClientOptions::default()
        };
        let client = connect_without_handshake(nodes[0].addr(), options);
        let message = Message::GetLeaderRequest(GetLeaderRequest {
            group_id: "g".into(),
            peer_id: None,
        });

        let response = call_class(&client, message.class(), b"").await;
        assert!(response.is_err(), "{response:?}");
        eventually_async("the rejection to be counted", async || {
            tls_failures(&stats) != failures_before
        })
        .await;
    }

    // The cluster is unaffected.
    assert!(tls_failures(&stats) >= failures_at_start + 3);
    assert_eq!(commit_on_any(&nodes, "g").await, 2);
}

#[tokio::test]
async fn nodes_at_neighbouring_steps_of_a_tls_rollout_commit() {
    let directory = tempfile::tempdir().unwrap();
    let (chain, key, ca) = write_certificates(directory.path(), "127.0.0.1");
    let required = NodeTls::from_files(&chain, &key, &ca, true).unwrap();
    let preferred = required.clone().accepting_plaintext();
    let offered = preferred.clone().dialing_plaintext();

    for pair in [None, Some(offered), Some(preferred), Some(required)].windows(2) {
        let ids = free_peer_ids("127.0.0.1", 2);
        let nodes = [0, 1].map(|index| {
            TestNode::start(&ids[index], vec![counter_group("g", &ids)], |options| {
                options.tls.clone_from(&pair[index]);
            })
        });
        assert!(commit_on_any(&nodes, "g").await >= 1);

        for (node, other) in nodes.iter().zip(ids.iter().rev()) {
            let ping = async || node.handle.ping(other.clone(), wait_timeout()).await;
            eventually_async("a connection in each direction", ping).await;
        }
    }
}

//! The course of a drain through a restart, a reconnect and the loss of a node.

use std::sync::Arc;

use diwan_core_rollout::{
    Drain, DrainPhase, FRAMEWORK_LABEL, NodeObservation, NodeState, Observation, Placement,
    Routing, Rules, join_instances,
};
use diwan_wire_admin::instances::ConnectionKind::{Consumer, Executor};
use diwan_wire_admin::instances::{DrainQuery, DrainState, InstanceConnection};

use crate::{parse_client, parse_registration};

/// Returns an observation in which only the nodes in `serving` respond, out of `a` and `b`.
fn observe_nodes(serving: &str, connections: &[InstanceConnection]) -> Observation {
    let nodes = ["a", "b"].map(|name| NodeObservation {
        name: name.to_owned(),
        state: if serving.contains(name) {
            NodeState::Current
        } else {
            NodeState::Silent
        },
        socket_prefix: serving.contains(name).then(|| format!("{name}/")),
        silent_sockets: Vec::new(),
    });
    Observation {
        nodes: nodes.to_vec(),
        connections: connections.to_vec(),
    }
}

/// Returns the instance's registration. It has no socket if that is empty.
fn registered_over(socket: &str) -> InstanceConnection {
    InstanceConnection {
        socket: (!socket.is_empty()).then(|| socket.to_owned()),
        ..parse_registration("10.0.0.1:80")
    }
}

fn start_drain(connections: &[InstanceConnection]) -> Drain {
    let options = DrainQuery {
        warm_up_ms: Some(10_000),
        ..DrainQuery::default()
    };
    let instances = join_instances(connections.to_vec());
    Drain::start(&instances[0], instances.len() == 1, &options, 0)
}

fn place_under(drain: &Drain, connection: &InstanceConnection, now_ms: u64) -> Placement {
    let rules = Rules {
        drains: vec![drain.clone()],
        ..Rules::default()
    };
    Routing::derive(Arc::new(rules), 1, Vec::new(), now_ms).place(connection)
}

#[test]
fn the_cache_time_starts_when_all_subscribers_have_acknowledged() {
    let mut connections = [
        registered_over("a/1"),
        parse_client(Executor, "10.0.0.1:9999"),
    ];
    let mut drain = start_drain(&connections);

    for (now_ms, pending, expected) in [
        (
            1_000,
            [2, 1],
            "subscribers of orders (2), running jobs of orders (1), the callers' caches (35 s)",
        ),
        (5_000, [0, 0], "the callers' caches (35 s)"),
        (39_000, [3, 0], "the callers' caches (1 s)"),
        (40_000, [0, 1], "running jobs of orders (1)"),
        (41_000, [0, 0], ""),
    ] {
        [connections[0].pending, connections[1].pending] = pending;
        let observation = observe_nodes("ab", &connections);
        drain = drain.advance(&observation, now_ms).unwrap();

        let status = drain.status(&observation, now_ms);
        assert_eq!(status.describe_waiting(), expected);
        assert_eq!(status.state == DrainState::Drained, expected.is_empty());
    }
}

#[test]
fn a_silent_node_delays_a_drain_only_until_its_clients_have_moved() {
    let connections = [registered_over("a/1")];
    let drain = start_drain(&connections);
    let waiting = |now_ms| {
        drain
            .status(&observe_nodes("a", &connections), now_ms)
            .describe_waiting()
    };

    assert!(waiting(14_000).contains("the node b"));
    assert!(!waiting(15_000).contains("the node b"));
}

#[test]
fn only_a_new_registration_after_a_stop_ends_a_drain() {
    use DrainPhase::{Draining, Stopped, WarmingUp};
    let sidecar = InstanceConnection {
        socket: Some("b/9".to_owned()),
        ..parse_client(Consumer, "10.0.0.1")
    };
    let mut drain = start_drain(&[registered_over("a/1"), sidecar.clone()]);

    for (serving, socket, expected) in [
        ("ab", "a/1", Draining),
        // The client's node fails, and the client moves to the other one.
        ("b", "", Draining),
        ("b", "b/1", Draining),
        ("ab", "b/1", Draining),
        // The process is killed, and its registration stays for the grace period.
        ("ab", "", Stopped),
        ("ab", "", Stopped),
        ("ab", "a/2", WarmingUp),
    ] {
        let observation = observe_nodes(serving, &[registered_over(socket), sidecar.clone()]);
        drain = drain.advance(&observation, 1_000).unwrap();
        assert_eq!(drain.phase, expected, "{serving} {socket}");
        assert_eq!(
            place_under(&drain, &sidecar, 1_000).is_hidden,
            expected != WarmingUp
        );
    }

    let weights =
        [1_000, 5_500, 11_000].map(|now_ms| place_under(&drain, &sidecar, now_ms).weight_percent);
    assert_eq!(weights, [Some(10), Some(50), None]);
    assert_eq!(drain.advance(&observe_nodes("ab", &[]), 11_000), None);
}

#[test]
fn a_restart_between_two_observations_is_noticed() {
    let restarted = observe_nodes("ab", &[registered_over("a/2")]);
    let stopped = start_drain(&[registered_over("a/1")])
        .advance(&restarted, 0)
        .unwrap();
    assert_eq!(
        stopped.advance(&restarted, 0).unwrap().phase,
        DrainPhase::WarmingUp
    );
}

#[test]
fn a_named_drain_leaves_the_other_processes_at_its_address_alone() {
    let connections = [
        parse_registration("10.0.0.1:80 diwan.instance=a diwan.ports=9999"),
        parse_registration("10.0.0.1:81 diwan.instance=b"),
        parse_client(Executor, "10.0.0.1:9999"),
        parse_client(Consumer, "10.0.0.1"),
    ];
    let drain = start_drain(&connections[..3]);

    let hidden = connections
        .each_ref()
        .map(|it| place_under(&drain, it, 0).is_hidden);
    assert_eq!(hidden, [true, false, true, false]);
    let warnings = drain.status(&observe_nodes("ab", &connections), 0).warnings;
    assert!(
        warnings.concat().contains("the consumer orders"),
        "{warnings:?}"
    );
}

#[test]
fn a_process_that_deregisters_is_still_awaited() {
    let executor = |pending| InstanceConnection {
        pending,
        ..parse_client(Executor, "10.0.0.1:9999")
    };
    let mut drain = start_drain(&[registered_over(""), executor(1)]);

    for (now_ms, pending, expected) in [
        (
            1_000,
            1,
            "running jobs of orders (1), the callers' caches (35 s)",
        ),
        (36_000, 1, "running jobs of orders (1)"),
        (37_000, 0, ""),
    ] {
        let observation = observe_nodes("ab", &[executor(pending)]);
        drain = drain.advance(&observation, now_ms).unwrap();

        let status = drain.status(&observation, now_ms);
        assert_eq!(status.describe_waiting(), expected);
        assert_eq!(status.state == DrainState::Draining, !expected.is_empty());
    }
}

#[test]
fn a_disabled_registration_has_not_stopped_but_an_unhealthy_one_has() {
    for (is_unhealthy, expected) in [(false, DrainPhase::Draining), (true, DrainPhase::Stopped)] {
        let connections = [InstanceConnection {
            is_available: false,
            is_unhealthy,
            ..registered_over("")
        }];
        let drain = start_drain(&connections).advance(&observe_nodes("ab", &connections), 0);
        assert_eq!(drain.unwrap().phase, expected);
    }
}

#[test]
fn the_default_cache_time_is_the_longest_of_the_frameworks() {
    for (frameworks, seconds) in [("SOFARPC", 2), ("SOFARPC Dubbo", 7), ("Dubbo other", 35)] {
        let connections = Vec::from_iter(frameworks.split(' ').map(|framework| {
            parse_registration(&format!("10.0.0.1:80 {FRAMEWORK_LABEL}={framework}"))
        }));
        let status = start_drain(&connections).status(&observe_nodes("ab", &connections), 0);
        assert_eq!(status.waiting[0].count, seconds, "{frameworks}");
    }
}

#[test]
fn a_process_that_starts_at_a_drained_address_is_not_hidden() {
    for (drained, newcomer, last_phase) in [
        ("10.0.0.1:80", "10.0.0.1:81", DrainPhase::WarmingUp),
        (
            "10.0.0.1:80",
            "10.0.0.1:81 diwan.instance=b",
            DrainPhase::WarmingUp,
        ),
        (
            "10.0.0.1:80 diwan.instance=a",
            "10.0.0.1:81",
            DrainPhase::Stopped,
        ),
    ] {
        let both = [drained, newcomer].map(parse_registration);
        let mut drain = start_drain(&both[..1]);
        assert!(place_under(&drain, &both[0], 0).is_hidden);

        // The drained process deregisters after the first observation.
        for connections in [&both[..], &both[1..], &both[1..]] {
            drain = drain.advance(&observe_nodes("ab", connections), 0).unwrap();
            assert!(!place_under(&drain, &both[1], 0).is_hidden, "{newcomer}");
        }
        assert_eq!(drain.phase, last_phase, "{drained}, {newcomer}");
    }
}

#[test]
fn a_process_that_a_node_has_closed_for_its_silence_stays_drained() {
    let mut silent = observe_nodes("ab", &[]);
    silent.nodes[0].silent_sockets.push("a/1".to_owned());
    let paused = start_drain(&[registered_over("a/1")])
        .advance(&silent, 0)
        .unwrap();

    let mut drain = paused.clone();
    for connections in [
        &[][..],
        &[registered_over("b/1")],
        &[registered_over("b/1")],
    ] {
        drain = drain
            .advance(&observe_nodes("ab", connections), 1_000)
            .unwrap();
        assert_eq!(drain.phase, DrainPhase::Draining);
    }
    let stopped = drain.advance(&observe_nodes("ab", &[]), 2_000).unwrap();
    assert_eq!(stopped.phase, DrainPhase::Stopped);

    // Another process may get the address of one that has lost power.
    assert_eq!(paused.advance(&observe_nodes("ab", &[]), 3_600_000), None);
}

#[test]
fn a_held_drain_outlasts_restarts_and_its_retention() {
    use DrainPhase::{Draining, Stopped};
    let mut drain = start_drain(&[registered_over("a/1")]);
    drain.is_held = true;

    for (hour, (socket, expected)) in (1..).zip([
        ("", Stopped),
        ("", Stopped),
        ("a/2", Draining),
        ("a/2", Draining),
        ("", Stopped),
    ]) {
        let observation = observe_nodes("ab", &[registered_over(socket)]);
        drain = drain.advance(&observation, hour * 3_600_000).unwrap();
        assert_eq!(drain.phase, expected, "{hour}");
        assert!(place_under(&drain, &parse_registration("10.0.0.1:81"), 0).is_hidden);
    }
}

#[test]
fn work_at_a_processs_other_address_is_drained_or_makes_the_drain_incomplete() {
    let from_source = |address| InstanceConnection {
        source: Some("172.17.0.2".to_owned()),
        ..parse_registration(address)
    };
    let consumer = parse_client(Consumer, "172.17.0.2");

    for (neighbour, is_joined) in [
        (parse_registration("10.0.0.2:80"), true),
        (from_source("10.0.0.2:80"), false),
        (parse_registration("172.17.0.2:80"), false),
    ] {
        let connections = [from_source("10.0.0.1:80"), consumer.clone(), neighbour];
        let observation = observe_nodes("ab", &connections);
        let mut drain = start_drain(&connections[..1]);
        drain.join_source(&observation);

        assert_eq!(place_under(&drain, &consumer, 0).is_hidden, is_joined);
        assert_eq!(drain.status(&observation, 0).is_incomplete, !is_joined);
    }

    let connections = [
        parse_registration("172.17.0.2:81"),
        InstanceConnection {
            process_hint: None,
            ..from_source("10.0.0.1:80")
        },
    ];
    let status = start_drain(&connections[..1]).status(&observe_nodes("ab", &connections), 0);
    assert!(status.is_incomplete && status.warnings.concat().contains("10.0.0.1:80"));
}

#[test]
fn a_process_id_distinguishes_a_restart_from_a_reconnection() {
    use DrainPhase::{Draining, Stopped, WarmingUp};
    let registered = |socket: &str, process: &str| InstanceConnection {
        labels: [("diwan.process".to_owned(), process.to_owned())].into(),
        ..registered_over(socket)
    };

    for steps in [
        // The process restarts while its node is down.
        &[("b", "", "1", Draining), ("b", "b/1", "2", WarmingUp)][..],
        // A load balancer closes the connection, and the process registers again.
        &[
            ("ab", "", "1", Stopped),
            ("ab", "b/1", "1", Draining),
            ("ab", "", "1", Stopped),
            ("ab", "a/2", "2", WarmingUp),
        ],
    ] {
        let mut drain = start_drain(&[registered("a/1", "1")]);
        for (serving, socket, process, expected) in steps {
            let observation = observe_nodes(serving, &[registered(socket, process)]);
            drain = drain.advance(&observation, 1_000).unwrap();
            assert_eq!(drain.phase, *expected, "{serving} {socket} {process}");
        }
    }
}

#[test]
fn a_socket_that_outlasts_the_others_for_a_moment_is_no_restart() {
    use DrainPhase::{Draining, Stopped, WarmingUp};
    let mut drain = start_drain(&["a/1", "a/2"].map(registered_over));

    for (now_ms, serving, sockets, expected) in [
        // The node fails, and the process's two clients reconnect one after the other.
        (1_000, "b", &["b/1"][..], Draining),
        (2_000, "b", &["b/1", "b/2"], Draining),
        // The process is killed.
        (3_000, "b", &["b/2"], Stopped),
        (6_000, "b", &["b/2"], Stopped),
        (9_000, "b", &[], Stopped),
        (10_000, "b", &["b/3"], WarmingUp),
    ] {
        let connections = Vec::from_iter(sockets.iter().map(|it| registered_over(it)));
        let observation = observe_nodes(serving, &connections);
        drain = drain.advance(&observation, now_ms).unwrap();
        assert_eq!(drain.phase, expected, "{now_ms}");
    }
}

#[test]
fn a_repeated_request_can_only_extend_a_drain() {
    let named = |name: &str| parse_registration(&format!("10.0.0.1:80 diwan.instance={name}"));
    let mut drain = start_drain(&[named("stock-a")]);
    assert!(!place_under(&drain, &named("stock-b"), 0).is_hidden);

    for cache_ms in [60_000, 1_000] {
        drain.extend(&DrainQuery {
            cache_ms: Some(cache_ms),
            hold: cache_ms == 60_000,
            ..DrainQuery::default()
        });
    }
    let status = drain.status(&observe_nodes("ab", &[]), 0);
    assert_eq!(status.describe_waiting(), "the callers' caches (60 s)");
    assert!(place_under(&drain, &named("stock-b"), 0).is_hidden);
}

#[test]
fn a_stopped_drain_leaves_the_next_consumer_at_its_address_alone() {
    let consumer = parse_client(Consumer, "10.0.0.1");
    let mut drain = start_drain(&[registered_over("a/1"), consumer.clone()]);

    // The process deregisters, then closes its consumer. Another consumer gets its address.
    for (consumer_count, is_hidden) in [(1, true), (1, true), (0, false), (1, false)] {
        let observation = observe_nodes("ab", &vec![consumer.clone(); consumer_count]);
        drain = drain.advance(&observation, 1_000).unwrap();
        assert_eq!(place_under(&drain, &consumer, 1_000).is_hidden, is_hidden);
    }
}

#[test]
fn a_drain_expires_if_its_process_has_stopped_while_its_node_was_down() {
    let drain = start_drain(&[registered_over("c/1")]);
    let observation = observe_nodes("ab", &[]);

    let drain = drain.advance(&observation, 1_000).unwrap();
    assert!(drain.advance(&observation, 3_600_000).is_some());
    assert_eq!(drain.advance(&observation, 3_601_000), None);
}

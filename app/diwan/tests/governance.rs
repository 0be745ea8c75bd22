//! Tests of load balancing, routing and failure handling.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan::rpc::client::{
    Balancer, CallInfo, CallOptions, ClientFilter, Cluster, Discovery, Provider, Router,
    StaticDiscovery, ToleranceRule,
};
use diwan::rpc::{ConsumerOptions, ErrorKind, Server, ServiceClient};
use diwan_testkit::{free_port, wait_timeout};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;

use crate::support::*;

const NAME: &str = "com.x.Hello:1.0";

/// Starts servers named `a`, `b`, ... and returns them with a discovery that lists them.
fn start_servers(count: usize) -> (Vec<Server>, StaticDiscovery) {
    let servers: Vec<_> = (0..count)
        .map(|index| {
            server_builder()
                .publish(hello_service(&format!("{} ", (b'a' + index as u8) as char)))
                .start()
                .unwrap()
        })
        .collect();

    let discovery = StaticDiscovery::new();
    discovery.set(
        NAME,
        servers
            .iter()
            .map(|server| Provider::new(server.local_addr()))
            .collect::<Vec<_>>(),
    );
    (servers, discovery)
}

/// Makes `calls` calls and returns the number that each server handled.
async fn count_calls_per_server(hello: &HelloClient, calls: usize) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for number in 0..calls {
        let response = hello.say(number.to_string()).await.unwrap();
        *counts.entry(response[..1].to_owned()).or_default() += 1;
    }
    counts
}

fn options_with_balancer(balancer: Balancer) -> ConsumerOptions {
    ConsumerOptions {
        balancer,
        ..ConsumerOptions::default()
    }
}

#[tokio::test]
async fn round_robin_spreads_calls_evenly() {
    let (_servers, discovery) = start_servers(3);
    let hello =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::RoundRobin)).unwrap();
    assert_eq!(
        count_calls_per_server(&hello, 30)
            .await
            .into_values()
            .collect::<Vec<_>>(),
        [10, 10, 10]
    );
}

#[tokio::test]
async fn calls_are_spread_by_weight() {
    let (servers, discovery) = start_servers(2);
    let mut providers: Vec<_> = servers
        .iter()
        .map(|server| Provider::new(server.local_addr()))
        .collect();
    providers[1].weight = 300;
    discovery.set(NAME, providers);

    let round_robin_client = HelloClient::discovered(
        &discovery,
        options_with_balancer(Balancer::WeightRoundRobin),
    )
    .unwrap();
    assert_eq!(
        count_calls_per_server(&round_robin_client, 400)
            .await
            .into_values()
            .collect::<Vec<_>>(),
        [100, 300]
    );

    let random_client =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::Random)).unwrap();
    let counts = count_calls_per_server(&random_client, 400).await;
    assert!((60..140).contains(&counts["a"]), "{counts:?}");
}

#[tokio::test]
async fn consistent_hash_keeps_a_key_with_its_server() {
    for balancer in [Balancer::ConsistentHash, Balancer::WeightConsistentHash] {
        let (_servers, discovery) = start_servers(3);
        let hello = HelloClient::discovered(&discovery, options_with_balancer(balancer)).unwrap();

        let mut owners = BTreeMap::new();
        for round in 0..3 {
            for key in 0..30 {
                let response = hello.say(format!("key-{key}")).await.unwrap();
                let owner = owners
                    .entry(key)
                    .or_insert_with(|| response[..1].to_owned());
                assert_eq!(*owner, response[..1], "{balancer:?} round {round}");
            }
        }

        let used: std::collections::BTreeSet<_> = owners.values().collect();
        assert_eq!(used.len(), 3, "{balancer:?}");
    }
}

#[tokio::test]
async fn client_follows_provider_list_changes() {
    let (servers, discovery) = start_servers(2);
    let hello =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::RoundRobin)).unwrap();
    assert_eq!(count_calls_per_server(&hello, 10).await.len(), 2);

    discovery.set(NAME, [Provider::new(servers[1].local_addr())]);
    assert_eq!(
        count_calls_per_server(&hello, 10)
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        ["b"]
    );

    discovery.set(NAME, []);
    let error = hello.say("x".into()).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::NoProvider), "{error}");
    assert_eq!(discovery.subscribe(NAME).borrow().len(), 0);
}

#[tokio::test]
async fn sticky_client_keeps_one_server_unless_a_target_is_set() {
    let (servers, discovery) = start_servers(3);
    let options = ConsumerOptions {
        sticky: true,
        ..options_with_balancer(Balancer::RoundRobin)
    };
    let hello = HelloClient::discovered(&discovery, options).unwrap();
    assert_eq!(count_calls_per_server(&hello, 20).await.len(), 1);

    let target = CallOptions {
        target: Some(servers[2].local_addr()),
        ..CallOptions::default()
    };
    assert_eq!(
        count_calls_per_server(&hello.with(target), 5)
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        ["c"]
    );
}

#[tokio::test]
async fn oneway_requests_go_to_the_target() {
    let (servers, discovery) = start_servers(2);
    let hello =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::RoundRobin)).unwrap();
    let to_second = hello.with(CallOptions {
        target: Some(servers[1].local_addr()),
        ..CallOptions::default()
    });
    for _ in 0..6 {
        to_second.note("x".into()).unwrap();
    }
    assert_eq!(to_second.notes().await.unwrap(), 6);
}

struct PortRouter(u16);

impl Router for PortRouter {
    fn allows(&self, _call: &CallInfo<'_>, provider: &Provider) -> bool {
        provider.addr.port() == self.0
    }
}

#[tokio::test]
async fn routers_narrow_the_choice() {
    let (servers, discovery) = start_servers(3);
    let mut options = options_with_balancer(Balancer::RoundRobin);
    options
        .routers
        .push(Arc::new(PortRouter(servers[1].local_addr().port())));
    let hello = HelloClient::discovered(&discovery, options.clone()).unwrap();
    assert_eq!(
        count_calls_per_server(&hello, 5)
            .await
            .into_keys()
            .collect::<Vec<_>>(),
        ["b"]
    );

    options
        .routers
        .push(Arc::new(PortRouter(servers[2].local_addr().port())));
    let excluded_client = HelloClient::discovered(&discovery, options).unwrap();
    assert!(
        excluded_client
            .say("x".into())
            .await
            .unwrap_err()
            .to_string()
            .ends_with("the routing rules exclude every provider")
    );
}

/// Returns an address with no listener.
fn unused_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port()).into()
}

#[tokio::test]
async fn failover_skips_unreachable_servers() {
    let (servers, discovery) = start_servers(1);
    discovery.set(
        NAME,
        [
            Provider::new(unused_address()),
            Provider::new(servers[0].local_addr()),
        ],
    );
    let hello =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::RoundRobin)).unwrap();
    assert_eq!(count_calls_per_server(&hello, 20).await["a"], 20);

    discovery.set(NAME, [Provider::new(unused_address())]);
    let error = hello.say("x".into()).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::NoProvider), "{error}");
}

#[tokio::test]
async fn timeouts_are_retried_only_as_configured() {
    let (_servers, discovery) = start_servers(2);
    for (retries, cluster, attempts) in [
        (0, Cluster::Failover, 1),
        (2, Cluster::Failover, 3),
        (2, Cluster::Failfast, 1),
    ] {
        let count = Arc::new(RecordingFilter::default());
        let options = ConsumerOptions {
            timeout: Duration::from_millis(30),
            retries,
            cluster,
            filters: vec![count.clone()],
            ..ConsumerOptions::default()
        };
        let hello = HelloClient::discovered(&discovery, options).unwrap();

        let started_at = std::time::Instant::now();
        let error = hello.sleep(10_000).await.unwrap_err();
        assert_eq!(error.kind(), Some(ErrorKind::Timeout));

        assert!(
            started_at.elapsed() >= Duration::from_millis(30 * attempts),
            "{retries} {cluster:?}"
        );
        assert!(
            started_at.elapsed() < Duration::from_millis(30 * attempts + 500),
            "{retries} {cluster:?}"
        );
        assert_eq!(*count.outcomes.lock(), [Some(ErrorKind::Timeout)]);
    }
}

/// Starts a provider that closes a connection as soon as it has received `argument` on it, and
/// counts that in `deliveries`.
async fn start_closing_provider(argument: &'static str, deliveries: Arc<AtomicUsize>) -> Provider {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let provider = Provider::new(listener.local_addr().unwrap());

    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let deliveries = deliveries.clone();
            tokio::spawn(async move {
                let mut received = Vec::<u8>::new();
                while let Ok(1..) = stream.read_buf(&mut received).await {
                    if String::from_utf8_lossy(&received).contains(argument) {
                        deliveries.fetch_add(1, Relaxed);
                        return;
                    }
                }
            });
        }
    });
    provider
}

#[tokio::test]
async fn a_call_is_not_retried_after_its_connection_closed() {
    let argument = "transfer-1";
    let deliveries = Arc::new(AtomicUsize::new(0));
    let first_provider = start_closing_provider(argument, deliveries.clone()).await;
    let second_provider = start_closing_provider(argument, deliveries.clone()).await;
    let discovery = StaticDiscovery::new();
    discovery.set(NAME, [first_provider, second_provider]);

    let options = ConsumerOptions {
        timeout: wait_timeout(),
        retries: 2,
        cluster: Cluster::Failover,
        ..ConsumerOptions::default()
    };
    let hello = HelloClient::discovered(&discovery, options).unwrap();
    let error = hello.say(argument.into()).await.unwrap_err();

    assert_eq!(error.kind(), Some(ErrorKind::ConnectionClosed), "{error}");
    assert_eq!(deliveries.load(Relaxed), 1);
}

#[derive(Default)]
struct RecordingFilter {
    refuse: AtomicBool,
    outcomes: Mutex<Vec<Option<ErrorKind>>>,
}

impl ClientFilter for RecordingFilter {
    fn before(
        &self,
        _call: &CallInfo<'_>,
        entries: &mut Vec<(String, String)>,
    ) -> Result<(), String> {
        entries.push(("rpc_req_baggage.added".into(), "by a filter".into()));
        if self.refuse.load(Relaxed) {
            Err("not today".into())
        } else {
            Ok(())
        }
    }
    fn after(
        &self,
        _call: &CallInfo<'_>,
        _addr: Option<SocketAddr>,
        failure: Option<ErrorKind>,
        _elapsed: Duration,
    ) {
        self.outcomes.lock().push(failure);
    }
}

#[tokio::test]
async fn client_filters_can_add_baggage_and_reject_calls() {
    let server = start_hello_server();
    let count = Arc::new(RecordingFilter::default());
    let options = ConsumerOptions {
        filters: vec![count.clone()],
        ..ConsumerOptions::default()
    };
    let hello = HelloClient::direct(&bolt_url(&server), options).unwrap();
    assert_eq!(
        hello.context("added".into()).await.unwrap()[0],
        "by a filter"
    );

    count.refuse.store(true, Relaxed);
    assert_eq!(
        hello.say("x".into()).await.unwrap_err().kind(),
        Some(ErrorKind::Rejected)
    );
    assert_eq!(*count.outcomes.lock(), [None]);
}

#[tokio::test]
async fn fault_tolerance_shifts_calls_away_from_a_failing_server() {
    let (servers, discovery) = start_servers(8);
    // One address never responds, so calls to it time out.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut providers: Vec<_> = servers
        .iter()
        .map(|server| Provider::new(server.local_addr()))
        .collect();
    let silent_addr = silent.local_addr().unwrap();
    providers.push(Provider::new(silent_addr));
    discovery.set(NAME, providers);

    let silent_calls = Arc::new(AddressCallCounter {
        addr: silent_addr,
        count: Mutex::new(0),
    });
    let options = ConsumerOptions {
        timeout: Duration::from_millis(500),
        tolerance: Some(ToleranceRule {
            window: Duration::from_millis(300),
            ..ToleranceRule::default()
        }),
        filters: vec![silent_calls.clone()],
        ..options_with_balancer(Balancer::WeightRoundRobin)
    };
    let hello = HelloClient::discovered(&discovery, options).unwrap();

    // Sends a burst of calls, and returns how many went to the unresponsive address.
    let send_burst = async || {
        let call = |_| {
            let hello = hello.clone();
            tokio::spawn(async move { drop(hello.say("x".into()).await) })
        };
        // Call concurrently, so that the calls to the unresponsive address time out together and
        // close the measurement window.
        for call in (0..180).map(call).collect::<Vec<_>>() {
            call.await.unwrap();
        }
        std::mem::take(&mut *silent_calls.count.lock())
    };

    assert_eq!(send_burst().await, 20, "an equal share of 180 calls");
    // The provider is evaluated when a later burst closes its window. On a busy machine, a window
    // can contain too few calls, or timeouts of the other providers.
    let mut shares = Vec::new();
    while shares.last().is_none_or(|&share| share > 5) {
        assert!(shares.len() < 20, "{shares:?}");
        shares.push(send_burst().await);
    }
}

struct AddressCallCounter {
    addr: SocketAddr,
    count: Mutex<usize>,
}

impl ClientFilter for AddressCallCounter {
    fn after(
        &self,
        _call: &CallInfo<'_>,
        addr: Option<SocketAddr>,
        _failure: Option<ErrorKind>,
        _elapsed: Duration,
    ) {
        if addr == Some(self.addr) {
            *self.count.lock() += 1;
        }
    }
}

/// Stopping one of two servers while eight callers are active fails no call.
#[tokio::test]
async fn a_graceful_stop_under_load_fails_no_call() {
    let (mut servers, discovery) = start_servers(2);
    let hello =
        HelloClient::discovered(&discovery, options_with_balancer(Balancer::RoundRobin)).unwrap();
    assert_eq!(count_calls_per_server(&hello, 10).await.len(), 2);

    let stopped = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> = (0..8)
        .map(|_| {
            let hello = hello.clone();
            let stopped = stopped.clone();
            tokio::spawn(async move {
                let mut rounds_after_stop = 0;
                while rounds_after_stop < 10 {
                    hello.sleep(1).await.unwrap();
                    hello.say("x".into()).await.unwrap();
                    rounds_after_stop += u32::from(stopped.load(Relaxed));
                }
            })
        })
        .collect();

    count_calls_per_server(&hello, 50).await;
    servers.remove(0).stop(Duration::from_secs(20)).await;
    stopped.store(true, Relaxed);
    for caller in callers {
        caller.await.unwrap();
    }
}

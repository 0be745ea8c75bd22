//! Tests of service discovery through Diwan's registry, over real sockets.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan::net::bolt::{Bolt, Handler, Incoming, SessionOptions};
use diwan::net::{Server as NetServer, ServerOptions};
use diwan::rpc::client::{Cluster, Discovery, Provider, block_on};
use diwan::rpc::registry::{
    Announcement, GuardRule, RegistryClient, RegistryEvent, RegistryOptions, Servers, Warmup,
};
use diwan::rpc::server::{HealthCheck, Published};
use diwan::rpc::{ConsumerOptions, ErrorKind, Server, ServiceClient};
use diwan_service_registry::api::{self, Handle};
use diwan_service_registry::settings::Settings;
use diwan_service_registry::state::Config;
use diwan_testkit::{eventually_value_async, wait_timeout};
use diwan_wire_bolt::{FrameWriter, Head, Status};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::support::{HelloClient, hello_service, server_builder};

const SERVICE: &str = "com.x.Hello:1.0";

/// Starts a registry on `listen`. Port 0 selects a free port.
fn start_registry(listen: SocketAddr) -> Handle {
    let options = api::Options {
        listen,
        advertise: listen.to_string(),
        config: Config::default(),
        server: ServerOptions::default(),
        settings: Settings::default(),
        nodes: None,
        directory: None,
        access_keys: None,
    };
    api::start_registry(options).unwrap()
}

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// Returns an address with no listener.
fn unused_address() -> SocketAddr {
    TcpListener::bind(any_port()).unwrap().local_addr().unwrap()
}

fn options_for(addr: SocketAddr) -> RegistryOptions {
    RegistryOptions::new(Servers::Fixed(vec![addr.to_string()]))
}

/// Starts a registry client and returns it with a channel of its events.
fn start_client_with_events(
    mut options: RegistryOptions,
) -> (RegistryClient, mpsc::UnboundedReceiver<RegistryEvent>) {
    let (event_sender, event_receiver) = mpsc::unbounded_channel();
    options.events = Some(Arc::new(move |event| {
        drop(event_sender.send(event.clone()))
    }));
    (RegistryClient::start(options).unwrap(), event_receiver)
}

async fn wait_for_event(
    events: &mut mpsc::UnboundedReceiver<RegistryEvent>,
    is_wanted: impl Fn(&RegistryEvent) -> bool,
) -> RegistryEvent {
    let find = async {
        loop {
            let event = events.recv().await.unwrap();
            if is_wanted(&event) {
                return event;
            }
        }
    };
    timeout(wait_timeout(), find).await.unwrap()
}

type ProviderList = watch::Receiver<Arc<[Provider]>>;

/// Waits until `count` providers are listed.
async fn wait_for_providers(list: &mut ProviderList, count: usize) -> Arc<[Provider]> {
    let wait = list.wait_for(|providers| providers.len() == count);
    timeout(wait_timeout(), wait)
        .await
        .unwrap()
        .unwrap()
        .clone()
}

fn start_registered_server(registry: &RegistryClient, name: &str) -> Server {
    let announcement = Announcement {
        notice: Duration::from_millis(300),
        ..Announcement::default()
    };
    let server = server_builder().publish(hello_service(name));
    server.register(registry, announcement).start().unwrap()
}

#[tokio::test]
async fn consumer_discovers_a_published_service() {
    let registry = start_registry(any_port());
    let (provider_registry, mut events) = start_client_with_events(options_for(registry.addr()));

    let announcement = Announcement {
        weight: 30,
        warmup: Some(Warmup {
            time: Duration::from_secs(60),
            weight: 3,
        }),
        attributes: [("color".to_owned(), "blue".to_owned())].into(),
        ..Announcement::default()
    };
    let server = server_builder()
        .publish(hello_service(""))
        .register(&provider_registry, announcement);
    let server = server.start().unwrap();

    wait_for_event(&mut events, |event| {
        matches!(event, RegistryEvent::Registered { .. })
    })
    .await;

    let consumer_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    // Only the first call has to wait for the provider list.
    let hello = HelloClient::discovered(&consumer_registry, ConsumerOptions::default()).unwrap();
    assert_eq!(hello.say("Ann".into()).await.unwrap(), "Hello, Ann!");

    // The consumer sees the weight, warm-up and attributes that the provider announced.
    let providers = consumer_registry.subscribe(SERVICE).borrow().clone();
    assert_eq!(providers.len(), 1);
    assert_eq!(providers[0].addr, server.local_addr());
    assert_eq!((providers[0].weight, providers[0].warmup_weight), (30, 3));
    assert!(providers[0].warmup_until.is_some());
    assert_eq!(providers[0].attributes["color"], "blue");

    // A second consumer has the list immediately, even without a runtime.
    let second_client =
        HelloClient::discovered(&consumer_registry, ConsumerOptions::default()).unwrap();
    let call = move || block_on(second_client.say("Bob".into()));
    let response = tokio::task::spawn_blocking(call).await.unwrap();
    assert_eq!(response.unwrap(), "Hello, Bob!");

    registry.stop().await;
}

#[tokio::test]
async fn calls_fail_with_no_list_while_the_registry_is_unreachable() {
    let options = RegistryOptions {
        first_list_timeout: Duration::from_millis(100),
        ..options_for(unused_address())
    };
    let (consumer_registry, mut events) = start_client_with_events(options);
    let hello = HelloClient::discovered(&consumer_registry, ConsumerOptions::default()).unwrap();

    let error = hello.say("Ann".into()).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::NoList), "{error}");
    assert!(ErrorKind::NoList.was_not_executed());
    assert!(
        error.to_string().contains("no provider list arrived"),
        "{error}"
    );

    let error = hello.note("oneway".into()).unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::NoList), "{error}");

    wait_for_event(&mut events, |event| {
        matches!(event, RegistryEvent::ConnectFailed { .. })
    })
    .await;
}

#[tokio::test]
async fn empty_provider_list_fails_calls_with_no_provider() {
    let registry = start_registry(any_port());
    let consumer_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    let hello = HelloClient::discovered(&consumer_registry, ConsumerOptions::default()).unwrap();
    let error = hello.say("Ann".into()).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::NoProvider), "{error}");
    registry.stop().await;
}

struct FlagHealthCheck(Arc<AtomicBool>);

impl HealthCheck for FlagHealthCheck {
    fn name(&self) -> &str {
        "flag"
    }
    fn check(&self) -> std::pin::Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        let up = self.0.load(Relaxed);
        Box::pin(async move { if up { Ok(()) } else { Err("down".into()) } })
    }
}

#[tokio::test]
async fn a_service_is_listed_once_it_is_ready() {
    let registry = start_registry(any_port());
    let (provider_registry, mut events) = start_client_with_events(options_for(registry.addr()));
    let flag = Arc::new(AtomicBool::new(false));
    let gated = Published::from(hello_service(""))
        .unique_id("gated")
        .health(FlagHealthCheck(flag.clone()));
    let server = server_builder()
        .publish(hello_service(""))
        .publish(gated)
        .register(&provider_registry, Announcement::default())
        .start()
        .unwrap();

    let event = wait_for_event(&mut events, |event| {
        matches!(event, RegistryEvent::Registered { .. })
    })
    .await;
    assert!(matches!(event, RegistryEvent::Registered { service, .. } if service == SERVICE));

    let consumer_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    let mut list = consumer_registry.subscribe("com.x.Hello:1.0:gated");
    timeout(wait_timeout(), list.changed())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(list.borrow_and_update().len(), 0);

    flag.store(true, Relaxed);
    wait_for_providers(&mut list, 1).await;
    assert_eq!(list.borrow()[0].addr, server.local_addr());

    registry.stop().await;
}

#[tokio::test]
async fn graceful_server_stop_fails_no_call() {
    let registry = start_registry(any_port());
    let provider_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    let consumer_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    let surviving = start_registered_server(&provider_registry, "a ");
    let stopping = start_registered_server(&provider_registry, "b ");
    let mut list = consumer_registry.subscribe(SERVICE);
    wait_for_providers(&mut list, 2).await;

    // Disable retries, so that a stale provider list shows up as a failed call.
    let options = ConsumerOptions {
        cluster: Cluster::Failfast,
        ..ConsumerOptions::default()
    };
    let hello = HelloClient::discovered(&consumer_registry, options).unwrap();

    let ended = Arc::new(AtomicBool::new(false));
    let calling = tokio::spawn({
        let ended = ended.clone();
        async move {
            let mut calls = 0;
            while !ended.load(Relaxed) {
                hello.say("x".into()).await.unwrap();
                calls += 1;
            }
            calls
        }
    });

    stopping.stop(Duration::from_secs(5)).await;
    assert_eq!(list.borrow().len(), 1, "it was taken off before it stopped");
    ended.store(true, Relaxed);
    assert!(calling.await.unwrap() > 0);

    drop(surviving);
    wait_for_providers(&mut list, 0).await;
    registry.stop().await;
}

#[tokio::test]
async fn registry_restart_does_not_empty_provider_lists() {
    let first = start_registry(any_port());
    let addr = first.addr();
    let (provider_registry, mut events) = start_client_with_events(options_for(addr));
    let (consumer_registry, mut consumer_events) = start_client_with_events(options_for(addr));
    let server = start_registered_server(&provider_registry, "");
    let mut list = consumer_registry.subscribe(SERVICE);
    wait_for_providers(&mut list, 1).await;
    list.mark_unchanged();

    first.stop().await;
    let lost = |event: &RegistryEvent| matches!(event, RegistryEvent::Lost { .. });
    wait_for_event(&mut events, lost).await;
    wait_for_event(&mut consumer_events, lost).await;

    let second = start_registry(addr);
    let registered = |event: &RegistryEvent| matches!(event, RegistryEvent::Registered { .. });
    wait_for_event(&mut events, registered).await;
    wait_for_event(&mut consumer_events, registered).await;

    // A new client sees the contents of the new registry.
    let newcomer = RegistryClient::start(options_for(addr)).unwrap();
    let mut new_list = newcomer.subscribe(SERVICE);
    assert_eq!(
        wait_for_providers(&mut new_list, 1).await[0].addr,
        server.local_addr()
    );
    assert!(!list.has_changed().unwrap(), "it was there all the time");
    second.stop().await;
}

#[tokio::test]
async fn empty_list_after_registry_failover_is_held_back() {
    let first = start_registry(any_port());
    let provider_registry = RegistryClient::start(options_for(first.addr())).unwrap();
    let _server = start_registered_server(&provider_registry, "");

    let second = unused_address();
    let servers = Servers::Fixed(vec![first.addr().to_string(), second.to_string()]);
    let (consumer_registry, mut events) = start_client_with_events(RegistryOptions {
        guard: GuardRule {
            hold: Duration::from_millis(500),
            ..GuardRule::default()
        },
        ..RegistryOptions::new(servers)
    });
    let mut list = consumer_registry.subscribe(SERVICE);
    wait_for_providers(&mut list, 1).await;

    // The consumer fails over to another registry server, where the provider is never registered.
    let second = start_registry(second);
    first.stop().await;
    let held = |event: &RegistryEvent| matches!(event, RegistryEvent::ListHeldBack { .. });
    wait_for_event(&mut events, held).await;
    assert_eq!(list.borrow().len(), 1);
    let hello = HelloClient::discovered(&consumer_registry, ConsumerOptions::default()).unwrap();
    assert_eq!(hello.say("Ann".into()).await.unwrap(), "Hello, Ann!");

    let released = |event: &RegistryEvent| matches!(event, RegistryEvent::ListReleased { .. });
    wait_for_event(&mut events, released).await;
    wait_for_providers(&mut list, 0).await;
    second.stop().await;
}

#[tokio::test]
async fn snapshot_provides_lists_while_the_registry_is_down() {
    let directory = tempfile::tempdir().unwrap();
    let options = |addr| RegistryOptions {
        snapshot: Some(directory.path().join("lists.json")),
        snapshot_after: Duration::from_millis(50),
        ..options_for(addr)
    };

    let registry = start_registry(any_port());
    let provider_registry = RegistryClient::start(options_for(registry.addr())).unwrap();
    let _server = start_registered_server(&provider_registry, "");
    let consumer_registry = RegistryClient::start(options(registry.addr())).unwrap();
    wait_for_providers(&mut consumer_registry.subscribe(SERVICE), 1).await;

    let read_cache =
        async || std::fs::read_to_string(directory.path().join("lists.json")).unwrap_or_default();
    eventually_value_async(read_cache, |text| text.contains("127.0.0.1")).await;
    drop(consumer_registry);
    registry.stop().await;

    let (later, mut events) = start_client_with_events(options(unused_address()));
    let hello = HelloClient::discovered(&later, ConsumerOptions::default()).unwrap();
    assert_eq!(hello.say("Ann".into()).await.unwrap(), "Hello, Ann!");
    wait_for_event(&mut events, |event| {
        matches!(event, RegistryEvent::SnapshotUsed { .. })
    })
    .await;
    assert_eq!(later.stats().snapshots_used.load(Relaxed), 1);

    std::fs::write(directory.path().join("lists.json"), "nonsense").unwrap();
    let (_corrupt_client, mut events) = start_client_with_events(options(unused_address()));
    wait_for_event(&mut events, |event| {
        matches!(event, RegistryEvent::SnapshotFailed { .. })
    })
    .await;
}

#[tokio::test]
async fn another_server_of_the_registry_takes_over() {
    let first = start_registry(any_port());
    let second = start_registry(any_port());
    let servers = Servers::Fixed(vec![first.addr().to_string(), second.addr().to_string()]);
    let (provider_registry, mut events) = start_client_with_events(RegistryOptions::new(servers));
    let server = start_registered_server(&provider_registry, "");

    let connected = |event: &RegistryEvent| matches!(event, RegistryEvent::Connected { .. });
    let RegistryEvent::Connected { addr } = wait_for_event(&mut events, connected).await else {
        panic!()
    };
    let (stopping, surviving) = if addr == first.addr() {
        (first, second)
    } else {
        (second, first)
    };

    stopping.stop().await;
    let consumer_registry = RegistryClient::start(options_for(surviving.addr())).unwrap();
    let list = wait_for_providers(&mut consumer_registry.subscribe(SERVICE), 1).await;
    assert_eq!(list[0].addr, server.local_addr());
    surviving.stop().await;
}

/// A faulty registry that responds to every registration with garbage and sends malformed pushes.
struct FaultyRegistry;

impl Handler for FaultyRegistry {
    fn request(&self, mut incoming: Incoming<'_>) {
        let peer = incoming.peer();
        let _ = incoming
            .responder
            .send(Status::Success, b"java.lang.String", |writer| {
                writer.content().extend(b"\x03yes");
            });

        let pushes: [(&[u8], &[u8]); 4] = [
            (
                b"com.alipay.sofa.registry.core.model.ReceivedData",
                b"O\x90",
            ),
            (b"com.alipay.sofa.registry.core.model.ReceivedData", b""),
            (b"com.x.Unknown", b"N"),
            (b"", b""),
        ];

        for (class, content) in pushes {
            let call = peer.call(wait_timeout(), |frame, id| {
                let head = Head::request(id, 1, 1000);
                let mut writer = FrameWriter::begin(frame, head, class);
                writer.content().extend(content);
                writer.finish().unwrap();
                Ok(())
            });
            tokio::task::spawn_local(async move { drop(call.await) });
        }
    }
}

#[tokio::test]
async fn malformed_registry_messages_are_counted_and_ignored() {
    let handler = Arc::new(|| Rc::new(FaultyRegistry) as Rc<dyn Handler>);
    let bolt = Bolt::new(handler, SessionOptions::default());
    let faulty_registry =
        NetServer::start(any_port(), vec![bolt], ServerOptions::default()).unwrap();

    let (consumer_registry, mut events) =
        start_client_with_events(options_for(faulty_registry.local_addr()));
    let list = consumer_registry.subscribe(SERVICE);
    let stats = consumer_registry.stats().clone();

    let all_counted = |_: &RegistryEvent| {
        let refused = stats.pushes_refused.load(Relaxed);
        refused >= 4 && stats.not_registered.load(Relaxed) >= 1
    };
    wait_for_event(&mut events, all_counted).await;
    assert!(!list.has_changed().unwrap());
    faulty_registry.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn server_can_deregister_temporarily_unless_it_is_the_last() {
    let registry = start_registry(any_port());
    let (provider_registry, _events) = start_client_with_events(options_for(registry.addr()));
    let mut list = provider_registry.subscribe(SERVICE);
    let first = start_registered_server(&provider_registry, "one");
    let second = start_registered_server(&provider_registry, "two");
    wait_for_providers(&mut list, 2).await;

    assert_eq!(first.leave_registries().await, [""; 0]);
    let remaining = wait_for_providers(&mut list, 1).await;
    assert_eq!(remaining[0].addr, second.local_addr());

    assert_eq!(second.leave_registries().await, [SERVICE]);
    assert_eq!(
        wait_for_providers(&mut list, 1).await[0].addr,
        second.local_addr()
    );

    first.return_to_registries().unwrap();
    wait_for_providers(&mut list, 2).await;

    second.return_to_registries().unwrap();
    first.stop(Duration::from_secs(1)).await;
    let remaining = wait_for_providers(&mut list, 1).await;
    assert_eq!(remaining[0].addr, second.local_addr());
}

#[tokio::test]
async fn concurrent_deregistration_always_leaves_one_provider() {
    let registry = start_registry(any_port());
    let (provider_registry, _events) = start_client_with_events(options_for(registry.addr()));
    let mut list = provider_registry.subscribe(SERVICE);
    let mut both = [
        start_registered_server(&provider_registry, "one"),
        start_registered_server(&provider_registry, "two"),
    ];
    both.sort_by_key(|server| server.local_addr());
    let [first, second] = both;
    wait_for_providers(&mut list, 2).await;

    let stay = tokio::join!(first.leave_registries(), second.leave_registries());
    assert_eq!(stay, (vec![SERVICE.to_owned()], Vec::new()));

    first.stop(Duration::from_secs(1)).await;
    assert_eq!(second.leave_registries().await, [SERVICE]);
    assert_eq!(
        wait_for_providers(&mut list, 1).await[0].addr,
        second.local_addr()
    );
}

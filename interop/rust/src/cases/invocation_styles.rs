//! Cases for invocation styles, heartbeats, and the echo and protobuf services.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan::hessian::Date;
use diwan::net::bolt::{Client, ClientEvent, ClientOptions, PeerState};
use diwan::rpc::client::{self, CallOptions, ResponseBaggage};
use diwan::rpc::{ConsumerOptions, RpcError, ServiceClient};
use diwan_echo::{Address, EchoClient, Order};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::failures::expect_failure;
use super::{CaseRunner, Outcome, Remote, check_equal, check_true, consumer_options};
use crate::samples::{parse_decimal, sample_cook_request, sample_dish};
use crate::{Cook, Kitchen, PbKitchen, PbKitchenClient, PbService};

fn some_text(text: &str) -> Option<String> {
    Some(text.into())
}

/// Runs the cases for the ways of making a call, and for the options of a call.
pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote) {
    run_asynchronous_cases(run, remote).await;
    run_option_cases(run, remote).await;
    run.case("heartbeat", check_heartbeats(remote)).await;
    run.case("echo-service", check_echo_service(remote)).await;
    run_protobuf_cases(run, remote).await;
}

/// Runs the cases in which the caller does not wait for each response in turn.
async fn run_asynchronous_cases(run: &mut CaseRunner, remote: &Remote) {
    let kitchen = &remote.kitchen;
    run.case("oneway", async {
        let before = kitchen.counter().await?;
        for by in 1..=5 {
            kitchen.tick(by)?;
        }
        // One-way calls have no response, so poll until the counter has grown by 1 + 2 + ... + 5.
        let started = Instant::now();
        while kitchen.counter().await? != before + 15 && started.elapsed() < Duration::from_secs(3)
        {
            sleep(Duration::from_millis(20)).await;
        }
        check_equal(&(before + 15), &kitchen.counter().await?)
    })
    .await;

    run.case("future", async {
        let reverse = tokio::spawn({
            let kitchen = kitchen.clone();
            async move { kitchen.reverse(some_text("abc")).await }
        });
        let remade = kitchen.remake(Some(sample_dish(5))).await?;
        let reversed = reverse.await.map_err(|error| error.to_string())?;
        check_equal(&some_text("cba"), &reversed?)?;
        check_equal(&remote.local.remake(Some(sample_dish(5))).await, &remade)
    })
    .await;

    run.case("callback", async {
        let (send, receive) = oneshot::channel();
        let caller = kitchen.clone();
        let call = async move { caller.refuse(some_text("no"), 3).await };
        client::callback(call, |outcome| {
            // The receiver is gone if the test has timed out.
            let _ = send.send(outcome);
        })
        .map_err(|error| error.to_string())?;
        let outcome = timeout(Duration::from_secs(3), receive)
            .await
            .map_err(|error| error.to_string())?;
        match expect_failure(outcome.map_err(|error| error.to_string())?)? {
            RpcError::Exception(exception) => check_equal(&3, &exception.code),
            other => Err(other.into()),
        }
    })
    .await;

    run.case("overtaking", async {
        // With two calls in flight on one connection, the quick response does not wait for the slow
        // one.
        let order = Mutex::new(Vec::new());
        let call = async |text: &str, delay_ms| {
            let response = kitchen.slow(some_text(text), delay_ms).await;
            order
                .lock()
                .push(response.map_err(|error| error.to_string()));
        };
        tokio::join!(call("slow", 600), call("quick", 0));
        let order = order.into_inner();
        check_equal(&vec![Ok(some_text("quick")), Ok(some_text("slow"))], &order)
    })
    .await;
}

/// Runs the cases for unique IDs and baggage.
async fn run_option_cases(run: &mut CaseRunner, remote: &Remote) {
    let kitchen = &remote.kitchen;
    run.case("unique-id", async {
        let annex = remote.kitchen_with(ConsumerOptions {
            unique_id: "annex".into(),
            ..consumer_options()
        })?;
        let main = kitchen.counter().await?;
        let before = annex.counter().await?;
        annex.add(3).await?;
        let after = (kitchen.counter().await?, annex.counter().await?);
        check_equal(&(main, before + 3), &after)
    })
    .await;

    run.case("baggage", async {
        let response_baggage = ResponseBaggage::default();
        // Java reads HTTP headers as Latin-1.
        let item = if remote.url.starts_with("tri:") {
            "42"
        } else {
            "42 \u{4e2d}"
        };
        let with_baggage = kitchen.with(CallOptions {
            baggage: vec![("order".into(), item.into())],
            response_baggage: Some(response_baggage.clone()),
            ..CallOptions::default()
        });
        check_equal(
            &some_text(item),
            &with_baggage.baggage("order".into()).await?,
        )?;
        check_equal(
            &some_text(&format!("yes:{item}")),
            &response_baggage.get("served"),
        )
    })
    .await;
}

/// Checks that the server responds to heartbeats, so that an idle connection to it stays open.
async fn check_heartbeats(remote: &Remote) -> Outcome {
    let closed = Arc::new(Mutex::new(Vec::new()));
    let options = ClientOptions {
        heartbeat_interval: Duration::from_millis(300),
        heartbeat_timeout: Duration::from_millis(300),
        events: Some({
            let closed = closed.clone();
            Arc::new(move |event: &ClientEvent| {
                if let ClientEvent::Closed(addr, reason) = event {
                    let mut closed = closed.lock();
                    closed.push((*addr, reason.clone()));
                }
            })
        }),
        ..ClientOptions::default()
    };

    let connect = |addr: SocketAddr| {
        Client::connect(addr, options.clone()).map_err(|error| error.to_string())
    };

    // As a control, a connection to a server that never responds must be closed.
    let silent_listener = TcpListener::bind("127.0.0.1:0")
        .await
        .and_then(|silent_listener| {
            silent_listener
                .local_addr()
                .map(|addr| (silent_listener, addr))
        });
    let (_silent_listener, silent_addr) = silent_listener.map_err(|error| error.to_string())?;
    let addr = remote.url.trim_start_matches("bolt://").parse();
    let addr: SocketAddr = addr.map_err(|error| format!("{}: {error}", remote.url))?;
    let _ignored = connect(silent_addr)?;
    let responsive_client = connect(addr)?;

    let events = || closed.lock().clone();
    let started = Instant::now();
    while events().is_empty() && started.elapsed() < Duration::from_secs(6) {
        sleep(Duration::from_millis(50)).await;
    }
    sleep(Duration::from_millis(500)).await;

    let events = events();
    let is_silent_server = |event: &(SocketAddr, String)| event.0 == silent_addr;
    check_true(
        "a connection without heartbeat responses is closed",
        events.iter().any(is_silent_server),
    )?;
    check_true(
        &format!("no other connection is closed: {events:?}"),
        events.iter().all(is_silent_server),
    )?;
    check_equal(&PeerState::Connected, &responsive_client.state())
}

fn sample_order() -> Order {
    Order {
        order_id: "ORD-1".into(),
        user_id: "user-1".into(),
        channel: "app".into(),
        currency: "CNY".into(),
        remark: "\u{8bf7}\u{5728}\u{5de5}\u{4f5c}\u{65e5}".into(),
        coupon_code: None,
        status: 3,
        item_count: 4,
        priority: 70_000,
        created_at_ms: 1_585_267_200_123,
        version: 17,
        weight_kg: 12.375,
        discount_rate: 0.15,
        paid: true,
        gift: false,
        deliver_by: Some(Date(1_585_526_400_000)),
        amount: parse_decimal("12345678.90"),
        skus: vec!["A".into(), "B".into()],
        labels: [("cell".to_owned(), "GZ00A".to_owned())].into(),
        address: Some(Address {
            street: "569 Xixi Road".into(),
            city: "Hangzhou".into(),
            zip: "310013".into(),
            country: "CN".into(),
            latitude: 30.2741,
            longitude: 120.1551,
        }),
    }
}

async fn check_echo_service(remote: &Remote) -> Outcome {
    let echo = EchoClient::direct(&remote.url, consumer_options())?;
    check_equal(&"hello".to_owned(), &echo.echo("hello".into()).await?)?;
    check_equal(&sample_order(), &echo.order(sample_order()).await?)?;
    echo.oneway("no answer expected".into())?;
    match expect_failure(echo.fail("declined".into()).await)? {
        RpcError::Exception(exception) => check_equal(
            &("declined".to_owned(), 409),
            &(exception.message, exception.code),
        ),
        other => Err(other.into()),
    }
}

async fn run_protobuf_cases(run: &mut CaseRunner, remote: &Remote) {
    let client = PbKitchenClient::direct(&remote.url, consumer_options());
    let check_requests = async |requests: Vec<Cook>| {
        let client = client.as_ref().map_err(|error| error.to_string())?;
        for request in requests {
            let expected = PbService.cook(request.clone()).await;
            check_equal(&expected, &client.cook(request).await?)?;
        }
        Ok(())
    };
    let plain = Cook {
        dish: "x".into(),
        ..Cook::default()
    };
    run.case(
        "protobuf",
        check_requests(vec![plain, sample_cook_request()]),
    )
    .await;
    // SOFARPC's Java server treats an empty message as a missing one, and fails.
    run.opt_in_case("protobuf-empty", check_requests(vec![Cook::default()]))
        .await;
    run.case("protobuf-error", async {
        let client = client.as_ref().map_err(|error| error.to_string())?;
        let fish = Cook {
            dish: "fish".into(),
            ..Cook::default()
        };
        let text = expect_failure(client.refuse(fish).await)?.to_string();
        check_true(&text, text.ends_with("no fish"))
    })
    .await;
}

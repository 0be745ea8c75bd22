//! What a provider's attributes change in a call over Dubbo2 and Triple, and gRPC's statuses.

use std::time::Duration;

use diwan::Hessian;
use diwan::hessian::{BigDecimal, LocalDate, OrderedMap, Throwable};
use diwan::rpc::client::CallOptions;
use diwan::rpc::{Code, ConsumerOptions, Context, ErrorKind, ServiceClient, Status, Streaming};

use crate::bindings::{all_bindings_builder, long_timeout_options};
use crate::support::{HelloClient, HelloServer, HelloService};

#[derive(Clone, Copy, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.State")]
enum State {
    New,
    Paid,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Invoice")]
struct Invoice {
    state: State,
    due: Option<LocalDate>,
    prices: OrderedMap<String, Option<BigDecimal>>,
}

#[diwan::service(interface = "com.x.Billing", codecs(hessian, fastjson2))]
trait Billing {
    async fn pay(&self, invoice: Invoice) -> Result<Invoice, Throwable>;
    async fn attachment(&self, key: String) -> Option<String>;
    async fn repeat(&self, text: String) -> Streaming<String>;
}

struct Cashier;

impl Billing for Cashier {
    async fn pay(&self, invoice: Invoice) -> Result<Invoice, Throwable> {
        if invoice.state == State::Paid {
            return Err(Throwable::new("java.lang.IllegalStateException", "paid"));
        }

        Ok(Invoice {
            state: State::Paid,
            ..invoice
        })
    }

    async fn attachment(&self, key: String) -> Option<String> {
        Context::current()?.entry(&key).map(str::to_owned)
    }

    async fn repeat(&self, text: String) -> Streaming<String> {
        Streaming::iter([text.clone(), text])
    }
}

#[tokio::test]
async fn values_and_exceptions_survive_fastjson2_and_gzip() {
    let server = all_bindings_builder()
        .publish(BillingServer::new(Cashier))
        .start()
        .unwrap();
    let prices = [("tea", "19.90".parse().ok()), ("cake", None)];
    let invoice = Invoice {
        state: State::New,
        due: "2024-02-29".parse().ok(),
        prices: prices
            .map(|(item, price)| (item.to_owned(), price))
            .into_iter()
            .collect(),
    };

    for (scheme, query) in [
        ("dubbo", "serialization=fastjson2"),
        ("tri", "serialization=fastjson2"),
        ("tri", "compressor=gzip"),
        ("tri", "compressor=gzip&serialization=fastjson2"),
    ] {
        let url = format!("{scheme}://{}?{query}", server.local_addr());
        let client = BillingClient::direct(&url, long_timeout_options()).unwrap();

        // An enum, a date and a map with decimals and nulls make the round trip.
        let paid = client.pay(invoice.clone()).await.unwrap();
        let items: Vec<_> = paid
            .prices
            .iter()
            .map(|(item, price)| format!("{item} {:?}", price.as_ref().map(ToString::to_string)))
            .collect();
        assert_eq!(items, ["tea Some(\"19.90\")", "cake None"], "{url}");
        assert_eq!(
            (paid.state, &paid.due),
            (State::Paid, &invoice.due),
            "{url}"
        );

        // Paying a second time throws.
        let thrown = Throwable::from(client.pay(paid).await.unwrap_err());
        assert_eq!(thrown.class, "java.lang.IllegalStateException", "{url}");

        // Only Triple has streams. This one yields two large messages and then ends.
        if scheme == "tri" {
            let text = "x".repeat(1 << 20);
            let mut copies = client.repeat(text.clone()).await.unwrap();
            for expected in [Some(&text), Some(&text), None] {
                assert!(
                    copies.message().await.unwrap().as_ref() == expected,
                    "{url}"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_call_carries_the_token_of_its_provider() {
    let server = all_bindings_builder()
        .publish(BillingServer::new(Cashier))
        .start()
        .unwrap();

    for scheme in ["dubbo", "tri"] {
        let url = format!("{scheme}://{}?token=secret", server.local_addr());
        let client = BillingClient::direct(&url, long_timeout_options()).unwrap();
        let token = client.attachment("token".into()).await.unwrap();
        assert_eq!(token.as_deref(), Some("secret"), "{url}");
    }
}

#[tokio::test]
async fn the_timeout_of_a_method_replaces_that_of_its_service() {
    let server = all_bindings_builder()
        .publish(HelloServer::new(HelloService::default()))
        .start()
        .unwrap();
    let url = format!(
        "dubbo://{}?timeout=30000&sleep.timeout=20",
        server.local_addr()
    );
    let client = HelloClient::direct(&url, ConsumerOptions::default()).unwrap();

    assert_eq!(client.block(50).await.unwrap(), 50);
    let error = client.sleep(10_000).await.unwrap_err();
    assert_eq!(error.kind(), Some(ErrorKind::Timeout));

    let patient = client.with(CallOptions {
        timeout: Some(Duration::from_secs(30)),
        ..CallOptions::default()
    });
    assert_eq!(patient.sleep(50).await.unwrap(), 50);
}

#[diwan::service(interface = "com.x.Codes", codecs(protobuf))]
trait Codes {
    async fn fail(&self, code: u32) -> Result<u32, Status>;
    async fn fail_stream(&self, code: u32) -> Result<Streaming<u32>, Status>;
}

struct FailingService;

fn status_with_code(code: u32) -> Status {
    Status::new(Code(code.try_into().unwrap()), "no tea: 100 % \u{8336}")
}

impl Codes for FailingService {
    async fn fail(&self, code: u32) -> Result<u32, Status> {
        Err(status_with_code(code))
    }

    async fn fail_stream(&self, code: u32) -> Result<Streaming<u32>, Status> {
        Err(status_with_code(code))
    }
}

#[tokio::test]
async fn a_grpc_method_returns_any_status() {
    let server = all_bindings_builder()
        .publish(CodesServer::new(FailingService))
        .start()
        .unwrap();
    let url = format!("tri://{}", server.local_addr());
    let client = CodesClient::direct(&url, long_timeout_options()).unwrap();

    for code in 1..=16 {
        let error = client.fail(code).await.unwrap_err();
        assert_eq!(error.status(), Some(status_with_code(code)), "{error}");

        let mut stream = client.fail_stream(code).await.unwrap();
        let error = stream.message().await.unwrap_err();
        assert_eq!(error.status(), Some(status_with_code(code)), "{error}");
    }
}

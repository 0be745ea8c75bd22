//! fastjson2, gzip, gRPC's statuses, and Dubbo's tags.

use std::time::Duration;

use diwan::Hessian;
use diwan::config::NacosClient;
use diwan::hessian::{BigDecimal, OrderedMap};
use diwan::rpc::registry::{Announcement, DubboOptions, DubboRegistry};
use diwan::rpc::{Binding, Code, ConsumerOptions, Server, ServerBuilder, ServiceClient, Status};

use crate::Result;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.example.Invoice")]
struct Invoice {
    prices: OrderedMap<String, BigDecimal>,
}

#[diwan::service(interface = "com.example.Billing", codecs(hessian, fastjson2))]
trait Billing {
    async fn copy(&self, invoice: Invoice) -> Invoice;

    async fn cashier(&self) -> String;
}

#[diwan::service(interface = "com.example.Stock", codecs(protobuf))]
trait Stock {
    async fn count(&self, item: u32) -> std::result::Result<u32, Status>;
}

struct Shop(&'static str);

impl Billing for Shop {
    async fn copy(&self, invoice: Invoice) -> Invoice {
        invoice
    }

    async fn cashier(&self) -> String {
        self.0.to_owned()
    }
}

impl Stock for Shop {
    async fn count(&self, item: u32) -> std::result::Result<u32, Status> {
        Err(Status::new(Code::NOT_FOUND, format!("no item {item}")))
    }
}

/// Returns options whose timeout is long enough for a busy host.
fn consumer_options() -> ConsumerOptions {
    ConsumerOptions {
        timeout: Duration::from_secs(60),
        ..Default::default()
    }
}

fn shop_server(cashier: &'static str) -> ServerBuilder {
    Server::builder("127.0.0.1:0")
        .bindings(&[Binding::Dubbo, Binding::Triple])
        .publish(BillingServer::new(Shop(cashier)))
}

pub async fn check_fastjson2_and_gzip() -> Result {
    let server = shop_server("ann").start()?;
    let mut prices = OrderedMap::default();
    prices.insert("tea".to_owned(), "19.90".parse()?);
    prices.insert("cake".to_owned(), "3.5".parse()?);
    let invoice = Invoice { prices };

    for (scheme, query) in [
        ("dubbo", "serialization=fastjson2"),
        ("tri", "serialization=fastjson2"),
        ("tri", "compressor=gzip"),
    ] {
        let url = format!("{scheme}://{}?{query}", server.local_addr());
        let billing = BillingClient::direct(&url, consumer_options())?;
        let copy = billing.copy(invoice.clone()).await?;

        let items = Vec::from_iter(copy.prices.iter().map(|(item, _)| item.as_str()));
        assert_eq!(items, ["tea", "cake"], "{url}");
        assert_eq!(copy.prices.get("tea"), Some(&"19.90".parse()?), "{url}");
    }
    Ok(())
}

pub async fn check_statuses() -> Result {
    let server = shop_server("ann")
        .publish(StockServer::new(Shop("ann")))
        .start()?;
    let url = format!("tri://{}", server.local_addr());
    let stock = StockClient::direct(&url, consumer_options())?;

    let status = stock.count(7).await.err().and_then(|error| error.status());
    assert_eq!(status, Some(Status::new(Code::NOT_FOUND, "no item 7")));
    Ok(())
}

pub async fn check_tags(nacos_url: &str) -> Result {
    let tag = || [("dubbo.tag".to_owned(), "gray".to_owned())];
    let connect = |application| -> Result<DubboRegistry> {
        let nacos = NacosClient::start(nacos_url.parse()?)?;
        Ok(DubboRegistry::nacos(
            &nacos,
            DubboOptions::new(application),
        )?)
    };

    let base_registry = connect("base-shop")?;
    let _base = shop_server("base")
        .register_dubbo(&base_registry, Announcement::default())
        .start()?;

    let gray_registry = connect("gray-shop")?;
    let tagged = Announcement {
        attributes: tag().into(),
        ..Default::default()
    };
    let _gray = shop_server("gray")
        .register_dubbo(&gray_registry, tagged)
        .start()?;

    // A tagged call falls back to the base until the consumer has found the tagged provider.
    let registry = connect("till")?;
    let gray = BillingClient::discovered(&registry.with_parameters(tag()), consumer_options())?;
    while !gray.cashier().await.is_ok_and(|name| name == "gray") {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let base = BillingClient::discovered(&registry, consumer_options())?;
    while base.cashier().await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for _ in 0..20 {
        assert_eq!(base.cashier().await?, "base");
    }
    Ok(())
}

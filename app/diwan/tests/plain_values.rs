//! Values that arrive without their Java classes: in JSON, and in Dubbo's generic calls.

use diwan::Hessian;
use diwan::hessian::{BigDecimal, Date, LocalDate, Throwable, Value};
use diwan::rpc::client::CallOptions;
use diwan::rpc::{Consumer, ConsumerOptions, HttpCall, HttpResponse, RpcError, Server};
use serde_json::json;

use crate::bindings::{all_bindings_builder, long_timeout_options};

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Line")]
struct Line {
    count: i32,
    price: BigDecimal,
}

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Order")]
struct Order {
    id: Option<i64>,
    created: Date,
    day: LocalDate,
    lines: Vec<Line>,
}

#[diwan::service(interface = "com.x.Orders", version = "1.0")]
trait Orders {
    async fn echo(&self, order: Order) -> Order;
    async fn refuse(&self) -> Result<(), Throwable>;
    #[rpc(http = "GET /sum?id={ids}")]
    async fn sum(&self, ids: Vec<i64>) -> i64;
}

struct Shop;

impl Orders for Shop {
    async fn echo(&self, order: Order) -> Order {
        order
    }

    async fn refuse(&self) -> Result<(), Throwable> {
        Err(Throwable::new("com.x.Refused", "sold out"))
    }

    async fn sum(&self, ids: Vec<i64>) -> i64 {
        ids.iter().sum()
    }
}

fn start_server_and_consumer(scheme: &str) -> (Server, Consumer) {
    let server = all_bindings_builder()
        .publish(OrdersServer::new(Shop))
        .start()
        .unwrap();
    let options = ConsumerOptions {
        version: "1.0".into(),
        ..long_timeout_options()
    };
    let url = format!("{scheme}://{}", server.local_addr());
    (
        server,
        Consumer::direct("com.x.Orders", &url, options).unwrap(),
    )
}

#[tokio::test]
async fn json_may_have_numbers_and_dates_as_strings_and_an_error_names_the_field() {
    let (_server, consumer) = start_server_and_consumer("rest");
    let call = async |route: &str, argument: serde_json::Value| {
        let call = HttpCall {
            route,
            arguments: &[argument],
            headers: &[],
        };
        consumer.http(call, &CallOptions::default()).await
    };

    let order = json!({"id": "7", "created": "1970-01-01T08:00:01+08:00", "day": "2024-02-29",
        "lines": [{"count": "2", "price": {"$decimal": "19.90"}}]});
    let expected = json!({"id": 7, "created": 1000, "day": "2024-02-29",
        "lines": [{"count": 2, "price": {"$decimal": "19.90"}}]});
    let echoed = call("POST /com.x.Orders/echo", order).await;
    assert_eq!(echoed.unwrap(), HttpResponse::Success(expected));

    let error = call(
        "POST /com.x.Orders/echo",
        json!({"lines": [{"count": "two"}]}),
    )
    .await;
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("field lines.count") && error.contains("\"two\" is not a valid int"),
        "{error}"
    );

    for (ids, sum) in [(json!([1, 2]), 3), (json!([5]), 5)] {
        let response = call("GET /sum?id={0}", ids).await;
        assert_eq!(response.unwrap(), HttpResponse::Success(json!(sum)));
    }
}

#[tokio::test]
async fn a_generic_call_has_the_values_and_exceptions_of_a_java_provider() {
    let (_server, consumer) = start_server_and_consumer("dubbo");
    // Calls Dubbo's generic method `$invoke(name, parameter types, arguments)`, without types.
    let invoke = async |method: &'static str, arguments: Vec<Value<'static>>| {
        let signature = [
            "java.lang.String",
            "[Ljava.lang.String;",
            "[Ljava.lang.Object;",
        ];
        let values = [
            Value::str(method),
            Value::null(),
            Value::list(None, arguments),
        ];
        consumer
            .generic("$invoke", &signature, &values, &CallOptions::default())
            .await
    };

    // A map of strings is converted to the parameter's type, and the result is a map again.
    let entries = [
        ("id", "7"),
        ("day", "2024-02-29"),
        ("created", "2024-02-29 10:00:01"),
    ];
    let order = Value::map(
        None,
        entries.map(|(key, value)| (Value::str(key), Value::str(value))),
    );
    let echoed = invoke("echo", vec![order]).await.unwrap();
    assert_eq!(echoed.get("id").unwrap().as_i64(), Some(7));
    assert_eq!(echoed.get("day").unwrap().as_str(), Some("2024-02-29"));

    // An exception is wrapped in a `GenericException`, which names the original class.
    let Err(RpcError::Exception(thrown)) = invoke("refuse", Vec::new()).await else {
        panic!("expected an exception");
    };
    assert_eq!(
        thrown.class,
        "org.apache.dubbo.rpc.service.GenericException"
    );
    assert_eq!(
        thrown.fields[0],
        ("exceptionClass".into(), Value::str("com.x.Refused"))
    );
}

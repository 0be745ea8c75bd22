//! Simulates thousands of Nacos clients that listen to one configuration.
//!
//! It measures the time until each client has a new value, including the listen requests and the
//! query that a change causes. With `--query-seconds`, the clients query the value in a loop
//! instead. With `--register-seconds`, they register and deregister instances.

mod connection;

use std::error::Error;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_load::process::cpu_us;
use hyper::Request;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use connection::Connection;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Prints a JSON line for each change.
#[derive(Parser)]
struct Arguments {
    /// Address of the Nacos HTTP port. The gRPC port is 1000 higher
    #[arg(default_value = "127.0.0.1:8848")]
    server: SocketAddr,
    #[arg(long, default_value_t = 10_000)]
    clients: usize,
    #[arg(long, default_value_t = 5)]
    changes: usize,
    /// Size of each value, in bytes
    #[arg(long, default_value_t = 1024)]
    bytes: usize,
    /// Measure queries per second for this long, instead of pushes
    #[arg(long)]
    query_seconds: Option<u64>,
    /// Measure registrations and deregistrations per second for this long, instead of pushes
    #[arg(long, conflicts_with = "query_seconds")]
    register_seconds: Option<u64>,
    /// Process ID of the server, whose CPU time each change then reports
    #[arg(long)]
    pid: Option<u32>,
    /// The access token to send with every request
    #[arg(long, default_value = "")]
    token: String,
}

static TOKEN: OnceLock<String> = OnceLock::new();
/// Limits the clients that are not yet listening. r-nacos resets connections in a larger burst.
static CONNECTING: Semaphore = Semaphore::const_new(100);

type BoxError = Box<dyn Error + Send + Sync>;

const INSTANCE: &str = "InstanceRequest";
const QUERY: &str = "ConfigQueryRequest";
const GROUP: &str = "DEFAULT_GROUP";
const SUCCESS: i32 = 200;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The fields that a listener reads from responses and pushes.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NacosMessage {
    result_code: i32,
    error_code: i32,
    // r-nacos sends null for absent fields.
    request_id: Option<String>,
    md5: Option<String>,
    content: Option<String>,
}

impl NacosMessage {
    fn into_error(self, class: &str) -> BoxError {
        let codes = format!("result {} and error {}", self.result_code, self.error_code);
        format!("{class} has failed with {codes}").into()
    }
}

async fn call_and_parse(
    connection: &mut Connection,
    class: &str,
    json: &str,
) -> Result<NacosMessage, BoxError> {
    let response = connection.call(class, json).await?;
    Ok(serde_json::from_slice(response.json())?)
}

/// Repeats a call that may come too early. A server rejects calls until it has processed the
/// connection's setup, and Nacos rejects queries until a published value has reached its cache.
async fn call_until_accepted(
    connection: &mut Connection,
    class: &str,
    json: &str,
) -> Result<NacosMessage, BoxError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let response = call_and_parse(connection, class, json).await?;
        if response.result_code == SUCCESS {
            return Ok(response);
        }
        if Instant::now() > deadline {
            return Err(response.into_error(class));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the fields that name a configuration, without the enclosing braces.
fn key_fields(data_id: &str) -> String {
    format!(r#""dataId":"{data_id}","group":"{GROUP}","tenant":"""#)
}

/// Sends the JSON bodies in turn until `deadline`, and returns the number of successful calls.
async fn call_until(
    server: SocketAddr,
    class: &str,
    bodies: Vec<String>,
    deadline: Instant,
) -> Result<u64, BoxError> {
    let module = if class == INSTANCE {
        "naming"
    } else {
        "config"
    };
    let mut connection = Connection::open(server, module).await?;
    call_until_accepted(&mut connection, class, &bodies[0]).await?;

    let mut count = 1;
    while Instant::now() < deadline {
        let response =
            call_and_parse(&mut connection, class, &bodies[count % bodies.len()]).await?;
        if response.result_code != SUCCESS {
            return Err(response.into_error(class));
        }
        count += 1;
    }
    Ok(count as u64)
}

/// Returns the requests with which a client joins and leaves a service. Ten clients share one.
fn instance_requests(client: usize) -> Vec<String> {
    let request = |kind: &str| {
        let instance = json!({
            "ip": format!("10.1.{}.{}", client / 256, client % 256),
            "port": 8080,
            "weight": 1.0,
            "healthy": true,
            "enabled": true,
            "ephemeral": true,
            "clusterName": "DEFAULT",
            "metadata": {"preserved.register.source": "SPRING_CLOUD"},
        });
        json!({
            "type": kind,
            "namespace": "public",
            "groupName": GROUP,
            "serviceName": format!("configload-{}", client / 10),
            "instance": instance,
        })
    };
    ["registerInstance", "deregisterInstance"]
        .map(|kind| request(kind).to_string())
        .into()
}

/// Runs one client. It sends an empty string to `value_sender` once it is listening, and then each
/// value that it receives.
async fn run_listener(
    server: SocketAddr,
    data_id: String,
    value_sender: mpsc::UnboundedSender<String>,
) -> Result<(), BoxError> {
    const LISTEN: &str = "ConfigBatchListenRequest";
    let permit = CONNECTING.acquire().await?;
    let connection = &mut Connection::open(server, "config").await?;
    let key = key_fields(&data_id);
    let query = format!("{{{key}}}");
    let with_md5 = |md5: &str| {
        format!(r#"{{"listen":true,"configListenContexts":[{{{key},"md5":"{md5}"}}]}}"#)
    };

    let mut listen = with_md5("");
    call_until_accepted(connection, LISTEN, &listen).await?;
    drop(permit);
    value_sender.send(String::new())?;

    loop {
        let push: NacosMessage = serde_json::from_slice(connection.next_push().await?.json())?;
        let response = json!({"requestId": push.request_id, "resultCode": 200}).to_string();
        connection
            .send_on_session("ConfigChangeNotifyResponse", &response)
            .await?;

        // Like the Java client, find out what changed, query the new value, and listen again.
        call_and_parse(connection, LISTEN, &listen).await?;
        let value = call_until_accepted(connection, QUERY, &query).await?;
        listen = with_md5(&value.md5.unwrap_or_default());
        value_sender.send(value.content.unwrap_or_default())?;
        call_and_parse(connection, LISTEN, &listen).await?;
    }
}

async fn publish_value(server: SocketAddr, data_id: &str, value: &str) -> Result<(), BoxError> {
    let stream = TokioIo::new(TcpStream::connect(server).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);

    let token = TOKEN.get().map_or("", String::as_str);
    let request = Request::post(format!("/nacos/v1/cs/configs?accessToken={token}"))
        .header("host", server.to_string())
        .header("content-type", "application/x-www-form-urlencoded")
        .body(format!("dataId={data_id}&group={GROUP}&content={value}"))?;

    let response = sender.send_request(request).await?;
    if response.status().is_success() {
        Ok(())
    } else {
        Err(format!("publishing failed with status {}", response.status()).into())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let Arguments {
        server,
        clients,
        changes,
        bytes,
        query_seconds,
        register_seconds,
        pid,
        token,
    } = Arguments::parse();

    let data_id = format!("configload-{}", std::process::id());
    if !token.is_empty() {
        TOKEN.set(token)?;
    }

    if let Some(seconds) = query_seconds {
        publish_value(server, &data_id, &"x".repeat(bytes)).await?;
        let query = format!("{{{}}}", key_fields(&data_id));
        let connection = &mut Connection::open(server, "config").await?;
        call_until_accepted(connection, QUERY, &query).await?;

        let rate = measure_rate(server, QUERY, vec![vec![query]; clients], seconds).await?;
        println!("{rate} queries/s");
        return Ok(());
    }
    if let Some(seconds) = register_seconds {
        let requests = (0..clients).map(instance_requests).collect();
        let rate = measure_rate(server, INSTANCE, requests, seconds).await?;
        println!("{rate} requests/s");
        return Ok(());
    }

    // Each listener reports every value that it receives, and the error that ends it.
    let (value_sender, mut received_values) = mpsc::unbounded_channel();
    let (failure_sender, mut failure) = watch::channel(None);
    for _ in 0..clients {
        let data_id = data_id.clone();
        let value_sender = value_sender.clone();
        let failure_sender = failure_sender.clone();
        tokio::spawn(async move {
            let error = run_listener(server, data_id, value_sender).await;
            failure_sender.send_replace(error.err().map(|error| match error.source() {
                Some(cause) => format!("{error}: {cause}"),
                None => error.to_string(),
            }));
        });
    }

    // Round 0 publishes nothing. It waits until every client has reported that it is listening.
    let mut listening = 0;
    for change in 0..=changes {
        let value = format!("{change}-{}", "x".repeat(bytes));
        let cpu_before_us = pid.map(cpu_us).transpose()?;
        let started_at = Instant::now();
        if change > 0 {
            publish_value(server, &data_id, &value).await?;
        }
        let acknowledged = started_at.elapsed();

        let mut latencies = Vec::with_capacity(clients);
        while latencies.len() < clients {
            tokio::select! {
                Some(received) = received_values.recv() => match change {
                    0 => {
                        listening += 1;
                        latencies.push(started_at.elapsed());
                    }
                    _ if received == value => latencies.push(started_at.elapsed()),
                    _ => {}
                },
                _ = failure.changed() => {
                    let error = failure.borrow().clone().unwrap_or_default();
                    return Err(format!("a client failed: {error}; {listening} clients were listening").into());
                }
            }
        }

        // Let the clients listen again before the next change is measured.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let cpu_after_us = pid.map(cpu_us).transpose()?;

        let ms = |index: usize| latencies[index].as_secs_f64() * 1e3;
        let line = json!({
            "clients": clients,
            "change": change,
            "acknowledged_ms": acknowledged.as_secs_f64() * 1e3,
            "p50_ms": ms(clients / 2),
            "last_ms": ms(clients - 1),
            "server_cpu_us": cpu_after_us.zip(cpu_before_us).map(|(after, before)| after - before),
        });
        println!("{line}");
    }
    Ok(())
}

/// Runs one connection for each list of bodies, and returns the total number of calls per second.
async fn measure_rate(
    server: SocketAddr,
    class: &'static str,
    bodies: Vec<Vec<String>>,
    seconds: u64,
) -> Result<u64, BoxError> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let clients: JoinSet<_> = bodies
        .into_iter()
        .map(|bodies| call_until(server, class, bodies, deadline))
        .collect();

    let calls: Result<u64, _> = clients.join_all().await.into_iter().sum();
    Ok(calls? / seconds)
}

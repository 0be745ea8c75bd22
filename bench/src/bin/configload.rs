//! Simulates thousands of Nacos clients that listen to one configuration.
//!
//! It measures the time until each client has a new value, including the listen requests and the
//! query that a change causes. With `--query-seconds`, the clients query the value in a loop
//! instead.

use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use clap::Parser;
use diwan_nacos::Payload;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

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
    /// The access token to send with every request
    #[arg(long, default_value = "")]
    token: String,
}

static TOKEN: OnceLock<String> = OnceLock::new();

type Failure = Box<dyn Error + Send + Sync>;

const GROUP: &str = "DEFAULT_GROUP";

/// A request body: either one message or a stream of messages.
enum Outgoing {
    One(Option<Bytes>),
    Many(mpsc::UnboundedReceiver<Bytes>),
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match self.get_mut() {
            Self::One(message) => message.take(),
            Self::Many(messages) => ready!(messages.poll_recv(cx)),
        };
        Poll::Ready(next.map(|message| Ok(Frame::data(message))))
    }
}

fn written(class: &str, content: &Value) -> Bytes {
    let mut message = Payload::new(class, content.to_string().into_bytes());
    if let (Some(metadata), Some(token)) = (&mut message.metadata, TOKEN.get()) {
        metadata
            .headers
            .insert("accessToken".to_owned(), token.clone());
    }
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    out.extend_from_slice(&message.encode_to_vec());
    out.freeze()
}

fn request(path: &str, body: Outgoing) -> Result<Request<Outgoing>, Failure> {
    let request = Request::post(format!("http://nacos/{path}"));
    let request = request.header("content-type", "application/grpc");
    Ok(request.header("te", "trailers").body(body)?)
}

/// Reads the gRPC messages of a response.
struct Messages(Response<Incoming>, BytesMut);

impl Messages {
    async fn next(&mut self) -> Result<Payload, Failure> {
        loop {
            if let Some(head) = self.1.first_chunk::<5>() {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if self.1.len() >= 5 + length {
                    let message = self.1.split_to(5 + length).split_off(5);
                    return Ok(Payload::decode(message)?);
                }
            }
            let frame = self.0.frame().await.ok_or("the stream was closed")??;
            if let Ok(data) = frame.into_data() {
                self.1.extend_from_slice(&data);
            }
        }
    }
}

async fn ask(
    sender: &mut SendRequest<Outgoing>,
    class: &str,
    content: Value,
) -> Result<Value, Failure> {
    let body = Outgoing::One(Some(written(class, &content)));
    let answer = sender
        .send_request(request("Request/request", body)?)
        .await?;
    let answer = Messages(answer, BytesMut::new()).next().await?;
    Ok(serde_json::from_slice(answer.json())?)
}

/// A connection to the gRPC port: the sender of calls, and both directions of its stream.
type Connection = (
    SendRequest<Outgoing>,
    mpsc::UnboundedSender<Bytes>,
    Messages,
);

async fn connect(server: SocketAddr) -> Result<Connection, Failure> {
    let grpc = SocketAddr::new(server.ip(), server.port() + 1000);
    let stream = TcpStream::connect(grpc).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (say, said) = mpsc::unbounded_channel();
    let setup =
        json!({ "clientVersion": "configload", "tenant": "", "labels": { "module": "config" } });
    say.send(written("ConnectionSetupRequest", &setup))?;
    let stream = request("BiRequestStream/requestBiStream", Outgoing::Many(said))?;
    let pushes = Messages(sender.send_request(stream).await?, BytesMut::new());
    Ok((sender, say, pushes))
}

/// Queries a value until `deadline`, and returns the number of successful queries.
async fn query(server: SocketAddr, data_id: String, deadline: Instant) -> Result<u64, Failure> {
    let (mut sender, _say, _pushes) = connect(server).await?;
    let (key, mut count) = (
        json!({ "dataId": data_id, "group": GROUP, "tenant": "" }),
        0,
    );
    while Instant::now() < deadline {
        let response = ask(&mut sender, "ConfigQueryRequest", key.clone()).await?;
        // Requests fail until the server has processed the connection's setup.
        if response["resultCode"] == 200 {
            count += 1;
        } else if response["errorCode"] != 301 {
            return Err(response.to_string().into());
        }
    }
    Ok(count)
}

/// Runs one client. It sends an empty string to `holds` once it is listening, and then each value
/// that it receives.
async fn client(
    server: SocketAddr,
    data_id: String,
    holds: mpsc::UnboundedSender<String>,
) -> Result<(), Failure> {
    let (mut sender, say, mut pushes) = connect(server).await?;
    let mut md5 = String::new();
    let key = json!({ "dataId": data_id, "group": GROUP, "tenant": "" });
    let listen = |md5: &str| {
        let mut context = key.clone();
        context["md5"] = md5.into();
        json!({ "listen": true, "configListenContexts": [context] })
    };
    // Listen requests fail until the server has registered the client's stream.
    while ask(&mut sender, "ConfigBatchListenRequest", listen(&md5)).await?["resultCode"] != 200 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    holds.send(String::new())?;
    loop {
        let push = pushes.next().await?;
        let push: Value = serde_json::from_slice(push.json())?;
        let answer = json!({ "requestId": push["requestId"], "resultCode": 200 });
        say.send(written("ConfigChangeNotifyResponse", &answer))?;
        // Like the Java client, find out what changed, query the new value, and listen again.
        ask(&mut sender, "ConfigBatchListenRequest", listen(&md5)).await?;
        let value = ask(&mut sender, "ConfigQueryRequest", key.clone()).await?;
        md5 = value["md5"].as_str().unwrap_or_default().to_owned();
        holds.send(value["content"].as_str().unwrap_or_default().to_owned())?;
        ask(&mut sender, "ConfigBatchListenRequest", listen(&md5)).await?;
    }
}

async fn publish(server: SocketAddr, data_id: &str, value: &str) -> Result<(), Failure> {
    let stream = TokioIo::new(TcpStream::connect(server).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let token = TOKEN.get().map_or("", String::as_str);
    let request = Request::post(format!("/nacos/v1/cs/configs?accessToken={token}"))
        .header("host", server.to_string())
        .header("content-type", "application/x-www-form-urlencoded")
        .body(format!("dataId={data_id}&group={GROUP}&content={value}"))?;
    let answer = sender.send_request(request).await?;
    if answer.status().is_success() {
        Ok(())
    } else {
        Err(format!("publishing failed with status {}", answer.status()).into())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let Arguments {
        server,
        clients,
        changes,
        bytes,
        query_seconds,
        token,
    } = Arguments::parse();
    let data_id = format!("configload-{}", std::process::id());
    if !token.is_empty() {
        TOKEN.set(token)?;
    }
    if let Some(seconds) = query_seconds {
        publish(server, &data_id, &"x".repeat(bytes)).await?;
        let deadline = Instant::now() + Duration::from_secs(seconds);
        let loops: JoinSet<_> = (0..clients)
            .map(|_| query(server, data_id.clone(), deadline))
            .collect();
        let queries = loops.join_all().await.into_iter().sum::<Result<u64, _>>()?;
        println!("{} queries/s", queries / seconds);
        return Ok(());
    }
    let (holds, mut held) = mpsc::unbounded_channel();
    let (failed, mut failure) = watch::channel(None);
    for started in 0..clients {
        let (data_id, holds, failed) = (data_id.clone(), holds.clone(), failed.clone());
        tokio::spawn(async move {
            let why = client(server, data_id, holds).await;
            failed.send_replace(why.err().map(|why| match why.source() {
                Some(cause) => format!("{why}: {cause}"),
                None => why.to_string(),
            }));
        });
        if started % 200 == 199 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let mut listening = 0;
    for change in 0..=changes {
        let value = format!("{change}-{}", "x".repeat(bytes));
        let began = Instant::now();
        if change > 0 {
            publish(server, &data_id, &value).await?;
        }
        let acknowledged = began.elapsed();
        let mut took = Vec::with_capacity(clients);
        while took.len() < clients {
            tokio::select! {
                Some(held) = held.recv() => match change {
                    0 => {
                        listening += 1;
                        took.push(began.elapsed());
                    }
                    _ if held == value => took.push(began.elapsed()),
                    _ => {}
                },
                _ = failure.changed() => {
                    let why = failure.borrow().clone().unwrap_or_default();
                    return Err(format!("a client failed: {why}; {listening} clients were listening").into());
                }
            }
        }
        let ms = |at: usize| took[at].as_secs_f64() * 1e3;
        let line = json!({
            "clients": clients,
            "change": change,
            "acknowledged_ms": acknowledged.as_secs_f64() * 1e3,
            "p50_ms": ms(clients / 2),
            "last_ms": ms(clients - 1),
        });
        println!("{line}");
        // Let the clients listen again before the next change is measured.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

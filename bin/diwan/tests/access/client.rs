//! An HTTP/2 client for every HTTP and gRPC port of a node, with or without TLS.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use diwan_core_net::ClientTls;
use diwan_testkit::wait_timeout;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub type Headers = Vec<(&'static str, String)>;

/// A request body of one chunk, which may stay open afterwards.
struct SingleChunkBody {
    bytes: Option<Bytes>,
    stays_open: bool,
}

impl Body for SingleChunkBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.bytes.take() {
            None if self.stays_open => Poll::Pending,
            bytes => Poll::Ready(bytes.map(|bytes| Ok(Frame::data(bytes)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        !self.stays_open && self.bytes.as_ref().is_none_or(Bytes::is_empty)
    }
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{self:?}"))
    }

    /// Decodes the first gRPC message.
    pub fn grpc_message<M: prost::Message + Default>(&self) -> M {
        assert!(self.body.len() >= 5, "{self:?}");
        let length = u32::from_be_bytes(self.body[1..5].try_into().unwrap()) as usize;
        M::decode(&self.body[5..5 + length]).unwrap()
    }
}

pub fn grpc_frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

#[derive(Clone)]
pub struct Client {
    sender: SendRequest<SingleChunkBody>,
    origin: String,
}

impl Client {
    pub async fn connect(address: &str, tls: Option<&ClientTls>) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        match tls {
            None => Self::over_stream(stream, format!("http://{address}")).await,
            Some(tls) => {
                Self::over_stream(
                    tls.connect(stream).await.unwrap(),
                    format!("https://{address}"),
                )
                .await
            }
        }
    }

    async fn over_stream(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        origin: String,
    ) -> Self {
        let connected = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = connected.unwrap();
        tokio::spawn(connection);
        Self { sender, origin }
    }

    async fn send_request(
        &self,
        request: &str,
        headers: &Headers,
        body: SingleChunkBody,
    ) -> hyper::Response<Incoming> {
        let (method, path) = request.split_once(' ').unwrap();
        let mut builder = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.origin));
        for (name, value) in headers {
            builder = builder.header(*name, value);
        }

        let mut sender = self.sender.clone();
        sender.ready().await.unwrap();
        let response = timeout(
            wait_timeout(),
            sender.send_request(builder.body(body).unwrap()),
        )
        .await;
        response.expect(request).expect(request)
    }

    /// Sends a request such as `GET /livez` and reads the whole response.
    pub async fn send(&self, request: &str, headers: &Headers, body: impl Into<Bytes>) -> Response {
        let body = SingleChunkBody {
            bytes: Some(body.into()),
            stays_open: false,
        };
        let (head, body) = self.send_request(request, headers, body).await.into_parts();
        let body = timeout(wait_timeout(), body.collect())
            .await
            .expect(request);

        Response {
            status: head.status.as_u16(),
            headers: head.headers,
            body: body.expect(request).to_bytes(),
        }
    }

    /// Sends a request whose body stays open, and returns the response's body as a stream.
    pub async fn open(&self, request: &str, headers: &Headers, body: Option<Vec<u8>>) -> Incoming {
        let body = SingleChunkBody {
            stays_open: body.is_some(),
            bytes: body.map(Bytes::from),
        };
        self.send_request(request, headers, body).await.into_body()
    }
}

/// Returns the next chunk of a stream.
pub async fn next_chunk(stream: &mut Incoming) -> Bytes {
    let frame = timeout(wait_timeout(), stream.frame()).await.unwrap();
    frame.unwrap().unwrap().into_data().unwrap()
}

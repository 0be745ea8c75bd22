//! A connection to an external name server, with one request in flight at a time.

use std::io::{self, ErrorKind};
use std::time::Duration;

use diwan_wire_rocketmq::codes::{request, response};
use diwan_wire_rocketmq::name_server::{BodyError, read_brokers};
use diwan_wire_rocketmq::{Broker, Command, Decoded, FrameError, Route, decode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A timeout closes the connection, which removes this node from the routes. The value is therefore
/// as long as the default `registerBrokerTimeoutMills` of a RocketMQ broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(24);
/// The version code of RocketMQ 4.9.8, whose registration format all name servers read.
const ROCKETMQ_VERSION: i32 = 409;

/// Reason why this node could not register with a name server.
#[derive(Debug, thiserror::Error)]
pub(super) enum NameServerError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the request timed out")]
    Timeout(#[from] Elapsed),
    #[error("invalid response: {0}")]
    Frame(#[from] FrameError),
    #[error("invalid response: {0}")]
    Body(#[from] BodyError),
    #[error("rejected with code {code}: {remark}")]
    Rejected { code: i32, remark: String },
    #[error(
        "the broker name {name} is in use by {address}; give each broker group its own \
         mq.broker_name"
    )]
    NameInUse { name: String, address: String },
}

pub(super) struct NameServerConnection {
    stream: TcpStream,
    access_key: Option<(String, String)>,
    input: Vec<u8>,
    opaque: i32,
}

impl NameServerConnection {
    pub(super) async fn open(
        address: &str,
        access_key: Option<(String, String)>,
    ) -> Result<Self, NameServerError> {
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            access_key,
            input: Vec::new(),
            opaque: 0,
        })
    }

    /// Returns whether the name server has closed the connection. A name server sends nothing
    /// between requests, so unexpected data also counts as closed.
    pub(super) fn is_closed(&self) -> bool {
        let read = self.stream.try_read(&mut [0]);
        !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Sends a request, and returns the body of its successful response.
    pub(super) async fn request(
        &mut self,
        mut command: Command,
        body: &[u8],
    ) -> Result<Vec<u8>, NameServerError> {
        self.opaque = self.opaque.wrapping_add(1);
        (command.opaque, command.version) = (self.opaque, ROCKETMQ_VERSION);
        if let Some((key, secret)) = &self.access_key {
            command.sign(key, secret, body);
        }

        let mut frame = Vec::new();
        command.write(body, &mut frame);
        let (reply, body) =
            timeout(REQUEST_TIMEOUT, self.send_and_await_response(&frame)).await??;

        match reply.code {
            response::SUCCESS => Ok(body),
            code => {
                let remark = reply.remark.unwrap_or_default().chars().take(300).collect();
                Err(NameServerError::Rejected { code, remark })
            }
        }
    }

    /// Returns all brokers that are registered with the name server.
    pub(super) async fn query_brokers(&mut self) -> Result<Vec<Broker>, NameServerError> {
        let query = Command::request(request::GET_BROKER_CLUSTER_INFO, 0);
        Ok(read_brokers(&self.request(query, b"").await?)?)
    }

    /// Returns the route of a topic. It is empty if no broker has the topic.
    pub(super) async fn query_route(&mut self, topic: &str) -> Result<Route, NameServerError> {
        let mut query = Command::request(request::GET_ROUTEINFO_BY_TOPIC, 0);
        query.fields.add("topic", topic);

        match self.request(query, b"").await {
            Ok(body) => Route::read(&body)
                .ok_or_else(|| BodyError::Content("no valid route".to_owned()).into()),
            Err(NameServerError::Rejected { code, .. }) if code == response::TOPIC_NOT_EXIST => {
                Ok(Route::default())
            }
            Err(error) => Err(error),
        }
    }

    async fn send_and_await_response(
        &mut self,
        frame: &[u8],
    ) -> Result<(Command, Vec<u8>), NameServerError> {
        self.stream.write_all(frame).await?;
        loop {
            if let Decoded::Whole {
                command,
                body,
                bytes,
            } = decode(&self.input)?
            {
                let body = body.to_vec();
                self.input = self.input.split_off(bytes);
                if command.is_response() && command.opaque == self.opaque {
                    return Ok((command, body));
                }
            } else {
                self.input.reserve(4 << 10);
                if self.stream.read_buf(&mut self.input).await? == 0 {
                    return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
                }
            }
        }
    }
}

//! One gRPC connection to a server
//! (`alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/remote/client/grpc/GrpcClient.java`).

use std::sync::Arc;
use std::time::Duration;

use diwan_core_http::client::{Client, Limits, Origin};
use diwan_wire_nacos::Payload;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::{NacosError, NacosOptions};

const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The error code for a connection whose stream the server does not have.
pub(crate) const UNREGISTERED: i64 = 301;
const FORBIDDEN: i64 = 403;

fn unavailable_error(error: impl std::fmt::Display) -> NacosError {
    NacosError::Unavailable(error.to_string())
}

#[derive(Clone)]
pub(crate) struct Connection {
    grpc: Grpc<Channel>,
    server: (String, u16),
    options: Arc<NacosOptions>,
    /// The access token, and the time at which it is renewed.
    token: Arc<Mutex<Option<(String, Instant)>>>,
}

impl Connection {
    pub(crate) async fn open(
        server: &(String, u16),
        options: Arc<NacosOptions>,
    ) -> Result<Self, NacosError> {
        let uri = NacosOptions::grpc_uri(server);
        let endpoint = Endpoint::from_shared(uri.clone()).map_err(unavailable_error)?;
        let channel = endpoint
            .connect_timeout(options.timeout)
            .tcp_nodelay(true)
            .connect()
            .await;
        let channel = channel.map_err(|_| unavailable_error(format!("cannot connect to {uri}")))?;

        let connection = Self {
            grpc: Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            server: server.clone(),
            options,
            token: Arc::default(),
        };
        connection.request("ServerCheckRequest", &json!({})).await?;
        Ok(connection)
    }

    /// Sends a request, and returns its response if that reports success.
    pub(crate) async fn request(
        &self,
        class: &str,
        body: &impl Serialize,
    ) -> Result<Json, NacosError> {
        let exchange = async {
            let mut payload = json_payload(class, body);
            if let Some((metadata, token)) =
                payload.metadata.as_mut().zip(self.access_token().await?)
            {
                metadata.headers.insert("accessToken".to_owned(), token);
            }

            let mut grpc = self.grpc.clone();
            grpc.ready().await.map_err(unavailable_error)?;
            let path = PathAndQuery::from_static("/Request/request");
            let codec = ProstCodec::<Payload, Payload>::default();
            let response = grpc.unary(tonic::Request::new(payload), path, codec).await;
            parse_payload(
                response
                    .map_err(|status| unavailable_error(status.message()))?
                    .get_ref(),
            )
        };

        let response = timeout(self.options.timeout, exchange).await;
        let response =
            response.map_err(|_| unavailable_error(format!("no response to {class}")))??;
        if response["resultCode"] == 200 {
            return Ok(response);
        }

        let code = response["errorCode"].as_i64().unwrap_or_default();
        if code == FORBIDDEN {
            // The token may have been revoked.
            *self.token.lock() = None;
        }
        let message = response["message"].as_str().unwrap_or_default().to_owned();
        Err(NacosError::Rejected { code, message })
    }

    /// Opens the stream that registers the connection. Passes each request of the server to
    /// `on_push`, and acknowledges it. Returns the reason why the stream has ended.
    pub(crate) async fn receive_pushes(&self, mut on_push: impl FnMut(&str, Json)) -> NacosError {
        // Nacos accepts instances only from connections of this module, and configuration from all.
        let mut labels = json!(self.options.labels);
        labels["source"] = "sdk".into();
        labels["module"] = "naming".into();
        labels["AppName"] = self.options.application.clone().into();

        let version = concat!("Diwan-Rust-Client:v", env!("CARGO_PKG_VERSION"));
        let setup =
            json!({"clientVersion": version, "tenant": self.options.namespace, "labels": labels});
        let (outgoing, queued) = mpsc::channel(16);

        let stream = async {
            outgoing
                .send(json_payload("ConnectionSetupRequest", &setup))
                .await
                .map_err(unavailable_error)?;
            let mut grpc = self.grpc.clone();
            grpc.ready().await.map_err(unavailable_error)?;
            let path = PathAndQuery::from_static("/BiRequestStream/requestBiStream");
            let request = tonic::Request::new(ReceiverStream::new(queued));
            let codec = ProstCodec::<Payload, Payload>::default();
            let mut incoming = grpc
                .streaming(request, path, codec)
                .await
                .map_err(unavailable_error)?
                .into_inner();

            while let Some(push) = incoming
                .message()
                .await
                .map_err(|status| unavailable_error(status.message()))?
            {
                let class = push
                    .metadata
                    .as_ref()
                    .map_or("", |metadata| &metadata.r#type);
                let (Some(name), Ok(body)) = (class.strip_suffix("Request"), parse_payload(&push))
                else {
                    continue;
                };

                let acknowledgement = json!({"resultCode": 200, "requestId": body["requestId"]});
                outgoing
                    .send(json_payload(&format!("{name}Response"), &acknowledgement))
                    .await
                    .map_err(unavailable_error)?;
                // The server asks the client to reconnect.
                if name == "ConnectReset" {
                    break;
                }
                on_push(class, body);
            }
            Ok(())
        };

        stream
            .await
            .err()
            .unwrap_or_else(|| unavailable_error("the server has closed the connection"))
    }

    /// Returns the access token, and logs in if there is none or half of its lifetime has passed.
    async fn access_token(&self) -> Result<Option<String>, NacosError> {
        let lock = || self.token.lock();
        if let Some((token, _)) = lock()
            .clone()
            .filter(|(_, renew_at)| Instant::now() < *renew_at)
        {
            return Ok(Some(token));
        }

        let Some((user, password)) = &self.options.current_login() else {
            return Ok(None);
        };

        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("username", user), ("password", password)])
            .finish();
        let request = http::Request::post("/nacos/v1/auth/users/login")
            .header("content-type", "application/x-www-form-urlencoded");
        let origin = Origin::plain(format!("{}:{}", self.server.0, self.server.1));
        let limits = Limits::new(self.options.timeout, 64 << 10);
        let response = Client::default()
            .send(&origin, request, form.into(), limits)
            .await
            .map_err(unavailable_error)?;

        let body: Json = serde_json::from_slice(response.body()).unwrap_or_default();
        let token = body["accessToken"]
            .as_str()
            .ok_or_else(|| NacosError::Rejected {
                code: response.status().as_u16().into(),
                message: format!("the login of {user} has failed"),
            })?;

        let lifetime = Duration::from_secs(body["tokenTtl"].as_u64().unwrap_or(600).min(86_400));
        *lock() = Some((token.to_owned(), Instant::now() + lifetime / 2));
        Ok(Some(token.to_owned()))
    }
}

fn json_payload(class: &str, body: &impl Serialize) -> Payload {
    // Plain data always serializes.
    Payload::new(class, serde_json::to_vec(body).unwrap_or_default())
}

fn parse_payload(payload: &Payload) -> Result<Json, NacosError> {
    serde_json::from_slice(payload.json())
        .map_err(|error| unavailable_error(format!("invalid response: {error}")))
}

//! A Nacos client that speaks gRPC with one user's token.

use diwan_wire_nacos::Payload;
use hyper::body::Incoming;
use prost::Message as _;
use serde_json::{Value, json};

use super::client::{Client, Headers, grpc_frame, next_chunk};
use super::node::LoginNode;

pub struct NacosClient {
    client: Client,
    stream: Incoming,
    /// The bytes of the stream that have not been decoded yet.
    received: Vec<u8>,
    token: String,
}

fn grpc_headers() -> Headers {
    vec![("content-type", "application/grpc".to_owned())]
}

fn request_frame(class: &str, body: &Value, token: &str) -> Vec<u8> {
    let mut payload = Payload::new(class, body.to_string().into());
    let metadata = payload.metadata.as_mut().unwrap();
    metadata.client_ip = "10.0.0.1".to_owned();
    metadata
        .headers
        .insert("accessToken".to_owned(), token.to_owned());
    grpc_frame(&payload.encode_to_vec())
}

impl NacosClient {
    pub async fn connect(node: &LoginNode, user: &str) -> Self {
        let token = node.log_in(user).await;
        let client = node.connect("config.nacos + 1000").await;
        let setup = request_frame("ConnectionSetupRequest", &json!({ "abilityTable": {} }), "");
        let open = "POST /BiRequestStream/requestBiStream";
        let stream = client.open(open, &grpc_headers(), Some(setup)).await;

        let mut client = Self {
            client,
            stream,
            received: Vec::new(),
            token,
        };
        client.next_push("SetupAckRequest").await;
        client
    }

    pub async fn call(&self, class: &str, body: Value) -> Value {
        let frame = request_frame(class, &body, &self.token);
        let response = self
            .client
            .send("POST /Request/request", &grpc_headers(), frame)
            .await;
        serde_json::from_slice(response.grpc_message::<Payload>().json()).unwrap()
    }

    /// Returns the next push whose class ends with `class`.
    pub async fn next_push(&mut self, class: &str) -> Value {
        loop {
            let length = self
                .received
                .get(1..5)
                .map(|bytes| u32::from_be_bytes(bytes.try_into().unwrap()));
            let end = length
                .map(|length| 5 + length as usize)
                .filter(|end| *end <= self.received.len());
            let Some(end) = end else {
                self.received.extend(next_chunk(&mut self.stream).await);
                continue;
            };

            let push = Payload::decode(&self.received[5..end]).unwrap();
            self.received.drain(..end);
            if push.metadata.as_ref().unwrap().r#type.ends_with(class) {
                return serde_json::from_slice(push.json()).unwrap();
            }
        }
    }
}

//! The gRPC message used in both directions. Source:
//! alibaba/nacos:api/src/main/proto/nacos_grpc_service.proto

use std::collections::BTreeMap;

use bytes::Bytes;

/// A gRPC message, consisting of a class name, headers and a JSON body.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Payload {
    /// Class name and headers.
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<Metadata>,
    /// The JSON body.
    #[prost(message, optional, tag = "3")]
    pub body: Option<Any>,
}

/// Class name, headers and sender of a message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    /// Simple name of the message's Java class.
    #[prost(string, tag = "3")]
    pub r#type: String,
    /// Headers, such as the client's token, application name and tag.
    #[prost(btree_map = "string, string", tag = "7")]
    pub headers: BTreeMap<String, String>,
    /// IP address that the client reports for itself.
    #[prost(string, tag = "8")]
    pub client_ip: String,
}

/// `google.protobuf.Any`, whose `type_url` Nacos leaves empty.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Any {
    /// Unused.
    #[prost(string, tag = "1")]
    pub type_url: String,
    /// The JSON bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// The reason why a gRPC message was not decoded.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    /// The headers or the JSON have too many elements for their size.
    #[error(transparent)]
    TooManyElements(#[from] diwan_wire_limits::TooManyElements),
    /// The message is not valid protobuf.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
}

impl Payload {
    /// Decodes a message from a client, and checks that its JSON can be decoded in bounded memory.
    /// # Errors
    /// See [`PayloadError`].
    pub fn read(message: Bytes) -> Result<Self, PayloadError> {
        /// `body.value` holds the JSON.
        const JSON: [u64; 2] = [3, 2];
        diwan_wire_limits::check_protobuf(&message, &JSON)?;
        let payload: Self = prost::Message::decode(message)?;
        diwan_wire_limits::check_typed_json(payload.json())?;
        Ok(payload)
    }

    /// Creates a message of the given class.
    pub fn new(class: &str, json: Vec<u8>) -> Self {
        Self::shared(class, json.into())
    }

    /// Creates a message whose JSON buffer may be shared with other messages.
    pub fn shared(class: &str, json: Bytes) -> Self {
        Self {
            metadata: Some(Metadata {
                r#type: class.to_owned(),
                ..Metadata::default()
            }),
            body: Some(Any {
                type_url: String::new(),
                value: json,
            }),
        }
    }

    /// Returns the value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let headers = &self.metadata.as_ref()?.headers;
        headers.get(name).map(String::as_str)
    }

    /// Returns the JSON body, which is empty if the message has none.
    pub fn json(&self) -> &[u8] {
        self.body.as_ref().map_or(&[], |body| &body.value)
    }
}

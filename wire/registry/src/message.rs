//! The enums of all registry messages, and their Bolt class names.

use diwan_wire_hessian::{Decode, Decoder, Dialect, Encode, Encoder, Limits};

use crate::codec::{Codec, DecodeError, HESSIAN, PROTOBUF};
use crate::pb;
use crate::push::{MultiReceivedData, ReceivedConfigData, ReceivedData};
use crate::register::{
    ConfiguratorRegister, PublisherRegister, RegisterResponse, SubscriberRegister,
    SyncConfigRequest, SyncConfigResponse, SyncResult,
};

/// Decoding limits. No valid message is nested deeper, and a push of 100,000 instances has about
/// 300,000 elements.
const DECODE_LIMITS: Limits = Limits {
    depth_max: 16,
    elements_max: 2_000_000,
};

macro_rules! messages {
    ($(#[$what:meta])* $enum:ident { $($name:ident = $class:literal $(, $pb:ident)?;)* }) => {
        $(#[$what])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $enum {
            $($name(messages!(@type $name)),)*
        }

        impl $enum {
            /// Returns the Bolt class name of this message.
            pub fn class(&self, codec: Codec) -> &'static str {
                match (self, codec) {
                    $($((Self::$name(_), Codec::Protobuf) => messages!(@pb $pb $class),)?
                    (Self::$name(_), _) => concat!("com.alipay.sofa.registry.core.model.", $class),)*
                }
            }

            /// Decodes the content of a frame with this class name and serializer. Also returns the
            /// codec to use for the response.
            ///
            /// # Errors
            ///
            /// Returns an error if the class or serializer is unknown, or the content is malformed.
            pub fn decode(class: &[u8], serializer: u8, content: &[u8]) -> Result<(Self, Codec), DecodeError> {
                match serializer {
                    HESSIAN => {
                        $(let name = concat!("com.alipay.sofa.registry.core.model.", $class);
                        if class == name.as_bytes() {
                            let (message, dialect) = decode_hessian(name, content)?;
                            return Ok((Self::$name(message), Codec::Hessian(dialect)));
                        })*
                    }
                    PROTOBUF => {
                        $($(if class == messages!(@pb $pb $class).as_bytes() {
                            let message = decode_protobuf::<pb::$pb>(messages!(@pb $pb $class), content)?;
                            return Ok((Self::$name(message.into()), Codec::Protobuf));
                        })?)*
                    }
                    other => return Err(DecodeError::Serializer(other)),
                }
                let class = String::from_utf8_lossy(class).chars().take(120).collect();
                Err(DecodeError::UnknownClass(class))
            }

            /// Appends the encoded message. A message without a protobuf form writes nothing in
            /// that codec.
            pub fn encode(&self, codec: Codec, out: &mut Vec<u8>) {
                match (self, codec) {
                    $((Self::$name(message), Codec::Hessian(dialect)) => message.encode(&mut Encoder::new(dialect, out)),
                    $((Self::$name(message), Codec::Protobuf) => encode_protobuf(&pb::$pb::from(message), out),)?)*
                    #[allow(unreachable_patterns, reason = "most messages have both forms")]
                    _ => {}
                }
            }
        }
    };
    (@type Result) => { SyncResult };
    (@type $name:ident) => { $name };
    (@pb $pb:ident $class:literal) => { concat!("com.alipay.sofa.registry.common.model.client.pb.", $class, "Pb") };
}

messages! {
    /// A request from a client.
    Request {
        PublisherRegister = "PublisherRegister", PublisherRegisterPb;
        SubscriberRegister = "SubscriberRegister", SubscriberRegisterPb;
        ConfiguratorRegister = "ConfiguratorRegister";
        SyncConfigRequest = "SyncConfigRequest", SyncConfigRequestPb;
    }
}

messages! {
    /// A push from the server. The client responds with a [`SyncResult`].
    Push {
        ReceivedData = "ReceivedData", ReceivedDataPb;
        MultiReceivedData = "MultiReceivedData", MultiReceivedDataPb;
        ReceivedConfigData = "ReceivedConfigData", ReceivedConfigDataPb;
    }
}

messages! {
    /// A response to a request or a push.
    Answer {
        RegisterResponse = "RegisterResponse", RegisterResponsePb;
        SyncConfigResponse = "SyncConfigResponse", SyncConfigResponsePb;
        Result = "Result", ResultPb;
    }
}

fn decode_hessian<'a, T: Decode<'a>>(
    class: &'static str,
    content: &'a [u8],
) -> Result<(T, Dialect), DecodeError> {
    let mut decoder = Decoder::with(content, None, DECODE_LIMITS);
    let malformed = |what: String| DecodeError::Damaged { class, what };
    let message = T::decode(&mut decoder).map_err(|error| malformed(error.to_string()))?;
    if !decoder.is_empty() {
        return Err(malformed("trailing bytes after the message".into()));
    }

    // The dialects encode objects differently, so decoding a message detects the dialect.
    let dialect = decoder.dialect().unwrap_or(Dialect::Draft);
    Ok((message, dialect))
}

fn decode_protobuf<T: prost::Message + Default>(
    class: &'static str,
    content: &[u8],
) -> Result<T, DecodeError> {
    T::decode(content).map_err(|error| DecodeError::Damaged {
        class,
        what: error.to_string(),
    })
}

fn encode_protobuf(message: &impl prost::Message, out: &mut Vec<u8>) {
    let result = message.encode(out);
    assert!(result.is_ok(), "the output buffer must be growable");
}

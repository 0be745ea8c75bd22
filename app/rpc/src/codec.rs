//! Serialization of a method's arguments and results. Each method has its own table of codec
//! functions.

use std::borrow::Cow;
use std::fmt::Display;

use diwan_wire_hessian::{Decode, Decoder, Encode, Encoder, JavaType, Result as HessianResult};
use diwan_wire_sofarpc::names::codec as code;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The codecs of one method with arguments `A` (a tuple), value `T` and exception `E`.
#[derive(Debug)]
pub struct Codecs<A, T, E> {
    pub(crate) hessian: Option<HessianCodec<A, T, E>>,
    pub(crate) json: Option<ContentCodec<A, T>>,
    pub(crate) protobuf: Option<ContentCodec<A, T>>,
    /// The codec that was added first, which consumers use by default.
    pub(crate) first: u8,
    pub(crate) shape: Shape,
    /// Whether the Hessian form may be converted to and from fastjson2.
    pub(crate) has_fastjson2: bool,
}

/// The facts about a method's declaration that HTTP needs. `#[diwan::service]` generates them.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Shape {
    /// The name of each parameter, and whether it is a string.
    pub parameters: &'static [(&'static str, bool)],
    /// Whether the method returns a string.
    pub returns_text: bool,
    /// The HTTP method and URI template, such as `GET /orders/{id}`.
    pub route: Option<&'static str>,
}

/// The properties of a method that a binding needs to select an encoding.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct MethodInfo {
    pub(crate) shape: Shape,
    pub(crate) has_hessian: bool,
    pub(crate) has_json: bool,
    pub(crate) has_protobuf: bool,
    pub(crate) is_stream: bool,
}

#[derive(Debug)]
pub(crate) struct HessianCodec<A, T, E> {
    java_types: fn() -> Vec<Cow<'static, str>>,
    pub(crate) encode_arguments: fn(&A, &mut Encoder<'_>),
    pub(crate) decode_arguments: for<'de> fn(&mut Decoder<'de>) -> HessianResult<A>,
    pub(crate) encode_value: fn(&T) -> &dyn Encode,
    pub(crate) decode_value: for<'de> fn(&mut Decoder<'de>) -> HessianResult<T>,
    pub(crate) encode_exception: fn(&E) -> &dyn Encode,
    pub(crate) decode_exception: for<'de> fn(&mut Decoder<'de>) -> HessianResult<E>,
}

/// A codec whose frame content is just the arguments or the return value, with no envelope.
#[derive(Debug)]
pub(crate) struct ContentCodec<A, T> {
    pub(crate) encode_arguments: fn(&A) -> Result<Vec<u8>, String>,
    pub(crate) decode_arguments: fn(&[u8]) -> Result<A, String>,
    pub(crate) encode_value: fn(&T) -> Result<Vec<u8>, String>,
    pub(crate) decode_value: fn(&[u8]) -> Result<T, String>,
}

impl<A, T, E> Codecs<A, T, E> {
    /// Creates an empty codec table.
    pub fn new() -> Self {
        Self {
            hessian: None,
            json: None,
            protobuf: None,
            first: 0,
            shape: Shape::default(),
            has_fastjson2: false,
        }
    }

    #[doc(hidden)]
    pub fn shape(mut self, shape: Shape) -> Self {
        self.shape = shape;
        self
    }

    pub(crate) fn info(&self) -> MethodInfo {
        MethodInfo {
            shape: self.shape,
            has_hessian: self.hessian.is_some(),
            has_json: self.json.is_some(),
            has_protobuf: self.protobuf.is_some(),
            is_stream: false,
        }
    }

    /// Adds Hessian.
    pub fn hessian(mut self) -> Self
    where
        A: HessianArguments,
        T: HessianValue,
        E: HessianValue,
    {
        self.set_default_if_first(code::HESSIAN2);
        self.hessian = Some(HessianCodec {
            java_types: A::java_types,
            encode_arguments: A::encode,
            decode_arguments: |decoder| A::decode(decoder),
            encode_value: |value| value,
            decode_value: |decoder| T::decode(decoder),
            encode_exception: |exception| exception,
            decode_exception: |decoder| E::decode(decoder),
        });
        self
    }

    /// Also allows fastjson2 over Dubbo2 and Triple, in addition to Hessian. It sends ordinals, so
    /// each enum must have Java's constants in Java's order.
    pub fn fastjson2(mut self) -> Self {
        self.has_fastjson2 = true;
        self
    }

    /// Returns the Java type of each argument, if Hessian has been added.
    pub fn java_types(&self) -> Vec<Cow<'static, str>> {
        let hessian = self.hessian.as_ref();
        hessian
            .map(|hessian| (hessian.java_types)())
            .unwrap_or_default()
    }

    /// Adds JSON (codec 12). As with Jackson, a single argument is encoded as itself and several as
    /// an array (`sofastack/sofa-rpc:codec/codec-jackson/.../JacksonSerializer.java`).
    pub fn json(mut self) -> Self
    where
        A: JsonArguments,
        T: Serialize + DeserializeOwned,
    {
        self.set_default_if_first(code::JSON);
        self.json = Some(ContentCodec {
            encode_arguments: A::encode,
            decode_arguments: A::decode,
            encode_value: |value| serde_json::to_vec(value).map_err(error_text),
            decode_value: |content| serde_json::from_slice(content).map_err(error_text),
        });
        self
    }

    pub(crate) fn content_codec(&self, codec: u8) -> Option<&ContentCodec<A, T>> {
        match codec {
            code::JSON => self.json.as_ref(),
            code::PROTOBUF => self.protobuf.as_ref(),
            _ => None,
        }
    }

    fn set_default_if_first(&mut self, codec: u8) {
        if self.first == 0 {
            self.first = codec;
        }
    }
}

impl<A: Message + Default, T: Message + Default, E> Codecs<(A,), T, E> {
    /// Adds Protocol Buffers (codec 11). The method must have exactly one argument, whose message
    /// is the frame content
    /// (`sofastack/sofa-rpc:codec/codec-protobuf/.../ProtobufSerializer.java`).
    pub fn protobuf(mut self) -> Self {
        self.set_default_if_first(code::PROTOBUF);
        self.protobuf = Some(ContentCodec {
            encode_arguments: |arguments| Ok(arguments.0.encode_to_vec()),
            decode_arguments: |content| {
                A::decode(content)
                    .map(|message| (message,))
                    .map_err(error_text)
            },
            encode_value: |value| Ok(value.encode_to_vec()),
            decode_value: |content| T::decode(content).map_err(error_text),
        });
        self
    }
}

impl<A, T, E> Default for Codecs<A, T, E> {
    fn default() -> Self {
        Self::new()
    }
}

fn error_text(error: impl Display) -> String {
    error.to_string()
}

/// A result or an exception that can be serialized with Hessian. As a single bound, it makes a
/// missing derive a single error.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no Java counterpart",
    label = "this method uses it",
    note = "add `#[derive(diwan::Hessian)]` and `#[hessian(class = \"..\")]` to your own types"
)]
pub trait HessianValue: Encode + for<'de> Decode<'de> {}

#[diagnostic::do_not_recommend]
impl<T: Encode + for<'de> Decode<'de>> HessianValue for T {}

/// An argument that can be serialized with Hessian.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no Java counterpart",
    label = "this method uses it",
    note = "add `#[derive(diwan::Hessian)]` and `#[hessian(class = \"..\")]` to your own types"
)]
pub trait HessianArgument: Encode + for<'de> Decode<'de> + JavaType {}

#[diagnostic::do_not_recommend]
impl<T: Encode + for<'de> Decode<'de> + JavaType> HessianArgument for T {}

/// A tuple of arguments that can be serialized with Hessian.
pub trait HessianArguments: Sized {
    /// Encodes the arguments in order.
    fn encode(&self, encoder: &mut Encoder<'_>);
    /// Decodes the arguments in order.
    ///
    /// # Errors
    ///
    /// Fails if an argument has the wrong type.
    fn decode(decoder: &mut Decoder<'_>) -> HessianResult<Self>;
    /// Returns the Java type of each argument.
    fn java_types() -> Vec<Cow<'static, str>>;
}

/// A tuple of arguments that can be serialized as JSON.
pub trait JsonArguments: Sized {
    /// Encodes the arguments as request content.
    ///
    /// # Errors
    ///
    /// Fails if a value cannot be represented in JSON.
    fn encode(&self) -> Result<Vec<u8>, String>;
    /// Decodes the arguments from request content.
    ///
    /// # Errors
    ///
    /// Fails if the content is invalid JSON or has the wrong types.
    fn decode(content: &[u8]) -> Result<Self, String>;
}

impl JsonArguments for () {
    fn encode(&self) -> Result<Vec<u8>, String> {
        Ok(b"[]".to_vec())
    }
    fn decode(_: &[u8]) -> Result<Self, String> {
        Ok(())
    }
}

impl<A: Serialize + DeserializeOwned> JsonArguments for (A,) {
    fn encode(&self) -> Result<Vec<u8>, String> {
        serde_json::to_vec(&self.0).map_err(error_text)
    }
    fn decode(content: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(content)
            .map(|argument| (argument,))
            .map_err(error_text)
    }
}

macro_rules! tuples {
    ($(($($name:ident $index:tt),*);)*) => {$(
        impl<$($name: HessianArgument),*> HessianArguments for ($($name,)*) {
            fn encode(&self, _encoder: &mut Encoder<'_>) {
                $(self.$index.encode(_encoder);)*
            }
            fn decode(_decoder: &mut Decoder<'_>) -> HessianResult<Self> {
                Ok(($($name::decode(_decoder)?,)*))
            }
            fn java_types() -> Vec<Cow<'static, str>> {
                vec![$($name::java_type()),*]
            }
        }
    )*};
}

tuples! {
    ();
    (A 0);
    (A 0, B 1);
    (A 0, B 1, C 2);
    (A 0, B 1, C 2, D 3);
    (A 0, B 1, C 2, D 3, F 4);
    (A 0, B 1, C 2, D 3, F 4, G 5);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6, I 7);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6, I 7, J 8);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6, I 7, J 8, K 9);
}

macro_rules! json_tuples {
    ($(($($name:ident $index:tt),*);)*) => {$(
        impl<$($name: Serialize + DeserializeOwned),*> JsonArguments for ($($name,)*) {
            fn encode(&self) -> Result<Vec<u8>, String> {
                serde_json::to_vec(self).map_err(error_text)
            }
            fn decode(content: &[u8]) -> Result<Self, String> {
                serde_json::from_slice(content).map_err(error_text)
            }
        }
    )*};
}

json_tuples! {
    (A 0, B 1);
    (A 0, B 1, C 2);
    (A 0, B 1, C 2, D 3);
    (A 0, B 1, C 2, D 3, F 4);
    (A 0, B 1, C 2, D 3, F 4, G 5);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6);
    (A 0, B 1, C 2, D 3, F 4, G 5, H 6, I 7);
}

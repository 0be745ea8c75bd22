//! The content of messages: protobuf, or Hessian values in a wrapper.

use std::borrow::Cow;

use bytes::Bytes;
use diwan_wire_hessian::{Decoder, Dialect, Encode, Encoder, Limits};
use diwan_wire_java::fastjson2;
use diwan_wire_triple::{RequestWrapper, ResponseWrapper, frame_message, names};

use crate::value_encoding::ValueEncoding;

/// Error from moving Java values into or out of Triple's wrapper.
#[derive(Debug, thiserror::Error)]
pub(super) enum WrapError {
    #[error(transparent)]
    Wrapper(#[from] diwan_wire_triple::WrapperError),
    #[error("unsupported serialization {0:?}: use hessian2")]
    UnsupportedSerialization(String),
    #[error("{0}")]
    Value(String),
}

/// The dialect of Triple that a peer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TripleVariant {
    /// Dubbo and plain gRPC.
    Dubbo,
    /// Dubbo with fastjson2 in its wrappers.
    Fastjson2,
    Sofa,
}

impl TripleVariant {
    fn dialect(self) -> Dialect {
        match self {
            Self::Dubbo | Self::Fastjson2 => Dialect::Final,
            Self::Sofa => Dialect::Draft,
        }
    }

    pub(super) fn form(self) -> ValueEncoding {
        match self {
            Self::Fastjson2 => ValueEncoding::Fastjson2,
            _ => ValueEncoding::Hessian(self.dialect()),
        }
    }

    fn serialization(self) -> &'static str {
        match self {
            Self::Dubbo => names::HESSIAN4,
            Self::Fastjson2 => names::FASTJSON2,
            Self::Sofa => names::HESSIAN2,
        }
    }

    /// Returns the variant of a wrapper that names `serialization`.
    fn with_serialization(self, serialization: &str) -> Result<Self, WrapError> {
        match (self, serialization) {
            (Self::Sofa, names::HESSIAN2) => Ok(self),
            (Self::Dubbo | Self::Fastjson2, names::HESSIAN2 | names::HESSIAN4) => Ok(Self::Dubbo),
            (Self::Dubbo | Self::Fastjson2, names::FASTJSON2) => Ok(Self::Fastjson2),
            _ => {
                let name = &serialization[..serialization.floor_char_boundary(64)];
                Err(WrapError::UnsupportedSerialization(name.to_owned()))
            }
        }
    }

    /// Returns the values that `encode` writes in Hessian, whatever the variant's serialization is.
    fn to_hessian(self, encode: &dyn Fn(&mut Encoder<'_>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut encoder = Encoder::new(self.dialect(), &mut bytes);
        if self == Self::Fastjson2 {
            encoder.mark_exact_types();
        }

        encode(&mut encoder);
        drop(encoder);
        bytes
    }

    fn serialize(self, encode: &dyn Fn(&mut Encoder<'_>)) -> Result<Vec<u8>, WrapError> {
        let hessian = self.to_hessian(encode);
        if self != Self::Fastjson2 {
            return Ok(hessian);
        }

        let mut converted = Vec::new();
        fastjson2::from_hessian(&hessian, &mut converted)
            .map_err(|error| WrapError::Value(error.to_string()))?;
        Ok(converted)
    }

    /// Returns the framed request for the arguments that `encode` writes.
    pub(super) fn wrap_arguments(
        self,
        types: &[Cow<'_, str>],
        encode: &dyn Fn(&mut Encoder<'_>),
    ) -> Result<Bytes, WrapError> {
        let arguments = if types.len() == 1 {
            vec![self.serialize(encode)?]
        } else {
            // The values may share class definitions and objects, but a wrapper's arguments cannot.
            let limits = Limits {
                depth_max: u32::MAX,
                elements_max: u32::MAX,
            };
            let joined = self.to_hessian(encode);
            let values = Decoder::with(&joined, Some(self.dialect()), limits)
                .values(types.len())
                .map_err(|error| WrapError::Value(error.to_string()))?;
            let serialized = values
                .iter()
                .map(|value| self.serialize(&|encoder| value.encode(encoder)));
            serialized.collect::<Result<_, _>>()?
        };

        let wrapper = RequestWrapper {
            serialization: self.serialization(),
            arguments: arguments.iter().map(Vec::as_slice).collect(),
            types: types.iter().map(|name| &**name).collect(),
        };
        Ok(frame_message(|out| wrapper.write(out)))
    }

    /// Decodes a request, and changes this variant to the request's. Returns the wrapper and its
    /// arguments as consecutive Hessian values.
    pub(super) fn unwrap_arguments<'m>(
        &mut self,
        message: &'m [u8],
        limits: Limits,
    ) -> Result<(RequestWrapper<'m>, Cow<'m, [u8]>), WrapError> {
        let wrapper = RequestWrapper::read(message)?;
        // An empty message is a valid call of a method without parameters.
        if !wrapper.arguments.is_empty() || !wrapper.serialization.is_empty() {
            *self = self.with_serialization(wrapper.serialization)?;
        }

        if *self == Self::Fastjson2 {
            let joined = fastjson2::to_hessian(&wrapper.arguments.concat(), limits);
            return Ok((
                wrapper,
                joined
                    .map_err(|error| WrapError::Value(error.to_string()))?
                    .into(),
            ));
        }
        if let [only] = wrapper.arguments[..] {
            return Ok((wrapper, only.into()));
        }

        let mut joined = Vec::new();
        let mut encoder = Encoder::new(self.dialect(), &mut joined);
        for argument in &wrapper.arguments {
            let value = Decoder::with(argument, Some(self.dialect()), limits).value();
            value
                .map_err(|error| WrapError::Value(error.to_string()))?
                .encode(&mut encoder);
        }
        drop(encoder);
        Ok((wrapper, joined.into()))
    }

    /// Returns the framed response for a value of the class `java_type`.
    pub(super) fn wrap_result(
        self,
        value: &dyn Encode,
        java_type: &str,
    ) -> Result<Bytes, WrapError> {
        let wrapper = ResponseWrapper {
            serialization: self.serialization(),
            data: &self.serialize(&|encoder| value.encode(encoder))?,
            java_type,
        };
        Ok(frame_message(|out| wrapper.write(out)))
    }

    /// Returns the value of a response in Hessian.
    pub(super) fn unwrap_result(
        self,
        message: &[u8],
    ) -> Result<(ValueEncoding, Vec<u8>), WrapError> {
        let wrapper = ResponseWrapper::read(message)?;
        if wrapper.data.is_empty() {
            return Ok((self.form(), b"N".to_vec()));
        }

        let variant = self.with_serialization(wrapper.serialization)?;
        let value = match variant {
            Self::Fastjson2 => fastjson2::to_hessian(wrapper.data, Limits::default()),
            _ => Ok(wrapper.data.to_vec()),
        };
        Ok((
            variant.form(),
            value.map_err(|error| WrapError::Value(error.to_string()))?,
        ))
    }
}

/// Frames a protobuf message.
pub(super) fn frame_protobuf(message: &[u8]) -> Bytes {
    frame_message(|out| out.extend_from_slice(message))
}

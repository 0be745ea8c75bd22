//! The content of messages: protobuf, or Hessian values in a wrapper.

use std::borrow::Cow;

use bytes::Bytes;
use diwan_hessian::{Decoder, Dialect, Encode, Encoder, Limits};
use diwan_triple::{RequestWrapper, ResponseWrapper, frame, names};

/// The dialect of Triple that a peer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// Dubbo and plain gRPC.
    Dubbo,
    Sofa,
}

impl Variant {
    pub(super) fn dialect(self) -> Dialect {
        match self {
            Self::Dubbo => Dialect::Final,
            Self::Sofa => Dialect::Draft,
        }
    }

    fn serialization(self) -> &'static str {
        match self {
            Self::Dubbo => names::HESSIAN4,
            Self::Sofa => names::HESSIAN2,
        }
    }

    /// Checks the serialization that a wrapper names.
    fn check(self, serialization: &str) -> Result<(), String> {
        if [self.serialization(), names::HESSIAN2].contains(&serialization) {
            return Ok(());
        }
        let name = &serialization[..serialization.floor_char_boundary(64)];
        Err(format!("unsupported serialization {name:?}: use hessian2"))
    }

    /// Returns the framed request for the arguments that `encode` writes.
    pub(super) fn wrap_arguments(
        self,
        types: &[Cow<'_, str>],
        encode: &dyn Fn(&mut Encoder<'_>),
    ) -> Result<Bytes, diwan_hessian::Error> {
        let mut arguments = vec![encoded(self.dialect(), encode)];
        if types.len() != 1 {
            // The values may share class definitions and objects, but a wrapper's arguments cannot.
            let limits = Limits {
                depth_max: u32::MAX,
                elements_max: u32::MAX,
            };
            let values =
                Decoder::with(&arguments[0], Some(self.dialect()), limits).values(types.len())?;
            let one =
                |value: &dyn Encode| encoded(self.dialect(), &|encoder| value.encode(encoder));
            arguments = values.iter().map(|value| one(value)).collect();
        }
        let wrapper = RequestWrapper {
            serialization: self.serialization(),
            arguments: arguments.iter().map(Vec::as_slice).collect(),
            types: types.iter().map(|name| &**name).collect(),
        };
        Ok(frame(|out| wrapper.write(out)))
    }

    /// Decodes a request. Returns its wrapper and its arguments as consecutive values.
    pub(super) fn unwrap_arguments<'m>(
        self,
        message: &'m [u8],
        limits: Limits,
    ) -> Result<(RequestWrapper<'m>, Cow<'m, [u8]>), String> {
        let wrapper = RequestWrapper::read(message).map_err(|error| error.to_string())?;
        // An empty message is a valid call of a method without parameters.
        if !wrapper.arguments.is_empty() || !wrapper.serialization.is_empty() {
            self.check(wrapper.serialization)?;
        }
        if let [only] = wrapper.arguments[..] {
            return Ok((wrapper, only.into()));
        }
        let mut joined = Vec::new();
        let mut encoder = Encoder::new(self.dialect(), &mut joined);
        for argument in &wrapper.arguments {
            let value = Decoder::with(argument, Some(self.dialect()), limits).value();
            value
                .map_err(|error| error.to_string())?
                .encode(&mut encoder);
        }
        drop(encoder);
        Ok((wrapper, joined.into()))
    }

    /// Returns the framed response for a value of the class `java_type`.
    pub(super) fn wrap_result(self, value: &dyn Encode, java_type: &str) -> Bytes {
        let wrapper = ResponseWrapper {
            serialization: self.serialization(),
            data: &encoded(self.dialect(), &|encoder| value.encode(encoder)),
            java_type,
        };
        frame(|out| wrapper.write(out))
    }

    /// Returns the Hessian value of a response.
    pub(super) fn unwrap_result(self, message: &[u8]) -> Result<Vec<u8>, String> {
        let wrapper = ResponseWrapper::read(message).map_err(|error| error.to_string())?;
        if wrapper.data.is_empty() {
            return Ok(b"N".to_vec());
        }
        self.check(wrapper.serialization)?;
        Ok(wrapper.data.to_vec())
    }
}

fn encoded(dialect: Dialect, encode: &dyn Fn(&mut Encoder<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut Encoder::new(dialect, &mut bytes));
    bytes
}

/// Frames a protobuf message.
pub(super) fn framed(message: &[u8]) -> Bytes {
    frame(|out| out.extend_from_slice(message))
}

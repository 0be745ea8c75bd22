//! Dubbo2 frames in fastjson2. They are converted from and to Hessian as a whole.

use std::borrow::Cow;

use diwan_wire_dubbo::{FASTJSON2, Frame, HEAD_BYTES, HESSIAN2, set_serialization};
use diwan_wire_hessian::{Dialect, Limits};
use diwan_wire_java::fastjson2::{Error, from_hessian, to_hessian};

use crate::value_encoding::ValueEncoding;

/// Error from converting a frame's body to Hessian.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("{0}")]
    Malformed(String),
    #[error("unsupported serialization {0}: set prefer-serialization to hessian2")]
    UnsupportedSerialization(u8),
}

/// Returns the body of a frame in Hessian.
pub(super) fn hessian_body<'f>(
    frame: &Frame<'f>,
    limits: Limits,
) -> Result<(ValueEncoding, Cow<'f, [u8]>), BodyError> {
    match frame.head.serialization {
        HESSIAN2 => Ok((ValueEncoding::Hessian(Dialect::Final), frame.body.into())),
        FASTJSON2 => match to_hessian(&with_plain_result_type(frame.body), limits) {
            Ok(body) => Ok((ValueEncoding::Fastjson2, body.into())),
            Err(error) => Err(BodyError::Malformed(error.to_string())),
        },
        other => Err(BodyError::UnsupportedSerialization(other)),
    }
}

/// Replaces the `byte` with which Java starts a result by an `int`. A converted `byte` is an object.
/// That object would also shift the class and reference numbers of the value after it.
fn with_plain_result_type(body: &[u8]) -> Cow<'_, [u8]> {
    const BYTE_TAG: u8 = 0xbd;

    // Each value follows its length. A small `int` is its own encoding.
    match body {
        [0, 0, 0, 2, BYTE_TAG, result_type @ 0..=5, rest @ ..] => {
            [&[0, 0, 0, 1, *result_type], rest].concat().into()
        }
        _ => body.into(),
    }
}

/// Converts a frame whose body is in Hessian.
pub(super) fn convert_frame(hessian: &[u8]) -> Result<Vec<u8>, Error> {
    let (head, body) = hessian.split_at(HEAD_BYTES);
    let mut frame = head.to_vec();
    from_hessian(body, &mut frame)?;
    set_serialization(&mut frame, FASTJSON2);
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use diwan_wire_dubbo::read_result;

    use super::*;

    #[test]
    fn the_value_of_a_result_from_java_can_be_decoded_alone() {
        let result_type = [0, 0, 0, 2, 0xbd, 1];
        let value = [0, 0, 0, 2, 0xbd, 7];
        let body = [result_type, value].concat();

        let hessian = to_hessian(&with_plain_result_type(&body), Limits::default()).unwrap();
        let result = read_result(&hessian, Limits::default(), |_, _| ()).unwrap();

        let mut decoder = ValueEncoding::Fastjson2.decoder(result.value, Limits::default());
        assert_eq!(decoder.get::<i8>().unwrap(), 7);
    }
}

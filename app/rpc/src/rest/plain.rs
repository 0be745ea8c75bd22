//! JSON for methods that only have the codec `hessian`. Their values are converted through Hessian,
//! so the JSON has the Java field names.

use diwan_wire_hessian::{Decoder, Dialect, Encode as _, Encoder, Limits};
use diwan_wire_java::{
    ConversionError, convert_text, from_plain_json, from_value, parse_plain_json,
};
use serde_json::Value as Json;

/// Error from decoding a JSON response through Hessian.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlainDecodeError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Conversion(#[from] ConversionError),
    #[error(transparent)]
    Hessian(#[from] diwan_wire_hessian::Error),
}

/// Converts the `count` values that `encode` writes to JSON with type markers.
pub(super) fn to_json(
    count: usize,
    encode: &dyn Fn(&mut Encoder<'_>),
) -> diwan_wire_hessian::Result<Vec<Json>> {
    let mut bytes = Vec::new();
    let mut encoder = Encoder::new(Dialect::Final, &mut bytes);
    encoder.write_constant_names();
    encode(&mut encoder);
    drop(encoder);

    let values = Decoder::with(&bytes, Some(Dialect::Final), Limits::default()).values(count);
    Ok(values?.iter().map(from_value).collect())
}

/// Converts JSON values, each with its Java type if that is known, to consecutive Hessian values.
pub(super) fn to_hessian<'a>(
    values: impl Iterator<Item = (&'a Json, Option<&'a str>)>,
) -> Result<Vec<u8>, ConversionError> {
    let mut bytes = Vec::new();
    let mut encoder = Encoder::new(Dialect::Final, &mut bytes);
    for (json, declared) in values {
        from_plain_json(json, declared)?.encode(&mut encoder);
    }
    drop(encoder);
    Ok(bytes)
}

/// Decodes a JSON response with a method's Hessian decoder.
pub(crate) fn decode_plain<T>(
    content: &[u8],
    limits: Limits,
    decode: for<'de> fn(&mut Decoder<'de>) -> diwan_wire_hessian::Result<T>,
) -> Result<T, PlainDecodeError> {
    let json = parse_plain_json(content)?;
    let bytes = to_hessian([(&json, None)].into_iter())?;
    let mut decoder = Decoder::with(&bytes, Some(Dialect::Final), limits);
    decoder.convert_text_with(convert_text);
    Ok(decode(&mut decoder)?)
}

//! Converts between Hessian and JSONB, the binary format of fastjson2, as Dubbo configures it.
//!
//! Each value of a body is prefixed with its length
//! (`apache/dubbo:dubbo-serialization/dubbo-serialization-fastjson2/.../FastJson2ObjectOutput.java`).
//!
//! JSONB leaves types to the receiver: it omits the class of an object if that is the declared one,
//! and writes an enum field as its ordinal. Decode a converted body with [`decoder`], and encode one
//! that will be converted with [`Encoder::mark_exact_types`].

mod classes;
#[doc(hidden)]
pub mod fuzz;
mod path;
mod read;
mod scalars;
mod tag;
#[cfg(test)]
mod tests;
mod times;
mod write;

use diwan_wire_hessian::{Decoder, Dialect, Encoder, Limits};

/// Maximum nesting depth, whatever the limits allow. The conversion is recursive.
const DEPTH_MAX: u32 = 256;
const LENGTH_BYTES: usize = 4;

/// A body cannot be converted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("fastjson2: the body ends inside a value at byte {0}")]
    Truncated(usize),
    #[error("fastjson2: byte {offset}: expected {expected}")]
    Invalid {
        offset: usize,
        expected: &'static str,
    },
    #[error("fastjson2: the value is nested deeper than {0}")]
    TooDeep(u32),
    #[error("fastjson2: the value is too large")]
    TooLarge,
    #[error("fastjson2 cannot represent {0}")]
    Unsupported(&'static str),
    #[error(transparent)]
    Hessian(#[from] diwan_wire_hessian::Error),
}

/// Converts a body to consecutive Hessian values.
pub fn to_hessian(body: &[u8], limits: Limits) -> Result<Vec<u8>, Error> {
    let mut hessian = Vec::with_capacity(body.len());
    let mut encoder = Encoder::new(Dialect::Final, &mut hessian);
    encoder.mark_exact_types();
    let mut elements_left = limits.elements_max as usize;

    let mut position = 0;
    while position < body.len() {
        let length = body[position..]
            .first_chunk()
            .copied()
            .map(u32::from_be_bytes);
        let start = position + LENGTH_BYTES;
        let end = start.saturating_add(length.ok_or(Error::Truncated(position))? as usize);
        let input = body.get(..end).ok_or(Error::Truncated(body.len()))?;

        let depth_max = limits.depth_max.min(DEPTH_MAX);
        encoder.value(&read::read_jsonb_value(
            input,
            start,
            depth_max,
            &mut elements_left,
        )?);
        position = end;
    }

    drop(encoder);
    Ok(hessian)
}

/// Converts consecutive Hessian values, and appends them to `out`.
pub fn from_hessian(hessian: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let mut decoder = Decoder::with(hessian, Some(Dialect::Final), Limits::default());

    while decoder.position() < hessian.len() {
        let start = out.len();
        out.extend([0; LENGTH_BYTES]);
        write::write_jsonb_value(decoder.value()?.root(), out)?;

        let length =
            u32::try_from(out.len() - start - LENGTH_BYTES).map_err(|_| Error::TooLarge)?;
        out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    }
    Ok(())
}

/// Returns a decoder for the result of [`to_hessian`].
pub fn decoder(hessian: &[u8], limits: Limits) -> Decoder<'_> {
    let mut decoder = Decoder::with(hessian, Some(Dialect::Final), limits);
    decoder.accept_schemaless_values(times::adapt_to_declared_class);
    decoder
}

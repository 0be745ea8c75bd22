//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use crate::body::{self, BodyError};
use crate::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Frame, decode};

/// Decodes consecutive frames, and checks that every decodable message survives a round trip.
pub fn fuzz_frames(data: &[u8]) {
    let mut rest = data;
    while let Ok(Decoded::Frame { frame, bytes }) = decode(rest, FRAME_BYTES_MAX) {
        fuzz_body(&frame);
        rest = &rest[bytes..];
    }
}

/// Decodes a body in its declared encoding, and also uncompressed in every serializer, because
/// compression hides mutations from the decoders.
fn fuzz_body(frame: &Frame<'_>) {
    let forms = [1, 2, 0x16].map(|codec| EncodingCodes {
        codec,
        compressor: 0,
    });
    for form in std::iter::once(frame.encoding).chain(forms) {
        match body::decode(form, frame.body) {
            Ok((message, encoding)) => {
                assert_eq!(encoding.codes(), form);
                let mut encoded = Vec::new();
                body::encode(encoding, &message, &mut encoded);
                assert_eq!(body::decode(form, &encoded), Ok((message, encoding)));
            }
            Err(BodyError::Codec(codec)) => assert_eq!(codec, form.codec),
            Err(BodyError::Compressor(compressor)) => assert_eq!(compressor, form.compressor),
            Err(_) => {}
        }
    }
}

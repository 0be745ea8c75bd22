//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use crate::{Decoded, FrameWriter, HeaderMap, decode};

/// Checks that decoding never panics and that each decoded frame survives a round trip.
pub fn fuzz_frames(data: &[u8]) {
    let mut input = data;
    while let Ok(Decoded::Frame { frame, bytes }) = decode(input, 1 << 20) {
        let mut out = Vec::new();
        let mut writer = FrameWriter::begin(&mut out, frame.head, frame.class);
        writer.header(|out| out.extend_from_slice(frame.header));
        writer.content().extend_from_slice(frame.content);
        writer
            .finish()
            .expect("a decoded frame fits its length fields");

        let Ok(Decoded::Frame {
            frame: redecoded, ..
        }) = decode(&out, 1 << 20)
        else {
            panic!("a re-encoded frame failed to decode");
        };
        assert_eq!(redecoded, frame);

        let _ = HeaderMap::new(frame.header).iter().count();
        input = &input[bytes..];
    }
}
